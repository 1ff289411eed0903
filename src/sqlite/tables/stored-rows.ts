/**
 * Reads rows with exactly the types and bytes that SQLite stores, for digests, comparisons and copies. node:sqlite alters text that has a
 * NUL or invalid UTF-8, so text is read as bytes.
 */
import type { DatabaseSync, StatementSync } from 'node:sqlite';
import { quoteIdentifier } from '../../sql-text/interface.ts';
import { closeStatement } from '../driver/sqlite-statement.ts';
import type { SqlValue } from '../driver/types.ts';
import { RawText, type StoredValue } from '../encoding/byte-reader.ts';
import { encodeValues, isSameStoredValue } from '../encoding/row-image.ts';
import { type ColumnShape, collateClause, type TableShape } from './table-shape.ts';

/** One stored row with exact types and bytes. Text is `RawText`. */
export interface StoredRow {
  readonly key: readonly StoredValue[];
  readonly values: readonly StoredValue[];
}

/** Whether two rows with the same key are equal, or both missing. */
export function isSameRow(one: StoredRow | undefined, other: StoredRow | undefined): boolean {
  return one === undefined || other === undefined
    ? one === other
    : one.values.length === other.values.length &&
        one.values.every((value, i) => isSameStoredValue(value, other.values[i]));
}

/** Properties of a table that are needed for reading rows. */
type TableColumns = Pick<TableShape, 'name' | 'keyColumns' | 'valueColumns'> & {
  /** Default `main`. A publication, which offers chosen rows and columns of a table to other databases, reads them from `temp`. */
  readonly schema?: 'main' | 'temp';
  /** Selects only the rows with this value in the first key column. */
  readonly source?: string | undefined;
};

function qualifiedName({ schema = 'main', name }: TableColumns): string {
  return `${schema}.${quoteIdentifier(name)}`;
}

/** Number of columns in one bitmap, which must fit JavaScript's 32-bit operators. */
const columnsPerBitmap = 30;

/**
 * The select list for columns: bitmaps with a bit for each column that contains text, then the values with text as blob, since node:sqlite
 * alters text that has a NUL or invalid UTF-8. Fewer cells are faster to read.
 */
function exactSelectList(columns: readonly ColumnShape[]): string {
  return exactSelectListOfSql(columns.map(({ name }) => quoteIdentifier(name)));
}

/** @param names of columns, in SQL */
function exactSelectListOfSql(names: readonly string[]): string {
  const bitmaps: string[] = [];
  for (let first = 0; first < names.length; first += columnsPerBitmap) {
    const group = names.slice(first, first + columnsPerBitmap);
    bitmaps.push(group.map((name, bit) => `((typeof(${name}) = 'text') << ${bit})`).join(' | '));
  }
  return [...bitmaps, ...names.map((name) => `iif(typeof(${name}) = 'text', CAST(${name} AS BLOB), ${name})`)].join(
    ', ',
  );
}

/** Decodes values from a row with this select list. */
function decodeCells(cells: readonly SqlValue[], first: number, count: number): StoredValue[] {
  const values = new Array<StoredValue>(count);
  const bitmapCells = Math.ceil(cells.length / (columnsPerBitmap + 1));
  for (let i = 0; i < count; i++) {
    const column = first + i;
    const bitmap = Number(cells[Math.floor(column / columnsPerBitmap)]);
    const value = cells[bitmapCells + column] as SqlValue;
    const isText = (bitmap & (1 << (column % columnsPerBitmap))) !== 0;
    values[i] = isText ? new RawText(value as Uint8Array) : value;
  }
  return values;
}

/** A range of keys, in the order of the table. */
export interface KeyInterval {
  /** Only rows after this key. */
  readonly after?: readonly StoredValue[] | undefined;
  /** Only rows up to this key, inclusive. */
  readonly through?: readonly StoredValue[] | undefined;
}

/** An SQL condition that compares columns with a key, and the parameters that it needs. Without a key it is always true. */
export function keyCondition(
  columns: readonly ColumnShape[],
  operator: '>' | '<=' | '=',
  key: readonly StoredValue[] | undefined,
): { readonly condition: string; readonly parameters: SqlValue[] } {
  if (key === undefined) {
    return { condition: 'true', parameters: [] };
  }
  const names = columns.map((column) => quoteIdentifier(column.name)).join(', ');
  const placeholders = key
    .map((value, i) => (value instanceof RawText ? 'CAST(? AS TEXT)' : '?') + collateClause(columns[i]))
    .join(', ');
  const parameters = key.map((value) => (value instanceof RawText ? value.bytes : value));
  return { condition: `(${names}) ${operator} (${placeholders})`, parameters };
}

/** The row with this key, compared with the collations of the columns. */
export function readRow(db: DatabaseSync, table: TableShape, key: readonly StoredValue[]): StoredRow | undefined {
  return readRowWhere(db, table, table.keyColumns, key);
}

/** A row with these values in these columns, compared with the collations of the columns. */
export function readRowWhere(
  db: DatabaseSync,
  table: TableShape,
  where: readonly ColumnShape[],
  values: readonly StoredValue[],
): StoredRow | undefined {
  const columns = exactSelectList([...table.keyColumns, ...table.valueColumns]);
  const { condition, parameters } = keyCondition(where, '=', values);
  const sql = `SELECT ${columns} FROM ${qualifiedName(table)} WHERE ${condition}`;
  const row = db.prepare(sql, { readBigInts: true, returnArrays: true }).get(...parameters);
  return row === undefined ? undefined : decodeRow(row as unknown as readonly SqlValue[], table);
}

/** Each term of a sum adds one level to its expression, of which SQLite allows 1,000. */
const maxSummedColumns = 900;

/** Reads rows of one table by their keys, through prepared statements. */
export class RowReader {
  readonly #db: DatabaseSync;
  readonly #table: TableColumns;
  readonly #select: string;
  /** One for each form of binding the key. */
  readonly #statements = new Map<string, StatementSync>();
  #selectStrings: StatementSync | undefined;

  constructor(db: DatabaseSync, table: TableColumns) {
    this.#db = db;
    this.#table = table;
    const columns = exactSelectList([...table.keyColumns, ...table.valueColumns]);
    this.#select = `SELECT ${columns} FROM ${qualifiedName(table)} WHERE`;
  }

  /** The row with exactly this key. A collation may also match a key with other bytes, which is another row. */
  read(key: readonly StoredValue[]): StoredRow | undefined {
    const { condition, parameters } = keyCondition(this.#table.keyColumns, '=', key);
    let statement = this.#statements.get(condition);
    if (statement === undefined) {
      statement = this.#db.prepare(`${this.#select} ${condition}`, { readBigInts: true, returnArrays: true });
      this.#statements.set(condition, statement);
    }
    const cells = statement.get(...parameters);
    const row = cells === undefined ? undefined : decodeRow(cells as unknown as readonly SqlValue[], this.#table);
    const isSame =
      row?.key.every((value, i) => Object.is(value, key[i])) ||
      (row !== undefined && Buffer.compare(encodeValues(row.key), encodeValues(key)) === 0);
    return isSame ? row : undefined;
  }

  /** Like `read`, but a text is a string where that is exact, which takes a third of the time. */
  readWithStrings(key: readonly StoredValue[]): StoredRow | undefined {
    const table = this.#table;
    if (key.length + table.valueColumns.length > maxSummedColumns || key.some((value) => typeof value === 'object')) {
      return this.read(key);
    }
    this.#selectStrings ??= this.#db.prepare(
      `SELECT ${stringSelectList(table)} FROM ${qualifiedName(table)} WHERE ${keyCondition(table.keyColumns, '=', key).condition}`,
      { readBigInts: true, returnArrays: true },
    );
    const cells = this.#selectStrings.get(...(key as readonly SqlValue[])) as SqlValue[] | undefined;
    const row = cells && decodeStringRow(cells, table);
    return row?.key.every((value, i) => Object.is(value, key[i])) ? row : this.read(key);
  }

  close(): void {
    if (this.#selectStrings !== undefined) {
      closeStatement(this.#selectStrings);
      this.#selectStrings = undefined;
    }
    for (const statement of this.#statements.values()) {
      closeStatement(statement);
    }
    this.#statements.clear();
  }
}

function decodeRow(cells: readonly SqlValue[], table: TableColumns): StoredRow {
  const keyCount = table.keyColumns.length;
  return { key: decodeCells(cells, 0, keyCount), values: decodeCells(cells, keyCount, table.valueColumns.length) };
}

/** Prepares a query for keys of a table. @param from what it selects them from, in SQL */
export function prepareKeyQuery(
  db: DatabaseSync,
  { keyColumns }: Pick<TableShape, 'keyColumns'>,
  from: string,
): StatementSync {
  return db.prepare(`SELECT ${exactSelectList(keyColumns)} FROM ${from}`, { readBigInts: true, returnArrays: true });
}

/** The keys that a statement of `prepareKeyQuery` finds. */
export function readKeys(
  statement: StatementSync,
  { keyColumns }: Pick<TableShape, 'keyColumns'>,
  parameters: readonly SqlValue[],
): (readonly StoredValue[])[] {
  const rows = statement.all(...parameters) as unknown as (readonly SqlValue[])[];
  return rows.map((cells) => decodeCells(cells, 0, keyColumns.length));
}

/** Reads columns with exact types and bytes. Both parameters are SQL. */
export function* readCells(db: DatabaseSync, columns: readonly string[], from: string): Generator<StoredValue[]> {
  const statement = db.prepare(`SELECT ${exactSelectListOfSql(columns)} FROM ${from}`, {
    readBigInts: true,
    returnArrays: true,
  });
  for (const cells of statement.iterate() as Iterable<unknown> as Iterable<SqlValue[]>) {
    yield decodeCells(cells, 0, columns.length);
  }
}

/** Selects from the rows of a table in key order. */
function* selectInKeyOrder(db: DatabaseSync, table: TableColumns, { after, through }: KeyInterval, columns: string) {
  const readsAllSources = table.source === undefined;
  const keys = table.keyColumns.slice(readsAllSources ? 0 : 1);
  const order = keys.map((column) => quoteIdentifier(column.name)).join(', ');
  const first = keyCondition(table.keyColumns.slice(0, 1), '=', readsAllSources ? undefined : [table.source]);
  const lower = keyCondition(keys, '>', after?.slice(-keys.length));
  const upper = keyCondition(keys, '<=', through?.slice(-keys.length));
  const where = `WHERE ${first.condition} AND ${lower.condition} AND ${upper.condition}`;
  const sql = `SELECT ${columns} FROM ${qualifiedName(table)} ${where} ORDER BY ${order}`;
  const statement = db.prepare(sql, { readBigInts: true, returnArrays: true });
  const parameters = [...first.parameters, ...lower.parameters, ...upper.parameters];
  yield* statement.iterate(...parameters) as Iterable<unknown> as Iterable<SqlValue[]>;
}

/** Rows of an ordinary or shadow table in key order; all rows if there is no interval. */
export function* readRows(db: DatabaseSync, table: TableColumns, interval: KeyInterval = {}): Generator<StoredRow> {
  for (const row of selectInKeyOrder(
    db,
    table,
    interval,
    exactSelectList([...table.keyColumns, ...table.valueColumns]),
  )) {
    yield decodeRow(row, table);
  }
}

/**
 * Like `readRows`, but with strings instead of `RawText`, which takes a third of the time. Yields undefined for a row whose text
 * may not be exact as a string.
 */
export function* readRowsWithStrings(
  db: DatabaseSync,
  table: TableColumns,
  interval: KeyInterval,
): Generator<StoredRow | undefined> {
  for (const cells of selectInKeyOrder(db, table, interval, stringSelectList(table))) {
    yield decodeStringRow(cells, table);
  }
}

/** All columns, and then the size of their texts in bytes. */
function stringSelectList(table: TableColumns): string {
  const names = [...table.keyColumns, ...table.valueColumns].map(({ name }) => quoteIdentifier(name));
  const textBytes = names.map((name) => `iif(typeof(${name}) = 'text', octet_length(${name}), 0)`);
  return [...names, textBytes.join(' + ')].join(', ');
}

/** Decodes a row with that select list. Returns undefined if a text may not be exact. */
function decodeStringRow(cells: SqlValue[], { keyColumns }: TableColumns): StoredRow | undefined {
  const expectedTextBytes = Number(cells.pop());
  return areStringsExact(cells, expectedTextBytes)
    ? { key: cells.slice(0, keyColumns.length), values: cells.slice(keyColumns.length) }
    : undefined;
}

/** Whether all strings were read unaltered. A NUL would shorten a string, and invalid UTF-8 would become U+FFFD. */
function areStringsExact(values: readonly SqlValue[], textBytes: number): boolean {
  let bytes = 0;
  for (const value of values) {
    if (typeof value === 'string') {
      bytes += value.includes('\ufffd') ? Number.NaN : Buffer.byteLength(value);
    }
  }
  return bytes === textBytes;
}
