import { asQuorateError, errorCodes, type QuorateError } from '../../../errors/interface.ts';
import { type Backoff, createBackoff, type Runtime, Schedule } from '../../../runtime/interface.ts';

export interface CoalescingTaskOptions {
  readonly runtime: Runtime;
  /** Minimum time between two runs, in milliseconds. What happens meanwhile is handled by the next run. */
  readonly minIntervalMs: number;
  readonly backoffInitialMs: number;
  readonly backoffMaxMs: number;
  /** Delay after an error that needs an administrator, in milliseconds. */
  readonly refusedRetryMs: number;
  readonly run: (signal: AbortSignal) => Promise<void>;
}

/**
 * A background task that runs soon after it is woken, one run at a time. All wake-ups before a run are coalesced into that run. A run that
 * fails is repeated with backoff.
 */
export class CoalescingTask implements AsyncDisposable {
  readonly #options: CoalescingTaskOptions;
  readonly #schedule: Schedule;
  readonly #backoff: Backoff;
  #running: Promise<void> | undefined;
  #wasWokenWhileRunning = false;
  #error: QuorateError | undefined;

  constructor(options: CoalescingTaskOptions) {
    const { runtime, backoffInitialMs, backoffMaxMs } = options;
    this.#options = options;
    this.#schedule = new Schedule(runtime.timers);
    this.#backoff = createBackoff(runtime.random, backoffInitialMs, backoffMaxMs);
  }

  /** Why the last run failed. */
  get error(): QuorateError | undefined {
    return this.#error;
  }

  /** Runs the action soon; after a failure, when its delay has passed. */
  wake(): void {
    if (this.#running === undefined) {
      // If a run is scheduled already, it keeps its time.
      this.#schedule.within(this.#options.minIntervalMs, () => this.#start());
    } else {
      this.#wasWokenWhileRunning = true;
    }
  }

  /** Runs the action soon, and skips the remaining backoff. Call this when the cause of a failure is gone. */
  retryNow(): void {
    this.#error = undefined;
    this.#schedule.cancel();
    this.wake();
  }

  #start(): void {
    this.#wasWokenWhileRunning = false;
    this.#running = this.#run();
  }

  async #run(): Promise<void> {
    try {
      await this.#options.run(this.#schedule.signal);
      this.#error = undefined;
      this.#backoff.reset();
    } catch (thrown) {
      const error = asQuorateError(thrown);
      this.#error = error;
      const isTemporary = errorCodes[error.code].retry !== undefined;
      const delayMs = isTemporary ? this.#backoff.nextDelayMs() : this.#options.refusedRetryMs;
      this.#schedule.within(delayMs, () => this.#start());
    }
    this.#running = undefined;
    if (this.#wasWokenWhileRunning) {
      this.wake();
    }
  }

  /** Aborts the signal of a running action, and waits for it. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#schedule[Symbol.dispose]();
    await this.#running;
  }
}
