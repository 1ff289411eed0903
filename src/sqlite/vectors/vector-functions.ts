/** libSQL's vector functions. */

import type { DatabaseSync } from 'node:sqlite';
import { recordingError } from '../driver/built-in-errors.ts';
import { releasingValues } from '../driver/function-memory.ts';
import { sqlError } from '../driver/sqlite-errors.ts';
import type { SqlValue } from '../driver/types.ts';
import { distancesTo, type Metric } from './distances.ts';
import { nearestRows, searchError } from './nearest-rows.ts';
import { type ElementType, elementTypes, parseVector, toBlob, toText, typeOf, type Vector } from './vector-format.ts';

/** Longer texts are not kept. */
const maxRememberedLength = 2 * 1024 * 1024;

/** A parser that remembers its last text: a search passes the same query vector for each row. */
function rememberingParser(): (value: SqlValue) => Vector {
  let last: { readonly text: string; readonly vector: Vector } | undefined;
  return (value) => {
    if (typeof value !== 'string' || value.length > maxRememberedLength) {
      return parseVector(value);
    }
    last = last?.text === value ? last : { text: value, vector: parseVector(value) };
    return last.vector;
  };
}

const parseFirst = rememberingParser();
const parseSecond = rememberingParser();

function distance(metric: Metric, first: SqlValue, second: SqlValue): number {
  const [a, b] = parsePair(first, second);
  if (typeOf(a) !== typeOf(b)) {
    throw sqlError(`vector_distance: vectors must have the same type: ${typeOf(a)} != ${typeOf(b)}`);
  }
  requireSameLength(a.length, b.length);
  return distancesTo(metric, a, { rows: b, count: 1 })[0] as number;
}

/** libSQL counts the elements of texts before it parses them, so it reports different lengths before a malformed text. */
function parsePair(first: SqlValue, second: SqlValue): readonly [Vector, Vector] {
  try {
    return [parseFirst(first), parseSecond(second)];
  } catch (error) {
    requireSameLength(apparentLength(first), apparentLength(second));
    throw error;
  }
}

function apparentLength(value: SqlValue): number {
  return typeof value === 'string'
    ? value.replace(/[^,]+/g, '').length + Number(/\d/.test(value))
    : parseVector(value).length;
}

function requireSameLength(first: number, second: number): void {
  if (first !== second) {
    throw sqlError(`vector_distance: vectors must have the same length: ${first} != ${second}`);
  }
}

const converterTo = (type: ElementType) => (value: SqlValue) => toBlob(parseVector(value, type), type);

const pureFunctions: Readonly<Record<string, (...values: SqlValue[]) => SqlValue>> = {
  vector: converterTo(elementTypes.float32),
  vector32: converterTo(elementTypes.float32),
  vector64: converterTo(elementTypes.float64),
  vector_extract: (value) => toText(parseVector(value)),
  vector_distance_cos: (first, second) => distance('cos', first, second),
  vector_distance_l2: (first, second) => distance('l2', first, second),
};

/** It reads a table, so its result can change within a statement. */
export const searchFunction = 'vector_top_k';

export const vectorFunctionNames: ReadonlySet<string> = new Set([...Object.keys(pureFunctions), searchFunction]);

/** SQLite prefers a function with a fixed number of arguments. These take any, so that a function of the program always wins. */
const options = { varargs: true, useBigIntArguments: true } as const;

export function registerVectorFunctions(db: DatabaseSync): void {
  for (const [name, call] of Object.entries(pureFunctions)) {
    db.function(name, { ...options, deterministic: true }, asCallback(withCheckedCount(name, call)));
  }
  db.function(searchFunction, options, asCallback(searchOn(new WeakRef(db))));
}

function asCallback(call: (...values: SqlValue[]) => SqlValue): (...values: SqlValue[]) => SqlValue {
  return releasingValues(recordingError(call), { keepsBlobs: false });
}

function withCheckedCount(
  name: string,
  call: (...values: SqlValue[]) => SqlValue,
): (...values: SqlValue[]) => SqlValue {
  return (...values) => {
    if (values.length !== call.length) {
      throw sqlError(`wrong number of arguments to function ${name}()`);
    }
    return call(...values);
  };
}

/** A function that held its connection would keep the garbage collector from freeing it. */
function searchOn(connection: WeakRef<DatabaseSync>): (...values: SqlValue[]) => string {
  return (...values) => {
    if (values.length !== 3) {
      throw searchError(`got ${values.length} parameters, expected 3`);
    }
    return nearestRows(connection.deref() as DatabaseSync, values);
  };
}
