/** Describes for users what each node has, and what is moving. */
import type { GroupConfig } from '../../../cluster/interface.ts';
import type * as wire from '../../../proto/interface.ts';
import { defaultRepairAfterMs } from '../../basics/group-config/placement-rules.ts';
import type { ClusterLayout } from './cluster-layout.ts';
import { describeNodes } from './cluster-plan.ts';
import type { ClusterInventory } from './inventories.ts';
import type { Move, PlacementPlan } from './planner/types.ts';

/** Maximum number of moves, and of obstacles, in an answer. The totals count all. */
const maxListed = 1_000;

interface StatusRequest {
  /** Planning takes time for each database; the rest takes time only for each node. */
  readonly withPlan: boolean;
  /** The group of a database as a dry run would change it. */
  readonly changed?: GroupConfig | undefined;
}

export async function describePlacement(
  cluster: ClusterLayout,
  systemGroup: GroupConfig,
  { withPlan, changed }: StatusRequest,
): Promise<wire.PlacementStatus> {
  const { copies = 0, repairAfterMs = defaultRepairAfterMs } = systemGroup.clusterPlacement ?? {};
  const inventory = await cluster.collectInventories(systemGroup, { withDatabases: withPlan });
  const names = new Map(systemGroup.members.map(({ nodeId, name }) => [nodeId, name]));
  const describeMove = ({
    joining,
    leaving,
    primary,
    ...move
  }: Omit<Move, 'reason'> & { reason: string }): wire.PlacementMove => {
    const nameOf = (nodeId: string) => names.get(nodeId) ?? nodeId;
    return { ...move, joining: joining.map(nameOf), leaving: leaving.map(nameOf), primary: nameOf(primary ?? '') };
  };
  const running = runningMovesOf(cluster)
    .slice(0, maxListed)
    .map((move) => describeMove({ ...move, bytes: move.joining.length * (inventory.bytes.get(move.database) ?? 0) }));
  const status = {
    copies,
    repairAfterMs,
    pauseReason: cluster.pauseReason(systemGroup) ?? '',
    databases: cluster.index.groups.size,
    nodes: describeNodePlacements(cluster, systemGroup, inventory),
    runningMoves: running,
  };
  const plan = withPlan ? await cluster.plan(systemGroup, inventory, changed) : undefined;
  return { ...status, plan: plan && describePlan(plan, describeMove) };
}

/** With the copies that running nodes make outside a move. The plan leaves those databases out, so nothing else would show them. */
function runningMovesOf(
  cluster: ClusterLayout,
): (Omit<Move, 'reason' | 'bytes'> & { readonly reason: '' | 'copies' })[] {
  const moves = cluster.movingGroups().map(({ config: { database, target } }) => {
    const { joining = [], leaving = [], primary } = target ?? {};
    return { database, reason: '' as const, joining, leaving, primary };
  });
  const copies = [...cluster.index.copying].flatMap((database) => {
    const joining = (cluster.groupOf(database)?.config.members ?? [])
      .filter(({ learner, nodeId }) => learner && cluster.presence.awayMs(nodeId) === undefined)
      .map(({ nodeId }) => nodeId);
    return joining.length === 0
      ? []
      : { database, reason: 'copies' as const, joining, leaving: [], primary: undefined };
  });
  return [...moves, ...copies];
}

function describeNodePlacements(
  cluster: ClusterLayout,
  systemGroup: GroupConfig,
  inventory: ClusterInventory,
): wire.NodePlacement[] {
  const { presence, index, builtInGroups } = cluster;
  return describeNodes({ systemGroup, presence, inventory }).map(({ id, zone, presence: state, drain = '' }) => ({
    ...index.countsOf(id),
    nodeId: id,
    name: systemGroup.members.find(({ nodeId }) => nodeId === id)?.name ?? id,
    zone,
    presence: state,
    awayMs: Math.round(presence.awayMs(id) ?? 0),
    drain,
    builtInPrimaries: builtInGroups.filter(({ primary }) => primary === id).length,
    bytes: inventory.rooms.get(id)?.totalBytes,
    keptCopies: inventory.rooms.get(id)?.keptCopies ?? [],
    roomBytes: inventory.rooms.get(id)?.roomBytes,
  }));
}

function describePlan(
  { moves, obstacles }: PlacementPlan,
  describeMove: (move: Move) => wire.PlacementMove,
): wire.PlacementPlan {
  return {
    moves: moves.slice(0, maxListed).map(describeMove),
    moveCount: moves.length,
    bytes: moves.reduce((sum, { bytes }) => sum + bytes, 0),
    obstacles: obstacles.slice(0, maxListed),
    obstacleCount: obstacles.length,
  };
}
