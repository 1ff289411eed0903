/**
 * A vector index is stored as a partial index that never has an entry, and that needs only functions of SQLite. So any program can read
 * and write the file. A comment keeps the metric, and the condition refuses vectors that do not fit the column:
 *
 *   CREATE INDEX i ON t (v ‹comment›) WHERE CASE WHEN (the user's condition) IS NOT TRUE … THEN 0 WHEN ‹v does not fit› THEN ‹error› END
 */
import type { DatabaseSync } from 'node:sqlite';
import {
  foldCase,
  identifierOf,
  quoteIdentifier,
  rowidNames,
  type Token,
  tokenize,
  topLevelTokenIndexes,
} from '../../sql-text/interface.ts';
import { sqlError } from '../driver/sqlite-errors.ts';
import type { Metric } from './distances.ts';
import { blobSize, type ElementType, elementTypes, maxDimensions, unsupportedTypeError } from './vector-format.ts';

const marker = /\/\* libsql_vector_idx metric=(cos|l2) \*\//;

/** The other parameters tune an approximate index, and have no effect. */
const parameterPattern =
  /^(metric=(cos|cosine|l2)|(type|max_neighbors|compress_neighbors|alpha|search_l|insert_l)=[\w.]+)$/i;

const rowOptions = { returnArrays: false, readBigInts: false } as const;

export interface VectorColumn {
  readonly type: ElementType;
  readonly dimensions: number;
  /** The SQL of the key of its table. */
  readonly key: string;
}

/** The table, the column and the condition are SQL. */
export interface VectorIndex extends VectorColumn {
  readonly table: string;
  readonly column: string;
  readonly condition: string;
  readonly metric: Metric;
}

export function isVectorIndex(sql: string): boolean {
  return marker.test(sql);
}

/** Whether a statement creates an index in libSQL's form. */
function isLibsqlIndex(tokens: readonly Token[]): boolean {
  const isIndex = tokens[0]?.text === 'CREATE' && tokens.slice(1, 3).some(({ text }) => text === 'INDEX');
  return isIndex && tokens.some(({ text }, at) => text === 'LIBSQL_VECTOR_IDX' && tokens[at + 1]?.text === '(');
}

/** Returns other statements unchanged. @throws QuorateError SQL_ERROR, UNSUPPORTED_STATEMENT */
export function withPlainVectorIndex(db: DatabaseSync, sql: string, tokens: readonly Token[]): string {
  if (!isLibsqlIndex(tokens)) {
    return sql;
  }
  const open = tokens.findIndex(({ text }) => text === '(');
  const close = tokens.findIndex(({ text }) => text === ')');
  const [table, bracket, call, , columnToken, ...rest] = tokens.slice(open - 1, close);
  const [outerClose, where, ...conditionTokens] = tokens.slice(close + 1).filter(({ text }) => text !== ';');
  if (call?.text !== 'LIBSQL_VECTOR_IDX' || outerClose?.text !== ')' || (where?.text ?? 'WHERE') !== 'WHERE') {
    throw sqlError('vector index: must contain exactly one column wrapped into the libsql_vector_idx function');
  }
  if (columnToken === undefined || (rest[0]?.text ?? ',') !== ',') {
    throw sqlError('vector index: libsql_vector_idx first argument must be a column token');
  }
  if (tokens[1]?.text === 'UNIQUE') {
    throw sqlError('vector index: cannot be unique');
  }
  const metric = metricOf(rest.filter(({ text }) => text !== ',').map((token) => identifierOf(sql, token)));
  const name = identifierOf(sql, columnToken);
  const column = readVectorColumn(db, identifierOf(sql, table as Token), name);
  // In backquotes, a missing column is an error rather than a string.
  const quoted = `\`${name.replaceAll('`', '``')}\``;
  const head = `${sql.slice(0, bracket?.end)}${quoted} /* libsql_vector_idx metric=${metric} */)`;
  const condition = where === undefined ? '1' : sql.slice(where.end, conditionTokens.at(-1)?.end).trim();
  return column === undefined ? head : `${head} WHERE ${checkSql(quoted, condition, column)}`;
}

function metricOf(parameters: readonly string[]): Metric {
  const invalid = parameters.find((parameter) => !parameterPattern.test(parameter));
  if (invalid !== undefined) {
    throw sqlError(`vector index: invalid vector index parameter '${invalid}': invalid parameter`);
  }
  return parameters.some((parameter) => /=l2$/i.test(parameter)) ? 'l2' : 'cos';
}

/** An expression can raise an error only by a detour: SQLite quotes an invalid JSON path. `mapSqliteError` unwraps the message. */
function checkSql(column: string, condition: string, { type, dimensions }: VectorColumn): string {
  const fail = (message: string) => `json_extract('{}', 'vector index(insert): ${message}')`;
  const isBlob = `typeof(${column}) = 'blob'`;
  const actualType = `iif(${isBlob} AND length(${column}) % 2, CAST(hex(substr(${column}, -1)) AS INT), 1)`;
  const elementBytes = blobSize(type, 1) - blobSize(type, 0);
  const actualDimensions = `iif(${isBlob}, length(${column}) / ${elementBytes}, json_array_length(${column}))`;
  // One stored text that is JSON but no vector, such as `[null]`, `[[1]]` or `[1,]`, would make every search fail.
  const isOtherJson = [
    `${column} GLOB '*[^][0-9eE.,+ ' || char(9, 10, 13) || '-]*'`,
    `${column} GLOB '*]*]*'`,
    `rtrim(${column}, '] ' || char(9, 10, 13)) GLOB '*,'`,
  ].join(' OR ');
  return [
    `CASE WHEN (${condition}) IS NOT TRUE OR ${column} IS NULL THEN 0`,
    `WHEN ${actualType} <> ${type} THEN ${fail(`vector type differs from column type: ' || ${actualType} || ' != ${type}`)}`,
    `WHEN ${actualDimensions} <> ${dimensions} THEN ${fail(`dimensions are different: ' || ${actualDimensions} || ' != ${dimensions}`)}`,
    `WHEN iif(${isBlob}, length(${column}) % ${elementBytes} > 1, ${isOtherJson}) THEN ${fail('the value is no vector')} END`,
  ].join('\n  ');
}

/** Undefined if there is no such column, which SQLite then reports. */
function readVectorColumn(db: DatabaseSync, table: string, name: string): VectorColumn | undefined {
  const columns = db
    .prepare('SELECT name, type, pk, name = ? COLLATE NOCASE AS found FROM pragma_table_xinfo(?)', rowOptions)
    .all(name, table);
  const declared = columns.find(({ found }) => found)?.['type'];
  if (typeof declared !== 'string') {
    return undefined;
  }
  const keys = columns.filter(({ pk }) => pk).map((column) => quoteIdentifier(String(column['name'])));
  const hasRowid = db.prepare('SELECT 1 FROM pragma_table_list(?) WHERE wr').get(table) === undefined;
  if (!hasRowid && keys.length > 1) {
    throw sqlError('vector index: unsupported for tables without ROWID and composite primary key');
  }
  const names = columns.map((column) => foldCase(String(column['name'])));
  const key = hasRowid ? rowidNames.find((one) => !names.includes(one)) : keys[0];
  if (key === undefined) {
    throw sqlError('vector index: unsupported for tables whose columns hide the ROWID');
  }
  return { ...parseColumnType(declared), key };
}

function parseColumnType(declared: string): Omit<VectorColumn, 'key'> {
  const [, name = '', size] = /^(F(?:LOAT)?(?:32|64|B?16|8|1BIT)(?:_BLOB)?)\s*\(\s*(\d+)\s*\)$/i.exec(declared) ?? [];
  const dimensions = Number(size);
  if (size === undefined || dimensions > maxDimensions) {
    throw sqlError(`vector index: unexpected vector column type: ${declared}`);
  }
  if (dimensions === 0) {
    throw sqlError(`vector index: vector column must have non-zero dimension for index: ${declared}`);
  }
  if (!/32|64/.test(name)) {
    throw unsupportedTypeError(name);
  }
  return { type: name.includes('32') ? elementTypes.float32 : elementTypes.float64, dimensions };
}

/** @throws QuorateError SQL_ERROR */
export function readVectorIndex(db: DatabaseSync, name: string): VectorIndex {
  const select =
    "SELECT tbl_name, sql FROM main.sqlite_schema WHERE type = 'index' AND ? COLLATE NOCASE IN (name, 'main.' || name)";
  const row = db.prepare(select, rowOptions).get(name);
  const sql = String(row?.['sql']);
  const table = String(row?.['tbl_name']);
  const metric = marker.exec(sql)?.[1] as Metric | undefined;
  const tokens = tokenize(sql);
  const [open = 0, , conditionOpen = 0, conditionClose = 0] = topLevelTokenIndexes(tokens).filter((at) =>
    /^[()]$/.test(tokens[at]?.text ?? ''),
  );
  const columnToken = tokens[open + 1];
  const column =
    metric && columnToken && conditionClose > 0
      ? readVectorColumn(db, table, identifierOf(sql, columnToken))
      : undefined;
  if (metric === undefined || columnToken === undefined || column === undefined) {
    throw sqlError(`vector index(search): failed to parse vector index parameters: ${name} is no vector index`);
  }
  const condition = sql.slice(tokens[conditionOpen]?.start, tokens[conditionClose]?.end);
  return {
    ...column,
    metric,
    condition,
    table: `main.${quoteIdentifier(table)}`,
    column: quoteIdentifier(identifierOf(sql, columnToken)),
  };
}
