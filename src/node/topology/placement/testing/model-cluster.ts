/** A cluster that exists only as the planner's input. It carries out moves at once, and fails on any that breaks a rule of placement. */
import assert from 'node:assert/strict';
import { planPlacement } from '../planner/placement-plan.ts';
import type { Move, PlacementPlan, PlannedDatabase, PlannedNode } from '../planner/types.ts';

/** A running node with plenty of room. */
export function plannedNode(id: string, change: Partial<PlannedNode> = {}): PlannedNode {
  return { id, zone: '', presence: 'up', drain: undefined, roomBytes: 2 ** 50, roomDatabases: 1e9, ...change };
}

/** Nodes `n0`, `n1` and so on, which take turns in the zones `z0`, `z1` and so on. */
export function equalNodes(count: number, zones = 1): PlannedNode[] {
  return Array.from({ length: count }, (_, index) => plannedNode(`n${index}`, { zone: `z${index % zones}` }));
}

/** A database that is led by its first member, and has as many copies as it should. */
export function plannedDatabase(
  name: string,
  members: readonly string[],
  change: Partial<PlannedDatabase> = {},
): PlannedDatabase {
  return { name, bytes: 1_000, members, primary: members[0], copies: members.length, ...change };
}

/** See the top of this file. */
export class ModelCluster {
  readonly nodes: Map<string, PlannedNode>;
  readonly databases = new Map<string, PlannedDatabase>();

  constructor(nodes: readonly PlannedNode[], databases: Iterable<PlannedDatabase> = []) {
    this.nodes = new Map(nodes.map((node) => [node.id, node]));
    for (const database of databases) {
      this.databases.set(database.name, database);
    }
  }

  /** Adds the nodes that it does not have yet. */
  growTo(nodes: readonly PlannedNode[]): void {
    for (const node of nodes.filter(({ id }) => !this.nodes.has(id))) {
      this.nodes.set(node.id, node);
    }
  }

  changeNode(id: string, change: Partial<PlannedNode>): void {
    this.nodes.set(id, { ...this.#node(id), ...change });
  }

  #node(id: string): PlannedNode {
    return this.nodes.get(id) ?? assert.fail(`no node ${id}`);
  }

  plan(): PlacementPlan {
    return planPlacement([...this.nodes.values()], [...this.databases.values()]);
  }

  /** Carries out one plan, and checks that the next one is empty. Returns the moves. */
  settle(): readonly Move[] {
    const { moves } = this.plan();
    this.apply(moves);
    assert.deepEqual(this.plan().moves.slice(0, 3), []);
    return moves;
  }

  /** The moves of one plan run at the same time, so none of them may need the room that another one makes. */
  apply(moves: readonly Move[]): void {
    const freed: [string, number][] = [];
    for (const move of moves) {
      const before = this.databases.get(move.database) as PlannedDatabase;
      const members = [...before.members.filter((id) => !move.leaving.includes(id)), ...move.joining];
      const successor = members.find((id) => this.#node(id).presence === 'up');
      const primary = move.primary ?? (move.leaving.includes(before.primary ?? '') ? successor : before.primary);
      const after = { ...before, members, primary, priorities: this.#prioritiesAfter(before, members) };
      this.#checkCopies(before, move, after);
      this.#checkPrimary(before, move, after);
      for (const id of move.joining) {
        this.#changeRoom(id, -1, before.bytes);
      }
      freed.push(...move.leaving.map((id): [string, number] => [id, before.bytes]));
      this.databases.set(move.database, after);
    }
    for (const [id, bytes] of freed) {
      this.#changeRoom(id, 1, bytes);
    }
  }

  #changeRoom(id: string, copies: 1 | -1, bytes: number): void {
    const { roomBytes, roomDatabases } = this.#node(id);
    this.changeNode(id, { roomBytes: roomBytes + copies * bytes, roomDatabases: roomDatabases + copies });
  }

  /** A new member has the priority of its node. */
  #prioritiesAfter(before: PlannedDatabase, members: readonly string[]): PlannedDatabase['priorities'] {
    const priorities = members.map((id): [string, number | undefined] => {
      const priority = before.members.includes(id) ? priorityOf(before, id) : (this.#node(id).priority ?? 0);
      return [id, priority === -Infinity ? undefined : priority];
    });
    return priorities.every(([, priority]) => priority === 0) ? undefined : new Map(priorities);
  }

  #checkCopies(before: PlannedDatabase, move: Move, after: PlannedDatabase): void {
    const check = checkOf(before, move);
    const changesCopies = move.joining.length + move.leaving.length > 0;
    // A machine that joins enters no group by itself, so the planner gives it the linked databases that belong on all nodes.
    const keepsLinks = !changesCopies || (before.copies === 'all' && move.leaving.length === 0);
    check(before.hold === undefined || (before.hold === 'linked' && keepsLinks), 'moves a database that is held');
    check(before.copies !== 'unchanged' || !changesCopies, 'changes copies that nobody has asked for');
    check(new Set(after.members).size === after.members.length, 'adds a member twice');
    for (const node of move.joining.map((id) => this.#node(id))) {
      check(before.zones?.includes(node.zone) ?? true, 'breaks the restriction to zones');
      check(node.presence === 'up' && node.drain === undefined, 'goes to a node that is away or drained');
      check(node.roomBytes >= before.bytes && node.roomDatabases > 0, 'goes to a node without room');
      check(!before.excludedNodes?.includes(node.id), 'goes to an excluded node');
    }
    for (const id of move.leaving) {
      check(!before.pinnedNodes?.includes(id) || this.#mustLeave(before, id), 'takes a pinned copy');
    }
    const running = ({ members }: PlannedDatabase) => members.filter((id) => this.#node(id).presence === 'up').length;
    const needed = typeof before.copies === 'number' ? before.copies : 1;
    check(running(after) >= Math.min(needed, running(before)), 'leaves too few running copies');
    check(after.members.length >= Math.min(needed, before.members.length), 'leaves too few copies');
  }

  #mustLeave({ zones }: PlannedDatabase, id: string): boolean {
    const { presence, drain, zone } = this.#node(id);
    return presence === 'lost' || drain === 'copies' || zones?.includes(zone) === false;
  }

  #checkPrimary(before: PlannedDatabase, move: Move, after: PlannedDatabase): void {
    if (before.primary === undefined || after.primary === before.primary) {
      return;
    }
    const check = checkOf(before, move);
    const former = this.#node(before.primary);
    const isForced = former.drain !== undefined || this.#mustLeave(before, former.id);
    check(!before.isPrimaryPinned || isForced, 'moves a pinned primary');
    const hasCandidate = after.members.some((id) => priorityOf(after, id) > -Infinity);
    check(hasCandidate || former.presence !== 'up', 'leaves no member that may lead');
    if (move.primary !== undefined) {
      const { id, presence, drain, roomBytes } = this.#node(move.primary);
      check(after.members.includes(id), 'chooses a primary without a copy');
      check(presence === 'up' && drain === undefined && roomBytes >= 0, 'chooses a primary that is out of service');
      check(priorityOf(after, id) > -Infinity, 'chooses a primary that must not lead');
      const isVoluntary = !isForced && former.presence === 'up' && after.members.includes(former.id);
      check(!isVoluntary || priorityOf(after, id) >= priorityOf(before, former.id), 'lowers the priority');
    }
  }

  /** The number of copies or primaries of each node that runs and is not drained. */
  loads(kind: 'copies' | 'primaries'): Map<string, number> {
    const inService = this.nodes.values().filter(({ presence, drain }) => presence === 'up' && drain === undefined);
    const loads = new Map(inService.map(({ id }) => [id, 0]));
    for (const { members, primary } of this.databases.values()) {
      for (const id of members.filter((one) => loads.has(one) && (kind === 'copies' || one === primary))) {
        loads.set(id, (loads.get(id) ?? 0) + 1);
      }
    }
    return loads;
  }
}

function priorityOf({ priorities }: PlannedDatabase, id: string): number {
  return priorities?.has(id) ? (priorities.get(id) ?? -Infinity) : 0;
}

function checkOf(database: PlannedDatabase, move: Move): (holds: boolean, fault: string) => void {
  return (holds, fault) => holds || assert.fail(`${JSON.stringify(move)} ${fault}: ${JSON.stringify(database)}`);
}
