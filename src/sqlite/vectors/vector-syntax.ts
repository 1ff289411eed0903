/** Rewrites what libSQL adds to SQL for vectors: its indexes, and `vector_top_k`, because node:sqlite cannot define a table-valued function. */
import type { DatabaseSync } from 'node:sqlite';
import {
  foldCase,
  identifierOf,
  rowidNames,
  type TextEdit,
  type Token,
  tokenize,
  withEdits,
} from '../../sql-text/interface.ts';
import { calledFunctions } from '../driver/program-functions.ts';
import { searchFunction, vectorFunctionNames } from './vector-functions.ts';
import { isVectorIndex, withPlainVectorIndex } from './vector-index.ts';

/** Words that end a FROM clause, and those that can follow a table within it. */
const clauseWords = new Set(
  'WHERE GROUP HAVING WINDOW ORDER LIMIT UNION INTERSECT EXCEPT RETURNING SELECT SET ;'.split(' '),
);
const joinWords = new Set('JOIN INNER CROSS LEFT RIGHT FULL NATURAL ON USING'.split(' '));

/** Whether a text may need `withVectorSyntax`. */
export function hasVectorSyntax(sql: unknown): boolean {
  return typeof sql === 'string' && /vector_(top_k|idx)/i.test(sql);
}

/** @throws QuorateError SQL_ERROR or UNSUPPORTED_STATEMENT for an invalid index */
export function withVectorSyntax(db: DatabaseSync, sql: string): string {
  if (!hasVectorSyntax(sql)) {
    return sql;
  }
  const tokens = tokenize(sql);
  const calls = findSearches(tokens);
  if (calls.length === 0) {
    return withPlainVectorIndex(db, sql, tokens);
  }
  const names = tokens.map((token) => foldCase(identifierOf(sql, token)));
  const selects = enclosingSelects(tokens);
  const rowidUses = new Set(
    names.flatMap((name, at) =>
      rowidNames.includes(name) ? [names[at - 1] === '.' ? `${names[at - 2]}.${name}` : `${name}@${selects[at]}`] : [],
    ),
  );
  const edits = calls.flatMap((call) => subqueryEdits({ tokens, names, selects, rowidUses }, call));
  edits.sort((a, b) => a.start - b.start);
  return withEdits(sql, edits);
}

/** For each token, the index of the innermost SELECT that it belongs to, or -1. */
function enclosingSelects(tokens: readonly Token[]): number[] {
  const outer: number[] = [];
  let select = -1;
  return tokens.map(({ text }, at) => {
    if (text === '(') {
      outer.push(select);
    } else if (text === ')' || text === ';') {
      select = outer.pop() ?? -1;
    } else if (text === 'SELECT') {
      select = at;
    }
    return select;
  });
}

/** The indexes of the tokens with the name and the closing bracket of a call. */
type Search = readonly [name: number, close: number];

function findSearches(tokens: readonly Token[]): Search[] {
  const searches: Search[] = [];
  // One entry for each open bracket.
  const levels: { isInFrom: boolean; readonly search?: number | undefined }[] = [{ isInFrom: false }];
  for (const [at, { text }] of tokens.entries()) {
    const level = levels.at(-1) ?? { isInFrom: false };
    if (text === '(') {
      levels.push({ isInFrom: false, search: level.isInFrom ? searchBefore(tokens, at) : undefined });
    } else if (text === ')') {
      const { search } = levels.pop() ?? {};
      if (search !== undefined) {
        searches.push([search, at]);
      }
    } else {
      level.isInFrom = isInFromAfter(text, level);
    }
  }
  return searches;
}

function isInFromAfter(word: string, { isInFrom }: { readonly isInFrom: boolean }): boolean {
  return word === 'FROM' || word === 'JOIN' || (isInFrom && !clauseWords.has(word));
}

/** The index of the name, if a bracket in a FROM clause opens the arguments of a search. */
function searchBefore(tokens: readonly Token[], open: number): number | undefined {
  const isTable = ['FROM', 'JOIN', ','].includes(tokens[open - 2]?.text ?? '');
  return isTable && tokens[open - 1]?.text === 'VECTOR_TOP_K' ? open - 1 : undefined;
}

interface NamedTokens {
  readonly tokens: readonly Token[];
  readonly names: readonly string[];
  readonly selects: readonly number[];
  /** Such as `t.rowid`, or `rowid@0` without a table in the SELECT at index 0. */
  readonly rowidUses: ReadonlySet<string>;
}

/** OFFSET keeps SQLite from merging the subquery into a join, in which it could search once for each row. */
function subqueryEdits({ tokens, names, selects, rowidUses }: NamedTokens, [name, close]: Search): TextEdit[] {
  const { start } = tokens[name] as Token;
  const { end } = tokens[close] as Token;
  const { kind = 'symbol', text = '' } = tokens[close + 1] ?? {};
  const hasAlias = kind !== 'symbol' && !clauseWords.has(text) && !joinWords.has(text);
  const alias = hasAlias ? names[close + (text === 'AS' ? 2 : 1)] : searchFunction;
  // A subquery has no rowid of its own, so a bare one would mean that of an outer table, and `rowid IN (…)` would match all rows.
  const isFirstTable = tokens[name - 1]?.text === 'FROM' && selects[name] !== -1;
  const rowids = rowidNames.filter(
    (one) => rowidUses.has(`${alias}.${one}`) || (isFirstTable && rowidUses.has(`${one}@${selects[name]}`)),
  );
  const columns = ['id', ...rowids].map((column) => `iif(type = 'array', unhex(value ->> 0), value) AS ${column}`);
  // The call stands outside json_each, whose columns, such as `value`, would hide those of an outer query.
  return [
    { start, end: start, text: `(SELECT ${columns.join(', ')} FROM (SELECT ` },
    {
      start: end,
      end,
      text: ` AS found), json_each(found) LIMIT -1 OFFSET 0)${hasAlias ? '' : ` AS ${searchFunction}`} `,
    },
  ];
}

/** Whether a schema statement needs a version of Quorate with vectors, to be applied or to be of use. */
export function needsVectorFunctions(sql: string): boolean {
  return isVectorIndex(sql) || [...calledFunctions(sql)].some((name) => vectorFunctionNames.has(name));
}
