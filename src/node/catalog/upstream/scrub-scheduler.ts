/** Decides which replica of a node is compared with its upstream next, and when. */
import { type BackgroundWork, type Runtime, Schedule } from '../../../runtime/interface.ts';
import { IdleScrubbers } from './idle-scrubbers.ts';
import type { Scrubber, ScrubStatus } from './scrubber.ts';

/** How many replicas of each kind a node compares per `scrub-interval`. If it has more, each is compared less often. */
const scrubsPerInterval = { changed: 8, unchanged: 2 } as const;

/** The least time from the start of one step to that of the next. It spreads a backlog, as after many databases were created. */
const stepSpacing = {
  shareOfInterval: 1 / (scrubsPerInterval.changed + scrubsPerInterval.unchanged),
  maxMs: 2_000,
} as const;

/**
 * The pause before each step, as a share of the interval and at most in milliseconds. A step needs no marker if nothing is written during
 * this pause; if a whole interval had to be quiet, the markers of two replicas would make each other necessary forever.
 */
const pauseBeforeStep = { shareOfInterval: 1 / 40, maxMs: 500 } as const;

const millisecondsPerSecond = 1_000;

export interface ScrubSchedulerOptions {
  readonly runtime: Runtime;
  readonly work: Pick<BackgroundWork, 'awaitTurn'>;
  /** The scrubbers of the open replicas that can be compared. */
  readonly scrubbers: () => readonly Scrubber[];
  /** 0 turns scrubbing off. */
  readonly intervalMs: number;
  /** The limit for all replicas together. */
  readonly bytesPerSecond: number;
}

/**
 * Runs the scrubs of a node one step at a time, as routine work of its budget, and the one that has been due for the longest time first. A
 * replica has no timer of its own, so an idle one costs nothing until its turn.
 */
export class ScrubScheduler implements Disposable {
  /** The node enters its idle replicas here. */
  readonly idle = new IdleScrubbers();
  readonly #options: ScrubSchedulerOptions;
  readonly #schedule: Schedule;
  /** The replicas when the last step was chosen. */
  #census = { count: 0, changedCount: 0, sizeBytes: 0 };
  /** When the rate limit allows the next step, by the monotonic clock. */
  #throttledUntilMs = 0;
  /** The same for `stepSpacing`, which does not hold up a restart. */
  #spacedUntilMs = 0;
  #isStepRunning = false;

  constructor(options: ScrubSchedulerOptions) {
    this.#options = options;
    this.#schedule = new Schedule(options.runtime.timers);
  }

  start(): void {
    if (this.#options.intervalMs > 0) {
      this.#chooseNext();
    }
  }

  /** Begins a new scrub of a replica before all others, because a repair may have changed the result. */
  restart(scrubber: Scrubber): void {
    scrubber.restart();
    this.idle.refresh(scrubber);
    if (!this.#isStepRunning) {
      this.#chooseNext();
    }
  }

  /** The expected milliseconds in which every replica is compared once; undefined if there is none. */
  get roundMs(): number | undefined {
    const { count, sizeBytes } = this.#census;
    return count === 0 ? undefined : Math.max(this.#pauseMs('unchanged'), this.#readingMs(sizeBytes));
  }

  statusOf(scrubber: Scrubber): ScrubStatus {
    const { clock } = this.#options.runtime;
    const status = scrubber.status();
    const { need, sizeBytes } = scrubber;
    const waitMs = Math.max(0, Math.max(this.#dueAtMs(scrubber), this.#throttledUntilMs) - clock.monotonicMs());
    const othersMs = this.#readingMs(Math.max(0, this.#census.sizeBytes - sizeBytes));
    const pauseMs = this.#pauseMs(need === 'unchanged' ? 'unchanged' : 'changed');
    return {
      ...status,
      nextAtMs: status.running ? 0 : clock.nowMs() + waitMs,
      periodMs: Math.max(pauseMs, othersMs) + this.#readingMs(sizeBytes),
    };
  }

  #readingMs(sizeBytes: number): number {
    return (sizeBytes / this.#options.bytesPerSecond) * millisecondsPerSecond;
  }

  /** The pause between two scrubs of a replica. */
  #pauseMs(kind: keyof typeof scrubsPerInterval): number {
    const count = kind === 'changed' ? this.#census.changedCount : this.#census.count;
    return this.#options.intervalMs * Math.max(1, count / scrubsPerInterval[kind]);
  }

  #dueAtMs({ need, waitingSinceMs }: Scrubber): number {
    switch (need) {
      case 'restart':
        return Number.NEGATIVE_INFINITY;
      case 'next-step':
        return waitingSinceMs;
      case 'first':
        return waitingSinceMs + this.#options.intervalMs / 2;
      default:
        return waitingSinceMs + this.#pauseMs(need);
    }
  }

  #chooseNext(): void {
    const { runtime, intervalMs } = this.#options;
    const next = this.#takeCensus();
    const spacedUntilMs = next?.scrubber.need === 'restart' ? 0 : this.#spacedUntilMs;
    const dueAtMs = Math.max(next?.dueAtMs ?? Number.POSITIVE_INFINITY, this.#throttledUntilMs, spacedUntilMs);
    const waitMs = dueAtMs - runtime.clock.monotonicMs();
    if (next === undefined || waitMs > 0) {
      // Replicas that appear or change meanwhile may be due earlier.
      this.#schedule.after(Math.min(waitMs, Math.max(intervalMs / 2, pauseBeforeStep.maxMs)), () => this.#chooseNext());
      return;
    }
    next.scrubber.notePosition();
    this.#spacedUntilMs = runtime.clock.monotonicMs() + this.#durationMs(stepSpacing);
    this.#schedule.after(this.#durationMs(pauseBeforeStep), () => void this.#runStep(next.scrubber));
  }

  #durationMs({ shareOfInterval, maxMs }: { readonly shareOfInterval: number; readonly maxMs: number }): number {
    return Math.min(this.#options.intervalMs * shareOfInterval, maxMs);
  }

  /** Counts the replicas, and returns the one that is due first. */
  #takeCensus(): { readonly scrubber: Scrubber; readonly dueAtMs: number } | undefined {
    const scrubbers = this.#options.scrubbers();
    const idle = this.idle.census;
    this.#census = {
      count: idle.count + scrubbers.length,
      changedCount: idle.changedCount + scrubbers.filter(({ need }) => need === 'changed').length,
      sizeBytes: scrubbers.reduce((sum, { sizeBytes }) => sum + sizeBytes, idle.sizeBytes),
    };
    let first: { scrubber: Scrubber; dueAtMs: number } | undefined;
    for (const scrubber of [...scrubbers, ...this.idle.candidates]) {
      const dueAtMs = this.#dueAtMs(scrubber);
      if (first === undefined || dueAtMs < first.dueAtMs) {
        first = { scrubber, dueAtMs };
      }
    }
    return first;
  }

  async #runStep(scrubber: Scrubber): Promise<void> {
    const { runtime, work } = this.#options;
    const { signal } = this.#schedule;
    this.#isStepRunning = true;
    // The wait for the turn fails only when the node stops.
    const job = await work.awaitTurn('comparison', signal).catch(() => undefined);
    if (job === undefined) {
      return;
    }
    const beganAtMs = runtime.clock.monotonicMs();
    const sizeBytes = await scrubber.runStep(signal).finally(() => job[Symbol.dispose]());
    this.idle.refresh(scrubber);
    this.#throttledUntilMs = beganAtMs + this.#readingMs(sizeBytes);
    this.#isStepRunning = false;
    if (!this.#schedule.hasEnded) {
      this.#chooseNext();
    }
  }

  /** Stopping does not wait for the network: a running comparison releases its snapshots by itself. */
  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
  }
}
