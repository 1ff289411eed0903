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

/** The positions of the replica itself. */
export interface OwnPosition {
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
  readonly #silenceMs: number;
  #upstreamTip = 0;
  #upstreamCommit = 0;
  #own: OwnPosition = { durable: 0, commit: 0, applied: 0, unappliedBytes: 0 };
  #unsentBytes = 0;
  #counts = false;
  /** Received bytes that are not yet durable. */
  #arrivedBytes = 0;
  #caughtUpAt: number;
  #receivedAllAt: number;
  #heardAt: number;
  #hasHeard = false;
  /** When the applied content was last known to be everything that the upstream had committed. */
  #freshAt = -Infinity;

  /** `silenceMs`: after this time without a message, the upstream may have new commits that are unknown here. */
  constructor(clock: Clock, silenceMs: number) {
    this.#clock = clock;
    this.#silenceMs = silenceMs;
    this.#caughtUpAt = clock.monotonicMs();
    this.#heardAt = this.#caughtUpAt;
    this.#receivedAllAt = this.#caughtUpAt;
  }

  /** A stream has started: the upstream's positions now replace the earlier ones, even if they are lower. */
  started(position: UpstreamPosition): void {
    this.#upstreamTip = 0;
    this.#upstreamCommit = 0;
    this.#arrivedBytes = 0;
    this.heard(position);
  }

  heard({ tipTxId, commitTxId, unsentBytes, counts }: UpstreamPosition): void {
    this.#counts = counts;
    this.#unsentBytes = unsentBytes;
    this.#upstreamTip = Math.max(this.#upstreamTip, tipTxId);
    this.#upstreamMoved(commitTxId);
  }

  /** Call this when a coalesced heartbeat has reported that this transaction is still the upstream's last one. */
  heardQuiet(txId: number): void {
    this.heard({ tipTxId: txId, commitTxId: txId, unsentBytes: 0, counts: this.#counts });
  }

  arrived(sizeBytes: number, commitTxId: number): void {
    this.#unsentBytes = Math.max(0, this.#unsentBytes - sizeBytes);
    this.#arrivedBytes += sizeBytes;
    this.#upstreamMoved(commitTxId);
  }

  #upstreamMoved(commitTxId: number): void {
    this.#heardAt = this.#clock.monotonicMs();
    this.#hasHeard = true;
    this.#upstreamCommit = Math.max(this.#upstreamCommit, commitTxId);
    this.#check();
  }

  /** Call this when received records are durable. */
  stored(sizeBytes: number): void {
    this.#arrivedBytes = Math.max(0, this.#arrivedBytes - sizeBytes);
  }

  /** Updates the positions of the replica. */
  moved(own: OwnPosition): void {
    this.#own = own;
    this.#upstreamCommit = Math.max(this.#upstreamCommit, own.commit);
    this.#check();
  }

  #check(): void {
    if (this.#own.applied >= this.#upstreamCommit) {
      this.#caughtUpAt = this.#heardAt;
      this.#freshAt = this.#hasHeard ? this.#heardAt : this.#freshAt;
    }
    if (this.receivedLagTransactions === 0) {
      this.#receivedAllAt = this.#heardAt;
    }
  }

  /** The known positions of the upstream, for another meter. Received bytes that are not yet durable count as unsent. */
  get upstream(): UpstreamPosition {
    const { upstreamTipTxId: tipTxId } = this;
    return { tipTxId, commitTxId: this.#upstreamCommit, unsentBytes: this.#missingBytes, counts: this.#counts };
  }

  /** Last transaction that the upstream is known to have; 0 before its first message. */
  get upstreamTipTxId(): number {
    return this.#hasHeard ? Math.max(this.#upstreamTip, this.#upstreamCommit) : 0;
  }

  get lagTransactions(): number {
    return Math.max(0, this.#upstreamCommit - this.#own.applied);
  }

  /** Bytes of log records, including uncommitted ones if committed ones are missing, too. */
  get lagBytes(): number {
    return this.lagTransactions === 0 ? 0 : this.receivedLagBytes + this.#own.unappliedBytes;
  }

  get lagMs(): number {
    return this.#since(this.#caughtUpAt, this.lagTransactions);
  }

  /**
   * Milliseconds since the applied content was last known to be current. Unlike `lagMs`, this also grows between two messages of the
   * upstream.
   */
  get staleMs(): number {
    return this.#clock.monotonicMs() - this.#freshAt;
  }

  get receivedLagTransactions(): number {
    return Math.max(0, Math.max(this.#upstreamTip, this.#upstreamCommit) - this.#own.durable);
  }

  get receivedLagBytes(): number {
    return this.receivedLagTransactions === 0 ? 0 : this.#missingBytes;
  }

  get receivedLagMs(): number {
    return this.#since(this.#receivedAllAt, this.receivedLagTransactions);
  }

  get #missingBytes(): number {
    return this.#unsentBytes + this.#arrivedBytes;
  }

  #since(moment: number, missing: number): number {
    const silent = this.silenceMs > this.#silenceMs;
    return missing === 0 && !silent ? 0 : this.#clock.monotonicMs() - moment;
  }

  report(): LagReport {
    // These are read first, because time passes between the reads, and `lagMs` must not come out lower than `receivedLagMs`.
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
      isSync: this.#counts,
      silenceMs: this.silenceMs,
    };
  }

  /** Time since the last message from the upstream, in milliseconds. */
  get silenceMs(): number {
    return this.#clock.monotonicMs() - this.#heardAt;
  }
}
