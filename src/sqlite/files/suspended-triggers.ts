/**
 * A replica must not fire the triggers of the schema, because the log already contains their effects. So it *suspends* them: it moves
 * their definitions from `sqlite_schema` to an internal table, and back when it becomes primary.
 */

import type { DatabaseSync } from 'node:sqlite';
import { markOwnCommit } from '../tables/hidden-tables.ts';
import { suspendedTriggersTable } from '../tables/internal-schema.ts';
import type { DroppedObject } from '../tables/schema-statements.ts';
import { incrementSchemaVersion } from '../tables/sqlite-tables.ts';

/**
 * Removes all triggers from the schema and stores their definitions, in the order of their creation. A replica gets the effects
 * of triggers as row changes, so they must not run again. Call this inside a transaction.
 */
export function suspendTriggers(db: DatabaseSync): void {
  const exists = db.prepare("SELECT 1 FROM main.sqlite_schema WHERE type = 'trigger' LIMIT 1").get();
  if (exists !== undefined) {
    rewriteSchema(
      db,
      `INSERT INTO main.${suspendedTriggersTable} (name, tbl_name, sql)
         SELECT name, tbl_name, sql FROM main.sqlite_schema WHERE type = 'trigger' ORDER BY rowid;
       DELETE FROM main.sqlite_schema WHERE type = 'trigger';`,
    );
  }
}

/** Restores the suspended triggers, in the order of their creation. Call this inside a transaction. */
export function restoreTriggers(db: DatabaseSync): void {
  if (db.prepare(`SELECT 1 FROM main.${suspendedTriggersTable} LIMIT 1`).get() !== undefined) {
    rewriteSchema(
      db,
      `INSERT INTO main.sqlite_schema (type, name, tbl_name, rootpage, sql)
         SELECT 'trigger', name, tbl_name, 0, sql FROM main.${suspendedTriggersTable} ORDER BY position;
       DELETE FROM main.${suspendedTriggersTable};`,
    );
  }
}

/**
 * Edits `sqlite_schema` directly, which is enough because a trigger is only a row there. CREATE TRIGGER and DROP TRIGGER each search the
 * whole schema, which is too slow for thousands. The new schema version makes other connections read the schema again.
 */
function rewriteSchema(db: DatabaseSync, sql: string): void {
  db.exec('PRAGMA writable_schema = ON');
  try {
    db.exec(sql);
    markOwnCommit(db);
    incrementSchemaVersion(db);
  } finally {
    db.exec('PRAGMA writable_schema = RESET');
  }
}

/** Drops the suspended trigger in a `DROP` statement, or those of the dropped table or view. */
export function dropSuspendedTriggers(db: DatabaseSync, { type, name }: DroppedObject): void {
  const column = type === 'trigger' ? 'name' : 'tbl_name';
  if (type !== 'index') {
    db.prepare(`DELETE FROM main.${suspendedTriggersTable} WHERE ${column} = ? COLLATE NOCASE`).run(name);
  }
}
