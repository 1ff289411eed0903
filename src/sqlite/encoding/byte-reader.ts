/** Decodes the bytes of log records: varints, names and SQL values (`docs/internals/operations-format.md`). */
import { QuorateError } from '../../errors/interface.ts';
import type { SqlValue } from '../driver/types.ts';
import { valueTags } from './operation-format.ts';

/** A text that a JavaScript string cannot represent exactly: it contains bytes that are not UTF-8 (or a real U+FFFD). */
export class RawText {
  readonly bytes: Uint8Array;

  constructor(bytes: Uint8Array) {
    this.bytes = bytes;
  }
}

/** A value in the operations format; integers are always `bigint`, reals always `number`. */
export type StoredValue = SqlValue | RawText;

/** Size of a value in bytes, without its tag, indexed by the tag. Texts and blobs store their own length. */
const valueBytesByTag: readonly (number | undefined)[] = [0, 1, 4, 8, 8];

export function malformedRecordError(what: string): QuorateError {
  return new QuorateError('PROTOCOL_ERROR', `malformed operations: ${what}`, {
    hint: 'The record is damaged, or was written by a newer version of Quorate.',
  });
}

/** Reads the output of `ByteWriter`. Malformed input throws PROTOCOL_ERROR. */
export class ByteReader {
  readonly bytes: Buffer;
  offset: number;
  /** Reading stops here. */
  end: number;

  constructor(source: Uint8Array) {
    this.bytes = Buffer.isBuffer(source) ? source : Buffer.from(source.buffer, source.byteOffset, source.length);
    this.offset = 0;
    this.end = source.length;
  }

  get isAtEnd(): boolean {
    return this.offset >= this.end;
  }

  byte(): number {
    const at = this.#advance(1);
    return this.bytes[at] as number;
  }

  varint(): number {
    let result = 0;
    let scale = 1;
    for (let i = 0; i < 8; i++) {
      const byte = this.byte();
      result += (byte & 127) * scale;
      if (byte < 128) {
        if (result > Number.MAX_SAFE_INTEGER) {
          break;
        }
        return result;
      }
      scale *= 128;
    }
    throw malformedRecordError('a number is too large');
  }

  /** Skips the next bytes if they are the expected ones. */
  skipIfEqual(expected: Uint8Array): boolean {
    const end = this.offset + expected.length;
    if (end > this.end) {
      return false;
    }
    for (let i = 0; i < expected.length; i++) {
      if (this.bytes[this.offset + i] !== expected[i]) {
        return false;
      }
    }
    this.offset = end;
    return true;
  }

  /** A view of the next bytes, not a copy. */
  view(length: number): Buffer {
    const at = this.#advance(length);
    return this.bytes.subarray(at, at + length);
  }

  sizedView(): Buffer {
    return this.view(this.varint());
  }

  name(): string {
    return this.sizedView().toString();
  }

  value(): StoredValue {
    const tag = this.byte();
    switch (tag) {
      case valueTags.null:
        return null;
      case valueTags.int8:
        return BigInt(this.bytes.readInt8(this.#advance(1)));
      case valueTags.int32:
        return BigInt(this.bytes.readInt32LE(this.#advance(4)));
      case valueTags.int64:
        return this.bytes.readBigInt64LE(this.#advance(8));
      case valueTags.real:
        return this.bytes.readDoubleLE(this.#advance(8));
      case valueTags.text:
        return this.#readText();
      case valueTags.blob:
        return this.sizedView();
      default:
        throw malformedRecordError(`unknown value tag ${tag}`);
    }
  }

  skipValue(): void {
    const tag = this.byte();
    if (tag > valueTags.blob) {
      throw malformedRecordError(`unknown value tag ${tag}`);
    }
    this.#advance(valueBytesByTag[tag] ?? this.varint());
  }

  #readText(): string | RawText {
    const length = this.varint();
    const at = this.#advance(length);
    const text = this.bytes.toString('utf8', at, at + length);
    if (text.includes('\uFFFD')) {
      return new RawText(this.bytes.subarray(at, at + length));
    }
    return text;
  }

  #advance(length: number): number {
    const at = this.offset;
    if (length > this.end - at) {
      throw malformedRecordError('it ends too early');
    }
    this.offset = at + length;
    return at;
  }
}
