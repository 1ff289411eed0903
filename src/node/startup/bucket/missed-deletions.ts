/**
 * Deletes the copies of databases that were deleted while this node was no member of their groups. A missing group proves nothing, because
 * the bucket may have lost it. Only the record of the deletion does, which names the id of the database.
 */
import { type BackupId, DeletionRecords } from '../../../backup/interface.ts';
import { asQuorateError } from '../../../errors/interface.ts';
import { mapConcurrently, type Runtime, Schedule } from '../../../runtime/interface.ts';
import { hexDatabaseId } from '../../basics/group-config/group-changes.ts';
import { systemDatabaseName } from '../../basics/settings/database-names.ts';
import type { NodeBackups } from '../../catalog/backup/node-backups.ts';
import type { ManagedDatabase } from '../../catalog/databases/managed-database.ts';
import { withoutGroup } from '../../topology/membership/group-joining.ts';
import type { BucketContext } from './bucket-context.ts';

/** Number of records that are verified at the same time. */
const maxConcurrentProofs = 8;

/** The record is written after the group has ended, so a running node looks for it several times, this many milliseconds apart. */
const lookups = { maxCount: 10, intervalMs: 2_000 } as const;

/** Deletes the copies of a starting node that have no group any more. It only unloads those with saved data (I6) or without a record. */
export async function removeCopiesWithoutGroup(
  { databases, backups, runtime }: Pick<BucketContext, 'databases' | 'backups' | 'runtime'>,
  groupNames: ReadonlySet<string>,
): Promise<void> {
  const copies = databases
    .list()
    .filter(
      ({ name, specification }) => specification.isInGroup && !groupNames.has(name) && name !== systemDatabaseName,
    );
  const deletable = copies.filter(({ name }) => !databases.hasSavedData(name));
  for (const { copy } of await findDeleted(backups, deletable.map(identify))) {
    try {
      databases.checkDeletion(copy.name);
      if (copy.state !== 'failed') {
        await copy.update(withoutGroup);
      }
      await databases.deleteWithFile(copy.name);
      runtime.logger.warn({ database: copy.name }, 'the database was deleted while this node was away');
    } catch (error) {
      logFailure(runtime, error, copy.name);
    }
  }
  for (const { name } of copies.filter((copy) => databases.has(copy.name))) {
    await databases.unload(name);
    const hint = `Its files stay in the folder databases/${name}.`;
    runtime.logger.warn({ database: name, hint }, 'unloaded a database that was deleted while this node was away');
  }
}

/** Finds the deletions that a running node misses: before it has joined a group again, and while it is suspended or cut off. */
export class MissedDeletions implements Disposable {
  readonly #context: BucketContext;
  readonly #schedule: Schedule;
  readonly #lookupCounts = new WeakMap<ManagedDatabase, number>();

  constructor(context: BucketContext) {
    this.#context = context;
    this.#schedule = new Schedule(context.runtime.timers);
  }

  /** Call this when groups have changed. */
  checkSoon(): void {
    this.#schedule.within(lookups.intervalMs, () => void this.#check());
  }

  async #check(): Promise<void> {
    const { memberships, databases, coordination, backups, deleteCopy } = this.#context;
    const hasNoGroup = (name: string) => coordination.map.group(name).config === undefined;
    const countOf = (copy: ManagedDatabase) => this.#lookupCounts.get(copy) ?? 0;
    const copies = [...memberships.keys()]
      .filter(hasNoGroup)
      .flatMap((name) => databases.find(name) ?? [])
      .filter((copy) => copy.databaseId !== undefined && countOf(copy) < lookups.maxCount);
    for (const copy of copies) {
      this.#lookupCounts.set(copy, countOf(copy) + 1);
    }
    for (const { copy, databaseId } of await findDeleted(backups, copies.map(identify))) {
      // A new database may have taken the name meanwhile.
      if (!this.#schedule.hasEnded && hasNoGroup(copy.name) && hexDatabaseId(copy) === databaseId) {
        deleteCopy({ database: copy.name, databaseId });
      }
    }
    if (copies.length > 0) {
      this.checkSoon();
    }
  }

  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
  }
}

function identify(copy: ManagedDatabase): BackupId & { readonly copy: ManagedDatabase } {
  return { database: copy.name, databaseId: hexDatabaseId(copy), copy };
}

/** The candidates whose deletion the bucket proves. Never fails. */
export async function findDeleted<Candidate extends BackupId>(
  { bucketTarget, targetStores, seal, downloadSignal, runtime }: NodeBackups,
  candidates: readonly Candidate[],
): Promise<readonly Candidate[]> {
  const deleted: Candidate[] = [];
  if (candidates.length === 0 || bucketTarget === undefined) {
    return deleted;
  }
  try {
    const records = new DeletionRecords(await targetStores.open(bucketTarget), seal, downloadSignal);
    // A record with an end is about a single copy, and not about a group.
    const ofGroups = (await records.list()).filter(({ end }) => end === undefined);
    const byName = Map.groupBy(ofGroups, ({ database }) => database);
    await mapConcurrently(candidates, maxConcurrentProofs, async (candidate) => {
      const { database } = candidate;
      const record = byName.get(database)?.findLast(({ databaseId }) => databaseId === candidate.databaseId);
      if (record && (await records.isFinal(record).catch((error: unknown) => logFailure(runtime, error, database)))) {
        deleted.push(candidate);
      }
    });
  } catch (error) {
    logFailure(runtime, error);
  }
  return deleted;
}

function logFailure({ logger }: Runtime, thrown: unknown, database?: string): void {
  const { code, message: error } = asQuorateError(thrown);
  logger.warn({ database, code, error }, 'could not clean up after a deletion that this node has missed');
}
