/** Encodes the bytes of log records: varints, names and SQL values (`docs/internals/operations-format.md`). */
import { QuorateError } from '../../errors/interface.ts';
import { allocateBuffer } from '../../runtime/interface.ts';
import type { SqlValue } from '../driver/types.ts';
import { RawText, type StoredValue } from './byte-reader.ts';
import { valueTags } from './operation-format.ts';

const initialSizeBytes = 4 * 1024;
/** After a large transaction, a buffer above this size is released. */
const maxRetainedBytes = 4 * 1024 * 1024;
/** A text of at most this many UTF-16 units is copied in a loop instead of by `Buffer.write`. */
const maxShortTextLength = 24;
const twoTo28 = 2 ** 28;

/** A growing buffer for values. Every changed row passes through it, so it allocates nothing per value. */
export class ByteWriter {
  bytes: Buffer = Buffer.allocUnsafeSlow(initialSizeBytes);
  length = 0;
  /** Growing past this many bytes throws TRANSACTION_TOO_LARGE. */
  readonly limitBytes: number;
  readonly #limitHint: string | undefined;

  /** @param limitHint what to do about TRANSACTION_TOO_LARGE. Default: the remedy of that code */
  constructor(limitBytes: number, limitHint?: string) {
    this.limitBytes = limitBytes;
    this.#limitHint = limitHint;
  }

  /** Drops everything after `length`. */
  truncate(length: number): void {
    this.length = length;
    if (length === 0 && this.bytes.length > maxRetainedBytes) {
      this.bytes = Buffer.allocUnsafeSlow(initialSizeBytes);
    }
  }

  /** Returns the written bytes and resets the buffer. A large buffer is handed over instead of copied. */
  finish(): Uint8Array {
    const written = this.bytes.subarray(0, this.length);
    const result = this.bytes.length > maxRetainedBytes ? written : Buffer.from(written);
    this.truncate(0);
    return result;
  }

  /** Makes room for `count` more bytes. @throws QuorateError TRANSACTION_TOO_LARGE */
  reserve(count: number): void {
    if (this.length + count > this.bytes.length) {
      this.#grow(this.length + count);
    }
  }

  byte(value: number): void {
    this.reserve(1);
    this.bytes[this.length++] = value;
  }

  /** Unsigned LEB128 of a safe integer. */
  varint(value: number): void {
    this.reserve(8);
    let rest = value;
    while (rest >= twoTo28) {
      this.bytes[this.length++] = (rest % 128) + 128;
      rest = Math.floor(rest / 128);
    }
    while (rest > 127) {
      this.bytes[this.length++] = (rest & 127) | 128;
      rest >>>= 7;
    }
    this.bytes[this.length++] = rest;
  }

  raw(source: Uint8Array): void {
    this.reserve(source.length);
    this.bytes.set(source, this.length);
    this.length += source.length;
  }

  /** Length and bytes. */
  sizedBytes(source: Uint8Array): void {
    this.varint(source.length);
    this.raw(source);
  }

  /** Length and UTF-8. */
  name(text: string): void {
    this.sizedBytes(Buffer.from(text, 'utf8'));
  }

  integer(value: bigint): void {
    const number = Number(value);
    if (number >= -128 && number <= 127) {
      this.#writeTag(valueTags.int8, 1);
      this.length = this.bytes.writeInt8(number, this.length);
    } else if (number >= -0x8000_0000 && number <= 0x7fff_ffff) {
      this.#writeTag(valueTags.int32, 4);
      this.length = this.bytes.writeInt32LE(number, this.length);
    } else {
      this.#writeTag(valueTags.int64, 8);
      this.length = this.bytes.writeBigInt64LE(value, this.length);
    }
  }

  real(value: number): void {
    this.#writeTag(valueTags.real, 8);
    this.length = this.bytes.writeDoubleLE(value, this.length);
  }

  /**
   * Writes a text that takes `textBytes` bytes in SQLite. Returns false if the JavaScript string does not represent exactly those
   * bytes; the caller must then drop what was written. node:sqlite ends strings at NUL and replaces invalid UTF-8 by U+FFFD.
   */
  exactText(text: string, textBytes: number): boolean {
    this.reserve(textBytes + 16);
    this.bytes[this.length++] = valueTags.text;
    this.varint(textBytes);
    if (textBytes === text.length && textBytes <= maxShortTextLength) {
      return this.#writeShortAscii(text);
    }
    const written = this.bytes.write(text, this.length);
    this.length += written;
    return written === textBytes && (textBytes === text.length || !text.includes('\uFFFD'));
  }

  text(source: Uint8Array): void {
    this.byte(valueTags.text);
    this.sizedBytes(source);
  }

  blob(source: Uint8Array): void {
    this.byte(valueTags.blob);
    this.sizedBytes(source);
  }

  /** Any value, except a text whose exact bytes may differ from the string. */
  value(value: SqlValue): void {
    switch (typeof value) {
      case 'bigint':
        return this.integer(value);
      case 'number':
        return this.real(value);
      case 'string':
        this.exactText(value, Buffer.byteLength(value));
        return;
      default:
        return value === null ? this.byte(valueTags.null) : this.blob(value);
    }
  }

  /** Any value, text as its exact bytes. */
  stored(value: StoredValue): void {
    if (value instanceof RawText) {
      this.text(value.bytes);
    } else {
      this.value(value);
    }
  }

  #writeShortAscii(text: string): boolean {
    for (let i = 0; i < text.length; i++) {
      const unit = text.charCodeAt(i);
      if (unit > 127) {
        return false;
      }
      this.bytes[this.length++] = unit;
    }
    return true;
  }

  #writeTag(tag: number, sizeBytes: number): void {
    this.reserve(sizeBytes + 1);
    this.bytes[this.length++] = tag;
  }

  #grow(neededBytes: number): void {
    if (neededBytes > this.limitBytes) {
      const message = `the transaction is too large: its changes exceed ${this.limitBytes} bytes`;
      throw new QuorateError('TRANSACTION_TOO_LARGE', message, {
        hint: this.#limitHint,
        details: { limitBytes: this.limitBytes },
      });
    }
    const larger = allocateBuffer(Math.min(Math.max(neededBytes, this.bytes.length * 2), this.limitBytes));
    larger.set(this.bytes.subarray(0, this.length));
    this.bytes = larger;
  }
}
