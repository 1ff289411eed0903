/**
 * `DELETE` and `UPDATE` with `ORDER BY` and `LIMIT`, for which node:sqlite lacks the option SQLITE_ENABLE_UPDATE_DELETE_LIMIT.
 *
 * With that option, SQLite moves these clauses into a subquery for the keys of the rows (`sqlite3LimitWhere` in its delete.c). The same
 * is done here with the text.
 */
import type { DatabaseSync } from 'node:sqlite';
import { QuorateError } from '../../errors/interface.ts';
import {
  foldCase,
  identifierOf,
  quoteIdentifier,
  rowidNames,
  type TextEdit,
  type Token,
  tokenize,
  topLevelTokenIndexes,
  withEdits,
} from '../../sql-text/interface.ts';
import { sqlError } from '../driver/sqlite-errors.ts';
import { listParameters } from '../driver/value-binding.ts';
import { withCommonTableExpressions } from './rewritten-statement.ts';

/** In the order of the grammar. SET and FROM belong to an UPDATE. */
const clauseWords = ['SET', 'FROM', 'WHERE', 'RETURNING', 'ORDER', 'LIMIT'] as const;

type ClauseWord = (typeof clauseWords)[number];

/** The parts of a statement. Each clause begins with its keyword. */
interface LimitedWrite extends Partial<Record<ClauseWord, readonly Token[]>> {
  readonly verb: string;
  /** From the name of the table to the first clause. */
  readonly target: readonly Token[];
}

/** The table that a statement changes. */
interface Target {
  /** Its name with the schema, so that no common table expression hides it, and its alias. */
  readonly source: string;
  /** The columns that identify a row, with the name or alias of the table. */
  readonly key: string;
  /** The start of `INDEXED BY` or `NOT INDEXED`. */
  readonly index: Token | undefined;
}

/**
 * Returns a statement with the same effect and the same parameter numbers that node:sqlite accepts. Other statements are returned unchanged.
 * @param readSchema makes the connection notice changes of the schema by others
 * @throws QuorateError SQL_ERROR for ORDER BY without LIMIT; UNSUPPORTED_STATEMENT for a view
 */
export function withLimitAsSubquery(db: DatabaseSync, sql: string, readSchema?: () => unknown): string {
  const write =
    /\b(?:limit|order)\b/i.test(sql) && /\b(?:update|delete)\b/i.test(sql) ? parseLimitedWrite(sql) : undefined;
  if (write === undefined) {
    return sql;
  }
  readSchema?.();
  const target = targetOf(db, sql, write.target);
  if (write.LIMIT === undefined) {
    throw sqlError(`ORDER BY without LIMIT on ${write.verb}`);
  }
  const hasParameters = (clause: readonly Token[] = []) => clause.some(({ kind }) => kind === 'parameter');
  const repeatsParameters = write.FROM !== undefined && (hasParameters(write.FROM) || hasParameters(write.WHERE));
  const movesParameters = hasParameters(write.RETURNING) && (hasParameters(write.ORDER) || hasParameters(write.LIMIT));
  if (!repeatsParameters && !movesParameters) {
    return withSubquery(sql, write, target);
  }
  const numbered = withNumberedParameters(sql, write.RETURNING);
  const reparsed = parseLimitedWrite(numbered) as LimitedWrite;
  const limited = withSubquery(numbered, reparsed, targetOf(db, numbered, reparsed.target));
  return withCommonTableExpressions(limited, [parameterDeclaration(sql)]);
}

/** Undefined for other statements, and for malformed ones, which SQLite reports. */
function parseLimitedWrite(sql: string): LimitedWrite | undefined {
  const all = tokenize(sql);
  const tokens = all.at(-1)?.text === ';' ? all.slice(0, -1) : all;
  const outer = topLevelTokenIndexes(tokens);
  const at = outer.find((i) => /^(?:SELECT|VALUES|INSERT|CREATE|UPDATE|DELETE)$/.test(tokens[i]?.text ?? '')) ?? -1;
  const verb = tokens[at]?.text ?? '';
  const next = tokens[at + 1]?.text;
  if (verb !== 'UPDATE' && (verb !== 'DELETE' || next !== 'FROM')) {
    return undefined;
  }
  const first = at + (verb === 'DELETE' ? 2 : next === 'OR' ? 3 : 1);
  const rank = (i: number) => clauseWords.indexOf(tokens[i]?.text as ClauseWord);
  // FROM is also a part of the operator IS DISTINCT FROM.
  const starts = outer.filter((i) => i > first && rank(i) >= 0 && tokens[i - 1]?.text !== 'DISTINCT');
  const ranks = starts.map(rank);
  const clauses = starts.map((start, i) => tokens.slice(start, starts[i + 1]));
  const isWellFormed =
    ranks.every((clauseRank, i) => clauseRank > (ranks[i - 1] ?? -1)) &&
    clauses.every((clause) => clause.length > 1) &&
    (verb === 'UPDATE' ? ranks[0] === 0 : ranks.every((clauseRank) => clauseRank > 1)) &&
    !outer.some((i) => /^(?:GROUP|HAVING|UNION|INTERSECT|EXCEPT)$/.test(tokens[i]?.text ?? '')) &&
    outer.at(-1) === tokens.length - 1;
  const write: LimitedWrite = {
    verb,
    target: tokens.slice(first, starts[0]),
    ...Object.fromEntries(clauses.map((clause) => [clause[0]?.text, clause])),
  };
  return isWellFormed && (write.LIMIT ?? write.ORDER) !== undefined ? write : undefined;
}

function textOf(sql: string, tokens: readonly Token[] = []): string {
  return sql.slice(tokens[0]?.start ?? 0, tokens.at(-1)?.end ?? 0);
}

function withSubquery(sql: string, write: LimitedWrite, { source, key, index }: Target): string {
  const text = (tokens: readonly Token[] | undefined) => textOf(sql, tokens);
  const { target, SET, FROM, WHERE, RETURNING, ORDER, LIMIT } = write;
  const indexed = text(index && target.slice(target.indexOf(index)));
  // Without brackets, USING and NATURAL would also join the changed table.
  const joinedTables = FROM === undefined ? '' : `, (${text(FROM.slice(1))})`;
  // A join can find a row several times, but it counts once.
  const group = FROM === undefined ? '' : `GROUP BY ${key}`;
  const rows = `SELECT ${key} FROM ${source} ${indexed}${joinedTables} ${text(WHERE)} ${group} ${text(ORDER)} ${text(LIMIT)}`;
  const joinCondition = FROM === undefined || WHERE === undefined ? '' : `(${text(WHERE.slice(1))}) AND `;
  const head = sql.slice(0, index?.start ?? target.at(-1)?.end);
  return `${head} ${text(SET)} ${text(FROM)} WHERE ${joinCondition}(${key}) IN (${rows}) ${text(RETURNING)}`;
}

function targetOf(db: DatabaseSync, sql: string, tokens: readonly Token[]): Target {
  const [first = '', , third = ''] = tokens.map((token) => identifierOf(sql, token));
  const isQualified = tokens[1]?.text === '.';
  const name = isQualified ? third : first;
  const rest = tokens.slice(isQualified ? 3 : 1);
  const alias = rest[0]?.text === 'AS' ? rest[1] : undefined;
  const qualifier = quoteIdentifier(alias === undefined ? name : identifierOf(sql, alias));
  const { schema, columns } = keyOf(db, name, isQualified ? first : undefined);
  return {
    source: `${quoteIdentifier(schema)}.${quoteIdentifier(name)} AS ${qualifier}`,
    key: columns.map((column) => `${qualifier}.${quoteIdentifier(column)}`).join(', '),
    index: rest.find(({ text }, i) => i === (alias === undefined ? 0 : 2) && /^(?:INDEXED|NOT)$/.test(text)),
  };
}

/** The schema of a table, and the columns that identify its rows. SQLite itself reports a missing table. */
function keyOf(
  db: DatabaseSync,
  name: string,
  requestedSchema: string | undefined,
): { schema: string; columns: string[] } {
  const tables = db.prepare("SELECT schema, type, wr FROM pragma_table_list(?) ORDER BY schema <> 'temp'").all(name);
  const table = tables.find(
    ({ schema }) => requestedSchema === undefined || foldCase(String(schema)) === foldCase(requestedSchema),
  );
  const schema = String(table?.['schema'] ?? requestedSchema ?? 'main');
  const columns = db.prepare('SELECT name, pk FROM pragma_table_xinfo(?, ?) ORDER BY pk').all(name, schema);
  const names = (rows: typeof columns) => rows.map((row) => String(row['name']));
  const columnNames = new Set(names(columns).map(foldCase));
  const rowid = Number(table?.['wr']) === 1 ? undefined : rowidNames.find((candidate) => !columnNames.has(candidate));
  const key = rowid === undefined ? names(columns.filter(({ pk }) => Number(pk) > 0)) : [rowid];
  if (table?.['type'] === 'view' || key.length === 0) {
    throw new QuorateError(
      'UNSUPPORTED_STATEMENT',
      `LIMIT needs rows with a rowid or a primary key, which ${name} lacks`,
      {
        hint: 'Choose the rows with a subquery: WHERE id IN (SELECT id FROM … ORDER BY … LIMIT …).',
      },
    );
  }
  return { schema, columns: key };
}

/** Gives each `?` its number, so that it can move. */
function withNumberedParameters(sql: string, returning: readonly Token[] = []): string {
  const named = new Set<string>();
  const edits: TextEdit[] = [];
  let count = 0;
  for (const { kind, text, start, end } of tokenize(sql)) {
    if (text === '?') {
      edits.push({ start, end, text: `?${++count}` });
    } else if (kind === 'parameter' && !named.has(text)) {
      count = text.startsWith('?') ? Math.max(count, Number(text.slice(1))) : count + 1;
      named.add(text);
    }
  }
  return withEdits(
    sql,
    [...edits, ...columnAliases(sql, returning)].sort((a, b) => a.start - b.start),
  );
}

/** A column without an alias has the text of its expression as its name, which must not show the number of a `?`. */
function columnAliases(sql: string, returning: readonly Token[]): TextEdit[] {
  const commas = topLevelTokenIndexes(returning).filter((i) => returning[i]?.text === ',');
  return [0, ...commas].flatMap((start, i) => {
    const column = returning.slice(start + 1, commas[i]);
    const end = column.at(-1)?.end ?? 0;
    const needsAlias = column.some(({ text }) => text === '?') && !mayHaveAlias(column);
    return needsAlias ? [{ start: end, end, text: ` AS ${quoteIdentifier(textOf(sql, column))}` }] : [];
  });
}

/** An alias is a name that follows AS or a complete expression, and so never an operator. */
function mayHaveAlias(column: readonly Token[]): boolean {
  const [last, before] = column.toReversed();
  const isName = last !== undefined && ['word', 'quoted', 'string'].includes(last.kind) && last.text !== 'NULL';
  return isName && (before?.kind !== 'symbol' || before.text === ')');
}

/**
 * A common table expression that mentions the parameters of a statement in their order. SQLite numbers a named parameter where it first
 * occurs, and never evaluates an unused expression.
 */
function parameterDeclaration(sql: string): string {
  const names = listParameters(sql).names.map((name, i) => name ?? `?${i + 1}`);
  return `_quorate_parameters AS (SELECT 1 IN (${names.join(', ')}))`;
}
