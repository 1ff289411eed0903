/**
 * Avoids moves that a later plan would undo. A plan cannot use the room that its own moves make, so a cluster with full disks needs
 * several plans. A node might give up a hundred small databases in the first, a large one in the second, and get the small ones back in
 * the third. The planner therefore simulates the later plans, and sends each database straight to its final nodes if they have room now.
 */
import { balanceSpareBytes } from './balance.ts';
import {
  createLayout,
  isInService,
  isZoneAllowed,
  type Layout,
  mayLead,
  type NodeLoad,
  type PlacedDatabase,
} from './layout.ts';
import type { Obstacle } from './types.ts';

/** Limits the time of a plan. Clusters hardly ever need more than three further plans. */
const maxSimulatedPlans = 5;

/**
 * Changes the moves of a layout as described at the top of this file. Returns false if no later plan is needed, so that the layout is unchanged.
 * @param obstacles their databases are left to later plans, which give the moves their true urgency
 * @param plan adds the moves of one plan to a layout
 */
export function avoidDetours(layout: Layout, obstacles: readonly Obstacle[], plan: (layout: Layout) => void): boolean {
  const outcome = simulateLaterPlans(layout, plan);
  if (outcome === layout) {
    return false;
  }
  const blocked = new Set(obstacles.map(({ database }) => database));
  for (const [index, placed] of layout.databases.entries()) {
    if (!blocked.has(placed.database.name)) {
      moveDirectly(layout, placed, outcome.databases[index] as PlacedDatabase);
    }
  }
  return true;
}

/** Returns the layout of the last plan that moves anything. */
function simulateLaterPlans(first: Layout, plan: (layout: Layout) => void): Layout {
  let last = first;
  for (let count = 0; count < maxSimulatedPlans; count++) {
    const next = afterMoves(last);
    plan(next);
    if (next.databases.every((placed) => placed.toMove() === undefined)) {
      break;
    }
    last = next;
  }
  return last;
}

/** The layout from which the next plan starts if all moves succeed. */
function afterMoves({ nodes, databases }: Layout): Layout {
  const next = createLayout(
    nodes,
    databases.map((placed) => placed.afterMove()),
  );
  for (const { leaving, database } of databases) {
    for (const node of leaving.flatMap(({ id }) => next.nodesById.get(id) ?? [])) {
      node.roomBytes += database.bytes;
      node.roomDatabases += 1;
    }
  }
  return next;
}

/** Gives a database the members and the primary of its outcome, unless one of them must get room first. */
function moveDirectly({ nodesById }: Layout, placed: PlacedDatabase, outcome: PlacedDatabase): void {
  const members = outcome.members.map(({ id }) => nodesById.get(id) as NodeLoad);
  const joining = members.filter((node) => !placed.members.includes(node));
  const leaving = placed.members.filter((node) => !members.includes(node));
  const primary = directPrimary(placed, members, outcome);
  const hasRoom = joining.every((node) => placed.hasCopyNow(node) || placed.mayAdd(node, balanceSpareBytes));
  if (primary === undefined || !hasRoom) {
    return;
  }
  for (const node of leaving) {
    placed.remove(node, 'balance');
  }
  for (const node of joining) {
    placed.add(node, 'balance');
  }
  if (primary !== placed.primary) {
    placed.setPrimary(primary, 'balance');
  }
}

/** The final primary if it can lead now, otherwise the planned one. A database that needs no new copy can also keep its present one. */
function directPrimary(
  placed: PlacedDatabase,
  members: readonly NodeLoad[],
  outcome: PlacedDatabase,
): NodeLoad | undefined {
  const keepsCopies = members.every((node) => placed.hasCopyNow(node));
  const present = members.find((node) => node.id === placed.database.primary && isInService(node));
  const chosen =
    members.find((node) => node.id === outcome.primary?.id && mayLead(placed, node)) ??
    members.find((node) => node === placed.primary) ??
    (keepsCopies ? present : undefined);
  if (chosen === undefined || present === undefined || !isZoneAllowed(placed.database, present)) {
    return chosen;
  }
  // A primary that would have left and returned now stays, so it has no reason to yield to a lower priority.
  return placed.priorityOf(chosen) < placed.priorityOf(present) ? present : chosen;
}
