/**
 * An upstream's bookkeeping of what its replicas have acknowledged, from which it learns when a write is on enough of them. A "member"
 * here is a name or id in the database's configured list of replicas whose acknowledgements count.
 */
import type { ConnectedReplicas, ReplicationSource } from '../database/interface.ts';
import { BoundedCache } from '../runtime/interface.ts';
import type { AttachedReplica } from './types.ts';

/** Maximum number of stored replicas, including disconnected ones; the one that was silent the longest is dropped first. */
const maxStoredReplicas = 1000;

type ReplicaProgress = Pick<AttachedReplica, 'replicaId' | 'replicaName' | 'durableTxId' | 'appliedTxId' | 'isNode'>;

export type NamedReplica = Pick<AttachedReplica, 'replicaId' | 'replicaName'>;

/** Defines which replicas count: those in `ackMembers` (names or ids; all if empty), and only nodes if `countsNodesOnly`. */
type CountingRules = Pick<ReplicationSource, 'ackMembers' | 'countsNodesOnly'>;

/** Whether the acknowledgements of a replica count. */
export function isCountedReplica(
  replica: NamedReplica & Pick<ReplicaProgress, 'isNode'>,
  rules: CountingRules,
): boolean {
  const members = rules.ackMembers();
  const isTrusted = replica.isNode || !rules.countsNodesOnly();
  return isTrusted && (members.length === 0 || members.some((member) => matchesMember(member, replica)));
}

function matchesMember(member: string, { replicaId, replicaName }: NamedReplica): boolean {
  return member === replicaId || member === replicaName;
}

/**
 * Number of counted replicas that are connected, and names of the missing ones: those of `members` or, if that is empty, of
 * `knownReplicas`.
 */
export function connectedReplicas(
  connected: readonly NamedReplica[],
  members: readonly string[],
  knownReplicas: readonly NamedReplica[],
): ConnectedReplicas {
  const ids = new Set(connected.map(({ replicaId }) => replicaId));
  if (members.length === 0) {
    const missing = knownReplicas.filter(({ replicaId }) => !ids.has(replicaId));
    return { count: ids.size, missing: missing.map(({ replicaName }) => replicaName) };
  }
  const missing = members.filter((member) => !connected.some((replica) => matchesMember(member, replica)));
  const nameOf = (member: string) => knownReplicas.find(({ replicaId }) => replicaId === member)?.replicaName ?? member;
  return { count: members.length - missing.length, missing: missing.map(nameOf) };
}

/**
 * The last acknowledged positions of each replica, by id: a replica that connects twice counts once, and a disconnected one still
 * counts. A replica that returns with less, for example with a new disk, counts with its new position.
 */
export class Acknowledgements {
  readonly #replicas = new BoundedCache<string, ReplicaProgress>(maxStoredReplicas);

  update({ replicaId, replicaName, durableTxId, appliedTxId, isNode }: ReplicaProgress): void {
    this.#replicas.setNewest(replicaId, { replicaId, replicaName, durableTxId, appliedTxId, isNode });
  }

  /** Positions of the counted replicas, highest first. Each member counts once, even if two replicas have the same name. */
  countedPositions(rules: CountingRules): { durable: number[]; applied: number[] } {
    const members = rules.ackMembers();
    const countedReplicas = [...this.#replicas.values()].filter((replica) => isCountedReplica(replica, rules));
    const replicasByMember: ReplicaProgress[][] =
      members.length === 0
        ? countedReplicas.map((replica) => [replica])
        : members.map((member) => countedReplicas.filter((replica) => matchesMember(member, replica)));
    const positions = (positionOf: (replica: ReplicaProgress) => number) =>
      replicasByMember.map((sameMember) => Math.max(0, ...sameMember.map(positionOf))).sort((a, b) => b - a);
    return {
      durable: positions(({ durableTxId }) => durableTxId),
      applied: positions(({ appliedTxId }) => appliedTxId),
    };
  }
}

/** How often in a row a replica must be faster than the one ranked above it to overtake it. A single time may be chance. */
const winsToOvertake = 3;

interface RankedSession {
  readonly durableTxId: number;
}

/**
 * Ranks replicas by how fast they acknowledge. If clients wait for only some of them, records are sent to the fastest ones first.
 * A replica that becomes slow is overtaken by the next one.
 */
export class ReplicaSpeedRanking<T extends RankedSession> {
  readonly #ranking: T[] = [];
  /** How often in a row each replica was faster than the one ranked above it. */
  readonly #consecutiveWins = new Map<T, number>();

  /** Call this when a session has acknowledged more than before. */
  recordAcknowledgement(session: T): void {
    const rank = this.#ranking.indexOf(session);
    if (rank < 0) {
      this.#ranking.push(session);
      return;
    }
    const rankedAbove = this.#ranking[rank - 1];
    const rankedBelow = this.#ranking[rank + 1];
    if (rankedAbove !== undefined && session.durableTxId > rankedAbove.durableTxId) {
      this.#recordWin(session, rankedAbove, rank);
    }
    if (rankedBelow !== undefined && session.durableTxId > rankedBelow.durableTxId) {
      this.#consecutiveWins.delete(rankedBelow);
    }
  }

  #recordWin(session: T, rankedAbove: T, rank: number): void {
    const wins = (this.#consecutiveWins.get(session) ?? 0) + 1;
    if (wins < winsToOvertake) {
      this.#consecutiveWins.set(session, wins);
    } else {
      this.#ranking.splice(rank - 1, 2, session, rankedAbove);
      this.#consecutiveWins.delete(session);
    }
  }

  remove(session: T): void {
    const rank = this.#ranking.indexOf(session);
    if (rank >= 0) {
      this.#ranking.splice(rank, 1);
    }
    this.#consecutiveWins.delete(session);
  }

  /** Forgets the ranking. Call this when the set of replicas that count may have changed. */
  clear(): void {
    this.#ranking.length = 0;
    this.#consecutiveWins.clear();
  }

  /** Whether the session is among the fastest `count`, or there are fewer than `count`. */
  isAmongFastest(session: T, count: number): boolean {
    return this.#ranking.length < count || this.#ranking.lastIndexOf(session, count - 1) >= 0;
  }
}
