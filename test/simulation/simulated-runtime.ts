/** A runtime with simulated time, for unit tests of code that schedules work over minutes or days. */
import { createNodeRuntime, type Runtime } from '../../src/runtime/interface.ts';
import { SimulatedTime } from './simulated-time.ts';

export class SimulatedRuntime {
  readonly #time = new SimulatedTime();
  /** Timers are late until `pausedUntilMs`, as on a thread that is busy. */
  readonly thread = { alive: true, pausedUntilMs: 0 };
  readonly runtime: Runtime = {
    ...createNodeRuntime(),
    clock: { nowMs: () => this.nowMs, monotonicMs: () => this.nowMs },
    timers: {
      after: (delayMs, action) => this.#time.after(delayMs, this.thread, action),
      sleep: (delayMs) => new Promise((resolve) => this.#time.after(delayMs, this.thread, resolve)),
    },
  };

  get nowMs(): number {
    return this.#time.nowMs;
  }

  /** Lets so many milliseconds pass, or fewer if `isDone` comes true. */
  async pass(durationMs: number, isDone?: () => boolean): Promise<void> {
    await new Promise(setImmediate);
    await this.#time.run(this.nowMs + durationMs, () => {}, isDone);
  }
}
