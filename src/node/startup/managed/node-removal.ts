/**
 * `quorate cluster remove`: takes a node that does not run out of all groups, and out of etcd. A group with too few reachable members
 * changes only by force, because that can lose acknowledged writes.
 */
import { GroupStore, type ManagedEtcd } from '../../../cluster/interface.ts';
import { asQuorateError, errorCodes, QuorateError } from '../../../errors/interface.ts';
import type { Group, RemoveNodeResponse } from '../../../proto/interface.ts';
import type { Runtime } from '../../../runtime/interface.ts';
import { systemDatabaseName } from '../../basics/settings/database-names.ts';
import { forEachGroup } from '../../topology/groups/each-group.ts';
import type { Groups } from '../../topology/groups/groups.ts';
import { groupForecast, type MemberState, workingCoordinator } from '../../topology/peers/group-forecast.ts';

interface Removal {
  readonly name: string;
  /** Whether to remove it also where that may lose acknowledged writes. */
  readonly force: boolean;
  readonly groups: Groups;
  readonly etcd: ManagedEtcd;
  readonly runtime: Runtime;
}

/** Whether each node can be reached, by node id. */
type NodeStates = ReadonlyMap<string, MemberState>;

/** How long a removal from one group is repeated while that group moves or elects a primary, and the delay, in milliseconds. */
const leavePolling = { limitMs: 15_000, tickMs: 250 } as const;

/** @throws QuorateError MEMBER_NOT_FOUND, MEMBER_EXISTS if it runs; UNAVAILABLE if it needs force; errors of `Groups.leave` */
export async function removeNode(removal: Removal): Promise<RemoveNodeResponse> {
  const { name, groups, etcd, runtime } = removal;
  const containsNode = ({ members }: { readonly members: readonly { readonly name: string }[] }) =>
    members.some((member) => member.name === name);
  const leftDatabases = new Set<string>();
  const remainingGroups = async () =>
    (await groups.listAll())
      .filter((group) => containsNode(group) && !leftDatabases.has(group.database))
      .map((group) => withPrimary(group, groups));
  const groupsOfNode = await remainingGroups();
  const isEtcdMember = containsNode({ members: await etcd.members() });
  if (groupsOfNode.length === 0 && !isEtcdMember) {
    throw new QuorateError('MEMBER_NOT_FOUND', `the cluster has no node ${name}`, {
      hint: 'Its nodes are listed by: quorate status',
    });
  }
  const nodes = await nodeStates(removal, groupsOfNode);
  const mayLoseWrites: string[] = [];
  // Repeat until no group is left, because new databases get this member until it has left the group of `systemdb`.
  for (let next = groupsOfNode; next.length > 0; next = await remainingGroups()) {
    const forced = databasesNeedingForce(next, nodes, removal);
    const databases = next.map(({ database }) => database);
    await forEachGroup({ runtime, activity: `removing ${name} from its groups` }, databases, async (database) => {
      if (forced.has(database)) {
        await removeByForce(removal, database);
      } else {
        await removeSafely(removal, database);
      }
      leftDatabases.add(database);
    });
    mayLoseWrites.push(...forced);
  }
  await forgetDrainsOfRemovedNodes(groups);
  if (isEtcdMember) {
    await etcd.removeMember(name);
  }
  return { databases: [...leftDatabases].sort(), mayLoseWrites: mayLoseWrites.sort() };
}

/** Adds the primary to a group in which this node is no member. Without it, the forecast would assume that an election is needed. */
function withPrimary(group: Group, groups: Groups): Group {
  const isRemote = groups.placement?.remoteMembers(group.database) !== undefined;
  return isRemote && !group.idle ? { ...group, leader: groups.currentPrimaryOf(group.database) ?? '' } : group;
}

/**
 * Removes the node through the primary of a group, which may be that node itself until its lease has ended. Where databases are spread, a
 * move can change the group or its primary at any moment, and can take the node out first. A move that still names the node ends by itself
 * (`nextMoveStep`).
 * @throws QuorateError as `Groups.leave` does
 */
async function removeSafely({ name, groups, runtime }: Removal, database: string): Promise<void> {
  const untilMs = runtime.clock.monotonicMs() + leavePolling.limitMs;
  for (;;) {
    try {
      await groups.leave(database, name);
      return;
    } catch (error) {
      const { config } = await new GroupStore(groups.coordinator, database).read();
      if (config?.members.some((member) => member.name === name) !== true) {
        return;
      }
      if (errorCodes[asQuorateError(error).code].retry === undefined || runtime.clock.monotonicMs() > untilMs) {
        throw error;
      }
    }
    await runtime.timers.sleep(leavePolling.tickMs);
  }
}

async function forgetDrainsOfRemovedNodes({ coordinator, placement }: Groups): Promise<void> {
  if (placement?.isEnabled !== true) {
    return;
  }
  await new GroupStore(coordinator, systemDatabaseName).amendConfig((config) => {
    const drains = Object.entries(config.clusterPlacement?.drains ?? {});
    const kept = drains.filter(([id]) => config.members.some(({ nodeId }) => nodeId === id));
    const clusterPlacement = { ...config.clusterPlacement, drains: Object.fromEntries(kept) };
    return kept.length === drains.length ? undefined : { ...config, clusterPlacement };
  });
}

/** Which nodes can be reached. @param groupsOfNode the groups of the node @throws QuorateError MEMBER_EXISTS if it runs */
async function nodeStates({ name, groups }: Removal, groupsOfNode: readonly Group[]): Promise<NodeStates> {
  const group = groupsOfNode.find(({ database }) => database === systemDatabaseName) ?? groupsOfNode.at(-1);
  // The group is passed as not idle, because a health check skips idle groups.
  const [examined] = await groups.commands.health.addHealth(group ? [{ ...group, idle: false }] : []);
  const nodes = new Map(examined?.health?.members.map(({ nodeId, reachable }) => [nodeId, { reachable }]));
  if (examined?.members.some((member) => member.name === name && nodes.get(member.nodeId)?.reachable)) {
    throw new QuorateError('MEMBER_EXISTS', `${name} is still running`, { hint: 'Stop it first.' });
  }
  return nodes;
}

/** The databases whose groups cannot change safely. @throws QuorateError UNAVAILABLE if there are any, unless the removal is forced */
function databasesNeedingForce(
  groupsOfNode: readonly Group[],
  nodes: NodeStates,
  { name, force, runtime }: Removal,
): Set<string> {
  // The forecast assumes a healthy coordinator. Its `forcedRemovals` names the unreachable members that only force can remove.
  const surroundings = { nowMs: runtime.clock.nowMs(), coordinator: workingCoordinator, nodes };
  const forced = groupsOfNode.filter(
    (group) => !group.deleted && groupForecast(group, surroundings).forcedRemovals.includes(name),
  );
  const [first] = forced;
  if (first !== undefined && !force) {
    const message = `too few members of ${first.database} can be reached to show that they have all acknowledged writes`;
    throw new QuorateError('UNAVAILABLE', message, {
      hint: `Start the other machines. To continue without the writes that only lost ones had: quorate cluster remove ${name} --force`,
      details: { databases: forced.length },
    });
  }
  return new Set(forced.map(({ database }) => database));
}

/** @throws QuorateError WRONG_ROLE if no other member has the database */
async function removeByForce({ name, groups, runtime }: Removal, database: string): Promise<void> {
  if (!(await new GroupStore(groups.coordinator, database).removeByForce(name))) {
    throw new QuorateError('WRONG_ROLE', `only ${name} has the database ${database}`, {
      hint: `Delete it, and restore it from its backup: quorate database delete ${database}`,
    });
  }
  // Log the loss now: if a later step fails, the caller gets no answer that names this database.
  runtime.logger.warn({ database, node: name }, 'removed a node by force; writes that only lost nodes had are lost');
}
