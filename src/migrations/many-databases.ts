/** What the commands for many databases share: bounded concurrency, and results that are grouped by their message. */
import type { SelectedDatabase } from '../admin/interface.ts';
import { asQuorateError, type ErrorCode, QuorateError } from '../errors/interface.ts';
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
    if (!signal?.aborted) {
      await action(database);
    }
  };
  const byNode = Map.groupBy(databases, ({ node }) => node);
  await Promise.all([...byNode.values()].map((ofNode) => mapConcurrently(ofNode, concurrency, run)));
}

/** Databases of one node in a row that get no answer, after which its others are not tried. */
const maxUnanswered = 8;

/** Fails the databases of a lost node at once. Each would otherwise wait for a primary, which takes hours for thousands. */
export class NodeCircuitBreaker {
  readonly #unanswered = new Map<string, number>();

  isOpen(node: string): boolean {
    return node !== '' && (this.#unanswered.get(node) ?? 0) >= maxUnanswered;
  }

  /** @throws QuorateError UNAVAILABLE; what the action throws */
  async run<Result>(node: string, action: () => Promise<Result>): Promise<Result> {
    if (this.isOpen(node)) {
      throw new QuorateError(
        'UNAVAILABLE',
        `not tried, because ${maxUnanswered} databases of the node ${node} have not answered`,
        {
          hint: 'See which nodes are missing with: quorate status',
        },
      );
    }
    let isAnswered = true;
    try {
      return await action();
    } catch (error) {
      isAnswered = !['UNAVAILABLE', 'COMMIT_IN_DOUBT'].includes(asQuorateError(error).code);
      throw error;
    } finally {
      this.#unanswered.set(node, isAnswered ? 0 : (this.#unanswered.get(node) ?? 0) + 1);
    }
  }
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

/** Groups pairs of a database and its error; the most frequent first. If an error names its database, a group has the text of its first one. */
export function groupFailures(failures: Iterable<readonly [database: string, error: unknown]>): DatabaseFailures[] {
  const notes = [...failures].map(([database, thrown]) => {
    const { code, message, hint } = asQuorateError(thrown);
    // In an error of the SQL, the same word would be a table.
    const isAboutSql = code === 'SQL_ERROR' || code === 'CONSTRAINT_VIOLATION' || code === 'MIGRATION_CONFLICT';
    const name = new RegExp(`(?<![\\w-])${database}(?![\\w-])`, 'g');
    return { database, code, message, hint, key: `${code} ${isAboutSql ? message : message.replace(name, '')}` };
  });
  return [...Map.groupBy(notes, ({ key }) => key).values()]
    .map((group) => {
      const sorted = group.toSorted((a, b) => (a.database < b.database ? -1 : 1));
      const { code, message, hint } = sorted[0] as (typeof notes)[number];
      return { code, message, hint, databases: sorted.map(({ database }) => database) };
    })
    .sort((a, b) => b.databases.length - a.databases.length);
}
