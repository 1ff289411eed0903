/** The functions that programs define. Each gives another result on each connection, so that a result shows whose function ran. */
import type Database from 'quorate/better-sqlite3';

type Define = (db: Database, side: number) => unknown;

function requireNotNegative(value: unknown, side: number): number {
  if (Number(value) < 0) {
    throw new RangeError(`negative value on connection ${side}`);
  }
  return Number(value);
}

export const functions = {
  label: (db, side) => db.function('label', (value: unknown) => `${side} ${typeof value} ${value}`),
  exact: (db, side) => db.function('exact', { safeIntegers: true }, (value: unknown) => value ?? BigInt(side)),
  listed: (db, side) => db.function('listed', { varargs: true }, (...values: unknown[]) => [side, ...values].join()),
  checked: (db, side) => db.function('checked', (value: unknown) => requireNotNegative(value, side) + side),
  checked_sum: (db, side) =>
    db.aggregate('checked_sum', {
      start: side,
      step: (sum: number, value: unknown) => sum + requireNotNegative(value, side),
    }),
  // These replace functions of SQLite.
  upper: (db, side) => db.function('upper', { deterministic: true }, (value: unknown) => `upper ${side} ${value}`),
  length: (db, side) => db.function('length', { deterministic: true }, (_value: unknown) => 100 + side),
  max: (db, side) => db.aggregate('max', { start: 1000 * side, step: (count: number, _value: unknown) => count + 1 }),
} satisfies Record<string, Define>;

export type FunctionName = keyof typeof functions;

export const functionNames = Object.keys(functions) as FunctionName[];

/** Whether a statement calls one of these functions. */
export function calls(sql: string, names: Iterable<FunctionName>): boolean {
  return [...names].some((name) => new RegExp(`\\b${name}\\(`).test(sql));
}
