import type { RestorePoint } from '../../../backup/interface.ts';
import type { DatabaseLimits } from '../../../config/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import type { RestoreProgress } from '../../../proto/interface.ts';
import { type Runtime, Schedule, Slots, siblingModule } from '../../../runtime/interface.ts';
import { runInWorkProcess } from '../../basics/tasks/work-process.ts';
import type { CopyStep, PastCopy, PastSource, PastWork } from './types.ts';

/** Maximum number of copies on disk, for all databases together. */
const maxCopies = 3;

/** How long a finished copy is kept after its last use, and an unfinished one after the last request for it, in milliseconds. */
const readyTtlMs = 10 * 60_000;
const abandonedTtlMs = 30_000;

/** How long a request waits for a copy before it is answered with the progress, in milliseconds. */
const maxWaitMs = 2_000;

/** Processes that read logs or compare databases at the same time. Other requests wait. */
const maxReaders = 2;

const childProcessModuleUrl = siblingModule('past-work-main', import.meta.url);

const noProgress: RestoreProgress = { phase: 'transactions', fraction: 0, bytes: 0, bytesPerSecond: 0 };

export interface PastStatesOptions {
  readonly runtime: Runtime;
  readonly limits: DatabaseLimits;
  /** Returns a new path for temporary files. */
  readonly newWorkPath: () => string;
}

/** A copy that is ready or being made. */
interface CachedCopy {
  readonly directory: string;
  readonly abortController: AbortController;
  readonly ready: Promise<PastCopy>;
  progress: RestoreProgress;
  isReady: boolean;
  activeRequests: number;
  usedAtMs: number;
}

/**
 * An LRU cache of temporary copies of databases at earlier points. Child processes make the copies and read the logs, to keep that work off
 * the node's thread.
 */
export class PastStates implements AsyncDisposable {
  readonly #options: PastStatesOptions;
  readonly #copies = new Map<string, CachedCopy>();
  readonly readerSlots = new Slots(maxReaders);
  readonly #schedule: Schedule;

  constructor(options: PastStatesOptions) {
    this.#options = options;
    this.#schedule = new Schedule(options.runtime.timers);
  }

  /**
   * Runs a request in a child process once a slot is free, and returns its first answer.
   * @throws QuorateError as `listTransactions` and `listChanges` do
   */
  async runInChildProcess<Answer>(work: PastWork, signal: AbortSignal): Promise<Answer> {
    using _slot = await this.readerSlots.acquire(signal);
    const results = runInWorkProcess<Answer>(
      childProcessModuleUrl,
      work,
      AbortSignal.any([signal, this.#schedule.signal]),
    );
    try {
      return (await results.next()).value as Answer;
    } finally {
      await results.return();
    }
  }

  /**
   * Uses a database as it was. The copy is made for the first request, and kept for the next ones.
   * @param flushBackup uploads the newest transactions; called if the backup is needed
   * @returns the progress if the copy is not ready yet: ask again
   * @throws QuorateError OVERLOADED if others use all copies; those of `makePastCopy`
   */
  async withCopyAt<Result>(
    source: PastSource,
    point: RestorePoint,
    flushBackup: () => Promise<unknown>,
    action: (copy: PastCopy) => Promise<Result>,
  ): Promise<Result | { readonly progress: RestoreProgress }> {
    const key = JSON.stringify([source.databaseId, source.file, point]);
    const cached = this.#copies.get(key) ?? this.#startCopy(key, { source, point }, flushBackup);
    this.#schedule.cancel(key);
    cached.activeRequests += 1;
    try {
      const copy = await this.#awaitBriefly(cached.ready).catch((error: unknown) => {
        this.#remove(key);
        throw error;
      });
      return copy === undefined ? { progress: cached.progress } : await action(copy);
    } finally {
      cached.activeRequests -= 1;
      cached.usedAtMs = this.#options.runtime.clock.monotonicMs();
      if (cached.activeRequests === 0 && this.#copies.get(key) === cached) {
        this.#schedule.after(cached.isReady ? readyTtlMs : abandonedTtlMs, () => this.#remove(key), key);
      }
    }
  }

  /** Waits for a copy; returns undefined if it is not ready within `maxWaitMs`. */
  async #awaitBriefly(ready: Promise<PastCopy>): Promise<PastCopy | undefined> {
    const answered = new AbortController();
    const timeout = this.#options.runtime.timers.sleep(maxWaitMs, answered.signal).then(() => undefined);
    return await Promise.race([ready, timeout]).finally(() => answered.abort());
  }

  #startCopy(
    key: string,
    wanted: { readonly source: PastSource; readonly point: RestorePoint },
    flushBackup: () => Promise<unknown>,
  ): CachedCopy {
    this.#evictIfFull();
    const { limits, newWorkPath } = this.#options;
    const directory = newWorkPath();
    const abortController = new AbortController();
    const work: PastWork = { kind: 'copy', ...wanted, directory, limits };
    const copy = async () => {
      for await (const step of runInWorkProcess<CopyStep>(childProcessModuleUrl, work, abortController.signal)) {
        if (step.kind === 'done') {
          cached.isReady = true;
          return step.copy;
        }
        if (step.kind === 'progress') {
          cached.progress = step.progress;
        } else {
          await flushBackup();
        }
      }
      throw new QuorateError('UNAVAILABLE', 'the earlier state could not be prepared');
    };
    const ready = copy();
    const cached: CachedCopy = {
      directory,
      abortController,
      ready,
      progress: noProgress,
      isReady: false,
      activeRequests: 0,
      usedAtMs: 0,
    };
    this.#copies.set(key, cached);
    // This only prevents an unhandled rejection. The next request for the copy gets the error.
    ready.catch(() => {});
    return cached;
  }

  /** @throws QuorateError OVERLOADED */
  #evictIfFull(): void {
    if (this.#copies.size < maxCopies) {
      return;
    }
    const unused = [...this.#copies].filter(([, { activeRequests, isReady }]) => activeRequests === 0 && isReady);
    const [oldest] = unused.sort(([, a], [, b]) => a.usedAtMs - b.usedAtMs);
    if (oldest === undefined) {
      throw new QuorateError('OVERLOADED', `others look at ${maxCopies} earlier states on this server`, {
        hint: 'Try again in a minute.',
      });
    }
    const [oldestKey] = oldest;
    this.#remove(oldestKey);
  }

  #remove(key: string): void {
    const cached = this.#copies.get(key);
    if (cached === undefined) {
      return;
    }
    this.#copies.delete(key);
    this.#schedule.cancel(key);
    cached.abortController.abort();
    const { directory } = cached;
    const remove = async () => {
      await cached.ready.catch(() => {});
      await this.runInChildProcess({ kind: 'remove', directory }, this.#schedule.signal);
    };
    remove().catch(() => this.#options.runtime.files.removeSync(directory));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#schedule[Symbol.dispose]();
    const copies = [...this.#copies.values()];
    this.#copies.clear();
    for (const { abortController, ready, directory } of copies) {
      abortController.abort();
      await ready.catch(() => {});
      this.#options.runtime.files.removeSync(directory);
    }
  }
}
