/**
 * Operations that rewrite all groups in the coordinator: continuing with one surviving node or with all of them, withdrawing the votes of a
 * node whose disk was rolled back, and moving to another coordinator.
 */
import { isQuorateError, QuorateError } from '../errors/interface.ts';
import { mapConcurrently, type Runtime } from '../runtime/interface.ts';
import type { Coordinator } from './coordinator.ts';
import { GroupStore, groupNames, recoveryTermGap } from './group-store.ts';
import type { GroupConfig } from './types.ts';

/** Maximum number of groups that are rewritten at the same time. */
const maxConcurrentChanges = 16;

/** The outcome of `continueAlone`, as names of databases. */
export interface GroupRecoveryReport {
  /** Databases whose only member is now this node. */
  readonly databases: readonly string[];
  /** Those of `databases` that had other members with data. Acknowledged writes that only those members had are lost. */
  readonly mayLoseWrites: readonly string[];
  /** Databases of which this node has no copy. */
  readonly lost: readonly string[];
}

/**
 * Makes a node the only member of all groups whose data it has, because the other members are lost for good.
 * @param remembered the groups as the node has stored them, to create again those that the coordinator has lost. The node is listed as a
 * learner in groups whose database it lacks
 */
export async function continueAlone(
  coordinator: Coordinator,
  nodeId: string,
  remembered: readonly GroupConfig[] = [],
): Promise<GroupRecoveryReport> {
  // `GroupStore.create` changes no group that still exists.
  await mapConcurrently(remembered, maxConcurrentChanges, (config) =>
    new GroupStore(coordinator, config.database).create(config, nodeId),
  );
  const hasCopy = ({ members }: GroupConfig) => members.some((one) => one.nodeId === nodeId && !one.learner);
  const copies = new Map(remembered.filter(hasCopy).map(({ database, databaseId }) => [database, databaseId]));
  const outcomes = await mapConcurrently(await groupNames(coordinator), maxConcurrentChanges, async (name) => {
    const store = new GroupStore(coordinator, name);
    const { members = [] } = (await store.read()).config ?? {};
    const hadOthers = members.some((member) => member.nodeId !== nodeId && !member.witness);
    return { name, hadOthers, isKept: await store.makeOnlyMember(nodeId, copies.get(name)) };
  });
  const kept = outcomes.filter(({ isKept }) => isKept);
  return {
    databases: kept.map(({ name }) => name),
    mayLoseWrites: kept.filter(({ hadOthers }) => hadOthers).map(({ name }) => name),
    lost: outcomes.filter(({ isKept }) => !isKept).map(({ name }) => name),
  };
}

/** What a node knows about the groups of a cluster that spreads its databases. */
export interface KnownGroups {
  /** The groups as the node has stored them, also those in which it is no member. */
  readonly remembered: readonly GroupConfig[];
  /** Groups for the copies in its folder that it does not remember, with itself as the only member. */
  readonly unremembered: readonly GroupConfig[];
  /** Takes the target of a move out of a group, without changing its voting members. */
  readonly withoutMove: (config: GroupConfig) => GroupConfig;
}

/**
 * Continues all groups with their members in a recovered coordinator, and creates those again that it has lost. No member is removed, so
 * each group elects a primary only if enough of its members answer to have all acknowledged writes (I1).
 *
 * That holds only if the members are still the right ones, and the last changes of the coordinator may be lost. So `mayLoseWrites` names
 * the databases that were moving, and those whose members are unknown.
 */
export async function continueWithMembers(
  coordinator: Coordinator,
  { remembered, unremembered, withoutMove }: KnownGroups,
): Promise<Pick<GroupRecoveryReport, 'databases' | 'mayLoseWrites'>> {
  const known = new Map([...remembered, ...unremembered].map((config) => [config.database, config]));
  const guessed = new Set(unremembered);
  const names = [...new Set([...(await groupNames(coordinator)), ...known.keys()])].sort();
  const continueGroup = async (name: string): Promise<GroupConfig | undefined> => {
    const store = new GroupStore(coordinator, name);
    const config = known.get(name);
    const created = config && { ...withoutMove(config), termBase: config.termBase + recoveryTermGap };
    // `GroupStore.create` changes no group that still exists.
    const isCreated = created !== undefined && (await store.create(created, '')) !== undefined;
    return isCreated ? config : await store.restartTerms(withoutMove);
  };
  const groups = (await mapConcurrently(names, maxConcurrentChanges, continueGroup)).filter((one) => one !== undefined);
  const isMoving = ({ target }: GroupConfig) =>
    target !== undefined && target.joining.length + target.leaving.length > 0;
  return {
    databases: groups.map(({ database }) => database),
    mayLoseWrites: groups.filter((one) => isMoving(one) || guessed.has(one)).map(({ database }) => database),
  };
}

/**
 * Makes a node a learner in all groups in which it has a vote; its disk was rolled back, so it may have lost acknowledged writes. Returns
 * their names.
 */
export async function withdrawVotes(coordinator: Coordinator, nodeId: string): Promise<readonly string[]> {
  const names = await groupNames(coordinator);
  const changed = await mapConcurrently(names, maxConcurrentChanges, (name) =>
    new GroupStore(coordinator, name).withdrawVote(nodeId).catch(skipUnreadableGroup),
  );
  return names.filter((_, index) => changed[index]);
}

/** Nobody can vote in a group whose entries cannot be read, so it must not keep a node out of the others. */
function skipUnreadableGroup(error: unknown): false {
  if (isQuorateError(error) && error.code === 'DATABASE_CORRUPT') {
    return false;
  }
  throw error;
}

const probeKey = 'moving';

/**
 * Moves all groups to another coordinator, which their nodes must use from then on. Each group ends in the old one before it begins in
 * the new one, where its terms are higher than all before. Until its nodes restart, it has no primary. Can be repeated after a failure.
 * @param leaseMs the lease that the other coordinator needs. Default: each group keeps its own
 * @returns their names
 * @throws QuorateError INVALID_ARGUMENT if both are the same; GROUP_EXISTS, COORDINATOR_UNAVAILABLE
 */
export async function moveGroups(
  from: Coordinator,
  to: Coordinator,
  { random }: Runtime,
  leaseMs?: number,
): Promise<readonly string[]> {
  const value = Buffer.from(random.bytes(16)).toString('hex');
  await from.commit([], [{ key: probeKey, value }]);
  const isSame = (await to.get(probeKey))?.value === value;
  await from.commit([], [{ key: probeKey, value: undefined }]);
  if (isSame) {
    throw new QuorateError('INVALID_ARGUMENT', 'both are the same coordinator');
  }
  const databases = await groupNames(from);
  await mapConcurrently(databases, maxConcurrentChanges, async (database) => {
    const oldStore = new GroupStore(from, database);
    const closed = await oldStore.closeForMove();
    if (closed !== undefined) {
      await new GroupStore(to, database).continueAfterMove(closed, await oldStore.readDecisions(), leaseMs);
    }
  });
  return databases;
}
