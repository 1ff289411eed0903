/**
 * Verifies the hash chain of consecutive log records, and removes and restores their hashes for compression. Each record ends with a
 * SHA-256 over the previous hash and its own bytes, so a valid chain proves that the records continue a given history.
 */
import { createHash } from 'node:crypto';
import { QuorateError } from '../errors/interface.ts';
import { type Timers, unpooledCopy } from '../runtime/interface.ts';
import {
  asBuffer,
  chainDigest,
  chainDigestOfParts,
  hashSizeBytes,
  invalidRecordError,
  recordOverheadBytes,
  recordSizeAt,
  recordTermAt,
  recordTxIdAt,
  viewOf,
} from './record.ts';
import type { LogPosition, RecordBatch, Term, TxId } from './types.ts';

/** Result of checking a chain: intact up to the end, or the first invalid record. */
type ChainResult =
  | { readonly kind: 'intact'; readonly end: LogPosition }
  | { readonly kind: 'malformed'; readonly offset: number; readonly reason: string }
  | { readonly kind: 'broken-chain'; readonly offset: number; readonly txId: TxId };

/**
 * Checks that consecutive records continue the position before them: sizes, numbers, terms and the hash chain.
 *
 * The hash of a record covers the previous hash, which lies directly before it in memory; only for the first record they must be
 * joined.
 * @param firstDigest the computed hash of the first record, if the caller has it
 */
export function verifyChain(records: Uint8Array, previous: LogPosition, firstDigest?: string): ChainResult {
  const bytes = asBuffer(records);
  const view = viewOf(bytes);
  let { txId, term }: { txId: TxId; term: Term } = previous;
  let offset = 0;
  while (offset < bytes.length) {
    const sizeBytes = recordSizeAt(view, offset);
    const reason = findMalformation(view, offset, sizeBytes, txId, term);
    if (reason !== undefined) {
      return { kind: 'malformed', offset, reason };
    }
    txId += 1;
    const hashOffset = offset + sizeBytes - hashSizeBytes;
    const expected =
      offset === 0
        ? (firstDigest ?? chainDigestOfParts(previous.hash, bytes.subarray(0, hashOffset)))
        : chainDigest(bytes.subarray(offset - hashSizeBytes, hashOffset));
    if (bytes.toString('latin1', hashOffset, hashOffset + hashSizeBytes) !== expected) {
      return { kind: 'broken-chain', offset, txId };
    }
    term = recordTermAt(view, offset);
    offset += sizeBytes;
  }
  return { kind: 'intact', end: { txId, term, hash: lastHash(bytes, previous) } };
}

function findMalformation(
  view: DataView,
  offset: number,
  sizeBytes: number,
  previousTxId: TxId,
  previousTerm: Term,
): string | undefined {
  if (sizeBytes === 0) {
    return 'it is incomplete or its sizes are inconsistent';
  }
  const txId = recordTxIdAt(view, offset);
  if (txId !== previousTxId + 1) {
    return `it has txId ${txId}, expected ${previousTxId + 1}`;
  }
  const term = recordTermAt(view, offset);
  if (term < previousTerm || !Number.isSafeInteger(term)) {
    return `its term ${term} follows term ${previousTerm}`;
  }
  return undefined;
}

function lastHash(bytes: Buffer, previous: LogPosition): Uint8Array {
  return bytes.length === 0 ? previous.hash : unpooledCopy(bytes.subarray(bytes.length - hashSizeBytes));
}

/**
 * Parses records from another node and verifies that they continue the history at `previous`. The batch refers to `bytes` without
 * copying.
 * @throws QuorateError DIVERGED when a correctly numbered record does not continue this hash chain
 * @throws QuorateError PROTOCOL_ERROR when the bytes are not complete, consecutive records
 */
export function verifyBatch(bytes: Uint8Array, previous: LogPosition): RecordBatch {
  return toBatch(bytes, previous, bytes.length === 0 ? emptyBatchResult : verifyChain(bytes, previous));
}

/** Bytes that are hashed in one tick. */
const hashStepBytes = 4 * 1024 * 1024;

/**
 * Like `verifyBatch`, for the thread that renews leases. Hashing a record of 128 MiB can take half a second, so a large first record is
 * hashed over several ticks. A `LogReader` returns such a record alone.
 */
export async function verifyBatchInSteps(
  bytes: Uint8Array,
  previous: LogPosition,
  timers: Timers,
): Promise<RecordBatch> {
  const hashedBytes = recordSizeAt(viewOf(bytes), 0) - hashSizeBytes;
  if (hashedBytes <= hashStepBytes) {
    return verifyBatch(bytes, previous);
  }
  const hash = createHash('sha256').update(previous.hash);
  for (let offset = 0; offset < hashedBytes; offset += hashStepBytes) {
    hash.update(bytes.subarray(offset, Math.min(hashedBytes, offset + hashStepBytes)));
    await timers.sleep(0);
  }
  return toBatch(bytes, previous, verifyChain(bytes, previous, hash.digest('binary')));
}

function toBatch(bytes: Uint8Array, previous: LogPosition, result: ChainResult): RecordBatch {
  if (result.kind === 'malformed') {
    throw new QuorateError('PROTOCOL_ERROR', `invalid log record at byte ${result.offset}: ${result.reason}`, {
      hint: 'Nothing was applied. Send the records again from the position that this node reports.',
    });
  }
  if (result.kind === 'broken-chain') {
    throw new QuorateError('DIVERGED', `transaction ${result.txId} does not continue the history of this log`, {
      hint: 'The two nodes have different transactions. To adopt the history of the upstream: quorate database rejoin DATABASE. It first saves the transactions that only the replica has.',
      details: { txId: result.txId, localTxId: previous.txId, localTerm: previous.term },
    });
  }
  return { bytes, firstTxId: previous.txId + 1, lastTxId: result.end.txId, end: result.end };
}

const emptyBatchResult: ChainResult = { kind: 'malformed', offset: 0, reason: 'no records' };

/**
 * Consecutive records without their hashes, except for the last one. In a log of small transactions, hashes are the largest part
 * after compression, and `restoreHashes` can compute them.
 */
export function removeHashes(records: Uint8Array): Buffer {
  const view = viewOf(records);
  const parts: Uint8Array[] = [];
  for (let offset = 0; offset < records.length;) {
    const sizeBytes = recordSizeAt(view, offset);
    if (sizeBytes === 0) {
      throw invalidRecordError(records, offset);
    }
    parts.push(records.subarray(offset, offset + sizeBytes - hashSizeBytes));
    offset += sizeBytes;
  }
  return Buffer.concat([...parts, records.subarray(-hashSizeBytes)]);
}

/**
 * The complete records. The last hash is not computed, so a check of the hash chain finds damage.
 * @param previousHash chain hash before the first record
 * @throws QuorateError PROTOCOL_ERROR when a record is malformed
 */
export function restoreHashes(withoutHashes: Uint8Array, previousHash: Uint8Array): Uint8Array {
  const view = viewOf(withoutHashes);
  const end = withoutHashes.length - hashSizeBytes;
  const parts: Uint8Array[] = [];
  let hash = previousHash;
  for (let offset = 0; offset < end;) {
    const sizeBytes = view.getUint32(offset, true);
    const next = offset + sizeBytes - hashSizeBytes;
    if (sizeBytes < recordOverheadBytes || next > end) {
      throw invalidRecordError(withoutHashes, offset);
    }
    const body = withoutHashes.subarray(offset, next);
    hash = next === end ? withoutHashes.subarray(end) : Buffer.from(chainDigestOfParts(hash, body), 'latin1');
    parts.push(body, hash);
    offset = next;
  }
  return Buffer.concat(parts);
}
