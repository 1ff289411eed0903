import type { ReplicationLimits } from '../config/interface.ts';
import type { Clock } from '../runtime/interface.ts';
import type { LagReport } from './types.ts';

/** The positions that an upstream reports. */
export interface UpstreamPosition {
  readonly tipTxId: number;
  readonly commitTxId: number;
  /** Bytes of the records up to the tip that it has not yet sent. */
  readonly unsentBytes: number;
  /** Whether the upstream requires acknowledgements and counts those of this replica. */
  readonly counts: boolean;
}

/** The positions of the replica itself, as transaction numbers. */
export interface LocalPositions {
  readonly durable: number;
  /** Last record that it knows to be committed. */
  readonly commit: number;
  readonly applied: number;
  /** Bytes of the durable records that are not yet applied. */
  readonly unappliedBytes: number;
}

/** Number of missed heartbeats after which the upstream counts as silent. */
const missedHeartbeats = 4;

export function newLagMeter(clock: Clock, { heartbeatIntervalMs }: ReplicationLimits): LagMeter {
  return new LagMeter(clock, heartbeatIntervalMs * missedHeartbeats);
}

/**
 * Measures how far a replica is behind, in transactions, bytes and time. The time counts from the moment when the replica had
 * last applied everything that its upstream had committed. While it has applied everything, it is 0, unless the upstream is
 * silent: then it is the time of the silence. The same is measured for the log on disk, which a delayed replica has long before
 * it applies it. The measurement continues while the replica is disconnected.
 */
export class LagMeter {
  readonly #clock: Clock;
  readonly #silenceThresholdMs: number;
  #upstreamTipTxId = 0;
  #upstreamCommitTxId = 0;
  #localPositions: LocalPositions = { durable: 0, commit: 0, applied: 0, unappliedBytes: 0 };
  #unsentBytes = 0;
  #countsForAcks = false;
  /** Received bytes that are not yet durable. */
  #unsyncedBytes = 0;
  #caughtUpAtMs: number;
  #receivedAllAtMs: number;
  #lastMessageAtMs: number;
  #hasReceivedMessage = false;
  /** When the applied content was last known to be everything that the upstream had committed. */
  #knownCurrentAtMs = -Infinity;

  /** `silenceThresholdMs`: after this time without a message, the upstream may have new commits that are unknown here. */
  constructor(clock: Clock, silenceThresholdMs: number) {
    this.#clock = clock;
    this.#silenceThresholdMs = silenceThresholdMs;
    this.#caughtUpAtMs = clock.monotonicMs();
    this.#lastMessageAtMs = this.#caughtUpAtMs;
    this.#receivedAllAtMs = this.#caughtUpAtMs;
  }

  /** A stream has started: the upstream's positions now replace the earlier ones, even if they are lower. */
  recordStreamStart(position: UpstreamPosition): void {
    this.#upstreamTipTxId = 0;
    this.#upstreamCommitTxId = 0;
    this.#unsyncedBytes = 0;
    this.recordHeartbeat(position);
  }

  /** Call this for each heartbeat of the upstream. */
  recordHeartbeat({ tipTxId, commitTxId, unsentBytes, counts }: UpstreamPosition): void {
    this.#countsForAcks = counts;
    this.#unsentBytes = unsentBytes;
    this.#upstreamTipTxId = Math.max(this.#upstreamTipTxId, tipTxId);
    this.#recordUpstreamMessage(commitTxId);
  }

  /** Call this when a coalesced heartbeat has reported that this transaction is still the upstream's last one. */
  recordCoalescedHeartbeat(txId: number): void {
    this.recordHeartbeat({ tipTxId: txId, commitTxId: txId, unsentBytes: 0, counts: this.#countsForAcks });
  }

  /** Call this when records have been received, before they are durable. */
  recordReceived(sizeBytes: number, commitTxId: number): void {
    this.#unsentBytes = Math.max(0, this.#unsentBytes - sizeBytes);
    this.#unsyncedBytes += sizeBytes;
    this.#recordUpstreamMessage(commitTxId);
  }

  #recordUpstreamMessage(commitTxId: number): void {
    this.#lastMessageAtMs = this.#clock.monotonicMs();
    this.#hasReceivedMessage = true;
    this.#upstreamCommitTxId = Math.max(this.#upstreamCommitTxId, commitTxId);
    this.#updateCaughtUpTimes();
  }

  /** Call this when received records are durable. */
  recordDurable(sizeBytes: number): void {
    this.#unsyncedBytes = Math.max(0, this.#unsyncedBytes - sizeBytes);
  }

  /** Updates the positions of the replica. */
  updateLocalPositions(local: LocalPositions): void {
    this.#localPositions = local;
    this.#upstreamCommitTxId = Math.max(this.#upstreamCommitTxId, local.commit);
    this.#updateCaughtUpTimes();
  }

  #updateCaughtUpTimes(): void {
    if (this.#localPositions.applied >= this.#upstreamCommitTxId) {
      this.#caughtUpAtMs = this.#lastMessageAtMs;
      this.#knownCurrentAtMs = this.#hasReceivedMessage ? this.#lastMessageAtMs : this.#knownCurrentAtMs;
    }
    if (this.receivedLagTransactions === 0) {
      this.#receivedAllAtMs = this.#lastMessageAtMs;
    }
  }

  /** The known positions of the upstream, for another meter. Received bytes that are not yet durable count as unsent. */
  get upstreamPosition(): UpstreamPosition {
    const { upstreamTipTxId: tipTxId } = this;
    return {
      tipTxId,
      commitTxId: this.#upstreamCommitTxId,
      unsentBytes: this.#missingBytes,
      counts: this.#countsForAcks,
    };
  }

  /** Last transaction that the upstream is known to have; 0 before its first message. */
  get upstreamTipTxId(): number {
    return this.#hasReceivedMessage ? Math.max(this.#upstreamTipTxId, this.#upstreamCommitTxId) : 0;
  }

  get lagTransactions(): number {
    return Math.max(0, this.#upstreamCommitTxId - this.#localPositions.applied);
  }

  /** Bytes of log records, including uncommitted ones if committed ones are missing, too. */
  get lagBytes(): number {
    return this.lagTransactions === 0 ? 0 : this.receivedLagBytes + this.#localPositions.unappliedBytes;
  }

  get lagMs(): number {
    return this.#lagSinceMs(this.#caughtUpAtMs, this.lagTransactions);
  }

  /**
   * Milliseconds since the applied content was last known to be current. Unlike `lagMs`, this also grows between two messages of the
   * upstream.
   */
  get staleMs(): number {
    return this.#clock.monotonicMs() - this.#knownCurrentAtMs;
  }

  /** Transactions of the upstream's log that are not durable here yet. The other `receivedLag` values measure the same gap. */
  get receivedLagTransactions(): number {
    return Math.max(0, Math.max(this.#upstreamTipTxId, this.#upstreamCommitTxId) - this.#localPositions.durable);
  }

  get receivedLagBytes(): number {
    return this.receivedLagTransactions === 0 ? 0 : this.#missingBytes;
  }

  get receivedLagMs(): number {
    return this.#lagSinceMs(this.#receivedAllAtMs, this.receivedLagTransactions);
  }

  get #missingBytes(): number {
    return this.#unsentBytes + this.#unsyncedBytes;
  }

  #lagSinceMs(caughtUpAtMs: number, missingTransactions: number): number {
    const isUpstreamSilent = this.silenceMs > this.#silenceThresholdMs;
    return missingTransactions === 0 && !isUpstreamSilent ? 0 : this.#clock.monotonicMs() - caughtUpAtMs;
  }

  report(): LagReport {
    // The received lag is read first, because time passes between the reads, and `lagMs` must not come out lower than `receivedLagMs`.
    const { receivedLagTransactions, receivedLagBytes, receivedLagMs } = this;
    const { upstreamTipTxId, lagTransactions, lagBytes, lagMs, staleMs } = this;
    return {
      upstreamTipTxId,
      lagTransactions,
      lagBytes,
      lagMs,
      staleMs,
      receivedLagTransactions,
      receivedLagBytes,
      receivedLagMs,
      isSync: this.#countsForAcks,
      silenceMs: this.silenceMs,
    };
  }

  /** Time since the last message from the upstream, in milliseconds. */
  get silenceMs(): number {
    return this.#clock.monotonicMs() - this.#lastMessageAtMs;
  }
}
