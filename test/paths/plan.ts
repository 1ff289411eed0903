/** Turns a program into the steps for one path, with the outcome that each must have. */
import { adapterPaths, apiPaths, isAmong, isImpatient, type PathName } from './paths.ts';
import type { ConnectionStep, Outcome, Step } from './program.ts';
import { Reference } from './reference.ts';

/** A field of an expected outcome that may have one of several values. */
export class OneOf {
  readonly values: readonly unknown[];

  constructor(...values: unknown[]) {
    this.values = values;
  }
}

export interface Expectation {
  readonly step: Step;
  /** A field can also be a `OneOf` or a regular expression. */
  readonly outcome: Outcome;
  /** Whether the step ends only after the next one. */
  readonly waits?: boolean;
}

/** What a treatment can see and do. */
export interface Context {
  readonly path: PathName;
  readonly reference: Reference;
  /** Runs a step with the remaining treatments, and finally on SQLite. */
  readonly next: (step: ConnectionStep) => Expectation[];
}

/** How the comparison treats an allowed difference: returns what the path does for a step, and nothing if it leaves the step out. */
export type Treatment = (step: ConnectionStep, context: Context) => Expectation[];

export function planProgram(program: readonly Step[], path: PathName, treatments: readonly Treatment[]): Expectation[] {
  using reference = new Reference();
  const treat = (step: ConnectionStep, index: number): Expectation[] =>
    treatments[index]?.(step, { path, reference, next: (changed) => treat(changed, index + 1) }) ??
    onSqlite(step, path, reference);
  const expect = (step: Step): Expectation[] => {
    if (step.kind === 'switchover') {
      return [...endTransactions(), { step, outcome: {} }];
    }
    // Each connection to memory has a database of its own.
    const moved = path === 'adapter-memory' ? { ...step, on: 0 as const } : step;
    // SQLite takes the lock for a BEGIN IMMEDIATE before it finds that a transaction is open, which no program relies on.
    const own =
      moved.kind === 'begin' && reference.inTransaction(moved.on) ? { ...moved, mode: 'DEFERRED' as const } : moved;
    return isPossible(own, path, reference) && isRepeatable(own, path, reference) ? treat(own, 0) : [];
  };
  const endTransactions = () =>
    ([0, 1] as const).filter((on) => reference.inTransaction(on)).flatMap((on) => expect({ kind: 'rollback', on }));
  return [...program.flatMap(expect), ...endTransactions(), ...contentSteps(reference).flatMap(expect)];
}

/** Whether the interface of a path has a call for a step. */
function isPossible(step: ConnectionStep, path: PathName, reference: Reference): boolean {
  switch (step.kind) {
    case 'define':
      return isAmong(path, adapterPaths);
    case 'reopen':
      return path !== 'adapter-memory';
    case 'begin':
    case 'commit':
    case 'rollback':
      return !isAmong(path, apiPaths) || reference.inTransaction(step.on) === (step.kind !== 'begin');
    default:
      return true;
  }
}

/** A write whose short time limit has passed sets `changes()` to 0, so one that reads this value would differ when it is repeated. */
function isRepeatable(step: ConnectionStep, path: PathName, reference: Reference): boolean {
  const readsChanges = step.kind === 'write' && /^INSERT .*(changes\(\)|last_change|last_seen)/.test(step.sql);
  const mayExpire = isImpatient(path, step.on) && (isAmong(path, adapterPaths) || reference.inTransaction(step.on));
  return !readsChanges || !mayExpire || reference.writer === step.on;
}

/** A step that finds the database locked is left out if the connection would wait long for that answer. */
function onSqlite(step: ConnectionStep, path: PathName, reference: Reference): Expectation[] {
  const counters = reference.counters(step.on);
  const outcome = reference.take(step);
  const isSlow = outcome.code === 'SQLITE_BUSY' && isAmong(path, adapterPaths) && !isImpatient(path, step.on);
  if (isSlow) {
    reference.setCounters(step.on, counters);
  }
  return isSlow ? [] : [{ step, outcome }];
}

/** Reads the schema and all rows, after a write on each connection, which a refused write that is still queued would precede. */
function contentSteps(reference: Reference): Step[] {
  const read = (sql: string): Step => ({ kind: 'all', on: 0, sql, bigints: true });
  return [
    ...([1, 0] as const).map((on): Step => ({ kind: 'write', on, sql: `CREATE TABLE end_${on} (a)` })),
    read("SELECT name, sql FROM sqlite_schema WHERE name NOT GLOB 'sqlite_*' ORDER BY name"),
    ...reference.tables().map((table) => read(`SELECT * FROM "${table}" ORDER BY 1`)),
  ];
}
