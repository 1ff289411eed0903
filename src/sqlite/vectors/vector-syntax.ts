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
  'WHERE GROUP HAVING WINDOW ORDER LIMIT UNION INTERSECT EXCEPT RETURNING SELECT VALUES SET ;'.split(' '),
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
  const names = tokens.map((token) => foldCase(identifierOf(sql, token)));
  const calls = findSearches({ tokens, names });
  if (calls.length === 0) {
    return withPlainVectorIndex(db, sql, tokens);
  }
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

/** The indexes of the first token of a call, which can be a schema, of its name, and of its closing bracket. */
interface Search {
  readonly first: number;
  readonly name: number;
  readonly close: number;
}

type SearchStart = Omit<Search, 'close'>;

/** The text within one pair of brackets. */
interface Level {
  isInFrom: boolean;
  /** The call whose arguments it is. */
  readonly search?: SearchStart | undefined;
}

function findSearches({ tokens, names }: NamedTokens): Search[] {
  const searches: Search[] = [];
  const levels: Level[] = [{ isInFrom: false }];
  for (const [at, { text }] of tokens.entries()) {
    const level = levels.at(-1) ?? { isInFrom: false };
    if (text === '(') {
      levels.push({ isInFrom: beginsTable(tokens, at, level), search: searchBefore({ tokens, names }, at, level) });
    } else if (text === ')') {
      const { search } = levels.pop() ?? {};
      if (search !== undefined) {
        searches.push({ ...search, close: at });
      }
    } else {
      level.isInFrom = isInFromAfter(text, level);
    }
  }
  return searches;
}

function isInFromAfter(word: string, { isInFrom }: Level): boolean {
  return word === 'FROM' || word === 'JOIN' || (isInFrom && !clauseWords.has(word));
}

/** Whether a token stands where a FROM clause has a table, or brackets around tables. */
function beginsTable(tokens: readonly Token[], at: number, { isInFrom }: Level): boolean {
  return isInFrom && ['FROM', 'JOIN', ',', '('].includes(tokens[at - 1]?.text ?? '');
}

/** The search whose arguments a bracket opens. SQLite accepts a table-valued function as a table, and after IN. */
function searchBefore({ tokens, names }: NamedTokens, open: number, level: Level): SearchStart | undefined {
  const name = open - 1;
  const first = tokens[name - 1]?.text === '.' ? name - 2 : name;
  const isTable = beginsTable(tokens, first, level) || tokens[first - 1]?.text === 'IN';
  return isTable && names[name] === searchFunction ? { first, name } : undefined;
}

interface NamedTokens {
  readonly tokens: readonly Token[];
  readonly names: readonly string[];
}

interface ScopedTokens extends NamedTokens {
  readonly selects: readonly number[];
  /** Such as `t.rowid`, or `rowid@0` without a table in the SELECT at index 0. */
  readonly rowidUses: ReadonlySet<string>;
}

/** OFFSET keeps SQLite from merging the subquery into a join, in which it could search once for each row. */
function subqueryEdits(scoped: ScopedTokens, search: Search): TextEdit[] {
  const { tokens } = scoped;
  const { start } = tokens[search.first] as Token;
  const { end } = tokens[search.close] as Token;
  const isList = tokens[search.first - 1]?.text === 'IN';
  const { rowids, aliasSql } = isList ? { rowids: [], aliasSql: '' } : tableNames(scoped, search);
  const columns = ['id', ...rowids].map((column) => `iif(type = 'array', unhex(value ->> 0), value) AS ${column}`);
  // The call stands outside json_each, whose columns, such as `value`, would hide those of an outer query.
  return [
    {
      start,
      end: (tokens[search.name] as Token).end,
      text: `(SELECT ${columns.join(', ')} FROM (SELECT ${searchFunction}`,
    },
    { start: end, end, text: ` AS found), json_each(found) LIMIT -1 OFFSET 0)${aliasSql} ` },
  ];
}

/** The names that a subquery in a FROM clause must declare, because the statement may use them for the search. */
function tableNames(
  { tokens, names, selects, rowidUses }: ScopedTokens,
  { first, name, close }: Search,
): { readonly rowids: readonly string[]; readonly aliasSql: string } {
  const { kind = 'symbol', text = '' } = tokens[close + 1] ?? {};
  const hasAlias = kind !== 'symbol' && !clauseWords.has(text) && !joinWords.has(text);
  const alias = hasAlias ? names[close + (text === 'AS' ? 2 : 1)] : searchFunction;
  // A subquery has no rowid of its own, so a bare one would mean that of an outer table, and `rowid IN (…)` would match all rows.
  const before = tokens.findLast((token, at) => at < first && token.text !== '(');
  const isFirstTable = before?.text === 'FROM' && selects[name] !== -1;
  const rowids = rowidNames.filter(
    (one) => rowidUses.has(`${alias}.${one}`) || (isFirstTable && rowidUses.has(`${one}@${selects[name]}`)),
  );
  return { rowids, aliasSql: hasAlias ? '' : ` AS ${searchFunction}` };
}

/** Whether a schema statement needs a version of Quorate with vectors, to be applied or to be of use. */
export function needsVectorFunctions(sql: string): boolean {
  return isVectorIndex(sql) || [...calledFunctions(sql)].some((name) => vectorFunctionNames.has(name));
}
