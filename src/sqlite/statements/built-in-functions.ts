/** Knows which SQL functions are built into SQLite, and which may return another result when a statement runs again. */

import { DatabaseSync } from 'node:sqlite';
import { soundexName } from '../driver/soundex.ts';
import { isInternalName } from '../tables/internal-schema.ts';
import { searchFunction, vectorFunctionNames } from '../vectors/vector-functions.ts';

/** How long a function returns the same result for the same arguments. */
export type Stability = 'always' | 'statement' | 'call';

const volatileFunctions = new Set([
  'random',
  'randomblob',
  'changes',
  'total_changes',
  'last_insert_rowid',
  searchFunction,
]);

/** Functions that can read the clock, which SQLite stops during a statement: https://www.sqlite.org/lang_datefunc.html */
const clockFunctionPattern =
  /^(date|time|datetime|julianday|unixepoch|strftime|timediff|current_(date|time|timestamp))$/;

let cachedBuiltInNames: ReadonlySet<unknown> | undefined;

function readBuiltInNames(): ReadonlySet<unknown> {
  using db = new DatabaseSync(':memory:');
  const rows = db.prepare('SELECT name FROM pragma_function_list').all();
  return new Set([...rows.map(({ name }) => name), ...vectorFunctionNames, soundexName]);
}

/** Whether every connection has a function with this name, which is in lower case. */
export function isBuiltIn(name: string): boolean {
  cachedBuiltInNames ??= readBuiltInNames();
  return cachedBuiltInNames.has(name);
}

/** The least stability among these functions, named in lower case. A user-defined function may return another result at each call. */
export function resultStabilityOf(functions: Iterable<string>): Stability {
  const names = [...functions].filter((name) => !isInternalName(name));
  if (names.some((name) => volatileFunctions.has(name) || !isBuiltIn(name))) {
    return 'call';
  }
  return names.some((name) => clockFunctionPattern.test(name)) ? 'statement' : 'always';
}
