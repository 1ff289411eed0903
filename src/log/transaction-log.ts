import path from 'node:path';
import { assertInvariant, QuorateError } from '../errors/interface.ts';
import { type FileHandle, type FileSystem, unpooledCopy } from '../runtime/interface.ts';
import { genesisHash, hashSizeBytes, offsetAfterTxId } from './record.ts';
import { type ResumedLog, recoverLog, resumeLog, type SizedSegment } from './recovery.ts';
import {
  checksumSeed,
  copyBytes,
  corruptLogError,
  type FrameHeader,
  frameHeaderBytes,
  listSegments,
  maxPayloadBytes,
  readSegmentHeader,
  type SegmentEntry,
  segmentHeaderBytes,
  writeFrameHeader,
  writeZeros,
} from './segment-format.ts';
import { readRecords, recordBytesUpTo, SegmentScanner } from './segment-scanner.ts';
import {
  firstSegmentSizeBytes,
  makeDirectoryDurably,
  minNextSegmentBytes,
  NextSegment,
  type OpenSegment,
  SegmentWriter,
} from './segment-writer.ts';
import { writeTailRecord } from './tail-record.ts';
import type {
  LogOptions,
  LogPosition,
  LogRecord,
  LogTail,
  NewLogOptions,
  OpeningScope,
  RecoveryReport,
  TxId,
} from './types.ts';

const defaultSegmentSizeBytes = 16 * 1024 * 1024;

/** Fraction of a segment that is filled before the next one is prepared. */
const preallocationThreshold = 0.5;

/** What it takes to continue a log without reading it. */
interface LogState {
  readonly segments: readonly SizedSegment[];
  readonly tail: LogTail;
}

/**
 * The transaction log of one database, open for writing. One thread owns it; all calls are synchronous. The log is a series of preallocated
 * segment files, which consist of frames: the records of one commit batch under one checksum.
 *
 * `append` writes one frame, `sync` makes it durable. Only then is the next `append` allowed: recovery relies on this to distinguish an
 * incomplete write from damage. The messages of assertions begin with the number of an invariant in ARCHITECTURE.md.
 */
export class TransactionLog {
  readonly #files: FileSystem;
  readonly #directory: string;
  readonly #segmentSizeBytes: number;
  readonly #nextSegment: NextSegment;
  #segments: readonly SizedSegment[];
  #writer: SegmentWriter;
  #tip: LogPosition;
  #durablePosition: LogPosition;
  #recordBytes: number;
  #preallocationFailed = false;
  #diskFailure: unknown;
  #closed = false;
  /** A further limit for the size of future segments, which may change while the log is open. */
  maxSegmentBytes = Number.POSITIVE_INFINITY;

  private constructor(files: FileSystem, directory: string, recovered: ResumedLog, options: Partial<LogOptions>) {
    this.#files = files;
    this.#directory = directory;
    this.#segmentSizeBytes = options.segmentSizeBytes ?? defaultSegmentSizeBytes;
    this.#nextSegment = new NextSegment(files, directory);
    this.#segments = recovered.segments;
    this.#writer = recovered.writer;
    this.#tip = recovered.tip;
    this.#durablePosition = recovered.tip;
    this.#recordBytes = recovered.recordBytes;
  }

  static exists(files: FileSystem, directory: string): boolean {
    return listSegments(files, directory).length > 0;
  }

  /** Creates an empty log durably and opens it. @throws as `createFiles` */
  static create(
    ...[files, directory, databaseId, options = {}]: Parameters<typeof TransactionLog.createFiles>
  ): TransactionLog {
    const created = TransactionLog.createFiles(files, directory, databaseId, options);
    return TransactionLog.resume(files, directory, { ...options, ...created });
  }

  /**
   * Creates the files of an empty log durably, without opening it.
   * @param databaseId 16 bytes; the hash chain starts with it
   * @throws QuorateError DATABASE_EXISTS, DISK_FULL, IO_ERROR
   */
  static createFiles(
    files: FileSystem,
    directory: string,
    databaseId: Uint8Array,
    options: NewLogOptions = {},
  ): LogState {
    if (TransactionLog.exists(files, directory)) {
      throw new QuorateError('DATABASE_EXISTS', `a transaction log already exists in ${directory}`);
    }
    const previous = options.after ?? { txId: 0, term: 0, hash: genesisHash(databaseId) };
    const sizeBytes = Math.min(firstSegmentSizeBytes, options.segmentSizeBytes ?? defaultSegmentSizeBytes);
    makeDirectoryDurably(files, directory);
    const next = new NextSegment(files, directory);
    const segment = next.finish(databaseId, previous, Math.max(sizeBytes, segmentHeaderBytes));
    segment.handle.closeSync();
    files.renameSync(next.path, segment.entry.path);
    files.syncDirectorySync(directory);
    return {
      segments: [{ ...segment.entry, sizeBytes: segment.sizeBytes, precedingRecordBytes: 0 }],
      tail: { tip: segment.header.previousPosition, offset: segmentHeaderBytes, recordBytes: 0 },
    };
  }

  /**
   * Opens a log and verifies its end. An incomplete frame there is removed and reported; other damage that is found is an error.
   * @throws QuorateError LOG_CORRUPT, FORMAT_VERSION, DISK_FULL, IO_ERROR
   */
  static open(
    files: FileSystem,
    directory: string,
    options: Partial<LogOptions> = {},
  ): { readonly log: TransactionLog; readonly report: RecoveryReport; readonly scope: OpeningScope } {
    const { report, scope, ...recovered } = recoverLog(files, directory);
    return { log: new TransactionLog(files, directory, recovered, options), report, scope };
  }

  /**
   * Opens a log that another thread of this process has written, without reading it.
   * @param segments the last value of `segmentFiles`
   * @throws QuorateError IO_ERROR
   */
  static resume(
    files: FileSystem,
    directory: string,
    { segments, tail, ...options }: LogState & Partial<LogOptions>,
  ): TransactionLog {
    return new TransactionLog(files, directory, resumeLog(files, directory, segments, tail), options);
  }

  /** 16 bytes. */
  get databaseId(): Uint8Array {
    return this.#writer.segment.header.databaseId;
  }

  /** The last transaction appended. */
  get tip(): LogPosition {
    return this.#tip;
  }

  /** The last transaction that survives a power loss. */
  get durablePosition(): LogPosition {
    return this.#durablePosition;
  }

  /** The oldest transaction kept, or the next one of an empty log. */
  get firstTxId(): TxId {
    return this.#firstSegment.firstTxId;
  }

  /** Size of the segment files on disk, including unused space. */
  get sizeBytes(): number {
    return this.#segments.reduce((sum, segment) => sum + segment.sizeBytes, 0);
  }

  /** A byte position of the tip, for measuring distances in the log. It grows by the size of each record. */
  get recordBytes(): number {
    return this.#recordBytes;
  }

  /**
   * The value of `recordBytes` when this transaction was the last one; outside the log, that of its oldest or newest transaction.
   */
  recordBytesAt(txId: TxId): number {
    this.#checkUsable();
    if (txId >= this.#tip.txId) {
      return this.#recordBytes;
    }
    const segment = this.#segments.findLast(({ firstTxId }) => firstTxId <= txId + 1) ?? this.#firstSegment;
    const precedingBytes = segment.precedingRecordBytes ?? this.#measureBackTo(segment);
    return precedingBytes + recordBytesUpTo(this.#files, segment, txId);
  }

  /** Finds `precedingRecordBytes` of a segment that recovery has not read, by counting back from the next one for which it is known. */
  #measureBackTo(oldest: SizedSegment): number {
    const segments = [...this.#segments];
    let bytes = 0;
    for (let index = segments.length - 1; index >= this.#segments.indexOf(oldest); index -= 1) {
      const segment = segments[index] as SizedSegment;
      bytes = segment.precedingRecordBytes ?? bytes - recordBytesUpTo(this.#files, segment, this.#tip.txId);
      segments[index] = { ...segment, precedingRecordBytes: bytes };
    }
    this.#segments = segments;
    return bytes;
  }

  /**
   * Writes `count` encoded records, which end at `end`, as one frame. They are durable after `sync`, which must come before the
   * next `append`. After an error the log is unchanged.
   * @throws QuorateError DISK_FULL, IO_ERROR
   */
  append(records: Uint8Array, count: number, end: LogPosition): void {
    this.#checkUsable();
    const lastHash = records.subarray(-hashSizeBytes);
    assertInvariant(Buffer.compare(lastHash, end.hash) === 0, 'I7: a frame ends with the record of its end position');
    assertInvariant(this.#tip === this.#durablePosition, 'I10: a frame is synced before the next one is appended');
    assertInvariant(count > 0 && end.txId === this.#tip.txId + count, 'I7: the records of a frame continue the log');
    assertInvariant(end.term >= this.#tip.term, 'I5: terms never decrease');
    assertInvariant(records.length <= maxPayloadBytes, 'a frame stays below its size limit');
    this.#eraseFailedFrame();
    if (!this.#writer.hasRoomFor(records.length)) {
      this.#beginSegment(Math.max(segmentHeaderBytes + frameHeaderBytes + records.length, this.#nextSegmentSizeBytes));
    }
    try {
      this.#writer.writeFrame(records, count, this.#tip.txId + 1);
    } catch (error) {
      this.#tryEraseFailedFrame();
      throw error;
    }
    this.#tip = end;
    this.#recordBytes += records.length;
  }

  /**
   * Makes everything appended durable. After a failure the state of the disk is unknown: the kernel may report the error once and
   * drop the pages, so that a second fsync "succeeds" (PostgreSQL's "fsyncgate" of 2018). So all later calls fail, too, and the
   * log must be reopened.
   * @throws QuorateError IO_ERROR, DISK_FULL
   */
  sync(): void {
    this.#checkUsable();
    if (this.#durablePosition !== this.#tip) {
      this.#failPermanentlyOnError(() => this.#writer.sync());
      this.#durablePosition = this.#tip;
    }
  }

  /**
   * Prepares a part of the next segment, at most about `maxBytes`, once the current one is half full. Call this between commits,
   * so that no commit waits for a whole segment to be zeroed. A full disk is reported by the `append` that needs the segment, not
   * here.
   */
  prepareNextSegment(maxBytes: number): void {
    this.#checkUsable();
    const sizeBytes = this.#nextSegmentSizeBytes;
    const isDue = this.#writer.tailOffset >= this.#writer.segment.sizeBytes * preallocationThreshold;
    if (!isDue || this.#preallocationFailed || this.#nextSegment.filledBytes >= sizeBytes) {
      return;
    }
    try {
      this.#nextSegment.preallocate(sizeBytes, maxBytes);
    } catch {
      this.#preallocationFailed = true;
    }
  }

  /**
   * Durably removes all transactions after `txId`. A crash meanwhile leaves an intact log that ends at `txId` or later. Call
   * `invalidateCache` on its readers afterwards.
   * @throws QuorateError DISK_FULL, IO_ERROR
   */
  truncateAfter(txId: TxId): void {
    this.sync();
    const position = this.positionOf(txId);
    assertInvariant(position !== undefined, 'a log is truncated to a position that it has');
    if (txId === this.#tip.txId) {
      return;
    }
    this.#eraseFailedFrame();
    const recordBytes = this.recordBytesAt(txId);
    const keptCount = this.#segments.findLastIndex((segment) => segment.firstTxId <= txId + 1) + 1;
    const last = this.#segments[keptCount - 1] ?? this.#firstSegment;
    const shortened = writeShortenedSegment(this.#files, this.#directory, last, txId);
    this.#writer.close();
    const removed = this.#segments.slice(keptCount);
    this.#segments = this.#segments.slice(0, keptCount);
    this.#writer = new SegmentWriter(shortened.segment, shortened.tail);
    this.#failPermanentlyOnError(() => replaceSegment(this.#files, this.#directory, last, removed));
    this.#tip = position;
    this.#durablePosition = position;
    this.#recordBytes = recordBytes;
  }

  /** Starts a small, empty segment, so that the present one can be removed. @throws QuorateError DISK_FULL, IO_ERROR */
  sealSegment(): void {
    this.sync();
    this.#eraseFailedFrame();
    this.#beginSegment(Math.max(segmentHeaderBytes, Math.min(firstSegmentSizeBytes, this.#segmentSizeBytes)));
  }

  /**
   * Removes the oldest segments whose transactions are all below `txId`, but never the newest segment. A crash meanwhile leaves
   * an intact log. Readers notice the removal by themselves.
   * @returns whether anything was removed
   * @throws QuorateError IO_ERROR
   */
  removeSegmentsBefore(txId: TxId): boolean {
    this.#checkUsable();
    const firstKeptIndex = this.#segments.findLastIndex((segment) => segment.firstTxId <= txId);
    for (const segment of this.#segments.slice(0, Math.max(0, firstKeptIndex))) {
      this.#failPermanentlyOnError(() => {
        this.#files.removeSync(segment.path);
        // Each removal is synced before the next one. Otherwise a crash could keep an earlier segment without a later one, which is a gap.
        this.#files.syncDirectorySync(this.#directory);
      });
      this.#segments = this.#segments.slice(1);
    }
    assertInvariant(
      firstKeptIndex <= 0 || this.firstTxId <= txId,
      'I1: the log keeps the records that are still needed',
    );
    return firstKeptIndex > 0;
  }

  /** Whether nothing has failed and everything is durable, so that `resume` is possible. */
  get isResumable(): boolean {
    return this.#diskFailure === undefined && this.#durablePosition === this.#tip && !this.#writer.hasFailedFrame;
  }

  /** The end of the log, for `resume`. */
  get tail(): LogTail {
    return { tip: this.#tip, offset: this.#writer.tailOffset, recordBytes: this.#recordBytes };
  }

  /** The segments, oldest first. Each change creates a new array. */
  get segmentFiles(): readonly SizedSegment[] {
    return this.#segments;
  }

  /** The position of a transaction in the log, or of the one before the first kept; otherwise undefined. */
  positionOf(txId: TxId): LogPosition | undefined {
    this.#checkUsable();
    if (txId === this.#tip.txId) {
      return this.#tip;
    }
    if (txId >= this.firstTxId && txId < this.#tip.txId) {
      for (const record of this.records(txId)) {
        // A view of the hash would keep the whole frame in memory.
        return { txId, term: record.term, hash: unpooledCopy(record.hash) };
      }
    }
    return txId === this.firstTxId - 1 ? this.#startPosition() : undefined;
  }

  /** The records from `fromTxId` to the tip, in order. The caller may keep their bytes. */
  *records(fromTxId: TxId): Iterable<LogRecord> {
    this.#checkUsable();
    assertInvariant(fromTxId >= this.firstTxId, 'records are read from the first transaction kept or later');
    const startOffset = this.#writer.index.searchStartOffset(fromTxId);
    yield* readRecords(this.#files, this.#segments, { fromTxId, throughTxId: this.#tip.txId, startOffset });
  }

  /**
   * Closes the files. Appended records that were not synced may be lost.
   * @param isFenced whether another thread has taken over this log, so that no file may be removed
   */
  close({ isFenced = false }: { readonly isFenced?: boolean | undefined } = {}): void {
    if (!this.#closed) {
      this.#closed = true;
      this.#writer.close();
      if (isFenced) {
        this.#nextSegment.close();
      } else {
        this.#nextSegment.discard();
      }
    }
  }

  /** Closes the files, and records the end of the log if all of it is durable, so that `open` need not read the last segment. */
  closeCleanly(): void {
    try {
      if (!this.#closed && this.isResumable) {
        this.#recordTail();
      }
    } catch {
      // A full disk must not keep a database from closing. Without the record, the log is recovered as after a crash.
    }
    this.close();
  }

  #recordTail(): void {
    const { segment, index } = this.#writer;
    const { txId, hash } = this.#tip;
    const starts = this.#segments.map(({ firstTxId, precedingRecordBytes }) => [firstTxId, precedingRecordBytes]);
    using handle = this.#files.openSync(segment.entry.path, 'read');
    writeTailRecord(this.#files, this.#directory, {
      hash: Buffer.from(hash).toString('hex'),
      frameOffset: new SegmentScanner(handle, segment.entry).skipTo(txId, index.searchStartOffset(txId)).offset,
      recordBytes: this.#recordBytes,
      precedingRecordBytes: Object.fromEntries(starts),
    });
  }

  [Symbol.dispose](): void {
    this.close();
  }

  get #firstSegment(): SizedSegment {
    const first = this.#segments[0];
    assertInvariant(first !== undefined, 'a log has at least one segment');
    return first;
  }

  get #nextSegmentSizeBytes(): number {
    return Math.min(
      this.#segmentSizeBytes,
      this.maxSegmentBytes,
      Math.max(minNextSegmentBytes, this.#writer.segment.sizeBytes * 2),
    );
  }

  /** Starts a segment. Everything before it is durable, so its existence proves that its predecessors are complete. */
  #beginSegment(sizeBytes: number): void {
    const segment = this.#nextSegment.finish(this.databaseId, this.#tip, sizeBytes);
    const replacesEmptySegment = segment.entry.firstTxId === this.#writer.segment.entry.firstTxId;
    this.#writer.close();
    this.#writer = new SegmentWriter(segment, segmentHeaderBytes);
    this.#preallocationFailed = false;
    this.#failPermanentlyOnError(() => {
      this.#files.renameSync(this.#nextSegment.path, segment.entry.path);
      this.#files.syncDirectorySync(this.#directory);
    });
    const earlier = replacesEmptySegment ? this.#segments.slice(0, -1) : this.#segments;
    const added: SizedSegment = {
      ...segment.entry,
      sizeBytes: segment.sizeBytes,
      precedingRecordBytes: this.#recordBytes,
    };
    this.#segments = [...earlier, added];
  }

  #eraseFailedFrame(): void {
    if (this.#writer.hasFailedFrame) {
      this.#writer.eraseFailedFrame();
      this.#failPermanentlyOnError(() => this.#writer.sync());
    }
  }

  /** If even zeroing fails, the next `append` retries it; recovery would treat the rest as an incomplete write. */
  #tryEraseFailedFrame(): void {
    try {
      this.#eraseFailedFrame();
    } catch {
      // The caller gets the error of the write itself; a failed fsync was recorded.
    }
  }

  /** Runs an operation whose failure leaves the disk in an unknown state; after a failure the log refuses all further use. */
  #failPermanentlyOnError(run: () => void): void {
    try {
      run();
    } catch (error) {
      this.#diskFailure = error;
      this.#checkUsable();
    }
  }

  #checkUsable(): void {
    assertInvariant(!this.#closed, 'a closed log is not used');
    if (this.#diskFailure !== undefined) {
      throw new QuorateError('IO_ERROR', `the transaction log in ${this.#directory} is closed after a disk error`, {
        cause: this.#diskFailure,
        hint: 'Its last records may not be on disk. Check the disk, then restart this node or reload the database.',
      });
    }
  }

  #startPosition(): LogPosition {
    const first = this.#firstSegment;
    using handle = this.#files.openSync(first.path, 'read');
    return readSegmentHeader(handle, first).previousPosition;
  }
}

interface ShortenedSegment {
  /** The new file, still under its temporary name. */
  readonly segment: OpenSegment;
  /** End of its frames. */
  readonly tail: number;
}

function temporaryPath(directory: string): string {
  return path.join(directory, 'truncated.tmp');
}

/**
 * Writes a durable copy of a segment without the transactions after `lastTxId`, under a temporary name. Frames keep their
 * offsets, so complete ones are copied unchanged; the truncated one gets a new header.
 * @throws QuorateError DISK_FULL, IO_ERROR: nothing has changed
 */
function writeShortenedSegment(
  files: FileSystem,
  directory: string,
  source: SegmentEntry,
  lastTxId: TxId,
): ShortenedSegment {
  const targetPath = temporaryPath(directory);
  using sourceHandle = files.openSync(source.path, 'read');
  files.removeSync(targetPath);
  const handle = files.openSync(targetPath, 'create');
  try {
    const scanner = new SegmentScanner(sourceHandle, source);
    const { offset } = scanner.skipTo(lastTxId + 1);
    copyBytes(sourceHandle, handle, 0, offset);
    const tail = copyFramePrefix(scanner, handle, offset, lastTxId);
    writeZeros(handle, tail, scanner.sizeBytes);
    handle.syncSync();
    return { segment: { handle, entry: source, header: scanner.header, sizeBytes: scanner.sizeBytes }, tail };
  } catch (error) {
    handle.closeSync();
    files.removeSync(targetPath);
    throw error;
  }
}

/**
 * Replaces a segment by its shortened copy. Later segments are removed first, newest first and each durably, so that a crash
 * leaves no gap in the log, only a partly truncated end.
 */
function replaceSegment(
  files: FileSystem,
  directory: string,
  shortened: SegmentEntry,
  removed: readonly SegmentEntry[],
): void {
  for (const segment of removed.toReversed()) {
    files.removeSync(segment.path);
    files.syncDirectorySync(directory);
  }
  files.renameSync(temporaryPath(directory), shortened.path);
  files.syncDirectorySync(directory);
}

/** Writes the records up to `lastTxId` of the frame at `offset` as a separate frame; returns its end. */
function copyFramePrefix(scanner: SegmentScanner, target: FileHandle, offset: number, lastTxId: TxId): number {
  const frame = scanner.frameAt(offset);
  if (frame === undefined) {
    throw corruptLogError(scanner.entry.path, offset, lastTxId + 1, 'the frame to truncate is damaged');
  }
  const count = lastTxId - frame.firstTxId + 1;
  if (count === 0) {
    return offset;
  }
  const records = frame.records.subarray(0, offsetAfterTxId(frame.records, lastTxId));
  const header = Buffer.alloc(frameHeaderBytes);
  const fields: FrameHeader = { payloadBytes: records.length, recordCount: count, firstTxId: frame.firstTxId };
  writeFrameHeader(header, fields, records, checksumSeed(scanner.header.checksum, offset));
  target.writeSync(header, offset);
  target.writeSync(records, offset + frameHeaderBytes);
  return offset + frameHeaderBytes + records.length;
}
