/** Compression of records and snapshots for replicas that are refreshed at intervals, and estimates of how much it saves. */
import { promisify } from 'node:util';
import zlib from 'node:zlib';
import type { ReplicationSource } from '../database/interface.ts';
import { QuorateError } from '../errors/interface.ts';
import { removeHashes, restoreHashes } from '../log/interface.ts';

/** Higher levels take several times as long, and save little on logs and database files. */
const zstdOptions = { params: { [zlib.constants.ZSTD_c_compressionLevel]: 1 } };

/** Number of samples for an estimate, and the size after which no more are taken, in bytes. */
const sampleCount = 8;
const maxSampledBytes = 4 * 1024 * 1024;

/** Size of one sample, in bytes. */
export const sampleBytes = 64 * 1024;

const zstdCompress = promisify(zlib.zstdCompress);

export async function compress(content: Uint8Array): Promise<Buffer> {
  return await zstdCompress(content, zstdOptions);
}

/** @throws QuorateError PROTOCOL_ERROR, also if the content has more than `maxBytes` */
export function decompress(content: Uint8Array, maxBytes: number): Buffer {
  try {
    return zlib.zstdDecompressSync(content, { maxOutputLength: maxBytes });
  } catch (cause) {
    throw new QuorateError('PROTOCOL_ERROR', 'cannot decompress what the upstream has sent', { cause });
  }
}

/** Compresses consecutive records, without the hashes that the receiver can compute. */
export async function compressRecords(records: Uint8Array): Promise<Buffer> {
  return await compress(removeHashes(records));
}

/** @param previousHash chain hash before the first record @throws QuorateError PROTOCOL_ERROR */
export function decompressRecords(content: Uint8Array, previousHash: Uint8Array, maxBytes: number): Uint8Array {
  return restoreHashes(decompress(content, maxBytes), previousHash);
}

/**
 * Estimates the compression ratio from samples: the compressed size as a fraction of the original size.
 * @param read returns the sample at a relative offset between 0 and 1, before and after compression
 */
export async function estimateCompressionRatio(
  read: (relativeOffset: number) => Promise<readonly [before: Uint8Array, after: Uint8Array]>,
): Promise<number> {
  let beforeBytes = 0;
  let afterBytes = 0;
  for (let sample = 0; sample < sampleCount && beforeBytes < maxSampledBytes; sample += 1) {
    const [before, after] = await read(sample / sampleCount);
    beforeBytes += before.length;
    afterBytes += after.length;
  }
  return beforeBytes === 0 ? 1 : afterBytes / beforeBytes;
}

/** Estimates the compression ratio of the log after a transaction. */
export async function estimateLogCompressionRatio(source: ReplicationSource, afterTxId: number): Promise<number> {
  const count = source.exportableTxId() - afterTxId;
  if (count <= 0) {
    return 1;
  }
  return await estimateCompressionRatio(async (relativeOffset) => {
    const { bytes } = await source.read(afterTxId + 1 + Math.floor(relativeOffset * count), sampleBytes);
    return [bytes, await compressRecords(bytes)];
  });
}
