import type { PlacementRule } from '../../cluster/interface.ts';
import { asQuorateError, QuorateError } from '../../errors/interface.ts';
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
  await withRivals(context, name, async () => {
    await checkCreation(context, name, rule);
    await createWithLearners(context, name, create, rule);
  });
}

/** Like `createInGroup`, for a database without content. A primary is created in one step if its cluster allows that. */
export async function createEmptyInGroup(
  context: Context,
  name: string,
  request: FollowRequest,
  rule?: PlacementRule,
): Promise<void> {
  const { databases, groups, address } = context.node;
  await withRivals(context, name, async () => {
    await checkCreation(context, name, rule);
    const isPrimary = newDatabaseSettings(name, request, address).role === 'primary';
    if (!(isPrimary && (await groups?.creator.createInOneStep(name, rule)))) {
      await createWithLearners(context, name, async () => void (await databases.create(name, request)), rule);
    }
  });
}

/**
 * Runs a creation that others may attempt at the same time, on any node. Programs ignore DATABASE_EXISTS and go on, so a loser reports it
 * only when the database can be used here.
 */
export async function withRivals<Result>(
  { node }: Context,
  name: string,
  create: () => Promise<Result>,
): Promise<Result> {
  try {
    return await create();
  } catch (thrown) {
    const error = asQuorateError(thrown);
    const isTaken = error.code === 'DATABASE_EXISTS' || error.code === 'GROUP_EXISTS';
    if (isTaken || (error.code === 'UNAVAILABLE' && node.databases.isCreating(name))) {
      await awaitRival(node, name, error);
    }
    throw thrown;
  }
}

/** Returns if the error of the lost creation still holds. @throws QuorateError DATABASE_EXISTS, UNAVAILABLE */
async function awaitRival(node: Node, name: string, { code }: QuorateError): Promise<void> {
  const hint = 'Try again in a moment.';
  if (code === 'GROUP_EXISTS') {
    // This brings the map of the node up to date, from which it learns that it gets a copy.
    await node.groups?.storeOf(name).read();
  } else if (!node.awaitsContent(name)) {
    return;
  }
  await node.awaitContent(name);
  // This may still be undone. A group whose creator is lost keeps its name, although its content never arrives.
  if (node.databases.isCreating(name)) {
    throw new QuorateError('UNAVAILABLE', `database ${name} is still being created`, { hint });
  }
  node.databases.checkNewName(name);
  await checkNewDatabase(node, name, undefined);
  // A group to which this node does not belong keeps its own error.
  if (code !== 'GROUP_EXISTS') {
    throw new QuorateError('UNAVAILABLE', `another creation of ${name} has failed meanwhile`, { hint });
  }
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
    throw error;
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
