/**
 * The planner: a pure function that decides on which nodes each database should be, and which of them should lead it. It depends only on
 * the present state, so the same function answers `--dry-run`, and a new planner continues where a failed one has stopped.
 */
import { balanceCopies, balancePrimaries, freeFullDisks, replacePrimary } from './balance.ts';
import { enforceCopyRule } from './copy-rules.ts';
import { createLayout, type Layout, type PlacedDatabase } from './layout.ts';
import { avoidDetours } from './lookahead.ts';
import {
  type Move,
  moveReasons,
  type Obstacle,
  type PlacementPlan,
  type PlannedDatabase,
  type PlannedNode,
} from './types.ts';

/** Returns the moves that the cluster needs. As a rule nothing is left to move after them, unless they make room on a full disk. */
export function planPlacement(nodes: readonly PlannedNode[], databases: readonly PlannedDatabase[]): PlacementPlan {
  if (isSuspended(nodes)) {
    return { moves: [], obstacles: [], isSuspended: true };
  }
  const layout = createLayout(nodes, databases);
  const obstacles = arrange(layout);
  const firstMoves = movesOf(layout);
  if (firstMoves.length === 0) {
    return { moves: firstMoves, obstacles, isSuspended: false };
  }
  const needsLaterPlans = avoidDetours(layout, obstacles, arrange);
  const directMoves = needsLaterPlans ? movesOf(layout) : firstMoves;
  // If only detours are possible, they make the room that the other moves wait for.
  return { moves: directMoves.length > 0 ? directMoves : firstMoves, obstacles, isSuspended: false };
}

/** Makes the changes for which the nodes have room now. */
function arrange(layout: Layout): Obstacle[] {
  const obstacles = new Map<string, Obstacle>();
  const recordObstacle = (database: string, cause: Obstacle['cause'] | undefined) =>
    cause && !obstacles.has(database) && obstacles.set(database, { database, cause });
  // If room is short, repairs get it.
  const needsRepair = ({ members }: PlacedDatabase) => members.some(({ presence }) => presence === 'lost');
  const { urgent = [], other = [] } = Object.groupBy(layout.databases, (one) =>
    needsRepair(one) ? 'urgent' : 'other',
  );
  for (const placed of urgent.concat(other)) {
    recordObstacle(placed.database.name, enforceCopyRule(layout, placed));
  }
  freeFullDisks(layout);
  balanceCopies(layout);
  for (const placed of layout.databases) {
    recordObstacle(placed.database.name, replacePrimary(placed));
  }
  balancePrimaries(layout);
  return [...obstacles.values()];
}

function movesOf(layout: Layout): Move[] {
  const moves = layout.databases.flatMap((placed) => placed.toMove() ?? []);
  return moves.sort((a, b) => moveReasons.indexOf(a.reason) - moveReasons.indexOf(b.reason));
}

/** When many nodes are away at once, the cause is probably the network, and copying their databases would overload the others. */
export function isSuspended(nodes: readonly Pick<PlannedNode, 'presence'>[]): boolean {
  return 3 * nodes.filter(({ presence }) => presence !== 'up').length > nodes.length;
}
