/** The planner's working copy of a cluster: where each database would be after the moves so far, and the load of each node. */
import { type Move, type MoveReason, moveReasons, type PlannedDatabase, type PlannedNode } from './types.ts';

export interface NodeLoad extends Omit<PlannedNode, 'roomBytes' | 'roomDatabases'> {
  copies: number;
  primaries: number;
  roomBytes: number;
  roomDatabases: number;
}

/** Whether a node can get copies and primaries. */
export function isInService({ presence, drain }: Pick<PlannedNode, 'presence' | 'drain'>): boolean {
  return presence === 'up' && drain === undefined;
}

export function isUp({ presence }: Pick<PlannedNode, 'presence'>): boolean {
  return presence === 'up';
}

export function isZoneAllowed({ zones }: Pick<PlannedDatabase, 'zones'>, { zone }: Pick<PlannedNode, 'zone'>): boolean {
  return zones === undefined || zones.includes(zone);
}

export function mayLead(placed: PlacedDatabase, node: NodeLoad): boolean {
  return isInService(node) && node.roomBytes >= 0 && placed.priorityOf(node) > -Infinity;
}

/** One database in the layout. Its methods keep the loads of the nodes up to date. */
export class PlacedDatabase {
  readonly database: PlannedDatabase;
  readonly #presentMembers: readonly NodeLoad[];
  #members: readonly NodeLoad[];
  #primary: NodeLoad | undefined;
  #reason: MoveReason | undefined;

  constructor(database: PlannedDatabase, members: readonly NodeLoad[]) {
    this.database = database;
    this.#presentMembers = members;
    this.#members = members;
    this.#primary = members.find(({ id }) => id === database.primary);
    for (const member of members) {
      member.copies += 1;
      member.primaries += Number(member === this.#primary);
    }
  }

  get members(): readonly NodeLoad[] {
    return this.#members;
  }

  get primary(): NodeLoad | undefined {
    return this.#primary;
  }

  /** Whether the plan changes anything about it so far. */
  get isChanged(): boolean {
    return this.#reason !== undefined;
  }

  isPinnedTo({ id }: NodeLoad): boolean {
    return this.database.pinnedNodes?.includes(id) === true;
  }

  /** Number of members that get a new copy. */
  get joiningCount(): number {
    return this.isChanged ? this.#members.filter((member) => !this.hasCopyNow(member)).length : 0;
  }

  hasCopyNow({ id }: NodeLoad): boolean {
    return this.database.members.includes(id);
  }

  /** The priority of a node as its primary; -Infinity if it must not lead. */
  priorityOf(node: NodeLoad): number {
    const { priorities } = this.database;
    if (priorities?.has(node.id)) {
      return priorities.get(node.id) ?? -Infinity;
    }
    return node.priority === undefined || this.hasCopyNow(node) ? 0 : node.priority;
  }

  /** Whether somebody wants this database on this member: by a pin, by a switchover, or by a priority for this database alone. */
  isWantedOn(member: NodeLoad): boolean {
    // A drain takes the role away, and with it the reason to keep this copy instead of another.
    const isPinnedPrimary =
      member === this.#primary && this.database.isPrimaryPinned === true && member.drain === undefined;
    return this.isPinnedTo(member) || isPinnedPrimary || this.priorityOf(member) > Math.max(0, member.priority ?? 0);
  }

  /** Whether a node may get a copy, and then still has `spareBytes` of room. */
  mayAdd(node: NodeLoad, spareBytes = 0): boolean {
    const { database } = this;
    const hasRoom = node.roomDatabases > 0 && node.roomBytes >= database.bytes + spareBytes;
    return (
      hasRoom &&
      isInService(node) &&
      !this.#members.includes(node) &&
      isZoneAllowed(database, node) &&
      database.excludedNodes?.includes(node.id) !== true
    );
  }

  /** Number of its copies in a zone, without the one on `ignored`. */
  copiesInZone(zone: string, ignored?: NodeLoad): number {
    let count = 0;
    for (const member of this.#members) {
      count += Number(member !== ignored && member.zone === zone);
    }
    return count;
  }

  add(node: NodeLoad, reason: MoveReason): void {
    this.#members = [...this.#members, node];
    node.copies += 1;
    this.#reserveRoom(node, 1);
    this.#recordReason(reason);
  }

  remove(node: NodeLoad, reason: MoveReason): void {
    this.#members = this.#members.filter((member) => member !== node);
    node.copies -= 1;
    this.#reserveRoom(node, -1);
    if (node === this.#primary) {
      node.primaries -= 1;
      this.#primary = undefined;
    }
    this.#recordReason(reason);
  }

  /** A copy that leaves a node makes no room for others of the same plan, because moves run in any order and can fail. */
  #reserveRoom(node: NodeLoad, copies: 1 | -1): void {
    if (!this.hasCopyNow(node)) {
      node.roomBytes -= copies * this.database.bytes;
      node.roomDatabases -= copies;
    }
  }

  replace(leaving: NodeLoad, joining: NodeLoad, reason: MoveReason): void {
    this.remove(leaving, reason);
    this.add(joining, reason);
  }

  setPrimary(node: NodeLoad, reason: MoveReason): void {
    if (this.#primary !== undefined) {
      this.#primary.primaries -= 1;
    }
    this.#primary = node;
    node.primaries += 1;
    this.#recordReason(reason);
  }

  /** A move is as urgent as the most urgent of its changes. */
  #recordReason(reason: MoveReason): void {
    if (this.#reason === undefined || moveReasons.indexOf(reason) < moveReasons.indexOf(this.#reason)) {
      this.#reason = reason;
    }
  }

  /** The nodes that give up their copies. */
  get leaving(): readonly NodeLoad[] {
    return this.isChanged ? this.#presentMembers.filter((member) => !this.#members.includes(member)) : [];
  }

  /** Lets a member that was to leave keep its copy and its role. */
  keepAsPrimary(node: NodeLoad): void {
    const replacement = this.#members.findLast((member) => !this.hasCopyNow(member) && !this.isPinnedTo(member));
    if (replacement) {
      this.remove(replacement, 'balance');
    }
    this.add(node, 'balance');
    this.setPrimary(node, 'balance');
  }

  /** The database as the next plan will find it. */
  afterMove(): PlannedDatabase {
    if (!this.isChanged) {
      return this.database;
    }
    // Former members keep their priorities, because one that is to return need not leave at all.
    const priorities = new Map(this.database.priorities);
    for (const node of [...this.#presentMembers, ...this.#members]) {
      priorities.set(node.id, this.priorityOf(node));
    }
    return { ...this.database, members: this.#members.map(({ id }) => id), primary: this.#primary?.id, priorities };
  }

  /** The difference from where the database is now; undefined if the changes cancel out. */
  toMove(): Move | undefined {
    if (this.#reason === undefined) {
      return undefined;
    }
    const { name, members: before, primary: primaryBefore, bytes } = this.database;
    const after = this.#members.map(({ id }) => id);
    const joining = after.filter((id) => !before.includes(id));
    const leaving = before.filter((id) => !after.includes(id));
    const primary = this.#primary?.id === primaryBefore ? undefined : this.#primary?.id;
    if (joining.length === 0 && leaving.length === 0 && primary === undefined) {
      return undefined;
    }
    return { database: name, reason: this.#reason, joining, leaving, primary, bytes: bytes * joining.length };
  }
}

export interface Layout {
  readonly nodes: readonly NodeLoad[];
  /** Also has the members that are no nodes of the cluster any more. */
  readonly nodesById: ReadonlyMap<string, NodeLoad>;
  readonly databases: readonly PlacedDatabase[];
  readonly hasSeveralZones: boolean;
}

/** A member that is no node of the cluster any more counts as a lost node. */
export function createLayout(planned: readonly PlannedNode[], databases: readonly PlannedDatabase[]): Layout {
  const nodes = planned.map(withoutLoad);
  const nodesById = new Map(nodes.map((node) => [node.id, node]));
  const addRemovedNode = (id: string): NodeLoad => {
    const node = withoutLoad({ id, zone: '', presence: 'lost', drain: 'copies', roomBytes: 0, roomDatabases: 0 });
    nodesById.set(id, node);
    return node;
  };
  const nodeOf = (id: string) => nodesById.get(id) ?? addRemovedNode(id);
  return {
    nodes,
    nodesById,
    databases: databases.map((database) => new PlacedDatabase(database, database.members.map(nodeOf))),
    hasSeveralZones: new Set(nodes.map(({ zone }) => zone)).size > 1,
  };
}

/** Lists the fields, so that all nodes have one shape. The planner reads them for each database, and that is then much faster. */
function withoutLoad({ id, zone, presence, drain, roomBytes, roomDatabases, priority }: PlannedNode): NodeLoad {
  return { id, zone, presence, drain, roomBytes, roomDatabases, priority, copies: 0, primaries: 0 };
}

/**
 * The best node for another copy: in the zone with the fewest copies of this database, and there the one with the fewest copies of all.
 * @param leaving the member that it replaces
 */
export function chooseNode(
  { nodes }: Pick<Layout, 'nodes'>,
  placed: PlacedDatabase,
  { leaving, spareBytes }: { readonly leaving?: NodeLoad | undefined; readonly spareBytes?: number } = {},
): NodeLoad | undefined {
  let best: NodeLoad | undefined;
  let bestZoneCopies = Infinity;
  for (const node of nodes) {
    // No zone is better than one without a copy, so a node with more copies than the best cannot win then.
    const mayWin = best === undefined || bestZoneCopies > 0 || node.copies < best.copies;
    if (mayWin && placed.mayAdd(node, spareBytes)) {
      const zoneCopies = placed.copiesInZone(node.zone, leaving);
      if (zoneCopies < bestZoneCopies || (zoneCopies === bestZoneCopies && node.copies < (best?.copies ?? 0))) {
        best = node;
        bestZoneCopies = zoneCopies;
      }
    }
  }
  return best;
}
