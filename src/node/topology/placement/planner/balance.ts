/** The changes that depend on the load of the nodes: it frees disks that are nearly full, and chooses and evens out copies and primaries. */
import {
  chooseNode,
  isInService,
  isUp,
  isZoneAllowed,
  type Layout,
  mayLead,
  type NodeLoad,
  type PlacedDatabase,
} from './layout.ts';
import { level } from './leveling.ts';
import type { Obstacle } from './types.ts';

/** Bytes that a node must have left after a copy that it gets only for balance. Otherwise it might soon have to give it up again. */
export const balanceSpareBytes = 256 * 1024 * 1024;

/** A database of this size moves for balance only if smaller ones do not suffice. */
const largeDatabaseBytes = 1024 * 1024 * 1024;

/** Moves the largest databases away from nodes whose disks are below their reserve. */
export function freeFullDisks(layout: Layout): void {
  const missingBytes = new Map(
    layout.nodes.filter((node) => isUp(node) && node.roomBytes < 0).map((node) => [node, -node.roomBytes]),
  );
  if (missingBytes.size === 0) {
    return;
  }
  const isFull = (node: NodeLoad) => (missingBytes.get(node) ?? 0) > 0;
  const free = (node: NodeLoad, { database }: PlacedDatabase) =>
    missingBytes.set(node, (missingBytes.get(node) ?? 0) - database.bytes);
  for (const placed of layout.databases) {
    for (const node of placed.leaving) {
      free(node, placed);
    }
  }
  const affected = layout.databases.filter((placed) => placed.database.bytes > 0 && movableCopies(placed).some(isFull));
  for (const placed of affected.sort((a, b) => b.database.bytes - a.database.bytes)) {
    for (const leaving of movableCopies(placed).filter(isFull)) {
      const node = chooseReplacement(layout, placed, leaving);
      if (node !== undefined) {
        placed.replace(leaving, node, 'disk');
        free(leaving, placed);
      }
    }
  }
}

/** Replaces as few members of each database as possible, so that most moves keep a majority of the members. */
export function balanceCopies(layout: Layout): void {
  const meanPrimaries = layout.databases.length / layout.nodes.filter(isInService).length;
  level(layout, {
    load: 'copies',
    sourcesOf: movableCopies,
    costOf: ({ database, members, joiningCount, primary }, source) => {
      const copyCost = joiningCount + (database.bytes < largeDatabaseBytes ? 0 : members.length);
      // A node that gives up more primaries than it can spare must get others back, each by a switchover. This only breaks ties.
      const needsPrimary = source === primary && source.primaries - 1 < meanPrimaries;
      return 2 * copyCost + Number(needsPrimary);
    },
    chooseTarget: (placed, leaving) => chooseReplacement(layout, placed, leaving),
    takeStep: (placed, leaving, node) => placed.replace(leaving, node, 'balance'),
  });
}

/** Copies move voluntarily only while all members run: a move then never leaves too few. */
function movableCopies(placed: PlacedDatabase): readonly NodeLoad[] {
  const { database, members } = placed;
  const mayMove = typeof database.copies === 'number' && database.hold === undefined && members.every(isUp);
  return mayMove ? members.filter((member) => !placed.isWantedOn(member)) : [];
}

/** A node with plenty of room that can replace a member. The database stays in as many zones, and keeps a member that can lead. */
function chooseReplacement(layout: Layout, placed: PlacedDatabase, leaving: NodeLoad): NodeLoad | undefined {
  const node = chooseNode(layout, placed, { leaving, spareBytes: balanceSpareBytes });
  if (node === undefined || placed.copiesInZone(node.zone, leaving) > placed.copiesInZone(leaving.zone, leaving)) {
    return undefined;
  }
  const hasCandidate = mayLead(placed, node) || placed.members.some((one) => one !== leaving && mayLead(placed, one));
  return hasCandidate ? node : undefined;
}

/** Chooses a primary for a database whose primary is drained or leaves. Returns why that is not possible, if it is not. */
export function replacePrimary(placed: PlacedDatabase): Obstacle['cause'] | undefined {
  const { primary, database } = placed;
  const isDrained = primary?.drain !== undefined && isUp(primary);
  // An unused database whose primary is away elects one at its next request, unless a move opens it anyway.
  const isVacant = placed.isChanged && (primary === undefined || (!isUp(primary) && !database.isPrimaryPinned));
  if (database.hold === 'moving' || !(isDrained || isVacant)) {
    return undefined;
  }
  const node = database.hold === 'unavailable' ? undefined : choosePrimary(placed);
  if (node !== undefined) {
    placed.setPrimary(node, isDrained ? 'drain' : 'balance');
    return undefined;
  }
  // A move whose primary leaves would wait forever for a successor.
  const leavingPrimary = placed.leaving.find((member) => member.id === database.primary && isUp(member));
  if (leavingPrimary !== undefined && !placed.members.some((one) => isUp(one) && placed.priorityOf(one) > -Infinity)) {
    placed.keepAsPrimary(leavingPrimary);
    return 'no-primary';
  }
  return isDrained ? 'no-primary' : undefined;
}

/** Moves the primaries of databases that are moved anyway first, because they need not be opened for it. */
export function balancePrimaries(layout: Layout): void {
  // A member that is away will probably return and want its share, so it is too early to divide that. A lost one may stay for long.
  const mayMove = ({ database, members }: PlacedDatabase) =>
    database.hold === undefined && !database.isPrimaryPinned && members.every(({ presence }) => presence !== 'away');
  level(layout, {
    load: 'primaries',
    sourcesOf: (placed) => (placed.primary !== undefined && mayMove(placed) ? [placed.primary] : []),
    costOf: ({ isChanged }) => Number(!isChanged),
    chooseTarget: (placed, primary) => {
      const node = choosePrimary(placed);
      const isAllowed =
        node && placed.priorityOf(node) >= placed.priorityOf(primary) && isZoneAllowed(placed.database, node);
      return isAllowed ? node : undefined;
    },
    takeStep: (placed, _, node) => placed.setPrimary(node, 'balance'),
  });
}

/** Of the members with the highest priority that can take writes, the one that leads the fewest databases. */
function choosePrimary(placed: PlacedDatabase): NodeLoad | undefined {
  const isBetter = (a: NodeLoad, b: NodeLoad) =>
    (placed.priorityOf(b) - placed.priorityOf(a) || a.primaries - b.primaries) < 0;
  let best: NodeLoad | undefined;
  for (const member of placed.members) {
    if (mayLead(placed, member) && (best === undefined || isBetter(member, best))) {
      best = member;
    }
  }
  return best;
}
