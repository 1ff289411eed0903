/**
 * Decides what a column stores for a value of a file or a form.
 *
 * Left to itself, SQLite stores `2,50` as text in a column for numbers, `007` as 7 in a column declared as STRING, and `23/11/2026` as a
 * text that its date functions cannot read, all without a word. So this file applies the rules of SQLite beforehand
 * (https://www.sqlite.org/datatype3.html#type_affinity), and says where they would do harm.
 */
import { bytesOfBase64, type CellValue, integerOf, literalValue, valueText } from './cell-values.ts';
import { type ColumnSpellings, mayHaveThousands } from './column-spellings.ts';
import { isDateType, isTimeNumber, readDate } from './date-spellings.ts';
import { type Field, shown } from './file-record.ts';
import type { ColumnType } from './target-table.ts';

/**
 * Why a stored value may not be what was meant. `changed`: it loses digits or its spelling. `thousands`: its dot may separate thousands.
 * The others are about dates: an unknown order of day and month, a year of two digits, a number that is no time, any other text.
 */
export type Flaw = 'changed' | 'thousands' | 'order' | 'century' | 'serial' | 'spelling';

/** What a column stores. */
interface StoredValue {
  readonly value: CellValue;
  /** Whether the value will read differently than it was written, as 2.5 for `2.50`. */
  readonly isRespelled?: boolean;
  readonly flaw?: Flaw | undefined;
}

/** What is stored, or why nothing can be. */
export type Conversion = StoredValue | { readonly problem: string };

/** How a file writes its values; see `ImportOptions` and `FileLayout`. */
export interface ValueRules {
  readonly isTyped: boolean;
  readonly hasDecimalComma: boolean;
  readonly tellsNullApart?: boolean;
  readonly mayGroupWithDots?: boolean;
  readonly spellings?: ColumnSpellings | undefined;
}

/** Such as `"007" in column zip would be stored as 7`. */
export function flawText(flaw: Flaw, written: string, { name, type }: ColumnType, value: CellValue): string {
  const endings: Readonly<Record<Flaw, string>> = {
    changed: `would be stored as ${valueText(value) || 'NULL'}, because the column is ${type || 'without a type'}`,
    thousands: 'has a dot that may separate thousands or decimals',
    order: 'may begin with the day or the month, and the other dates of the column do not decide that',
    century: 'has no year of four digits',
    serial: "is no Unix time or Julian day; it may be a spreadsheet's serial number, or a date without separators",
    spelling: 'is no date that SQLite can read',
  };
  return `${shown(written)} in column ${name} ${endings[flaw]}`;
}

/** A number that SQLite converts in a column for numbers. */
const numberPattern = /^[+-]?(?:\d+(?:\.\d*)?|\.\d+)(?:e[+-]?\d+)?$/i;

/** Such as 1.234,5 or 1 234,5. */
const commaNumberPattern = /^[+-]?(?:\d+|[1-9]\d{0,2}(?:[. \u00a0\u202f]\d{3})+)(?:,\d+)?$/;

const infinityPattern = /^([+-]?)inf(?:inity)?$/i;

/** How SQLite writes an infinite REAL in SQL and JSON. */
const sqliteInfinityPattern = /^-?9\.0e\+999$/;

/** A postal code or the like, with zeros at its beginning; or a telephone number. */
const codePattern = /^(?:[+-]?0\d|\+\d{7,}$)/;

/** The most digits that `toPrecision` writes. */
const maxPrecision = 100;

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

function convertNumeric(field: Field, column: ColumnType, rules: ValueRules): Conversion {
  const isBlank = field.text.trim() === '';
  // Programs that quote everything write a missing number or date as `""`.
  const isEmptyText = isBlank && rules.isTyped && field.syntax !== 'bare' && rules.tellsNullApart === true;
  if (column.affinity !== 'NUMERIC' || /^(?:NUM|DEC|MONEY)/i.test(column.type)) {
    return isBlank ? { value: null, flaw: isEmptyText ? 'changed' : undefined } : convertNumber(field, column, rules);
  }
  if (isDateType(column.type)) {
    return isBlank ? { value: isEmptyText ? field.text : null } : convertDate(field.text, column, rules);
  }
  return convertOther(field, column, rules);
}

/** Truth values, and types that SQLite does not know, have the affinity of numbers, but are often text. */
function convertOther({ text, syntax }: Field, { type, affinity }: ColumnType, rules: ValueRules): Conversion {
  const trimmed = text.trim();
  if (trimmed === '') {
    return { value: rules.isTyped && syntax !== 'bare' ? text : null };
  }
  if (!numberPattern.test(trimmed)) {
    return (rules.isTyped && truthValue(trimmed, type)) || { value: text };
  }
  const stored = storedNumber(trimmed, affinity);
  // In a column such as STRING, the version 1.10 is not 1.1, and the code 12E3 is not 12000.
  const isCode = syntax !== 'number' && !/^BOOL/i.test(type);
  return isCode && stored.isRespelled ? { ...stored, flaw: 'changed' } : stored;
}

function convertNumber({ text, syntax }: Field, column: ColumnType, rules: ValueRules): Conversion {
  const { name, type, affinity } = column;
  // Spreadsheets in Scandinavia write the minus sign of Unicode.
  const trimmed = text.trim().replace(/^\u2212/, '-');
  const expectsComma = rules.hasDecimalComma && syntax !== 'number';
  if (expectsComma && commaNumberPattern.test(trimmed)) {
    return storedNumber(trimmed.replace(/[.\s]/g, '').replace(',', '.'), affinity);
  }
  if (!expectsComma && numberPattern.test(trimmed)) {
    const stored = storedNumber(trimmed, affinity);
    const isUnclear = rules.mayGroupWithDots && mayHaveThousands(text) && !rules.spellings?.hasDecimalPoint(column);
    return isUnclear ? { ...stored, flaw: 'thousands' } : stored;
  }
  const sign = infinityPattern.exec(trimmed)?.[1];
  const expected = expectsComma ? 'a number with a decimal comma' : 'a number';
  return sign === undefined
    ? { problem: `${shown(text)} is not ${expected}, but column ${name} is ${type}` }
    : { value: Number(`${sign}Infinity`) };
}

function convertDate(text: string, column: ColumnType, { spellings }: ValueRules): StoredValue {
  const trimmed = text.trim();
  if (numberPattern.test(trimmed)) {
    const stored = storedNumber(trimmed, column.affinity);
    return isTimeNumber(trimmed) ? stored : { ...stored, flaw: 'serial' };
  }
  const date = readDate(trimmed, (separator) => spellings?.dateOrder(column, separator));
  return 'iso' in date ? { value: date.iso, isRespelled: date.iso !== trimmed } : { value: text, flaw: date.flaw };
}

/** Spreadsheets write TRUE, which as a text would count as false in SQL. */
function truthValue(text: string, type: string): Conversion | undefined {
  const isTruthValue = /^BOOL/i.test(type) && /^(?:true|false)$/i.test(text);
  return isTruthValue ? { value: /^t/i.test(text) ? 1n : 0n, isRespelled: true } : undefined;
}

function storedNumber(text: string, affinity: ColumnType['affinity']): StoredValue {
  const integer = affinity === 'REAL' ? undefined : integerOf(text);
  // A column with an affinity drops the sign of a zero.
  const real = affinity === 'BLOB' ? Number(text) : Number(text) + 0;
  const becomesInteger = (affinity === 'INTEGER' || affinity === 'NUMERIC') && Number.isInteger(real);
  const value = integer ?? (becomesInteger && Math.abs(real) < 2 ** 63 ? BigInt(real) : real);
  if (readsAs(value, text)) {
    return { value };
  }
  const isKept = !codePattern.test(text) && hasDigitsOf(value, text);
  return { value, isRespelled: true, flaw: isKept ? undefined : 'changed' };
}

/** Whether a number has all digits of the text from which it was converted. */
function hasDigitsOf(value: number | bigint, text: string): boolean {
  if (typeof value === 'number' && !Number.isFinite(value)) {
    return sqliteInfinityPattern.test(text);
  }
  const digits = significantDigits(text);
  if (digits === significantDigits(String(value))) {
    return true;
  }
  // Many programs write the REAL 0.1 as 0.10000000000000001. A whole number is never written with more digits than it has.
  const mayBeReal = typeof value === 'number' && /[.e]/i.test(text) && digits.length <= maxPrecision;
  return mayBeReal && digits === significantDigits(value.toPrecision(digits.length));
}

function significantDigits(number: string): string {
  return /[1-9](?:\d*[1-9])?/.exec(number.replace(/e.*|\./gi, ''))?.[0] ?? '';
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
