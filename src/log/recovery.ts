/**
 * Opens the transaction log after a crash or a clean stop. The log is a series of segment files, which consist of frames: the records of
 * one commit batch under one checksum. The records are linked by a chain of hashes, and the last one is called the tip.
 */
import path from 'node:path';
import { assertInvariant } from '../errors/interface.ts';
import type { FileHandle, FileSystem } from '../runtime/interface.ts';
import { genesisHash } from './record.ts';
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
import { SegmentWriter } from './segment-writer.ts';
import type { LogPosition, LogTail, RecoveryReport, TxId } from './types.ts';

/** A segment file with its size on disk. */
export interface SizedSegment extends SegmentEntry {
  readonly sizeBytes: number;
  /** Bytes of the records in earlier segments, back to the start of the log when it was opened. */
  readonly precedingRecordBytes: number;
}

export interface RecoveredLog {
  /** Oldest first; never empty. */
  readonly segments: SizedSegment[];
  /** Continues the last segment. */
  readonly writer: SegmentWriter;
  readonly tip: LogPosition;
  readonly recordBytes: number;
  readonly report: RecoveryReport;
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

/** The end of the previous segment, which the next one must continue. */
interface Predecessor {
  readonly position: LogPosition;
  readonly databaseId: Uint8Array;
}

/**
 * Reads a whole log: verifies every frame and the hash chain, removes an incomplete frame at the end, and fsyncs the rest.
 *
 * A frame is fsynced before the next one is written, and a segment before the next one starts. So a bad frame is the result of a
 * crash if it is the last thing in the log, and damage if anything intact follows.
 * @throws QuorateError LOG_CORRUPT, FORMAT_VERSION, DISK_FULL, IO_ERROR
 */
export function recoverLog(files: FileSystem, directory: string): RecoveredLog {
  removeUnfinishedFiles(files, directory);
  const [first, ...laterSegments] = requireSegments(files, directory);
  const last = laterSegments.at(-1) ?? first;
  // Fails early on a read-only disk, before the whole log is read.
  files.openSync(last.path, 'readwrite').closeSync();
  const segments: SizedSegment[] = [];
  let predecessor: Predecessor | undefined;
  let bytesBefore = 0;
  let entry = first;
  for (const next of laterSegments) {
    const complete = readCompleteSegment(files, entry, next.firstTxId - 1, predecessor);
    predecessor = complete.end;
    segments.push({ ...entry, sizeBytes: complete.sizeBytes, precedingRecordBytes: bytesBefore });
    bytesBefore += complete.recordBytes;
    entry = next;
  }
  const tail = recoverLastSegment(files, last, predecessor);
  segments.push({ ...last, sizeBytes: tail.writer.segment.sizeBytes, precedingRecordBytes: bytesBefore });
  const records = tail.tip.txId - first.firstTxId + 1;
  const recordBytes = bytesBefore + tail.recordBytes;
  return { segments, writer: tail.writer, tip: tail.tip, recordBytes, report: { cutBytes: tail.cutBytes, records } };
}

/** Reopens a log that another thread of this process has stopped writing, without reading and verifying its records. */
export function resumeLog(
  files: FileSystem,
  directory: string,
  segments: readonly SizedSegment[],
  { tip, offset, recordBytes }: LogTail,
): RecoveredLog {
  removeUnfinishedFiles(files, directory);
  const entry = segments.at(-1);
  assertInvariant(entry !== undefined, 'a log has at least one segment');
  const handle = files.openSync(entry.path, 'readwrite');
  const header = readSegmentHeader(handle, entry);
  const writer = new SegmentWriter({ handle, entry, header, sizeBytes: entry.sizeBytes }, offset);
  const report = { cutBytes: 0, records: tip.txId - (segments[0] ?? entry).firstTxId + 1 };
  return { segments: [...segments], writer, tip, recordBytes, report };
}

/** Files ending in `.tmp` were not yet part of the log when the process ended. */
function removeUnfinishedFiles(files: FileSystem, directory: string): void {
  for (const name of files.listSync(directory)) {
    if (name.endsWith('.tmp')) {
      files.removeSync(path.join(directory, name));
    }
  }
}

/** Opens a segment and checks that it continues the previous one. */
function openScanner(handle: FileHandle, entry: SegmentEntry, predecessor: Predecessor | undefined): SegmentScanner {
  const scanner = new SegmentScanner(handle, entry);
  const { databaseId, previousPosition } = scanner.header;
  if (predecessor !== undefined && Buffer.compare(predecessor.databaseId, databaseId) !== 0) {
    throw corruptLogError(entry.path, 0, entry.firstTxId, 'the segment belongs to another database');
  }
  const expected = predecessor?.position ?? expectedStart(databaseId, previousPosition);
  const follows = expected.txId === previousPosition.txId && expected.term === previousPosition.term;
  if (!follows || Buffer.compare(expected.hash, previousPosition.hash) !== 0) {
    throw corruptLogError(entry.path, 0, entry.firstTxId, 'the segment does not continue the previous one');
  }
  return scanner;
}

/** A log that still has its first transaction starts with the genesis hash; otherwise the header cannot be checked. */
function expectedStart(databaseId: Uint8Array, previous: LogPosition): LogPosition {
  return previous.txId === 0 ? { txId: 0, term: 0, hash: genesisHash(databaseId) } : previous;
}

/** Reads a segment that has a successor: all its transactions up to `lastTxId` were durable before the next one started. */
function readCompleteSegment(
  files: FileSystem,
  entry: SegmentEntry,
  lastTxId: TxId,
  predecessor: Predecessor | undefined,
): { readonly end: Predecessor; readonly sizeBytes: number; readonly recordBytes: number } {
  using handle = files.openSync(entry.path, 'read');
  const scanner = openScanner(handle, entry, predecessor);
  const { position, offset, recordBytes } = readFrames(scanner, lastTxId);
  if (position.txId !== lastTxId) {
    const problem = `a frame is damaged or missing; later segments start at transaction ${lastTxId + 1}`;
    throw corruptLogError(entry.path, offset, position.txId + 1, problem);
  }
  return { end: { position, databaseId: scanner.header.databaseId }, sizeBytes: scanner.sizeBytes, recordBytes };
}

/** Reads frames up to `lastTxId` or to the first invalid frame. */
function readFrames(scanner: SegmentScanner, lastTxId: TxId): ScanProgress {
  let progress: ScanProgress = {
    position: scanner.header.previousPosition,
    offset: segmentHeaderBytes,
    frameOffset: segmentHeaderBytes,
    recordBytes: 0,
  };
  while (progress.position.txId < lastTxId) {
    const frame = scanner.frameAt(progress.offset);
    if (frame === undefined) {
      break;
    }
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

function recoverLastSegment(
  files: FileSystem,
  entry: SegmentEntry,
  predecessor: Predecessor | undefined,
): {
  readonly writer: SegmentWriter;
  readonly tip: LogPosition;
  readonly recordBytes: number;
  readonly cutBytes: number;
} {
  const handle = files.openSync(entry.path, 'readwrite');
  try {
    const scanner = openScanner(handle, entry, predecessor);
    const read = readFrames(scanner, Number.MAX_SAFE_INTEGER);
    const { position: tip, offset: tail, frameOffset, recordBytes } = read;
    const cutBytes = eraseTornTail(handle, scanner, tail, tip.txId);
    // If the fsync of the last frame had failed, the kernel may still return the frame but consider its pages clean; only after
    // rewriting them does the next fsync write them to disk.
    copyBytes(handle, handle, frameOffset, tail);
    // After kill -9 the page cache may hold frames that were not fsynced.
    handle.syncSync();
    files.syncDirectorySync(path.dirname(entry.path));
    const segment = { handle, entry, header: scanner.header, sizeBytes: scanner.sizeBytes };
    return { writer: new SegmentWriter(segment, tail), tip, recordBytes, cutBytes };
  } catch (error) {
    handle.closeSync();
    throw error;
  }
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
