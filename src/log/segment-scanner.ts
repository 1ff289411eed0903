/**
 * Synchronous reading of the segments (files) of the transaction log, for recovery, truncation and replay, and helpers that iterate over
 * encoded records. A segment consists of frames, each of which holds the records of one commit batch under one checksum.
 */
import { assertInvariant, QuorateError } from '../errors/interface.ts';
import { allocateBuffer, type FileHandle, type FileSystem } from '../runtime/interface.ts';
import { decodeRecord, invalidRecordError, offsetAfterTxId, recordSizeAt, recordTxIdAt, viewOf } from './record.ts';
import {
  checksumSeed,
  corruptLogError,
  type FrameHeader,
  frameHeaderBytes,
  frameMarker,
  isFrameIntact,
  listSegments,
  readFrameHeader,
  readSegmentHeader,
  type SegmentEntry,
  type SegmentHeader,
  segmentHeaderBytes,
} from './segment-format.ts';
import type { LogPosition, LogRecord, RecordBatch, TxId } from './types.ts';

/** Largest read. Small enough to stay in a processor's cache between reading, checksum and hashing. */
const maxWindowBytes = 1024 * 1024;

/** First read, which is enough for the end of most logs. Each further one is larger. */
const firstWindowBytes = 32 * 1024;
const windowGrowthFactor = 4;

/** Zeros to compare with, to find the unused space at the end of a segment. */
const zeros = Buffer.alloc(128 * 1024);

export interface Frame extends FrameHeader {
  /** Offset of the frame in its file. */
  readonly offset: number;
  /** Offset of the first byte after it. */
  readonly endOffset: number;
  /** Its records. The next call on the scanner overwrites this view, unless it is longer than `maxWindowBytes`. */
  readonly records: Buffer;
}

/** Reads the frames of one segment file in order, through a sliding window. Synchronous. */
export class SegmentScanner {
  readonly entry: SegmentEntry;
  readonly header: SegmentHeader;
  /** Size of the file. */
  readonly sizeBytes: number;
  readonly #handle: FileHandle;
  #window = Buffer.alloc(0);
  #windowOffset = 0;
  #nextWindowBytes = firstWindowBytes;

  /** @throws QuorateError LOG_CORRUPT, FORMAT_VERSION */
  constructor(handle: FileHandle, entry: SegmentEntry) {
    this.entry = entry;
    this.header = readSegmentHeader(handle, entry);
    this.sizeBytes = handle.sizeSync();
    this.#handle = handle;
  }

  /** The intact frame at `offset`, or undefined: the end of the log, an incomplete frame, or damage. */
  frameAt(offset: number): Frame | undefined {
    const header = this.#frameHeaderAt(offset);
    if (header === undefined) {
      return undefined;
    }
    const sizeBytes = frameHeaderBytes + header.payloadBytes;
    const bytes = this.#readBytes(offset, sizeBytes);
    if (bytes.length < sizeBytes || !isFrameIntact(bytes, checksumSeed(this.header.checksum, offset))) {
      return undefined;
    }
    return { ...header, offset, endOffset: offset + sizeBytes, records: bytes.subarray(frameHeaderBytes) };
  }

  /** Whether no frame was begun at `offset`. */
  isUnusedAt(offset: number): boolean {
    return this.#readBytes(offset, frameHeaderBytes).every((byte) => byte === 0);
  }

  /** The plausible frame header at `offset`; does not verify the checksum of the frame. */
  #frameHeaderAt(offset: number): FrameHeader | undefined {
    const header = readFrameHeader(this.#readBytes(offset, frameHeaderBytes));
    return header && offset + frameHeaderBytes + header.payloadBytes <= this.sizeBytes ? header : undefined;
  }

  /**
   * Skips over the frames before the one that contains `txId`, or over all frames if none does.
   * @param start offset of the frame to begin with
   * @returns the offset after the skipped frames, and the total size of their records
   */
  skipTo(txId: TxId, start = segmentHeaderBytes): { readonly offset: number; readonly recordBytes: number } {
    let offset = start;
    let recordBytes = 0;
    let header = this.#frameHeaderAt(offset);
    while (header !== undefined && header.firstTxId + header.recordCount <= txId) {
      offset += frameHeaderBytes + header.payloadBytes;
      recordBytes += header.payloadBytes;
      header = this.#frameHeaderAt(offset);
    }
    return { offset, recordBytes };
  }

  /** Searches from `offset` for an intact frame that starts after `afterTxId`; returns its offset. */
  findFrame(offset: number, afterTxId: TxId): number | undefined {
    let candidate = this.#findMarker(offset);
    while (candidate !== undefined) {
      const frame = this.frameAt(candidate);
      if (frame !== undefined && frame.firstTxId > afterTxId) {
        return candidate;
      }
      candidate = this.#findMarker(candidate + 1);
    }
    return undefined;
  }

  /** The offset after which everything is zero, searching from `offset`. */
  endOfNonZeroBytes(offset: number): number {
    let end = offset;
    for (let start = offset; start < this.sizeBytes; start += zeros.length) {
      const bytes = this.#readBytes(start, Math.min(zeros.length, this.sizeBytes - start));
      if (!bytes.equals(zeros.subarray(0, bytes.length))) {
        end = start + bytes.findLastIndex((byte) => byte !== 0) + 1;
      }
    }
    return end;
  }

  #findMarker(from: number): number | undefined {
    const strideBytes = maxWindowBytes - (frameMarker.length - 1);
    for (let offset = from; offset + frameHeaderBytes <= this.sizeBytes; offset += strideBytes) {
      const found = this.#readBytes(offset, Math.min(maxWindowBytes, this.sizeBytes - offset)).indexOf(frameMarker);
      if (found >= 0) {
        return offset + found;
      }
    }
    return undefined;
  }

  /** `length` bytes at `offset`, fewer at the end of the file. */
  #readBytes(offset: number, length: number): Buffer {
    assertInvariant(offset >= 0 && length >= 0, 'the scanner stays inside its file');
    if (length > maxWindowBytes) {
      const target = allocateBuffer(length);
      return target.subarray(0, this.#handle.readSync(target, offset));
    }
    if (offset < this.#windowOffset || offset + length > this.#windowOffset + this.#window.length) {
      const size = Math.min(Math.max(length, this.#nextWindowBytes), Math.max(this.sizeBytes - offset, 0));
      this.#nextWindowBytes = Math.min(maxWindowBytes, this.#nextWindowBytes * windowGrowthFactor);
      const target =
        size <= this.#window.buffer.byteLength
          ? Buffer.from(this.#window.buffer, 0, size)
          : Buffer.allocUnsafeSlow(size);
      this.#window = target.subarray(0, this.#handle.readSync(target, offset));
      this.#windowOffset = offset;
    }
    const start = offset - this.#windowOffset;
    return this.#window.subarray(start, start + length);
  }
}

interface RecordSpan {
  readonly fromTxId: TxId;
  readonly throughTxId: TxId;
  /** Where to search for the first transaction, if that is known and in the last segment: offset of its frame or of an earlier one. */
  readonly startOffset?: number | undefined;
}

/**
 * Yields records, which must be in `segments`. A file is only open while its records are read.
 * @throws QuorateError LOG_CORRUPT, IO_ERROR
 */
export function* readRecords(
  files: FileSystem,
  segments: readonly SegmentEntry[],
  span: RecordSpan,
): Generator<LogRecord, void, undefined> {
  let previous: LogRecord | undefined;
  for (const [index, segment] of segments.entries()) {
    const throughTxId = Math.min(span.throughTxId, (segments[index + 1]?.firstTxId ?? Number.POSITIVE_INFINITY) - 1);
    const fromTxId = Math.max(span.fromTxId, segment.firstTxId);
    if (fromTxId <= throughTxId) {
      previous = yield* readSegmentRecords(files, segment, { ...span, fromTxId, throughTxId }, previous);
    }
  }
}

/**
 * Yields the records from `fromTxId` to a position that is on disk, while another thread writes the log.
 * @throws QuorateError SNAPSHOT_REQUIRED when the log does not have all of them, or has others; LOG_CORRUPT, IO_ERROR
 */
export function* readLogRange(
  files: FileSystem,
  directory: string,
  fromTxId: TxId,
  through: Pick<LogPosition, 'txId' | 'hash'>,
): Generator<LogRecord, void, undefined> {
  let last: LogRecord | undefined;
  for (last of readLogRecords(files, directory, fromTxId, through.txId)) {
    yield last;
  }
  if (last === undefined || Buffer.compare(last.hash, through.hash) !== 0) {
    throw missingRecordsError(directory, fromTxId);
  }
}

/**
 * Yields the records from `fromTxId` to `throughTxId`, which must be on disk, while another thread writes the log.
 * @throws QuorateError SNAPSHOT_REQUIRED when the log begins later; LOG_CORRUPT, IO_ERROR
 */
export function readLogRecords(
  files: FileSystem,
  directory: string,
  fromTxId: TxId,
  throughTxId: TxId,
): Generator<LogRecord, void, undefined> {
  const segments = listSegments(files, directory);
  if ((segments[0]?.firstTxId ?? Number.POSITIVE_INFINITY) > fromTxId) {
    throw missingRecordsError(directory, fromTxId);
  }
  return readRecords(files, segments, { fromTxId, throughTxId });
}

function missingRecordsError(directory: string, fromTxId: TxId): QuorateError {
  return new QuorateError('SNAPSHOT_REQUIRED', `the log in ${directory} has no transactions from ${fromTxId} on`);
}

/** Returns the last record. @param previous the last record of the segment before, if that was read */
function* readSegmentRecords(
  files: FileSystem,
  segment: SegmentEntry,
  { fromTxId, throughTxId, startOffset }: RecordSpan,
  previous: LogRecord | undefined,
): Generator<LogRecord, LogRecord | undefined, undefined> {
  using handle = files.openSync(segment.path, 'read');
  const scanner = new SegmentScanner(handle, segment);
  if (previous !== undefined && Buffer.compare(previous.hash, scanner.header.previousPosition.hash) !== 0) {
    throw corruptLogError(segment.path, 0, fromTxId, 'the segment does not continue the previous one');
  }
  let last: LogRecord | undefined;
  let txId = fromTxId;
  let { offset } = scanner.skipTo(txId, startOffset);
  while (txId <= throughTxId) {
    const frame = scanner.frameAt(offset);
    // `skipTo` verifies no checksums, so a damaged header can make it pass the wanted frame.
    if (frame === undefined || frame.firstTxId > txId) {
      throw corruptLogError(segment.path, offset, txId, 'a frame is damaged or missing');
    }
    const records = frame.records.length > maxWindowBytes ? frame.records : Buffer.from(frame.records);
    for (const record of decodeRecords(records)) {
      if (record.txId >= txId && record.txId <= throughTxId) {
        last = record;
        yield record;
      }
    }
    txId = frame.firstTxId + frame.recordCount;
    offset = frame.endOffset;
  }
  return last;
}

/** Bytes of the records of a segment up to `txId`, which must be in it; 0 for the transaction before its first. */
export function recordBytesUpTo(files: FileSystem, segment: SegmentEntry, txId: TxId): number {
  using handle = files.openSync(segment.path, 'read');
  const scanner = new SegmentScanner(handle, segment);
  const { offset, recordBytes } = scanner.skipTo(txId + 1);
  const frame = scanner.frameAt(offset);
  return recordBytes + (frame === undefined ? 0 : offsetAfterTxId(frame.records, txId));
}

/** The records of one frame. */
export function* decodeRecords(bytes: Uint8Array): Generator<LogRecord, void, undefined> {
  const view = viewOf(bytes);
  for (let offset = 0; offset < bytes.length;) {
    const record = decodeRecord(bytes, offset, view);
    yield record;
    offset += record.sizeBytes;
  }
}

interface RecordRange {
  /** The range begins after this transaction. */
  readonly afterTxId: TxId;
  readonly throughTxId: TxId;
  /** A piece ends as soon as it has at least this size. */
  readonly pieceBytes: number;
}

/**
 * Splits consecutive records into pieces, without copying. Transactions outside of the range are left out.
 * @throws QuorateError PROTOCOL_ERROR when a record is malformed
 */
export function* splitRecords(bytes: Uint8Array, range: RecordRange): Generator<Omit<RecordBatch, 'end'>> {
  const view = viewOf(bytes);
  let start = 0;
  let firstTxId = 0;
  for (let offset = 0; offset < bytes.length;) {
    const sizeBytes = recordSizeAt(view, offset);
    if (sizeBytes === 0) {
      throw invalidRecordError(bytes, offset);
    }
    const txId = recordTxIdAt(view, offset);
    if (txId > range.throughTxId) {
      break;
    }
    if (txId <= range.afterTxId) {
      offset += sizeBytes;
      start = offset;
      continue;
    }
    firstTxId ||= txId;
    offset += sizeBytes;
    const isLast = txId === range.throughTxId || offset === bytes.length;
    if (isLast || offset - start >= range.pieceBytes) {
      yield { bytes: bytes.subarray(start, offset), firstTxId, lastTxId: txId };
      start = offset;
      firstTxId = 0;
    }
  }
}
