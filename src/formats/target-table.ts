import type { CellValue } from './cell-values.ts';
import { type Affinity, affinityOf } from './sqlite-rules.ts';

/** A statement with positional parameters. */
export interface SqlStatement {
  readonly sql: string;
  readonly parameters: readonly CellValue[];
}

/** The result of a statement. */
export interface SqlResult {
  readonly rows: readonly (readonly CellValue[])[];
  readonly changes: number | bigint;
}

/** Runs statements one after the other, until one fails. It rejects with CONSTRAINT_VIOLATION if SQLite refuses a row. */
export type RunStatements = (statements: readonly SqlStatement[]) => Promise<readonly SqlResult[]>;

/** What decides how a column stores a value. */
export interface ColumnType {
  readonly name: string;
  /** As declared; may be empty. */
  readonly type: string;
  readonly affinity: Affinity;
  readonly isRequired: boolean;
}

/** A column of the table into which a file is imported. */
export interface TargetColumn extends ColumnType {
  readonly hasDefault: boolean;
  readonly isGenerated: boolean;
}

/** The columns of a primary key or unique index, each with the collation that decides what is equal. */
export type UniqueKey = readonly { readonly name: string; readonly collation: string }[];

/** The table into which a file is imported. */
export interface TargetTable {
  readonly name: string;
  /** None if the table does not exist yet. */
  readonly columns: readonly TargetColumn[];
  /** The primary key comes first. Indexes of expressions, or of some rows only, are left out. */
  readonly keys: readonly UniqueKey[];
  /** Whether it has a foreign key to its own rows. */
  readonly refersToItself: boolean;
}

const columnsSql = `SELECT name, type, "notnull", dflt_value IS NOT NULL, hidden, pk,
  (SELECT strict FROM pragma_table_list(?1)) FROM pragma_table_xinfo(?1) WHERE hidden <> 1`;

const keysSql = `SELECT list.name, part.name, part.coll, list.origin
  FROM pragma_index_list(?1) AS list, pragma_index_xinfo(list.name) AS part
  WHERE list."unique" AND NOT list.partial AND part.key ORDER BY list.origin <> 'pk', list.seq DESC, part.seqno`;

const selfReferencesSql = 'SELECT 1 FROM pragma_foreign_key_list(?1) WHERE "table" = ?1 COLLATE NOCASE';

/** Reads what an import must know about a table. */
export async function describeTarget(name: string, run: RunStatements): Promise<TargetTable> {
  const results = await run([columnsSql, keysSql, selfReferencesSql].map((sql) => ({ sql, parameters: [name] })));
  const [columnRows = [], keyRows = [], selfReferences = []] = results.map(({ rows }) => rows);
  const isSet = (value: CellValue | undefined) => Number(value) > 0;
  const columns = columnRows.map(([column, type, notNull, hasDefault, hidden, _key, isStrict]) => ({
    name: String(column),
    type: String(type),
    affinity: affinityOf(String(type), isSet(isStrict)),
    isRequired: isSet(notNull),
    hasDefault: isSet(hasDefault),
    isGenerated: isSet(hidden),
  }));
  const indexes = [...Map.groupBy(keyRows, ([index]) => index).values()]
    .filter((parts) => parts.every(([, column]) => column !== null))
    .map((parts) => parts.map(([, column, collation]) => ({ name: String(column), collation: String(collation) })));
  // An INTEGER PRIMARY KEY is the rowid, so it has no index.
  const hasKeyIndex = keyRows.some(([, , , origin]) => origin === 'pk');
  const rowid = columnRows.filter((row) => !hasKeyIndex && isSet(row[5]));
  const rowidKeys = rowid.map(([column]) => [{ name: String(column), collation: 'BINARY' }]);
  return { name, columns, keys: [...rowidKeys, ...indexes], refersToItself: selfReferences.length > 0 };
}
