/**
 * Tracks `changes()`, `total_changes()` and `last_insert_rowid()` for each client. SQLite keeps them for each connection, but the
 * statements of a client run on connections that others use, too.
 */
import { isQuorateError, QuorateError } from '../../errors/interface.ts';
import { firstKeyword, verbOf } from '../../sql-text/interface.ts';
import { type ProgramFunction, scalarFunction } from '../driver/program-functions.ts';
import type { ConnectionCounters, CounterName, StatementResult } from '../driver/types.ts';

/** The counters of a new connection. */
export const initialCounters: ConnectionCounters = { changes: 0, totalChanges: 0, lastInsertRowid: 0n };

export const counterNames: readonly CounterName[] = ['changes', 'total_changes', 'last_insert_rowid'];

/** The counters of a client whose earlier statements may have run elsewhere. */
export const unknownCounters: ConnectionCounters = { ...initialCounters, unknown: counterNames };

const hints: Readonly<Record<CounterName, string>> = {
  changes: 'Use the number of changes in the result of the write, or send both statements in one batch or transaction.',
  total_changes: 'Add up the numbers of changes in the results of the writes.',
  last_insert_rowid:
    'Use the rowid in the result of the INSERT, or RETURNING, or send both statements in one batch or transaction.',
};

/** The error of a statement that reads an unknown counter. */
export function unknownCounterError(name: CounterName): QuorateError {
  const message = `${name}() is unknown here, because earlier calls may have used another connection`;
  return new QuorateError('UNSUPPORTED_STATEMENT', message, { hint: hints[name], details: { counter: name } });
}

/** The counter of an `unknownCounterError`; undefined for other errors. */
export function unknownCounterOf(error: unknown): CounterName | undefined {
  return isQuorateError(error) ? counterNames.find((name) => name === error.details?.['counter']) : undefined;
}

/** What a statement that sets `changes()` has done. */
interface CounterEffect {
  readonly changes: number;
  /** With the rows of triggers and foreign keys. */
  readonly totalChanges: number;
  /** Undefined if it has inserted no row with a rowid. */
  readonly lastInsertRowid: bigint | undefined;
}

/** The counters after a statement that sets `changes()`. Those that it has set are known from then on. */
export function withEffect(before: ConnectionCounters, effect: CounterEffect): ConnectionCounters {
  const { changes, lastInsertRowid = before.lastInsertRowid } = effect;
  const totalChanges = before.totalChanges + effect.totalChanges;
  if (before.unknown === undefined) {
    return { changes, totalChanges, lastInsertRowid };
  }
  const keepsRowid = effect.lastInsertRowid === undefined;
  const unknown = before.unknown.filter(
    (name) => name === 'total_changes' || (name === 'last_insert_rowid' && keepsRowid),
  );
  return { changes, totalChanges, lastInsertRowid, unknown };
}

/** Whether a statement may change any counter. `DROP TABLE` first deletes the rows if foreign keys need that. */
export function maySetCounters(sql: string): boolean {
  return setsChanges(sql) || firstKeyword(sql) === 'DROP';
}

/** Whether a statement sets `changes()`, also if it changes no row or fails while it runs. */
export function setsChanges(sql: string): boolean {
  return /^(?:INSERT|REPLACE|UPDATE|DELETE)$/.test(verbOf(sql));
}

/**
 * The counters after a statement that has succeeded. Results from readers, from the log and from servers of earlier versions have none.
 * Then they are derived, without the changes of triggers and without the rowid 0.
 */
export function countersAfter(before: ConnectionCounters, sql: string, result: StatementResult): ConnectionCounters {
  const { counters, changes, lastInsertRowid } = result;
  if (counters !== undefined || !setsChanges(sql)) {
    return counters ?? before;
  }
  return withEffect(before, { changes, totalChanges: changes, lastInsertRowid: lastInsertRowid || undefined });
}

/** The counters after a statement that has failed while it ran. It is undone, so none of its rows count. */
export function countersAfterFailure(before: ConnectionCounters, sql: string): ConnectionCounters {
  return setsChanges(sql) ? withEffect(before, { changes: 0, totalChanges: 0, lastInsertRowid: undefined }) : before;
}

/** Replacements for SQLite's functions on a connection that only reads, where those always return 0. */
export function counterFunctions(current: () => ConnectionCounters): ProgramFunction[] {
  const fields = { changes: 'changes', total_changes: 'totalChanges', last_insert_rowid: 'lastInsertRowid' } as const;
  const read = (name: CounterName) => {
    const counters = current();
    if (counters.unknown?.includes(name)) {
      throw unknownCounterError(name);
    }
    return BigInt(counters[fields[name]]);
  };
  return counterNames.map((name) => scalarFunction({ name, length: 0, call: () => read(name) }));
}
