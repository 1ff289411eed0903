import type { Worker } from 'node:worker_threads';
import { createNodeRuntime } from './node-runtime.ts';
import type { Timer } from './types.ts';

const { timers } = createNodeRuntime();

interface SpareThread {
  /** Ends the thread. */
  readonly timer: Timer;
  /** Resolves with true when the thread can begin a job, and with false if it has ended instead. */
  readonly isUsable: Promise<boolean>;
}

/**
 * Keeps worker threads of one kind for their next job, because starting one costs more than a job on a small database. There are never more
 * threads than jobs have run at the same time, which the caller must limit.
 */
export class SpareThreads {
  readonly #start: () => Worker;
  readonly #keepMs: number;
  readonly #spare = new Map<Worker, SpareThread>();

  /** @param keepMs how long a thread waits for the next job, in milliseconds */
  constructor(start: () => Worker, keepMs: number) {
    this.#start = start;
    this.#keepMs = keepMs;
  }

  /** Returns the thread that has worked last, or a new one. The caller handles its errors, and ends or keeps it. */
  async acquire(): Promise<Worker> {
    const last = [...this.#spare].at(-1);
    if (last !== undefined) {
      const [spare, { timer, isUsable }] = last;
      this.#spare.delete(spare);
      spare.ref();
      const mayUse = await isUsable;
      timer.cancel();
      if (mayUse) {
        return spare;
      }
    }
    const worker = this.#start();
    worker.on('exit', () => this.#spare.delete(worker));
    // An error event without a listener would end the process.
    worker.on('error', () => {});
    return worker;
  }

  /**
   * Takes back a thread after its job. It does not keep the process alive.
   * @param cleanedUp resolves when the thread can begin another job
   */
  keep(worker: Worker, cleanedUp: Promise<void>): void {
    worker.unref();
    const isUsable = Promise.withResolvers<boolean>();
    void cleanedUp.then(() => isUsable.resolve(true));
    const end = () => {
      this.#spare.delete(worker);
      void worker.terminate().then(() => isUsable.resolve(false));
    };
    this.#spare.set(worker, { timer: timers.after(this.#keepMs, end), isUsable: isUsable.promise });
  }
}
