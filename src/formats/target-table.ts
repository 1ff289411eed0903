import type { CellValue } from './cell-values.ts';
import { type Affinity, affinityOf, quoteIdentifier, quoteString } from './sqlite-rules.ts';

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

/** Runs statements in their order, and rejects with the first error: CONSTRAINT_VIOLATION if SQLite refuses a row. Later ones may still run. */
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
  /** The expression that a new row gets if it does not set the column; undefined for NULL. */
  readonly defaultSql: string | undefined;
  readonly isGenerated: boolean;
}

/** The columns of a primary key or unique index, each with the collation that decides what is equal. */
export type UniqueKey = readonly { readonly name: string; readonly collation: string }[];

/** The table into which a file is imported. */
export interface TargetTable {
  readonly name: string;
  /** `table`, `view` or `virtual`. */
  readonly kind: string;
  /** None if the table does not exist yet. */
  readonly columns: readonly TargetColumn[];
  /** The primary key comes first. Indexes of expressions, or of some rows only, are left out. */
  readonly keys: readonly UniqueKey[];
  /** Its INTEGER PRIMARY KEY, whose values SQLite chooses for rows without one. */
  readonly rowid: { readonly column: string; readonly largest: bigint } | undefined;
  /** Whether its definition may say ON CONFLICT. */
  readonly hasConflictClause: boolean;
  /** Whether it has a foreign key to its own rows. */
  readonly refersToItself: boolean;
}

const columnsSql = `SELECT name, type, "notnull", dflt_value, hidden, pk,
  (SELECT strict FROM pragma_table_list(?1)) FROM pragma_table_xinfo(?1) WHERE hidden <> 1`;

const keysSql = `SELECT list.name, part.name, part.coll, list.origin
  FROM pragma_index_list(?1) AS list, pragma_index_xinfo(list.name) AS part
  WHERE list."unique" AND NOT list.partial AND part.key ORDER BY list.origin <> 'pk', list.seq DESC, part.seqno`;

const selfReferencesSql = 'SELECT 1 FROM pragma_foreign_key_list(?1) WHERE "table" = ?1 COLLATE NOCASE';

const kindSql = `SELECT list.type, (SELECT sql LIKE '%ON%CONFLICT%' FROM sqlite_schema WHERE name = list.name AND type = 'table')
  FROM pragma_table_list(?1) AS list`;

/** Reads what an import must know about a table. */
export async function describeTarget(name: string, run: RunStatements): Promise<TargetTable> {
  const queries = [columnsSql, keysSql, selfReferencesSql, kindSql];
  const results = await run(queries.map((sql) => ({ sql, parameters: [name] })));
  const [columnRows = [], keyRows = [], selfReferences = [], kindRows = []] = results.map(({ rows }) => rows);
  const [kind = 'table', hasConflictClause] = kindRows[0] ?? [];
  const isSet = (value: CellValue | undefined) => Number(value) > 0;
  const columns = columnRows.map(([column, type, notNull, declaredDefault, hidden, _key, isStrict]) => ({
    name: String(column),
    type: String(type),
    affinity: affinityOf(String(type), isSet(isStrict)),
    isRequired: isSet(notNull),
    defaultSql: typeof declaredDefault === 'string' ? defaultSqlOf(declaredDefault) : undefined,
    isGenerated: isSet(hidden),
  }));
  const indexes = [...Map.groupBy(keyRows, ([index]) => index).values()]
    .filter((parts) => parts.every(([, column]) => column !== null))
    .map((parts) => parts.map(([, column, collation]) => ({ name: String(column), collation: String(collation) })));
  // An INTEGER PRIMARY KEY is the rowid, so it has no index.
  const hasKeyIndex = keyRows.some(([, , , origin]) => origin === 'pk');
  const rowidColumn = hasKeyIndex || kind !== 'table' ? undefined : columnRows.find((row) => isSet(row[5]))?.[0];
  const rowid = rowidColumn === undefined ? undefined : await describeRowid(name, String(rowidColumn), run);
  return {
    name,
    kind: String(kind),
    columns,
    keys: rowid === undefined ? indexes : [[{ name: rowid.column, collation: 'BINARY' }], ...indexes],
    rowid,
    hasConflictClause: isSet(hasConflictClause),
    refersToItself: selfReferences.length > 0,
  };
}

/** SQLite takes a name after DEFAULT for a text. An expression comes without its brackets, and may end with a comment. */
function defaultSqlOf(declared: string): string {
  const [first = ''] = declared;
  if (/^(?:"(?:[^"]|"")*"|`(?:[^`]|``)*`|\[[^\]]*\])$/.test(declared)) {
    const name = declared.slice(1, -1);
    return quoteString(first === '[' ? name : name.replaceAll(first + first, first));
  }
  const isName = /^[a-z_\P{ASCII}][\w$\P{ASCII}]*$/iu.test(declared);
  const isKeyword = /^(?:NULL|TRUE|FALSE|CURRENT_(?:DATE|TIME|TIMESTAMP))$/i.test(declared);
  return isName && !isKeyword ? quoteString(declared) : `(${declared}\n)`;
}

async function describeRowid(table: string, column: string, run: RunStatements): Promise<TargetTable['rowid']> {
  const sql = `SELECT coalesce(max(${quoteIdentifier(column)}), 0) FROM ${quoteIdentifier(table)}`;
  const [result] = await run([{ sql, parameters: [] }]);
  return { column, largest: BigInt(String(result?.rows[0]?.[0])) };
}
