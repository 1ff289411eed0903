/**
 * Writes stored values as SQL literals that SQLite reads back exactly. `RawText` is a text value that is kept as its bytes, because it may
 * not be valid UTF-8.
 */

import { quoteString } from '../../sql-text/interface.ts';
import { RawText, type StoredValue } from '../encoding/byte-reader.ts';

/** A value as an exact SQL literal, with the same type and bytes. */
export function sqlLiteral(value: StoredValue): string {
  if (value === null) {
    return 'NULL';
  }
  if (value instanceof RawText) {
    return rawTextLiteral(value.bytes);
  }
  if (value instanceof Uint8Array) {
    return blobLiteral(value);
  }
  switch (typeof value) {
    case 'string':
      return textLiteral(value);
    case 'bigint':
      return String(value);
    default:
      return realLiteral(value);
  }
}

/** SQLite reads 9e999 as infinity; a whole number needs a decimal point to stay REAL. */
function realLiteral(value: number): string {
  if (!Number.isFinite(value)) {
    return value > 0 ? '9e999' : '-9e999';
  }
  const text = Object.is(value, -0) ? '-0' : String(value);
  return /[.e]/.test(text) ? text : `${text}.0`;
}

function blobLiteral(bytes: Uint8Array): string {
  return `X'${Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength).toString('hex')}'`;
}

/** SQLite ends a string literal at a NUL, so such a text is written as a blob and cast. */
function textLiteral(text: string): string {
  return text.includes('\0') ? castBytes(Buffer.from(text)) : quoteString(text);
}

/** A JavaScript string would alter invalid UTF-8, so such a text is written as a blob and cast. */
function rawTextLiteral(bytes: Uint8Array): string {
  const text = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength).toString('utf8');
  return Buffer.from(text).equals(bytes) ? textLiteral(text) : castBytes(bytes);
}

function castBytes(bytes: Uint8Array): string {
  return `CAST(${blobLiteral(bytes)} AS TEXT)`;
}
