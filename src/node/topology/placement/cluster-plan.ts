/** Describes the present cluster to the planner, from the groups in the coordinator and the inventories of the nodes. */
import {
  computeQuorumSizes,
  countsForAcks,
  type GroupConfig,
  type GroupMember,
  mayBeElected,
} from '../../../cluster/interface.ts';
import type { Timers } from '../../../runtime/interface.ts';
import {
  defaultRepairAfterMs,
  isPlacedMember,
  machineNameOf,
  wantedCopies,
} from '../../basics/group-config/placement-rules.ts';
import type { ClusterInventory } from './inventories.ts';
import type { NodePresence } from './node-presence.ts';
import type { IndexedGroup } from './placement-index.ts';
import { planPlacement } from './planner/placement-plan.ts';
import { planWithoutBlocking } from './planner/threaded-planner.ts';
import type { Move, PlacementPlan, PlannedDatabase, PlannedNode } from './planner/types.ts';

export interface ClusterState {
  /** The group of `systemdb`, which lists the nodes and has the settings of the cluster. */
  readonly systemGroup: GroupConfig;
  /** The groups of all other databases. They must not change while the plan is made. */
  readonly groups: ReadonlyMap<string, IndexedGroup>;
  /** The groups with a running move. */
  readonly movingGroups: readonly IndexedGroup[];
  /** The groups of the built-in databases. They are on every node, so only their primaries move, and only to drain a node. */
  readonly builtInGroups: readonly IndexedGroup[];
  readonly presence: Pick<NodePresence, 'presenceOf'>;
  readonly inventory: ClusterInventory;
  /** Milliseconds since 1970. */
  readonly nowMs: number;
}

/** The moves that the cluster needs now. */
export async function planCluster(state: ClusterState, timers: Timers): Promise<PlacementPlan> {
  const nodes = describeNodes(state).map((node) => withoutReservedRoom(node, state));
  const runningNodes = new Set(nodes.filter(({ presence }) => presence === 'up').map(({ id }) => id));
  const nodeIdsByName = new Map(state.systemGroup.members.map(({ name, nodeId }) => [name, nodeId]));
  const known = { runningNodes, nodeIdsByName, allNodes: new Set(nodeIdsByName.values()) };
  const describe = (group: IndexedGroup) => describeDatabase(state, known, group);
  const plan = await planWithoutBlocking(nodes, state.groups.values().map(describe), timers);
  const builtIn = state.builtInGroups.map(
    (group): PlannedDatabase => ({ ...describe(group), copies: 'unchanged', isPrimaryPinned: true }),
  );
  // A separate plan keeps them out of the balance.
  const builtInPlan = planPlacement(nodes, builtIn);
  const moves: Move[] = [...builtInPlan.moves, ...plan.moves];
  return { ...plan, moves, obstacles: [...builtInPlan.obstacles, ...plan.obstacles] };
}

/** Subtracts the copies that a node is still receiving. They may be partly on its disk already, so they never make it count as full. */
function withoutReservedRoom(node: PlannedNode, { movingGroups, inventory }: ClusterState): PlannedNode {
  const reservedBytes = movingGroups
    .filter(({ config }) => config.target?.joining.includes(node.id))
    .reduce((sum, { config }) => sum + (inventory.bytes.get(config.database) ?? 0), 0);
  return { ...node, roomBytes: Math.min(node.roomBytes, Math.max(0, node.roomBytes - reservedBytes)) };
}

/** A node whose inventory is unknown has no room. */
export function describeNodes(state: Pick<ClusterState, 'systemGroup' | 'presence' | 'inventory'>): PlannedNode[] {
  const { members, clusterPlacement } = state.systemGroup;
  const { repairAfterMs = defaultRepairAfterMs, drains = {} } = clusterPlacement ?? {};
  return members.filter(isPlacedMember).map(({ nodeId, zone, priority, nofailover }) => {
    const { roomBytes = 0, roomDatabases = 0 } = state.inventory.rooms.get(nodeId) ?? {};
    const presence = state.presence.presenceOf(nodeId, repairAfterMs);
    return {
      id: nodeId,
      zone,
      presence,
      drain: drains[nodeId],
      roomBytes,
      roomDatabases,
      priority: nofailover ? -Infinity : priority,
    };
  });
}

/** The ids of the nodes of the cluster. */
interface KnownNodes {
  readonly allNodes: ReadonlySet<string>;
  readonly runningNodes: ReadonlySet<string>;
  readonly nodeIdsByName: ReadonlyMap<string, string>;
}

function describeDatabase(state: ClusterState, known: KnownNodes, group: IndexedGroup): PlannedDatabase {
  const { config, primary } = group;
  const { database: name, placement, target, released, failover, pausedUntilMs = 0 } = config;
  const members = config.members.filter((member) => isPlacedMember(member) && !target?.leaving.includes(member.nodeId));
  // Whoever has turned off or paused failover wants the primary to stay, and so does an application that runs beside it.
  const isChosen = placement?.chosenPrimary === primary || placement?.pinnedNodes?.includes(primary ?? '') === true;
  return {
    name,
    bytes: state.inventory.bytes.get(name) ?? 0,
    members: members.map(({ nodeId }) => nodeId),
    primary: target?.primary ?? primary,
    copies: wantedCopies(state.systemGroup, config),
    zones: placement?.zones,
    pinnedNodes: placement?.pinnedNodes,
    excludedNodes: released?.map(({ member }) => member.nodeId),
    priorities: prioritiesOf(members),
    isPrimaryPinned: isChosen || !failover.automatic || pausedUntilMs > state.nowMs,
    linkedNodes: config.linkedNodes,
    successors: successorsOf(members, known),
    hold: holdOf(state, known, config),
  };
}

/** Undefined if all members are nodes of the cluster, as in most groups. */
function successorsOf(
  members: readonly GroupMember[],
  { allNodes, nodeIdsByName }: KnownNodes,
): PlannedDatabase['successors'] {
  const removed = members.filter(({ nodeId }) => !allNodes.has(nodeId));
  return removed.length === 0
    ? undefined
    : new Map(removed.map((member) => [member.nodeId, nodeIdsByName.get(machineNameOf(member))]));
}

/** Undefined if all members have the default, as in most groups. */
function prioritiesOf(members: readonly GroupMember[]): PlannedDatabase['priorities'] {
  if (members.every(({ priority, nofailover }) => priority === 0 && !nofailover)) {
    return undefined;
  }
  const priorityOf = (member: GroupMember) =>
    mayBeElected({ ...member, learner: false }) ? member.priority : undefined;
  return new Map(members.map((member) => [member.nodeId, priorityOf(member)]));
}

function holdOf(
  { inventory }: ClusterState,
  { runningNodes, allNodes }: KnownNodes,
  config: GroupConfig,
): PlannedDatabase['hold'] {
  const isRunning = ({ nodeId }: GroupMember) => runningNodes.has(nodeId);
  // A running learner outside a move is the member of a new database, or of one that a joining node copies.
  if (config.target !== undefined || config.members.some((member) => member.learner && isRunning(member))) {
    return 'moving';
  }
  const runningVoters = config.members.filter((member) => countsForAcks(member) && isRunning(member)).length;
  const { answers, holders } = computeQuorumSizes(config);
  // Either a new primary can be elected, or the old one can go on. Without an inventory, the database might be linked.
  if (runningVoters < Math.min(answers, holders) || !inventory.bytes.has(config.database)) {
    return inventory.bytes.has(config.database) || runningVoters === 0 ? 'unavailable' : 'moving';
  }
  const isLinked = inventory.linked.has(config.database) || config.linkedNodes?.some((id) => allNodes.has(id));
  return isLinked ? 'linked' : undefined;
}
