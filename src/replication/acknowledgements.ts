import type { ConnectedReplicas, ReplicationSource } from '../database/interface.ts';
import { BoundedCache } from '../runtime/interface.ts';
import type { AttachedReplica } from './types.ts';

/** Maximum number of stored replicas, including disconnected ones; the one that was silent the longest is dropped first. */
const maxRemembered = 1000;

type ReplicaProgress = Pick<AttachedReplica, 'replicaId' | 'replicaName' | 'durableTxId' | 'appliedTxId' | 'isNode'>;

export type NamedReplica = Pick<AttachedReplica, 'replicaId' | 'replicaName'>;

/** Defines which replicas count: those in `ackMembers` (names or ids; all if empty), and only nodes if `countsNodesOnly`. */
type CountingRules = Pick<ReplicationSource, 'ackMembers' | 'countsNodesOnly'>;

/** Whether the acknowledgements of a replica count. */
export function counts(replica: NamedReplica & Pick<ReplicaProgress, 'isNode'>, rules: CountingRules): boolean {
  const members = rules.ackMembers();
  const isTrusted = replica.isNode || !rules.countsNodesOnly();
  return isTrusted && (members.length === 0 || members.some((member) => isNamed(member, replica)));
}

function isNamed(member: string, { replicaId, replicaName }: NamedReplica): boolean {
  return member === replicaId || member === replicaName;
}

/**
 * Number of counted replicas that are connected, and names of the missing ones: from `members` or, if empty, from the known
 * replicas.
 */
export function connectedReplicas(
  connected: readonly NamedReplica[],
  members: readonly string[],
  known: readonly NamedReplica[],
): ConnectedReplicas {
  const ids = new Set(connected.map(({ replicaId }) => replicaId));
  if (members.length === 0) {
    const missing = known.filter(({ replicaId }) => !ids.has(replicaId));
    return { count: ids.size, missing: missing.map(({ replicaName }) => replicaName) };
  }
  const missing = members.filter((member) => !connected.some((replica) => isNamed(member, replica)));
  const nameOf = (member: string) => known.find(({ replicaId }) => replicaId === member)?.replicaName ?? member;
  return { count: members.length - missing.length, missing: missing.map(nameOf) };
}

/**
 * The last acknowledged positions of each replica, by id: a replica that connects twice counts once, and a disconnected one still
 * counts. A replica that returns with less, for example with a new disk, counts with its new position.
 */
export class Acknowledgements {
  readonly #replicas = new BoundedCache<string, ReplicaProgress>(maxRemembered);

  update({ replicaId, replicaName, durableTxId, appliedTxId, isNode }: ReplicaProgress): void {
    this.#replicas.setNewest(replicaId, { replicaId, replicaName, durableTxId, appliedTxId, isNode });
  }

  /** Positions of the counted replicas, highest first. Each member counts once, even if two replicas have the same name. */
  of(rules: CountingRules): { durable: number[]; applied: number[] } {
    const members = rules.ackMembers();
    const held = [...this.#replicas.values()].filter((replica) => counts(replica, rules));
    const counted: ReplicaProgress[][] =
      members.length === 0
        ? held.map((replica) => [replica])
        : members.map((member) => held.filter((replica) => isNamed(member, replica)));
    const positions = (of: (replica: ReplicaProgress) => number) =>
      counted.map((same) => Math.max(0, ...same.map(of))).sort((a, b) => b - a);
    return {
      durable: positions(({ durableTxId }) => durableTxId),
      applied: positions(({ appliedTxId }) => appliedTxId),
    };
  }
}

/** How often in a row a replica must be faster than the one ranked above it to overtake it. A single time may be chance. */
const winsToOvertake = 3;

interface Acknowledging {
  readonly durableTxId: number;
}

/**
 * Ranks replicas by how fast they acknowledge. If clients wait for only some of them, records are sent to the fastest ones first.
 * A replica that becomes slow is overtaken by the next one.
 */
export class FastestReplicas<T extends Acknowledging> {
  readonly #order: T[] = [];
  /** How often in a row each replica was faster than the one ranked above it. */
  readonly #wins = new Map<T, number>();

  /** Call this when a session has acknowledged more than before. */
  acknowledged(session: T): void {
    const place = this.#order.indexOf(session);
    if (place < 0) {
      this.#order.push(session);
      return;
    }
    const before = this.#order[place - 1];
    const after = this.#order[place + 1];
    if (before !== undefined && session.durableTxId > before.durableTxId) {
      this.#win(session, before, place);
    }
    if (after !== undefined && session.durableTxId > after.durableTxId) {
      this.#wins.delete(after);
    }
  }

  #win(session: T, before: T, place: number): void {
    const wins = (this.#wins.get(session) ?? 0) + 1;
    if (wins < winsToOvertake) {
      this.#wins.set(session, wins);
    } else {
      this.#order.splice(place - 1, 2, session, before);
      this.#wins.delete(session);
    }
  }

  ended(session: T): void {
    const place = this.#order.indexOf(session);
    if (place >= 0) {
      this.#order.splice(place, 1);
    }
    this.#wins.delete(session);
  }

  /** Forgets the ranking. Call this when the set of replicas that count may have changed. */
  clear(): void {
    this.#order.length = 0;
    this.#wins.clear();
  }

  /** Whether the session is among the fastest `count`, or there are fewer than `count`. */
  includes(session: T, count: number): boolean {
    return this.#order.length < count || this.#order.lastIndexOf(session, count - 1) >= 0;
  }
}
