/** User-defined SQL functions, which the program that embeds Quorate registers, and a search for function calls in SQL text. */

import type { AggregateOptions, DatabaseSync, FunctionOptions, SQLInputValue, SQLOutputValue } from 'node:sqlite';
import { foldCase, identifierOf, type Token, tokenize, topLevelTokenIndexes } from '../../sql-text/interface.ts';
import { forgettingError, rethrowingError } from './built-in-errors.ts';
import { releasingValues } from './function-memory.ts';

/** A scalar function or an aggregate of the program. SQLite identifies it by its name and the number of its arguments. */
export interface ProgramFunction {
  /** In lower case. */
  readonly name: string;
  /** The number of its arguments; undefined if it takes any number. */
  readonly length: number | undefined;
  readonly isAggregate: boolean;
  /** Whether SQLite accepts it in an index or a generated column. */
  readonly isAllowedInIndex: boolean;
  register(db: DatabaseSync): void;
}

type Values = readonly SQLOutputValue[];

/** A function whose integers are `bigint`. `length`: number of its arguments; absent if it takes any number. */
export interface ScalarFunction extends Pick<FunctionOptions, 'deterministic' | 'directOnly'> {
  readonly name: string;
  readonly length: number | undefined;
  readonly call: (...values: Values) => SQLInputValue;
}

/** An aggregate, or a window function if it has `inverse`. `State` is what it collects. */
export interface AggregateFunction<State> extends Pick<AggregateOptions, 'directOnly'> {
  readonly name: string;
  readonly length: number | undefined;
  readonly start: () => State;
  readonly step: (state: State, ...values: Values) => State;
  readonly inverse: ((state: State, ...values: Values) => State) | undefined;
  readonly result: (state: State) => SQLInputValue;
}

export function scalarFunction({ name, length, call, ...options }: ScalarFunction): ProgramFunction {
  const callWithArity = withArity(releasingValues(forgettingError(call), { keepsBlobs: true }), length ?? 0);
  const functionOptions = { ...options, varargs: length === undefined, useBigIntArguments: true };
  return {
    name: foldCase(name),
    length,
    isAggregate: false,
    isAllowedInIndex: options.deterministic === true && options.directOnly !== true,
    register: (db) => db.function(name, functionOptions, callWithArity),
  };
}

/** node:sqlite holds what each step returns until the statement ends, so it gets the same object every time. */
interface Accumulator<State> {
  state: State;
}

export function aggregateFunction<State>(definition: AggregateFunction<State>): ProgramFunction {
  const { name, length, start, step, inverse, result, directOnly } = definition;
  const stepping = (action: typeof step) => {
    const advance = (accumulator: Accumulator<State>, ...values: Values) => {
      accumulator.state = action(accumulator.state, ...values);
      return accumulator;
    };
    return withArity(releasingValues(forgettingError(advance), { keepsBlobs: true }), (length ?? 0) + 1);
  };
  const finish = rethrowingError(({ state }: Accumulator<State>) => result(state));
  const options = {
    start: forgettingError((): Accumulator<State> => ({ state: start() })),
    result: releasingValues(finish, { keepsBlobs: true }),
    directOnly,
    varargs: length === undefined,
    useBigIntArguments: true,
    step: stepping(step),
    ...(inverse === undefined ? {} : { inverse: stepping(inverse) }),
  };
  return {
    name: foldCase(name),
    length,
    isAggregate: true,
    isAllowedInIndex: false,
    register: (db) => db.aggregate(name, options as unknown as AggregateOptions),
  };
}

/** SQLite learns the number of arguments from the length of a function. */
function withArity<F extends (...values: never[]) => unknown>(action: F, length: number): F {
  return Object.defineProperty((...values: never[]) => action(...values), 'length', { value: length }) as F;
}

/** The functions of a client that has none. Lists of functions are compared by identity. */
export const noFunctions: readonly ProgramFunction[] = [];

/** Whether one function replaces the other when it is registered. */
export function hasSameSignature(one: ProgramFunction, other: ProgramFunction): boolean {
  return one.name === other.name && one.length === other.length;
}

/** Keywords that call the function with their name: https://www.sqlite.org/lang_expr.html#like */
const callingKeywords = new Set([
  'LIKE',
  'GLOB',
  'REGEXP',
  'MATCH',
  'CURRENT_DATE',
  'CURRENT_TIME',
  'CURRENT_TIMESTAMP',
]);

/** Keywords before the name of a table that is followed by its columns. */
const keywordsBeforeTableNames = new Set(['TABLE', 'EXISTS', 'INTO', 'ON', 'REFERENCES']);

/** Keywords before the expressions in the definition of a table. Other brackets in it belong to types or list columns. */
const keywordsBeforeExpressions = ['AS', 'CHECK', 'DEFAULT'];

/** The names in a text that may be calls of functions, in lower case. */
export function calledFunctions(sql: string): ReadonlySet<string> {
  return callsIn(sql, keywordsBeforeExpressions);
}

/**
 * Like `calledFunctions` for the definition of a table or index, but only the calls that replicas evaluate. Replicas skip CHECK
 * constraints, and get defaults as values.
 */
export function functionsCalledByReplicas(sql: string): ReadonlySet<string> {
  return callsIn(sql, ['AS']);
}

/** @param keywords if the text defines columns, only the expressions after these keywords are searched */
function callsIn(sql: string, keywords: readonly string[]): ReadonlySet<string> {
  const all = tokenize(sql);
  const tokens = definesColumns(all) ? bracketsAfter(all, keywords) : all;
  const createsIndex = all[0]?.text === 'CREATE' && all.slice(1, 3).some(({ text }) => text === 'INDEX');
  const namesTable = (before = '') => keywordsBeforeTableNames.has(before) && (before !== 'ON' || createsIndex);
  const names = new Set<string>();
  for (const [i, token] of tokens.entries()) {
    const next = tokens[i + 1]?.text;
    if (token.text === '-' && next === '>') {
      // The JSON operators are functions, too.
      names.add(tokens[i + 2]?.text === '>' ? '->>' : '->');
    } else if (callingKeywords.has(token.text) || (next === '(' && !namesTable(tokens[i - 1]?.text))) {
      names.add(foldCase(identifierOf(sql, token)));
    }
  }
  return names;
}

/** Whether a statement creates or alters a table other than from a query. */
function definesColumns(tokens: readonly Token[]): boolean {
  const isFromQuery =
    tokens[0]?.text === 'CREATE' && topLevelTokenIndexes(tokens).some((i) => tokens[i]?.text === 'AS');
  return tokens.slice(1, 3).some(({ text }) => text === 'TABLE') && !isFromQuery;
}

/** The tokens inside the brackets that follow one of the keywords. */
function bracketsAfter(tokens: readonly Token[], keywords: readonly string[]): Token[] {
  return tokens.flatMap(({ text }, i) =>
    keywords.includes(text) && tokens[i + 1]?.text === '('
      ? tokens.slice(i + 1, topLevelTokenIndexes(tokens, i + 1)[1])
      : [],
  );
}

/** Whether a statement creates a view or a trigger. It calls nothing itself, and no replica evaluates it while it applies the log. */
export function createsViewOrTrigger(sql: string): boolean {
  return /^CREATE\s+(TEMP\s+|TEMPORARY\s+)?(VIEW|TRIGGER)\b/i.test(sql);
}
