/**
 * The failure detector for other nodes. When the beats of a node stop, this monitor probes it and ends its epoch, which lets its groups
 * elect new primaries.
 */
import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import { answerInTime, type Runtime, Schedule } from '../../runtime/interface.ts';
import type { ClusterMap } from '../cluster-map.ts';
import type { GroupPeers, LeaseConfirmation, LeaseEpoch } from '../types.ts';
import { type LeaseName, type LeaseState, leaseKey, type NodeStore } from './node-store.ts';
import { renewalsPerLease } from './term-lease.ts';

export interface LeaseMonitorOptions {
  readonly store: NodeStore;
  readonly map: Pick<ClusterMap, 'lease' | 'leasesOf' | 'node' | 'isLoaded' | 'revision'>;
  readonly peers: Pick<GroupPeers, 'probe'>;
  readonly runtime: Runtime;
  /** Identifies this start of the node. Epochs with this incarnation are its own, and are not monitored. */
  readonly incarnation: string;
  /** Since when the coordinator has answered this node in time, by the monotonic clock. */
  readonly coordinatorReachableSinceMs: () => number;
  /** Extra milliseconds for answers, because this node is slow itself. */
  readonly slackMs: () => number;
  /** Called when `epochStatus` or `isAlive` may return something else for a node. */
  readonly onChanged: (nodeId: string) => void;
}

/** `released`: its node has stopped cleanly. */
export type EpochStatus = 'held' | 'ended' | 'released';

/**
 * What this node has seen of another node's lease. Times are by its own monotonic clock, so clocks of different nodes are never compared.
 */
interface Observation {
  revision: number;
  beatRevision: number;
  /** When this node first saw these revisions. The beat is older, so counting from here is safe. */
  seenAtMs: number;
  /** Until when this node has promised to replace no primary under the lease. */
  confirmedUntilMs: number;
  /** When this node last confirmed the lease while it still held for all groups of the other node. */
  confirmedAtMs: number;
}

/** Milliseconds for a suspected node to answer. */
const probeTimeoutMs = 400;

/**
 * For how many lease durations a node that still answers keeps its epoch without beats. It is probably overloaded, and elections in all its
 * groups would add to the load.
 */
const graceLeasePeriods = 3;

/** Watches the leases of other nodes, and ends the epochs of those that have stopped renewing them. */
export class LeaseMonitor implements Disposable {
  readonly #options: LeaseMonitorOptions;
  readonly #schedule: Schedule;
  /** By `leaseKey`. */
  readonly #observations = new Map<string, Observation>();
  readonly #startedAtMs: number;

  constructor(options: LeaseMonitorOptions) {
    this.#options = options;
    this.#schedule = new Schedule(options.runtime.timers);
    this.#startedAtMs = this.#nowMs;
  }

  get #nowMs(): number {
    return this.#options.runtime.clock.monotonicMs();
  }

  /** Whether a primary may still commit under an epoch. */
  epochStatus(nodeId: string, { leaseMs, epoch }: LeaseEpoch): EpochStatus {
    const { map } = this.#options;
    const lease = map.lease({ nodeId, leaseMs });
    if (lease === undefined ? map.revision < epoch : lease.revision <= epoch) {
      return 'held';
    }
    if (lease?.entry.state === 'released') {
      return lease.entry.releasedEpoch === epoch ? 'released' : 'ended';
    }
    // A node that has begun another epoch no longer relies on this one, nor on its confirmations.
    return lease?.entry.state === 'held' || this.#nowMs >= this.#confirmedUntilMs({ nodeId, leaseMs })
      ? 'ended'
      : 'held';
  }

  /**
   * Until when this node must not replace a primary under a lease. That is at least one lease after its own start, because it may have
   * confirmed the lease just before a restart and forgotten it.
   */
  #confirmedUntilMs(name: LeaseName): number {
    const { confirmedUntilMs = -Infinity } = this.#observations.get(leaseKey(name)) ?? {};
    return Math.max(confirmedUntilMs, this.#startedAtMs + name.leaseMs);
  }

  /** Milliseconds since the last sign that a lease holds. */
  silentMs(name: LeaseName): number {
    const { seenAtMs = this.#startedAtMs, confirmedAtMs = -Infinity } = this.#observations.get(leaseKey(name)) ?? {};
    return this.#nowMs - Math.max(seenAtMs, confirmedAtMs);
  }

  /** Whether a node holds a lease; undefined for nodes that use none. */
  isAlive(nodeId: string): boolean | undefined {
    const { map } = this.#options;
    const leases = map.node(nodeId)?.nodeLease === true ? map.leasesOf(nodeId) : [];
    return leases.length === 0 ? undefined : leases.some(({ entry }) => entry.state === 'held');
  }

  /**
   * Agrees not to replace, for one lease, the primaries of a node that cannot reach the coordinator. A member is elected only after it has
   * seen the end of the epoch, so one that has not seen it knows that it has not replaced that node.
   * @throws QuorateError STALE_TERM, COORDINATOR_UNAVAILABLE
   */
  confirmLease(confirmation: LeaseConfirmation): void {
    const { map } = this.#options;
    const { nodeId, epoch, leaseMs, isHeld } = confirmation;
    const observation = this.#observations.get(leaseKey(confirmation));
    const lease = map.lease(confirmation);
    // After a restore of the coordinator, the map may lack the epoch although another member has been elected.
    if (lease === undefined || observation === undefined || lease.revision < epoch) {
      throw new QuorateError('COORDINATOR_UNAVAILABLE', `this node has not seen the lease of node ${nodeId}`);
    }
    if (lease.revision > epoch) {
      throw new QuorateError('STALE_TERM', `epoch ${epoch} of node ${nodeId} has ended`);
    }
    observation.confirmedUntilMs = this.#nowMs + leaseMs;
    // `isHeld` says that the lease still holds for all groups of the other node. Only then does it count as a sign of life.
    if (isHeld) {
      observation.confirmedAtMs = this.#nowMs;
    }
  }

  /** Call this when the map has another state of a lease. */
  onMapChanged(name: LeaseName): void {
    const { map, onChanged } = this.#options;
    const key = leaseKey(name);
    const { revision = 0, beatRevision = 0, entry } = map.lease(name) ?? {};
    const before = this.#observations.get(key);
    if (before?.revision === revision && before.beatRevision === beatRevision) {
      return;
    }
    const isHeld = entry?.state === 'held';
    this.#observations.set(key, {
      revision,
      beatRevision,
      seenAtMs: isHeld ? this.#nowMs : (before?.seenAtMs ?? this.#nowMs),
      confirmedUntilMs: before?.confirmedUntilMs ?? -Infinity,
      confirmedAtMs: before?.confirmedAtMs ?? -Infinity,
    });
    if (isHeld) {
      this.#scheduleCheck(name, name.leaseMs);
    } else {
      this.#reportWhenConfirmationExpires(name);
    }
    if (before?.revision !== revision) {
      onChanged(name.nodeId);
    }
  }

  #reportWhenConfirmationExpires(name: LeaseName): void {
    const remainingMs = this.#confirmedUntilMs(name) - this.#nowMs;
    const report = () => {
      this.#reportWhenConfirmationExpires(name);
      this.#options.onChanged(name.nodeId);
    };
    if (remainingMs > 0) {
      this.#schedule.after(remainingMs + 1, report, leaseKey(name));
    } else {
      this.#schedule.cancel(leaseKey(name));
    }
  }

  #scheduleCheck(name: LeaseName, delayMs: number): void {
    this.#schedule.after(delayMs + 1, () => void this.#endEpochIfNodeFailed(name), leaseKey(name));
  }

  async #endEpochIfNodeFailed(name: LeaseName): Promise<void> {
    const { map, store, runtime, incarnation } = this.#options;
    const lease = map.lease(name);
    if (lease?.entry.state !== 'held' || lease.entry.incarnation === incarnation) {
      return;
    }
    const observation = this.#observations.get(leaseKey(name));
    // A beat that arrives meanwhile replaces the observation, and schedules the next check.
    const isUnchanged = () => this.#observations.get(leaseKey(name)) === observation && !this.#schedule.hasEnded;
    try {
      if ((await this.#hasFailed(lease)) && isUnchanged()) {
        const silentMs = Math.round(this.silentMs(name));
        if ((await store.replaceEpoch(name, lease, { state: 'ended' })) !== undefined) {
          const node = map.node(name.nodeId)?.name ?? name.nodeId;
          runtime.logger.warn({ node, silentMs }, 'ended the lease of a node that has not renewed it');
        }
      }
    } catch (error) {
      runtime.logger.debug({ error: asQuorateError(error).message }, 'could not end the lease of a node');
    }
    if (isUnchanged()) {
      const remainingMs = name.leaseMs - this.silentMs(name);
      this.#scheduleCheck(name, remainingMs > 0 ? remainingMs : name.leaseMs / renewalsPerLease / 2);
    }
  }

  async #hasFailed(lease: LeaseState): Promise<boolean> {
    const { leaseMs } = lease;
    if (this.silentMs(lease) <= leaseMs) {
      return false;
    }
    if (!(await this.#respondsToProbe(lease))) {
      return this.silentMs(lease) > leaseMs;
    }
    // While the coordinator was unreachable, that node could not have renewed its lease either.
    const silentMs = Math.min(this.silentMs(lease), this.#nowMs - this.#options.coordinatorReachableSinceMs());
    return silentMs > graceLeasePeriods * leaseMs;
  }

  async #respondsToProbe({ nodeId, entry }: LeaseState): Promise<boolean> {
    const { peers, runtime, slackMs } = this.#options;
    if (entry.state !== 'held') {
      return false;
    }
    const limitMs = probeTimeoutMs + slackMs();
    try {
      const probe = peers.probe({ nodeId, host: entry.host, port: entry.port }, limitMs);
      await answerInTime(runtime.timers, limitMs, 'the answer of a node', probe);
      return true;
    } catch {
      return false;
    }
  }

  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
  }
}
