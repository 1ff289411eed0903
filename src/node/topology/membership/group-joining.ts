/**
 * Steps that are shared by creating, joining and leaving a group: preparing the local replica, checking permissions, and waiting for enough
 * members.
 */
import { asVotingMember, countsForAcks, type GroupConfig, type GroupMember } from '../../../cluster/interface.ts';
import { type Database, type DatabaseSettings, makeEmptyDatabase } from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import { holdsInTime, type Runtime } from '../../../runtime/interface.ts';
import { hexDatabaseId } from '../../basics/group-config/group-changes.ts';
import { zoneRuleOf } from '../../basics/group-config/zone-rules.ts';
import { builtInDatabases, systemDatabaseName } from '../../basics/settings/database-names.ts';
import { newDatabaseSettings } from '../../basics/settings/follow-settings.ts';
import { standalonePrimary } from '../../basics/settings/node-options.ts';
import type { DatabaseCatalog } from '../../catalog/databases/database-catalog.ts';
import type { GrpcGroupPeers } from '../peers/group-peers.ts';

/** How long creating a database waits for a promotion or for a majority of its group, and how often it checks, in milliseconds. */
export const majorityPolling = { limitMs: 10_000, tickMs: 4 };

/** The same for its other members that run. */
const otherMembersPolling = { limitMs: 1_000, tickMs: 4 };

/**
 * Returns the configuration of the group of `systemdb`, which new databases can inherit. Waits until it is loaded; undefined if this node
 * is in no such group.
 * @throws QuorateError UNAVAILABLE if the coordinator does not answer in time
 */
export async function clusterGroupConfig(
  { databases, runtime }: { readonly databases: DatabaseCatalog; readonly runtime: Runtime },
  config: () => GroupConfig | undefined,
): Promise<GroupConfig | undefined> {
  const isMember = databases.isInGroup(systemDatabaseName);
  await holdsInTime(runtime, majorityPolling, () => !isMember || config() !== undefined);
  if (isMember && config() === undefined) {
    throw new QuorateError('UNAVAILABLE', 'this node does not know its groups yet', {
      hint: 'Check that the coordinator can be reached, and try again.',
    });
  }
  return config();
}

/** Whether a member is a learner that will count for acknowledgements when it has caught up. */
function isCatchingUp(member: GroupMember | undefined): boolean {
  return member?.learner === true && countsForAcks(asVotingMember(member));
}

/** Waits until a learner is promoted, or until the time limit. @param member returns its current entry in the group */
export async function awaitPromotion(runtime: Runtime, member: () => GroupMember | undefined): Promise<void> {
  await holdsInTime(runtime, majorityPolling, () => !isCatchingUp(member()));
}

/** Checks that this node may lead a new database. @param own its entry in the group of `systemdb` @throws QuorateError WRONG_ROLE */
export function requireVotingMember(own: GroupMember): void {
  if (isCatchingUp(own)) {
    throw new QuorateError('WRONG_ROLE', 'this node is still catching up, so it cannot create databases yet', {
      hint: `Try again later, or create it on another member of the group ${systemDatabaseName}. See the progress: quorate status`,
    });
  }
  if (!countsForAcks(own)) {
    throw new QuorateError('WRONG_ROLE', 'this node never becomes primary, so it cannot create databases', {
      hint: `Create it on another member of the group ${systemDatabaseName}.`,
    });
  }
}

/**
 * Waits until a new group has as many members that count for acknowledgements as make a majority of the given configuration, or until the
 * time limit.
 * @param currentConfig returns the current configuration of the new group
 */
export async function awaitMajority(
  runtime: Runtime,
  { members }: GroupConfig,
  currentConfig: () => GroupConfig | undefined,
): Promise<void> {
  const majority = Math.floor(members.filter(countsForAcks).length / 2) + 1;
  const isReached = () => (currentConfig()?.members.filter(countsForAcks).length ?? 0) >= majority;
  await holdsInTime(runtime, majorityPolling, isReached);
}

/** Waits briefly until all running members of a new group have votes. Until then, it may not survive the loss of a node. */
export async function awaitRunningMembers(
  runtime: Runtime,
  currentConfig: () => GroupConfig | undefined,
  isAlive: (nodeId: string) => boolean | undefined,
): Promise<void> {
  const isAwaited = ({ nodeId, learner }: GroupMember) => learner && isAlive(nodeId) === true;
  await holdsInTime(runtime, otherMembersPolling, () => currentConfig()?.members.some(isAwaited) !== true);
}

/** Checks that this node can create the replica. @throws QuorateError WRONG_DATABASE, OVERLOADED, DISK_FULL */
export async function checkCanCreateReplica(
  databases: DatabaseCatalog,
  name: string,
  config: GroupConfig,
): Promise<void> {
  databases.checkDisk();
  if (databases.has(name)) {
    mustReplaceLocalDatabase(await databases.wake(name), name, config);
  } else {
    databases.checkNewName(name);
  }
}

/** Whether the group's database replaces a local one. @throws QuorateError WRONG_DATABASE for a database created by a user */
function mustReplaceLocalDatabase(localDatabase: Database, name: string, { databaseId }: GroupConfig): boolean {
  const isDifferentDatabase = localDatabase.databaseId !== undefined && hexDatabaseId(localDatabase) !== databaseId;
  if (isDifferentDatabase && builtInDatabases.has(name)) {
    // Every server creates its own built-in databases, so they always differ from those of the group.
    return true;
  }
  if (localDatabase.settings.role === 'primary' || isDifferentDatabase) {
    throw new QuorateError('WRONG_DATABASE', `this node already has a different database named ${name}`, {
      hint: `Export what you need from it, discard it on this node (quorate database discard ${name}), and join again.`,
    });
  }
  return false;
}

/**
 * Creates the replica of a node that joins a group.
 * @throws QuorateError WRONG_DATABASE if the node has a different database of that name
 */
export async function prepareReplica(
  { databases, peers }: { readonly databases: DatabaseCatalog; readonly peers: GrpcGroupPeers },
  name: string,
  config: GroupConfig,
  primary: GroupMember,
): Promise<void> {
  const group = { id: name };
  if (!databases.has(name)) {
    // The replica gets its upstream when the membership starts.
    await databases.create(name, { ...standalonePrimary, role: 'replica', group: name });
    return;
  }
  const managed = databases.get(name);
  if (mustReplaceLocalDatabase(await managed.wake(), name, config)) {
    const replication = { enabled: true, upstream: peers.upstream(primary, name) };
    await managed.becomeReplica((current) => ({ ...current, role: 'replica', replication, group }));
  } else {
    // Drop the snapshot schedule: members of a group replicate continuously.
    await managed.update(({ replication: { snapshotSchedule, ...replication }, ...current }) => ({
      ...current,
      replication,
      group,
    }));
  }
}

/**
 * Creates the empty copy with which a voter of a new database begins. It has the id of the database, so that it can become primary.
 * @param beforeUse runs when the files are written; if it throws, or the node crashes, nothing remains of them
 */
export async function createEmptyCopy(
  databases: DatabaseCatalog,
  { database: name, databaseId, placement }: GroupConfig,
  beforeUse?: () => Promise<void>,
): Promise<void> {
  const settings = newDatabaseSettings(name, { ...standalonePrimary, role: 'replica', group: name }, undefined);
  const zoneRule = zoneRuleOf(placement);
  await databases.add(name, 'opening', async (context) => {
    makeEmptyDatabase(context, { ...settings, ...(zoneRule && { zoneRule }) }, Buffer.from(databaseId, 'hex'));
    await beforeUse?.();
  });
}

/**
 * A node copies the database with the permissions of a node. Users who request this must therefore have their permissions on
 * the primary, too: both nodes share their users if both are members of the group of `systemdb`.
 * @throws QuorateError PERMISSION_DENIED
 */
export function checkSharedUsers(systemGroup: GroupConfig | undefined, primary: GroupMember): void {
  if (systemGroup?.members.some(({ nodeId }) => nodeId === primary.nodeId) !== true) {
    throw new QuorateError('PERMISSION_DENIED', `this node does not share its users with ${primary.name}`, {
      hint: 'Join as a super-admin of this node, or create a group for systemdb first.',
    });
  }
}

/** Settings of a database that has left its group. It gets no upstream, because the cluster secret is only for members. */
export function withoutGroup({ group: _, replication, ...current }: DatabaseSettings): DatabaseSettings {
  return {
    ...current,
    hasLeftGroup: true,
    acks: undefined,
    replication: { ...replication, enabled: false, upstream: undefined },
  };
}
