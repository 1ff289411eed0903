/**
 * The lease under which a node is the primary of many groups.
 *
 * A heartbeat for each group makes the load on the coordinator grow with the number of databases, and when heartbeats are late, the
 * elections that follow delay more of them. Instead, a node renews one lease, and each of its groups names the epoch of that lease in
 * an entry that is written once. Another node that sees no beat for a whole lease ends the epoch (`LeaseMonitor`), which makes all these
 * groups vacant. Beats are conditional on the epoch, so the lease of an ended epoch never returns: the node begins a new epoch, and each
 * group must be attached to it by a commit that fails if another member has been elected, so that two primaries never commit in one term
 * (I5).
 *
 * In failsafe mode, the coordinator is unreachable, and the other members of a group instead confirm that they will not replace its
 * primary.
 */

import { asQuorateError, isQuorateError, type QuorateError } from '../../errors/interface.ts';
import { answerInTime, type Runtime, Schedule } from '../../runtime/interface.ts';
import type { ClusterMap } from '../cluster-map.ts';
import type { GroupPeers, LeaseEpoch, NodeContact } from '../types.ts';
import type { AnsweredBeat, CompanionLink } from './companion-link.ts';
import type { LeaseName, LeaseState, NodeStore } from './node-store.ts';
import { leaseEnd, meteredRenewalPauseMs, renewalPauseMs, type TermLease } from './term-lease.ts';

export interface NodeLeaseOptions extends LeaseName {
  readonly store: NodeStore;
  readonly map: Pick<ClusterMap, 'lease' | 'isLoaded'>;
  readonly peers: Pick<GroupPeers, 'confirmLease'>;
  readonly runtime: Runtime;
  /** Random for each start of the node. */
  readonly incarnation: string;
  readonly address: () => Pick<NodeContact, 'host' | 'port'>;
  /** Called when the coordinator has renewed a lease that was not valid. */
  readonly onValid: () => void;
  readonly companion?: Pick<CompanionLink, 'send'> | undefined;
  /** Whether the coordinator charges for each renewal. Default: false. */
  readonly isMetered?: boolean | undefined;
}

/** The primary of one group, as the lease of its node sees it. */
export interface LeaseHolder {
  readonly isOpen: boolean;
  /** The members that must confirm it while the coordinator is unreachable; undefined if a node outside the group could replace it. */
  confirmingMembers(): readonly NodeContact[] | undefined;
  /** Called when the end of its lease may have moved. */
  onLeaseEndChanged(): void;
  /** Called when the epoch has ended. Its lease has ended with it. */
  onEpochEnded(): void;
  /** Makes the group renew a lease of its own. */
  useHeartbeat(): void;
}

/** Maximum number of open groups that fall back to their own heartbeats when a member cannot confirm the lease of this node. */
const maxHeartbeatFallbacks = 50;

/** See the top of this file. */
export class NodeLease {
  readonly #options: NodeLeaseOptions;
  readonly #schedule: Schedule;
  readonly #holders = new Set<LeaseHolder>();
  /** The holders whose databases may be open. Only they are notified of renewals, so that idle ones cost nothing. */
  readonly #openHolders = new Set<LeaseHolder>();
  #epoch: number | undefined;
  #hasHeldAnEpoch = false;
  /** Revision of the first beat that was seen of another process with this node's id; Infinity once that is reported. */
  #foreignBeatRevision: number | undefined;
  #beatCount = 0;
  /** Revision of the last beat in this epoch. */
  #beatRevision = 0;
  /** The end of the lease according to the coordinator. Like the following times, by the monotonic clock. */
  #renewedUntilMs = -Infinity;
  /** The end of the lease without the coordinator: for groups without other members, and as each other node has confirmed it. */
  #confirmationLimitMs = -Infinity;
  readonly #confirmedUntilMs = new Map<string, number>();
  /**
   * Earliest start of the next epoch. Until then, groups that have changed to a heartbeat may rely on confirmations of the last epoch,
   * which a new one would void.
   */
  #nextEpochNotBeforeMs = -Infinity;
  #renewalsOnTimeSinceMs = Infinity;
  /** The latest period in which the lease has not lapsed for longer than its duration, for any holder. */
  #continuous = { sinceMs: -Infinity, untilMs: -Infinity };
  #isRenewing = false;
  #isFailsafe = false;
  #isExpired = false;

  constructor(options: NodeLeaseOptions) {
    this.#options = options;
    this.#schedule = new Schedule(options.runtime.timers);
  }

  start(): void {
    void this.#renewOrBeginEpoch();
  }

  /** The epoch of this node, even if its renewal is late. Its holders commit only while the lease is valid. */
  get currentEpoch(): LeaseEpoch | undefined {
    return this.#epoch === undefined ? undefined : { leaseMs: this.#options.leaseMs, epoch: this.#epoch };
  }

  /** The current epoch while the coordinator's renewal holds. Only then do automatic elections begin, and are terms attached. */
  get validEpoch(): LeaseEpoch | undefined {
    return this.#nowMs < this.#renewedUntilMs ? this.currentEpoch : undefined;
  }

  get renewedUntilMs(): number {
    return this.#renewedUntilMs;
  }

  /** Since when all renewals have reached the coordinator in time; Infinity after one that has not. */
  get renewalsOnTimeSinceMs(): number {
    return this.#renewalsOnTimeSinceMs;
  }

  /** Since when the lease has not lapsed for longer than its duration, for any holder. During such a lapse, this is the current time. */
  get continuousSinceMs(): number {
    const { sinceMs, untilMs } = this.#continuous;
    const nowMs = this.#nowMs;
    return nowMs - untilMs > this.#options.leaseMs ? nowMs : sinceMs;
  }

  get #nowMs(): number {
    return this.#options.runtime.clock.monotonicMs();
  }

  /** Lets a primary commit under an epoch. Returns undefined if that epoch has ended. */
  hold(epoch: number, holder: LeaseHolder): TermLease | undefined {
    if (epoch !== this.#epoch) {
      return undefined;
    }
    this.#holders.add(holder);
    this.#openHolders.add(holder);
    const lease = this;
    return {
      get untilMs() {
        return epoch === lease.#epoch ? lease.#leaseEndFor(holder) : -Infinity;
      },
      get isFailsafe() {
        return lease.#isFailsafe && lease.#nowMs < lease.#leaseEndFor(holder);
      },
      stop: async () => {
        this.#holders.delete(holder);
        this.#openHolders.delete(holder);
      },
    };
  }

  /** Call this when the database of a holder was opened. */
  markOpen(holder: LeaseHolder): void {
    if (this.#holders.has(holder)) {
      this.#openHolders.add(holder);
    }
  }

  /** Without the coordinator, a group continues only if all its members confirm the lease, because then none of them can be elected. */
  #leaseEndFor(holder: LeaseHolder): number {
    const members = this.#confirmationLimitMs > this.#renewedUntilMs ? holder.confirmingMembers() : undefined;
    if (members === undefined) {
      return this.#renewedUntilMs;
    }
    const confirmed = members.map(({ nodeId }) => this.#confirmedUntilMs.get(nodeId) ?? -Infinity);
    return Math.max(this.#renewedUntilMs, Math.min(this.#confirmationLimitMs, ...confirmed));
  }

  get #isValidForAllHolders(): boolean {
    const nowMs = this.#nowMs;
    return [...this.#holders].every((holder) => nowMs < this.#leaseEndFor(holder));
  }

  /** Call this when the map has another state of this lease. */
  onMapChanged(): void {
    // The map is this node's watched copy of the coordinator. An epoch is numbered by the revision of its entry, so a later one has ended
    // it.
    const { revision = 0 } = this.#options.map.lease(this.#options) ?? {};
    if (this.#epoch !== undefined && revision > this.#epoch) {
      this.#endEpoch(this.#epoch);
    }
    if (this.#epoch === undefined && !this.#isRenewing) {
      this.#schedule.after(0, () => void this.#renewOrBeginEpoch());
    }
  }

  async #renewOrBeginEpoch(): Promise<void> {
    const startMs = this.#nowMs;
    this.#isRenewing = true;
    if (this.#epoch === undefined) {
      await this.#beginEpoch();
    } else {
      await this.#renew(this.#epoch);
    }
    this.#isRenewing = false;
    this.#notifyCompanion();
    const renewal = { elapsedMs: this.#nowMs - startMs, isFailsafe: this.#isFailsafe };
    const { leaseMs, isMetered } = this.#options;
    const hasFailed = this.#renewedUntilMs < leaseEnd(startMs, leaseMs);
    const pauseMs = isMetered ? meteredRenewalPauseMs(leaseMs, { hasFailed }) : renewalPauseMs(leaseMs, renewal);
    // `within` keeps a timer that `onMapChanged` has already set.
    this.#schedule.within(pauseMs, () => void this.#renewOrBeginEpoch());
  }

  async #beginEpoch(): Promise<void> {
    const { store, map, runtime, incarnation, address } = this.#options;
    const storedLease = map.lease(this.#options);
    const startMs = this.#nowMs;
    try {
      if (!map.isLoaded || startMs < this.#nextEpochNotBeforeMs) {
        return;
      }
      if (!this.#mayReplaceEpoch(storedLease)) {
        return this.#reportDuplicateNode(storedLease);
      }
      const { host, port } = address();
      const epoch = await store.replaceEpoch(this.#options, storedLease, { state: 'held', host, port, incarnation });
      if (epoch !== undefined && !this.#schedule.hasEnded) {
        this.#epoch = epoch;
        this.#hasHeldAnEpoch = true;
        this.#extendLease(epoch, startMs);
      }
    } catch (error) {
      runtime.logger.debug({ error: asQuorateError(error).message }, 'could not begin the lease of this node');
    }
  }

  /**
   * Whether this process may replace an epoch by its own. One that another process holds is left to `LeaseMonitor`, because a copy of the
   * data folder may be running with the same node id. The exception is a predecessor at this node's own address, which must have ended.
   */
  #mayReplaceEpoch(storedLease: LeaseState | undefined): boolean {
    const { incarnation, address } = this.#options;
    if (storedLease?.entry.state !== 'held' || storedLease.entry.incarnation === incarnation) {
      return true;
    }
    const { host, port } = address();
    return !this.#hasHeldAnEpoch && storedLease.entry.host === host && storedLease.entry.port === port;
  }

  /**
   * Logs once that another process uses this node's id. It waits for a new beat first, because a crashed process leaves its epoch behind,
   * too.
   */
  #reportDuplicateNode(storedLease: LeaseState | undefined): void {
    if (storedLease?.entry.state !== 'held') {
      return;
    }
    this.#foreignBeatRevision ??= storedLease.beatRevision;
    if (storedLease.beatRevision > this.#foreignBeatRevision) {
      this.#foreignBeatRevision = Infinity;
      const { host, port } = storedLease.entry;
      this.#options.runtime.logger.error(
        { code: 'NODE_ID_IN_USE', hint: 'Probably a data folder was copied. Stop the copy, and delete its node.json.' },
        `another process at ${host}:${port} holds the lease of this node, so this one cannot become primary`,
      );
    }
  }

  async #renew(epoch: number): Promise<void> {
    const { runtime, leaseMs, isMetered } = this.#options;
    const startMs = this.#nowMs;
    this.#beatCount += 1;
    const lastRevision = this.#beatRevision;
    // An answer that comes after the time limit still extends the lease, from the time at which the beat was sent.
    const beat = this.#sendBeat(epoch).then((revision) =>
      this.onBeat({ epoch, sentAtMs: startMs, lastRevision, revision }),
    );
    try {
      await answerInTime(runtime.timers, leaseMs / (isMetered ? 3 : 2), 'the coordinator', beat);
      this.#renewalsOnTimeSinceMs = Math.min(this.#renewalsOnTimeSinceMs, this.#nowMs);
      this.#setFailsafe(undefined);
    } catch (error) {
      this.#renewalsOnTimeSinceMs = Infinity;
      await this.#requestConfirmations(epoch, asQuorateError(error));
    }
  }

  /** Call this with the answer to a beat of this node or of its companion. */
  onBeat({ epoch, sentAtMs, lastRevision, revision }: AnsweredBeat): void {
    // A coordinator whose revisions have gone back was restored. It may know this epoch, but not the terms that were attached since.
    if (revision === undefined || revision <= lastRevision) {
      this.#endEpoch(epoch);
    } else if (epoch === this.#epoch) {
      this.#beatRevision = Math.max(this.#beatRevision, revision);
      this.#extendLease(epoch, sentAtMs);
    }
  }

  #notifyCompanion(): void {
    const { companion, nodeId, leaseMs, incarnation } = this.#options;
    const renewal = { renewedAtMs: this.#renewedUntilMs - leaseEnd(0, leaseMs), beatRevision: this.#beatRevision };
    companion?.send({ nodeId, leaseMs, incarnation, atMs: this.#nowMs, epoch: this.#epoch, ...renewal });
  }

  /**
   * Sends a beat. After a long silence, it first checks that the epoch is still its own: a restored coordinator reuses revisions, and may
   * have written the end of the epoch at the very revision that the beat's condition names.
   */
  #sendBeat(epoch: number): Promise<number | undefined> {
    const { store, leaseMs, incarnation } = this.#options;
    const beat = () => store.beat(this.#options, epoch, this.#beatCount);
    const wasSilent = this.#nowMs - this.#renewedUntilMs > leaseMs;
    return wasSilent
      ? store.isHeldBy(this.#options, incarnation).then((isHeld) => (isHeld ? beat() : undefined))
      : beat();
  }

  #extendLease(epoch: number, startMs: number): void {
    if (epoch !== this.#epoch) {
      return;
    }
    const wasValid = this.validEpoch !== undefined;
    this.#renewedUntilMs = Math.max(this.#renewedUntilMs, leaseEnd(startMs, this.#options.leaseMs));
    this.#notifyHolders();
    if (!wasValid) {
      this.#options.onValid();
    }
  }

  /** Asks the other members to confirm the lease while the coordinator is unreachable, with one call for each node. */
  async #requestConfirmations(epoch: number, reason: QuorateError): Promise<void> {
    const { peers, runtime, nodeId, leaseMs } = this.#options;
    if (epoch !== this.#epoch || this.#holders.size === 0) {
      return;
    }
    const others = new Map(
      [...this.#holders].flatMap((holder) => holder.confirmingMembers() ?? []).map((node) => [node.nodeId, node]),
    );
    const confirmation = { nodeId, leaseMs, epoch, isHeld: this.#isValidForAllHolders };
    const untilMs = leaseEnd(this.#nowMs, leaseMs);
    this.#confirmationLimitMs = untilMs;
    const calls = [...others.values()].map(async (node) => {
      await peers.confirmLease(node, confirmation).catch((error: unknown) => this.#onConfirmationRefused(error));
      if (epoch === this.#epoch) {
        this.#confirmedUntilMs.set(node.nodeId, Math.max(untilMs, this.#confirmedUntilMs.get(node.nodeId) ?? untilMs));
      }
    });
    await answerInTime(runtime.timers, leaseMs / 4, 'confirmation by all members', Promise.allSettled(calls)).catch(
      () => {},
    );
    if (epoch === this.#epoch) {
      this.#notifyHolders();
      const isConfirmed = [...this.#holders].some((holder) => this.#leaseEndFor(holder) >= untilMs);
      if (isConfirmed) {
        this.#setFailsafe(reason);
      }
    }
  }

  /**
   * Rethrows the refusal of a confirmation. A member that has started without the coordinator knows no epochs, but can confirm single
   * groups from its promises on disk, so the open groups fall back to their own heartbeats.
   */
  #onConfirmationRefused(error: unknown): never {
    if (isQuorateError(error) && error.code === 'COORDINATOR_UNAVAILABLE') {
      const open = [...this.#holders].filter(({ isOpen }) => isOpen);
      for (const holder of open.length <= maxHeartbeatFallbacks ? open : []) {
        holder.useHeartbeat();
      }
    }
    throw error;
  }

  #notifyHolders(): void {
    for (const holder of this.#openHolders) {
      if (holder.isOpen) {
        holder.onLeaseEndChanged();
      } else {
        this.#openHolders.delete(holder);
      }
    }
    const latestMs = Math.max(this.#renewedUntilMs, this.#confirmationLimitMs);
    const isConfirming = latestMs > this.#renewedUntilMs;
    this.#setExpired(isConfirming ? !this.#isValidForAllHolders : this.#nowMs >= latestMs);
    if (!this.#isExpired) {
      this.#continuous = { sinceMs: this.continuousSinceMs, untilMs: latestMs };
    }
    this.#schedule.after(latestMs - this.#nowMs + 1, () => this.#setExpired(!this.#isValidForAllHolders), 'expiry');
  }

  #setExpired(isExpired: boolean): void {
    const { runtime, leaseMs } = this.#options;
    const groups = this.#holders.size;
    if (isExpired && !this.#isExpired && groups > 0) {
      const message = 'the lease of this node has expired; its primaries reject writes until the lease is renewed';
      runtime.logger.warn({ leaseMs, groups }, message);
    }
    this.#isExpired = isExpired;
  }

  /** @param reason why the coordinator is unreachable; undefined if it has answered */
  #setFailsafe(reason: QuorateError | undefined): void {
    const isFailsafe = reason !== undefined;
    if (isFailsafe !== this.#isFailsafe) {
      this.#isFailsafe = isFailsafe;
      const message = isFailsafe
        ? 'the coordinator is unreachable; this primary continues because all members confirm it'
        : 'the coordinator is reachable again';
      this.#options.runtime.logger.warn({ groups: this.#holders.size, error: reason?.message }, message);
    }
  }

  #endEpoch(epoch: number): void {
    if (epoch !== this.#epoch) {
      return;
    }
    const holders = [...this.#holders];
    this.#forgetEpoch();
    if (holders.length > 0) {
      const message =
        'another node has ended the lease of this node; it stays primary where no other member was elected';
      this.#options.runtime.logger.warn({ epoch, groups: holders.length }, message);
    }
    for (const holder of holders) {
      holder.onEpochEnded();
    }
  }

  #forgetEpoch(): void {
    this.#nextEpochNotBeforeMs = Math.max(this.#renewedUntilMs, ...this.#confirmedUntilMs.values());
    this.#epoch = undefined;
    this.#beatRevision = 0;
    this.#renewedUntilMs = -Infinity;
    this.#confirmationLimitMs = -Infinity;
    this.#confirmedUntilMs.clear();
    this.#holders.clear();
    this.#openHolders.clear();
    this.#notifyCompanion();
  }

  /** Renews nothing any more, and leaves the end of the epoch to other nodes. */
  abandon(): void {
    this.#schedule[Symbol.dispose]();
    if (this.#epoch !== undefined) {
      this.#endEpoch(this.#epoch);
    }
  }

  /** Ends the epoch when the node stops. Its primaries must have stopped committing. @throws QuorateError COORDINATOR_UNAVAILABLE */
  async release(): Promise<void> {
    this.#schedule[Symbol.dispose]();
    await this.releaseEpoch();
  }

  /** Like `release`, for a node that goes on running. It begins a new epoch when this one would have expired. */
  async releaseEpoch(): Promise<void> {
    const epoch = this.#epoch;
    this.#forgetEpoch();
    if (epoch !== undefined) {
      await this.#options.store.release(this.#options, epoch);
    }
  }
}
