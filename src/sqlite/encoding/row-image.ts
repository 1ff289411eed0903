/** Encodes and compares the values of rows without losing types or bytes, and converts them to lossless JSON. */
import type { ReadableValue } from '../../formats/interface.ts';
import { ByteReader, RawText, type StoredValue } from './byte-reader.ts';
import { ByteWriter } from './byte-writer.ts';

const noLimit = Number.POSITIVE_INFINITY;

/** Shared by all calls, because a new buffer costs more than most values. */
const writer = new ByteWriter(noLimit);

/** Encodes values in the operations format, with every type and every byte. */
export function encodeValues(values: readonly StoredValue[]): Buffer {
  writeToSharedBuffer(values);
  return Buffer.from(writer.bytes.subarray(0, writer.length));
}

/** Like `encodeValues`, but as a Latin-1 string, which can be the key of a map. */
export function encodeValuesAsText(values: readonly StoredValue[]): string {
  writeToSharedBuffer(values);
  return writer.bytes.toString('latin1', 0, writer.length);
}

function writeToSharedBuffer(values: readonly StoredValue[]): void {
  writer.truncate(0);
  for (const value of values) {
    writer.stored(value);
  }
}

/** @throws QuorateError PROTOCOL_ERROR when the bytes are not exactly `count` values */
export function decodeValues(bytes: Uint8Array, count: number): StoredValue[] {
  const reader = new ByteReader(bytes);
  return Array.from({ length: count }, () => reader.value());
}

/** Whether two values have the same type and bytes. */
export function isSameStoredValue(one: StoredValue = null, other: StoredValue = null): boolean {
  if (one instanceof RawText && other instanceof RawText) {
    return Buffer.compare(one.bytes, other.bytes) === 0;
  }
  // A text can be a string or its bytes. Other values are the same only if they are identical.
  const mayBeBytes = typeof one === 'object' || typeof other === 'object';
  return Object.is(one, other) || (mayBeBytes && Buffer.compare(encodeValues([one]), encodeValues([other])) === 0);
}

export function readableValue(value: StoredValue): ReadableValue {
  if (value instanceof RawText) {
    const text = Buffer.from(value.bytes).toString('utf8');
    const exact = Buffer.compare(Buffer.from(text, 'utf8'), value.bytes) === 0;
    return exact ? text : { textBytes: Buffer.from(value.bytes).toString('hex') };
  }
  if (value instanceof Uint8Array) {
    return { blob: Buffer.from(value).toString('hex') };
  }
  if (typeof value === 'bigint') {
    const number = Number(value);
    return Number.isSafeInteger(number) ? number : { integer: value.toString() };
  }
  // A JSON number with a whole value represents an INTEGER.
  if (typeof value === 'number' && (Number.isInteger(value) || !Number.isFinite(value))) {
    return { real: Object.is(value, -0) ? '-0' : String(value) };
  }
  return value as null | number | string;
}

/** Values by the names of their columns. */
export function readableValues(
  columns: readonly { readonly name: string }[],
  values: readonly StoredValue[],
): Record<string, ReadableValue> {
  return Object.fromEntries(values.map((value, i) => [columns[i]?.name ?? `column ${i + 1}`, readableValue(value)]));
}
