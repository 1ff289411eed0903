import type { Worker } from 'node:worker_threads';
import { createNodeRuntime } from './node-runtime.ts';
import type { Timer } from './types.ts';

const { timers } = createNodeRuntime();

/** Keeps worker threads of one kind for their next job, because starting one costs more than a job on a small database. */
export class SpareThreads {
  readonly #start: () => Worker;
  readonly #keepMs: number;
  /** The threads that wait, each with the timer that ends it. There are never more than have worked at the same time. */
  readonly #spare = new Map<Worker, Timer>();

  /** @param keepMs how long a thread waits for the next job, in milliseconds */
  constructor(start: () => Worker, keepMs: number) {
    this.#start = start;
    this.#keepMs = keepMs;
  }

  /** Returns the thread that has worked last, or a new one. The caller handles its errors, and ends or keeps it. */
  acquire(): Worker {
    const spare = [...this.#spare.keys()].at(-1);
    if (spare !== undefined) {
      this.#forget(spare);
      spare.ref();
      return spare;
    }
    const worker = this.#start();
    worker.on('exit', () => this.#forget(worker));
    // An error event without a listener would end the process.
    worker.on('error', () => {});
    return worker;
  }

  /** Takes back a thread that has finished its job. It does not keep the process alive. */
  keep(worker: Worker): void {
    worker.unref();
    const end = () => {
      this.#forget(worker);
      void worker.terminate();
    };
    this.#spare.set(worker, timers.after(this.#keepMs, end));
  }

  #forget(worker: Worker): void {
    this.#spare.get(worker)?.cancel();
    this.#spare.delete(worker);
  }
}
