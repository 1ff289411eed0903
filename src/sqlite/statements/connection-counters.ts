/**
 * Tracks `changes()`, `total_changes()` and `last_insert_rowid()` for each client. SQLite keeps them for each connection, but the
 * statements of a client run on connections that others use, too.
 */
import { verbOf } from '../../sql-text/interface.ts';
import { type ProgramFunction, scalarFunction } from '../driver/program-functions.ts';
import type { ConnectionCounters, StatementResult } from '../driver/types.ts';

/** The counters of a new connection. */
export const initialCounters: ConnectionCounters = { changes: 0, totalChanges: 0, lastInsertRowid: 0n };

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
  return {
    changes,
    totalChanges: before.totalChanges + changes,
    lastInsertRowid: lastInsertRowid || before.lastInsertRowid,
  };
}

/** The counters after a statement that has failed while it ran. It is undone, so none of its rows count. */
export function countersAfterFailure(before: ConnectionCounters, sql: string): ConnectionCounters {
  return setsChanges(sql) ? { ...before, changes: 0 } : before;
}

/** Replacements for SQLite's functions on a connection that only reads, where those always return 0. */
export function counterFunctions(current: () => ConnectionCounters): ProgramFunction[] {
  const fields = { changes: 'changes', total_changes: 'totalChanges', last_insert_rowid: 'lastInsertRowid' } as const;
  return Object.entries(fields).map(([name, field]) =>
    scalarFunction({ name, length: 0, call: () => BigInt(current()[field]) }),
  );
}
