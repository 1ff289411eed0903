/**
 * Hides the internal tables of an application file from other programs. Schema tools would otherwise offer to drop them.
 *
 * SQLite ignores the case of the column `type` in `sqlite_schema`, whereas tools select `type = 'table'`. So a hidden table has the type
 * `TABLE`. VACUUM selects in the same way and would drop it, and earlier versions do not know that, so snapshots never have hidden tables.
 *
 * `ALTER TABLE … RENAME TO` would move an index with the type `INDEX` to the renamed table. It skips names that begin with `sqlite_`, so a
 * hidden index gets such a name.
 */
import type { DatabaseSync } from 'node:sqlite';
import { internalPrefix, keyIndexNames, stateTable } from './internal-schema.ts';

export function hasHiddenTables(db: DatabaseSync): boolean {
  return (
    db.prepare(`SELECT 1 FROM main.sqlite_schema WHERE name = '${stateTable}' AND type = 'TABLE'`).get() !== undefined
  );
}

/** Whether a statement has failed because another program has dropped the internal tables. */
export function lacksInternalTables(error: unknown): boolean {
  return error instanceof Error && error.message === `no such table: main.${stateTable}`;
}

/** Call this inside a transaction, on a connection that is not defensive. */
export function hideInternalTables(db: DatabaseSync): void {
  changeTypes(db, 'upper');
}

/** Undoes `hideInternalTables`. */
export function revealInternalTables(db: DatabaseSync): void {
  changeTypes(db, 'lower');
}

function changeTypes(db: DatabaseSync, letterCase: 'upper' | 'lower'): void {
  const { visible, hidden } = keyIndexNames;
  const names = letterCase === 'upper' ? { old: visible, new: hidden } : { old: hidden, new: visible };
  db.exec('PRAGMA writable_schema = ON');
  try {
    db.exec(`UPDATE main.sqlite_schema SET type = ${letterCase}(type) WHERE tbl_name GLOB '${internalPrefix}*'`);
    db.exec(
      `UPDATE main.sqlite_schema SET name = '${names.new}', sql = replace(sql, name, '${names.new}') WHERE name = '${names.old}'`,
    );
  } finally {
    db.exec('PRAGMA writable_schema = OFF');
  }
  markOwnCommit(db);
}

/**
 * Makes the open transaction write the page of the state table, by which `WalObserver` tells our commits from those of other programs.
 * A transaction that changes the position needs no mark. The value changes twice, because SQLite skips a write of the same bytes.
 */
export function markOwnCommit(db: DatabaseSync): void {
  db.exec(`UPDATE main.${stateTable} SET format = -format; UPDATE main.${stateTable} SET format = -format`);
}
