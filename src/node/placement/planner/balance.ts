/**
 * Evens out the copies and the primaries of the nodes, and frees disks that are nearly full.
 *
 * Moving whatever makes two nodes more equal would move something after each new database. So nothing moves while the nodes are within a
 * tolerance; once they are not, they are brought close to their mean. Each step goes from a node to one with at least two fewer, which
 * lowers the sum of the squares of the loads. So the steps end, and none is ever undone.
 */
import { chooseNode, isInService, type Layout, type NodeLoad, type PlacedDatabase } from './layout.ts';
import type { Obstacle } from './types.ts';

type Load = 'copies' | 'primaries';

/** Two nodes may differ by this share of the mean, and always by `minTolerance`. */
const toleranceShare = 0.04;
const minTolerance: Readonly<Record<Load, number>> = { copies: 1, primaries: 2 };

/** Bytes that a node must have left after a copy that it gets only for balance. Otherwise it might soon have to give it up again. */
const balanceSpareBytes = 256 * 1024 * 1024;

/** Whether a step from one node to another is wanted. */
type StepRule = (from: NodeLoad, to: Pick<NodeLoad, Load>) => boolean;

/** Moves the largest databases away from nodes whose disks are below their reserve. */
export function freeFullDisks(layout: Layout): void {
  const isFull = (node: NodeLoad) => node.presence === 'up' && node.roomBytes < 0;
  const affected = layout.databases.filter((placed) => placed.members.some(isFull) && mayMoveCopies(placed));
  for (const placed of affected.sort((a, b) => b.database.bytes - a.database.bytes)) {
    for (const leaving of placed.members.filter((member) => isFull(member) && !placed.isPinnedTo(member))) {
      const node = chooseReplacement(layout, placed, leaving);
      node && placed.replace(leaving, node, 'disk');
    }
  }
}

/** Moves small databases first, because they are the cheapest to copy. */
export function balanceCopies(layout: Layout): void {
  const movable = () => layout.databases.filter(mayMoveCopies).sort((a, b) => a.database.bytes - b.database.bytes);
  balance(layout, 'copies', movable, (placed, isWanted, emptiest) => {
    const candidates = placed.members.filter(
      (one) => isInService(one) && isWanted(one, emptiest) && !placed.isPinnedTo(one),
    );
    for (const leaving of candidates.sort((a, b) => b.copies - a.copies)) {
      const isPinnedPrimary = leaving === placed.primary && placed.database.isPrimaryPinned === true;
      const node = isPinnedPrimary ? undefined : chooseReplacement(layout, placed, leaving);
      if (node !== undefined && isWanted(leaving, node)) {
        placed.replace(leaving, node, 'balance');
        return true;
      }
    }
    return false;
  });
}

/** Copies move voluntarily only while all members run: a move then never leaves too few. */
function mayMoveCopies({ database, members }: PlacedDatabase): boolean {
  return typeof database.copies === 'number' && database.hold === undefined && members.every(isUp);
}

function isUp({ presence }: NodeLoad): boolean {
  return presence === 'up';
}

/** A node with plenty of room that can replace a member, without putting more copies of the database into one zone. */
function chooseReplacement(layout: Layout, placed: PlacedDatabase, leaving: NodeLoad): NodeLoad | undefined {
  const node = chooseNode(layout, placed, { leaving, spareBytes: balanceSpareBytes });
  const keepsZones = node && placed.copiesInZone(node.zone, leaving) <= placed.copiesInZone(leaving.zone, leaving);
  return keepsZones ? node : undefined;
}

/** Chooses a primary for a database whose primary is drained or leaves. Returns why that is not possible, if it is not. */
export function replacePrimary(placed: PlacedDatabase): Obstacle['cause'] | undefined {
  const { primary, database } = placed;
  const isDrained = primary?.drain !== undefined && isUp(primary);
  // An unused database whose primary is away elects one at its next request, unless a move opens it anyway.
  const isVacant = placed.isChanged && (primary === undefined || !isUp(primary));
  if (database.hold === 'moving' || !(isDrained || isVacant)) {
    return undefined;
  }
  const node = database.hold === 'unavailable' ? undefined : choosePrimary(placed);
  node && placed.setPrimary(node, isDrained ? 'drain' : 'balance');
  return node === undefined && isDrained ? 'no-primary' : undefined;
}

/** Moves the primaries of databases that are moved anyway first, because they need not be opened for it. */
export function balancePrimaries(layout: Layout): void {
  const mayMove = ({ database, members }: PlacedDatabase) =>
    database.hold === undefined && database.isPrimaryPinned !== true && members.every(isUp);
  const movable = () => layout.databases.filter(mayMove).sort((a, b) => Number(b.isChanged) - Number(a.isChanged));
  balance(layout, 'primaries', movable, (placed, isWanted, emptiest) => {
    const { primary } = placed;
    if (primary === undefined || !isInService(primary) || !isWanted(primary, emptiest)) {
      return false;
    }
    const node = choosePrimary(placed);
    const isAllowed = node !== undefined && priorityOf(placed, node) >= priorityOf(placed, primary);
    if (!isAllowed || !isWanted(primary, node)) {
      return false;
    }
    placed.setPrimary(node, 'balance');
    return true;
  });
}

/** Of the members with the highest priority that can take writes, the one that leads the fewest databases. */
function choosePrimary(placed: PlacedDatabase): NodeLoad | undefined {
  const [node] = placed.members
    .filter((member) => isInService(member) && member.roomBytes >= 0 && priorityOf(placed, member) > -Infinity)
    .sort((a, b) => priorityOf(placed, b) - priorityOf(placed, a) || a.primaries - b.primaries);
  return node;
}

function priorityOf({ database: { priorities } }: PlacedDatabase, { id }: NodeLoad): number {
  return priorities?.has(id) ? (priorities.get(id) ?? -Infinity) : 0;
}

/**
 * Takes steps until none is wanted: first those from above the mean to below it, then any beyond the tolerance.
 * @param tryStep takes at most one step for a database, and returns whether it has. No node has less load than `emptiest`
 */
function balance(
  layout: Layout,
  load: Load,
  movable: () => readonly PlacedDatabase[],
  tryStep: (placed: PlacedDatabase, isWanted: StepRule, emptiest: Pick<NodeLoad, Load>) => boolean,
): void {
  const nodes = layout.nodes.filter(isInService);
  const loads = () => nodes.map((node) => node[load]);
  const mean = loads().reduce((sum, one) => sum + one, 0) / nodes.length;
  const tolerance = Math.max(minTolerance[load], toleranceShare * mean);
  if (Math.max(...loads()) - Math.min(...loads()) <= tolerance) {
    return;
  }
  const rules: readonly StepRule[] = [
    (from, to) => from[load] > mean && to[load] < mean && from[load] - to[load] > 1,
    (from, to) => from[load] - to[load] > tolerance,
  ];
  const databases = movable();
  const takeSteps = (isWanted: StepRule) => {
    const least = Math.min(...loads());
    const emptiest = { copies: least, primaries: least };
    return databases.reduce((count, placed) => count + Number(tryStep(placed, isWanted, emptiest)), 0);
  };
  while (rules.some((isWanted) => takeSteps(isWanted) > 0)) {
    // Each round begins again with the first rule.
  }
}
