import path from 'node:path';
import { asQuorateError, type QuorateError, rethrowIfFatal } from '../../errors/interface.ts';
import type { TransactionLog } from '../../log/interface.ts';
import { type Runtime, Schedule } from '../../runtime/interface.ts';
import { keepWal, type ProgramFunction, type Statement, type StatementResult } from '../../sqlite/interface.ts';
import { sqlitePath } from '../database-files.ts';
import { DiskFloor } from '../disk-floor.ts';
import { LogRetention, retentionIntervalMs } from '../export/log-retention.ts';
import { promiseTerm, type WriterPosition } from '../leadership/terms.ts';
import { DirectReplicas } from '../primary/direct-replicas.ts';
import { PrimaryRole } from '../primary/primary-role.ts';
import { StorageWait } from '../primary/storage-wait.ts';
import { failureOf } from '../primary/write-errors.ts';
import { DatabaseSink, type FeedRunner, type SinkClient, WriterFeeds } from '../replica/feed.ts';
import { ReplicaRole } from '../replica/replica-role.ts';
import { FileFreeze } from '../snapshots/file-freeze.ts';
import type { DatabaseFailure, RepairReport, RepairRequest } from '../types.ts';
import { MarkerWatch } from '../verify/marker-watch.ts';
import { HybridClock } from './hybrid-clock.ts';
import { repairFile } from './recovery.ts';
import { SharedPositions } from './shared-positions.ts';
import { maxBlockedMs } from './thread-signals.ts';
import { WalCheckpoints } from './wal-checkpoints.ts';
import { createLog, Handover, openLog, publishLogState, requireSameDatabase } from './writer-log.ts';
import {
  type AppendRequest,
  type ClientRequest,
  noReply,
  portChannel,
  type RoleSettings,
  startsWrite,
  type WriterCall,
  type WriterCalls,
  type WriterEvent,
  type WriterPort,
  type WriterReply,
  type WriterRequest,
  type WriterStart,
} from './writer-messages.ts';
import { WriterOutbox } from './writer-outbox.ts';
import { WriterLock } from './writer-pulse.ts';
import { type Call, steppedDown, type WriterServices, wrongRole } from './writer-role.ts';

/** How much of the next log segment is prepared in one round of work, in bytes: small enough not to delay a commit. */
const preparationBytes = 1024 * 1024;

/** How often the log of an idle database is checked for old segments, in milliseconds. */
const idleRetentionMs = 60_000;

/** How long the WAL is kept after a change of the role, in milliseconds. An election changes the role several times in a row. */
const keptWalMs = 2_000;

/** A handler returns the answer. If the answer comes later, it returns a function that gets the call. */
type CallHandlers = {
  readonly [K in WriterCall]: (
    ...parameters: Parameters<WriterCalls[K]>
  ) => ReturnType<WriterCalls[K]> extends Promise<unknown> ? (call: Call) => void : ReturnType<WriterCalls[K]>;
};

/**
 * The writer of one database, on a thread that it may share with others. It owns the log and the only writing SQLite connection, runs the
 * role of the database, and communicates with the node and with clients through ports.
 */
export class WriterCore {
  readonly #services: WriterServices;
  readonly #host: WriterPort;
  readonly #schedule: (work: () => void) => void;
  #log: TransactionLog | undefined;
  #role: PrimaryRole | ReplicaRole | undefined;
  #scheduled = false;
  /** Whether `#work` must run right after the current messages. */
  #isUrgent = false;
  /** True during `#work`, which ends with a flush, so answers made there need not schedule another round. */
  #working = false;
  readonly #outbox: WriterOutbox;
  readonly #direct: DirectReplicas;
  /** From the node, and from other threads that write to this database. */
  readonly #ports = new Set<WriterPort>();
  /** Requests of the inbound streams on this thread that wait for the end of the present event. */
  #ownRequests: (readonly [WriterRequest, Call])[] = [];
  readonly #feeds: WriterFeeds;
  /** The last transaction for whose acknowledgements this thread has blocked. */
  #awaitedTxId: number | undefined;
  #stopped = false;
  #keptWal: Disposable | undefined;
  readonly #idle: Schedule;
  readonly #handover: Handover;
  readonly #retention: LogRetention;
  readonly #floor: DiskFloor;
  readonly #freeze: FileFreeze;
  readonly #checkpoints: WalCheckpoints;
  readonly #storage: StorageWait;
  readonly #lock: WriterLock;
  readonly #calls: CallHandlers = {
    attach: (port) => {
      this.listen(portChannel(port));
      return this.#host.signals;
    },
    setRole: (settings) => this.#openContent(settings),
    setContent: ({ directory, content, role }) => this.#setContent(directory, content, role),
    initialize: (databaseId) => this.#initialize(databaseId),
    stream: (isOn) => {
      this.#outbox.streaming = isOn;
    },
    bytesAt: (txId) => this.#log?.recordBytesAt(txId) ?? 0,
    promise: (term) => this.#promise(term),
    hold: (neededFrom, earlier) => this.#retention.hold(neededFrom, earlier),
    awaitMarker: (marker) => this.#services.markers.await(marker),
    releaseMarker: (marker) => this.#services.markers.release(marker),
    freeze: () => (call) => this.#freeze.freeze(call),
    thaw: () => this.#freeze.thaw(),
    checkpoint: () => this.#checkpoints.run(),
    resumeCheckpoints: () => this.#checkpoints.resume(),
    openFeed: (request) => (call) => this.#feeds.open(request, call),
    closeFeed: (feed) => this.#feeds.close(feed),
    close: () => (call) => this.#close(call),

    setAcks: (acks) => {
      // The new settings may count other replicas, so acknowledgements on the existing direct connections must no longer count.
      this.#direct.close();
      this.#requireRole(PrimaryRole).configureAcks(acks);
      this.#handover.acks = acks;
    },
    acksChanged: (update) => (this.#role instanceof PrimaryRole ? this.#role.acksChanged(update) : undefined),
    import: (spec) => (call) => this.#requireRole(PrimaryRole).importFrom(spec, call),
    writeMarker: (marker) => (call) => this.#requireRole(PrimaryRole).writeMarker(marker, call),
    offerDirect: (request) => (call) => {
      this.#requireRole(PrimaryRole);
      this.#direct.offer(request).then(
        (invitation) => call.succeed(invitation),
        (error: unknown) => call.fail(asQuorateError(error)),
      );
    },
    pauseWrites: (limits) => (call) => this.#requireRole(PrimaryRole).pauseWrites(limits, call),
    repairPrimary: (request) => this.#repairPrimary(request),
    resumeWrites: () => this.#requireRole(PrimaryRole).resumeWrites(),
    merge: (request) => (call) => this.#requireRole(PrimaryRole).merging.merge(request, call),
    take: (hub) => (call) => this.#requireRole(PrimaryRole).merging.take(hub, call),
    endMerging: () => (call) => this.#requireRole(PrimaryRole).merging.end(call),
    noteHubKey: (key, mayCommit) => (call) => this.#requireRole(PrimaryRole).merging.noteHubKey(key, mayCommit, call),

    append: (request) => (call) => this.#append(request, call),
    commitTo: (position) => this.#requireRole(ReplicaRole).commitTo(position),
    truncate: ({ txId, term }) => this.#requireRole(ReplicaRole).truncate(txId, term),
    ends: () => this.#requireRole(ReplicaRole).ends(),
    rejoin: (request) => this.#requireRole(ReplicaRole).rejoin(request),
    saveRecords: ({ commonTxId }) => this.#requireRole(ReplicaRole).saveRecords(commonTxId),
    repair: (request) => this.#requireRole(ReplicaRole).repair(request),
    setRepairPhase: (phase) => this.#requireRole(ReplicaRole).setRepairPhase(phase),
    showAll: () => (call) => this.#requireRole(ReplicaRole).showAll(call),
  };

  /** For the inbound streams on this thread, which need no messages. */
  readonly #ownClient: SinkClient = {
    call: (name, ...parameters) =>
      new Promise((succeed, fail) => {
        this.#enqueueOwnRequest(['call', noReply, name, ...parameters], { succeed: succeed as Call['succeed'], fail });
      }),
    send: (name, ...parameters) => {
      this.#enqueueOwnRequest(['call', noReply, name, ...parameters], { succeed: () => {}, fail: () => {} });
    },
  };

  /** @param schedule runs a function after the messages that have already arrived */
  constructor(
    runtime: Runtime,
    start: WriterStart,
    host: WriterPort,
    schedule: (work: () => void) => void,
    { feedRunner }: { feedRunner?: FeedRunner | undefined } = {},
  ) {
    this.#host = host;
    this.#schedule = schedule;
    this.#handover = new Handover(start, host);
    const { clock, files, logger } = runtime;
    const { limits } = start;
    const positions = new SharedPositions(start.positions);
    this.#lock = new WriterLock(positions, start.lockSequence, () => this.#prepareHandover(), host.onLock);
    const timers = this.#lock.guardTimers(runtime.timers);
    this.#idle = new Schedule(timers);
    this.#direct = this.#directReplicas({ ...runtime, timers }, positions);
    this.#outbox = new WriterOutbox({
      host,
      positions,
      timers,
      streamLimitBytes: limits.tailCacheBytes,
      sendDirectly: (...records) => this.#direct.send(...records),
    });
    this.#floor = new DiskFloor({
      files,
      clock,
      directory: () => this.#handover.directory,
      minFreeBytes: limits.minFreeBytes,
      onFull: () => this.#wake(),
    });
    this.#retention = new LogRetention({
      database: start.name,
      clock,
      logger,
      limits,
      neededFrom: start.neededFrom,
      isDiskShort: () => this.#floor.isNear,
      onConsumers: (consumers) => this.#emit(['consumers', consumers]),
    });
    const sink = new DatabaseSink({
      client: () => this.#ownClient,
      positions,
      databaseId: () => this.#log?.databaseId,
      hasMoved: () => this.#lock.hasMoved,
    });
    this.#feeds = new WriterFeeds(sink, feedRunner, (feed, event) => this.#emit(['feed', { feed, event }]));
    this.#services = {
      runtime: { ...runtime, timers },
      start,
      file: () => sqlitePath(this.#handover.directory),
      positions,
      hybridClock: new HybridClock(clock),
      markers: new MarkerWatch({
        timers,
        onReached: (marker, txId) => this.#outbox.emit(['at-marker', { marker, txId }]),
        onReleased: () => this.#wake(),
      }),
      outbox: this.#outbox,
      direct: this.#direct,
      floor: this.#floor,
      earlierReplicas: () => this.#retention.earlierReplicas,
      wake: () => this.#wake(),
      beforeClose: () => this.#checkpoints.end(),
      onDurable: () => this.#flushOrDefer(),
      onFailure: (failure) => this.#reportFailure(failure),
      onResolverFailure: (failure) => this.#emit(['resolver-failure', this.#describe(failure)]),
    };
    this.#storage = new StorageWait(this.#services);
    this.#checkpoints = new WalCheckpoints(this.#services, () => this.#role);
    this.#freeze = new FileFreeze(this.#services, this.#checkpoints);
  }

  #directReplicas(runtime: Runtime, positions: SharedPositions): DirectReplicas {
    return new DirectReplicas({
      runtime,
      positions,
      openPort: this.#host.openPort,
      onAcknowledged: () => this.#acknowledged(),
      onLinkLost: () => this.#lock.run(() => this.#outbox.fallBackToNode()),
    });
  }

  /** Opens log and SQLite and recovers. @throws QuorateError LOG_CORRUPT, DATABASE_CORRUPT, IO_ERROR, DISK_FULL */
  open(): void {
    this.#lock.run(() => {
      this.#openContent(this.#services.start.role);
      // The node needs the database id first, or no replica could follow the database.
      this.#outbox.flush();
    });
    this.listen(this.#host);
    this.#idle.every(idleRetentionMs, () => this.#wake());
  }

  /** Whether this writer is neither closed nor fenced. */
  get isHere(): boolean {
    return !this.#stopped && !this.#lock.hasMoved;
  }

  /** Whether it is a primary that has nothing to do until a client sends something. */
  get isAwaitingRequests(): boolean {
    return (
      !(this.#scheduled || this.#stopped) &&
      this.#role instanceof PrimaryRole &&
      this.#outbox.awaitingAcksTxId === undefined
    );
  }

  /** Handles the next requests of clients on other threads without waiting. Returns whether any had arrived. */
  pollRequests(): boolean {
    return [...this.#ports].some((port) => port !== this.#host && port.receive?.(0));
  }

  /** Whether the writer holds its lock, for example while a statement calls a function of the program. */
  get isBusy(): boolean {
    return this.#lock.isHeld;
  }

  /** Runs a statement of an open transaction for the program on this thread. Returns undefined if the writer has moved. */
  runHere(
    transaction: number,
    statement: Statement,
    functions: readonly ProgramFunction[],
  ): StatementResult | undefined {
    let result: StatementResult | undefined;
    this.#lock.run(() => {
      this.#floor.check();
      result = this.#requireRole(PrimaryRole).run(transaction, statement, true, functions);
    });
    return result;
  }

  /** Publishes what a successor needs, before the lock is released. Returns whether the writer may move to another thread. */
  #prepareHandover(): boolean {
    const isIdle = this.#services.markers.isIdle && this.#freeze.isIdle && this.#outbox.isEmpty;
    return !this.#stopped && isIdle && this.#role?.mayMove === true && this.#handover.offer(this.#log);
  }

  #openContent(role: RoleSettings): void {
    this.#handover.role = role;
    this.#storage.open(role, () => {
      const log = this.#log ?? openLog(this.#services, this.#handover.directory);
      if (log !== undefined) {
        this.#useLog(log);
      }
      this.#switchRole(role);
    });
  }

  /** Switches to the content in another folder. */
  #setContent(directory: string, content: number, role: RoleSettings): void {
    this.#releaseWal();
    this.#role?.close();
    this.#role = undefined;
    // After closing the role, whose connection would otherwise be the last one and write to the file.
    this.#freeze.close();
    this.#log?.close();
    this.#log = undefined;
    this.#handover.directory = directory;
    // Before the positions change: a reader that sees the new ones must read the new file.
    this.#services.positions.set('content', content);
    this.#openContent(role);
  }

  #enforceRetention(): void {
    const log = this.#log;
    const role = this.#role;
    if (log !== undefined && role !== undefined) {
      this.#retention.step(log, role, () => this.#checkpoints.run());
      publishLogState(this.#services.positions, log);
      if (this.#retention.hasOutdatedConsumers(log)) {
        this.#idle.within(retentionIntervalMs, () => this.#wake(), 'consumers');
      }
    }
  }

  #createLog(databaseId: Uint8Array): TransactionLog {
    return this.#useLog(createLog(this.#services, this.#handover.directory, databaseId));
  }

  #useLog(log: TransactionLog): TransactionLog {
    this.#log = log;
    this.#outbox.emit(['log-opened', log.databaseId]);
    return log;
  }

  #switchRole(settings: RoleSettings): void {
    this.#checkpoints.end();
    this.#direct.close();
    this.#keepWal();
    this.#role?.close(steppedDown());
    this.#role = undefined;
    this.#services.markers.clear();
    this.#feeds.setFailure(undefined);
    this.#outbox.expectNoAcks();
    this.#outbox.isPrimary = settings.role === 'primary';
    if (settings.role === 'primary') {
      const log = this.#log ?? this.#createLog(this.#services.runtime.random.bytes(16));
      this.#role = new PrimaryRole(this.#services, log, settings);
    } else {
      this.#role = new ReplicaRole(this.#services, this.#log, settings);
    }
  }

  /** Keeps SQLite's WAL across a change of the role, unless it may be torn, or the disk is nearly full and closing frees its space. */
  #keepWal(): void {
    if (this.#role !== undefined && this.#log !== undefined && !this.#floor.isNear && !this.#checkpoints.isWalTorn) {
      this.#keptWal ??= keepWal(this.#services.file());
      this.#idle.after(keptWalMs, () => this.#releaseWal(), 'wal');
    }
  }

  #releaseWal(): void {
    this.#keptWal?.[Symbol.dispose]();
    this.#keptWal = undefined;
  }

  /** Leaves the database without a role; `setRole` opens it again, which also restores its triggers. */
  #repairPrimary(request: RepairRequest): RepairReport {
    const { runtime, start, file } = this.#services;
    const role = this.#requireRole(PrimaryRole);
    this.#checkpoints.end();
    this.#direct.close();
    this.#releaseWal();
    role.close(steppedDown());
    this.#role = undefined;
    const directory = path.dirname(start.directory);
    return repairFile(file(), { files: runtime.files, clock: runtime.clock, directory, request });
  }

  /** Serves the requests that arrive at a port. */
  listen(port: WriterPort): void {
    this.#ports.add(port);
    port.onClose(() => this.#ports.delete(port));
    port.onMessage((message) =>
      this.#runConfined(() => {
        for (const request of message as WriterRequest[]) {
          this.#receive(request, port);
        }
        this.#afterRequests();
      }),
    );
  }

  /**
   * Handles an event under the lock, and ends this writer if that throws. Ports and sockets call the writer directly, so the error would
   * otherwise be swallowed there, or end the thread with all its databases.
   */
  #runConfined(action: () => void): void {
    try {
      this.#lock.run(action);
    } catch (error) {
      // An enclosing critical section must release the lock before the writer ends.
      if (this.#lock.isHeld || this.#host.endWriter === undefined) {
        throw error;
      }
      this.#host.endWriter(error);
    }
  }

  #receive(request: WriterRequest, port: WriterPort): void {
    this.#handle(request, {
      functions: port.functions?.(),
      succeed: (value) => this.#reply(port, [request[1], null, value]),
      fail: (error) => this.#reply(port, [request[1], error.serialize()]),
    });
  }

  /** Queues a request of an inbound stream on this thread. Requests from one event are handled together, like those in one message. */
  #enqueueOwnRequest(request: WriterRequest, call: Call): void {
    this.#ownRequests.push([request, call]);
    if (this.#ownRequests.length === 1) {
      queueMicrotask(() => {
        const requests = this.#ownRequests;
        this.#ownRequests = [];
        this.#runConfined(() => {
          for (const own of requests) {
            this.#handle(...own);
          }
          this.#afterRequests();
        });
      });
    }
  }

  /** Dispatches a request. An error that its handler throws becomes the answer, unless it is fatal. */
  #handle(request: WriterRequest, call: Call): void {
    try {
      if (request[0] !== 'call') {
        this.#accept(request, call);
        return;
      }
      const [, , name, ...parameters] = request;
      const handler = this.#calls[name] as (...parameters: readonly unknown[]) => unknown;
      const answer = handler(...parameters);
      if (typeof answer === 'function') {
        answer(call);
      } else {
        call.succeed(answer);
      }
    } catch (error) {
      rethrowIfFatal(error);
      call.fail(asQuorateError(error));
    }
  }

  /** Answers made outside of `#work`, for example by a timer, are sent in the next round of work. */
  #reply(port: WriterPort, reply: WriterReply): void {
    if (reply[0] !== noReply) {
      this.#outbox.reply(port, reply);
      this.#wakeToFlush();
    }
  }

  /** Works at once, instead of in the next tick, if clients of the upstream or the program on this thread are waiting. */
  #afterRequests(): void {
    if (this.#isUrgent || this.#host.isOfProgram === true) {
      this.#work();
    } else {
      this.#outbox.flushOrDefer();
    }
  }

  #accept(request: ClientRequest, call: Call): void {
    if (this.#role === undefined) {
      throw this.#storage.clientRefusal();
    }
    if (startsWrite(request)) {
      this.#floor.check();
    }
    this.#role.accept(request, call);
  }

  #append(request: AppendRequest, call: Call): void {
    this.#floor.check();
    this.#requireRole(ReplicaRole).append(request, call);
    if (request.awaited?.durable) {
      this.#isUrgent = true;
    } else {
      this.#wake();
    }
  }

  #requireRole<T extends PrimaryRole | ReplicaRole>(kind: abstract new (...parameters: never[]) => T): T {
    const role = this.#role;
    if (!(role instanceof kind)) {
      this.#storage.check();
      throw wrongRole(this.#services.start.name, (kind as unknown) === PrimaryRole ? 'primary' : 'replica');
    }
    return role;
  }

  /**
   * Fails all pending work of a primary of a lower term on this thread: when the answer is sent, nothing of such a term is
   * acknowledged any more. @throws QuorateError STALE_TERM when the log has records of a later term
   */
  #promise(term: number): WriterPosition {
    this.#storage.check();
    const position = promiseTerm(this.#services.positions, this.#log, term);
    if (this.#role instanceof ReplicaRole) {
      this.#role.promised();
    }
    this.#feeds.moved();
    return position;
  }

  #initialize(databaseId: Uint8Array): void {
    this.#storage.check();
    if (this.#log === undefined) {
      this.#requireRole(ReplicaRole).useLog(this.#createLog(databaseId));
    } else {
      requireSameDatabase(this.#log, databaseId);
    }
  }

  #close(call: Call): void {
    this.#checkpoints.end();
    this.#closeFiles({ isFenced: false });
    call.succeed(undefined);
    this.#outbox.close();
    this.#closePorts();
  }

  /** Closes the files without an answer: another thread may write them already. */
  discard(): void {
    if (!this.#stopped) {
      this.#services.positions.detach();
      this.#closeFiles({ isFenced: true });
      this.#closePorts();
    }
  }

  /** Clients on other threads notice the end of the writer by this. */
  #closePorts(): void {
    for (const port of this.#ports) {
      port.close();
    }
  }

  #closeFiles({ isFenced }: { readonly isFenced: boolean }): void {
    this.#stopped = true;
    this.#idle[Symbol.dispose]();
    this.#storage.end();
    this.#feeds.closeAll();
    this.#direct.close();
    this.#releaseWal();
    this.#freeze.close();
    this.#role?.close();
    this.#log?.close(isFenced);
  }

  #wake(): void {
    if (!this.#scheduled && !this.#stopped) {
      this.#scheduled = true;
      // It may be done earlier, with the requests of a program.
      this.#schedule(() => this.#scheduled && this.#lock.run(() => this.#work()));
    }
  }

  #work(): void {
    this.#scheduled = false;
    this.#isUrgent = false;
    if (this.#stopped) {
      return;
    }
    this.#working = true;
    this.#checkpoints.step();
    const more = this.#role?.work() ?? false;
    this.#outbox.flushClientReplies();
    this.#freeze.step();
    this.#working = false;
    this.#enforceRetention();
    this.#flushOrDefer();
    if (more) {
      this.#wake();
    }
    try {
      // Refused writes must not use up the space that is left.
      this.#floor.isReached || this.#log?.prepareNextSegment(preparationBytes);
    } catch {
      // The next write reports an error of the log; until then this thread must continue to answer.
    }
    this.#checkpoints.step();
    this.#awaitAcknowledgements();
  }

  /**
   * Blocks the thread for messages from the node while a batch waits for replicas. Nothing else can run meanwhile, and waking a blocked
   * thread is faster than waking its event loop. It blocks once per batch; slow replicas are awaited in the event loop.
   */
  #awaitAcknowledgements(): void {
    const txId = this.#outbox.awaitingAcksTxId;
    if (txId === undefined || txId === this.#awaitedTxId || this.#direct.awaits(txId)) {
      return;
    }
    this.#awaitedTxId = txId;
    const { clock } = this.#services.runtime;
    const endMs = clock.monotonicMs() + maxBlockedMs;
    let remainingMs = maxBlockedMs;
    while (remainingMs > 0 && this.#outbox.awaitingAcksTxId === txId && this.#host.receive?.(remainingMs)) {
      remainingMs = endMs - clock.monotonicMs();
    }
  }

  /** Continues when a replica has acknowledged records on this thread. */
  #acknowledged(): void {
    const role = this.#role;
    if (role instanceof PrimaryRole && this.#outbox.awaitingAcksTxId !== undefined) {
      this.#runConfined(() => {
        this.#working = true;
        role.acknowledged();
        this.#working = false;
        this.#flushOrDefer();
      });
    }
  }

  /** Notifies inbound streams of new positions, and lets the outbox send or defer its messages. */
  #flushOrDefer(): void {
    this.#feeds.moved();
    this.#outbox.flushOrDefer();
  }

  #wakeToFlush(): void {
    if (!this.#working) {
      this.#wake();
    }
  }

  #describe(failure: QuorateError | undefined): DatabaseFailure | undefined {
    return failure && failureOf(failure, this.#services.runtime.clock.nowMs());
  }

  #reportFailure(error: QuorateError | undefined): void {
    const failure = this.#describe(error);
    this.#feeds.setFailure(failure);
    this.#emit(['failure', failure]);
  }

  #emit(event: WriterEvent): void {
    this.#outbox.emit(event);
    this.#wakeToFlush();
  }
}
