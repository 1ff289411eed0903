/**
 * The shape of a table is what a primary needs to capture its changed rows for the log, and a replica to apply them: the key that
 * identifies its rows, its stored columns, and its constraints. This file derives it from the CREATE statement and SQLite's pragmas.
 */
import type { DatabaseSync } from 'node:sqlite';
import { QuorateError } from '../../errors/interface.ts';
import { type Affinity, affinityOf } from '../../formats/interface.ts';
import { BoundedCache } from '../../runtime/interface.ts';
import { foldCase, quoteIdentifier, rowidNames, tokenize } from '../../sql-text/interface.ts';

export interface ColumnShape {
  readonly name: string;
  readonly affinity: Affinity;
  /** It usually contains text, so the capture trigger also passes the length in bytes. */
  readonly textual: boolean;
  /** Its values keep their type, so 1 and 1.0 differ (no affinity). */
  readonly untyped: boolean;
  /** It belongs to the primary key. Among the value columns, that occurs in tables with a hidden rowid. */
  readonly inPrimaryKey?: boolean;
  /** In a table with a hidden rowid, the collation that its primary key has for the column. Only a comparison with it uses that index. */
  readonly keyCollation?: string;
}

type TableKind = 'ordinary' | 'shadow' | 'virtual';

/** The properties of a table that follow from the keywords in its CREATE statement. */
interface KeywordTraits {
  readonly autoincrement: boolean;
  /** A unique constraint of the table has ON CONFLICT REPLACE. */
  readonly replacesOnConflict: boolean;
  /** A constraint of the table has ON CONFLICT FAIL. */
  readonly failsOnConflict: boolean;
  /** A constraint of the table has ON CONFLICT IGNORE or ROLLBACK. */
  readonly ignoresOrRollsBackOnConflict: boolean;
  /** A foreign key of the table is only checked at commit. */
  readonly hasDeferredForeignKeys: boolean;
}

/** Properties of a table in the main schema that capture and apply need. */
export interface TableShape extends KeywordTraits {
  /** Identifies this version of the table within one `TableCatalogue`. */
  readonly number: number;
  readonly name: string;
  /** The name in lower case, by which other tables and triggers may refer to it. */
  readonly foldedName: string;
  readonly kind: TableKind;
  /** The CREATE statement in the schema. */
  readonly sql: string;
  /** Rows are identified by the primary key's values; otherwise by the rowid, through the one key column. */
  readonly keyedByPrimaryKey: boolean;
  readonly keyColumns: readonly ColumnShape[];
  /** All stored columns outside the key; without generated columns. */
  readonly valueColumns: readonly ColumnShape[];
  /** Names of the primary key columns, even if they do not identify the rows. */
  readonly primaryKey: readonly string[];
  readonly foreignKeys: readonly ForeignKeyShape[];
}

/** A foreign key as its child table declares it. */
export interface ForeignKeyShape {
  readonly parent: string;
  readonly columns: readonly string[];
  /** Empty if it refers to the parent's primary key. */
  readonly parentColumns: readonly string[];
  /** What happens to the child when the parent is deleted, or gets a new key: `CASCADE`, `SET NULL` … */
  readonly onDelete: string;
  readonly onUpdate: string;
  /** Whether `onDelete` or `onUpdate` changes the child, instead of refusing the change of the parent. */
  readonly hasChildChangingAction: boolean;
}

/** A table as the schema declares it. */
export interface TableDeclaration {
  readonly name: string;
  readonly kind: TableKind;
  readonly sql: string;
}

interface ColumnRow {
  readonly name: string;
  readonly type: string;
  readonly pk: number;
  readonly hidden: number;
}

function columnShape(row: ColumnRow, { strict }: { readonly strict: boolean }): ColumnShape {
  const affinity = affinityOf(row.type, strict);
  const strictBlob = strict && row.type.toUpperCase() === 'BLOB';
  return {
    name: row.name,
    affinity,
    textual: affinity === 'TEXT' || (affinity === 'BLOB' && !strictBlob),
    untyped: affinity === 'BLOB',
    inPrimaryKey: row.pk > 0,
  };
}

/** A name of the rowid that is not used by a column. */
function freeRowidName(declaration: TableDeclaration, columns: readonly ColumnRow[]): string {
  const taken = new Set(columns.map((column) => column.name.toLowerCase()));
  const free = rowidNames.find((name) => !taken.has(name));
  if (free === undefined) {
    throw new QuorateError(
      'UNSUPPORTED_STATEMENT',
      `cannot identify the rows of table ${declaration.name}: it has columns named rowid, _rowid_ and oid`,
      { hint: 'Rename one of these columns, or declare an INTEGER PRIMARY KEY.', details: { table: declaration.name } },
    );
  }
  return free;
}

/** The column that is an alias of the rowid (INTEGER PRIMARY KEY without a separate index). */
function rowidColumn(db: DatabaseSync, name: string, keys: readonly ColumnRow[]): ColumnRow | undefined {
  const [onlyKey] = keys;
  if (keys.length !== 1 || onlyKey === undefined || onlyKey.type.toUpperCase() !== 'INTEGER') {
    return undefined;
  }
  const index = db.prepare("SELECT 1 FROM pragma_index_list(?, 'main') WHERE origin = 'pk'").get(name);
  return index === undefined ? onlyKey : undefined;
}

/** The options after the column list. */
function tableOptions(sql: string): { readonly strict: boolean; readonly withoutRowid: boolean } {
  const tokens = tokenize(sql);
  const options = tokens.slice(tokens.findLastIndex((token) => token.text === ')') + 1).map((token) => token.text);
  return { strict: options.includes('STRICT'), withoutRowid: options.includes('ROWID') };
}

function traitsFromKeywords(sql: string): KeywordTraits {
  const words = tokenize(sql).flatMap((token) => (token.kind === 'word' ? [token.text] : []));
  const afterConflict = (word: string) => words.some((text, i) => text === word && words[i - 1] === 'CONFLICT');
  return {
    autoincrement: words.includes('AUTOINCREMENT'),
    // NOT NULL ON CONFLICT REPLACE stores the default and replaces no row.
    replacesOnConflict: words.some(
      (text, i) => text === 'REPLACE' && words[i - 1] === 'CONFLICT' && words[i - 3] !== 'NULL',
    ),
    failsOnConflict: afterConflict('FAIL'),
    ignoresOrRollsBackOnConflict: afterConflict('IGNORE') || afterConflict('ROLLBACK'),
    hasDeferredForeignKeys: words.some((text, i) => text === 'DEFERRED' && words[i - 1] === 'INITIALLY'),
  };
}

/** Whether an action of a foreign key changes children, instead of refusing the change of their parent. */
export function changesChildren(action: string): boolean {
  return action !== 'NO ACTION' && action !== 'RESTRICT';
}

function readColumns(db: DatabaseSync, table: string): ColumnRow[] {
  const select = "SELECT name, type, pk, hidden FROM pragma_table_xinfo(?, 'main')";
  return db.prepare(select, { readBigInts: false }).all(table) as unknown as ColumnRow[];
}

function readForeignKeys(db: DatabaseSync, table: string): ForeignKeyShape[] {
  const select = `SELECT id, "table" AS parent, "from" AS child, "to", on_update, on_delete
    FROM pragma_foreign_key_list(?, 'main') ORDER BY id, seq`;
  return [...Map.groupBy(db.prepare(select).all(table), (row) => row.id).values()].map((group) => {
    const onDelete = String(group[0]?.on_delete);
    const onUpdate = String(group[0]?.on_update);
    return {
      parent: group[0]?.parent as string,
      columns: group.map((row) => row.child as string),
      parentColumns: group.flatMap((row) => (row.to === null ? [] : [row.to as string])),
      onDelete,
      onUpdate,
      hasChildChangingAction: changesChildren(onDelete) || changesChildren(onUpdate),
    };
  });
}

const maxCachedShapes = 1000;

/** A cache of shapes by their declarations, because a failover opens the same database several times. The oldest entry is evicted first. */
const shapeCache = new BoundedCache<string, TableShape>(maxCachedShapes);

/** Longer declarations are read each time, so that clients cannot fill the memory with them. */
const maxCacheKeyLength = 4096;

/** Returns the shape of a table. @throws QuorateError UNSUPPORTED_STATEMENT if its rows cannot be identified */
export function readTableShape(db: DatabaseSync, declaration: TableDeclaration, number: number): TableShape {
  const key = JSON.stringify([declaration.name, declaration.kind, declaration.sql]);
  const cached = shapeCache.get(key);
  if (cached !== undefined) {
    return { ...cached, number };
  }
  const shape = deriveTableShape(db, declaration, number);
  if (key.length <= maxCacheKeyLength) {
    shapeCache.set(key, shape);
  }
  return shape;
}

function deriveTableShape(db: DatabaseSync, declaration: TableDeclaration, number: number): TableShape {
  const { strict, withoutRowid } = tableOptions(declaration.sql);
  const columns = readColumns(db, declaration.name);
  const base = {
    number,
    name: declaration.name,
    foldedName: foldCase(declaration.name),
    kind: declaration.kind,
    sql: declaration.sql,
    foreignKeys: /references/i.test(declaration.sql) ? readForeignKeys(db, declaration.name) : [],
    ...traitsFromKeywords(declaration.sql),
  };
  if (declaration.kind === 'virtual') {
    return { ...base, primaryKey: [], keyedByPrimaryKey: false, keyColumns: [], valueColumns: [] };
  }
  const stored = columns.filter((column) => column.hidden === 0);
  const keys = stored.filter((column) => column.pk > 0).sort((a, b) => a.pk - b.pk);
  const primaryKey = keys.map((column) => column.name);
  const rowid = withoutRowid ? undefined : rowidColumn(db, declaration.name, keys);
  // The session extension, which captures shadow tables, identifies rows only by their primary key.
  const keyedByPrimaryKey = withoutRowid || (declaration.kind === 'shadow' && keys.length > 0 && rowid === undefined);
  if (keyedByPrimaryKey) {
    const values = stored.filter((column) => column.pk === 0);
    const keyColumns = columnShapes(keys, { strict });
    return { ...base, primaryKey, keyedByPrimaryKey, keyColumns, valueColumns: columnShapes(values, { strict }) };
  }
  const key = {
    name: rowid?.name ?? freeRowidName(declaration, columns),
    affinity: 'INTEGER',
    textual: false,
    untyped: false,
  } as const;
  const values = stored.filter((column) => column !== rowid);
  return {
    ...base,
    primaryKey,
    keyedByPrimaryKey,
    keyColumns: [key],
    valueColumns: withKeyCollations(db, declaration, columnShapes(values, { strict })),
  };
}

/** Adds the collations that the index of the primary key has for these columns. */
export function withKeyCollations(
  db: DatabaseSync,
  { name, sql }: TableDeclaration,
  columns: readonly ColumnShape[],
): ColumnShape[] {
  const select = `SELECT x.name, x.coll FROM pragma_index_list(?, 'main') l, pragma_index_xinfo(l.name, 'main') x
    WHERE l.origin = 'pk' AND x.key`;
  const rows = /collate/i.test(sql) ? db.prepare(select).all(name) : [];
  const collations = new Map(rows.map((row) => [row.name, String(row.coll)]));
  return columns.map((column) => {
    const keyCollation = collations.get(column.name);
    return keyCollation === undefined ? column : { ...column, keyCollation };
  });
}

/** What follows a value that is compared with a key column, so that the index of the key is used. */
export function collateClause({ keyCollation }: Pick<ColumnShape, 'keyCollation'> = {}): string {
  return keyCollation === undefined ? '' : ` COLLATE ${quoteIdentifier(keyCollation)}`;
}

function columnShapes(columns: readonly ColumnRow[], options: { readonly strict: boolean }): ColumnShape[] {
  return columns.map((column) => columnShape(column, options));
}

/** https://www.sqlite.org/pragma.html#pragma_table_xinfo */
const hiddenAsStoredGenerated = 3;

/** The columns that are declared `AS (…) STORED`. They are not logged: each node computes them. */
export function storedGeneratedColumns(db: DatabaseSync, { name, sql }: TableShape): ColumnShape[] {
  const generated = readColumns(db, name).filter(({ hidden }) => hidden === hiddenAsStoredGenerated);
  return columnShapes(generated, tableOptions(sql));
}

/** All columns of an ordinary table, including generated ones. */
export function columnNames(db: DatabaseSync, { name }: TableShape): string[] {
  const rows = db.prepare("SELECT name FROM pragma_table_xinfo(?, 'main')").all(name);
  return rows.map((row) => String(row.name));
}

/** Positions of the value columns of a table that its unique indexes may depend on. */
export function uniqueColumns(db: DatabaseSync, table: TableShape): ReadonlySet<number> {
  const rows = db
    .prepare(
      `SELECT x.name FROM pragma_index_list(?, 'main') l, pragma_index_xinfo(l.name, 'main') x
       WHERE l."unique" AND x.key`,
    )
    .all(table.name);
  const names = new Set(rows.map(({ name }) => name));
  const positions = [...table.valueColumns.keys()];
  const indexedPositions = positions.filter((i) => names.has(table.valueColumns[i]?.name ?? ''));
  // An index of an expression or of a generated column may depend on any column.
  const storedNames = new Set([...table.keyColumns, ...table.valueColumns].map(({ name }) => name));
  return new Set([...names].every((name) => storedNames.has(name as string)) ? indexedPositions : positions);
}
