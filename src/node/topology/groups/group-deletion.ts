/**
 * Deletes a database on all members of its group. The group is first marked as deleted in the coordinator (a tombstone). Each member then
 * deletes its copy and removes itself from the group, so a member that is offline does so when it returns.
 */
import { type GroupConfig, GroupStore } from '../../../cluster/interface.ts';
import { asQuorateError, isQuorateError, QuorateError } from '../../../errors/interface.ts';
import type * as wire from '../../../proto/interface.ts';
import { hexDatabaseId } from '../../basics/group-config/group-changes.ts';
import { toWireGroup } from '../../basics/group-config/group-wire.ts';
import type { GroupReconcilerOptions } from '../membership/group-reconciler.ts';
import { type GroupHealthCheck, outdatedMembers } from '../peers/group-health.ts';

interface LocalDeletionContext extends Pick<GroupReconcilerOptions, 'coordinator' | 'databases' | 'identity'> {
  /** Called when this node has deleted its copy. */
  readonly onDeleted: (database: string) => Promise<void>;
}

/**
 * Timeouts of a deletion in milliseconds, from its start: while this node still has its copy, and once only others do. `tickMs` is the
 * polling interval.
 */
const deletionTimeouts = { ownCopyMs: 10_000, otherCopiesMs: 2_000, tickMs: 20 } as const;

type DeletionContext = Pick<GroupReconcilerOptions, 'coordinator' | 'databases' | 'identity' | 'runtime'>;

interface Deletion {
  readonly database: string;
  readonly change: (change: Partial<wire.ChangeGroupRequest> & { readonly database: string }) => Promise<wire.Group>;
  readonly hasPrimary: () => boolean;
  readonly health: Pick<GroupHealthCheck, 'addHealth'>;
}

/**
 * Deletes the database of a group on all members. Returns the names of members that have not done it yet: those that are away do it
 * when they return.
 * @throws QuorateError INVALID_ARGUMENT for a database that cannot be deleted; NOT_IMPLEMENTED; errors of `change`
 */
export async function deleteOnAllMembers(context: DeletionContext, deletion: Deletion): Promise<readonly string[]> {
  const { coordinator, databases, identity, runtime } = context;
  const { database } = deletion;
  databases.checkDeletion(database);
  const { clock, timers } = runtime;
  const startMs = clock.monotonicMs();
  const store = new GroupStore(coordinator, database);
  await requireUpgraded(deletion, (await store.read()).config);
  await markDeleted(context, deletion, store, startMs + deletionTimeouts.ownCopyMs);
  if (!databases.has(database)) {
    await store.removeFromDeletedGroup(({ nodeId }) => nodeId === identity.nodeId);
  }
  for (;;) {
    const { config } = await store.read();
    const pending = config?.deleted ? config.members.map(({ name }) => name) : [];
    const limitMs = databases.has(database) ? deletionTimeouts.ownCopyMs : deletionTimeouts.otherCopiesMs;
    if (pending.length === 0 || clock.monotonicMs() - startMs > limitMs) {
      return pending;
    }
    await timers.sleep(deletionTimeouts.tickMs);
  }
}

/**
 * Refuses to delete the source of a publication that has a group and is led by another node. With a bucket, every publication has a
 * group, and no node records its links.
 * @throws QuorateError WRONG_ROLE
 */
export function refuseIfPublishedElsewhere({ databases }: Pick<DeletionContext, 'databases'>, database: string): void {
  for (const { name, specification, openDatabase } of databases.list()) {
    const part = specification.isInGroup && specification.isPartial ? openDatabase?.merging.part() : undefined;
    if (part?.kind === 'publication' && part.source === database && name !== database) {
      throw new QuorateError('WRONG_ROLE', `${name} is a publication of ${database}`, {
        hint: `Delete it first: quorate database delete ${name}`,
      });
    }
  }
}

/** @throws QuorateError NOT_IMPLEMENTED if a member would keep the database, because its version does not know of such deletions */
async function requireUpgraded({ database, health }: Deletion, config: GroupConfig | undefined): Promise<void> {
  const groups = await health.addHealth(config === undefined ? [] : [toWireGroup(config, undefined)]);
  const names = groups.flatMap(outdatedMembers);
  if (names.length > 0) {
    throw notUpgradedError(database, names);
  }
}

function notUpgradedError(database: string, names: readonly string[]): QuorateError {
  const message = `members with an earlier version cannot delete ${database}: ${names.join(', ')}`;
  return new QuorateError('NOT_IMPLEMENTED', message, { hint: 'Upgrade them, then try again.' });
}

/**
 * Asks the primary to mark the group as deleted.
 * @throws QuorateError NOT_IMPLEMENTED if the primary has an earlier version that ignores the request; `requireUpgraded` misses one that
 * does not answer in time
 */
async function deleteViaPrimary({ database, change }: Deletion): Promise<void> {
  const { deleted, members, leader } = await change({ database, deleteDatabase: true });
  if (!deleted) {
    const primary = members.filter(({ nodeId }) => nodeId === leader);
    throw notUpgradedError(
      database,
      primary.map(({ name }) => name),
    );
  }
}

/**
 * Marks the group as deleted, through its primary if it has one; this is retried during a failover. Without a primary, this node writes the
 * mark to the coordinator itself, because the members with the data may be lost forever.
 */
async function markDeleted(
  { databases, identity, runtime }: DeletionContext,
  deletion: Deletion,
  store: GroupStore,
  untilMs: number,
): Promise<void> {
  const { database, hasPrimary } = deletion;
  for (;;) {
    try {
      await deleteViaPrimary(deletion);
      return;
    } catch (error) {
      const state = await store.read();
      if (!state.config?.members.some(({ nodeId }) => nodeId === identity.nodeId)) {
        // `get` throws DATABASE_NOT_FOUND, which is the better error if this node has no such database.
        databases.get(database);
        throw error;
      }
      const mayRepeat = isCausedByElection(error) && runtime.clock.monotonicMs() < untilMs;
      if (hasPrimary() && !mayRepeat) {
        throw error;
      }
      if (!hasPrimary() && (await store.updateConfig(state, { ...state.config, deleted: true }))) {
        return;
      }
    }
    await runtime.timers.sleep(deletionTimeouts.tickMs);
  }
}

/** Whether a request may have failed because the group had no primary, or had just got another one. */
function isCausedByElection(error: unknown): boolean {
  return isQuorateError(error) && (error.code === 'UNAVAILABLE' || error.details?.['isNotPrimary'] === true);
}

/**
 * Deletes the copy of this node, which is in no group any more, and removes the node from the group of the deleted database. A different
 * database with the same name stays.
 * @param wasMember whether the database here was certainly the copy, even if it was still empty
 */
export async function deleteOwnCopy(
  { coordinator, databases, identity, onDeleted }: LocalDeletionContext,
  { database, databaseId }: Pick<GroupConfig, 'database' | 'databaseId'>,
  { wasMember = false } = {},
): Promise<void> {
  const localDatabase = databases.find(database);
  if (localDatabase !== undefined && (wasMember || hexDatabaseId(localDatabase) === databaseId)) {
    await databases.deleteWithFile(database).catch(ignoreMissing);
    await onDeleted(database);
  }
  await new GroupStore(coordinator, database).removeFromDeletedGroup(({ nodeId }) => nodeId === identity.nodeId);
}

interface Departure {
  readonly database: string;
  /** Resolves when this node has left the group. */
  readonly groupLeft: Promise<void>;
  /** The group if its database is deleted. */
  readonly deletedGroup: Pick<GroupConfig, 'database' | 'databaseId'> | undefined;
  /** Whether the local database was certainly the copy of this group, even if it was still empty. */
  readonly wasMember: boolean;
}

/** Cleans up after others have removed this node from a group or deleted the database. Errors are logged. */
export async function cleanUpAfterRemoval(
  context: LocalDeletionContext & Pick<GroupReconcilerOptions, 'runtime'>,
  departure: Departure,
): Promise<void> {
  const { database, groupLeft, deletedGroup, wasMember } = departure;
  try {
    await groupLeft;
    if (deletedGroup) {
      await deleteOwnCopy(context, deletedGroup, { wasMember });
    }
  } catch (thrown) {
    const { code, message: error } = asQuorateError(thrown);
    context.runtime.logger.error({ database, code, error }, 'could not clean up after leaving the group');
  }
}

/** A starting member can detect a deletion in two ways, so the database may be deleted already. */
function ignoreMissing(error: unknown): void {
  if (!isQuorateError(error) || error.code !== 'DATABASE_NOT_FOUND') {
    throw error;
  }
}
