import { assertInvariant, QuorateError } from '../errors/interface.ts';
import { allocateBuffer, BoundedCache, type FileHandle, type FileSystem, unpooledCopy } from '../runtime/interface.ts';
import { decodeRecord, offsetAfterTxId, recordSizeAt, viewOf } from './record.ts';
import {
  checksumSeed,
  corruptLogError,
  decodeSegmentHeader,
  type FrameHeader,
  frameHeaderBytes,
  isFrameIntact,
  readFrameHeader,
  requireSegments,
  type SegmentEntry,
  type SegmentHeader,
  segmentHeaderBytes,
} from './segment-format.ts';
import { SparseIndex } from './sparse-index.ts';
import type { LogPosition, RecordBatch, TxId } from './types.ts';

/** Maximum number of open segment files. */
const maxOpenSegments = 8;

/** The records of one frame, or a part of them. */
interface RecordSlice {
  readonly bytes: Buffer;
  readonly lastTxId: TxId;
}

/**
 * Reads records from a transaction log that another thread writes, without blocking the event loop. The log is a series of segment files,
 * which consist of frames: checksummed batches of records.
 *
 * The reader finds new segments by itself; after a truncation, call `invalidateCache`. Calls may run concurrently.
 */
export class LogReader {
  readonly #files: FileSystem;
  readonly #directory: string;
  #segmentList: ReturnType<typeof requireSegments> | undefined;
  /** An LRU cache of open segments, by their first txId. */
  readonly #openSegments = new BoundedCache<TxId, SegmentReader>(maxOpenSegments, (reader) => reader.closeWhenIdle());
  /** These outlast `invalidateCache`, which each caller runs when a large frame has begun a new segment. */
  readonly #largeReads: LargeReads = new Map();
  #closed = false;

  private constructor(files: FileSystem, directory: string) {
    this.#files = files;
    this.#directory = directory;
  }

  /** Reads no files yet. */
  static open(files: FileSystem, directory: string): LogReader {
    return new LogReader(files, directory);
  }

  /** The oldest transaction kept, or the next one of an empty log. @throws QuorateError LOG_CORRUPT */
  firstTxId(): TxId {
    return requireSegments(this.#files, this.#directory)[0].firstTxId;
  }

  /**
   * Reads complete consecutive records from `fromTxId` to at most `throughTxId`, which must be written. Returns at least one
   * record and at most `maxBytes`; may end earlier, at the end of a segment file.
   * @throws QuorateError SNAPSHOT_REQUIRED when `fromTxId` is older than the oldest record kept
   * @throws QuorateError LOG_CORRUPT when a frame is damaged or missing
   */
  async read(fromTxId: TxId, throughTxId: TxId, maxBytes: number): Promise<RecordBatch> {
    assertInvariant(fromTxId >= 1 && fromTxId <= throughTxId, 'the range has at least one record');
    const batch = await this.#retryWithFreshSegmentList(() => this.#tryRead(fromTxId, throughTxId, maxBytes));
    if (batch === undefined) {
      const { path } = this.#entryFor(fromTxId);
      throw corruptLogError(
        path,
        0,
        fromTxId,
        `it has no intact frame with this transaction, although ${throughTxId} was written`,
      );
    }
    return batch;
  }

  /**
   * The position of a written transaction, even if it is not yet durable, or of the one before the first kept; otherwise
   * undefined.
   */
  async positionOf(txId: TxId): Promise<LogPosition | undefined> {
    const firstTxId = this.firstTxId();
    if (txId < firstTxId) {
      return txId === firstTxId - 1 ? this.#startPosition() : undefined;
    }
    const batch = await this.#retryWithFreshSegmentList(() => this.#tryRead(txId, txId, 1));
    return batch?.end;
  }

  /** Clears the cached list of segments and closes their files. Call this after the log was truncated. */
  invalidateCache(): void {
    this.#segmentList = undefined;
    for (const reader of this.#openSegments.values()) {
      reader.closeWhenIdle();
    }
    this.#openSegments.clear();
  }

  /** Running calls end with `CANCELLED` or with their result. */
  close(): void {
    this.#closed = true;
    this.invalidateCache();
  }

  [Symbol.dispose](): void {
    this.close();
  }

  /**
   * Runs an attempt. If it fails or finds nothing, lists the files again and retries once, because a segment may have been added or
   * removed.
   */
  async #retryWithFreshSegmentList<T>(attempt: () => Promise<T | undefined>): Promise<T | undefined> {
    try {
      const result = await attempt();
      if (result !== undefined) {
        return result;
      }
    } catch (error) {
      if (this.#closed) {
        throw error;
      }
    }
    this.invalidateCache();
    return attempt();
  }

  async #tryRead(fromTxId: TxId, throughTxId: TxId, maxBytes: number): Promise<RecordBatch | undefined> {
    const segment = this.#segmentReaderFor(fromTxId);
    const slices = await segment.keepOpenDuring(() => collectSlices(segment, fromTxId, throughTxId, maxBytes));
    const last = slices.at(-1);
    if (last === undefined) {
      return undefined;
    }
    const { txId, term, hash } = decodeRecord(last.bytes, offsetAfterTxId(last.bytes, last.lastTxId - 1));
    const end = { txId, term, hash: unpooledCopy(hash) };
    const bytes = slices.length === 1 ? last.bytes : Buffer.concat(slices.map((slice) => slice.bytes));
    return { bytes, firstTxId: fromTxId, lastTxId: end.txId, end };
  }

  async #startPosition(): Promise<LogPosition> {
    const segment = this.#segmentReaderFor(this.firstTxId());
    const header = await segment.keepOpenDuring(() => segment.header());
    return header.previousPosition;
  }

  #segmentReaderFor(txId: TxId): SegmentReader {
    if (this.#closed) {
      throw new QuorateError('CANCELLED', 'the log reader was closed');
    }
    const entry = this.#entryFor(txId);
    const reader = this.#openSegments.get(entry.firstTxId) ?? new SegmentReader(this.#files, entry, this.#largeReads);
    this.#openSegments.setNewest(entry.firstTxId, reader);
    return reader;
  }

  #entryFor(txId: TxId): SegmentEntry {
    this.#segmentList ??= requireSegments(this.#files, this.#directory);
    const [{ firstTxId }] = this.#segmentList;
    const entry = this.#segmentList.findLast((candidate) => candidate.firstTxId <= txId);
    if (entry === undefined) {
      throw new QuorateError(
        'SNAPSHOT_REQUIRED',
        `transaction ${txId} is no longer in the log, which starts at ${firstTxId}`,
        {
          hint: 'The replica will copy a snapshot from its upstream automatically.',
          details: { txId, firstTxId },
        },
      );
    }
    return entry;
  }
}

/** Collects records from the frames of one segment until a limit is reached. */
async function collectSlices(
  segment: SegmentReader,
  fromTxId: TxId,
  throughTxId: TxId,
  maxBytes: number,
): Promise<RecordSlice[]> {
  const slices: RecordSlice[] = [];
  let nextTxId = fromTxId;
  let remainingBytes = maxBytes;
  for await (const frame of segment.frames(fromTxId, maxBytes)) {
    const slice = frame.firstTxId <= nextTxId ? sliceOf(frame, nextTxId, throughTxId, remainingBytes) : undefined;
    if (slice === undefined || (slices.length > 0 && slice.bytes.length > remainingBytes)) {
      break;
    }
    slices.push(slice);
    remainingBytes -= slice.bytes.length;
    nextTxId = slice.lastTxId + 1;
    if (nextTxId > throughTxId || nextTxId < frame.firstTxId + frame.recordCount || remainingBytes <= 0) {
      break;
    }
  }
  return slices;
}

/** The records `fromTxId … throughTxId` of a frame as far as they fit into `remainingBytes` bytes, but at least one. */
function sliceOf(frame: LoadedFrame, fromTxId: TxId, throughTxId: TxId, remainingBytes: number): RecordSlice {
  const view = viewOf(frame.records);
  const start = offsetAfterTxId(frame.records, fromTxId - 1);
  let end = start + recordSizeAt(view, start);
  let lastTxId = fromTxId;
  while (
    lastTxId < throughTxId &&
    end < frame.records.length &&
    end + recordSizeAt(view, end) - start <= remainingBytes
  ) {
    end += recordSizeAt(view, end);
    lastTxId += 1;
  }
  return { bytes: frame.records.subarray(start, end), lastTxId };
}

/** Size of the first read when the caller gives only a large upper limit. Most readers are near the end of the log, and find little. */
const firstReadBytes = 64 * 1024;

/** Largest read, except for a longer frame, in bytes. */
const maxReadBytes = 512 * 1024;

/** The first read is larger than the wanted records, to cover the frames around them: by this factor, plus these bytes. */
const frameOverheadFactor = 1.25;
const minReadBytes = 4 * 1024;

/** How much larger each further read is than the one before. */
const readGrowthFactor = 4;

/** From this size on, callers that read a frame at the same time get the same bytes. Each replica would otherwise need a copy. */
const minSharedFrameBytes = 8 * 1024 * 1024;

/** An intact frame. Callers must not change its bytes. */
interface LoadedFrame extends FrameHeader {
  readonly records: Buffer;
}

/** A part of the file that was read. */
interface ReadWindow {
  readonly bytes: Buffer;
  readonly offset: number;
}

/** Running reads by the header of their frame, whose checksum depends on its segment, offset and content. */
type LargeReads = Map<string, Promise<ReadWindow>>;

/** Reads frames of one segment file without blocking the thread. Calls may run concurrently. */
class SegmentReader {
  readonly #entry: SegmentEntry;
  readonly #handle: FileHandle;
  readonly #index = new SparseIndex();
  #header: SegmentHeader | undefined;
  readonly #largeReads: LargeReads;
  #refCount = 0;
  #isCloseRequested = false;

  constructor(files: FileSystem, entry: SegmentEntry, largeReads: LargeReads) {
    this.#largeReads = largeReads;
    this.#handle = files.openSync(entry.path, 'read');
    this.#entry = entry;
  }

  /** Runs `action` and keeps the file open until it has ended. */
  async keepOpenDuring<T>(action: () => Promise<T>): Promise<T> {
    this.#refCount += 1;
    try {
      return await action();
    } finally {
      this.#refCount -= 1;
      this.#closeIfRequestedAndIdle();
    }
  }

  /** Closes the file when no call uses it any more. */
  closeWhenIdle(): void {
    if (!this.#isCloseRequested) {
      this.#isCloseRequested = true;
      this.#closeIfRequestedAndIdle();
    }
  }

  /** @throws QuorateError LOG_CORRUPT, FORMAT_VERSION, IO_ERROR */
  async header(): Promise<SegmentHeader> {
    if (this.#header === undefined) {
      const { bytes } = await this.#readWindow(0, segmentHeaderBytes);
      this.#header = decodeSegmentHeader(bytes, this.#entry);
    }
    return this.#header;
  }

  /**
   * Yields intact frames in order, starting with the one that contains `fromTxId`, up to the first invalid one: the end of the
   * written data, or damage.
   * @param wantedBytes how much the caller will take at most
   */
  async *frames(fromTxId: TxId, wantedBytes: number): AsyncGenerator<LoadedFrame, void, undefined> {
    const { checksum } = await this.header();
    let offset = this.#index.searchStartOffset(fromTxId) ?? segmentHeaderBytes;
    // A large `wantedBytes` is only a limit, and there may be far less to read. The first read is then small, because large buffers make
    // the garbage collector run often.
    const firstBytes = Math.ceil(minReadBytes + wantedBytes * frameOverheadFactor);
    let window: ReadWindow = await this.#readWindow(offset, firstBytes > maxReadBytes ? firstReadBytes : firstBytes);
    for (;;) {
      window = await this.#windowCovering(window, offset, frameHeaderBytes);
      const header = readFrameHeader(viewInto(window, offset, frameHeaderBytes));
      if (header === undefined) {
        return;
      }
      const sizeBytes = frameHeaderBytes + header.payloadBytes;
      if (header.firstTxId + header.recordCount > fromTxId) {
        window = await (sizeBytes < minSharedFrameBytes
          ? this.#windowCovering(window, offset, sizeBytes)
          : this.#readLargeFrame(window, offset, sizeBytes));
        const frame = viewInto(window, offset, sizeBytes);
        if (frame.length < sizeBytes || !isFrameIntact(frame, checksumSeed(checksum, offset))) {
          return;
        }
        this.#index.add(header.firstTxId, offset);
        this.#index.addResumeOffset(header.firstTxId + header.recordCount, offset + sizeBytes);
        yield { ...header, records: frame.subarray(frameHeaderBytes) };
      } else {
        this.#index.add(header.firstTxId, offset);
      }
      offset += sizeBytes;
    }
  }

  /** A window with `length` bytes at `offset`, or fewer at the end of the file. */
  #windowCovering(window: ReadWindow, offset: number, length: number): ReadWindow | Promise<ReadWindow> {
    const isCovered = offset >= window.offset && offset + length <= window.offset + window.bytes.length;
    const nextBytes = Math.min(maxReadBytes, window.bytes.length * readGrowthFactor);
    return isCovered ? window : this.#readWindow(offset, Math.max(length, nextBytes));
  }

  /** The header of a large frame is written last, so every read that begins after it was seen finds the whole frame. */
  #readLargeFrame(withHeader: ReadWindow, offset: number, sizeBytes: number): Promise<ReadWindow> {
    const key = viewInto(withHeader, offset, frameHeaderBytes).toString('latin1');
    const reading =
      this.#largeReads.get(key) ?? this.#readWindow(offset, sizeBytes).finally(() => this.#largeReads.delete(key));
    this.#largeReads.set(key, reading);
    return reading;
  }

  async #readWindow(offset: number, length: number): Promise<ReadWindow> {
    const target = allocateBuffer(length);
    let filledBytes = 0;
    while (filledBytes < length) {
      const count = await this.#handle.read(target.subarray(filledBytes), offset + filledBytes);
      if (count === 0) {
        break;
      }
      filledBytes += count;
    }
    return { bytes: target.subarray(0, filledBytes), offset };
  }

  #closeIfRequestedAndIdle(): void {
    if (this.#isCloseRequested && this.#refCount === 0) {
      this.#handle.closeSync();
    }
  }
}

function viewInto(window: ReadWindow, offset: number, length: number): Buffer {
  const start = offset - window.offset;
  return window.bytes.subarray(start, start + length);
}
