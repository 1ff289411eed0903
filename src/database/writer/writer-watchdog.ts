/**
 * Tells a busy writer from a stalled one, from another thread. While it works inside SQLite or on the disk, the writer
 * answers no requests, so the duration alone shows nothing: an index on a large table takes minutes.
 *
 * A writer is *busy* while it is in one critical section. It is *stalled* if its thread has meanwhile stopped to use the processor and to
 * complete reads and writes, as with a hung disk, or if it goes on with a statement that it should have ended (`running-write.ts`).
 */
import {
  type Clock,
  occupiedMs,
  type ThreadActivity,
  type ThreadTimes,
  threadActivity,
  threadTimes,
} from '../../runtime/interface.ts';
import type { SharedPositions } from './shared-positions.ts';

/**
 * Long work leaves much for the disk to write, so a writer may then wait for as long as it has worked, up to this many milliseconds. It may
 * also wait while replicas apply a long transaction: in that time, it truncates a WAL of gigabytes, and all consumers read the log.
 */
const maxDiskWaitMs = 30_000;

/** Milliseconds that a statement has to notice that it should end. */
const interruptionGraceMs = 2_000;

/** Observes one writer. Threads have no common clock, so each duration counts from its first observation. */
export class WriterWatchdog {
  readonly #positions: SharedPositions;
  readonly #clock: Clock;
  readonly #activityOf: (threadId: number) => ThreadActivity;
  readonly #timesOf: (threadId: number) => ThreadTimes | undefined;
  #lastCount = 0;
  #unchangedSinceMs = 0;
  /** Undefined until the thread was observed in the present critical section. */
  #workCount: number | undefined;
  /** Until when the writer may do nothing, by the monotonic clock. */
  #excusedUntilMs = 0;
  #overdueSinceMs: number | undefined;
  /** The first look at the times of the thread in the present critical section, which had then lasted for `busyMs`. */
  #firstTimes: (ThreadTimes & { readonly busyMs: number }) | undefined;

  constructor(positions: SharedPositions, clock: Clock, activityOf = threadActivity, timesOf = threadTimes) {
    this.#timesOf = timesOf;
    this.#positions = positions;
    this.#clock = clock;
    this.#activityOf = activityOf;
  }

  /** Milliseconds in the present critical section; 0 if the writer is idle. */
  busyMs(): number {
    const count = this.#positions.watchdogCount;
    const nowMs = this.#clock.monotonicMs();
    if (count !== this.#lastCount) {
      this.#lastCount = count;
      this.#unchangedSinceMs = nowMs;
      this.#workCount = undefined;
      this.#firstTimes = undefined;
      this.#overdueSinceMs = undefined;
    }
    return count % 2 === 0 ? 0 : nowMs - this.#unchangedSinceMs;
  }

  /**
   * The milliseconds of `busyMs` in which the thread did not wait for a core.
   * @param assumedMs how much of the time before the first call in this critical section counts at most
   */
  occupiedMs(assumedMs: number): number {
    const busyMs = this.busyMs();
    const times = busyMs === 0 ? undefined : this.#timesOf(this.#positions.get('threadId'));
    if (times === undefined) {
      return busyMs;
    }
    this.#firstTimes ??= { ...times, busyMs };
    const first = this.#firstTimes;
    return Math.min(first.busyMs, assumedMs) + occupiedMs(busyMs - first.busyMs, first, times);
  }

  /** Milliseconds for which the writer has been stalled; 0 if it is idle or makes progress. */
  stalledMs(): number {
    const busyMs = this.busyMs();
    if (this.#lastCount % 2 === 0) {
      return 0;
    }
    const nowMs = this.#clock.monotonicMs();
    const { isRunnable, workCount } = this.#activityOf(this.#positions.get('threadId'));
    if (isRunnable || workCount !== this.#workCount || this.#positions.get('awaitsRenewal') === 1) {
      this.#workCount = workCount;
      const diskWaitMs = Math.max(busyMs, this.#positions.get('slowestReplayUntilMs') - nowMs);
      this.#excusedUntilMs = Math.max(this.#excusedUntilMs, nowMs + Math.min(diskWaitMs, maxDiskWaitMs));
    }
    this.#overdueSinceMs = this.#positions.mustEndWrite(nowMs) ? (this.#overdueSinceMs ?? nowMs) : undefined;
    const overdueMs = nowMs - (this.#overdueSinceMs ?? nowMs) - interruptionGraceMs;
    return Math.max(0, nowMs - this.#excusedUntilMs, overdueMs);
  }
}
