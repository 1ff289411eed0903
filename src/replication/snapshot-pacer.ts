import type { Runtime } from '../runtime/interface.ts';

/** Minimum sending time before a measurement, in milliseconds: much longer than the network latency. */
const minSendMs = 100;

/** Time without commits after which there are considered to be no writers, in milliseconds. */
const noWritersAfterMs = 1000;

/** Maximum pause, in milliseconds. */
const maxPauseMs = 2000;

/** Minimum and maximum fraction of the time for sending a snapshot during writes; the minimum makes sure that it ends. */
const minDutyCycle = 0.1;
const maxDutyCycle = 0.9;

/** Weight of the newest measurement in the average. */
const newestWeight = 0.2;

interface SnapshotPaceOptions {
  readonly runtime: Pick<Runtime, 'clock' | 'timers'>;
  /** Returns the number of committed transactions. */
  readonly committedCount: () => number;
  /** Fraction by which a snapshot may slow down writes; 1 for no limit. */
  readonly toleratedWriteLoss: number;
  readonly signal: AbortSignal;
}

/**
 * Sends a snapshot at full speed while there are no writes; otherwise pauses enough to keep writes fast.
 *
 * A fixed rate would be too slow on one machine and too fast on another, so the effect itself is measured: the commits per second
 * while the snapshot is being sent (w) and while it pauses (r). If it is sent for a fraction s of the time, writes lose s · (1 −
 * w/r) of their speed, and s is chosen so that this equals the tolerated loss. On a machine with enough resources for both, w is
 * close to r, and s close to 1.
 */
export class SnapshotPacer {
  readonly #options: SnapshotPaceOptions;
  #phaseStartedAtMs: number;
  #commitsAtPhaseStart: number;
  #lastCommitAtMs = Number.NEGATIVE_INFINITY;
  #rateWhileSending: number | undefined;
  #rateWhilePaused: number | undefined;

  constructor(options: SnapshotPaceOptions) {
    this.#options = options;
    this.#phaseStartedAtMs = options.runtime.clock.monotonicMs();
    this.#commitsAtPhaseStart = options.committedCount();
  }

  /** Call this after each piece; pauses if necessary. @throws QuorateError CANCELLED when the signal aborts */
  async pauseForWriters(): Promise<void> {
    const { runtime, toleratedWriteLoss, signal } = this.#options;
    const elapsedMs = runtime.clock.monotonicMs() - this.#phaseStartedAtMs;
    if (toleratedWriteLoss >= 1 || elapsedMs < minSendMs) {
      return;
    }
    this.#rateWhileSending = movingAverage(this.#rateWhileSending, this.#endPhase());
    if (runtime.clock.monotonicMs() - this.#lastCommitAtMs > noWritersAfterMs) {
      this.#rateWhileSending = undefined;
      this.#rateWhilePaused = undefined;
      return;
    }
    await runtime.timers.sleep(Math.min(elapsedMs * (1 / this.#dutyCycle() - 1), maxPauseMs), signal);
    this.#rateWhilePaused = movingAverage(this.#rateWhilePaused, this.#endPhase());
  }

  /** Starts a new phase; returns the commits per millisecond of the previous one. */
  #endPhase(): number {
    const nowMs = this.#options.runtime.clock.monotonicMs();
    const committed = this.#options.committedCount();
    const rate = (committed - this.#commitsAtPhaseStart) / (nowMs - this.#phaseStartedAtMs);
    if (committed !== this.#commitsAtPhaseStart) {
      this.#lastCommitAtMs = nowMs;
    }
    this.#phaseStartedAtMs = nowMs;
    this.#commitsAtPhaseStart = committed;
    return rate;
  }

  #dutyCycle(): number {
    if (this.#rateWhileSending === undefined || this.#rateWhilePaused === undefined) {
      return minDutyCycle;
    }
    const loss = 1 - this.#rateWhileSending / this.#rateWhilePaused;
    return loss > 0
      ? Math.min(Math.max(this.#options.toleratedWriteLoss / loss, minDutyCycle), maxDutyCycle)
      : maxDutyCycle;
  }
}

function movingAverage(before: number | undefined, newest: number): number {
  return before === undefined ? newest : before + (newest - before) * newestWeight;
}
