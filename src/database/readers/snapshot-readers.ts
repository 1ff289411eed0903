import { asQuorateError, assertInvariant, QuorateError } from '../../errors/interface.ts';
import type { Position } from '../../position/interface.ts';
import { BoundedQueue, type Runtime, Schedule, type Timer, type Timers } from '../../runtime/interface.ts';
import type { Statement, StatementDescription, StatementResult } from '../../sqlite/interface.ts';
import { transactionTimeout } from '../primary/write-errors.ts';
import { queryTimeout, type ReadAnswer, type ReaderQuery, type ReaderTask, snapshotLost } from './reader-messages.ts';
import { type ReaderOutcome, ReaderProcess } from './reader-process.ts';

const defaultMaxPinned = 256;

/** Maximum number of attempts to pin a snapshot when processes end. */
const maxPinAttempts = 3;

export interface SnapshotReadersOptions {
  readonly runtime: Runtime;
  /** Maximum number of processes with snapshots of one user; one more is reserved for other users. */
  readonly maxProcesses: number;
  /** How long a process without snapshots stays, in milliseconds. */
  readonly idleTimeoutMs: number;
  readonly maxPinned?: number | undefined;
  /** Maximum per user. Default: `maxPinned`. */
  readonly maxPinnedByUser?: number | undefined;
  /** See ReaderPoolOptions. */
  readonly maxProcessBytes?: number | undefined;
  /** Called when a query needed too much memory. */
  readonly onTooLarge?: (() => void) | undefined;
}

export interface SnapshotLimits {
  /** Idle time after which a snapshot is released, in milliseconds. */
  readonly idleTimeoutMs: number;
  /** Time limit of one query, in milliseconds. */
  readonly timeoutMs: number;
  /** Maximum size of the rows of one result, in bytes. */
  readonly maxBytes: number;
  /** See ReadOptions. */
  readonly maxValueBytes?: number | undefined;
  readonly user?: string | undefined;
}

/**
 * Serves read-only transactions that span several requests. Each has a *pinned* snapshot: an open SQLite read transaction in a child
 * process. These processes are separate from those of other reads, which therefore never wait for them.
 */
export class SnapshotReaders implements AsyncDisposable {
  readonly #options: SnapshotReadersOptions;
  /** Each reader with its idle timer. Killed readers stay in the map until their process has exited. */
  readonly #readers = new Map<SnapshotReader, Timer | undefined>();
  readonly #pinnedByUser = new Map<string, number>();
  /** Files that cannot be pinned now, and when that ends. */
  readonly #pausedFiles = new Map<string, Promise<void>>();
  #lastSnapshotId = 0;
  #pinnedCount = 0;
  #isClosed = false;

  constructor(options: SnapshotReadersOptions) {
    this.#options = options;
  }

  get pinnedCount(): number {
    return this.#pinnedCount;
  }

  /** Processes that have snapshots, or had some recently. */
  get processCount(): number {
    return this.#readers.size;
  }

  /** Number of snapshots of the user with the most. */
  get mostPinnedByUser(): number {
    return Math.max(0, ...this.#pinnedByUser.values());
  }

  /** @throws QuorateError OVERLOADED, IO_ERROR, CANCELLED */
  async pin(filePath: string, limits: SnapshotLimits): Promise<ReadSnapshot> {
    const { user = '' } = limits;
    this.#requireBelowLimits(user);
    this.#adjustPinnedCount(user, 1);
    try {
      const pinned = await this.#pin(filePath, limits);
      const { reader, snapshot, position } = pinned;
      const read: ReadSnapshot = {
        position,
        query: (statement, { bigint }) => readPinned(pinned, statement, { bigint, describe: false }),
        describe: (sql) => readPinned(pinned, { sql }, { bigint: true, describe: true }),
        stop: (reason) => reader.stop(snapshot, reason),
        release: () => {
          this.#adjustPinnedCount(user, -1);
          this.#unpin(reader, snapshot, user);
        },
      };
      return new IdleLimitedSnapshot(read, limits.idleTimeoutMs, this.#options.runtime.timers);
    } catch (error) {
      this.#adjustPinnedCount(user, -1);
      throw error;
    }
  }

  #requireBelowLimits(user: string): void {
    const { maxPinned = defaultMaxPinned, maxPinnedByUser = maxPinned } = this.#options;
    if (this.#pinnedCount >= maxPinned) {
      throw limitReachedError(
        `the limit of ${maxPinned} read transactions is reached`,
        'max-read-transactions',
        maxPinned,
      );
    }
    if ((this.#pinnedByUser.get(user) ?? 0) >= maxPinnedByUser) {
      const message = `the limit of ${maxPinnedByUser} read transactions per user is reached`;
      throw limitReachedError(message, 'max-user-read-transactions', maxPinnedByUser);
    }
  }

  #adjustPinnedCount(user: string, change: number): void {
    this.#pinnedCount += change;
    const userCount = (this.#pinnedByUser.get(user) ?? 0) + change;
    if (userCount === 0) {
      this.#pinnedByUser.delete(user);
    } else {
      this.#pinnedByUser.set(user, userCount);
    }
  }

  /** Pins a snapshot, and tries another process if the first is lost. That is safe, because nothing has been read yet. */
  async #pin(filePath: string, limits: SnapshotLimits): Promise<PinnedSnapshot> {
    const { user = '', timeoutMs, maxValueBytes } = limits;
    for (let attempt = 1; ; attempt += 1) {
      await this.#pausedFiles.get(filePath);
      const reader = this.#chooseReader(user);
      this.#lastSnapshotId += 1;
      const snapshot = this.#lastSnapshotId;
      reader.users.push(user);
      try {
        const request = { kind: 'pin', filePath, snapshot, maxValueBytes } as const;
        const { appliedTxId: txId, appliedTerm: term } = await reader.run(request, { user, timeoutMs });
        return { reader, filePath, snapshot, limits, position: { txId, term } };
      } catch (error) {
        this.#unpin(reader, snapshot, user);
        if (attempt === maxPinAttempts || asQuorateError(error).code !== 'TRANSACTION_CLOSED') {
          throw error;
        }
      }
    }
  }

  get #liveReaders(): SnapshotReader[] {
    return [...this.#readers.keys()].filter((reader) => !reader.hasEnded);
  }

  /** The processes where a user may have snapshots; one is always reserved for other users. */
  #eligibleReaders(user: string): { readonly readers: SnapshotReader[]; readonly mayStart: boolean } {
    const liveReaders = this.#liveReaders;
    const readersOfUser = liveReaders.filter(({ users }) => users.includes(user));
    const { maxProcesses } = this.#options;
    return readersOfUser.length < maxProcesses
      ? { readers: liveReaders, mayStart: liveReaders.length <= maxProcesses }
      : { readers: readersOfUser, mayStart: false };
  }

  /**
   * Picks a process, preferably an idle one without snapshots of other users and with few snapshots; starts another one if
   * allowed.
   */
  #chooseReader(user: string): SnapshotReader {
    if (this.#isClosed) {
      throw new QuorateError('CANCELLED', 'the node is stopping');
    }
    const { readers, mayStart } = this.#eligibleReaders(user);
    const hasOtherUsers = ({ users }: SnapshotReader) => Number(users.some((other) => other !== user));
    const [best] = readers.sort(
      (a, b) =>
        Number(a.isBusy) - Number(b.isBusy) || hasOtherUsers(a) - hasOtherUsers(b) || a.users.length - b.users.length,
    );
    const isFree = best?.users.length === 0 && !best.isBusy;
    if (best !== undefined && (isFree || !mayStart)) {
      this.#readers.get(best)?.cancel();
      return best;
    }
    return this.#startReader();
  }

  #startReader(): SnapshotReader {
    const { runtime, maxProcessBytes, onTooLarge = () => {} } = this.#options;
    const reader: SnapshotReader = new SnapshotReader({
      timers: runtime.timers,
      maxProcessBytes,
      hasAlternative: (user) => {
        const { readers, mayStart } = this.#eligibleReaders(user);
        return mayStart || readers.some(({ isBusy }) => !isBusy);
      },
      onTooLarge,
      onExit: () => this.#readers.delete(reader),
    });
    this.#readers.set(reader, undefined);
    return reader;
  }

  #unpin(reader: SnapshotReader, snapshot: number, user: string): void {
    reader.users.splice(reader.users.indexOf(user), 1);
    reader.process.unpin(snapshot);
    if (reader.users.length === 0 && !reader.hasEnded) {
      this.#readers.get(reader)?.cancel();
      const { runtime, idleTimeoutMs } = this.#options;
      const end = () => (reader.users.length === 0 ? reader.kill('it was idle for too long') : undefined);
      this.#readers.set(reader, runtime.timers.after(idleTimeoutMs, end));
    }
  }

  /** Releases the snapshots of a file, and pins no new one until the returned function is called. */
  pauseFile(filePath: string): () => void {
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#pausedFiles.set(filePath, promise);
    this.release(filePath);
    return () => {
      this.#pausedFiles.delete(filePath);
      resolve();
    };
  }

  /** Kills the processes that run a query on a file. */
  stopQueries(filePath: string): void {
    for (const reader of this.#readers.keys()) {
      if (reader.isReading(filePath)) {
        reader.kill('a query prevented the WAL from being reset');
      }
    }
  }

  /** Closes all connections to a file; its snapshots are lost. */
  release(filePath: string): void {
    for (const reader of this.#readers.keys()) {
      reader.process.release(filePath);
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#isClosed = true;
    const readers = [...this.#readers];
    for (const [reader, timer] of readers) {
      timer?.cancel();
      reader.kill('the node is stopping');
    }
    await Promise.all(readers.map(([reader]) => reader.process.exited()));
  }
}

interface PinnedSnapshot {
  readonly reader: SnapshotReader;
  readonly filePath: string;
  readonly snapshot: number;
  readonly limits: SnapshotLimits;
  readonly position: Position;
}

async function readPinned(
  { reader, limits, filePath, snapshot }: PinnedSnapshot,
  statement: Statement,
  kind: Pick<ReaderQuery, 'bigint' | 'describe'>,
): Promise<StatementResult> {
  const { user = '', timeoutMs, maxBytes, maxValueBytes } = limits;
  const query = { filePath, snapshot, ...kind, statements: [statement], maxBytes, maxValueBytes };
  const { results } = await reader.run({ kind: 'queries', queries: [query] }, { user, timeoutMs });
  assertInvariant(results[0] !== undefined, 'one statement has one result');
  return results[0];
}

function limitReachedError(message: string, option: string, limit: number): QuorateError {
  return new QuorateError('OVERLOADED', message, {
    hint: `End unneeded transactions, or raise ${option}.`,
    details: { limit },
  });
}

/** Maximum number of requests that wait for one process. */
const queueLimit = 10_000;

/** Running time of a request after which waiting ones move to another process, if there is one, in milliseconds. */
const stallThresholdMs = 500;

interface Job {
  readonly task: ReaderTask;
  readonly user: string;
  readonly timeoutMs: number;
  readonly resolve: (answer: ReadAnswer) => void;
  readonly reject: (error: QuorateError) => void;
}

interface SnapshotReaderOptions {
  readonly timers: Timers;
  /** See ReaderPoolOptions. */
  readonly maxProcessBytes: number | undefined;
  /** Whether another process could take the waiting requests of a user. */
  readonly hasAlternative: (user: string) => boolean;
  /** Called when a query needed too much memory. */
  readonly onTooLarge: () => void;
  readonly onExit: () => void;
}

/** One process and its pinned snapshots; it answers one request at a time, in order. */
class SnapshotReader {
  readonly process: ReaderProcess;
  readonly #options: SnapshotReaderOptions;
  readonly #jobs = new BoundedQueue<Job>('the queue of a process with snapshots', queueLimit);
  #running: Job | undefined;
  #isIdle = false;
  #isStalled = false;
  #timers: readonly Timer[] = [];
  #endReason: QuorateError | undefined;
  /** Users of its present and expected snapshots, one entry for each snapshot. */
  readonly users: string[] = [];

  constructor(options: SnapshotReaderOptions) {
    this.#options = options;
    this.process = ReaderProcess.start({
      maxBytes: options.maxProcessBytes,
      onIdle: () => {
        this.#isIdle = true;
        this.#runNextJob();
      },
      onExit: (reason) => {
        this.#end(reason);
        options.onExit();
      },
    });
  }

  /** Whether it was killed or has ended; it accepts no more requests. */
  get hasEnded(): boolean {
    return this.#endReason !== undefined;
  }

  get isBusy(): boolean {
    return this.#running !== undefined;
  }

  /**
   * @throws QuorateError TRANSACTION_CLOSED when the snapshots of this process were lost, or another process is available sooner
   */
  run(task: ReaderTask, { user, timeoutMs }: Pick<Job, 'user' | 'timeoutMs'>): Promise<ReadAnswer> {
    if (this.#endReason !== undefined) {
      return Promise.reject(this.#endReason);
    }
    return new Promise((resolve, reject) => {
      this.#jobs.push({ task, user, timeoutMs, resolve, reject });
      this.#runNextJob();
      this.#shedWaiting();
    });
  }

  /** Whether it runs a query on a file. */
  isReading(filePath: string): boolean {
    const task = this.#running?.task;
    return (task?.kind === 'pin' ? [task] : (task?.queries ?? [])).some((query) => query.filePath === filePath);
  }

  /** Stops the query of a snapshot that waits or runs. A running one ends with its process, like at its time limit. */
  stop(snapshot: number, reason: QuorateError): void {
    const readsSnapshot = ({ task }: Job) =>
      task.kind === 'queries' && task.queries.some((query) => query.snapshot === snapshot);
    for (const job of this.#jobs.drain()) {
      if (readsSnapshot(job)) {
        job.reject(reason);
      } else {
        this.#jobs.push(job);
      }
    }
    if (this.#running !== undefined && readsSnapshot(this.#running)) {
      this.#running.reject(reason);
      this.kill('a query in the same process was stopped');
    }
  }

  /** Kills the process. Nothing may be sent to it from now on, although its exit takes a moment. */
  kill(reason: string): void {
    this.#end(reason);
    this.process.kill();
  }

  #runNextJob(): void {
    const job = this.#isIdle ? this.#jobs.shift() : undefined;
    if (job === undefined) {
      return;
    }
    const { timers } = this.#options;
    this.#isIdle = false;
    this.#running = job;
    this.#timers = [
      timers.after(job.timeoutMs, () => this.#onTimeout(job)),
      timers.after(stallThresholdMs, () => {
        this.#isStalled = true;
        this.#shedWaiting();
      }),
    ];
    this.process.run(job.task, (outcome) => this.#settle(job, outcome));
  }

  #settle(job: Job, outcome: ReaderOutcome): void {
    this.#running = undefined;
    this.#isStalled = false;
    this.#cancelTimers();
    if (outcome.kind === 'ended') {
      job.reject(outcome.tooLarge ?? this.#endReason ?? snapshotLost(outcome.reason));
      if (outcome.tooLarge !== undefined) {
        this.#options.onTooLarge();
      }
      return;
    }
    const [first] = outcome.outcomes;
    if (first?.kind === 'answer') {
      job.resolve(first.answer);
    } else {
      job.reject(first === undefined ? snapshotLost('no answer') : QuorateError.deserialize(first.error));
    }
  }

  /** Rejects requests that wait behind a long query, so that their transactions pin another snapshot. */
  #shedWaiting(): void {
    for (const job of this.#isStalled ? this.#jobs.drain() : []) {
      if (this.#options.hasAlternative(job.user)) {
        job.reject(snapshotLost('its process was busy with a long query'));
      } else {
        this.#jobs.push(job);
      }
    }
  }

  /** A statement cannot be interrupted, so the process is killed, with all its snapshots. */
  #onTimeout({ timeoutMs, reject }: Job): void {
    reject(queryTimeout(timeoutMs));
    this.kill('a query in the same process exceeded its time limit');
  }

  #end(reason: string): void {
    this.#cancelTimers();
    this.#endReason ??= snapshotLost(reason);
    this.#rejectWaiting(this.#endReason);
  }

  #rejectWaiting(error: QuorateError): void {
    for (const job of this.#jobs.drain()) {
      job.reject(error);
    }
  }

  #cancelTimers(): void {
    for (const timer of this.#timers) {
      timer.cancel();
    }
  }
}

/** A snapshot of a database that several requests can read. */
export interface ReadSnapshot {
  /** The last transaction in the snapshot. */
  readonly position: Position;
  /** @throws QuorateError TRANSACTION_TIMEOUT, TRANSACTION_CLOSED, READ_ONLY_QUERY, SQL_ERROR … */
  query(statement: Statement, options: { readonly bigint: boolean }): Promise<StatementResult>;
  describe(sql: string): Promise<StatementDescription>;
  /** Stops its running query, if any. Absent if nothing can interrupt a query. */
  stop?(reason: QuorateError): void;
  release(): void;
}

/** A snapshot that is released when its transaction is idle for too long, because SQLite's WAL grows while it is pinned. */
export class IdleLimitedSnapshot implements ReadSnapshot {
  readonly position: ReadSnapshot['position'];
  readonly #snapshot: ReadSnapshot;
  readonly #idleTimeoutMs: number;
  readonly #schedule: Schedule;
  #endReason: QuorateError | undefined;

  constructor(snapshot: ReadSnapshot, idleTimeoutMs: number, timers: Timers) {
    this.position = snapshot.position;
    this.#snapshot = snapshot;
    this.#idleTimeoutMs = idleTimeoutMs;
    this.#schedule = new Schedule(timers);
    this.#restartIdleTimer();
  }

  query(statement: Statement, options: { readonly bigint: boolean }): Promise<StatementResult> {
    return this.#use(() => this.#snapshot.query(statement, options));
  }

  describe(sql: string): Promise<StatementDescription> {
    return this.#use(() => this.#snapshot.describe(sql));
  }

  stop(reason: QuorateError): void {
    this.#snapshot.stop?.(reason);
  }

  release(): void {
    this.#end(new QuorateError('TRANSACTION_CLOSED', 'the transaction has already ended'));
  }

  async #use<Result>(action: () => Promise<Result>): Promise<Result> {
    if (this.#endReason !== undefined) {
      throw this.#endReason;
    }
    this.#schedule.cancel();
    try {
      return await action();
    } finally {
      this.#restartIdleTimer();
    }
  }

  #restartIdleTimer(): void {
    this.#schedule.after(this.#idleTimeoutMs, () => this.#end(transactionTimeout('idle', this.#idleTimeoutMs)));
  }

  #end(reason: QuorateError): void {
    if (this.#endReason === undefined) {
      this.#endReason = reason;
      this.#schedule[Symbol.dispose]();
      this.#snapshot.release();
    }
  }
}
