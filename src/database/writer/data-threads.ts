/**
 * The pool of threads that run writers, and the migration of a writer from one thread to another.
 *
 * A thread for each database would be simplest, but a node can have thousands of databases, so they share a few threads. Nothing can
 * interrupt a SQLite statement, so one long statement would then stall every database of its thread, although no client may starve others
 * (I11). Asking that thread to hand them over does not work either, because it reads no messages until the statement has ended.
 *
 * Instead, the node's thread moves the other writers away without their cooperation (`PlacedWriter.move`):
 * 1. A writer works only while it holds its lock, a counter in shared memory (writer-lock.ts). Before it releases the lock, it publishes
 *    whether anything is unfinished, such as an open transaction, and where its log ends (`Handover`).
 * 2. The node fences an idle writer by advancing that counter with compare-and-swap. The old writer can never acquire the lock again, so
 *    two threads never write to one log and SQLite file, whose content must always match (I4).
 * 3. The node drains the messages of the old thread. A request that has no answer then was never begun, so it can be sent again without
 *    running twice.
 * 4. A new writer on another thread continues at the published end of the log, without recovery, and gets those requests. The old one only
 *    closes its files, once its thread is free.
 *
 * A writer stays and waits if it has unfinished work, or clients with ports of their own, which cannot move. The same steps lend a writer
 * to the thread of a *program*, an application that embeds the node, and take it back when other clients wait. In a group, that can be
 * too late: a writer that has begun another client's write cannot move until it is acknowledged, which a blocked program would never notice.
 * So a loan that `yieldsToOthers` ends before such a request is sent, unless the program is using the writer at that moment.
 */
import { availableParallelism } from 'node:os';
import { MessageChannel, type MessagePort, receiveMessageOnPort, type Transferable, Worker } from 'node:worker_threads';
import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import {
  backgroundWork,
  type Clock,
  holdsInTime,
  type Logger,
  type Runtime,
  Schedule,
  siblingModule,
} from '../../runtime/interface.ts';
import type { LoanTerms, WriterStarter } from '../database-context.ts';
import { writeLogEntry } from '../forwarding-logger.ts';
import type { DataThreadStart, FromDataThread, FromWriter, ToDataThread } from './data-thread-messages.ts';
import { SharedPositions } from './shared-positions.ts';
import { ThreadSignals } from './thread-signals.ts';
import { WriterClient } from './writer-client.ts';
import { fenceWriter } from './writer-lock.ts';
import { SharedLogTail } from './writer-log.ts';
import type { WriterEvent, WriterRequest, WriterStart } from './writer-messages.ts';
import { WriterWatchdog } from './writer-watchdog.ts';

/** How often busy threads are checked, in milliseconds. */
const watchdogIntervalMs = 25;

/** How often the node polls for the commits of a program, in milliseconds. Passing them on to replicas slows the program down. */
const programPollMs = 50;

/** For this many milliseconds after a request of another client, a writer is not lent on terms that yield to others. */
const sharedForMs = 1_000;

const defaultStallThresholdMs = 75;

/** The stall threshold while a writer opens its database or commits. It is higher, because the disk is as slow on any other thread. */
const diskStallThresholdMs = 1_000;

/** How long a thread is avoided for further databases after it has stalled, in milliseconds. */
const cooldownMs = 60_000;

/** Maximum number of threads that start before there are databases for them. */
const maxPrestartedThreads = 4;

/** A new thread is started only when the existing ones have this many databases. */
const databasesBeforeNewThread = 2;

/** Maximum number of threads beyond `count`. They start when all others are stalled, or reserved for quarantined or immovable databases. */
const maxSpareThreads = 16;

/**
 * Maximum number of writers that leave a stalled thread in one check. Each opens its database again on the next thread, and hundreds at once
 * would stall that one.
 */
const maxMovesPerCheck = 8;

/** Minimum time between two log entries about evacuated threads, in milliseconds. */
const evacuationLogIntervalMs = 10_000;

/** Time limit and retry interval for moving a writer that is in use, in milliseconds. */
const separationTimeoutMs = 500;
const moveRetryMs = 5;

/** Places the writers of all databases of a node on threads, and moves them away from a thread that stalls. */
export class DataThreads implements AsyncDisposable {
  readonly #runtime: Runtime;
  /** Number of threads, apart from those that start while statements take long. */
  readonly count: number;
  readonly #stallThresholdMs: number;
  readonly #schedule: Schedule;
  readonly #threads = new Set<DataThread>();
  /** Threads of programs, by their ports. */
  readonly #programThreads = new Map<MessagePort, DataThread>();
  /** Names of the databases that were busy when their thread died. They may have caused that, so each gets a thread of its own. */
  readonly #quarantinedDatabases = new Set<string>();
  /** Number of threads that are kept even when they have no databases. */
  #minThreadCount = 0;
  #startedThreadCount = 0;
  /** Messages to and from writers. The watchdog runs only while this grows or a writer is busy. */
  #messageCount = 0;
  #messageCountAtLastCheck = 0;
  /** When an evacuation was last logged, by the monotonic clock. */
  #evacuationLoggedAtMs = Number.NEGATIVE_INFINITY;

  /**
   * @param count number of threads; 0 for one per processor core, at least 2
   * @param stallThresholdMs how long a statement may delay other databases of its thread, in milliseconds
   */
  constructor(runtime: Runtime, count = 1, stallThresholdMs = defaultStallThresholdMs) {
    this.#runtime = runtime;
    this.#stallThresholdMs = stallThresholdMs;
    this.count = count > 0 ? count : Math.max(2, availableParallelism());
    this.#schedule = new Schedule(runtime.timers);
  }

  get size(): number {
    return this.#threads.size;
  }

  /** Whether any writer holds its lock. If none does, none is stalled, and the caller need not check each database. */
  get hasBusyWriter(): boolean {
    return [...this.#threads, ...this.#programThreads.values()].some(({ busyWriter }) => busyWriter !== undefined);
  }

  readonly start: WriterStarter = async (start, logger, onEvent, signal) => {
    const { clock } = this.#runtime;
    const writer: PlacedWriter = new PlacedWriter({
      start,
      clock,
      logger,
      onEvent,
      onMessage: () => this.#countMessage(),
      reclaim: () => writer.move(() => this.#chooseThread()),
    });
    const mustBeAlone = this.#quarantinedDatabases.has(start.name) && this.size < this.count + maxSpareThreads;
    try {
      await writer.open(mustBeAlone ? this.#startThread() : this.#chooseThread(), signal);
    } catch (error) {
      await Promise.all([writer.cancel(), this.#endUnusedThreads()]);
      throw error;
    }
    return {
      client: writer.client,
      blockedMs: () => writer.blockedMs,
      pinToThread: () => this.#pinToThread(writer),
      lendToProgram: (program, terms) => this.#lend(writer, program, terms),
      discard: () => writer.discard(),
      stop: async () => {
        await writer.close();
        await this.#endUnusedThreads();
      },
    };
  };

  /**
   * Moves a writer to the thread of a program, which then writes without messages. The program gets the writer at its port, and loses it
   * when it does not answer other clients. Returns false if the writer is not free within `limitMs`.
   */
  async #lend(writer: PlacedWriter, program: DataThreadStart, terms: LoanTerms): Promise<boolean> {
    const { limitMs, yieldsToOthers } = terms;
    const thread = this.#threadOfProgram(program);
    const mayLend = () => !writer.hasDirectClients && !(yieldsToOthers && writer.isShared);
    const tryLend = () => {
      // Another client can begin to write during the wait, and its request would move with the writer.
      const isLent = mayLend() && (writer.isOnThread(thread) || writer.move(() => thread));
      if (isLent) {
        writer.yieldsToOthers = yieldsToOthers;
      }
      return isLent;
    };
    return mayLend() && (await holdsInTime(this.#runtime, { limitMs, tickMs: moveRetryMs }, tryLend));
  }

  #threadOfProgram(program: DataThreadStart): DataThread {
    const existing = this.#programThreads.get(program.port);
    if (existing !== undefined) {
      return existing;
    }
    const thread = DataThread.forProgram(program, (ended) => {
      this.#programThreads.delete(program.port);
      this.#onThreadExit(ended);
    });
    this.#programThreads.set(program.port, thread);
    return thread;
  }

  /**
   * Pins a writer to its thread before it gets direct clients, which are threads with a port of their own to it. It first tries to move
   * away from other pinned writers, because neither could escape a long statement of the other.
   */
  async #pinToThread(writer: PlacedWriter): Promise<void> {
    const { clock, timers } = this.#runtime;
    const untilMs = clock.monotonicMs() + separationTimeoutMs;
    const mustMove = () =>
      !writer.hasDirectClients && writer.otherWritersOfThread.some(({ hasDirectClients }) => hasDirectClients);
    while (mustMove() && clock.monotonicMs() < untilMs && !writer.move(() => this.#chooseThread())) {
      await timers.sleep(moveRetryMs);
    }
    writer.hasDirectClients = true;
  }

  /**
   * Chooses the thread for a writer: the least loaded one that has not stalled recently, or a new one. Threads with a quarantined writer
   * are avoided because they may die, and those with a pinned writer because it could not escape a stall.
   */
  #chooseThread(): DataThread {
    const sinceMs = this.#runtime.clock.monotonicMs() - cooldownMs;
    const isReserved = ({ writers }: DataThread) =>
      [...writers].some(
        ({ hasDirectClients, start }) => hasDirectClients || this.#quarantinedDatabases.has(start.name),
      );
    // A stalled thread is no candidate, because its other writers are being moved away.
    const isFree = (thread: DataThread) =>
      thread.occupiedMs < this.#stallThresholdMs || thread.busyWriter === undefined;
    const free = [...this.#threads]
      .filter((thread) => isFree(thread) && !isReserved(thread))
      .sort((one, other) => one.size - other.size);
    const cooledDown = leastActive(free.filter(({ lastStallAtMs }) => lastStallAtMs < sinceMs));
    if (cooledDown !== undefined && (cooledDown.size < databasesBeforeNewThread || this.size >= this.count)) {
      return cooledDown;
    }
    const isFull = this.size >= this.count + (free.length === 0 ? maxSpareThreads : 0);
    return isFull ? (free[0] ?? this.#leastLoadedThread()) : this.#startThread();
  }

  #leastLoadedThread(): DataThread {
    return [...this.#threads].reduce((one, other) => (other.size < one.size ? other : one));
  }

  #startThread(): DataThread {
    this.#startedThreadCount += 1;
    try {
      const thread = DataThread.start(`quorate data ${this.#startedThreadCount}`, (ended) => this.#onThreadExit(ended));
      this.#threads.add(thread);
      return thread;
    } catch (error) {
      if (this.size === 0) {
        throw error;
      }
      // The system allows no more threads.
      return this.#leastLoadedThread();
    }
  }

  #onThreadExit(thread: DataThread): void {
    this.#threads.delete(thread);
    if (thread.busyWriter !== undefined) {
      this.#quarantinedDatabases.add(thread.busyWriter.start.name);
    }
    // The other writers have not caused the end of the thread, so they continue elsewhere if they can.
    for (const writer of [...thread.writers]) {
      writer.move(() => this.#chooseThread());
    }
  }

  /** Starts threads now, and keeps them: databases that are opened for a request should not wait for one. */
  prepare(): void {
    this.#minThreadCount = Math.min(this.count, maxPrestartedThreads);
    for (let missing = this.#minThreadCount - this.size; missing > 0; missing -= 1) {
      this.#startThread();
    }
  }

  /** Ends all threads without databases. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#minThreadCount = 0;
    await this.#endUnusedThreads();
  }

  async #endUnusedThreads(): Promise<void> {
    const surplusCount = Math.max(0, this.size - this.#minThreadCount);
    const unused = [...this.#threads].filter(({ size }) => size === 0).slice(0, surplusCount);
    for (const thread of unused) {
      this.#threads.delete(thread);
    }
    await Promise.all(unused.map((thread) => thread.end()));
  }

  #countMessage(): void {
    this.#messageCount += 1;
    this.#schedule.every(watchdogIntervalMs, () => this.#checkForStalls());
  }

  /** The watchdog: measures how long each thread has been busy, and evacuates stalled ones. Returns whether to check again. */
  #checkForStalls(): boolean {
    const hasChanged = this.#messageCount !== this.#messageCountAtLastCheck;
    this.#messageCountAtLastCheck = this.#messageCount;
    let isBusy = this.#reclaimFromPrograms();
    for (const thread of this.#threads) {
      const { busyWriter } = thread;
      isBusy ||= busyWriter !== undefined;
      thread.busyMs = busyWriter?.watchdog.busyMs() ?? 0;
      if (thread.busyMs > 0) {
        for (const writer of thread.writers) {
          writer.reportCommitted();
        }
      }
      thread.occupiedMs = busyWriter?.watchdog.occupiedMs(watchdogIntervalMs) ?? 0;
      if (
        busyWriter !== undefined &&
        thread.occupiedMs >= (busyWriter.isDoingDiskIo ? diskStallThresholdMs : this.#stallThresholdMs)
      ) {
        this.#evacuate(thread, busyWriter);
      }
    }
    return hasChanged || isBusy;
  }

  /** Takes a writer back from the thread of a program when it is no primary, or others have waited too long for it. Returns whether to check again. */
  #reclaimFromPrograms(): boolean {
    const writers = [...this.#programThreads.values()].flatMap((thread) => [...thread.writers]);
    let isBusy = false;
    for (const writer of writers) {
      const isPolling = writer.pollProgram();
      const mustReturn = writer.start.role.role !== 'primary' || (writer.yieldsToOthers && writer.isShared);
      isBusy ||= isPolling || mustReturn || writer.isAwaited;
      if (mustReturn || writer.unansweredMs > this.#stallThresholdMs) {
        writer.move(() => this.#chooseThread());
      }
    }
    return isBusy;
  }

  /** Moves writers that have work away from a stalled thread, first those whose clients wait. */
  #evacuate(thread: DataThread, busyWriter: PlacedWriter): void {
    thread.lastStallAtMs = this.#runtime.clock.monotonicMs();
    const isFull = this.size >= this.count + maxSpareThreads;
    if (thread.size === 1 || (isFull && [...this.#threads].every(({ busyWriter }) => busyWriter !== undefined))) {
      return;
    }
    const clientsFirst = (one: PlacedWriter, other: PlacedWriter) =>
      Number(other.client.hasUnansweredRequests) - Number(one.client.hasUnansweredRequests);
    const waiting = [...thread.writers].filter((writer) => writer.hasWork(thread.busyMs)).sort(clientsFirst);
    let moveCount = 0;
    for (const writer of waiting) {
      if (moveCount < maxMovesPerCheck && writer.move(() => this.#chooseThread())) {
        moveCount += 1;
      }
    }
    if (moveCount > 0 && thread.lastStallAtMs - this.#evacuationLoggedAtMs >= evacuationLogIntervalMs) {
      this.#evacuationLoggedAtMs = thread.lastStallAtMs;
      const fields = { database: busyWriter.start.name, busyMs: Math.round(thread.busyMs), threads: this.size };
      this.#runtime.logger.info(fields, 'a database keeps its thread busy, so others continue on another thread');
    }
  }
}

/**
 * The first of the threads with the fewest writers that commit continuously. Opening and closing a database blocks its thread for
 * milliseconds, which a command that visits thousands would add to each of those commits.
 */
function leastActive(threads: readonly DataThread[]): DataThread | undefined {
  const counts = threads.map(({ writers }) => [...writers].filter(({ isActive }) => isActive).length);
  return threads[counts.indexOf(Math.min(...counts))];
}

/** A writer is active after so many commits without a longer pause, in milliseconds. */
const activity = { commits: 20, maxPauseMs: 1_000 } as const;

/**
 * The node cannot see replicated records that wait in a stalled thread. It assumes that a replica has some if its positions have advanced
 * recently: within this many times the length of the stall.
 */
const recentActivityFactor = 64;

interface PlacedWriterOptions {
  readonly start: WriterStart;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly onEvent: (event: WriterEvent) => void;
  /** Called for each message to or from the writer. */
  readonly onMessage: () => void;
  /** Tries to move the writer from the thread of a program to a data thread. */
  readonly reclaim: () => void;
}

/** Whether a request keeps its writer from moving until an acknowledgement or a further request arrives. Gated writes are the program's own. */
function pinsWriter(request: WriterRequest): boolean {
  switch (request[0]) {
    case 'transact':
      return request[4]?.isGated !== true;
    case 'begin':
      return request[2]?.isGated !== true;
    case 'call':
      return request[2] === 'pauseWrites' || request[2] === 'writeMarker' || request[2] === 'import';
    default:
      return false;
  }
}

function writerCrashed(database: string, cause: unknown): QuorateError {
  const reason = cause instanceof Error ? `: ${cause.message}` : '';
  return new QuorateError('UNAVAILABLE', `the writer of database ${database} has crashed${reason}`, {
    cause,
    hint: 'It restarts automatically. Retry in a moment.',
  });
}

/** A writer on a data thread. It can continue on another one, without its clients noticing. */
class PlacedWriter {
  readonly client: WriterClient;
  readonly #options: PlacedWriterOptions;
  readonly #positions: SharedPositions;
  readonly watchdog: WriterWatchdog;
  readonly #opening = Promise.withResolvers<void>();
  /** True from the opening until `close`. Only in that time is the end of the writer reported as a crash. */
  #isOpen = false;
  #start: WriterStart;
  /** When the log positions of this writer last advanced, by the monotonic clock. */
  #advancedAtMs: number;
  /** How often they have advanced since the last pause. */
  #advances = 0;
  /** The last committed transaction that the node knows of. */
  #reportedTxId = 0;
  /** Whether other threads send requests to it directly. Their ports cannot move, so the writer is pinned to its thread. */
  hasDirectClients = false;
  /** Whether it is on the thread of a program, with these `LoanTerms`. */
  yieldsToOthers = false;
  /** When the last request of which `pinsWriter` is true was sent, by the monotonic clock. */
  #pinnedAtMs = Number.NEGATIVE_INFINITY;
  /** When the first request was sent after the last message from the writer, by the monotonic clock. */
  #firstRequestAtMs: number | undefined;
  #thread: DataThread | undefined;
  #writerId = 0;

  constructor(options: PlacedWriterOptions) {
    const { start, clock } = options;
    this.#options = options;
    this.#advancedAtMs = clock.monotonicMs();
    // The writer publishes the end of its log in this shared memory, for a successor on another thread.
    this.#start = { ...start, logTail: new SharedLogTail().buffer };
    this.#positions = new SharedPositions(start.positions);
    this.watchdog = new WriterWatchdog(this.#positions, clock);
    const noListeners = { onMessage: () => {}, onClose: () => {}, close: () => {} };
    const post = (requests: unknown, transfer: Parameters<DataThread['post']>[1]) => {
      this.#firstRequestAtMs ??= clock.monotonicMs();
      this.#thread?.post([this.#writerId, 'requests', requests as readonly WriterRequest[]], transfer);
      options.onMessage();
    };
    const beforePost = (requests: readonly WriterRequest[]) => this.#yieldIfPinned(requests);
    this.client = new WriterClient({ ...noListeners, post, beforePost }, start.limits, start.name, this.#positions);
  }

  #yieldIfPinned(requests: readonly WriterRequest[]): void {
    if (requests.some(pinsWriter)) {
      this.#pinnedAtMs = this.#options.clock.monotonicMs();
      if (this.yieldsToOthers) {
        this.#options.reclaim();
      }
    }
  }

  /** Whether others than one gated program use the database: they have just written, or have suspended the gate to read. */
  get isShared(): boolean {
    const hasOtherWriter = this.#options.clock.monotonicMs() - this.#pinnedAtMs < sharedForMs;
    return hasOtherWriter || this.#positions.get('gateSuspensions') > 0;
  }

  get start(): WriterStart {
    return this.#start;
  }

  /** Whether this writer probably has work that waits, after another database has blocked its thread for `blockedMs`. */
  hasWork(blockedMs: number): boolean {
    // A feed is the inbound replication stream of a replica.
    const { client } = this;
    const silentMs = this.#options.clock.monotonicMs() - this.#advancedAtMs;
    return (
      !this.#isOpen || client.hasUnansweredRequests || (client.hasFeed && silentMs < recentActivityFactor * blockedMs)
    );
  }

  /** How long another database of the same thread has kept this writer from answering, in milliseconds. */
  get blockedMs(): number {
    const busyMs = this.#thread?.busyMs ?? 0;
    return busyMs > 0 && !this.isBusy && this.client.hasUnansweredRequests ? busyMs : 0;
  }

  get isActive(): boolean {
    return this.#advances >= activity.commits && !this.#hasPaused;
  }

  get #hasPaused(): boolean {
    return this.#options.clock.monotonicMs() - this.#advancedAtMs > activity.maxPauseMs;
  }

  get isBusy(): boolean {
    return this.#positions.isWriterBusy;
  }

  /** The last record that is committed or provisional. */
  get #settledTxId(): number {
    return Math.max(this.#positions.get('commit'), this.#positions.get('applied'));
  }

  /** Whether a busy writer is opening the database or committing, as opposed to running a statement. */
  get isDoingDiskIo(): boolean {
    return !this.#isOpen || this.#positions.get('tip') !== this.#settledTxId;
  }

  /** Opens the database on its first thread. Resolves when it is open. @throws QuorateError why it cannot be opened */
  async open(thread: DataThread, signal: AbortSignal | undefined): Promise<void> {
    const { name } = this.#start;
    const giveUp = () => this.#opening.reject(new QuorateError('CANCELLED', `opening ${name} was cancelled`));
    signal?.addEventListener('abort', giveUp, { once: true });
    if (signal?.aborted) {
      giveUp();
    }
    // The writer may move until its thread begins to open the database.
    this.#positions.set('mayMove', 1);
    this.#assignTo(thread);
    try {
      await this.#opening.promise;
      this.#isOpen = true;
    } finally {
      signal?.removeEventListener('abort', giveUp);
    }
  }

  #assignTo(thread: DataThread, requests: readonly WriterRequest[] = []): void {
    this.#thread = thread;
    this.yieldsToOthers = false;
    this.#writerId = thread.open(this, requests);
    this.#options.onMessage();
  }

  isOnThread(thread: DataThread): boolean {
    return this.#thread === thread;
  }

  /** Whether it owes an answer, or must take in the acknowledgements of provisional transactions. */
  get isAwaited(): boolean {
    return this.client.hasUnansweredRequests || this.#positions.hasProvisional;
  }

  /** How long requests have waited without a message from the writer, in milliseconds; 0 while it is busy itself. */
  get unansweredMs(): number {
    return this.isAwaited && !this.isBusy && this.#firstRequestAtMs !== undefined
      ? this.#options.clock.monotonicMs() - this.#firstRequestAtMs
      : 0;
  }

  /** The other writers of its thread. */
  get otherWritersOfThread(): readonly PlacedWriter[] {
    return [...(this.#thread?.writers ?? [])].filter((writer) => writer !== this);
  }

  /**
   * Fences the writer and starts a new one on another thread. Returns false if it is busy, has unfinished work, is pinned or has crashed.
   */
  move(chooseThread: () => DataThread): boolean {
    const from = this.#thread;
    const lockSequence = this.hasDirectClients || !this.client.canResend ? undefined : fenceWriter(this.#positions);
    if (from === undefined || lockSequence === undefined) {
      return false;
    }
    // Receive all replies of the fenced writer first. Requests without a reply were never begun, so resending them repeats nothing.
    from.drainMessages();
    if (!from.has(this.#writerId)) {
      // The writer has crashed, so the node opens the database again.
      return false;
    }
    using _job = backgroundWork.begin('writer-move');
    void from.discard(this.#writerId);
    this.#start = { ...this.#start, lockSequence };
    this.#assignTo(chooseThread(), this.client.requestsToResend);
    return true;
  }

  receive({ events = [], replies = [], ...message }: FromWriter): void {
    const { logger, onEvent, onMessage } = this.#options;
    this.#firstRequestAtMs = undefined;
    onMessage();
    for (const event of events) {
      // The event 'moved' says that the log positions have advanced, not the writer's thread; its third item is the commit position.
      if (event[0] === 'moved') {
        this.#advances = this.#hasPaused ? 1 : this.#advances + 1;
        this.#advancedAtMs = this.#options.clock.monotonicMs();
        this.#reportedTxId = event[2];
      }
      onEvent(event);
    }
    this.client.receive(replies);
    if (message.latestStart !== undefined) {
      this.#start = { ...this.#start, ...message.latestStart };
    }
    if (message.log !== undefined) {
      writeLogEntry(logger, message.log);
    }
    if (message.opened) {
      this.#opening.resolve();
    }
    if (message.crashed !== undefined) {
      this.handleCrash(QuorateError.deserialize(message.crashed));
    }
  }

  /**
   * Reports commits that the writer has not announced because its thread is busy, so that replicas can read them from the log. Returns
   * whether there were any.
   */
  reportCommitted({ byProgram = false } = {}): boolean {
    const txId = this.#positions.get('commit');
    const hasChanged = this.#isOpen && txId > this.#reportedTxId;
    if (hasChanged) {
      this.#reportedTxId = txId;
      this.#options.onEvent(['moved', this.#settledTxId, txId, byProgram]);
    }
    return hasChanged;
  }

  /**
   * Polls for the commits of a program, whose thread runs no timers while it computes. Returns false, and stops polling, after an interval
   * without commits; the writer then announces its next commit with a message (`WriterOutbox`).
   */
  pollProgram(): boolean {
    const nowMs = this.#options.clock.monotonicMs();
    if (nowMs - this.#advancedAtMs < programPollMs) {
      return true;
    }
    // The flag `watched` tells the writer whether the node is polling.
    this.#positions.set('watched', 0);
    const hasChanged = this.reportCommitted({ byProgram: true });
    if (hasChanged) {
      this.#advancedAtMs = nowMs;
      this.#positions.set('watched', 1);
    }
    return hasChanged;
  }

  /** Handles the unexpected end of the writer, whose files are already closed. If it was still opening, `open` fails with this cause. */
  handleCrash(cause: unknown): void {
    const { logger, onEvent } = this.#options;
    const { name } = this.#start;
    const failure = writerCrashed(name, cause);
    this.#opening.reject(cause === undefined ? failure : asQuorateError(cause));
    this.client.fail(failure);
    if (this.#isOpen) {
      this.#isOpen = false;
      logger.error({ database: name, error: String(cause) }, 'the writer has crashed');
      onEvent(['ended', failure]);
    }
  }

  /** Closes the database. Does not wait for a writer whose client has failed. */
  async close(): Promise<void> {
    this.#isOpen = false;
    try {
      await this.client.call('close');
      void this.#thread?.discard(this.#writerId);
    } catch (error) {
      if (!this.client.hasFailed) {
        throw error;
      }
      if (this.#thread?.has(this.#writerId)) {
        this.#thread.unref();
      }
    }
  }

  discard(): void {
    if (this.#thread?.has(this.#writerId) && fenceWriter(this.#positions) !== undefined) {
      this.#isOpen = false;
      this.client.fail(new QuorateError('DATABASE_UNLOADED', `database ${this.#start.name} is closed`));
      void this.#thread.discard(this.#writerId);
    }
  }

  /** Ends an opening that was cancelled. Waits for its thread only while that opens this database, not while it is busy with another. */
  async cancel(): Promise<void> {
    if (this.#thread?.has(this.#writerId)) {
      const isFenced = fenceWriter(this.#positions) !== undefined;
      const discarded = this.#thread.discard(this.#writerId);
      if (!isFenced) {
        await discarded;
      }
    }
  }
}

const threadEntryUrl = siblingModule('data-thread', import.meta.url);

/** A data thread or that of a program, seen from the node's thread. */
class DataThread {
  /** Undefined for the thread of a program. */
  readonly #worker: Worker | undefined;
  readonly #port: MessagePort;
  readonly #signals: ThreadSignals;
  readonly #exited = Promise.withResolvers<void>();
  readonly #writers = new Map<number, PlacedWriter>();
  /** Callers that wait until a writer was discarded. */
  readonly #discardWaiters = new Map<number, () => void>();
  #lastWriterId = 0;
  /** When one of its writers was last busy for long, by the monotonic clock. */
  lastStallAtMs = Number.NEGATIVE_INFINITY;
  /** How long the present critical section had lasted when this was last checked, in milliseconds. */
  busyMs = 0;
  /** The part of that in which the thread did not wait for a core. */
  occupiedMs = 0;

  private constructor(port: MessagePort, signals: ThreadSignals, worker?: Worker) {
    this.#worker = worker;
    this.#port = port;
    this.#signals = signals;
    port.on('message', (message: FromDataThread) => this.#receive(message));
  }

  /** A program whose thread runs a `WriterHost` at the other end of this port. */
  static forProgram({ port, signals }: DataThreadStart, onExit: (thread: DataThread) => void): DataThread {
    const thread = new DataThread(port, new ThreadSignals(signals));
    port.on('close', () => {
      onExit(thread);
      thread.#end(undefined);
    });
    return thread;
  }

  /** @param onExit called when it has ended, also by an error */
  static start(name: string, onExit: (thread: DataThread) => void): DataThread {
    const { port1, port2 } = new MessageChannel();
    const signals = new ThreadSignals();
    const workerData: DataThreadStart = { port: port2, signals: signals.buffer };
    const worker = new Worker(threadEntryUrl, { workerData, transferList: [port2], name });
    const thread = new DataThread(port1, signals, worker);
    let cause: unknown;
    worker.on('error', (error) => {
      cause = error;
    });
    worker.on('exit', () => {
      onExit(thread);
      thread.#end(cause);
    });
    return thread;
  }

  get writers(): Iterable<PlacedWriter> {
    return this.#writers.values();
  }

  get size(): number {
    return this.#writers.size;
  }

  /** The writer of this thread that holds its lock, if any. */
  get busyWriter(): PlacedWriter | undefined {
    const writer = this.#writers.get(this.#signals.activeWriterId);
    return writer?.isBusy ? writer : undefined;
  }

  /** Opens a database and returns the number of its writer here. `requests`: those that its previous thread had not begun. */
  open(writer: PlacedWriter, requests: readonly WriterRequest[]): number {
    this.#lastWriterId += 1;
    const id = this.#lastWriterId;
    this.#writers.set(id, writer);
    this.post([id, 'open', { start: writer.start, requests }]);
    return id;
  }

  post(message: ToDataThread, transfer: readonly Transferable[] = []): void {
    this.#port.postMessage(message, transfer as Transferable[]);
    this.#signals.notifyPosted();
  }

  has(id: number): boolean {
    return this.#writers.has(id);
  }

  /** Forgets a writer. Resolves when its files are closed. */
  async discard(id: number): Promise<void> {
    this.#writers.delete(id);
    this.post([id, 'discard']);
    await new Promise<void>((resolve) => {
      this.#discardWaiters.set(id, resolve);
    });
  }

  /** Handles all messages that the thread has sent until now. */
  drainMessages(): void {
    for (let next = receiveMessageOnPort(this.#port); next !== undefined; next = receiveMessageOnPort(this.#port)) {
      this.#receive(next.message);
    }
  }

  #receive([id, message]: FromDataThread): void {
    if (message.discarded) {
      this.#discardWaiters.get(id)?.();
      this.#discardWaiters.delete(id);
    }
    this.#writers.get(id)?.receive(message);
    if (message.crashed !== undefined) {
      this.#writers.delete(id);
    }
  }

  #end(cause: unknown): void {
    this.drainMessages();
    this.#port.close();
    for (const writer of this.#writers.values()) {
      writer.handleCrash(cause);
    }
    this.#writers.clear();
    for (const resolve of this.#discardWaiters.values()) {
      resolve();
    }
    this.#exited.resolve();
  }

  /** Ends the thread, also during a database's recovery. */
  async end(): Promise<void> {
    await this.#worker?.terminate();
    await this.#exited.promise;
  }

  /** Lets the process exit although a writer is stuck. */
  unref(): void {
    this.#worker?.unref();
    this.#port.unref();
  }
}
