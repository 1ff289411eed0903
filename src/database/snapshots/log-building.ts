/** Makes a transaction log from a file of consecutive records. */
import { QuorateError } from '../../errors/interface.ts';
import { type LogPosition, statedRecordSize, TransactionLog, verifyBatch } from '../../log/interface.ts';
import type { FileHandle, FileSystem } from '../../runtime/interface.ts';

export interface LogBuild {
  readonly file: string;
  /** The folder of the new log. */
  readonly target: string;
  readonly databaseId: Uint8Array;
  /** The position before the first record, and that of the last one. */
  readonly start: LogPosition;
  readonly end: LogPosition;
  readonly segmentSizeBytes: number;
}

/** Size of a frame, unless one record is larger. Each frame costs an fsync, and readers load it whole. */
const maxFrameBytes = 1024 * 1024;

/** @throws QuorateError PROTOCOL_ERROR or DIVERGED unless the hash chain leads from the start to the end; IO_ERROR, DISK_FULL */
export function buildLog(
  files: FileSystem,
  { file, target, databaseId, start, end, segmentSizeBytes }: LogBuild,
): void {
  using source = files.openSync(file, 'read');
  const after = start.txId === 0 ? undefined : start;
  using log = TransactionLog.create(files, target, databaseId, { after, segmentSizeBytes });
  for (let offset = 0; log.tip.txId < end.txId;) {
    const records = readWholeRecords(source, offset, Math.min(maxFrameBytes, segmentSizeBytes >> 2));
    const batch = verifyBatch(records, log.tip);
    log.append(records, batch.lastTxId - log.tip.txId, batch.end);
    log.sync();
    offset += records.length;
  }
  if (Buffer.compare(log.tip.hash, end.hash) !== 0) {
    throw new QuorateError('PROTOCOL_ERROR', `the records do not lead to transaction ${end.txId}`);
  }
}

/** Reads the records that fit into `maxBytes`, or else the first one. */
function readWholeRecords(source: FileHandle, offset: number, maxBytes: number): Uint8Array {
  const read = (sizeBytes: number) => {
    const bytes = Buffer.allocUnsafe(Math.min(sizeBytes, source.sizeSync() - offset));
    return bytes.subarray(0, source.readSync(bytes, offset));
  };
  const window = read(maxBytes);
  let wholeBytes = 0;
  let nextBytes = statedRecordSize(window);
  while (nextBytes > 0 && wholeBytes + nextBytes <= window.length) {
    wholeBytes += nextBytes;
    nextBytes = statedRecordSize(window.subarray(wholeBytes));
  }
  return wholeBytes > 0 ? window.subarray(0, wholeBytes) : read(nextBytes);
}
