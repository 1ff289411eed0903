/** Verifies in the background what opening a log does not read, so that damage is found before a replica or a stream needs the records. */
import type { LogControl } from '../../../database/interface.ts';
import { asQuorateError, type QuorateError } from '../../../errors/interface.ts';
import { alertFields, type BackgroundWork, type Runtime, Schedule } from '../../../runtime/interface.ts';

/** The pause before a pass, in milliseconds. It leaves the processor to a node that is starting, and to short programs. */
export const verificationDelayMs = 5_000;

/** What verification needs from a database. */
export interface VerifiedDatabase {
  readonly name: string;
  readonly openDatabase: { readonly log: LogControl } | undefined;
}

interface Progress {
  verifiedTxId: number;
  /** Later records were verified or written by this process. */
  readonly throughTxId: number;
  /** Why the last pass failed. */
  failure?: { readonly message: string; isReported: boolean };
}

/** Verifies each log once in the life of a node, one segment at a time, while its database is open. */
export class LogVerifier implements Disposable {
  readonly #runtime: Runtime;
  readonly #work: Pick<BackgroundWork, 'awaitTurn'>;
  readonly #schedule: Schedule;
  readonly #progress = new WeakMap<VerifiedDatabase, Progress>();
  /** Has each database at most once. */
  readonly #waiting = new Set<VerifiedDatabase>();
  #isRunning = false;

  constructor(runtime: Runtime, work: Pick<BackgroundWork, 'awaitTurn'>) {
    this.#runtime = runtime;
    this.#work = work;
    this.#schedule = new Schedule(runtime.timers);
  }

  /** Call this when a database was opened. */
  add(database: VerifiedDatabase): void {
    const throughTxId = database.openDatabase?.log.lastUnverifiedTxId ?? 0;
    const progress = this.#progress.get(database) ?? { verifiedTxId: 0, throughTxId };
    this.#progress.set(database, progress);
    if (progress.verifiedTxId < progress.throughTxId) {
      this.#waiting.add(database);
      this.#schedulePass();
    }
  }

  #schedulePass(): void {
    if (!this.#isRunning && this.#waiting.size > 0) {
      this.#schedule.within(verificationDelayMs, () => void this.#runPass());
    }
  }

  async #runPass(): Promise<void> {
    this.#isRunning = true;
    for (const database of [...this.#waiting]) {
      this.#waiting.delete(database);
      const log = database.openDatabase?.log;
      if (log !== undefined) {
        await this.#verify(database, log, this.#progress.get(database) as Progress);
      }
    }
    this.#isRunning = false;
    this.#schedulePass();
  }

  async #verify(database: VerifiedDatabase, log: LogControl, progress: Progress): Promise<void> {
    const { historyVersion } = log;
    const isOpen = () => database.openDatabase?.log === log && !this.#schedule.hasEnded;
    const throughTxId = () => Math.min(progress.throughTxId, log.lastUnverifiedTxId);
    try {
      while (isOpen() && progress.verifiedTxId < throughTxId()) {
        using _job = await this.#work.awaitTurn('log-verification', this.#schedule.signal);
        progress.verifiedTxId = await log.verifySegment(progress.verifiedTxId + 1, throughTxId());
      }
    } catch (error) {
      this.#waiting.add(database);
      if (isOpen() && log.historyVersion === historyVersion) {
        this.#onFailure(database, progress, asQuorateError(error));
      }
    }
  }

  /**
   * No reader can pass a damaged record, so the log is dropped up to there, and its readers continue from a snapshot. That happens only
   * when two passes agree, because a single failure can result from a concurrent truncation or removal.
   */
  #onFailure({ name, openDatabase }: VerifiedDatabase, progress: Progress, error: QuorateError): void {
    const { code, message, details } = error;
    if (progress.failure?.message !== message) {
      progress.failure = { message, isReported: false };
      return;
    }
    const damagedTxId = code === 'LOG_CORRUPT' ? Number(details?.['txId'] ?? 0) : 0;
    if (damagedTxId > 0) {
      openDatabase?.log.dropThrough(damagedTxId);
    }
    if (!progress.failure.isReported) {
      progress.failure.isReported = true;
      const effect = damagedTxId > 0 ? 'deleting the log up to a damaged file' : 'cannot verify the log';
      const hint = 'Check the disk. Replicas and backups that need deleted records take a new snapshot.';
      this.#runtime.logger.error({ ...alertFields, database: name, code, hint }, `${effect}: ${message}`);
    }
  }

  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
  }
}
