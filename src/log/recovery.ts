/**
 * Opens the transaction log after a crash or a clean stop. The log is a series of segment files, which consist of frames: the records of
 * one commit batch under one checksum. The records are linked by a chain of hashes, and the last one is called the tip.
 */
import path from 'node:path';
import { assertInvariant } from '../errors/interface.ts';
import { type FileHandle, type FileSystem, isFastPathOn, unpooledCopy } from '../runtime/interface.ts';
import { decodeRecord, genesisHash, offsetAfterTxId } from './record.ts';
import { verifyChain } from './record-chain.ts';
import {
  copyBytes,
  corruptLogError,
  readSegmentHeader,
  requireSegments,
  type SegmentEntry,
  segmentHeaderBytes,
  writeZeros,
} from './segment-format.ts';
import { type Frame, SegmentScanner } from './segment-scanner.ts';
import { firstSegmentSizeBytes, SegmentWriter } from './segment-writer.ts';
import { SparseIndex } from './sparse-index.ts';
import { readTailRecord, type TailRecord } from './tail-record.ts';
import type { LogPosition, LogTail, OpeningScope, RecoveryReport, TxId } from './types.ts';

/** A segment file with its size on disk. */
export interface SizedSegment extends SegmentEntry {
  readonly sizeBytes: number;
  /** `LogTail.recordBytes` at the start of the segment. It is always known for the last one; earlier ones may have to be read for it. */
  readonly precedingRecordBytes: number | undefined;
}

/** A log that is ready for the next frame. */
export interface ResumedLog {
  /** Oldest first; never empty. */
  readonly segments: SizedSegment[];
  /** Continues the last segment. */
  readonly writer: SegmentWriter;
  readonly tip: LogPosition;
  readonly recordBytes: number;
}

export interface RecoveredLog extends ResumedLog {
  readonly report: RecoveryReport;
  readonly scope: OpeningScope;
}

/** Reading position in the log and in the current file. */
interface ScanProgress {
  readonly position: LogPosition;
  readonly offset: number;
  /** Start of the last frame; `offset` when there is none. */
  readonly frameOffset: number;
  /** Bytes of the records read in this file. */
  readonly recordBytes: number;
}

/** The end of the last segment. */
interface FoundTail extends ScanProgress, OpeningScope {
  readonly cutBytes: number;
}

/**
 * Finds the end of a log, and makes it durable. Of the segments before the last, only the headers are read: each was fsynced before the next
 * one started, so a crash cannot have harmed them. `verifySegment` finds other damage there.
 * @throws QuorateError LOG_CORRUPT, FORMAT_VERSION, DISK_FULL, IO_ERROR
 */
export function recoverLog(files: FileSystem, directory: string): RecoveredLog {
  const record = isFastPathOn('recorded-tail') ? readTailRecord(files, directory) : undefined;
  const entries = requireSegments(files, directory);
  const last = entries.at(-1) ?? entries[0];
  // This comes before any removal, because only its error reliably tells that the disk is read-only.
  const handle = files.openSync(last.path, 'readwrite');
  try {
    removeUnfinishedFiles(files, directory);
    const scanner = new SegmentScanner(handle, last);
    const { header, sizeBytes } = scanner;
    const sized = entries.map((entry) => ({ ...entry, sizeBytes: checkHeader(files, entry, header.databaseId) }));
    const index = new SparseIndex();
    const tail = (record && confirmTail(scanner, record, index)) ?? recoverTail(handle, scanner, index);
    // This also makes the removal of the tail record durable before the next append.
    files.syncDirectorySync(directory);
    const { position: tip, cutBytes, wasClosedCleanly, lastUnverifiedTxId } = tail;
    // Only distances between byte positions matter. The sizes of the files exceed those of their records, so none becomes negative.
    const sealedBytes = sized.slice(0, -1).reduce((sum, segment) => sum + segment.sizeBytes, 0);
    const starts = record && wasClosedCleanly ? record.precedingRecordBytes : { [last.firstTxId]: sealedBytes };
    return {
      segments: sized.map((segment) => ({ ...segment, precedingRecordBytes: starts[segment.firstTxId] })),
      writer: new SegmentWriter({ handle, entry: last, header, sizeBytes }, tail.offset, index),
      tip,
      recordBytes: (starts[last.firstTxId] ?? 0) + tail.recordBytes,
      report: { cutBytes, records: tip.txId - entries[0].firstTxId + 1 },
      scope: { wasClosedCleanly, lastUnverifiedTxId },
    };
  } catch (error) {
    handle.closeSync();
    throw error;
  }
}

/** Reopens a log that another thread of this process has stopped writing, without reading and verifying its records. */
export function resumeLog(
  files: FileSystem,
  directory: string,
  segments: readonly SizedSegment[],
  { tip, offset, recordBytes }: LogTail,
): ResumedLog {
  removeUnfinishedFiles(files, directory);
  const entry = segments.at(-1);
  assertInvariant(entry !== undefined, 'a log has at least one segment');
  const handle = files.openSync(entry.path, 'readwrite');
  const header = readSegmentHeader(handle, entry);
  const writer = new SegmentWriter({ handle, entry, header, sizeBytes: entry.sizeBytes }, offset);
  return { segments: [...segments], writer, tip, recordBytes };
}

/** Files ending in `.tmp` were not yet part of the log when the process ended, or are the record of a clean close. */
function removeUnfinishedFiles(files: FileSystem, directory: string): void {
  for (const name of files.listSync(directory)) {
    if (name.endsWith('.tmp')) {
      files.removeSync(path.join(directory, name));
    }
  }
}

/** Checks that a segment belongs to this log, and returns its size in bytes. */
function checkHeader(files: FileSystem, entry: SegmentEntry, expectedId: Uint8Array): number {
  using handle = files.openSync(entry.path, 'read');
  const { databaseId, previousPosition } = readSegmentHeader(handle, entry);
  if (Buffer.compare(expectedId, databaseId) !== 0) {
    throw corruptLogError(
      entry.path,
      0,
      entry.firstTxId,
      'this segment and the last one belong to different databases',
    );
  }
  const { txId, term, hash } = previousPosition;
  if (txId === 0 && (term !== 0 || Buffer.compare(hash, genesisHash(databaseId)) !== 0)) {
    throw corruptLogError(entry.path, 0, entry.firstTxId, 'the first segment does not begin with the genesis hash');
  }
  return handle.sizeSync();
}

/**
 * Checks that the last segment ends as a clean close has recorded: with an intact frame that has the recorded hash, followed by zeros.
 * Returns undefined if it does not. A short segment is verified whole, so that small databases need no work in the background.
 */
function confirmTail(scanner: SegmentScanner, record: TailRecord, index: SparseIndex): FoundTail | undefined {
  const { firstTxId } = scanner.entry;
  const precedingBytes = record.precedingRecordBytes[firstTxId];
  const isShort = record.frameOffset <= firstSegmentSizeBytes;
  const end = isShort ? readFrames(scanner, index) : readLastFrame(scanner, record.frameOffset, index);
  if (precedingBytes === undefined || end === undefined || !scanner.isUnusedAt(end.offset)) {
    return undefined;
  }
  if (Buffer.from(end.position.hash).toString('hex') !== record.hash) {
    return undefined;
  }
  const lastUnverifiedTxId = isShort ? firstTxId - 1 : end.position.txId;
  const recordBytes = record.recordBytes - precedingBytes;
  return { ...end, recordBytes, cutBytes: 0, wasClosedCleanly: true, lastUnverifiedTxId };
}

function readLastFrame(scanner: SegmentScanner, frameOffset: number, index: SparseIndex): ScanProgress | undefined {
  const frame = scanner.frameAt(frameOffset);
  if (frame === undefined) {
    return undefined;
  }
  index.add(frame.firstTxId, frameOffset);
  const lastTxId = frame.firstTxId + frame.recordCount - 1;
  const { txId, term, hash } = decodeRecord(frame.records, offsetAfterTxId(frame.records, lastTxId - 1));
  const position = { txId, term, hash: unpooledCopy(hash) };
  return { position, offset: frame.endOffset, frameOffset, recordBytes: frame.payloadBytes };
}

/** Verifies frames up to the first invalid one, and adds them to the index. */
function readFrames(scanner: SegmentScanner, index: SparseIndex): ScanProgress {
  let progress: ScanProgress = {
    position: scanner.header.previousPosition,
    offset: segmentHeaderBytes,
    frameOffset: segmentHeaderBytes,
    recordBytes: 0,
  };
  for (let frame = scanner.frameAt(progress.offset); frame !== undefined; frame = scanner.frameAt(progress.offset)) {
    index.add(frame.firstTxId, frame.offset);
    progress = {
      position: verifyFrame(scanner, frame, progress.position),
      offset: frame.endOffset,
      frameOffset: frame.offset,
      recordBytes: progress.recordBytes + frame.payloadBytes,
    };
  }
  return progress;
}

/** A frame with a valid checksum is complete: if its content is wrong, the log is damaged and the frame must not be removed. */
function verifyFrame(scanner: SegmentScanner, frame: Frame, position: LogPosition): LogPosition {
  const result = verifyChain(frame.records, position);
  const { path: filePath } = scanner.entry;
  if (result.kind === 'broken-chain') {
    throw corruptLogError(filePath, frame.offset, result.txId, 'its hash does not match the previous transaction');
  }
  if (result.kind === 'malformed') {
    throw corruptLogError(filePath, frame.offset, position.txId + 1, `invalid record: ${result.reason}`);
  }
  if (frame.firstTxId !== position.txId + 1 || result.end.txId !== position.txId + frame.recordCount) {
    throw corruptLogError(filePath, frame.offset, position.txId + 1, 'the frame header does not match its records');
  }
  return result.end;
}

/**
 * Verifies the last segment after a crash, removes an incomplete frame at its end, and fsyncs the rest. A frame is fsynced before the next
 * one is written, so a bad frame is the result of the crash if it is the last thing in the log, and damage if anything intact follows.
 */
function recoverTail(handle: FileHandle, scanner: SegmentScanner, index: SparseIndex): FoundTail {
  const end = readFrames(scanner, index);
  const cutBytes = eraseTornTail(handle, scanner, end.offset, end.position.txId);
  // If the fsync of the last frame had failed, the kernel may still return the frame but consider its pages clean; only after
  // rewriting them does the next fsync write them to disk.
  copyBytes(handle, handle, end.frameOffset, end.offset);
  // After kill -9 the page cache may hold frames that were not fsynced.
  handle.syncSync();
  return { ...end, cutBytes, wasClosedCleanly: false, lastUnverifiedTxId: scanner.entry.firstTxId - 1 };
}

/** Zeroes an incomplete frame after `tail` and returns its size in bytes. @throws QuorateError LOG_CORRUPT */
function eraseTornTail(handle: FileHandle, scanner: SegmentScanner, tail: number, lastTxId: TxId): number {
  const end = scanner.endOfNonZeroBytes(tail);
  if (end === tail) {
    return 0;
  }
  const intactFrameOffset = scanner.findFrame(tail, lastTxId);
  if (intactFrameOffset !== undefined) {
    const problem = `the frame is damaged, and an intact one follows at byte ${intactFrameOffset}`;
    throw corruptLogError(scanner.entry.path, tail, lastTxId + 1, problem);
  }
  writeZeros(handle, tail, end);
  return end - tail;
}
