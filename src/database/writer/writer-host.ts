/**
 * Runs the writers of databases on this thread, which is a worker (data thread) or the thread of a *program*, an application that embeds
 * the node. It routes the node's messages to them, and confines an error to the writer that caused it. data-threads.ts is the node's side,
 * and moves writers between threads.
 */

import { AsyncLocalStorage } from 'node:async_hooks';
import path from 'node:path';
import type { MessagePort, Transferable } from 'node:worker_threads';
import { asQuorateError, QuorateError, type SerializedError } from '../../errors/interface.ts';
import {
  createNodeRuntime,
  noteClosedDatabase,
  type Runtime,
  systemThreadId,
  type Timers,
} from '../../runtime/interface.ts';
import type { ProgramFunction, Statement, StatementResult } from '../../sqlite/interface.ts';
import { forwardingLogger } from '../forwarding-logger.ts';
import { openDirectPort } from '../primary/direct-replicas.ts';
import { type FeedRunner, LazyFeeds } from '../replica/feed.ts';
import { type BlockingChannel, BlockingPort } from './blocking-port.ts';
import type {
  DataThreadStart,
  FromDataThread,
  FromWriter,
  ToDataThread,
  WriterOpening,
} from './data-thread-messages.ts';
import { SharedPositions } from './shared-positions.ts';
import { maxBlockedMs, ThreadSignals } from './thread-signals.ts';
import { inDoubt, mayCommit } from './writer-client.ts';
import { WriterCore } from './writer-core.ts';
import type { WriterPort, WriterRequest, WriterStart } from './writer-messages.ts';

const { clock } = createNodeRuntime();
const threadId = systemThreadId();

/** A writer may block this thread when it was the only one that worked this many times in a row. */
const runsBeforeBlocking = 16;

/** A client on the thread of its writer. */
export interface SameThreadClient {
  /** The folder of the database. */
  readonly directory: string;
  /** Moves the writer to this thread. @throws QuorateError when that fails */
  readonly claimWriter: () => void;
  /** The functions that its statements may call now. */
  readonly functions: () => readonly ProgramFunction[];
}

/** The writers on one thread. They can come from other threads, and go there. */
export class WriterHost {
  readonly #port: MessagePort;
  /** The same port, for waiting outside the event loop. */
  readonly #channel: BlockingPort;
  readonly #signals: ThreadSignals;
  /** Whether this is the thread of a program, which calls its writer directly. */
  readonly #isProgramThread: boolean;
  readonly #writers = new Map<number, HostedWriter>();
  /** The latest writer of each database, by the folder of the database. */
  readonly #writersByDirectory = new Map<string, HostedWriter>();
  /** Messages that arrived while a writer waited for one of its own. */
  readonly #postponedMessages: ToDataThread[] = [];
  #postponedDispatch: NodeJS.Immediate | undefined;
  /** The writer that worked last, and how many times in a row it has. */
  #lastActiveWriter: HostedWriter | undefined;
  #consecutiveRuns = 0;
  /** Number of the writer whose sockets have caused the running callback, so that an uncaught error ends only that writer. */
  readonly #socketOwner = new AsyncLocalStorage<number>();

  constructor({ port, signals }: DataThreadStart, { isOfProgram = false } = {}) {
    this.#port = port;
    this.#signals = new ThreadSignals(signals);
    this.#channel = new BlockingPort(port, this.#signals);
    this.#isProgramThread = isOfProgram;
  }

  /** Starts to receive the node's messages through the event loop. */
  listen(): void {
    this.#port.on('message', (message: ToDataThread) => {
      this.#dispatchPostponed();
      this.#dispatch(message);
    });
  }

  /** The writer of the database in a folder, unless that has ended or moved to another thread. */
  activeWriter(directory: string): HostedWriter | undefined {
    const writer = this.#writersByDirectory.get(directory);
    return writer?.isActive === true ? writer : undefined;
  }

  /** Connects a client on the same thread. */
  connect(client: SameThreadClient): BlockingChannel {
    return new SameThreadChannel(this, client);
  }

  /** Handles the messages that have arrived. If there is none, blocks this thread for at most `limitMs`. */
  receiveMessages(limitMs = 0): void {
    this.#dispatchPostponed();
    for (let next = this.#channel.receive(limitMs); next !== undefined; next = this.#channel.receive(0)) {
      this.#dispatch(next as ToDataThread);
    }
  }

  /**
   * Does for all writers what the event loop would do. A program must call this whenever it blocks for the node, which may itself be waiting
   * for any of them: a paused writer, for example, cannot be moved away, and must step down here.
   * @returns the milliseconds until a writer has work again, unless a message arrives
   */
  runPendingWork(): number {
    this.receiveMessages();
    const nowMs = clock.monotonicMs();
    let nextWorkAtMs = Infinity;
    for (const writer of this.#writers.values()) {
      if (writer.core?.isBusy !== true) {
        writer.runScheduledWork();
        writer.runDueTimers(nowMs);
        nextWorkAtMs = Math.min(nextWorkAtMs, writer.nextWorkAtMs);
      }
    }
    return Math.max(0, nextWorkAtMs - clock.monotonicMs());
  }

  /** Ends the writer whose replication socket has caused an uncaught error. Returns false if the error came from elsewhere. */
  endSocketOwner(error: unknown): boolean {
    const id = this.#socketOwner.getStore();
    this.#writers.get(id ?? 0)?.end(error);
    return id !== undefined;
  }

  #postpone(message: ToDataThread): void {
    this.#postponedMessages.push(message);
    this.#postponedDispatch ??= setImmediate(() => {
      this.#postponedDispatch = undefined;
      this.#dispatchPostponed();
    });
  }

  #dispatchPostponed(): void {
    for (const message of this.#postponedMessages.splice(0)) {
      this.#dispatch(message);
    }
  }

  #dispatch(message: ToDataThread): void {
    const [id, kind, content] = message;
    if (kind === 'open') {
      const created = new HostedWriter(this.#contextOf(id), path.dirname(content.start.directory));
      this.#writersByDirectory.set(created.directory, created);
      this.#writers.set(id, created);
      created.run(() => created.open(content));
      return;
    }
    const writer = this.#writers.get(id);
    if (this.#isProgramThread && writer?.core?.isBusy === true) {
      // A statement of this writer has called a function of the program, which uses another database.
      this.#postpone(message);
      return;
    }
    if (kind === 'requests') {
      writer?.run(() => writer.deliver(content));
      return;
    }
    this.#forget(id);
    writer?.discard();
    // Schedules freeing the memory of closed databases, which an idle process would otherwise keep.
    noteClosedDatabase();
    this.#post(id, { discarded: true });
  }

  #forget(id: number): void {
    const writer = this.#writers.get(id);
    this.#writers.delete(id);
    if (writer !== undefined && this.#writersByDirectory.get(writer.directory) === writer) {
      this.#writersByDirectory.delete(writer.directory);
    }
  }

  #post(id: number, message: FromWriter, transfer: Parameters<WriterPort['post']>[1] = []): void {
    this.#port.postMessage([id, message] satisfies FromDataThread, transfer as Transferable[]);
  }

  #contextOf(id: number): WriterContext {
    return {
      isOfProgram: this.#isProgramThread,
      post: (message, transfer) => this.#post(id, message, transfer),
      receive: (limitMs) => this.#receive(id, limitMs),
      runAsSocketOwner: (work) => this.#socketOwner.run(id, work),
      onLock: () => {
        this.#signals.activeWriterId = id;
      },
      signals: this.#signals.buffer,
      awaitRequests: () => this.#awaitRequests(id),
      onRun: (writer) => {
        this.#consecutiveRuns = this.#lastActiveWriter === writer ? this.#consecutiveRuns + 1 : 0;
        this.#lastActiveWriter = writer;
      },
      onEnd: () => this.#forget(id),
    };
  }

  /** Whether only one writer has had work for a while, which may therefore block this thread. */
  get #hasSingleActiveWriter(): boolean {
    return this.#consecutiveRuns >= runsBeforeBlocking && this.#postponedMessages.length === 0;
  }

  /**
   * Blocks this thread for the next requests to a writer that has just answered, because waking a blocked thread is faster than waking
   * its event loop. Returns to that when none has arrived for a while, and after `maxBlockedMs`.
   */
  #awaitRequests(id: number): void {
    const writer = this.#writers.get(id);
    const endMs = clock.monotonicMs() + maxBlockedMs;
    let remainingMs = maxBlockedMs;
    while (this.#hasSingleActiveWriter && writer?.core?.isAwaitingRequests === true && remainingMs > 0) {
      const postCount = this.#signals.postCount;
      if (writer.pollRequests() || this.#receive(id, 0)) {
        writer.runScheduledWork();
      } else if (this.#hasSingleActiveWriter && !this.#signals.waitForPost(postCount, remainingMs)) {
        // The clients of this writer do not send one request after another.
        this.#consecutiveRuns = 0;
      }
      remainingMs = endMs - clock.monotonicMs();
    }
  }

  /** See `WriterPort.receive`. Blocks only while no other writer of this thread has work. */
  #receive(id: number, limitMs: number): boolean {
    if (!this.#hasSingleActiveWriter) {
      return false;
    }
    const message = this.#channel.receive(limitMs) as ToDataThread | undefined;
    if (message?.[0] === id && message[1] === 'requests') {
      this.#writers.get(id)?.deliver(message[2]);
      return true;
    }
    if (message !== undefined) {
      this.#postpone(message);
    }
    return false;
  }
}

/** The client of a writer on its own thread. The writer works while `post` and `receive` are called. */
class SameThreadChannel implements BlockingChannel {
  readonly #host: WriterHost;
  readonly #client: SameThreadClient;
  #writer: HostedWriter | undefined;
  #requests: unknown;
  #listener: (requests: unknown) => void = () => {};
  #onClose = () => {};
  readonly #replies: unknown[] = [];

  constructor(host: WriterHost, client: SameThreadClient) {
    this.#host = host;
    this.#client = client;
  }

  post(requests: unknown): void {
    this.#requests = requests;
    this.#submit();
  }

  #submit(): void {
    if (this.#writer?.core?.isBusy) {
      throw new QuorateError('DATABASE_LOCKED', 'database is locked: a statement of this program is running', {
        details: { sqliteErrorNumber: 5 },
      });
    }
    if (this.#writer === undefined || this.#host.activeWriter(this.#client.directory) !== this.#writer) {
      this.#connect();
    }
    this.#writer?.run(() => this.#listener(this.#requests));
  }

  #connect(): void {
    if (this.#host.activeWriter(this.#client.directory) === undefined) {
      this.#client.claimWriter();
    }
    this.#writer = this.#host.activeWriter(this.#client.directory);
    this.#writer?.core?.listen({
      functions: this.#client.functions,
      post: (replies) => this.#replies.push(replies),
      onMessage: (listener) => {
        this.#listener = listener;
      },
      onClose: (listener) => {
        this.#onClose = listener;
      },
      close: () => {},
    });
  }

  runOnThisThread(transaction: number, statement: Statement): StatementResult | SerializedError | undefined {
    const core = this.#writer?.core;
    try {
      return core?.isBusy === false
        ? core.runOnThisThread(transaction, statement, this.#client.functions())
        : undefined;
    } catch (error) {
      // In the published package, the program has another copy of the error class.
      return asQuorateError(error).serialize();
    }
  }

  receive(limitMs: number): unknown {
    const writer = this.#writer;
    if (this.#replies.length === 0 && writer?.runScheduledWork() !== true) {
      const idleMs = this.#host.runPendingWork();
      if (this.#replies.length === 0 && writer?.isActive === true) {
        this.#host.receiveMessages(Math.min(limitMs, idleMs));
      }
    }
    if (this.#replies.length === 0 && writer?.isActive !== true) {
      if (writer?.failure !== undefined && (this.#requests as readonly WriterRequest[]).some(mayCommit)) {
        // The writer may have logged the request before it ended, so sending it again could write twice.
        throw inDoubt(writer.failure);
      }
      // Another thread took the database before this request was begun, or the request commits nothing.
      this.#submit();
    }
    return this.#replies.shift();
  }

  close(): void {
    this.#onClose();
  }
}

/** What a writer needs from its thread. */
interface WriterContext {
  readonly isOfProgram: boolean;
  readonly post: (message: FromWriter, transfer?: Parameters<WriterPort['post']>[1]) => void;
  readonly receive: (limitMs: number) => boolean;
  /** Runs code that opens sockets for this writer, so that their uncaught errors end only this writer. */
  readonly runAsSocketOwner: <Result>(work: () => Result) => Result;
  readonly onLock: () => void;
  readonly signals: SharedArrayBuffer;
  readonly awaitRequests: () => void;
  readonly onRun: (writer: HostedWriter) => void;
  readonly onEnd: () => void;
}

/** One writer on this thread. */
export class HostedWriter {
  /** The folder of its database. */
  readonly directory: string;
  readonly #context: WriterContext;
  #core: WriterCore | undefined;
  #listener: (message: unknown) => void = () => {};
  /** The work that the writer has scheduled, if any. */
  #scheduledWork: (() => void) | undefined;
  #immediate: NodeJS.Immediate | undefined;
  #failure: QuorateError | undefined;
  /** Pending timers of a writer on a program's thread, for `runDueTimers`. */
  readonly #pendingTimers = new Set<{ readonly atMs: number; readonly run: () => void }>();

  constructor(context: WriterContext, directory: string) {
    this.directory = directory;
    this.#context = context;
  }

  open({ start, requests }: WriterOpening): void {
    const schedule = (work: () => void) => {
      this.#scheduledWork = work;
      this.#immediate ??= setImmediate(() => {
        this.#immediate = undefined;
        this.runScheduledWork();
        if (!this.#context.isOfProgram) {
          this.#context.awaitRequests();
        }
      });
    };
    new SharedPositions(start.positions).set('threadId', threadId);
    this.#core = new WriterCore(this.#createRuntime(), start, this.#createNodePort(), schedule, {
      feedRunner: this.#createFeedRunner(start),
    });
    this.#core.open();
    this.#context.post({ opened: true });
    if (requests.length > 0) {
      this.deliver(requests);
    }
  }

  /** Whether this writer is open, and no other thread has taken over the database. */
  get isActive(): boolean {
    return this.#core?.isActive === true;
  }

  /** The error that has ended this writer, if any. */
  get failure(): QuorateError | undefined {
    return this.#failure;
  }

  get core(): WriterCore | undefined {
    return this.#core;
  }

  /** Runs the scheduled work now instead of in the event loop. Returns whether there was any. */
  runScheduledWork(): boolean {
    const work = this.#scheduledWork;
    this.#scheduledWork = undefined;
    if (work !== undefined) {
      this.run(work);
    }
    return work !== undefined;
  }

  #createFeedRunner({ feedModule }: WriterStart): FeedRunner | undefined {
    const feeds = feedModule === undefined ? undefined : new LazyFeeds(feedModule);
    return feeds && { open: (...stream) => this.#context.runAsSocketOwner(() => feeds.open(...stream)) };
  }

  #createRuntime(): Runtime {
    const runtime = createNodeRuntime(forwardingLogger((log) => this.#context.post({ log })));
    const timers = this.#context.isOfProgram ? this.#pollableTimers(runtime) : runtime.timers;
    const after: Timers['after'] = (delayMs, action) => timers.after(delayMs, () => this.run(action));
    return { ...runtime, timers: { ...timers, after } };
  }

  /** Timers that `runDueTimers` can also fire, because a program that blocks for an answer does not run its event loop. */
  #pollableTimers({ timers }: Runtime): Timers {
    const after: Timers['after'] = (delayMs, action) => {
      const cancel = () => {
        this.#pendingTimers.delete(pending);
        timer.cancel();
      };
      const run = () => {
        cancel();
        action();
      };
      const pending = { atMs: clock.monotonicMs() + delayMs, run };
      const timer = timers.after(delayMs, run);
      this.#pendingTimers.add(pending);
      return { cancel };
    };
    return { ...timers, after };
  }

  /** Runs the timers that are due, because the event loop cannot. */
  runDueTimers(nowMs: number): void {
    for (const { atMs, run } of this.#pendingTimers) {
      if (atMs < nowMs) {
        run();
      }
    }
  }

  /** When scheduled work or a timer is due, by the monotonic clock; Infinity if there is neither. */
  get nextWorkAtMs(): number {
    let firstAtMs = this.#scheduledWork === undefined ? Infinity : -Infinity;
    for (const { atMs } of this.#pendingTimers) {
      firstAtMs = Math.min(firstAtMs, atMs);
    }
    return firstAtMs;
  }

  #createNodePort(): WriterPort {
    const { post, receive, runAsSocketOwner, onLock, isOfProgram, signals } = this.#context;
    const port: WriterPort = {
      post: (message, transfer) => post(message as FromWriter, transfer),
      onMessage: (listener) => {
        this.#listener = listener;
      },
      receive,
      signals,
      onLock,
      endWriter: (error) => this.end(error),
      onClose: () => {},
      close: () => {},
    };
    // A program may compute for long and read no socket meanwhile, so its writer offers no direct connections to replicas.
    return isOfProgram
      ? { ...port, isOfProgram }
      : { ...port, openPort: (...parameters) => runAsSocketOwner(() => openDirectPort(...parameters)) };
  }

  deliver(requests: unknown): void {
    this.#listener(requests);
  }

  /** Handles requests of clients on other threads without waiting. Returns whether any had arrived. */
  pollRequests(): boolean {
    let hasReceived = false;
    this.run(() => {
      hasReceived = this.#core?.pollRequests() === true;
    });
    return hasReceived;
  }

  /** Runs a part of the writer's work. An error ends only this writer. */
  run(work: () => void): void {
    this.#context.onRun(this);
    try {
      work();
    } catch (error) {
      this.end(error);
    }
  }

  end(error: unknown): void {
    this.#failure = asQuorateError(error);
    this.#context.onEnd();
    this.discard();
    this.#context.post({ crashed: this.#failure.serialize() });
  }

  discard(): void {
    this.#core?.discard();
  }
}
