/** The steps of a program, what they return, and how a failure prints both. */
import { inspect } from 'node:util';
import type { FunctionName } from './functions.ts';

export type Value = null | number | bigint | string | Uint8Array;

/** One of the two connections of a program. */
export type Side = 0 | 1;

export interface SqlStep {
  /** `get` returns the first row of a query, and `all` each one. */
  readonly kind: 'write' | 'all' | 'get';
  readonly on: Side;
  readonly sql: string;
  readonly args?: readonly Value[];
  /** Whether integers are returned as `bigint`. */
  readonly bigints?: boolean;
}

export type ConnectionStep =
  | SqlStep
  | { readonly kind: 'begin'; readonly on: Side; readonly mode: 'DEFERRED' | 'IMMEDIATE' }
  | { readonly kind: 'commit' | 'rollback'; readonly on: Side }
  | { readonly kind: 'define'; readonly on: Side; readonly name: FunctionName }
  /** Closes the connection and opens a new one. */
  | { readonly kind: 'reopen'; readonly on: Side };

/** `switchover` makes one of two nodes the primary, on paths that have a group. */
export type Step = ConnectionStep | { readonly kind: 'switchover'; readonly to: 0 | 1 };

/** What a step has returned or thrown. */
export interface Outcome {
  readonly code?: unknown;
  readonly message?: unknown;
  readonly rows?: unknown;
  readonly columns?: unknown;
  /** The table, column and declared type behind each column. */
  readonly origins?: unknown;
  readonly changes?: unknown;
  readonly lastInsertRowid?: unknown;
  readonly inTransaction?: unknown;
}

/** A connection on some path. It reports errors as outcomes. */
export interface Connection {
  take(step: Exclude<ConnectionStep, { kind: 'reopen' }>): Outcome | Promise<Outcome>;
  /** Rolls back an open transaction. */
  close(): void | Promise<void>;
}

export function isSql(step: Step): step is SqlStep {
  return 'sql' in step;
}

/** The statement for a step on interfaces that control transactions with SQL. */
export function sqlStepOf(step: Exclude<ConnectionStep, { kind: 'reopen' | 'define' }>): SqlStep {
  if (isSql(step)) {
    return step;
  }
  return { kind: 'write', on: step.on, sql: step.kind === 'begin' ? `BEGIN ${step.mode}` : step.kind.toUpperCase() };
}

export function describeStep(step: Step): string {
  if (step.kind === 'switchover') {
    return `-- switchover to node ${step.to}`;
  }
  const side = 'AB'[step.on];
  if (step.kind === 'define' || step.kind === 'reopen') {
    return `${side}: -- ${step.kind === 'define' ? `define ${step.name}()` : 'close and open again'}`;
  }
  const { kind, sql, args = [], bigints } = sqlStepOf(step);
  const notes = [args.length > 0 && show(args), kind === 'get' && 'first row', bigints && 'as bigint'].filter(Boolean);
  return `${side}: ${sql};${notes.length > 0 ? ` -- ${notes.join(', ')}` : ''}`;
}

export function show(value: unknown): string {
  return inspect(value, { breakLength: Number.POSITIVE_INFINITY, compact: true, depth: 5, maxStringLength: 200 });
}
