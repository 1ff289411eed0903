/**
 * Encodes and decodes the records of the transaction log. Each ends with a SHA-256 over the previous hash and its own bytes, so the hash of
 * a record identifies the whole history up to it. Nodes compare these hashes to prove that they have the same content at the same position
 * (invariant I7).
 */
import { createHash, hash as digest } from 'node:crypto';
import { assertInvariant, QuorateError } from '../errors/interface.ts';
import { allocateBuffer, unpooledCopy } from '../runtime/interface.ts';
import type { LogPosition, LogRecord, RecordFields } from './types.ts';

export const hashSizeBytes = 32;

/** Offsets of the fields of a record; `docs/internals/log-format.md` shows them as a table. */
const offsets = {
  size: 0,
  txId: 4,
  term: 12,
  timeMs: 20,
  timeCounter: 26,
  origin: 28,
  schemaHash: 36,
  operationsLength: 44,
  operations: 48,
} as const;

/** Bytes of a record without its operations. */
export const recordOverheadBytes = offsets.operations + hashSizeBytes;

/** Maximum size of one record, and of all records in one frame. Node writes at most 2 GiB in one call. */
export const maxRecordBytes = 1024 * 1024 * 1024;

/** Above this size, hashing in two steps is cheaper than copying the record behind the previous hash. */
const copyLimitBytes = 16 * 1024;

const genesisLabel = 'quorate transaction log v1';

/** Length of the identity of a database. */
export const databaseIdBytes = 16;

/** The hash before the first record. It depends on the database id, so that two databases never share a history. */
export function genesisHash(databaseId: Uint8Array): Uint8Array {
  assertInvariant(databaseId.length === databaseIdBytes, `a database id has ${databaseIdBytes} bytes`);
  return createHash('sha256').update(genesisLabel).update(databaseId).digest();
}

/** Views any bytes as a Buffer, without a copy. */
export function asBuffer(bytes: Uint8Array): Buffer {
  return Buffer.isBuffer(bytes) ? bytes : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
}

export function viewOf(bytes: Uint8Array): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
}

/**
 * SHA-256 in one call, as a latin1 string of 32 characters: in Node 26 that takes 0.4 µs for 300 bytes, and 0.9 µs when the
 * result is a Buffer.
 */
export function chainDigest(previousHashAndRecord: Uint8Array): string {
  return digest('sha256', previousHashAndRecord, 'binary');
}

/** The chain hash of a record that does not directly follow its predecessor in memory. */
export function chainDigestOfParts(previousHash: Uint8Array, recordWithoutHash: Uint8Array): string {
  if (recordWithoutHash.length > copyLimitBytes) {
    return createHash('sha256').update(previousHash).update(recordWithoutHash).digest('binary');
  }
  return chainDigest(Buffer.concat([previousHash, recordWithoutHash]));
}

/** Size of the encoded record, in bytes. @throws QuorateError TRANSACTION_TOO_LARGE */
function recordSizeOf(fields: RecordFields): number {
  const sizeBytes = recordOverheadBytes + fields.operations.length;
  if (sizeBytes > maxRecordBytes) {
    throw new QuorateError(
      'TRANSACTION_TOO_LARGE',
      `the transaction is too large: its log record has ${sizeBytes} bytes, the limit is ${maxRecordBytes}`,
      {
        hint: 'Split the transaction into smaller ones.',
        details: { sizeBytes, limitBytes: maxRecordBytes },
      },
    );
  }
  return sizeBytes;
}

/** Writes a record without its hash. */
function writeRecordBody(target: Buffer, view: DataView, offset: number, fields: RecordFields): void {
  assertFields(fields);
  const operations = fields.operations;
  view.setUint32(offset + offsets.size, recordOverheadBytes + operations.length, true);
  writeSafeInteger(view, offset + offsets.txId, fields.txId);
  writeSafeInteger(view, offset + offsets.term, fields.term);
  view.setUint32(offset + offsets.timeMs, fields.timeMs >>> 0, true);
  view.setUint16(offset + offsets.timeMs + 4, Math.floor(fields.timeMs / 0x1_0000_0000), true);
  view.setUint16(offset + offsets.timeCounter, fields.timeCounter, true);
  view.setBigUint64(offset + offsets.origin, fields.origin, true);
  view.setBigUint64(offset + offsets.schemaHash, fields.schemaHash, true);
  view.setUint32(offset + offsets.operationsLength, operations.length, true);
  target.set(operations, offset + offsets.operations);
}

function assertFields(fields: RecordFields): void {
  assertInvariant(Number.isSafeInteger(fields.txId) && fields.txId > 0, 'a txId is a positive safe integer');
  assertInvariant(Number.isSafeInteger(fields.term) && fields.term >= 0, 'a term is a safe integer');
  assertInvariant(Number.isInteger(fields.timeMs) && fields.timeMs >= 0, 'timeMs is a whole number');
  assertInvariant(fields.timeMs < 2 ** 48, 'timeMs has 48 bits');
  assertInvariant((fields.timeCounter & 0xffff) === fields.timeCounter, 'timeCounter has 16 bits');
  assertInvariant(isUint64(fields.origin) && isUint64(fields.schemaHash), 'origin and schemaHash have 64 bits');
}

function isUint64(value: bigint): boolean {
  return value >= 0n && value <= 0xffff_ffff_ffff_ffffn;
}

/** The size that the beginning of a record states for the whole, in bytes; 0 if it is too short for that. */
export function statedRecordSize(beginning: Uint8Array): number {
  return beginning.length < offsets.txId ? 0 : viewOf(beginning).getUint32(offsets.size, true);
}

/** Size of the record at `offset`, in bytes; 0 if it is malformed. Does not check its hash. */
export function recordSizeAt(view: DataView, offset: number): number {
  const available = view.byteLength - offset;
  if (available < recordOverheadBytes) {
    return 0;
  }
  const sizeBytes = view.getUint32(offset + offsets.size, true);
  const operationsLength = view.getUint32(offset + offsets.operationsLength, true);
  const wellFormed = sizeBytes === operationsLength + recordOverheadBytes && sizeBytes <= maxRecordBytes;
  return wellFormed && sizeBytes <= available ? sizeBytes : 0;
}

/** The time of the record at `offset`, in milliseconds since 1970. */
export function recordTimeMsAt(view: DataView, offset: number): number {
  return view.getUint32(offset + offsets.timeMs, true) + view.getUint16(offset + offsets.timeMs + 4, true) * 2 ** 32;
}

export function recordTxIdAt(view: DataView, offset: number): number {
  return readSafeInteger(view, offset + offsets.txId);
}

/** The offset of the first record after `txId` in a buffer of consecutive records. */
export function offsetAfterTxId(records: Uint8Array, txId: number): number {
  const view = viewOf(records);
  let offset = 0;
  while (offset < records.length && recordTxIdAt(view, offset) <= txId) {
    offset += recordSizeAt(view, offset);
  }
  return offset;
}

export function recordTermAt(view: DataView, offset: number): number {
  return readSafeInteger(view, offset + offsets.term);
}

/**
 * Reads the record at `offset`. `operations` and `hash` are views into `bytes`. Does not verify the hash chain.
 * @throws QuorateError PROTOCOL_ERROR when the record is malformed
 */
export function decodeRecord(bytes: Uint8Array, offset = 0, view = viewOf(bytes)): LogRecord {
  const sizeBytes = recordSizeAt(view, offset);
  if (sizeBytes === 0) {
    throw invalidRecordError(bytes, offset);
  }
  const hashOffset = offset + sizeBytes - hashSizeBytes;
  return {
    txId: recordTxIdAt(view, offset),
    term: recordTermAt(view, offset),
    timeMs: recordTimeMsAt(view, offset),
    timeCounter: view.getUint16(offset + offsets.timeCounter, true),
    origin: view.getBigUint64(offset + offsets.origin, true),
    schemaHash: view.getBigUint64(offset + offsets.schemaHash, true),
    operations: bytes.subarray(offset + offsets.operations, hashOffset),
    hash: bytes.subarray(hashOffset, hashOffset + hashSizeBytes),
    sizeBytes,
  };
}

export function invalidRecordError(bytes: Uint8Array, offset: number): QuorateError {
  return new QuorateError('PROTOCOL_ERROR', `invalid log record at byte ${offset} of ${bytes.length}`);
}

/**
 * 64-bit fields that are JavaScript numbers in the program: transaction ids and terms. Stored little endian like all other
 * fields; two 32-bit accesses are several times faster than using `bigint`.
 */
export function writeSafeInteger(view: DataView, offset: number, value: number): void {
  view.setUint32(offset, value >>> 0, true);
  view.setUint32(offset + 4, Math.floor(value / 0x1_0000_0000), true);
}

/** The number at `offset`. In damaged data it may exceed `Number.MAX_SAFE_INTEGER`: the caller must check. */
export function readSafeInteger(view: DataView, offset: number): number {
  return view.getUint32(offset, true) + view.getUint32(offset + 4, true) * 0x1_0000_0000;
}

const initialSizeBytes = 4 * 1024;

/** A buffer above this size, grown by a large transaction, is released at the next `reset`. */
const maxRetainedBufferBytes = 1024 * 1024;

/**
 * Encodes the consecutive records of one group commit, each chained to the previous one.
 *
 * The buffer starts with the hash before the first record. So each record directly follows the previous hash, and its own hash
 * covers one contiguous range.
 */
export class RecordEncoder {
  #buffer = Buffer.allocUnsafeSlow(initialSizeBytes);
  #view = viewOf(this.#buffer);
  #lengthBytes = hashSizeBytes;
  /** Where each record starts. */
  #recordOffsets: number[] = [];
  #lastTxId = 0;
  #lastTerm = 0;

  constructor(previous: LogPosition) {
    this.reset(previous);
  }

  /** The consecutive records so far; valid until the next `add` or `reset`. */
  get bytes(): Uint8Array {
    return this.#buffer.subarray(hashSizeBytes, this.#lengthBytes);
  }

  get count(): number {
    return this.#recordOffsets.length;
  }

  /** The encoded records from transaction `txId` on. */
  bytesFrom(txId: number): Uint8Array {
    const first = Math.max(0, txId - (this.#lastTxId - this.count + 1));
    return this.#buffer.subarray(this.#recordOffsets[first] ?? this.#lengthBytes, this.#lengthBytes);
  }

  /** The position after the last record. */
  get end(): LogPosition {
    const hash = unpooledCopy(this.#buffer.subarray(this.#lengthBytes - hashSizeBytes, this.#lengthBytes));
    return { txId: this.#lastTxId, term: this.#lastTerm, hash };
  }

  /** Appends one record and returns its size in bytes. @throws QuorateError TRANSACTION_TOO_LARGE */
  add(fields: RecordFields): number {
    assertInvariant(fields.txId === this.#lastTxId + 1, 'transaction ids have no gaps');
    assertInvariant(fields.term >= this.#lastTerm, 'terms never decrease');
    const start = this.#lengthBytes;
    const sizeBytes = recordSizeOf(fields);
    this.#reserve(start + sizeBytes);
    writeRecordBody(this.#buffer, this.#view, start, fields);
    const end = start + sizeBytes;
    const hash = chainDigest(this.#buffer.subarray(start - hashSizeBytes, end - hashSizeBytes));
    this.#buffer.write(hash, end - hashSizeBytes, hashSizeBytes, 'latin1');
    this.#lengthBytes = end;
    this.#recordOffsets.push(start);
    this.#lastTxId = fields.txId;
    this.#lastTerm = fields.term;
    return sizeBytes;
  }

  /** Drops all records; the next one continues `previous`. */
  reset(previous: LogPosition): void {
    assertInvariant(previous.hash.length === hashSizeBytes, 'a chain hash has 32 bytes');
    if (this.#buffer.length > maxRetainedBufferBytes) {
      this.#buffer = Buffer.allocUnsafeSlow(initialSizeBytes);
      this.#view = viewOf(this.#buffer);
    }
    this.#buffer.set(previous.hash, 0);
    this.#lengthBytes = hashSizeBytes;
    this.#recordOffsets = [];
    this.#lastTxId = previous.txId;
    this.#lastTerm = previous.term;
  }

  #reserve(sizeBytes: number): void {
    if (sizeBytes <= this.#buffer.length) {
      return;
    }
    const larger = allocateBuffer(Math.max(sizeBytes, this.#buffer.length * 2));
    this.#buffer.copy(larger, 0, 0, this.#lengthBytes);
    this.#buffer = larger;
    this.#view = viewOf(larger);
  }
}
