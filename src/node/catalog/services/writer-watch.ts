/** Watchdogs of a node: for stalled writers while it runs, for hung writers while it shuts down, and for delays of its own event loop. */
import {
  type Database,
  type DatabaseFailure,
  type DataThreads,
  toDatabaseFailure,
} from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import { durationBounds, Histogram, holdsInTime, type Runtime, Schedule } from '../../../runtime/interface.ts';

/** Interval of the checks, in milliseconds. */
const stallCheckIntervalMs = 250;

export interface WriterWatchOptions {
  readonly runtime: Runtime;
  /** The open databases. */
  readonly databases: Iterable<Database>;
  readonly threads: Pick<DataThreads, 'hasBusyWriter'>;
  /** Milliseconds without progress after which a writer is reported as stalled; 0 disables the check. */
  readonly timeoutMs: number;
}

/** Detects writers that are stuck in one statement or fsync for too long, and their recovery. */
export class WriterWatch implements Disposable {
  readonly #options: WriterWatchOptions;
  readonly #stalled = new Map<string, DatabaseFailure>();
  readonly #stallCounts = new Map<string, number>();
  readonly #schedule: Schedule;

  constructor(options: WriterWatchOptions) {
    this.#options = options;
    this.#schedule = new Schedule(options.runtime.timers);
    this.#schedule.every(stallCheckIntervalMs, () => this.#check());
  }

  /** Databases whose writers are stalled now. */
  get stalledDatabases(): readonly string[] {
    return [...this.#stalled.keys()];
  }

  /** Error shown in the status of a database while its writer is stalled. */
  failureOf(database: string): DatabaseFailure | undefined {
    return this.#stalled.get(database);
  }

  /** How often the writer of a database has stalled since the node started. */
  stallCount(database: string): number {
    return this.#stallCounts.get(database) ?? 0;
  }

  /** Call this when a database was deleted. */
  forget(database: string): void {
    this.#stallCounts.delete(database);
  }

  #check(): void {
    const { databases, threads, timeoutMs } = this.#options;
    const recovered = new Set(this.#stalled.keys());
    for (const database of threads.hasBusyWriter ? databases : []) {
      const silentMs = database.writerStalledMs();
      if (timeoutMs > 0 && silentMs >= timeoutMs) {
        recovered.delete(database.name);
        this.#reportStall(database.name, silentMs);
      }
    }
    for (const name of recovered) {
      this.#stalled.delete(name);
      this.#options.runtime.logger.warn({ database: name }, 'the stalled writer has recovered');
    }
  }

  #reportStall(database: string, silentMs: number): void {
    if (this.#stalled.has(database)) {
      return;
    }
    const { clock, logger } = this.#options.runtime;
    const message = `the writer has been stuck in one statement or fsync for ${Math.round(silentMs)} ms`;
    const error = new QuorateError('WRITER_STALLED', message, {
      hint: 'Its disk does not answer, or a statement that was stopped cannot be interrupted. Reads still work. If it does not recover, restart the server.',
    });
    this.#stalled.set(database, toDatabaseFailure(error, clock.nowMs()));
    this.#stallCounts.set(database, this.stallCount(database) + 1);
    logger.error({ database, code: error.code, silentMs: Math.round(silentMs) }, message);
  }

  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
  }
}

/** Interval of the checks in milliseconds. */
const hangCheckIntervalMs = 100;

/** Minimum time in milliseconds after which a writer counts as hung: any writer may be busy for a moment. */
const minHangMs = 1_000;

/** Milliseconds that a stopped write has for its rollback. */
const rollbackGraceMs = 2_000;

const answerPollMs = 10;

export interface HungWritersOptions {
  readonly runtime: Runtime;
  readonly databases: readonly Database[];
  /** Milliseconds that running requests have to finish. */
  readonly drainTimeoutMs: number;
}

/**
 * During shutdown, stops the writes that still run when the time for requests is over. It abandons writers that stay stuck, so that
 * everything else can close.
 */
export class HungWriters implements Disposable {
  readonly #options: HungWritersOptions;
  readonly #abandoned = new Set<Database>();
  readonly #schedule: Schedule;
  #abandonFromMs: number | undefined;

  constructor(options: HungWritersOptions) {
    this.#options = options;
    this.#schedule = new Schedule(options.runtime.timers);
    void this.#watch();
  }

  /** Databases whose writers were abandoned. Their threads keep the process from exiting until it is killed. */
  get abandonedDatabases(): readonly string[] {
    return [...this.#abandoned].map(({ name }) => name);
  }

  /** Waits until the writes that run now have finished or were stopped, so that their clients and replicas learn the outcome. */
  async awaitRunningWrites(): Promise<void> {
    const { runtime, databases, drainTimeoutMs } = this.#options;
    const writes = databases.flatMap((database) => database.watchRunningWrite() ?? []);
    const polling = { limitMs: drainTimeoutMs + rollbackGraceMs, tickMs: answerPollMs };
    await holdsInTime(runtime, polling, () => writes.every((isAnswered) => isAnswered()));
  }

  /**
   * Polls with `pause`, which unlike a timer keeps the process alive. Otherwise the process would begin to exit, and wait for the stuck
   * threads forever.
   */
  async #watch(): Promise<void> {
    for (
      let delayMs = this.#options.drainTimeoutMs;
      await this.#schedule.pause(delayMs);
      delayMs = hangCheckIntervalMs
    ) {
      this.#check();
    }
  }

  #check(): void {
    const { runtime, databases, drainTimeoutMs } = this.#options;
    const nowMs = runtime.clock.monotonicMs();
    this.#abandonFromMs ??= nowMs + rollbackGraceMs;
    for (const database of databases.filter((one) => !this.#abandoned.has(one))) {
      const busyMs = database.writerBusyMs();
      // The node's own last writes are short, and must succeed.
      if (busyMs >= hangCheckIntervalMs) {
        database.stopRunningWrite();
      }
      if (nowMs >= this.#abandonFromMs && busyMs >= Math.max(drainTimeoutMs, minHangMs)) {
        this.#abandoned.add(database);
        database.abandonWriter();
      }
    }
  }

  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
  }
}

/** Interval of the measurement in milliseconds; long enough to cost an idle node nothing. */
const loopIntervalMs = 500;

/** Measures how late timers of this thread fire: whatever blocks the thread delays heartbeats and answers by the same time. */
export class EventLoopWatch implements Disposable {
  /** Seconds. */
  readonly delays = new Histogram(durationBounds);
  readonly #schedule: Schedule;

  constructor({ clock, timers }: Pick<Runtime, 'clock' | 'timers'>) {
    this.#schedule = new Schedule(timers);
    let dueMs = clock.monotonicMs() + loopIntervalMs;
    this.#schedule.every(loopIntervalMs, () => {
      this.delays.observe(Math.max(0, clock.monotonicMs() - dueMs) / 1_000);
      dueMs = clock.monotonicMs() + loopIntervalMs;
    });
  }

  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
  }
}
