import type { PlacementRule } from '../../cluster/interface.ts';
import { isQuorateError } from '../../errors/interface.ts';
import {
  checkNewDatabase,
  deleteUnreachableDatabase,
  type FollowRequest,
  forgetGrantsInCluster,
  type Node,
  newDatabaseSettings,
  requireJoined,
} from '../../node/interface.ts';
import type { CreateDatabaseRequest } from '../../proto/interface.ts';

interface Context {
  readonly node: Node;
}

/** Creates a database, and its group if there is one for all databases. A crash leaves both or nothing. */
export async function createInGroup(
  context: Context,
  name: string,
  create: () => Promise<void>,
  rule?: PlacementRule,
): Promise<void> {
  await checkCreation(context, name, rule);
  await createWithLearners(context, name, create, rule);
}

/** Like `createInGroup`, for a database without content. A primary is created in one step if its cluster allows that. */
export async function createEmptyInGroup(
  context: Context,
  name: string,
  request: FollowRequest,
  rule?: PlacementRule,
): Promise<void> {
  const { databases, groups, address } = context.node;
  await checkCreation(context, name, rule);
  try {
    const isPrimary = newDatabaseSettings(name, request, address).role === 'primary';
    if (isPrimary && (await groups?.creator.createInOneStep(name, rule))) {
      return;
    }
  } catch (error) {
    await reportLostRace(context, name, error);
    throw error;
  }
  await createWithLearners(context, name, async () => void (await databases.create(name, request)), rule);
}

/** Checks that the cluster lets this node create a database. @throws QuorateError DATABASE_EXISTS, UNAVAILABLE … */
export async function checkCreation({ node }: Context, name: string, rule?: PlacementRule): Promise<void> {
  requireJoined(node);
  await node.groups?.creator.awaitOwnPromotion();
  await node.groups?.creator.settleInterruptedCreation(name);
  await checkNewDatabase(node, name, rule);
  node.groups?.refuseCollectionName(name);
}

async function createWithLearners(
  context: Context,
  name: string,
  create: () => Promise<void>,
  rule: PlacementRule | undefined,
): Promise<void> {
  const createAll = async () => {
    await create();
    await includeInGroup(context, name, rule);
  };
  const { databases, groups } = context.node;
  if (groups === undefined) {
    await createAll();
  } else {
    await databases.createWithCrashMarker(name, createAll);
  }
}

/** Adds a new database to a group if there is one for all databases; deletes the database if it certainly gets none. */
export async function includeInGroup({ node }: Context, name: string, rule?: PlacementRule): Promise<void> {
  try {
    await node.groups?.creator.createInheritedGroup(name, rule);
  } catch (error) {
    if (!node.databases.isInGroup(name) && !node.databases.creations.mayHaveGroup(name)) {
      await node.databases.delete(name);
    }
    await reportLostRace({ node }, name, error);
    throw error;
  }
}

/** @throws QuorateError DATABASE_EXISTS if a creation has failed because another node has created the same name meanwhile */
async function reportLostRace({ node }: Context, name: string, error: unknown): Promise<void> {
  if (isQuorateError(error) && error.code === 'GROUP_EXISTS' && !node.databases.has(name)) {
    await checkNewDatabase(node, name, undefined);
  }
}

/**
 * Deletes a database, on all members if it has a group.
 * @returns the names of members that are away, which delete it when they return
 */
export async function deleteEverywhere({ node }: Context, name: string): Promise<readonly string[]> {
  const { databases, groups, security, backupExpiry } = node;
  await groups?.creator.settleInterruptedCreation(name);
  databases.creations.requireNotRunning(name);
  // A member may lack the database, but not the group.
  if (groups !== undefined && (!databases.has(name) || databases.isInGroup(name))) {
    const deleteInGroup = async () => (await deleteUnreachableDatabase(node, name)) ?? (await groups.delete(name));
    const pending = await backupExpiry.recordDeletion(name, deleteInGroup);
    await forgetGrantsInCluster(node, name);
    return pending;
  }
  const upstream = databases.find(name)?.specification.upstream;
  await backupExpiry.recordDeletion(name, () => databases.delete(name));
  await groups?.announceCollections();
  // The upstream of a replica lives on, perhaps on another node with the same users.
  await (upstream === undefined ? forgetGrantsInCluster(node, name) : security.forgetDatabase(name, upstream));
  return [];
}

/** Converts a request to create a database. */
export function followRequestOf({ role, replication, acks }: CreateDatabaseRequest): FollowRequest {
  return {
    role,
    enabled: replication?.enabled ?? false,
    host: replication?.primaryHost ?? '',
    port: replication?.primaryPort ?? 0,
    database: replication?.primaryDatabase ?? '',
    username: replication?.primaryUsername ?? '',
    password: replication?.primaryPassword ?? '',
    acks,
    delayMs: replication?.delayMs,
    snapshotSchedule: replication?.snapshotSchedule,
    forwardWrites: replication?.forwardWrites,
  };
}
