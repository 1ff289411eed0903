/**
 * The layout of a segment, which is one file of the transaction log: a header of one page, frames, and zeros up to its preallocated size. A
 * frame holds the records of one commit batch under one checksum. docs/internals/log-format.md describes the bytes; all numbers are little endian.
 */
import path from 'node:path';
import { crc32 } from 'node:zlib';
import { QuorateError } from '../errors/interface.ts';
import { type FileHandle, type FileSystem, newerFormat, unpooledCopy } from '../runtime/interface.ts';
import { maxRecordBytes, readSafeInteger, recordOverheadBytes, viewOf, writeSafeInteger } from './record.ts';
import type { LogPosition, TxId } from './types.ts';

/** Modelled on the PNG signature: it is not text, and transfers that change line endings damage it. */
const magic = Buffer.from([0x89, 0x51, 0x4c, 0x4f, 0x47, 0x0d, 0x0a, 0x1a]);

/** Segments are never rewritten, so each version must read the segments of all earlier ones. */
const formatVersion = 1;

/** Header size: one page, so that header and frames never share a sector. */
export const segmentHeaderBytes = 4096;

const headerOffsets = {
  magic: 0,
  formatVersion: 8,
  headerBytes: 12,
  databaseId: 16,
  firstTxId: 32,
  previousTerm: 40,
  previousHash: 48,
  checksum: 80,
  end: 84,
} as const;

export interface SegmentHeader {
  /** 16 bytes. */
  readonly databaseId: Uint8Array;
  /** End of the log when the segment was started; the first record of the segment follows it. */
  readonly previousPosition: LogPosition;
  /** CRC-32 of the fields above, and the seed of the checksums of all frames in the segment. */
  readonly checksum: number;
}

/** A segment file. */
export interface SegmentEntry {
  readonly path: string;
  readonly firstTxId: TxId;
}

export function encodeSegmentHeader(databaseId: Uint8Array, previous: LogPosition): Buffer {
  const bytes = Buffer.alloc(segmentHeaderBytes);
  const view = viewOf(bytes);
  bytes.set(magic, headerOffsets.magic);
  view.setUint32(headerOffsets.formatVersion, formatVersion, true);
  view.setUint32(headerOffsets.headerBytes, segmentHeaderBytes, true);
  bytes.set(databaseId, headerOffsets.databaseId);
  writeSafeInteger(view, headerOffsets.firstTxId, previous.txId + 1);
  writeSafeInteger(view, headerOffsets.previousTerm, previous.term);
  bytes.set(previous.hash, headerOffsets.previousHash);
  view.setUint32(headerOffsets.checksum, crc32(bytes.subarray(0, headerOffsets.checksum)), true);
  return bytes;
}

/**
 * Reads and checks the header of the segment file `entry`.
 * @throws QuorateError LOG_CORRUPT, FORMAT_VERSION
 */
export function decodeSegmentHeader(bytes: Uint8Array, entry: SegmentEntry): SegmentHeader {
  const view = viewOf(bytes);
  if (bytes.length < headerOffsets.end || !magic.equals(bytes.subarray(0, magic.length))) {
    throw corruptLogError(entry.path, 0, entry.firstTxId, 'the file is not a log segment');
  }
  const checksum = view.getUint32(headerOffsets.checksum, true);
  const firstTxId = readSafeInteger(view, headerOffsets.firstTxId);
  if (crc32(bytes.subarray(0, headerOffsets.checksum)) !== checksum) {
    throw corruptLogError(entry.path, 0, entry.firstTxId, 'the checksum of the segment header does not match');
  }
  checkFormatVersion(view, entry);
  if (firstTxId !== entry.firstTxId) {
    throw corruptLogError(
      entry.path,
      0,
      entry.firstTxId,
      `the header belongs to the segment of transaction ${firstTxId}`,
    );
  }
  return {
    databaseId: unpooledCopy(bytes.subarray(headerOffsets.databaseId, headerOffsets.firstTxId)),
    previousPosition: {
      txId: firstTxId - 1,
      term: readSafeInteger(view, headerOffsets.previousTerm),
      hash: unpooledCopy(bytes.subarray(headerOffsets.previousHash, headerOffsets.checksum)),
    },
    checksum,
  };
}

function checkFormatVersion(view: DataView, entry: SegmentEntry): void {
  const version = view.getUint32(headerOffsets.formatVersion, true);
  if (version !== formatVersion || view.getUint32(headerOffsets.headerBytes, true) !== segmentHeaderBytes) {
    throw newerFormat('log segment', entry.path, version, formatVersion);
  }
}

export function readSegmentHeader(handle: FileHandle, entry: SegmentEntry): SegmentHeader {
  const bytes = Buffer.alloc(segmentHeaderBytes);
  return decodeSegmentHeader(bytes.subarray(0, handle.readSync(bytes, 0)), entry);
}

/** The path of the segment that starts at `firstTxId`. Twenty digits make names sort like numbers. */
export function segmentPath(directory: string, firstTxId: TxId): string {
  return path.join(directory, `${String(firstTxId).padStart(20, '0')}.qlog`);
}

/** The segment files of a log, oldest first. */
export function listSegments(files: FileSystem, directory: string): SegmentEntry[] {
  return files
    .listSync(directory)
    .filter((name) => /^\d{20}\.qlog$/.test(name))
    .map((name) => ({ path: path.join(directory, name), firstTxId: Number(name.slice(0, 20)) }))
    .sort((a, b) => a.firstTxId - b.firstTxId);
}

/** The segment files of a log, oldest first. @throws QuorateError LOG_CORRUPT when there are none */
export function requireSegments(files: FileSystem, directory: string): [SegmentEntry, ...SegmentEntry[]] {
  const [first, ...later] = listSegments(files, directory);
  if (first === undefined) {
    throw new QuorateError('LOG_CORRUPT', `no transaction log found in ${directory}`, {
      hint: 'Check the data directory. If the files are lost, copy the database from another node or restore a backup.',
    });
  }
  return [first, ...later];
}

/** The error for damage in the middle of a log. */
export function corruptLogError(filePath: string, offset: number, txId: TxId, problem: string): QuorateError {
  return new QuorateError(
    'LOG_CORRUPT',
    `transaction log damaged in ${filePath} at byte ${offset} (transaction ${txId}): ${problem}`,
    {
      hint:
        'Nothing was changed. Move the folder of this database elsewhere, then copy the database from another node ' +
        'or restore a backup. Keep the damaged files until that has worked.',
      details: { path: filePath, offset, txId },
    },
  );
}

/** The first bytes of every frame: 'QFRM' with its first letter outside ASCII, so that text rarely looks like it. */
export const frameMarker: Buffer = Buffer.from([0xd1, 0x46, 0x52, 0x4d]);

const frameOffsets = { marker: 0, checksum: 4, payloadBytes: 8, count: 12, firstTxId: 16, payload: 24 } as const;

/** Size of the header before the records of a frame. */
export const frameHeaderBytes = frameOffsets.payload;

/** Maximum size of the records in one frame, which are written and fsynced together. */
export const maxPayloadBytes = maxRecordBytes;

export interface FrameHeader {
  readonly payloadBytes: number;
  readonly recordCount: number;
  readonly firstTxId: TxId;
}

/**
 * The initial value of a frame's checksum. It depends on the segment and the offset, so that bytes that happen to be a valid
 * frame, such as a log file stored as a BLOB, are never mistaken for one.
 */
export function checksumSeed(segmentChecksum: number, offset: number): number {
  return (segmentChecksum ^ offset) >>> 0;
}

const frameMarkerUint32 = viewOf(frameMarker).getUint32(0, true);

/** Writes the header for records in another buffer. `target` has `frameHeaderBytes`. */
export function writeFrameHeader(target: Buffer, header: FrameHeader, records: Uint8Array, seed: number): void {
  const view = viewOf(target);
  view.setUint32(frameOffsets.marker, frameMarkerUint32, true);
  view.setUint32(frameOffsets.payloadBytes, header.payloadBytes, true);
  view.setUint32(frameOffsets.count, header.recordCount, true);
  writeSafeInteger(view, frameOffsets.firstTxId, header.firstTxId);
  const checksummedFields = target.subarray(frameOffsets.payloadBytes, frameHeaderBytes);
  view.setUint32(frameOffsets.checksum, crc32(records, crc32(checksummedFields, seed)), true);
}

/** Reads a frame header at the start of `bytes`; undefined if there is none or its fields are implausible. */
export function readFrameHeader(bytes: Uint8Array): FrameHeader | undefined {
  if (bytes.length < frameHeaderBytes) {
    return undefined;
  }
  const view = viewOf(bytes);
  const payloadBytes = view.getUint32(frameOffsets.payloadBytes, true);
  const count = view.getUint32(frameOffsets.count, true);
  const firstTxId = readSafeInteger(view, frameOffsets.firstTxId);
  const plausible =
    view.getUint32(frameOffsets.marker, true) === frameMarkerUint32 &&
    count > 0 &&
    payloadBytes >= count * recordOverheadBytes &&
    payloadBytes <= maxPayloadBytes &&
    Number.isSafeInteger(firstTxId + count);
  return plausible ? { payloadBytes, recordCount: count, firstTxId } : undefined;
}

/** Whether a whole frame, including its header, matches its checksum. */
export function isFrameIntact(frame: Uint8Array, seed: number): boolean {
  const stored = viewOf(frame).getUint32(frameOffsets.checksum, true);
  return crc32(frame.subarray(frameOffsets.payloadBytes), seed) === stored;
}

const chunkBytes = 256 * 1024;
const zeros = new Uint8Array(chunkBytes);

/** Overwrites the bytes from `start` to `end` with zeros; extends the file if it is shorter. */
export function writeZeros(handle: FileHandle, start: number, end: number): void {
  for (let offset = start; offset < end; offset += chunkBytes) {
    handle.writeSync(zeros.subarray(0, Math.min(chunkBytes, end - offset)), offset);
  }
}

/** Copies the bytes from `start` to `end` to the same place in `target`. */
export function copyBytes(source: FileHandle, target: FileHandle, start: number, end: number): void {
  for (let offset = start; offset < end; offset += chunkBytes) {
    const chunk = Buffer.allocUnsafe(Math.min(chunkBytes, end - offset));
    target.writeSync(chunk.subarray(0, source.readSync(chunk, offset)), offset);
  }
}
