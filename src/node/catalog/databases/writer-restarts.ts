import { type DatabaseFailure, toDatabaseFailure } from '../../../database/interface.ts';
import type { QuorateError } from '../../../errors/interface.ts';
import type { Runtime } from '../../../runtime/interface.ts';

/** A writer that ran at least this long is restarted at once, in milliseconds. */
const stableRunMs = 60_000;
const firstDelayMs = 1_000;
const longestDelayMs = 60_000;

/**
 * Schedules the restarts of a database whose writer has crashed. The first restart is immediate; if it fails again soon, later
 * ones are delayed increasingly.
 */
export class WriterRestarts {
  readonly #runtime: Pick<Runtime, 'clock' | 'timers'>;
  #crashCount = 0;
  #delayMs = 0;
  #lastScheduledAtMs = Number.NEGATIVE_INFINITY;
  #failure: DatabaseFailure | undefined;

  constructor(runtime: Pick<Runtime, 'clock' | 'timers'>) {
    this.#runtime = runtime;
  }

  /** Crashes of the writer since the node started. */
  get crashCount(): number {
    return this.#crashCount;
  }

  /** The last crash. */
  get failure(): DatabaseFailure | undefined {
    return this.#failure;
  }

  recordCrash(reason: QuorateError): void {
    this.#crashCount += 1;
    this.#failure = toDatabaseFailure(reason, this.#runtime.clock.nowMs());
  }

  /** Calls `restart` until it returns true. */
  schedule(restart: () => Promise<boolean>): void {
    const { clock, timers } = this.#runtime;
    const nowMs = clock.monotonicMs();
    const wasStable = nowMs - this.#lastScheduledAtMs > this.#delayMs + stableRunMs;
    this.#delayMs = wasStable ? 0 : Math.min(Math.max(firstDelayMs, this.#delayMs * 2), longestDelayMs);
    this.#lastScheduledAtMs = nowMs;
    timers.after(this.#delayMs, () => void restart().then((isDone) => isDone || this.schedule(restart)));
  }
}
