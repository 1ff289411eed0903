import { QuorateError } from '../errors/interface.ts';
import type { Position } from '../position/interface.ts';
import type { SqlValue } from './sql-values.ts';
import { safeInteger } from './unsupported-value.ts';

/**
 * A read on a Hrana stream and its answer as binary messages, which take a fraction of the time of JSON. docs/hrana.md has the format.
 * The node and `quorate/client` decode them here, and trust nothing in them.
 */
export interface BinaryRead {
  readonly requestId: number;
  readonly streamId: number;
  /** Id of a stored SQL text. */
  readonly sqlId: number;
  /** What the node must show first; transaction 0 for anything. */
  readonly position: Position;
  /** Milliseconds to wait for it. */
  readonly waitMs: number;
  readonly values: readonly SqlValue[];
}

/** The answer to a read; errors are JSON. */
export interface BinaryRows {
  readonly requestId: number;
  /** What the rows show. */
  readonly position: Position;
  /** Number of columns. */
  readonly width: number;
  /** Undefined if they are the same as in the last answer for this SQL text. */
  readonly columns: readonly string[] | undefined;
  readonly rows: readonly (readonly SqlValue[])[];
}

/** First byte of each message. */
const mark = 0x51;

const tags = { null: 0, integer: 1, float: 2, text: 3, blob: 4 } as const;

const readHeadBytes = 35;
const rowsHeadBytes = 28;
/** Size of a number, and of a text or blob without its content. */
const numberBytes = 9;
const lengthBytes = 5;
const upperHalf = 2 ** 32;

/** Size of values in a message, in bytes. */
export function binarySize(values: readonly SqlValue[]): number {
  let size = 0;
  for (const value of values) {
    if (typeof value === 'string') {
      size += lengthBytes + Buffer.byteLength(value);
    } else if (typeof value === 'object') {
      size += value === null ? 1 : lengthBytes + value.length;
    } else {
      size += numberBytes;
    }
  }
  return size;
}

/** Encodes a read. A number without a fraction becomes an INTEGER. */
export function encodeRead({ requestId, streamId, sqlId, position, waitMs, values }: BinaryRead): Buffer {
  const message = Buffer.allocUnsafe(readHeadBytes + binarySize(values));
  message[0] = mark;
  message.writeUInt32LE(requestId, 1);
  message.writeUInt32LE(streamId, 5);
  message.writeUInt32LE(sqlId, 9);
  message.writeUInt32LE(waitMs, 13);
  message.writeDoubleLE(position.txId, 17);
  message.writeDoubleLE(position.term, 25);
  message.writeUInt16LE(values.length, 33);
  let at = readHeadBytes;
  for (const value of values) {
    const isInteger = Number.isSafeInteger(value) && !Object.is(value, -0);
    at = isInteger ? writeInteger(message, value as number, at) : writeValue(message, value, at);
  }
  return message;
}

/** The request that a binary message belongs to; undefined if it is no read. */
export function requestOf(message: Buffer): number | undefined {
  return message[0] === mark && message.length >= lengthBytes ? message.readUInt32LE(1) : undefined;
}

/** The number of values that a read announces. */
export function valueCountOf(message: Buffer): number {
  return message.length < readHeadBytes ? 0 : message.readUInt16LE(33);
}

/** Decodes a read. An INTEGER becomes a bigint. @throws QuorateError PROTOCOL_ERROR */
export function decodeRead(message: Buffer): BinaryRead {
  const reader = new MessageReader(message, readHeadBytes);
  const values = reader.values(valueCountOf(message), true);
  reader.end();
  return {
    requestId: message.readUInt32LE(1),
    streamId: message.readUInt32LE(5),
    sqlId: message.readUInt32LE(9),
    waitMs: message.readUInt32LE(13),
    position: reader.position(17),
    values,
  };
}

/** Encodes an answer. A number becomes a REAL. @param rowBytes `binarySize` of all rows */
export function encodeRows(answer: BinaryRows, rowBytes: number): Buffer {
  const { position, columns = [], rows } = answer;
  const message = Buffer.allocUnsafe(rowsHeadBytes + binarySize(columns) + rowBytes);
  message[0] = mark;
  message.writeUInt32LE(answer.requestId, 1);
  message.writeDoubleLE(position.txId, 5);
  message.writeDoubleLE(position.term, 13);
  message.writeUInt32LE(rows.length, 21);
  message.writeUInt16LE(answer.width, 25);
  message[27] = Number(columns.length > 0);
  let at = rowsHeadBytes;
  for (const name of columns) {
    at = writeValue(message, name, at);
  }
  for (const row of rows) {
    for (const value of row) {
      at = writeValue(message, value, at);
    }
  }
  return message;
}

/** An answer whose rows are not decoded yet. */
export interface UndecodedRows extends Omit<BinaryRows, 'rows'> {
  /**
   * Decodes the rows, once.
   * @param bigint whether integers become bigints
   * @throws QuorateError PROTOCOL_ERROR; INTEGER_OUT_OF_RANGE for a number beyond 2^53
   */
  rows(bigint: boolean): SqlValue[][];
}

/** Decodes an answer. @throws QuorateError PROTOCOL_ERROR */
export function decodeRows(message: Buffer): UndecodedRows {
  const reader = new MessageReader(message, rowsHeadBytes);
  const count = message.readUInt32LE(21);
  const width = message.readUInt16LE(25);
  return {
    requestId: message.readUInt32LE(1),
    position: reader.position(5),
    width,
    columns: message[27] === 0 ? undefined : reader.values(width, true).map(String),
    rows: (bigint) => {
      const rows: SqlValue[][] = [];
      // Without a column, a wrong number of rows would take any amount of memory.
      for (let row = 0; row < count && width > 0; row += 1) {
        rows.push(reader.values(width, bigint));
      }
      reader.end();
      return rows;
    },
  };
}

/** Writes a value at an offset and returns the next one. */
function writeValue(target: Buffer, value: SqlValue, at: number): number {
  if (typeof value === 'string') {
    const size = target.write(value, at + lengthBytes);
    target[at] = tags.text;
    target.writeUInt32LE(size, at + 1);
    return at + lengthBytes + size;
  }
  if (typeof value === 'bigint') {
    target[at] = tags.integer;
    return target.writeBigInt64LE(value, at + 1);
  }
  if (typeof value === 'number') {
    target[at] = tags.float;
    return target.writeDoubleLE(value, at + 1);
  }
  if (value === null) {
    target[at] = tags.null;
    return at + 1;
  }
  target[at] = tags.blob;
  target.writeUInt32LE(value.length, at + 1);
  target.set(value, at + lengthBytes);
  return at + lengthBytes + value.length;
}

/** The same for a safe integer, which is faster than through a bigint. */
function writeInteger(target: Buffer, value: number, at: number): number {
  target[at] = tags.integer;
  target.writeUInt32LE(value >>> 0, at + 1);
  return target.writeInt32LE(Math.floor(value / upperHalf), at + lengthBytes);
}

/** Reads values one after the other, and never beyond the end of the message. */
class MessageReader {
  readonly #message: Buffer;
  #at: number;

  /** @throws QuorateError PROTOCOL_ERROR if the message is shorter than its head */
  constructor(message: Buffer, headBytes: number) {
    this.#message = message;
    this.#at = 0;
    this.#take(headBytes);
  }

  /** Returns the present offset, and moves it. */
  #take(size: number): number {
    const at = this.#at;
    this.#at += size;
    if (this.#at > this.#message.length) {
      throw invalid('it is too short for its content');
    }
    return at;
  }

  position(at: number): Position {
    const txId = this.#message.readDoubleLE(at);
    const term = this.#message.readDoubleLE(at + 8);
    if (!Number.isSafeInteger(txId) || !Number.isSafeInteger(term) || txId < 0 || term < 0) {
      throw invalid('its position is not one');
    }
    return { txId, term };
  }

  /** A value has at least one byte, so a wrong count cannot take more memory than the message. */
  values(count: number, bigint: boolean): SqlValue[] {
    const values: SqlValue[] = [];
    for (let index = 0; index < count; index += 1) {
      values.push(this.#value(bigint));
    }
    return values;
  }

  #value(bigint: boolean): SqlValue {
    const tag = this.#message[this.#take(1)];
    switch (tag) {
      case tags.null:
        return null;
      case tags.integer:
        return this.#integer(bigint);
      case tags.float:
        return this.#message.readDoubleLE(this.#take(8));
      case tags.text: {
        const size = this.#message.readUInt32LE(this.#take(4));
        const at = this.#take(size);
        return this.#message.toString('utf8', at, at + size);
      }
      case tags.blob: {
        const size = this.#message.readUInt32LE(this.#take(4));
        const at = this.#take(size);
        return new Uint8Array(this.#message.subarray(at, at + size));
      }
      default:
        throw invalid(`${tag} is no type of a value`);
    }
  }

  #integer(bigint: boolean): number | bigint {
    const at = this.#take(8);
    if (bigint) {
      return this.#message.readBigInt64LE(at);
    }
    const number = this.#message.readInt32LE(at + 4) * upperHalf + this.#message.readUInt32LE(at);
    return Number.isSafeInteger(number) ? number : safeInteger(this.#message.readBigInt64LE(at));
  }

  end(): void {
    if (this.#at !== this.#message.length) {
      throw invalid('it is too long for its content');
    }
  }
}

function invalid(reason: string): QuorateError {
  return new QuorateError('PROTOCOL_ERROR', `invalid binary message: ${reason}`);
}
