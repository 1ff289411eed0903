import { withDashboardComment } from '../src/admin/interface.ts';
import { affinityOf, type ColumnType, rowidNames } from '../src/formats/interface.ts';
import { routeTo } from './hooks.ts';
import {
  plainText,
  query,
  quoted,
  runScript,
  type SqlResult,
  type SqlStatement,
  type SqlValue,
  textValue,
} from './sql.ts';

export interface ListedTable {
  readonly name: string;
  /** `table`, `view` or `virtual`. */
  readonly type: string;
}

/** What a column refers to. */
export interface Reference {
  readonly table: string;
  readonly column: string;
}

export interface Column extends ColumnType {
  readonly isKey: boolean;
  readonly isGenerated: boolean;
  readonly defaultSql: string;
  readonly reference: Reference | undefined;
}

export interface Table {
  readonly name: string;
  /** `table`, `view` or `virtual`. */
  readonly kind: string;
  readonly columns: readonly Column[];
  /** Expressions whose values find a row again; none for views, whose rows cannot be changed. */
  readonly identity: readonly string[];
}

/** A condition on the rows to show. */
export interface Filter {
  readonly column: string;
  readonly operator: keyof typeof operators;
  readonly value: string;
}

export const operators = {
  '=': 'is',
  '<>': 'is not',
  contains: 'contains',
  '<': 'is less than',
  '>': 'is more than',
  'is null': 'is NULL',
  'is not null': 'is not NULL',
} as const;

/** The address of the rows that fit. */
export function filteredRoute(database: string, table: string, filters: readonly Filter[]): string {
  return routeTo('data', database, table, ...(filters.length === 0 ? [] : [JSON.stringify(filters)]));
}

export interface Order {
  readonly column: string;
  readonly isDescending: boolean;
}

/** A row as it is shown: long values are cut. */
export interface Row {
  readonly values: readonly SqlValue[];
  /** Full lengths of the values that are cut. */
  readonly lengths: readonly (number | undefined)[];
  readonly identity: readonly SqlValue[];
}

/** Characters or bytes of a value that are shown. */
const shownLength = 200;

/** Characters or bytes of a value up to which it can be edited. */
export const editableLength = 1_000_000;

const textOf = (value: SqlValue | undefined) => (value === undefined ? '' : plainText(value));

export async function listTables(database: string): Promise<readonly ListedTable[]> {
  const { rows } = await query(
    database,
    `SELECT name, type FROM pragma_table_list WHERE schema = 'main' AND type <> 'shadow' AND name NOT LIKE 'sqlite\\_%' ESCAPE '\\'
      AND name NOT LIKE 'quorate\\_%' ESCAPE '\\' ORDER BY type = 'view', name`,
  );
  return rows.map(([name, type]) => ({ name: textOf(name), type: textOf(type) }));
}

/** @throws ServerError if there is no such table */
export async function describeTable(database: string, name: string): Promise<Table> {
  const args = [textValue(name)];
  const queries = [
    { sql: 'SELECT name, type, pk, "notnull", dflt_value, hidden FROM pragma_table_xinfo(?)', args },
    { sql: 'SELECT "from", "table", "to" FROM pragma_foreign_key_list(?)', args },
    { sql: "SELECT type, wr, strict FROM pragma_table_list WHERE schema = 'main' AND name = ?", args },
  ];
  const statements = queries.map((one) => ({ ...one, sql: withDashboardComment(one.sql) }));
  const { results, error } = await runScript(database, statements);
  if (error !== undefined) {
    throw error;
  }
  const [info, keys, kind] = results as [SqlResult, SqlResult, SqlResult];
  const references = new Map(
    keys.rows.map(([from, table, to]) => [textOf(from), { table: textOf(table), column: textOf(to) }]),
  );
  const [type = 'table', withoutRowid, strict] = (kind.rows[0] ?? []).map(textOf);
  const columns = info.rows
    // Hidden columns of virtual tables.
    .filter((row) => textOf(row[5]) !== '1')
    .map((row): Column => {
      const [column = '', declared = '', key, required, defaultSql = '', hidden] = row.map(textOf);
      return {
        name: column,
        type: declared,
        affinity: affinityOf(declared, strict === '1'),
        defaultSql,
        reference: references.get(column),
        isKey: key !== '0',
        isRequired: required === '1',
        isGenerated: hidden !== '0',
      };
    });
  return { name, kind: type, columns, identity: type === 'view' ? [] : identityOf(columns, withoutRowid === '1') };
}

/** Every table has an integer for each row, unless it is declared WITHOUT ROWID. Columns can hide its names. */
function identityOf(columns: readonly Column[], withoutRowid: boolean): readonly string[] {
  const names = new Set(columns.map(({ name }) => name.toLowerCase()));
  const rowid = rowidNames.find((name) => !names.has(name));
  return withoutRowid || rowid === undefined
    ? columns.filter(({ isKey }) => isKey).map(({ name }) => quoted(name))
    : [rowid];
}

function conditionOf({ column, operator, value }: Filter): SqlStatement {
  const name = quoted(column);
  switch (operator) {
    case 'is null':
    case 'is not null':
      return { sql: `${name} ${operator.toUpperCase()}` };
    case 'contains':
      return { sql: `instr(lower(${name}), lower(?)) > 0`, args: [textValue(value)] };
    default:
      return { sql: `${name} ${operator} ?`, args: [textValue(value)] };
  }
}

function whereOf(filters: readonly Filter[]): Required<SqlStatement> {
  const conditions = filters.map(conditionOf);
  return {
    sql: conditions.length === 0 ? '' : ` WHERE ${conditions.map(({ sql }) => sql).join(' AND ')}`,
    args: conditions.flatMap(({ args = [] }) => args),
  };
}

export async function countRows(database: string, table: Table, filters: readonly Filter[]): Promise<number> {
  const { sql, args } = whereOf(filters);
  const { rows } = await query(database, `SELECT count(*) FROM ${quoted(table.name)}${sql}`, args);
  return Number(textOf(rows[0]?.[0]));
}

export interface RowRange {
  readonly filters: readonly Filter[];
  readonly order: Order | undefined;
  readonly offset: number;
  readonly limit: number;
}

/** Reads some rows, without the rest of long values. */
export async function readRows(
  database: string,
  { name, columns, identity }: Table,
  { filters, order, offset, limit }: RowRange,
): Promise<readonly Row[]> {
  const where = whereOf(filters);
  const isLong = (column: string) => `typeof(${column}) IN ('text', 'blob') AND length(${column}) > ${shownLength}`;
  const selected = columns.flatMap((one) => {
    const column = quoted(one.name);
    return [
      `CASE WHEN ${isLong(column)} THEN substr(${column}, 1, ${shownLength}) ELSE ${column} END`,
      `CASE WHEN ${isLong(column)} THEN length(${column}) END`,
    ];
  });
  const sorted =
    order === undefined ? identity : [`${quoted(order.column)}${order.isDescending ? ' DESC' : ''}`, ...identity];
  const orderBy = sorted.length === 0 ? '' : ` ORDER BY ${sorted.join(', ')}`;
  const sql = `SELECT ${[...selected, ...identity].join(', ')} FROM ${quoted(name)}${where.sql}${orderBy} LIMIT ${limit} OFFSET ${offset}`;
  const { rows } = await query(database, sql, where.args);
  return rows.map((row) => ({
    values: columns.map((_, index) => row[2 * index] as SqlValue),
    lengths: columns.map((_, index) => {
      const length = row[2 * index + 1];
      return length?.type === 'integer' ? Number(length.value) : undefined;
    }),
    identity: row.slice(2 * columns.length),
  }));
}

function isRow({ identity }: Table, row: Row): Required<SqlStatement> {
  return { sql: identity.map((expression) => `${expression} = ?`).join(' AND '), args: row.identity };
}

/** Reads a row with its long values; undefined if it no longer exists. */
export async function readWhole(database: string, table: Table, row: Row): Promise<readonly SqlValue[] | undefined> {
  const { sql, args } = isRow(table, row);
  const selected = table.columns.map(({ name }) => {
    const column = quoted(name);
    // substr() returns NULL for an empty blob, and ends a text at a NUL character.
    return `CASE WHEN length(${column}) > ${editableLength} THEN substr(${column}, 1, ${editableLength}) ELSE ${column} END`;
  });
  const { rows } = await query(database, `SELECT ${selected.join(', ')} FROM ${quoted(table.name)} WHERE ${sql}`, args);
  return rows[0];
}

/** New values by column. */
export type Changes = ReadonlyMap<string, SqlValue>;

/** Changes a row, unless somebody has changed the same values since it was read. */
export function updateOf(
  table: Table,
  row: Row,
  before: readonly SqlValue[],
  changes: Changes,
): Required<SqlStatement> {
  const same = isRow(table, row);
  const names = [...changes.keys()];
  const old = names.map((name) => before[table.columns.findIndex((column) => column.name === name)] as SqlValue);
  return {
    sql: `UPDATE ${quoted(table.name)} SET ${names.map((name) => `${quoted(name)} = ?`).join(', ')} WHERE ${[same.sql, ...names.map((name) => `${quoted(name)} IS ?`)].join(' AND ')}`,
    args: [...changes.values(), ...same.args, ...old],
  };
}

/** Columns without a value get their default. */
export function insertOf({ name }: Table, values: Changes): Required<SqlStatement> {
  const columns = [...values.keys()].map(quoted).join(', ');
  const places = [...values].map(() => '?').join(', ');
  const rest = values.size === 0 ? 'DEFAULT VALUES' : `(${columns}) VALUES (${places})`;
  return { sql: `INSERT INTO ${quoted(name)} ${rest}`, args: [...values.values()] };
}

export function deleteOf(table: Table, row: Row): Required<SqlStatement> {
  const { sql, args } = isRow(table, row);
  return { sql: `DELETE FROM ${quoted(table.name)} WHERE ${sql}`, args };
}

interface NextRows {
  /** Where the rows before have ended: the values of `identity`. */
  readonly after: readonly SqlValue[] | undefined;
  /** The same for views, whose rows have no identity. */
  readonly offset: number;
  readonly limit: number;
}

/** The next rows in the order of their identity, whose values follow those of the columns. */
export function nextRows(
  { name, columns, identity }: Table,
  filters: readonly Filter[],
  { after, offset, limit }: NextRows,
): SqlStatement {
  const where = whereOf(filters);
  const hasIdentity = identity.length > 0;
  const place =
    after === undefined || !hasIdentity
      ? ''
      : `${where.sql === '' ? ' WHERE' : ' AND'} (${identity.join(', ')}) > (${identity.map(() => '?').join(', ')})`;
  const order = hasIdentity ? ` ORDER BY ${identity.join(', ')}` : '';
  const selected = [...columns.map((one) => quoted(one.name)), ...identity].join(', ');
  return {
    sql: `SELECT ${selected} FROM ${quoted(name)}${where.sql}${place}${order} LIMIT ${limit}${hasIdentity ? '' : ` OFFSET ${offset}`}`,
    args: [...where.args, ...(place === '' ? [] : (after ?? []))],
  };
}
