/**
 * Inspects a replica's triggers for a write that it forwards to the primary. They are *suspended*: kept in an internal table instead of
 * the schema, so that they do not fire. Preparing the write on the replica therefore does not reveal what they will do, and their text is
 * searched instead.
 */
import type { DatabaseSync } from 'node:sqlite';
import { foldCase, identifierOf, tokenize } from '../../sql-text/interface.ts';
import { calledFunctions } from '../driver/program-functions.ts';
import { suspendedTriggersTable } from '../tables/internal-schema.ts';

/** The functions that triggers may call in a write to these tables. Each name in the text of a trigger counts as a table that it changes. */
export function calledBySuspendedTriggers(db: DatabaseSync, tables: Iterable<string>): string[] {
  const selectTriggers = db.prepare(`SELECT sql FROM main.${suspendedTriggersTable} WHERE tbl_name = ? COLLATE NOCASE`);
  const reachedTables = new Set([...tables].map(foldCase));
  const called: string[] = [];
  // The loop also visits the names that it adds.
  for (const table of reachedTables) {
    for (const sql of selectTriggers.all(table).map((row) => String(row['sql']))) {
      called.push(...calledFunctions(sql));
      for (const name of namesIn(sql)) {
        reachedTables.add(name);
      }
    }
  }
  return called;
}

/** All words of a text without their quotes, in lower case. */
export function namesIn(sql: string): string[] {
  const names = tokenize(sql).filter(({ kind }) => kind === 'word' || kind === 'quoted');
  return names.map((token) => foldCase(identifierOf(sql, token)));
}

/**
 * Whether SQLite has refused to prepare a statement for want of a suspended trigger: one that it drops, or one of the view that it changes.
 */
export function needsSuspendedTrigger(db: DatabaseSync, { message }: Error): boolean {
  const trigger = /^no such trigger: (?:main\.)?(.*)$/is.exec(message)?.[1] ?? null;
  const view = /^cannot modify (.*) because it is a view$/s.exec(message)?.[1] ?? null;
  const query = `SELECT 1 FROM main.${suspendedTriggersTable} WHERE name = ? COLLATE NOCASE OR tbl_name = ? COLLATE NOCASE`;
  return (trigger ?? view) !== null && db.prepare(query).get(trigger, view) !== undefined;
}
