import type { QuorateError } from '../../errors/interface.ts';
import type { Clock, Logger } from '../../runtime/interface.ts';
import type { AckLevel, AckSettings, AckStatus, ConnectedReplicas } from '../types.ts';
import { type AckRule, type AckState, ackRuleOf, defaultAckSettings, txIdReachedBy } from './acks.ts';
import { ReplayAllowance } from './replay-allowance.ts';
import { quorumUnreachable } from './write-errors.ts';

/**
 * A degraded database waits for replicas again once enough of them have the transaction that it gave up waiting for and are
 * within this many transactions of the end of the log. Under load they always lag a little.
 */
const maxCatchUpLagTransactions = 1000;

interface AckMonitorOptions {
  readonly database: string;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly settings: AckSettings | undefined;
  readonly onStatus: (status: AckStatus) => void;
  /**
   * The last record that a replica has acknowledged over a direct connection. `updateReplicaPositions` may report the same replica, so
   * the two must not be added up.
   */
  readonly directTxId: () => number;
  /** Called with the time until which replicas may be busy with a long transaction, by the monotonic clock. */
  readonly onReplayExpected?: (untilMs: number) => void;
}

/**
 * Decides, on the writer of a primary, whether enough replicas have acknowledged a transaction. A database that may *degrade* stops waiting
 * for them after a time with too few replicas, and waits again when they are back.
 */
export class AckMonitor {
  readonly #options: AckMonitorOptions;
  #settings: AckSettings;
  #rule: AckRule;
  #state: AckState = { durable: [], applied: [] };
  /** `reached`: enough replicas acknowledge. `waiting`: a transaction waits for them. `degraded`: writes no longer wait. */
  #status: AckStatus = 'reached';
  #waitingSinceMs: number | undefined;
  /** The last transaction that timed out waiting for acknowledgements. */
  #lastTimedOutTxId = 0;
  readonly #gate: ReplicaGate;
  readonly replay: ReplayAllowance;

  constructor(options: AckMonitorOptions) {
    this.#options = options;
    this.#settings = options.settings ?? defaultAckSettings;
    this.#rule = this.rule(this.#settings.level);
    this.#gate = new ReplicaGate(options.clock);
    this.replay = new ReplayAllowance(options.clock, (untilMs) => options.onReplayExpected?.(untilMs));
  }

  get settings(): AckSettings {
    return this.#settings;
  }

  get status(): AckStatus {
    return this.#status;
  }

  /** The rule for a transaction's own level, or for that of the database if it has none. */
  rule(level: AckLevel | undefined): AckRule {
    return level === undefined ? this.#rule : ackRuleOf(level, this.#settings.members, this.#settings);
  }

  configure(settings: AckSettings | undefined): void {
    this.#settings = settings ?? defaultAckSettings;
    this.#rule = this.rule(this.#settings.level);
    this.#gate.reset();
    this.#setStatus('reached');
  }

  /** Updates which of the counted replicas are connected. */
  setConnectedReplicas(replicas: ConnectedReplicas): void {
    this.#gate.update(replicas);
  }

  /**
   * Whether a write with this rule must not start because too few replicas are connected. One that needs more than the database
   * requires must not degrade it for others.
   */
  lacksReplicas({ durable }: AckRule): boolean {
    const mayDegrade = this.#settings.whenShort === 'degrade' && durable <= this.#rule.durable;
    return this.#gate.lacksReplicas(durable) && !mayDegrade;
  }

  /**
   * The error for a write that lacks replicas; undefined while it may start, or may wait for them to reconnect.
   * @param sinceMs when the write arrived, by the monotonic clock, if it is already queued
   */
  refusal(rule: AckRule, sinceMs?: number): QuorateError | undefined {
    const { timeoutMs } = this.#settings;
    // A replica that has lost its connection cannot connect again while it applies a long transaction.
    const isRefusable = this.lacksReplicas(rule) && this.replay.overdueSinceMs(timeoutMs) > Number.NEGATIVE_INFINITY;
    return isRefusable ? this.#gate.refusal(rule.durable, timeoutMs, sinceMs) : undefined;
  }

  /** Updates the positions of the replicas; `tipTxId` is the end of this log. */
  updateReplicaPositions(state: AckState, tipTxId: number): void {
    this.#state = state;
    const { awaitedTxId } = this.replay;
    if (awaitedTxId !== undefined && txIdReachedBy(state.applied, Math.max(1, this.#rule.durable)) >= awaitedTxId) {
      this.replay.end();
    }
    const reached = txIdReachedBy(state.durable, this.#rule.durable);
    this.replay.onReceived(reached);
    if (
      this.#status === 'degraded' &&
      reached >= this.#lastTimedOutTxId &&
      reached >= tipTxId - maxCatchUpLagTransactions
    ) {
      this.#setStatus('reached');
    }
  }

  /** Call this when a batch that ends at `txId` commits. */
  onCommitted(txId: number): void {
    this.replay.renew(txId);
    if (this.#rule.durable === 0 && this.replay.awaitedTxId !== undefined) {
      this.replay.end();
    }
  }

  /** Number of replicas that have the transaction on disk. */
  countDurableReplicas(txId: number): number {
    const count = this.#state.durable.filter((position) => position >= txId).length;
    return Math.max(count, Number(this.#options.directTxId() >= txId));
  }

  isDurable(txId: number, count: number): boolean {
    const isReported = this.#status === 'degraded' || txIdReachedBy(this.#state.durable, count) >= txId;
    return isReported || (count === 1 && this.#options.directTxId() >= txId);
  }

  isApplied(txId: number, count: number): boolean {
    return this.#status === 'degraded' || txIdReachedBy(this.#state.applied, count) >= txId;
  }

  /** Called when a transaction begins to wait. */
  beginWait(): void {
    this.#waitingSinceMs ??= this.#options.clock.monotonicMs();
  }

  /**
   * Called periodically while a transaction waits: updates the status, and degrades when allowed and due. `tipTxId` is the end of
   * this log.
   */
  checkWaitTime(tipTxId: number): void {
    if (this.#waitingSinceMs === undefined || this.#status === 'degraded') {
      return;
    }
    const { whenShort, degradeAfterMs } = this.#settings;
    const isOverdue = this.#waitingSinceMs <= this.replay.overdueSinceMs(degradeAfterMs);
    this.#lastTimedOutTxId = tipTxId;
    this.#setStatus(whenShort === 'degrade' && isOverdue ? 'degraded' : 'waiting');
  }

  /** Called when nothing waits any more. */
  endWait(): void {
    this.#waitingSinceMs = undefined;
    if (this.#status === 'waiting') {
      this.#setStatus('reached');
    }
  }

  /** Logs only changes to or from `degraded`; waiting for an acknowledgement is normal. */
  #setStatus(status: AckStatus): void {
    const previous = this.#status;
    this.#status = status;
    if (previous === status) {
      return;
    }
    if (status === 'degraded' || previous === 'degraded') {
      const { logger, database } = this.#options;
      const message =
        status === 'degraded'
          ? 'too few replicas acknowledge: writes no longer wait for them'
          : 'enough replicas acknowledge: writes wait for them again';
      logger.warn({ database, needed: this.#rule.durable, acks: this.#state.durable.length }, message);
    }
    this.#options.onStatus(status);
  }
}

/**
 * How long writes wait for disconnected replicas at least, in milliseconds, if `replication-sync-timeout` is shorter. Replicas
 * may retry only every 10 s (`replication-backoff-max`).
 */
const minGraceMs = 15_000;

/**
 * Keeps writes out of the log that need more replicas than are connected: once logged, they could neither commit nor fail, and
 * would block all others. They wait, so that a replica that restarts fails no write, and are then refused.
 */
class ReplicaGate {
  readonly #clock: Clock;
  /** Number of connected replicas; infinite until the node has reported it, so that no write is refused before. */
  #connectedCount = Number.POSITIVE_INFINITY;
  #missingReplicas: readonly string[] = [];
  /** At index n: when the number of connected replicas last fell below n, by the monotonic clock. */
  #lostAtMs: number[] = [];
  /** The start of the grace period for writes that need more replicas than were ever connected. */
  #graceStartMs: number;

  constructor(clock: Clock) {
    this.#clock = clock;
    this.#graceStartMs = clock.monotonicMs();
  }

  update({ count, missing }: ConnectedReplicas): void {
    if (Number.isFinite(this.#connectedCount)) {
      const nowMs = this.#clock.monotonicMs();
      for (let lost = count + 1; lost <= this.#connectedCount; lost += 1) {
        this.#lostAtMs[lost] = nowMs;
      }
    }
    this.#connectedCount = count;
    this.#missingReplicas = missing;
  }

  /** Restarts the grace period. Call this when the set of replicas that count may have changed. */
  reset(): void {
    this.#lostAtMs = [];
    this.#graceStartMs = this.#clock.monotonicMs();
  }

  /** Whether a write that needs this many replicas must not start now. */
  lacksReplicas(needed: number): boolean {
    return needed > this.#connectedCount;
  }

  /**
   * The error for a write that needs more replicas than are connected. It is undefined while the write should keep waiting: until
   * `timeoutMs` after its arrival, or the end of the grace period after the replicas were lost, whichever is first.
   */
  refusal(needed: number, timeoutMs: number, sinceMs = Number.POSITIVE_INFINITY): QuorateError | undefined {
    const nowMs = this.#clock.monotonicMs();
    const lostAtMs = this.#lostAtMs[needed] ?? this.#graceStartMs;
    const hasExpired = nowMs - sinceMs >= timeoutMs || nowMs - lostAtMs >= Math.max(minGraceMs, timeoutMs);
    return hasExpired
      ? quorumUnreachable({ needed, connected: this.#connectedCount, missing: this.#missingReplicas })
      : undefined;
  }
}
