/**
 * libSQL's forms of a vector, and its error messages, which clients match. A blob has the elements in little-endian order. If its length
 * is odd, the last byte is their type; otherwise they are 32-bit floats. Text has the form `[1, 2.5]`.
 */
import { QuorateError } from '../../errors/interface.ts';
import { sqlError } from '../driver/sqlite-errors.ts';
import type { SqlValue } from '../driver/types.ts';

export type Vector = Float32Array | Float64Array;

export const elementTypes = { float32: 1, float64: 2 } as const;
export type ElementType = (typeof elementTypes)[keyof typeof elementTypes];

const otherElementTypes: Readonly<Record<number, string>> = {
  3: 'float1bit',
  4: 'float8',
  5: 'float16',
  6: 'floatb16',
};

export const maxDimensions = 65_536;

/** Longer numbers are refused before they are parsed. */
const maxNumberLength = 1_025;

export function unsupportedTypeError(type: string): QuorateError {
  return new QuorateError('UNSUPPORTED_STATEMENT', `vector: the element type ${type} is not supported`, {
    hint: 'Use vector32() with F32_BLOB, or vector64() with F64_BLOB.',
  });
}

export function typeOf(vector: Vector): ElementType {
  return vector instanceof Float32Array ? elementTypes.float32 : elementTypes.float64;
}

export function arrayOf(type: ElementType): typeof Float32Array | typeof Float64Array {
  return type === elementTypes.float32 ? Float32Array : Float64Array;
}

export function blobSize(type: ElementType, dimensions: number): number {
  return dimensions * arrayOf(type).BYTES_PER_ELEMENT + Number(type !== elementTypes.float32);
}

/** @param textType of the elements of a text @throws QuorateError SQL_ERROR, UNSUPPORTED_STATEMENT */
export function parseVector(value: SqlValue, textType: ElementType = elementTypes.float32): Vector {
  if (value instanceof Uint8Array) {
    return parseBlob(value);
  }
  if (typeof value === 'string') {
    return new (arrayOf(textType))(parseText(value));
  }
  const type = value === null ? 'NULL' : typeof value === 'bigint' ? 'INTEGER' : 'FLOAT';
  throw sqlError(`vector: unexpected value type: got ${type}, expected TEXT or BLOB`);
}

function parseBlob(blob: Uint8Array): Vector {
  const hasType = blob.length % 2 === 1;
  const type = hasType ? (blob.at(-1) as number) : elementTypes.float32;
  if (type !== elementTypes.float32 && type !== elementTypes.float64) {
    const name = otherElementTypes[type];
    throw name === undefined ? sqlError(`vector: unexpected binary type: ${type}`) : unsupportedTypeError(name);
  }
  const elementBytes = arrayOf(type).BYTES_PER_ELEMENT;
  const sizeBytes = blob.length - Number(hasType);
  const dimensions = Math.floor(sizeBytes / elementBytes);
  if (dimensions > maxDimensions) {
    throw sqlError(`vector: max size exceeded: ${dimensions} > ${maxDimensions}`);
  }
  if (sizeBytes % elementBytes !== 0) {
    throw hasType
      ? indivisibleError(type, sizeBytes)
      : sqlError(
          `vector: unexpected data part size: type=${type}, dims=${dimensions}, ${sizeBytes} != ${dimensions * elementBytes}`,
        );
  }
  const { buffer, byteOffset } = blob.byteOffset % elementBytes === 0 ? blob : new Uint8Array(blob);
  return new (arrayOf(type))(buffer as ArrayBuffer, byteOffset, dimensions);
}

function indivisibleError(type: ElementType, sizeBytes: number): QuorateError {
  const rule =
    type === elementTypes.float32
      ? 'float32 vector blob length must be divisible by 4 (excluding optional'
      : 'float64 vector blob length must be divisible by 8 (excluding';
  return sqlError(`vector: ${rule} 'type'-byte): length=${sizeBytes}`);
}

/** libSQL ignores white space everywhere, even within a number. */
function parseText(text: string): number[] {
  const compact = text.replace(/[ \t\n\v\f\r]+/g, '');
  if (!compact.startsWith('[')) {
    throw sqlError("vector: must start with '['");
  }
  const end = compact.indexOf(']');
  const parts = end === 1 ? [] : compact.slice(1, end < 0 ? undefined : end).split(',', maxDimensions + 2);
  const numbers = parts.slice(0, end < 0 ? -1 : undefined).map(parseNumber);
  if (numbers.length > maxDimensions) {
    throw sqlError(`vector: max size exceeded ${maxDimensions}`);
  }
  if (end !== compact.length - 1) {
    throw sqlError(end < 0 ? "vector: must end with ']'" : "vector: non-space symbols after closing ']' are forbidden");
  }
  return numbers;
}

function parseNumber(text: string, position: number): number {
  if (text.length > maxNumberLength || !/^[+-]?(\d+(\.\d*)?|\.\d+)(e[+-]?\d+)?$/i.test(text)) {
    throw sqlError(`vector: invalid float at position ${position}: '${text.slice(0, maxNumberLength)}'`);
  }
  return Number(text);
}

export function toBlob(vector: Vector, type: ElementType): Uint8Array {
  // node:sqlite returns NULL for a blob without memory, so an empty one needs a byte, too.
  const sizeBytes = vector.length * arrayOf(type).BYTES_PER_ELEMENT;
  const blob = new Uint8Array(sizeBytes + 1).fill(type, sizeBytes);
  new (arrayOf(type))(blob.buffer, 0, vector.length).set(vector);
  return blob.subarray(0, blobSize(type, vector.length));
}

export function toText(vector: Vector): string {
  return `[${Array.from(vector, elementText).join(',')}]`;
}

/** Six significant digits, as by the format `%g` of SQLite's printf. */
function elementText(element: number): string {
  if (!Number.isFinite(element)) {
    return String(element).replace('Infinity', 'Inf');
  }
  const rounded = Number(element.toPrecision(6));
  const isPlain = rounded === 0 || (Math.abs(rounded) >= 1e-4 && Math.abs(rounded) < 1e6);
  return isPlain ? String(rounded) : rounded.toExponential().replace(/(e[+-])(\d)$/, '$10$2');
}
