/** Values of SQLite as text and as JSON. */

/** A value of SQLite. A bigint is an INTEGER, and a number a REAL. */
export type CellValue = null | number | bigint | string | Uint8Array;

/** A value as lossless JSON: what JSON cannot represent is an object whose only field names the type. */
export type ReadableValue = null | number | string | Readonly<Record<string, string>>;

/** Values as lossless JSON, by the names of their columns. */
export type ReadableRow = Readonly<Record<string, ReadableValue>>;

const blobLiteral = /^x'([\da-f]*)'$/i;

/** Writes a value as CSV has it. NULL is empty, a blob is `x'00ff'`, and a whole REAL ends with `.0`, as in the `sqlite3` shell. */
export function valueText(value: CellValue): string {
  if (value instanceof Uint8Array) {
    return `x'${hexOf(value)}'`;
  }
  if (typeof value === 'number' && Number.isInteger(value) && Math.abs(value) < 1e15) {
    return `${Object.is(value, -0) ? '-0' : value}.0`;
  }
  return value === null ? '' : String(value);
}

/** The blob or number that `valueText` writes exactly like this; undefined if there is none, so that the text must stay a text. */
export function literalValue(text: string): CellValue | undefined {
  const hex = blobLiteral.exec(text)?.[1];
  if (hex !== undefined) {
    return bytesOfHex(hex);
  }
  const number = integerOf(text) ?? Number(text);
  return Number.isFinite(Number(number)) && valueText(number) === text ? number : undefined;
}

/** Returns undefined unless the text has only a sign and digits, and fits into 64 bits. */
export function integerOf(text: string): bigint | undefined {
  const integer = /^[+-]?0*\d{1,19}$/.test(text) ? BigInt(text) : undefined;
  return integer !== undefined && BigInt.asIntN(64, integer) === integer ? integer : undefined;
}

const hexDigits = Array.from({ length: 256 }, (_, byte) => byte.toString(16).padStart(2, '0'));

/** Two lower-case digits for each byte. */
export function hexOf(bytes: Uint8Array): string {
  return Array.from(bytes, (byte) => hexDigits[byte]).join('');
}

/** Returns undefined unless the text has two hexadecimal digits for each byte. */
export function bytesOfHex(hex: string): Uint8Array | undefined {
  if (hex.length % 2 !== 0 || /[^\da-f]/i.test(hex)) {
    return undefined;
  }
  return new Uint8Array(hex.length / 2).map((_, i) => Number.parseInt(hex.slice(2 * i, 2 * i + 2), 16));
}

/** With padding. */
export function base64Of(bytes: Uint8Array): string {
  return btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(''));
}

/** Accepts base64 with and without padding. */
export function bytesOfBase64(base64: string): Uint8Array {
  const binary = atob(base64);
  return new Uint8Array(binary.length).map((_, i) => binary.charCodeAt(i));
}
