import { asQuorateError } from '../../../errors/interface.ts';
import { createBackoff, type Runtime } from '../../../runtime/interface.ts';

const retryInitialMs = 1000;

/** Longest pause between two attempts, in milliseconds. An attempt at a snapshot can upload the whole database. */
const retryMaxMs = {
  'test result': 30_000,
  zones: 30_000,
  departure: 30_000,
  demotion: 30_000,
  'baseline snapshot': 30 * 60_000,
  'replacement snapshot': 30 * 60_000,
} as const;

interface TaskKey {
  readonly kind: keyof typeof retryMaxMs;
  /** URL of the backup. */
  readonly target: string;
}

interface Task extends TaskKey {
  readonly abortController: AbortController;
}

type Work<Result> = (signal: AbortSignal) => Promise<Result>;

/**
 * Runs the backup jobs of an open database other than its uploads: storing zones and test results, and adding snapshots. Disposing of it cancels the
 * jobs and waits until they have ended.
 */
export class BackupTasks implements AsyncDisposable {
  readonly #runtime: Runtime;
  readonly #database: string;
  readonly #closeController = new AbortController();
  readonly #tasks = new Set<Task>();
  readonly #running = new Set<Promise<unknown>>();

  constructor(runtime: Runtime, database: string) {
    this.#runtime = runtime;
    this.#database = database;
  }

  /** Runs work once, for a caller that waits. */
  async run<Result>(signal: AbortSignal | undefined, work: Work<Result>): Promise<Result> {
    const running = work(
      signal === undefined ? this.#closeController.signal : AbortSignal.any([signal, this.#closeController.signal]),
    );
    this.#running.add(running);
    try {
      return await running;
    } finally {
      this.#running.delete(running);
    }
  }

  /** Repeats work in the background until it succeeds. Does nothing while a task of this kind is running for this target. */
  startWithRetries(key: TaskKey, work: Work<unknown>): void {
    if (!this.#tasks.values().some(({ kind, target }) => kind === key.kind && target === key.target)) {
      const task = { ...key, abortController: new AbortController() };
      this.#tasks.add(task);
      void this.run(task.abortController.signal, (signal) => this.#retryUntilSuccess(task, work, signal));
    }
  }

  cancelIf(isObsolete: (task: TaskKey) => boolean): void {
    for (const task of this.#tasks.values().filter(isObsolete)) {
      this.#tasks.delete(task);
      task.abortController.abort();
    }
  }

  async #retryUntilSuccess(task: Task, work: Work<unknown>, signal: AbortSignal): Promise<void> {
    const { random, timers, logger } = this.#runtime;
    const backoff = createBackoff(random, retryInitialMs, retryMaxMs[task.kind]);
    for (let loggedCode = ''; !signal.aborted;) {
      try {
        await work(signal);
        break;
      } catch (error) {
        const { code, message } = asQuorateError(error);
        if (!signal.aborted && code !== loggedCode) {
          const fields = { database: this.#database, target: task.target, code, error: message };
          logger.warn(fields, `cannot update the ${task.kind} of the backup; retrying`);
        }
        loggedCode = code;
        await timers.sleep(backoff.nextDelayMs(), signal).catch(() => {});
      }
    }
    this.#tasks.delete(task);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#closeController.abort();
    await Promise.allSettled(this.#running);
  }
}
