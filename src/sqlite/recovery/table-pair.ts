/**
 * Matches a table of the live database with its version in a restored copy: the columns that both have, and the key that identifies a row
 * on both sides.
 */
import type { DatabaseSync } from 'node:sqlite';
import { foldCase, quoteIdentifier } from '../../sql-text/interface.ts';
import { defaultExpression } from '../tables/schema-statements.ts';
import {
  type ColumnShape,
  changesChildren,
  columnNames,
  type ForeignKeyShape,
  type TableShape,
} from '../tables/table-shape.ts';
import { mentionedNames, type UniqueIndex, uniqueIndexes } from '../tables/unique-indexes.ts';

/** A column that both sides store. */
export interface PairedColumn {
  readonly name: string;
  /** The quoted name. */
  readonly sql: string;
  /** The value of its DEFAULT, in SQL. */
  readonly defaultSql: string;
  readonly isNullable: boolean;
  /** SQL for a value that no row of the live table has. */
  readonly freshValue: string;
  /** The same value has the same type on both sides. */
  readonly hasSameAffinity: boolean;
}

/** A unique index of the live table. */
export interface PairedIndex extends UniqueIndex {
  /** The quoted names of the stored columns that its entries may depend on. */
  readonly sourceColumns: readonly string[];
  /** Whether it has an expression or a generated column. */
  readonly isComputed: boolean;
}

/** What happens to children when their parent is deleted. */
export interface ChildRule {
  /** In lower case. */
  readonly parent: string;
  readonly columns: readonly string[];
  /** Empty for the primary key. */
  readonly parentColumns: readonly string[];
  /** What happens when the parent is deleted: `CASCADE`, `SET NULL` … */
  readonly onDelete: string;
  /** Whether a new key of the parent changes these columns. */
  readonly changesOnParentUpdate: boolean;
}

/** A table in the live database and in its restored copy. Most names are quoted for SQL; `name`, `keyNames` and `droppedColumns` are plain. */
export interface TablePair {
  readonly name: string;
  /** Where the live rows are: an empty TEMP table if the table was dropped. */
  readonly live: string;
  readonly copy: string;
  readonly isDropped: boolean;
  /** The columns that identify a row, which can have different names on both sides: `rowid` and an alias of it. */
  readonly liveKey: readonly string[];
  readonly copyKey: readonly string[];
  /** The columns by which the log identifies a row on each side. */
  readonly logKey: Readonly<Record<'live' | 'copy', readonly string[]>>;
  /** The other columns, in the order of the log. */
  readonly logValues: Readonly<Record<'live' | 'copy', readonly string[]>>;
  /** Names of the live key, for people. */
  readonly keyNames: readonly string[];
  readonly primaryKey: readonly string[];
  readonly uniqueIndexes: readonly PairedIndex[];
  /** All columns of the copy in lower case, including generated ones. */
  readonly copyColumns: ReadonlySet<string>;
  /** The stored columns that each generated column of the live table may depend on, by its name in lower case. */
  readonly generatedColumns: ReadonlyMap<string, readonly string[]>;
  readonly columns: readonly PairedColumn[];
  /** Name of the rowid if it is not a column. Restored rows get it back, because other tables can refer to it. */
  readonly rowid: string | undefined;
  /** Columns that the live table no longer has. */
  readonly droppedColumns: readonly string[];
  readonly autoincrement: boolean;
  readonly foreignKeys: readonly ChildRule[];
}

/** Schema under which the copy is attached. */
export const copySchema = '_quorate_copy';

/** The aliases of the live row and of the copy's row in SQL conditions. */
export const liveRowAlias = '_quorate_live';
export const copyRowAlias = '_quorate_old';

/** Pairs both versions of a table. Returns undefined if nothing identifies a row on both sides, because the primary key was replaced. */
export function pairTables(db: DatabaseSync, live: TableShape | undefined, copy: TableShape): TablePair | undefined {
  if (live === undefined) {
    db.exec(copy.sql.replace(/^CREATE TABLE/, 'CREATE TEMP TABLE'));
  }
  const liveShape = live ?? copy;
  const qualifiedNames = {
    live: `${live === undefined ? 'temp' : 'main'}.${quoteIdentifier(liveShape.name)}`,
    copy: `${copySchema}.${quoteIdentifier(copy.name)}`,
  };
  const keys = keysOf(db, qualifiedNames, liveShape, copy);
  if (keys === undefined) {
    return undefined;
  }
  const location = { schema: live === undefined ? 'temp' : 'main', table: liveShape.name };
  const copyColumns = new Map(storedColumns(copy).map((column) => [foldCase(column.name), column]));
  const columns = pairColumns(db, location, storedColumns(liveShape), copyColumns);
  const names = new Set(columns.map(({ sql }) => sql));
  const liveNames = new Set(storedColumns(liveShape).map(({ name }) => foldCase(name)));
  return {
    name: liveShape.name,
    ...qualifiedNames,
    ...keys,
    logKey: { live: logKeyOf(liveShape), copy: logKeyOf(copy) },
    logValues: { live: logValuesOf(liveShape), copy: logValuesOf(copy) },
    isDropped: live === undefined,
    primaryKey: liveShape.primaryKey.map(quoteIdentifier),
    uniqueIndexes: live === undefined ? [] : pairedIndexes(db, live),
    copyColumns: copyColumnsOf(db, copy),
    generatedColumns: live === undefined ? new Map() : generatedColumnsOf(db, live),
    columns,
    rowid: hiddenRowid(liveShape) === hiddenRowid(copy) ? hiddenRowid(liveShape) : undefined,
    droppedColumns: [...copyColumns].flatMap(([folded, { name }]) => (liveNames.has(folded) ? [] : [name])),
    autoincrement: liveShape.autoincrement,
    foreignKeys: liveShape.foreignKeys.map(childRuleOf).filter((rule) => rule.columns.every((name) => names.has(name))),
  };
}

function pairedIndexes(db: DatabaseSync, table: TableShape): PairedIndex[] {
  return uniqueIndexes(db, table).map((index) => ({
    ...index,
    sourceColumns: sourceColumnsOf(table, index.columns.map(({ expression }) => expression).join(', ')),
    isComputed: index.columns.some(({ name }) => !isStored(table, name)),
  }));
}

function copyColumnsOf(db: DatabaseSync, table: TableShape): Set<string> {
  const rows = db.prepare('SELECT name FROM pragma_table_xinfo(?, ?)').all(table.name, copySchema);
  return new Set(rows.map(({ name }) => foldCase(quoteIdentifier(String(name)))));
}

function generatedColumnsOf(db: DatabaseSync, table: TableShape): Map<string, string[]> {
  const names = columnNames(db, table).filter((name) => !isStored(table, name));
  return new Map(names.map(quoteIdentifier).map((name) => [foldCase(name), sourceColumnsOf(table, name)]));
}

function sourceColumnsOf(table: TableShape, expression: string): string[] {
  const mentioned = mentionedNames(table, expression);
  return storedColumns(table).flatMap(({ name }) => (mentioned.has(foldCase(name)) ? [quoteIdentifier(name)] : []));
}

function isStored(table: TableShape, column: string | null): boolean {
  return storedColumns(table).some(({ name }) => name === column);
}

interface TableLocation {
  readonly schema: string;
  readonly table: string;
}

function pairColumns(
  db: DatabaseSync,
  { table, schema }: TableLocation,
  liveColumns: readonly ColumnShape[],
  copyColumns: ReadonlyMap<string, ColumnShape>,
): PairedColumn[] {
  const select =
    'SELECT name, "notnull" = 0 AND pk = 0 AS nullable, dflt_value AS initial FROM pragma_table_xinfo(?, ?)';
  const details = new Map(
    db
      .prepare(select)
      .all(table, schema)
      .map((row) => [row['name'], row]),
  );
  return liveColumns.flatMap((column) => {
    const copyColumn = copyColumns.get(foldCase(column.name));
    const { nullable, initial } = details.get(column.name) ?? {};
    const paired = {
      name: column.name,
      sql: quoteIdentifier(column.name),
      defaultSql: defaultExpression((initial as string | null) ?? 'NULL'),
      isNullable: Number(nullable) === 1,
      freshValue: freshValue(column),
      hasSameAffinity: copyColumn?.affinity === column.affinity,
    };
    return copyColumn === undefined ? [] : [paired];
  });
}

/** Whether a row of the live table and one of the copy have the same key. */
export function sameKeySql({ liveKey, copyKey }: TablePair): string {
  return columnsEqualSql(liveRowAlias, liveKey, copyRowAlias, copyKey);
}

/** Condition that columns of two rows are equal, which are given by their aliases. */
export function columnsEqualSql(
  leftAlias: string,
  names: readonly string[],
  rightAlias: string,
  rightNames: readonly string[],
): string {
  return names.map((name, i) => `${leftAlias}.${name} = ${rightAlias}.${rightNames[i]}`).join(' AND ');
}

/**
 * Condition that the key in a TEMP table is that of a row. The columns there have no type; without `+`, SQLite would convert their values,
 * and read the whole table for each row.
 */
export function keyMatchesSql(table: string, names: readonly string[], row: string, key: readonly string[]): string {
  return names.map((name, i) => `${table}.${name} = +${row}.${key[i]}`).join(' AND ');
}

/** Stored columns without a hidden rowid. */
function storedColumns(table: TableShape): readonly ColumnShape[] {
  return hiddenRowid(table) === undefined ? [...table.keyColumns, ...table.valueColumns] : table.valueColumns;
}

function hiddenRowid({ keyedByPrimaryKey, keyColumns: [key], primaryKey }: TableShape): string | undefined {
  return keyedByPrimaryKey || key === undefined || primaryKey.includes(key.name) ? undefined : key.name;
}

/** The primary key; the rowid if there is none, or if it can be NULL. */
function keysOf(
  db: DatabaseSync,
  qualifiedNames: Pick<TablePair, 'live' | 'copy'>,
  live: TableShape,
  copy: TableShape,
): Pick<TablePair, 'liveKey' | 'copyKey' | 'keyNames'> | undefined {
  const [names = [], copyNames = []] = [live, copy].map(({ primaryKey }) => primaryKey.map(quoteIdentifier));
  const isSame = names.length > 0 && foldCase(names.join()) === foldCase(copyNames.join());
  const isNull = names.map((name) => `${name} IS NULL`).join(' OR ');
  const hasNull = (table: string) => db.prepare(`SELECT 1 FROM ${table} WHERE ${isNull} LIMIT 1`).get() !== undefined;
  if (isSame && !hasNull(qualifiedNames.live) && !hasNull(qualifiedNames.copy)) {
    return { liveKey: names, copyKey: copyNames, keyNames: live.primaryKey };
  }
  if (live.keyedByPrimaryKey || copy.keyedByPrimaryKey) {
    return undefined;
  }
  return { liveKey: logKeyOf(live), copyKey: logKeyOf(copy), keyNames: live.keyColumns.map(({ name }) => name) };
}

function logKeyOf({ keyColumns }: TableShape): string[] {
  return keyColumns.map(({ name }) => quoteIdentifier(name));
}

function logValuesOf({ valueColumns }: TableShape): string[] {
  return valueColumns.map(({ name }) => quoteIdentifier(name));
}

function freshValue({ affinity }: ColumnShape): string {
  return affinity === 'TEXT' ? 'hex(randomblob(16))' : affinity === 'BLOB' ? 'randomblob(16)' : 'random()';
}

function childRuleOf({ parent, columns, parentColumns, onDelete, onUpdate }: ForeignKeyShape): ChildRule {
  return {
    parent: foldCase(parent),
    columns: columns.map(quoteIdentifier),
    parentColumns: parentColumns.map(quoteIdentifier),
    onDelete: onDelete,
    changesOnParentUpdate: changesChildren(onUpdate),
  };
}
