/** What the commands for many databases share: bounded concurrency, and results that are grouped by their message. */
import type { SelectedDatabase } from '../admin/interface.ts';
import { asQuorateError, type ErrorCode } from '../errors/interface.ts';
import { mapConcurrently, Slots } from '../runtime/interface.ts';

/** Databases that one command works on at the same time, on all nodes together. */
const maxConcurrency = 64;

/** Runs an action for each database, for at most `concurrency` of each node at a time. Begins none after `signal` is aborted. */
export async function forEachDatabase(
  databases: readonly SelectedDatabase[],
  { concurrency, signal }: { readonly concurrency: number; readonly signal?: AbortSignal | undefined },
  action: (database: SelectedDatabase) => Promise<void>,
): Promise<void> {
  const slots = new Slots(maxConcurrency);
  const run = async (database: SelectedDatabase) => {
    using _slot = await slots.acquire();
    await (signal?.aborted ? undefined : action(database));
  };
  const byNode = Map.groupBy(databases, ({ node }) => node);
  await Promise.all([...byNode.values()].map((ofNode) => mapConcurrently(ofNode, concurrency, run)));
}

/** Databases with the same warning. */
export interface DatabaseNotes {
  readonly message: string;
  readonly databases: readonly string[];
}

/** Databases with the same error. */
export interface DatabaseFailures extends DatabaseNotes {
  readonly code: ErrorCode;
  readonly hint: string | undefined;
}

/** Groups pairs of a database and a message; the most frequent first. */
export function groupNotes(notes: Iterable<readonly [database: string, message: string]>): DatabaseNotes[] {
  return [...Map.groupBy(notes, ([, message]) => message)]
    .map(([message, pairs]) => ({ message, databases: pairs.map(([database]) => database).sort() }))
    .sort((a, b) => b.databases.length - a.databases.length);
}

/** Groups pairs of a database and its error; the most frequent first. The name of the database becomes `DATABASE` in their texts. */
export function groupFailures(failures: Iterable<readonly [database: string, error: unknown]>): DatabaseFailures[] {
  const notes = [...failures].map(([database, thrown]) => {
    const { code, message, hint } = asQuorateError(thrown);
    // In an error of the SQL, the same word would be a table.
    const isAboutSql = code === 'SQL_ERROR' || code === 'CONSTRAINT_VIOLATION' || code === 'MIGRATION_CONFLICT';
    const name = new RegExp(`(?<![\\w-])${database}(?![\\w-])`, 'g');
    const general = (text: string) => (isAboutSql ? text : text.replace(name, 'DATABASE'));
    return { database, code, message: general(message), hint: hint && general(hint) };
  });
  return [...Map.groupBy(notes, ({ code, message }) => `${code} ${message}`).values()]
    .map((group) => {
      const { code, message, hint } = group[0] as (typeof notes)[number];
      return { code, message, hint, databases: group.map(({ database }) => database).sort() };
    })
    .sort((a, b) => b.databases.length - a.databases.length);
}
