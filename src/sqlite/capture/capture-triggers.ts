/**
 * The SQL of the TEMP triggers that capture changed rows for the log, by passing them to functions that `ChangeCapture` registers. A row is
 * first passed in the cheap *plain* form, with texts as strings. If a string cannot have the exact bytes, the row is passed again in the
 * *raw* form, with texts as blobs.
 */

import type { DatabaseSync } from 'node:sqlite';
import { QuorateError } from '../../errors/interface.ts';
import { quoteIdentifier } from '../../sql-text/interface.ts';
import { rowItems } from '../encoding/operation-format.ts';
import {
  captureChunksFunctionName,
  captureFunctionName,
  captureRawFunctionName,
  nativeEncodeFunctionName,
  storeChunkFunctionName,
} from '../statements/internal-functions.ts';
import type { ColumnShape, TableShape } from '../tables/table-shape.ts';

/** SQLite passes at most this many arguments to a function; an update passes up to four for each column. */
const maximumArguments = 1000;

/** Whole rows are also read with type marks in between, and a SELECT returns at most 2000 columns. */
const maximumColumns = 1900;

/** The kinds of change, with the rows that a trigger sees of each. */
export const triggerEvents = [
  { name: 'insert', changeKind: rowItems.insert, images: ['new'] },
  { name: 'update', changeKind: rowItems.update, images: ['old', 'new'] },
  { name: 'delete', changeKind: rowItems.delete, images: ['old'] },
] as const;

/** How texts are passed: as strings with their length in bytes, or as blobs with a type mark. See `RowEncoder`. */
export type ValueForm = 'plain' | 'raw';

function plainValueSql(column: ColumnShape, reference: string): string[] {
  // A `textual` column usually contains text. Its length in bytes reveals whether node:sqlite has altered the string.
  return column.textual ? [`octet_length(${reference})`, reference] : [reference];
}

function rawValueSql(reference: string): string[] {
  const isText = `typeof(${reference}) = 'text'`;
  return [isText, `iif(${isText}, CAST(${reference} AS BLOB), ${reference})`];
}

/** Where the values of a row are: the qualifier of its columns, such as `old` or `new`, or a function that gives the SQL of each. */
type RowImage = string | ((column: ColumnShape) => string);

function referenceSql(image: RowImage, column: ColumnShape): string {
  return typeof image === 'string' ? `${image}.${quoteIdentifier(column.name)}` : image(column);
}

function columnArguments(column: ColumnShape, images: readonly RowImage[], form: ValueForm): string[] {
  return images.flatMap((image) => {
    const reference = referenceSql(image, column);
    return form === 'raw' ? rawValueSql(reference) : plainValueSql(column, reference);
  });
}

function valueArguments(table: TableShape, images: readonly RowImage[], form: ValueForm): string[] {
  // Unless the primary key identifies the rows, the only key column is the rowid, which is never a text.
  const keys = table.keyedByPrimaryKey
    ? table.keyColumns.flatMap((column) => columnArguments(column, images, form))
    : table.keyColumns.flatMap((column) => images.map((image) => referenceSql(image, column)));
  const values = table.valueColumns.flatMap((column) => columnArguments(column, images, form));
  return [...keys, ...values];
}

/** The SQL of a function call. The leading numbers are written as reals, so that they arrive as `number` and not as `bigint`. */
function callSql(name: string, first: readonly number[], rest: readonly string[]): string {
  return `${name}(${[...first.map((number) => `${number}.0`), ...rest].join(', ')})`;
}

/** Rows to capture instead of the one of a trigger. */
export interface CapturedRows {
  /** A FROM clause. */
  readonly source: string;
  /** Captures only the rows that match this condition. */
  readonly condition?: string;
}

/** A statement that captures rows. The raw call is only evaluated if the plain one requests it. */
export function captureSql(
  table: TableShape,
  changeKind: number,
  images: readonly RowImage[],
  { source, condition = 'true' }: CapturedRows = { source: '' },
): string {
  // Each call begins with the number of the table in the connection's catalogue, and the code for insert, update or delete.
  const change = [table.number, changeKind];
  const raw = valueArguments(table, images, 'raw');
  if (change.length + raw.length > maximumArguments) {
    return `SELECT ${callSql(captureChunksFunctionName, change, chunkCallsSql(raw))} ${source} WHERE ${condition}`;
  }
  const plain = callSql(captureFunctionName, change, valueArguments(table, images, 'plain'));
  // SQLite may evaluate the terms of an AND in any order, but those of iif() only as needed.
  const needsRaw = condition === 'true' ? plain : `${condition} AND iif(${condition}, ${plain}, 0)`;
  return `SELECT ${callSql(captureRawFunctionName, change, raw)} ${source} WHERE ${needsRaw}`;
}

/** Splits the values of a wide row into several calls. They become arguments of the final call, so SQLite evaluates them before it. */
function chunkCallsSql(values: readonly string[]): string[] {
  const parts: string[] = [];
  const partLength = maximumArguments - 1;
  for (let start = 0; start < values.length; start += partLength) {
    parts.push(callSql(storeChunkFunctionName, [parts.length], values.slice(start, start + partLength)));
  }
  return parts;
}

/** Whether the old and the new row fit into one call of the `NativeEncoder`, after its three leading arguments. */
export function fitsNativeEncoder({ keyColumns, valueColumns }: TableShape): boolean {
  return 3 + 2 * (keyColumns.length + valueColumns.length) <= maximumArguments;
}

/** A condition that offers a change to the `NativeEncoder`, and is true if that has declined it. */
export function nativeDeclinesSql(table: TableShape, changeKind: number, images: readonly string[]): string {
  if (!fitsNativeEncoder(table)) {
    return 'true';
  }
  const columns = [...table.keyColumns, ...table.valueColumns];
  const values = images.flatMap((image) => columns.map((column) => referenceSql(image, column)));
  return `NOT ${nativeEncodeFunctionName}(${[table.number, changeKind, table.keyColumns.length, ...values].join(', ')})`;
}

function triggerName(table: TableShape, event: string): string {
  return `_quorate_${table.number}_${event}`;
}

/** @throws QuorateError UNSUPPORTED_STATEMENT for a table with too many columns */
export function requireCapturable({ name, keyColumns, valueColumns }: TableShape): void {
  const columns = keyColumns.length + valueColumns.length;
  if (columns > maximumColumns) {
    throw new QuorateError('UNSUPPORTED_STATEMENT', `table ${name} has too many columns for replication: ${columns}`, {
      hint: `Split the table. The limit is ${maximumColumns} columns.`,
      details: { table: name, columns },
    });
  }
}

/** Whether a column has the same type and value in the rows `old` and `new`. */
export function equalColumnSql(column: ColumnShape): string {
  const before = referenceSql('old', column);
  const after = referenceSql('new', column);
  return `+${before} IS +${after} COLLATE BINARY AND typeof(${before}) = typeof(${after})`;
}

/** Whether it is identical in every byte. That is never certain for a real zero, because 0.0 and -0.0 count as equal. */
export function unchangedColumnSql(column: ColumnShape): string {
  const before = referenceSql('old', column);
  return `${equalColumnSql(column)} AND (+${before} IS NOT 0 OR typeof(${before}) <> 'real')`;
}

/** A TEMP trigger that captures changes, without the name of its table. */
export interface CaptureTrigger {
  readonly name: string;
  /** BEFORE or AFTER, and the event. */
  readonly event: string;
  /** An SQL condition; by default, it always fires. */
  readonly when?: string;
  readonly statements: readonly string[];
}

/** What the capture triggers of a connection can use. */
export interface TriggerOptions {
  readonly hasNativeEncoder: boolean;
}

/** Triggers that capture each change as it happens. */
export function afterTriggers(table: TableShape, { hasNativeEncoder }: TriggerOptions): CaptureTrigger[] {
  return triggerEvents.map(({ name, changeKind, images }) => ({
    name,
    event: `AFTER ${name}`,
    ...(hasNativeEncoder && { when: nativeDeclinesSql(table, changeKind, images) }),
    statements: [captureSql(table, changeKind, images)],
  }));
}

/** Creates the TEMP triggers that capture the changes of an ordinary table. */
export function installCaptureTriggers(db: DatabaseSync, table: TableShape, triggers: readonly CaptureTrigger[]): void {
  requireCapturable(table);
  for (const { name, event, when = 'true', statements } of triggers) {
    const body = statements.map((statement) => `${statement}; `).join('');
    db.exec(
      `CREATE TEMP TRIGGER ${triggerName(table, name)} ${event} ON main.${quoteIdentifier(table.name)} WHEN ${when}
       BEGIN ${body}END`,
    );
  }
}

/** Removes these triggers if they exist. */
export function removeCaptureTriggers(db: DatabaseSync, table: TableShape): void {
  for (const name of ['before_insert', 'after_update', ...triggerEvents.map((event) => event.name)]) {
    db.exec(`DROP TRIGGER IF EXISTS temp.${triggerName(table, name)}`);
  }
}

/** A statement that captures a row of a table as if it had just been inserted. */
export function captureRowSql(table: TableShape, rowid: bigint): string {
  const source = `FROM main.${quoteIdentifier(table.name)} AS t`;
  const condition = `t.${quoteIdentifier(table.keyColumns[0]?.name ?? '')} = ${rowid}`;
  return captureSql(table, rowItems.insert, ['t'], { source, condition });
}

/** A query that captures all rows of a table, in key order, as if they were being inserted. */
export function captureAllRowsSql(table: TableShape): string {
  return `SELECT (${captureSql(table, rowItems.insert, ['t'])}) FROM main.${quoteIdentifier(table.name)} AS t`;
}

/** Captures the rows that an UPDATE would change, and prevents the changes. */
export function dryRunUpdateTrigger(table: TableShape): CaptureTrigger {
  const capture = captureSql(table, rowItems.update, ['old', 'new']);
  return { name: 'update', event: 'BEFORE UPDATE', statements: [capture, 'SELECT RAISE(IGNORE)'] };
}
