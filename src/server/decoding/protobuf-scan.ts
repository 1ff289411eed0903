/** Measures a protobuf message before generated code builds it. The format: https://protobuf.dev/programming-guides/encoding/. */
import { assertInvariant, QuorateError } from '../../errors/interface.ts';
import { type FieldKind, messageFields, requestTypes } from '../../proto/interface.ts';
import { heapCosts, type RequestLimits, tooMany } from './request-limits.ts';

const wireTypes = { varint: 0, fixed64: 1, delimited: 2, fixed32: 5 } as const;

/** Messages that are the parameters of SQL. */
const parameterTypes: ReadonlySet<string> = new Set(['Value', 'NamedValue']);

/** Bytes of the heap for an object without fields, with the reference to it; for each of its fields; and for an empty array. */
const objectBytes = 40;
const slotBytes = 8;
const arrayBytes = 32;

/** What the scan must know about a type of message. */
interface MessageType {
  readonly isParameter: boolean;
  /** What the message takes without any field on the wire, in bytes: the decoder gives each field its default. */
  readonly emptyBytes: number;
  /** By number. */
  readonly fields: readonly (MessageType | FieldKind | undefined)[];
}

/** No message contains its own type, which the generator checks. So neither this nor the scan needs a limit for the depth. */
function messageType(name: string): MessageType {
  const fields: (MessageType | FieldKind)[] = [];
  let emptyBytes = objectBytes;
  for (const { number, kind, type, initial } of messageFields[name] ?? []) {
    fields[number] = type === undefined ? kind : messageType(type);
    emptyBytes += { none: 0, slot: slotBytes, array: slotBytes + arrayBytes, buffer: heapCosts.buffer }[initial];
  }
  return { isParameter: parameterTypes.has(name), emptyBytes, fields };
}

const knownRequests = new Map<string, MessageType>();

function requestType(path: string): MessageType {
  let type = knownRequests.get(path);
  if (type === undefined) {
    const name = requestTypes[path];
    assertInvariant(name !== undefined, 'the request of each method is known');
    type = messageType(name);
    knownRequests.set(path, type);
  }
  return type;
}

/**
 * Returns how many bytes of the heap a request takes at most when it is decoded.
 * @param path of the method, as `/package.Service/Method`
 * @throws QuorateError MESSAGE_TOO_LARGE, PROTOCOL_ERROR
 */
export function scanProtobuf(path: string, bytes: Uint8Array, limits: RequestLimits): number {
  const scan = new ProtobufScan(bytes, limits);
  scan.message(requestType(path), bytes.length);
  return scan.heapBytes;
}

/** The error for a request that is not protobuf, or not of its method. */
export function invalidMessage(cause?: unknown): QuorateError {
  return new QuorateError('PROTOCOL_ERROR', 'the request is not a valid message for this method', { cause });
}

/**
 * It refuses all that the decoder would read in another way, and so could build uncounted: a field that ends after its message, groups,
 * the tag 0, and tags and lengths beyond 32 bits.
 */
class ProtobufScan {
  readonly #bytes: Uint8Array;
  readonly #limits: RequestLimits;
  #at = 0;
  #values = 0;
  #fields = 0;
  heapBytes = 0;

  constructor(bytes: Uint8Array, limits: RequestLimits) {
    this.#bytes = bytes;
    this.#limits = limits;
  }

  message(type: MessageType, end: number): void {
    this.heapBytes += type.emptyBytes;
    while (this.#at < end) {
      const tag = this.#uint32();
      if (tag < 8) {
        throw invalidMessage();
      }
      const field = type.fields[tag >>> 3];
      this.#count(type.isParameter || (typeof field === 'object' && field.isParameter));
      if ((tag & 7) === wireTypes.delimited) {
        const length = this.#uint32();
        this.#requireWithin(this.#at + length, end);
        this.#delimited(field, this.#at + length);
      } else {
        this.#skipNumber(tag & 7);
      }
    }
    this.#requireWithin(this.#at, end);
  }

  #delimited(field: MessageType | FieldKind | undefined, end: number): void {
    if (typeof field === 'object') {
      this.message(field, end);
    } else if (field === 'varints') {
      while (this.#at < end) {
        this.#count(false);
        this.#skipNumber(wireTypes.varint);
      }
      this.#requireWithin(this.#at, end);
    } else {
      const contentBytes = field === 'bytes' ? heapCosts.buffer : (end - this.#at) * heapCosts.character;
      this.heapBytes += heapCosts.value + contentBytes;
      this.#at = end;
    }
  }

  #count(isParameter: boolean): void {
    const { maxValues, maxFields } = this.#limits;
    if (++this.#values > maxValues) {
      throw tooMany('values', maxValues);
    }
    if (!isParameter && ++this.#fields > maxFields) {
      throw tooMany('fields besides SQL parameters', maxFields);
    }
  }

  #skipNumber(wireType: number): void {
    this.heapBytes += heapCosts.value;
    if (wireType === wireTypes.varint) {
      const limit = this.#at + 10;
      while (this.#byte() >= 0x80) {
        this.#requireWithin(this.#at + 1, limit);
      }
    } else if (wireType === wireTypes.fixed64 || wireType === wireTypes.fixed32) {
      this.#at += wireType === wireTypes.fixed64 ? 8 : 4;
    } else {
      throw invalidMessage();
    }
  }

  #uint32(): number {
    let value = 0;
    for (let shift = 0; shift <= 28; shift += 7) {
      const byte = this.#byte();
      if (shift === 28 && byte > 0x0f) {
        break;
      }
      value |= (byte & 0x7f) << shift;
      if (byte < 0x80) {
        return value >>> 0;
      }
    }
    throw invalidMessage();
  }

  #byte(): number {
    this.#requireWithin(this.#at + 1, this.#bytes.length);
    return this.#bytes[this.#at++] as number;
  }

  #requireWithin(offset: number, end: number): void {
    if (offset > end) {
      throw invalidMessage();
    }
  }
}
