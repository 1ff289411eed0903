/**
 * Keeps the node's thread responsive when clients send more writes than it can handle.
 *
 * The event loop handles everything that has arrived before it runs its timers again. Under overload, each round therefore takes longer
 * than the one before, until the renewal of the lease comes too late; then all writes fail, and their retries add to the load. Instead,
 * only so many writes start between two ticks of a timer, and the others wait in order. The number is halved when that timer is late, and
 * grows again while it is on time. A node that keeps up never makes a write wait.
 */
import { type Runtime, Schedule } from '../../runtime/interface.ts';

const tickMs = 10;

/** Milliseconds by which a tick may be late: up to `good`, more writes may start; beyond `bad`, fewer. */
const lateMs = { good: 30, bad: 80 } as const;

/** Limits of the number of writes that start between two ticks. */
const writesPerTick = { min: 4, max: 100_000 } as const;

const growth = 1.1;

/** See the top of this file. The limits on the requests of a node bound its queue. */
export class WritePacer {
  readonly #runtime: Pick<Runtime, 'clock' | 'timers'>;
  readonly #schedule: Schedule;
  readonly #waiting: (() => void)[] = [];
  #limit: number = writesPerTick.max;
  /** Writes that have started since the last tick. */
  #started = 0;

  constructor(runtime: Pick<Runtime, 'clock' | 'timers'>) {
    this.#runtime = runtime;
    this.#schedule = new Schedule(runtime.timers);
  }

  /** Starts a write at once, or when it is its turn. */
  run<T>(start: () => Promise<T>): Promise<T> {
    if (this.#started >= this.#limit) {
      return new Promise<void>((resolve) => this.#waiting.push(resolve)).then(start);
    }
    this.#count();
    return start();
  }

  #count(): void {
    this.#started += 1;
    if (this.#started === 1) {
      const dueMs = this.#runtime.clock.monotonicMs() + tickMs;
      this.#schedule.after(tickMs, () => this.#tick(this.#runtime.clock.monotonicMs() - dueMs));
    }
  }

  #tick(delayMs: number): void {
    if (delayMs > lateMs.bad) {
      this.#limit = Math.max(writesPerTick.min, Math.floor(this.#started / 2));
    } else if (delayMs <= lateMs.good) {
      this.#limit = Math.min(writesPerTick.max, Math.ceil(this.#limit * growth));
    }
    this.#started = 0;
    for (const start of this.#waiting.splice(0, this.#limit)) {
      this.#count();
      start();
    }
  }
}
