/**
 * Rewrites the text of clients' statements before they are prepared. Most of this hides Quorate's internal tables from queries of the
 * schema, so that migration tools do not rename or drop them.
 */
import type { DatabaseSync } from 'node:sqlite';
import {
  foldCase,
  identifierOf,
  nextToken,
  rowidNames,
  type TextEdit,
  type Token,
  tokenize,
  topLevelTokenIndexes,
  withEdits,
} from '../../sql-text/interface.ts';
import { suspendedTriggersTable } from '../tables/internal-schema.ts';

/** Options for the schema that a statement sees. */
interface VisibleSchemaOptions {
  /** Also lists the triggers that a replica keeps in an internal table so that they do not fire. A primary has none there. */
  readonly suspendedTriggers: boolean;
}

/** Quick check to skip statements that do not read the schema. */
const schemaTablePattern = /sqlite_(?:temp_)?(?:master|schema)|sqlite_stat[134]|pragma_table_list|dbstat/i;

const isNotInternalSql = (column: string) =>
  `${column} NOT GLOB '_quorate_*' AND ${column} NOT GLOB 'sqlite_autoindex__quorate_*'`;
const filteredSchemaSql = (table: string, rowids: string) =>
  `SELECT type, name, tbl_name, rootpage, sql${rowids} FROM ${table} WHERE ${isNotInternalSql('name')}`;

/** Replacement queries for tables that list schema objects, by name; `rowids` are additional columns. */
const filteredQueries: Readonly<Record<string, (rowids: string) => string>> = {
  sqlite_master: (rowids) => filteredSchemaSql('main.sqlite_schema', rowids),
  sqlite_schema: (rowids) => filteredSchemaSql('main.sqlite_schema', rowids),
  sqlite_temp_master: (rowids) => filteredSchemaSql('temp.sqlite_schema', rowids),
  sqlite_temp_schema: (rowids) => filteredSchemaSql('temp.sqlite_schema', rowids),
  sqlite_stat1: () => `SELECT * FROM main.sqlite_stat1 WHERE ${isNotInternalSql('tbl')}`,
  sqlite_stat4: () => `SELECT * FROM main.sqlite_stat4 WHERE ${isNotInternalSql('tbl')}`,
  pragma_table_list: () => `SELECT * FROM main.pragma_table_list WHERE ${isNotInternalSql('name')}`,
  dbstat: () => `SELECT * FROM main.dbstat WHERE ${isNotInternalSql('name')}`,
};

const explainWords = new Set(['EXPLAIN', 'QUERY', 'PLAN']);

/** Statements that can start with WITH. */
const verbsAllowingCte = new Set(['WITH', 'SELECT', 'VALUES', 'INSERT', 'REPLACE', 'UPDATE', 'DELETE']);

/** Whether SQLite reports reads of its schema table under this name, which is spelled as in the statement. */
export function isSchemaTable(name: string | null): boolean {
  return /^sqlite_(master|schema)$/i.test(name ?? '');
}

/**
 * Hides Quorate's internal tables from a statement that reads the schema. It adds common table expressions with the names of
 * SQLite's schema tables, which filter their rows. Other statements are returned unchanged.
 */
export function withInternalTablesHidden(text: string, options: VisibleSchemaOptions): string {
  if (!schemaTablePattern.test(text)) {
    return text;
  }
  const sql = withUnqualifiedNames(text);
  const tokens = tokenize(sql);
  const verb = tokens.find(({ text: word }) => !explainWords.has(word))?.text ?? '';
  if (!verbsAllowingCte.has(verb)) {
    return text;
  }
  const names = tokens.map((token) => nameOf(sql, token));
  // A common table expression has no rowid of its own.
  const rowids = rowidNames.filter((name) => names.includes(name));
  // With an argument, these functions only return rows for that name.
  const calledWithArguments = new Set(names.filter((_, i) => tokens[i + 1]?.text === '('));
  // A statement may define a common table expression of the same name itself.
  const definedByStatement = new Set(
    names.filter((_, i) => /^(WITH|RECURSIVE|,)$/.test(tokens[i - 1]?.text ?? '') && definesCte(tokens, i + 1)),
  );
  const tables = Object.keys(filteredQueries).filter(
    (name) => names.includes(name) && !calledWithArguments.has(name) && !definedByStatement.has(name),
  );
  const expressions = tables.map((name) => commonTableExpression(name, rowids, options));
  return expressions.length === 0 ? sql : withCommonTableExpressions(sql, expressions);
}

/** Applies `withInternalTablesHidden` to the query in `CREATE TABLE name AS query`. */
export function withInternalTablesHiddenInCreateAs(sql: string): string {
  const tokens = schemaTablePattern.test(sql) ? tokenize(sql) : [];
  const source = tokens[tokens.findIndex(({ text }) => text === 'AS' || text === '(') + 1];
  const isTable = tokens.slice(0, 3).some(({ text }) => text === 'TABLE');
  return isTable && source !== undefined && verbsAllowingCte.has(source.text)
    ? sql.slice(0, source.start) + withInternalTablesHidden(sql.slice(source.start), { suspendedTriggers: false })
    : sql;
}

function nameOf(sql: string, token: Token): string {
  return token.kind === 'word' || token.kind === 'quoted' || token.kind === 'string'
    ? identifierOf(sql, token).toLowerCase()
    : '';
}

function definesCte(tokens: readonly Token[], at: number): boolean {
  return tokens[at]?.text === 'AS' && /^(\(|NOT|MATERIALIZED)$/.test(tokens[at + 1]?.text ?? '');
}

function commonTableExpression(
  name: string,
  rowids: readonly string[],
  { suspendedTriggers }: VisibleSchemaOptions,
): string {
  const query = filteredQueries[name] as (rowids: string) => string;
  const list = query(rowids.map((column) => `, rowid AS ${column}`).join(''));
  const hasTriggers = suspendedTriggers && isSchemaTable(name);
  const positions = rowids.map((column) => `, 1000000000 + position AS ${column}`).join('');
  const triggers = `SELECT 'trigger', name, tbl_name, 0, sql${positions} FROM main.${suspendedTriggersTable}`;
  return `${name} AS NOT MATERIALIZED (${hasTriggers ? `${list} UNION ALL ${triggers}` : list})`;
}

/**
 * Removes the qualifier of `main.sqlite_master` and the brackets of `pragma_table_list()`, because SQLite would not match them
 * with a common table expression.
 */
function withUnqualifiedNames(sql: string): string {
  const tokens = tokenize(sql);
  const names = tokens.map((token) => nameOf(sql, token));
  const edits = tokens.flatMap(({ start }, i): TextEdit[] => {
    const name = names[i];
    const table = names[i + 2] ?? '';
    const end = tokens[i + 2]?.end ?? start;
    if (tokens[i + 1]?.text === '.' && Object.hasOwn(filteredQueries, table) && /^(main|temp)$/.test(name ?? '')) {
      return [{ start, end, text: name === 'temp' ? table.replace('sqlite_', 'sqlite_temp_') : table }];
    }
    const isCalled = tokens[i + 1]?.text === '(' && tokens[i + 2]?.text === ')';
    return name === 'pragma_table_list' && isCalled ? [{ start, end, text: name }] : [];
  });
  return withEdits(sql, edits);
}

/** Adds common table expressions to a statement, before its own. */
export function withCommonTableExpressions(sql: string, expressions: readonly string[]): string {
  let token = nextToken(sql, 0);
  while (token !== undefined && explainWords.has(token.text)) {
    token = nextToken(sql, token.end);
  }
  const list = expressions.join(', ');
  const start = token?.start ?? 0;
  if (token?.text !== 'WITH') {
    return `${sql.slice(0, start)}WITH ${list} ${sql.slice(start)}`;
  }
  const next = nextToken(sql, token.end);
  const end = next?.text === 'RECURSIVE' ? next.end : token.end;
  return `${sql.slice(0, end)} ${list}, ${sql.slice(end)}`;
}

/**
 * Makes `INSERT INTO new ("a", "b") SELECT "a", "b" FROM old` fail if `old` lacks a column. SQLite takes a name in double quotes that
 * matches no column as a string, so every row would get the text "b" when a migration tool rebuilds a table with a new column. In
 * backquotes, a name is always a column. Other strings in double quotes are not changed.
 */
export function withCopiedColumnsBackquoted(db: DatabaseSync, sql: string): string {
  if (!sql.includes('"') || !/\bselect\b/i.test(sql)) {
    return sql;
  }
  const tokens = tokenize(sql);
  const outer = topLevelTokenIndexes(tokens);
  const into = outer.find((i) => tokens[i]?.text === 'INTO');
  const names = into === undefined ? [] : targetColumns(db, sql, tokens.slice(into + 1));
  const selects = outer.filter((i) => i > (into ?? tokens.length) && tokens[i]?.text === 'SELECT');
  const edits = selects.flatMap((select) =>
    selectedItems(tokens, select).flatMap((item, i) => backquoteIfColumn(sql, item, names[i])),
  );
  return edits.length === 0 ? sql : withEdits(sql, edits);
}

/** @param tokens from the name of the table on */
function targetColumns(db: DatabaseSync, sql: string, tokens: readonly Token[]): string[] {
  const nameOf = (token: Token | undefined) => (token === undefined ? '' : identifierOf(sql, token));
  const table = tokens[1]?.text === '.' ? 2 : 0;
  const open = table + (tokens[table + 1]?.text === 'AS' ? 3 : 1);
  if (tokens[open]?.text === '(') {
    const close = tokens.findIndex(({ text }) => text === ')');
    return tokens.slice(open + 1, close).flatMap((token) => (token.text === ',' ? [] : [nameOf(token)]));
  }
  const rows = db.prepare('SELECT name FROM pragma_table_xinfo(?) WHERE hidden = 0').all(nameOf(tokens[table]));
  return rows.map(({ name }) => name as string);
}

/** The expressions between SELECT and FROM, each as its tokens; none without FROM. */
function selectedItems(tokens: readonly Token[], select: number): (readonly Token[])[] {
  const first = /^(?:DISTINCT|ALL)$/.test(tokens[select + 1]?.text ?? '') ? select + 2 : select + 1;
  const outer = topLevelTokenIndexes(tokens, first);
  const end = outer.find((i) => /^(?:FROM|SELECT)$/.test(tokens[i]?.text ?? ''));
  if (end === undefined || tokens[end]?.text !== 'FROM') {
    return [];
  }
  const commas = outer.filter((i) => i < end && tokens[i]?.text === ',');
  return [first - 1, ...commas].map((start, i) => tokens.slice(start + 1, commas[i] ?? end));
}

function backquoteIfColumn(sql: string, [token, next]: readonly Token[], column: string | undefined): TextEdit[] {
  const isName = token?.text.startsWith('"') === true && (next === undefined || next.text === 'AS');
  const name = isName ? identifierOf(sql, token) : undefined;
  return name === undefined || column === undefined || foldCase(name) !== foldCase(column)
    ? []
    : [{ start: (token as Token).start, end: (token as Token).end, text: `\`${name.replaceAll('`', '``')}\`` }];
}

/**
 * An INSERT with one row of VALUES as `INSERT … SELECT`; undefined for other statements. For a table with a BEFORE trigger, SQLite
 * evaluates the rowid in VALUES twice, and the result of a SELECT only once.
 */
export function asInsertSelectSql(sql: string): string | undefined {
  const tokens = tokenize(sql);
  const outer = topLevelTokenIndexes(tokens);
  const at = outer.findIndex((i) => tokens[i]?.kind === 'word' && tokens[i]?.text === 'VALUES');
  const values = tokens[outer[at] ?? -1];
  const open = tokens[(outer[at] ?? -1) + 1];
  const close = tokens[outer[at + 2] ?? -1];
  const next = tokens[outer[at + 3] ?? -1];
  if (values === undefined || open?.text !== '(' || close === undefined || next?.text === ',') {
    return undefined;
  }
  return `${sql.slice(0, values.start)}SELECT ${sql.slice(open.end, close.start)} ${sql.slice(close.end)}`;
}
