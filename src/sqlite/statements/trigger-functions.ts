import type { DatabaseSync } from 'node:sqlite';
import { suspendedTable } from '../schema/internal-schema.ts';
import { foldCase, identifierOf, tokenize } from '../sql/tokenizer.ts';
import { isBuiltIn } from './built-in-functions.ts';
import { calledFunctions } from './program-functions.ts';

/**
 * The functions of SQLite that triggers may call when a replica forwards a write to these tables. The replica has suspended its triggers, so
 * preparing the statement does not show them. Each name in the text of a trigger counts as a table that it writes to.
 */
export function calledBySuspendedTriggers(db: DatabaseSync, tables: Iterable<string>): string[] {
  const triggersOf = db.prepare(`SELECT sql FROM main.${suspendedTable} WHERE tbl_name = ? COLLATE NOCASE`);
  const reached = new Set([...tables].map(foldCase));
  const called: string[] = [];
  // The loop also visits the names that it adds.
  for (const table of reached) {
    for (const sql of triggersOf.all(table).map((row) => String(row['sql']))) {
      called.push(...calledFunctions(sql));
      for (const name of namesIn(sql)) {
        reached.add(name);
      }
    }
  }
  return called.filter(isBuiltIn);
}

/** All words of a text without their quotes, in lower case. */
export function namesIn(sql: string): string[] {
  const names = tokenize(sql).filter(({ kind }) => kind === 'word' || kind === 'quoted');
  return names.map((token) => foldCase(identifierOf(sql, token)));
}
