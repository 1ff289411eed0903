import { QuorateError } from '../../errors/interface.ts';
import { valueText } from '../../formats/interface.ts';
import type { SqlParameters, SqlValue } from '../../sqlite/interface.ts';
import { type Cell, renderTable, truncateToWidth } from './text-table.ts';

const integerPattern = /^-?\d+$/;
const realPattern = /^-?\d+(\.\d+)?(e[+-]\d+)?$/;
const blobPattern = /^x'((?:[0-9a-f]{2})*)'$/i;
const namePattern = /^[:@$]([A-Za-z_][A-Za-z0-9_]*)=(.*)$/s;
const smallest = -(2n ** 63n);
const largest = 2n ** 63n - 1n;

/**
 * Parses a value: `7`, `1.5`, `null`, `x'00ff'`, or `"7"` for text. Numbers that would be printed differently stay text, so that no
 * digit is lost: `01234`, `+49301234`, `1.50`, a number with 20 digits.
 */
export function parseSqlValue(text: string): SqlValue {
  if (text === 'null' || text === 'NULL') {
    return null;
  }
  if (integerPattern.test(text)) {
    const value = BigInt(text);
    return value >= smallest && value <= largest && String(value) === text ? value : text;
  }
  if (realPattern.test(text)) {
    const value = Number(text);
    return valueText(value) === text ? value : text;
  }
  const blob = blobPattern.exec(text);
  if (blob !== null) {
    return Buffer.from(blob[1] ?? '', 'hex');
  }
  return text.length >= 2 && text.startsWith('"') && text.endsWith('"') ? text.slice(1, -1) : text;
}

/** Parses the values of `--param`: all positional, or all `:name=value`. @throws QuorateError INVALID_ARGUMENT if they are mixed */
export function parseParameters(texts: readonly string[]): SqlParameters | undefined {
  if (texts.length === 0) {
    return undefined;
  }
  const named = texts.map((text) => namePattern.exec(text));
  if (named.every((match) => match === null)) {
    return texts.map(parseSqlValue);
  }
  if (named.some((match) => match === null)) {
    throw new QuorateError('INVALID_ARGUMENT', '--param cannot mix positional and named values', {
      hint: "Use one kind: --param 7 --param blue, or --param ':id=7' --param ':color=blue'.",
    });
  }
  return Object.fromEntries(named.map((match) => [match?.[1] ?? '', parseSqlValue(match?.[2] ?? '')]));
}

/** Formats a value for a table. */
export function sqlCell(value: SqlValue): Cell {
  if (value === null) {
    return { text: 'NULL' };
  }
  if (typeof value === 'string') {
    return { text: printable(value) };
  }
  if (value instanceof Uint8Array) {
    return { text: `x'${Buffer.from(value).toString('hex')}'` };
  }
  return { text: valueText(value), align: 'right' };
}

/** Cells of a terminal that a long text takes in a list. */
const shortCells = 100;

/** Formats a text for a list, in which one long text must not widen all lines. Another command or `--json` shows it completely. */
export function shortCell(text: string): Cell {
  // Measuring a text of megabytes takes long, and no character is wider than two cells.
  return { text: truncateToWidth(printable(text.slice(0, 10 * shortCells)), shortCells) };
}

export function valuesTable(heading: readonly string[], rows: readonly (readonly SqlValue[])[]): string {
  const cells = rows.map((row) => row.map(sqlCell));
  return renderTable(heading, cells);
}

/** Escapes control characters, which could move the cursor of a terminal. */
export function printable(text: string): string {
  return text.replace(/\p{Cc}/gu, (character) => escapes.get(character) ?? hexEscape(character));
}

const escapes = new Map([
  ['\n', '\\n'],
  ['\r', '\\r'],
  ['\t', '\\t'],
]);

function hexEscape(character: string): string {
  return `\\x${character.charCodeAt(0).toString(16).padStart(2, '0')}`;
}

/** Converts a value for `toJson`; bytes become base64. */
export function sqlJson(value: SqlValue): unknown {
  return value instanceof Uint8Array ? { base64: Buffer.from(value).toString('base64') } : value;
}
