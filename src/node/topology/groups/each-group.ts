/** Applies a change to the groups of many databases, with bounded concurrency and progress logging. */
import { mapConcurrently, type Runtime, Schedule } from '../../../runtime/interface.ts';
import { systemDatabaseName } from '../../basics/settings/database-names.ts';

/** Maximum number of concurrent group changes. Each opens a database on all members, and may need an election. */
const maxConcurrentChanges = 4;

/** Milliseconds between two log lines about the progress. */
const progressIntervalMs = 5_000;

export interface EachGroupOptions {
  readonly runtime: Runtime;
  /** Message of the log lines about the progress. */
  readonly activity: string;
  /** No further change starts after it is aborted. */
  readonly signal?: AbortSignal | undefined;
}

/**
 * Changes the groups of many databases, a few at a time. The group of `systemdb` is changed last, and only if all others have succeeded, so
 * that its state proves that they are done.
 * @throws the first error of `change`, when the changes that were running have ended; the reason of `signal`
 */
export async function forEachGroup(
  { runtime, activity, signal }: EachGroupOptions,
  databases: readonly string[],
  change: (database: string) => Promise<unknown>,
): Promise<void> {
  const failures: unknown[] = [];
  let done = 0;
  using schedule = new Schedule(runtime.timers);
  schedule.every(progressIntervalMs, () => runtime.logger.info({ done, total: databases.length }, activity));
  const changeOne = async (database: string) => {
    try {
      signal?.throwIfAborted();
      if (failures.length === 0) {
        await change(database);
        done += 1;
      }
    } catch (error) {
      failures.push(error);
    }
  };
  const others = databases.filter((database) => database !== systemDatabaseName);
  await mapConcurrently(others, maxConcurrentChanges, changeOne);
  if (databases.includes(systemDatabaseName)) {
    await changeOne(systemDatabaseName);
  }
  if (failures.length > 0) {
    throw failures[0];
  }
}
