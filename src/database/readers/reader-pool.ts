import { assertInvariant, QuorateError } from '../../errors/interface.ts';
import {
  BoundedCache,
  durationBounds,
  Histogram,
  type HistogramCounts,
  occupiedMs,
  type Runtime,
  type ThreadTimes,
  type Timer,
  threadTimes,
} from '../../runtime/interface.ts';
import type { Statement, StatementDescription } from '../../sqlite/interface.ts';
import { type ReadLoad, type ReadOptions, ReadQueue, ReadRequest } from './read-queue.ts';
import { nodeStoppingError, queryTimeout, type ReadAnswer, readerCrashedError } from './reader-messages.ts';
import { type ReaderOutcome, ReaderProcess } from './reader-process.ts';
import { ShortReads } from './short-reads.ts';
import { type ReadSnapshot, type SnapshotLimits, SnapshotReaders } from './snapshot-readers.ts';

export interface ReaderPoolOptions {
  readonly runtime: Runtime;
  /** Maximum number of concurrent queries per user, each in its own process. One more process starts when other users wait. */
  readonly maxProcesses: number;
  /** Memory limit of one process, in bytes; a query that needs more is stopped with QUERY_TOO_LARGE. Default 1 GiB. */
  readonly maxProcessBytes?: number | undefined;
  /** Idle time after which a process ends, in milliseconds. */
  readonly idleTimeoutMs: number;
  /** Maximum number of snapshots pinned over several requests; more are refused with OVERLOADED. Default 256. */
  readonly maxPinned?: number | undefined;
  /** Maximum per user. Default: `maxPinned`. */
  readonly maxPinnedByUser?: number | undefined;
  /** Maximum number of waiting queries. Beyond it, the user with the most gets OVERLOADED. */
  readonly queueLimit: number;
}

export interface ReaderPoolStatus {
  readonly processes: number;
  readonly maxProcesses: number;
  readonly running: number;
  readonly queued: number;
  readonly queueLimit: number;
  /** Snapshots pinned over several requests. */
  readonly pinned: number;
  /** Pinned snapshots of the user with the most. */
  readonly mostPinnedByUser: number;
  readonly pinningProcesses: number;
  /** Queries answered, with a result or an error, since the start. */
  readonly answered: number;
  /** Queries stopped because of their time limit, since the start. */
  readonly timeouts: number;
  /** Queries stopped because they needed too much memory or temporary disk space, since the start. */
  readonly tooLarge: number;
  /** Queries preempted for other users and retried later, since the start. */
  readonly preemptions: number;
  /** Number of times that reads of a file were paused to reset its WAL, since the start. */
  readonly walResets: number;
  /** Processes that crashed, since the start. */
  readonly crashes: number;
  /** Queries answered on the node's thread since the start, and the files that are open for them. */
  readonly short: ShortReads['status'];
  /** Time from the arrival of a query to its answer, in seconds. */
  readonly timings: HistogramCounts;
}

/** Time limit for starting a reader process, in milliseconds. */
const startTimeoutMs = 20_000;

/** How long a cancelled query may continue before its process is killed, in milliseconds: starting a process costs more. */
const cancelGraceMs = 100;

/** How often a query is retried after its process crashed; reads change nothing, so that is safe. */
const maxRetries = 1;

/** Maximum number of queries in a batch. */
const maxBatchSize = 32;

/** Time limit for a batch of quick queries, and the time after which a long query may be preempted, in milliseconds. */
const stallThresholdMs = 250;

/** How long running queries may continue when their file must have no readers, in milliseconds. */
const drainTimeoutMs = 50;

/**
 * Runs reads in child processes, shared by all databases of a node. Node.js cannot interrupt a SQLite statement, neither on this
 * thread nor on another, but it can kill a process. So a query that exceeds its time limit costs one process, and other queries
 * are not affected.
 *
 * Each user gets at most `maxProcesses`. If another user waits while all processes run long queries, one more process starts.
 * After that, a query of a user with several processes is preempted for a user with none.
 */
export class ReaderPool implements AsyncDisposable {
  readonly #options: ReaderPoolOptions;
  readonly #readers = new ReaderSet();
  readonly #idleReaders: Reader[] = [];
  readonly #queue: ReadQueue;
  readonly #snapshots: SnapshotReaders;
  readonly #quickQueries = new QuickQueries();
  /** Answers short reads on this thread, without a process. */
  readonly #shortReads: ShortReads;
  /** Files whose queries must wait. */
  readonly #pausedFiles = new Set<string>();
  #starvationTimer: Timer | undefined;
  /** A user occupied all processes while others waited: one extra process may run until a process has been idle for long. */
  #hasExtraProcess = false;
  #keepsOneReady = false;
  #isClosed = false;
  readonly #counts = { answered: 0, timeouts: 0, tooLarge: 0, preemptions: 0, walResets: 0, crashes: 0 };
  readonly #timings = new Histogram(durationBounds);

  constructor(options: ReaderPoolOptions) {
    this.#options = options;
    this.#shortReads = new ShortReads(options.runtime, this.#pausedFiles);
    this.#snapshots = new SnapshotReaders({ ...options, onTooLarge: () => (this.#counts.tooLarge += 1) });
    this.#queue = new ReadQueue(options.queueLimit, this.#readers.load(options.maxProcesses, this.#pausedFiles));
  }

  /**
   * Runs read-only statements in one snapshot of the file.
   * @throws QuorateError QUERY_TIMEOUT, QUERY_TOO_LARGE, RESULT_TOO_LARGE, READ_ONLY_QUERY, SQL_ERROR, OVERLOADED, CANCELLED …
   */
  async query(filePath: string, statements: readonly Statement[], options: ReadOptions): Promise<ReadAnswer> {
    const { clock } = this.#options.runtime;
    const sinceMs = clock.monotonicMs();
    const short = await this.#shortReads.answer(filePath, statements, options, sinceMs);
    if (short !== undefined) {
      this.#timings.observe((this.#shortReads.lastAnsweredAtMs - sinceMs) / 1_000);
      return short;
    }
    const answer = await this.#submit(new ReadRequest(filePath, statements, options));
    this.#timings.observe((clock.monotonicMs() - sinceMs) / 1_000);
    return answer;
  }

  /** Starts a process unless there is one. From now on, the last one stays when it is idle. */
  keepOneReady(): void {
    this.#keepsOneReady = true;
    if (this.#readers.size === 0 && !this.#isClosed) {
      this.#startReader();
    }
  }

  async #submit(request: ReadRequest): Promise<ReadAnswer> {
    if (this.#isClosed) {
      throw nodeStoppingError();
    }
    if (!request.isSettled) {
      this.#queue.push(request);
      this.#dispatch();
    }
    return await request.answer;
  }

  /** Describes the result of a statement without running it. */
  async describe(
    filePath: string,
    sql: string,
    options: Pick<ReadOptions, 'timeoutMs' | 'maxBytes' | 'maxValueBytes' | 'user'>,
  ): Promise<StatementDescription> {
    const { results } = await this.query(filePath, [{ sql }], { ...options, describe: true });
    assertInvariant(results[0] !== undefined, 'a description has one result');
    return results[0];
  }

  /** Pins the current content of a file for several requests. @throws QuorateError OVERLOADED … */
  pin(filePath: string, limits: SnapshotLimits): Promise<ReadSnapshot> {
    return this.#snapshots.pin(filePath, limits);
  }

  /** Closes all connections to a file and fails the queries that wait for it; call this before removing the file. */
  release(filePath: string): void {
    this.#queue.fail(new QuorateError('DATABASE_UNLOADED', 'the database was closed before the query ran'), filePath);
    this.closeConnections(filePath);
  }

  /** Redirects waiting queries to the file that replaces this one, and closes all connections to the old file. */
  replace(oldPath: string, newPath: string): void {
    this.#queue.redirect(oldPath, newPath);
    this.closeConnections(oldPath);
  }

  /** Closes the connections to a file until its next query. */
  closeConnections(filePath: string): void {
    for (const reader of this.#readers) {
      reader.process.release(filePath);
    }
    this.#snapshots.release(filePath);
    this.#shortReads.release(filePath);
  }

  /**
   * Runs an action while no query reads the file. New queries wait. Running ones get a moment to finish, then they are stopped
   * and retried later. Transactions that read a snapshot must pin a new one.
   */
  async withoutReaders<Result>(filePath: string, action: () => Promise<Result>): Promise<Result> {
    this.#counts.walResets += 1;
    this.#pausedFiles.add(filePath);
    const resume = this.#snapshots.pauseFile(filePath);
    const timer = this.#options.runtime.timers.after(drainTimeoutMs, () => {
      this.#snapshots.stopQueries(filePath);
      for (const reader of this.#readers.readersOfFile(filePath)) {
        this.#preempt(reader);
      }
    });
    try {
      return await action();
    } finally {
      timer.cancel();
      this.#pausedFiles.delete(filePath);
      resume();
      this.#dispatch();
    }
  }

  status(): ReaderPoolStatus {
    return {
      processes: this.#readers.size,
      maxProcesses: this.#options.maxProcesses,
      running: [...this.#readers].filter((reader) => reader.state === 'running').length,
      queued: this.#queue.size,
      queueLimit: this.#options.queueLimit,
      pinned: this.#snapshots.pinnedCount,
      mostPinnedByUser: this.#snapshots.mostPinnedByUser,
      pinningProcesses: this.#snapshots.processCount,
      ...this.#counts,
      short: this.#shortReads.status,
      timings: this.#timings.read(),
    };
  }

  /** Kills all processes and fails all queries with CANCELLED; resolves when the processes are gone. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#isClosed = true;
    this.#shortReads[Symbol.dispose]();
    this.#starvationTimer?.cancel();
    this.#queue.fail(nodeStoppingError());
    const readers = [...this.#readers];
    for (const reader of readers) {
      this.#kill(reader);
    }
    await this.#snapshots[Symbol.asyncDispose]();
    await Promise.all(readers.map((reader) => reader.process.exited()));
  }

  #dispatch(): void {
    while (this.#idleReaders.length > 0) {
      const requests = this.#nextBatch();
      if (requests.length === 0) {
        break;
      }
      this.#run(this.#idleReaders.pop() as Reader, requests);
    }
    if (this.#queue.size === 0) {
      return;
    }
    // Processes start one at a time, because on a busy machine each would delay the other, and the first one answers all quick queries.
    const isStarting = [...this.#readers].some((reader) => reader.state === 'starting');
    const maxProcesses = this.#options.maxProcesses + Number(this.#hasExtraProcess);
    if (this.#idleReaders.length === 0 && !isStarting && this.#readers.size < maxProcesses) {
      this.#startReader();
    }
    this.#starvationTimer ??= this.#options.runtime.timers.after(stallThresholdMs, () => this.#preemptIfStarved());
  }

  /** Makes room for waiting users when another user has occupied several processes for a while. */
  #preemptIfStarved(): void {
    this.#starvationTimer = undefined;
    const latestMs = this.#options.runtime.clock.monotonicMs() - stallThresholdMs;
    const isStuck = ({ state, sinceMs }: Reader) => state === 'idle' || (state === 'running' && sinceMs <= latestMs);
    if ([...this.#readers].every(isStuck)) {
      this.#preemptOne();
    }
    this.#dispatch();
  }

  #preemptOne(): void {
    for (const request of this.#queue.nextOfEachUser()) {
      if (!this.#hasExtraProcess && this.#readers.count(request.user) === 0) {
        this.#hasExtraProcess = true;
        return;
      }
      const victim = this.#readers.readerToPreempt(request);
      if (victim !== undefined) {
        this.#preempt(victim);
        return;
      }
    }
  }

  #startReader(): void {
    const { runtime, maxProcessBytes } = this.#options;
    const reader: Reader = {
      process: ReaderProcess.start({
        maxBytes: maxProcessBytes,
        onIdle: () => this.#onIdle(reader),
        onExit: (reason) => this.#onExit(reader, reason),
      }),
      state: 'starting',
      requests: [],
      sinceMs: 0,
      isPreempted: false,
      timer: runtime.timers.after(startTimeoutMs, () => this.#kill(reader)),
    };
    this.#readers.add(reader);
  }

  /** The next work for one reader: one query, or a fair share of the waiting quick queries of one user. */
  #nextBatch(): ReadRequest[] {
    const share = Math.min(maxBatchSize, Math.ceil(this.#queue.size / this.#idleReaders.length));
    const requests: ReadRequest[] = [];
    for (let next = this.#queue.next(); next !== undefined; next = this.#queue.next(requests[0]?.user)) {
      const isQuick = this.#quickQueries.has(next);
      if (requests.length > 0 && !isQuick) {
        break;
      }
      this.#queue.dequeue(next);
      if (!next.isSettled) {
        requests.push(next);
      }
      if (requests.length === share || (requests.length > 0 && !isQuick)) {
        break;
      }
    }
    return requests;
  }

  #run(reader: Reader, requests: readonly ReadRequest[]): void {
    const [first, second] = requests;
    const onlyRequest = second === undefined ? first : undefined;
    const { timers, clock } = this.#options.runtime;
    reader.state = 'running';
    reader.requests = requests;
    reader.sinceMs = clock.monotonicMs();
    reader.timer?.cancel();
    reader.timer =
      onlyRequest === undefined
        ? timers.after(stallThresholdMs / 2, () => this.#watchBatch(reader))
        : timers.after(onlyRequest.options.timeoutMs - onlyRequest.preemptedRunMs, () =>
            this.#onTimeout(reader, onlyRequest),
          );
    if (onlyRequest !== undefined) {
      onlyRequest.onCancel = () => this.#onCancel(reader);
    }
    reader.process.run({ kind: 'queries', queries: requests.map(({ query }) => query) }, (outcome) => {
      if (onlyRequest !== undefined) {
        onlyRequest.onCancel = undefined;
      }
      this.#settle(reader, outcome);
    });
  }

  #settle(reader: Reader, outcome: ReaderOutcome): void {
    const { requests, isPreempted } = reader;
    const { outcomes, wasQuick } = outcome.kind === 'done' ? outcome : { outcomes: [], wasQuick: false };
    this.#quickQueries.record(requests, wasQuick);
    // Only statements that have run quickly in a process may later run on this thread.
    this.#shortReads.recordQuickRuns(wasQuick ? requests : [], outcomes);
    // In a batch it is unknown which query caused the end, and some may not have run.
    const cause = outcome.kind === 'ended' && requests.length === 1 && !isPreempted ? outcome : undefined;
    if (outcome.kind === 'ended' && outcome.tooLarge !== undefined) {
      reader.state = 'killed';
    }
    for (const [index, request] of requests.entries()) {
      const queryOutcome = outcomes[index];
      if (queryOutcome !== undefined) {
        this.#counts.answered += request.isSettled ? 0 : 1;
        request.settle(queryOutcome);
      } else if (!request.isSettled) {
        this.#retry(request, cause);
        request.mustRunAlone ||= outcome.kind === 'ended';
      }
    }
  }

  /** @param cause set if this request ended the process */
  #retry(request: ReadRequest, cause: Extract<ReaderOutcome, { kind: 'ended' }> | undefined): void {
    request.crashCount += cause === undefined ? 0 : 1;
    if (cause?.tooLarge !== undefined) {
      this.#counts.tooLarge += 1;
      request.fail(cause.tooLarge);
      return;
    }
    if (request.crashCount > maxRetries || this.#isClosed) {
      request.fail(this.#isClosed ? nodeStoppingError() : readerCrashedError(cause?.reason ?? ''));
      return;
    }
    try {
      this.#queue.push(request);
    } catch (error) {
      request.fail(error as QuorateError);
    }
  }

  /**
   * Call this when a batch has run for half of its time. The second half counts only while the process does not wait for a core. A node
   * whose own thread was blocked reads the answer meanwhile. Otherwise overload would kill healthy processes, whose starts add to it.
   */
  #watchBatch(reader: Reader): void {
    const { timers, clock } = this.#options.runtime;
    const { processId = 0 } = reader.process;
    const look = (): ThreadTimes | undefined => threadTimes(processId, processId);
    const first = look();
    const sinceMs = clock.monotonicMs();
    const check = () => {
      const remainingMs = stallThresholdMs / 2 - occupiedMs(clock.monotonicMs() - sinceMs, first, look());
      if (remainingMs > 0) {
        reader.timer = timers.after(remainingMs + 1, check);
      } else {
        this.#onStall(reader);
      }
    };
    check();
  }

  /** It is unknown which query of the batch is slow, so the process is killed and each query is retried alone. */
  #onStall(reader: Reader): void {
    for (const request of reader.requests) {
      request.mustRunAlone = true;
    }
    this.#kill(reader);
  }

  #onTimeout(reader: Reader, request: ReadRequest): void {
    this.#counts.timeouts += 1;
    request.fail(queryTimeout(request.options.timeoutMs));
    this.#kill(reader);
  }

  #onCancel(reader: Reader): void {
    reader.timer?.cancel();
    reader.timer = this.#options.runtime.timers.after(cancelGraceMs, () => this.#kill(reader));
  }

  #onIdle(reader: Reader): void {
    if (reader.state === 'killed') {
      return;
    }
    reader.state = 'idle';
    reader.requests = [];
    reader.timer?.cancel();
    this.#endWhenUnused(reader);
    this.#idleReaders.push(reader);
    this.#dispatch();
  }

  /** The last process stays while this thread answers reads: one of them that is interrupted must not have to wait for its start. */
  #endWhenUnused(reader: Reader): void {
    const { answered } = this.#shortReads.status;
    reader.timer = this.#options.runtime.timers.after(this.#options.idleTimeoutMs, () => {
      this.#hasExtraProcess = false;
      const isLast = this.#idleReaders.length === 1;
      if (isLast && (this.#keepsOneReady || this.#shortReads.status.answered > answered)) {
        this.#endWhenUnused(reader);
      } else {
        this.#kill(reader);
      }
    });
  }

  #preempt(reader: Reader): void {
    this.#counts.preemptions += 1;
    reader.isPreempted = true;
    for (const request of reader.requests) {
      request.preemptedRunMs += this.#options.runtime.clock.monotonicMs() - reader.sinceMs;
    }
    this.#kill(reader);
  }

  #kill(reader: Reader): void {
    reader.state = 'killed';
    reader.timer?.cancel();
    this.#removeFromIdle(reader);
    reader.process.kill();
  }

  #onExit(reader: Reader, reason: string): void {
    const { state } = reader;
    reader.timer?.cancel();
    this.#readers.delete(reader);
    this.#removeFromIdle(reader);
    if (state !== 'killed') {
      this.#counts.crashes += 1;
      this.#options.runtime.logger.error({ reason, state }, 'a reader process has crashed');
    }
    if (state === 'starting' && this.#readers.size === 0) {
      // Otherwise a machine that cannot start processes would retry forever.
      this.#queue.fail(new QuorateError('UNAVAILABLE', `cannot start a reader process: ${reason}`));
    }
    if (!this.#isClosed) {
      this.#dispatch();
    }
  }

  #removeFromIdle(reader: Reader): void {
    const index = this.#idleReaders.indexOf(reader);
    if (index >= 0) {
      this.#idleReaders.splice(index, 1);
    }
  }
}

/** Maximum number of stored queries; the oldest is dropped first. */
const maxQuickQueryTexts = 1_000;

/** Remembers which SQL texts have run very quickly. Sent in a batch they cost a fraction of single requests, and none delays the others. */
class QuickQueries {
  readonly #sqlTexts = new BoundedCache<string, true>(maxQuickQueryTexts);

  has({ statements, mustRunAlone }: ReadRequest): boolean {
    const [first] = statements;
    return !mustRunAlone && statements.length === 1 && first !== undefined && this.#sqlTexts.has(first.sql);
  }

  /** Records whether a batch was quick. If not, its queries run alone again. */
  record(requests: readonly ReadRequest[], wasQuick: boolean): void {
    for (const { statements, options } of requests) {
      const [first] = statements;
      if (first === undefined || statements.length > 1 || options.describe === true) {
        continue;
      }
      if (!wasQuick) {
        this.#sqlTexts.delete(first.sql);
      } else if (!this.#sqlTexts.has(first.sql)) {
        this.#sqlTexts.set(first.sql, true);
      }
    }
  }
}

/** One process of a pool, and its current work. */
interface Reader {
  readonly process: ReaderProcess;
  state: 'starting' | 'idle' | 'running' | 'killed';
  /** Its running requests, all from one user. */
  requests: readonly ReadRequest[];
  /** When they started, by the monotonic clock in milliseconds. */
  sinceMs: number;
  /** Whether the process was killed to make room for other users, not because of its queries. */
  isPreempted: boolean;
  /** Time limit of the start, of the running query, or of the idle time. */
  timer: Timer | undefined;
}

type QueryOwner = Pick<ReadRequest, 'user' | 'filePath'>;

/** The processes of a pool, searchable by their running queries. */
class ReaderSet extends Set<Reader> {
  /** Number of processes that run queries of a user, optionally only those on one file. */
  count(user: string, filePath?: string): number {
    let count = 0;
    for (const { state, requests } of this) {
      const [first] = requests;
      const isMatch = state === 'running' && first?.user === user && (filePath ?? first.filePath) === first.filePath;
      count += isMatch ? 1 : 0;
    }
    return count;
  }

  /**
   * The load by which the next query is chosen.
   * @param maxProcesses of each user
   * @param pausedFiles files whose queries must wait
   */
  load(maxProcesses: number, pausedFiles: ReadonlySet<string>): ReadLoad {
    return {
      runningForUser: (user) => {
        const count = this.count(user);
        return count < maxProcesses ? count : Number.POSITIVE_INFINITY;
      },
      runningOnFile: (user, file) => (pausedFiles.has(file) ? Number.POSITIVE_INFINITY : this.count(user, file)),
    };
  }

  /** Processes that read a file. */
  readersOfFile(filePath: string): Reader[] {
    return [...this].filter(
      ({ state, requests }) => state === 'running' && requests.some((request) => request.filePath === filePath),
    );
  }

  /**
   * The process to preempt for a waiting query, if its user has none running: the most recently started one of the user who runs
   * the most queries. The same rule applies between the databases of one user.
   */
  readerToPreempt({ user, filePath }: QueryOwner): Reader | undefined {
    if (this.count(user) === 0) {
      return this.#newestOfLargestShare((running) => running.user);
    }
    return this.count(user, filePath) === 0
      ? this.#newestOfLargestShare((running) => (running.user === user ? running.filePath : undefined))
      : undefined;
  }

  /** Partitions the running readers by a key, and returns the newest of the largest partition, unless that has only one. */
  #newestOfLargestShare(keyOf: (running: QueryOwner) => string | undefined): Reader | undefined {
    const partitions = Map.groupBy(this, ({ state, requests: [first] }) =>
      state === 'running' && first !== undefined ? keyOf(first) : undefined,
    );
    partitions.delete(undefined);
    const [largest = []] = [...partitions.values()].sort((one, other) => other.length - one.length);
    return largest.length > 1 ? largest.reduce((one, other) => (other.sinceMs > one.sinceMs ? other : one)) : undefined;
  }
}
