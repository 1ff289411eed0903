/** The changes that one database needs, whatever the load of the nodes is: its number of copies, its zones, repairs and drains. */
import { chooseNode, isUp, isZoneAllowed, type Layout, type NodeLoad, type PlacedDatabase } from './layout.ts';
import type { MoveReason, Obstacle } from './types.ts';

/** Gives a database the copies that its rule demands. Returns why that is not possible, if it is not. */
export function enforceCopyRule(layout: Layout, placed: PlacedDatabase): Obstacle['cause'] | undefined {
  const { copies, hold } = placed.database;
  if (copies === 'unchanged' || hold === 'moving') {
    return undefined;
  }
  if (hold !== 'unavailable') {
    replaceBySuccessors(layout, placed);
  }
  if (hold === 'linked') {
    addLinkedCopies(layout, placed);
  }
  if (hold !== undefined) {
    return breaksRule(placed) ? hold : undefined;
  }
  if (copies === 'all') {
    copyToAllNodes(layout, placed);
  } else {
    keepCopies(layout, placed, copies);
  }
  return breaksRule(placed) ? 'no-node' : undefined;
}

/** A machine that has joined under the name of a lost one takes its places. */
function replaceBySuccessors({ nodes }: Layout, placed: PlacedDatabase): void {
  const { successors } = placed.database;
  for (const member of successors === undefined ? [] : placed.members) {
    const successor = nodes.find(({ id }) => id === successors?.get(member.id));
    if (successor !== undefined && placed.mayAdd(successor)) {
      placed.replace(member, successor, 'repair');
    }
  }
}

/** A node can lack a database that is linked there, if a move began before the link was recorded. */
function addLinkedCopies({ nodes }: Layout, placed: PlacedDatabase): void {
  const { copies, linkedNodes } = placed.database;
  for (const node of nodes) {
    if ((copies === 'all' || linkedNodes?.includes(node.id)) && placed.mayAdd(node)) {
      placed.add(node, 'copies');
    }
  }
}

function breaksRule(placed: PlacedDatabase): boolean {
  const { copies } = placed.database;
  const hasTooFew = typeof copies === 'number' && placed.members.length < copies;
  return hasTooFew || placed.members.some((member) => reasonToLeave(placed, member) !== undefined);
}

/** Why a member must give up its copy; undefined if it may keep it. */
function reasonToLeave({ database }: PlacedDatabase, member: NodeLoad): MoveReason | undefined {
  // Where all nodes have a copy, none can replace a lost one. It stays a member until somebody removes it.
  if (member.presence === 'lost' && database.copies !== 'all') {
    return 'repair';
  }
  if (!isZoneAllowed(database, member)) {
    return 'zones';
  }
  return member.drain === 'copies' ? 'drain' : undefined;
}

function copyToAllNodes({ nodes }: Layout, placed: PlacedDatabase): void {
  for (const node of nodes.filter((one) => placed.mayAdd(one))) {
    placed.add(node, 'copies');
  }
  const staying = placed.members.filter((member) => reasonToLeave(placed, member) === undefined);
  // The remaining members must be able to acknowledge writes.
  const canContinue = 2 * staying.filter(isUp).length > staying.length;
  for (const member of canContinue ? placed.members : []) {
    const reason = reasonToLeave(placed, member);
    if (reason) {
      placed.remove(member, reason);
    }
  }
}

function keepCopies(layout: Layout, placed: PlacedDatabase, copies: number): void {
  for (const node of placed.database.pinnedNodes === undefined ? [] : layout.nodes) {
    if (placed.isPinnedTo(node) && placed.mayAdd(node)) {
      placed.add(node, 'copies');
    }
  }
  replaceLeavingMembers(layout, placed, copies);
  while (placed.members.length < copies) {
    const node = chooseNode(layout, placed);
    if (node === undefined) {
      break;
    }
    placed.add(node, 'repair');
  }
  if (placed.members.every(isUp)) {
    removeSurplus(placed, copies);
    spreadOverZones(layout, placed);
  }
}

/** A member stays if no node can replace it: fewer copies would be worse. */
function replaceLeavingMembers(layout: Layout, placed: PlacedDatabase, copies: number): void {
  for (const member of placed.members) {
    const reason = reasonToLeave(placed, member);
    if (reason !== undefined && isSurplus(placed, member, copies)) {
      placed.remove(member, reason);
    } else if (reason !== undefined) {
      const node = chooseNode(layout, placed, { leaving: member });
      if (node) {
        placed.replace(member, node, reason);
      }
    }
  }
}

/** A running member is needed until enough others run. Members that are away must not take its place. */
function isSurplus({ members }: PlacedDatabase, member: NodeLoad, copies: number): boolean {
  const runningOthers = members.filter((other) => other !== member && isUp(other)).length;
  return members.length > copies && runningOthers >= (isUp(member) ? copies : 1);
}

function removeSurplus(placed: PlacedDatabase, copies: number): void {
  while (placed.members.length > copies) {
    const member =
      mostDispensableMember(placed, (one) => !placed.isWantedOn(one)) ??
      mostDispensableMember(placed, (one) => !placed.isPinnedTo(one) && one !== placed.primary);
    if (member === undefined) {
      return;
    }
    placed.remove(member, 'copies');
  }
}

/** Moves copies that share a zone to zones with fewer of them. */
function spreadOverZones(layout: Layout, placed: PlacedDatabase): void {
  // Most databases have nothing to gain, and searching all nodes for each of them would take most of the time of a plan.
  const sharesZone = ({ zone }: NodeLoad) => placed.copiesInZone(zone) > 1;
  while (layout.hasSeveralZones && placed.members.some(sharesZone)) {
    const leaving = mostDispensableMember(placed, (one) => !placed.isWantedOn(one));
    const node = leaving && chooseNode(layout, placed, { leaving });
    if (leaving === undefined || node === undefined) {
      return;
    }
    if (placed.copiesInZone(node.zone, leaving) >= placed.copiesInZone(leaving.zone, leaving)) {
      return;
    }
    placed.replace(leaving, node, 'zones');
  }
}

/** The member in the zone with the most copies of this database, and there the one with the most copies of all. */
function mostDispensableMember(placed: PlacedDatabase, mayLeave: (member: NodeLoad) => boolean): NodeLoad | undefined {
  const [member] = placed.members
    .filter(mayLeave)
    .sort((a, b) => placed.copiesInZone(b.zone) - placed.copiesInZone(a.zone) || b.copies - a.copies);
  return member;
}
