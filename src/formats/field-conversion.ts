/**
 * Decides what a column stores for a value of a file or a form.
 *
 * Left to itself, SQLite stores `2,50` as text in a column for numbers, and `007` as 7 in a column declared as DATE or STRING, both
 * without a word. So this file applies the rules of SQLite beforehand (https://www.sqlite.org/datatype3.html#type_affinity): it refuses
 * the first value, and marks the second as altered.
 */
import { bytesOfBase64, type CellValue, integerOf, literalValue, valueText } from './cell-values.ts';
import { type Field, shown } from './file-record.ts';
import type { ColumnType } from './target-table.ts';

/** What is stored, or why nothing can be. */
export type Conversion =
  | {
      readonly value: CellValue;
      /** Set if the value will read differently than it was written. `zeros`: only zeros at the end of a fraction are lost. */
      readonly altered?: 'zeros' | 'spelling';
    }
  | { readonly problem: string };

/** How a file writes its values; see `ImportOptions`. */
export interface ValueRules {
  readonly isTyped: boolean;
  readonly hasDecimalComma: boolean;
}

/** A number that SQLite converts in a column for numbers. */
const numberPattern = /^[+-]?(?:\d+(?:\.\d*)?|\.\d+)(?:e[+-]?\d+)?$/i;

/** Such as 1.234,5 or 1 234,5. */
const commaNumberPattern = /^[+-]?(?:\d+|[1-9]\d{0,2}(?:[. \u00a0\u202f]\d{3})+)(?:,\d+)?$/;

const infinityPattern = /^([+-]?)inf(?:inity)?$/i;

/** How `TableWriter` writes the values that JSON lacks. */
const blobObject = /^\{\s*"base64"\s*:\s*"([A-Za-z0-9+/]*={0,2})"\s*\}$/;
const infinityObject = /^\{\s*"real"\s*:\s*"(-?Infinity)"\s*\}$/;

/** Whether a column for numbers would convert the text. */
export function isNumber(text: string): boolean {
  return numberPattern.test(text.trim());
}

/** See the top of this file. */
export function convertField(field: Field, column: ColumnType, rules: ValueRules): Conversion {
  const { text, syntax } = field;
  if (syntax === 'null') {
    return { value: null };
  }
  if (syntax === 'string' && !text.isWellFormed()) {
    return { problem: `column ${column.name} has half of a surrogate pair, which is no character` };
  }
  if (syntax === 'nested') {
    const value = taggedValue(text);
    return value === undefined ? convertField({ text, syntax: 'string' }, column, rules) : { value };
  }
  if (syntax === 'boolean' && column.affinity !== 'TEXT') {
    return { value: text === 'true' ? 1n : 0n };
  }
  if (column.affinity !== 'TEXT' && column.affinity !== 'BLOB') {
    return convertNumeric(field, column, rules);
  }
  if (text === '' && syntax === 'bare' && rules.isTyped && !column.isRequired) {
    return { value: null };
  }
  return column.affinity === 'TEXT' ? { value: text } : convertUntyped(field, column, rules);
}

function taggedValue(json: string): CellValue | undefined {
  const base64 = blobObject.exec(json)?.[1];
  if (base64 !== undefined && base64.length % 4 === 0) {
    return bytesOfBase64(base64);
  }
  const infinity = infinityObject.exec(json)?.[1];
  return infinity === undefined ? undefined : Number(infinity);
}

/** A column without affinity stores what it gets, so the syntax of the file decides. */
function convertUntyped({ text, syntax }: Field, { type }: ColumnType, { isTyped }: ValueRules): Conversion {
  if (syntax === 'number') {
    return storedNumber(text, 'BLOB');
  }
  const literal = syntax === 'quoted' ? undefined : literalValue(text);
  const isBlob = literal instanceof Uint8Array;
  const isForBlobs = /blob/i.test(type);
  const isLiteral = syntax === 'string' ? isBlob && isForBlobs : isTyped || (isBlob && isForBlobs);
  return { value: isLiteral ? (literal ?? text) : text };
}

function convertNumeric(
  { text, syntax }: Field,
  column: ColumnType,
  { hasDecimalComma, isTyped }: ValueRules,
): Conversion {
  const { name, type, affinity } = column;
  const trimmed = text.trim();
  // Dates and truth values have the affinity of numbers, but are often text.
  const isForNumbers = affinity !== 'NUMERIC' || /^(?:NUM|DEC|MONEY)/i.test(type);
  if (trimmed === '') {
    return { value: isTyped && syntax !== 'bare' && !isForNumbers ? text : null };
  }
  const expectsComma = hasDecimalComma && isForNumbers && syntax !== 'number';
  if (expectsComma && commaNumberPattern.test(trimmed)) {
    return storedNumber(trimmed.replace(/[.\s]/g, '').replace(',', '.'), affinity);
  }
  if (!expectsComma && numberPattern.test(trimmed)) {
    return storedNumber(trimmed, affinity);
  }
  if (!isForNumbers) {
    return (isTyped && truthValue(trimmed, type)) || { value: text };
  }
  const sign = infinityPattern.exec(trimmed)?.[1];
  const expected = expectsComma ? 'a number with a decimal comma' : 'a number';
  return sign === undefined
    ? { problem: `${shown(text)} is not ${expected}, but column ${name} is ${type}` }
    : { value: Number(`${sign}Infinity`) };
}

/** Spreadsheets write TRUE, which as a text would count as false in SQL. */
function truthValue(text: string, type: string): Conversion | undefined {
  const isTruthValue = /^BOOL/i.test(type) && /^(?:true|false)$/i.test(text);
  return isTruthValue ? { value: /^t/i.test(text) ? 1n : 0n, altered: 'spelling' } : undefined;
}

function storedNumber(text: string, affinity: ColumnType['affinity']): Conversion {
  const integer = affinity === 'REAL' ? undefined : integerOf(text);
  // A column with an affinity drops the sign of a zero.
  const real = affinity === 'BLOB' ? Number(text) : Number(text) + 0;
  const becomesInteger = (affinity === 'INTEGER' || affinity === 'NUMERIC') && Number.isInteger(real);
  const value = integer ?? (becomesInteger && Math.abs(real) < 2 ** 63 ? BigInt(real) : real);
  if (readsAs(value, text)) {
    return { value };
  }
  const withoutZeros = /^-?\d{1,20}\.\d{0,20}$/.test(text) ? text.replace(/\.?0*$/, '') : text;
  return { value, altered: readsAs(value, withoutZeros) ? 'zeros' : 'spelling' };
}

/** Programs show a whole REAL with or without `.0`, and a small one with or without an exponent. */
function readsAs(value: number | bigint, text: string): boolean {
  if (text === String(value) || text === valueText(value)) {
    return true;
  }
  const digits = /^-?0\.0{1,300}([1-9]\d*)$/.exec(text)?.[1];
  return (
    digits !== undefined &&
    digits ===
      Math.abs(Number(value))
        .toExponential()
        .replace(/\.|e.*/g, '')
  );
}
