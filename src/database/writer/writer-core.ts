import path from 'node:path';
import { asQuorateError, type QuorateError, rethrowIfFatal } from '../../errors/interface.ts';
import type { TransactionLog } from '../../log/interface.ts';
import { type Runtime, Schedule } from '../../runtime/interface.ts';
import { holdWalOpen, type ProgramFunction, type Statement, type StatementResult } from '../../sqlite/interface.ts';
import { LogRetention, retentionIntervalMs } from '../export/log-retention.ts';
import { FreeSpaceGuard, logBudgetError } from '../free-space-guard.ts';
import { promiseTerm, type WriterPosition } from '../leadership/terms.ts';
import { DirectReplicas } from '../primary/direct-replicas.ts';
import { PrimaryRole } from '../primary/primary-role.ts';
import { StorageWait } from '../primary/storage-wait.ts';
import { toDatabaseFailure } from '../primary/write-errors.ts';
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
import { WriterFile } from './writer-file.ts';
import { WriterLock } from './writer-lock.ts';
import {
  createLog,
  Handover,
  openLog,
  publishLogState,
  requireSameDatabase,
  syncDatabaseFolders,
} from './writer-log.ts';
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
import { type PendingCall, steppedDown, type WriterServices, wrongRole } from './writer-role.ts';

/** How much of the next log segment is prepared in one round of work, in bytes: small enough not to delay a commit. */
const segmentPreallocationBytes = 1024 * 1024;

/** How often the log of an idle database is checked for old segments, in milliseconds. */
const idleRetentionIntervalMs = 60_000;

/** How long the WAL is kept after a change of the role, in milliseconds. An election changes the role several times in a row. */
const keepWalMs = 2_000;

/** A handler returns the answer. If the answer comes later, it returns a function that gets the call. */
type CallHandlers = {
  readonly [K in WriterCall]: (
    ...parameters: Parameters<WriterCalls[K]>
  ) => ReturnType<WriterCalls[K]> extends Promise<unknown> ? (call: PendingCall) => void : ReturnType<WriterCalls[K]>;
};

/**
 * The writer of one database, on a thread that it may share with others. It owns the log and the only writing SQLite connection, runs the
 * role of the database (primary or replica), and communicates with the node and with clients through ports.
 *
 * It works only under its `WriterLock`. The node can fence an idle writer and start a successor on another thread, also on that of a
 * *program*, an application that embeds the node.
 */
export class WriterCore {
  readonly #services: WriterServices;
  /** The port to the node's thread. */
  readonly #nodePort: WriterPort;
  readonly #scheduleWork: (work: () => void) => void;
  #log: TransactionLog | undefined;
  #role: PrimaryRole | ReplicaRole | undefined;
  #isWorkScheduled = false;
  /** Whether `#work` must run right after the current messages. */
  #isUrgent = false;
  /** True during `#work`, which ends with a flush, so answers made there need not schedule another round. */
  #isWorking = false;
  readonly #outbox: WriterOutbox;
  readonly #directReplicas: DirectReplicas;
  /** The ports on which requests arrive: from the node, and from other threads that write to this database. */
  readonly #ports = new Set<WriterPort>();
  /** Requests of the inbound streams on this thread that wait for the end of the present event. */
  #feedRequests: (readonly [WriterRequest, PendingCall])[] = [];
  readonly #feeds: WriterFeeds;
  /** The last transaction for whose acknowledgements this thread has blocked. */
  #blockedForTxId: number | undefined;
  #isStopped = false;
  #hasReportedFailure = false;
  #keptWal: Disposable | undefined;
  readonly #backgroundTimers: Schedule;
  readonly #handover: Handover;
  readonly #retention: LogRetention;
  readonly #freeSpace: FreeSpaceGuard;
  readonly #fileFreeze: FileFreeze;
  readonly #checkpoints: WalCheckpoints;
  readonly #storageWait: StorageWait;
  readonly #lock: WriterLock;
  #file: WriterFile;
  /** The handlers of all requests that are not part of a client transaction. `WriterCalls` describes each. */
  readonly #callHandlers: CallHandlers = {
    attach: (port) => {
      this.listen(portChannel(port));
      return this.#nodePort.signals;
    },
    setRole: (settings) => {
      this.#services.positions.set('isFileReleased', 0);
      this.#openContent(settings);
    },
    setContent: ({ directory, content, role }) => this.#setContent(directory, content, role),
    initialize: (databaseId) => this.#initialize(databaseId),
    streamRecords: (isOn) => {
      this.#outbox.nodeWantsRecords = isOn;
    },
    bytesAt: (txId) => this.#log?.recordBytesAt(txId) ?? 0,
    promise: (term) => this.#promiseTerm(term),
    // Keeps the log that known replicas still need.
    retainLog: (neededFrom, earlierVersionReplicas) =>
      this.#retention.setReplicaNeeds(neededFrom, earlierVersionReplicas),
    shortenLog: () => {
      this.#retention.makeDue();
      this.#requestWork();
    },
    awaitMarker: (marker) => this.#services.markers.watchFor(marker),
    releaseMarker: (marker) => this.#services.markers.release(marker),
    // A frozen SQLite file stays unchanged, with new commits in the WAL, so that it can be sent as a snapshot.
    freeze: () => (call) => this.#fileFreeze.freeze(call),
    thaw: () => this.#fileFreeze.thaw(),
    checkpoint: () => this.#checkpoints.checkpoint(),
    checkpointForClient: (mode) => this.#checkpoints.checkpointForClient(mode),
    checkFile: () => this.#file.guard?.check(),
    releaseFile: (options) => (this.#fileFreeze.isIdle ? this.#file.release(this.#role, options) : 'busy'),
    resumeCheckpoints: () => this.#checkpoints.resume(),
    openFeed: (request) => (call) => this.#feeds.open(request, call),
    closeFeed: (feed) => this.#feeds.close(feed),
    close: () => (call) => this.#close(call),

    setAcks: (acks) => {
      // The new settings may count other replicas, so acknowledgements on the existing direct connections must no longer count.
      this.#directReplicas.close();
      this.#requireRole(PrimaryRole).configureAcks(acks);
      this.#handover.acks = acks;
    },
    acksChanged: (update) => (this.#role instanceof PrimaryRole ? this.#role.acksChanged(update) : undefined),
    withdraw: (request) => (this.#role instanceof PrimaryRole ? this.#role.withdraw(request) : undefined),
    import: (spec) => (call) => this.#requireRole(PrimaryRole).importFrom(spec, call),
    writeMarker: (marker) => (call) => this.#requireRole(PrimaryRole).writeMarker(marker, call),
    // Opens a port at which a replica connects to this thread directly, bypassing the node's thread.
    offerDirect: (request) => (call) => {
      this.#requireRole(PrimaryRole);
      this.#directReplicas.inviteReplica(request).then(
        (invitation) => call.succeed(invitation),
        (error: unknown) => call.fail(asQuorateError(error)),
      );
    },
    pauseWrites: (limits) => (call) => this.#requireRole(PrimaryRole).pauseWrites(limits, call),
    repairPrimary: (request) => this.#repairPrimary(request),
    resumeWrites: () => this.#requireRole(PrimaryRole).resumeWrites(),
    // Multi-primary replication: a hub merges the transactions of its members, and a member applies the hub's rows.
    merge: (request) => (call) => {
      this.#requireLogBudget();
      this.#requireRole(PrimaryRole).merging.merge(request, call);
    },
    pullChanges: (hub) => (call) => this.#requireRole(PrimaryRole).merging.pullChanges(hub, call),
    endMerging: () => (call) => this.#requireRole(PrimaryRole).merging.endMultiPrimary(call),
    markForwardedKey: (key, options) => (call) =>
      this.#requireRole(PrimaryRole).merging.markForwardedKey(key, options, call),

    append: (request) => (call) => this.#append(request, call),
    commitTo: (position) => this.#requireRole(ReplicaRole).commitTo(position),
    truncate: ({ txId, term }) => this.#requireRole(ReplicaRole).truncate(txId, term),
    logEnds: () => this.#requireRole(ReplicaRole).logEnds(),
    rejoin: (request) => this.#requireRole(ReplicaRole).rejoin(request),
    saveRecords: ({ commonTxId }) => this.#requireRole(ReplicaRole).saveRecords(commonTxId),
    repair: (request) => this.#requireRole(ReplicaRole).repair(request),
    setRepairPhase: (phase) => this.#requireRole(ReplicaRole).setRepairPhase(phase),
    // A replica that is refreshed on a schedule applies all committed records at once.
    applyCommitted: () => (call) => this.#requireRole(ReplicaRole).applyCommitted(call),
  };

  /** The client through which feeds on this thread call the writer, without messages. */
  readonly #feedClient: SinkClient = {
    call: (name, ...parameters) =>
      new Promise((succeed, fail) => {
        this.#enqueueFeedRequest(['call', noReply, name, ...parameters], {
          succeed: succeed as PendingCall['succeed'],
          fail,
        });
      }),
    send: (name, ...parameters) => {
      this.#enqueueFeedRequest(['call', noReply, name, ...parameters], { succeed: () => {}, fail: () => {} });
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
    this.#nodePort = host;
    this.#scheduleWork = schedule;
    this.#handover = new Handover(start, host);
    const { clock, files } = runtime;
    const positions = new SharedPositions(start.positions);
    this.#lock = new WriterLock(positions, start.lockSequence, () => this.#prepareHandover(), host.onLock);
    const timers = this.#lock.guardTimers(runtime.timers);
    this.#backgroundTimers = new Schedule(timers);
    this.#directReplicas = this.#createDirectReplicas({ ...runtime, timers }, positions);
    this.#outbox = new WriterOutbox({
      host,
      positions,
      timers,
      streamLimitBytes: start.limits.tailCacheBytes,
      sendDirectly: (...records) => this.#directReplicas.send(...records),
    });
    this.#freeSpace = new FreeSpaceGuard({
      files,
      clock,
      directory: () => this.#handover.directory,
      minFreeBytes: start.limits.minFreeBytes,
      onFull: () => this.#requestWork(),
    });
    this.#retention = this.#createRetention(runtime, start, positions);
    const sink = new DatabaseSink({
      client: () => this.#feedClient,
      positions,
      databaseId: () => this.#log?.databaseId,
      isWriterFenced: () => this.#lock.isFenced,
    });
    this.#feeds = new WriterFeeds(sink, feedRunner, (feed, event) => this.#emit(['feed', { feed, event }]));
    this.#services = {
      runtime: { ...runtime, timers },
      start,
      file: () => this.#file.path,
      fileGuard: () => this.#file.guard,
      provisionalMark: () => this.#file.provisionalMark,
      positions,
      hybridClock: new HybridClock(clock),
      markers: new MarkerWatch({
        timers,
        onReached: (marker, txId) => this.#outbox.emit(['at-marker', { marker, txId }]),
        onReleased: () => this.#requestWork(),
      }),
      outbox: this.#outbox,
      directReplicas: this.#directReplicas,
      freeSpace: this.#freeSpace,
      earlierVersionReplicas: () => this.#retention.earlierVersionReplicas,
      wake: () => this.#requestWork(),
      checkpoint: (mode) => this.#checkpoints.checkpointForClient(mode),
      beforeClose: () => this.#checkpoints.checkpointIfTorn(),
      onDurable: () => this.#flushOrDefer(),
      onFailure: (failure) => this.#reportFailure(failure),
      onResolverFailure: (failure) => this.#emit(['resolver-failure', this.#toFailure(failure)]),
    };
    this.#storageWait = new StorageWait(this.#services);
    this.#checkpoints = new WalCheckpoints(this.#services, () => this.#role);
    this.#fileFreeze = new FileFreeze(this.#services, this.#checkpoints);
    this.#file = this.#locateFile();
  }

  #locateFile(): WriterFile {
    return new WriterFile({
      services: this.#services,
      contentDirectory: this.#handover.directory,
      checkpoints: this.#checkpoints,
      log: () => this.#log,
    });
  }

  #createRetention({ clock, logger }: Runtime, start: WriterStart, positions: SharedPositions): LogRetention {
    return new LogRetention({
      database: start.name,
      clock,
      logger,
      limits: start.limits,
      neededFrom: start.neededFrom,
      positions,
      isDiskShort: () => this.#freeSpace.isNearMinimum,
      onConsumers: (consumers) => this.#emit(['consumers', consumers]),
    });
  }

  #createDirectReplicas(runtime: Runtime, positions: SharedPositions): DirectReplicas {
    return new DirectReplicas({
      runtime,
      positions,
      openPort: this.#nodePort.openPort,
      onAcknowledged: () => this.#onDirectAck(),
      onLinkLost: () => this.#lock.run(() => this.#outbox.fallBackToNode()),
    });
  }

  /** Opens log and SQLite and recovers. @throws QuorateError LOG_CORRUPT, DATABASE_CORRUPT, IO_ERROR, DISK_FULL */
  open(): void {
    this.#lock.run(() => {
      syncDatabaseFolders(this.#services);
      this.#openContent(this.#services.start.role);
      // The node needs the database id first, or no replica could follow the database.
      this.#outbox.flush();
    });
    this.listen(this.#nodePort);
    this.#backgroundTimers.every(idleRetentionIntervalMs, () => this.#requestWork());
  }

  /** Whether this writer is neither closed nor fenced. */
  get isActive(): boolean {
    return !this.#isStopped && !this.#lock.isFenced;
  }

  /** Whether this is a primary that has nothing to do until a client sends something. */
  get isAwaitingRequests(): boolean {
    return (
      !(this.#isWorkScheduled || this.#isStopped) &&
      this.#role instanceof PrimaryRole &&
      this.#outbox.awaitingAcksTxId === undefined
    );
  }

  /** Handles the next requests of clients on other threads without waiting. Returns whether any had arrived. */
  pollRequests(): boolean {
    return [...this.#ports].some((port) => port !== this.#nodePort && port.receive?.(0));
  }

  /** Whether the writer holds its lock, for example while a statement calls a function of the program. */
  get isBusy(): boolean {
    return this.#lock.isHeld;
  }

  /** Runs a statement of an open transaction for the program on this thread. Returns undefined if the writer has moved. */
  runOnThisThread(
    transaction: number,
    statement: Statement,
    functions: readonly ProgramFunction[],
  ): StatementResult | undefined {
    let result: StatementResult | undefined;
    this.#lock.run(() => {
      this.#freeSpace.requireSpace();
      result = this.#requireRole(PrimaryRole).runStatement(transaction, statement, { bigint: true, functions });
    });
    return result;
  }

  /** Publishes what a successor needs, before the lock is released. Returns whether the writer may move to another thread. */
  #prepareHandover(): boolean {
    const isIdle = this.#services.markers.isIdle && this.#fileFreeze.isIdle && this.#outbox.isEmpty;
    return !this.#isStopped && isIdle && this.#role?.mayMove === true && this.#handover.publishState(this.#log);
  }

  /** Whether this is a primary whose lease, if it needs one, is valid. */
  get isLeading(): boolean {
    return this.#role instanceof PrimaryRole && this.#role.hasLease;
  }

  #openContent(role: RoleSettings): void {
    this.#handover.role = role;
    if (this.#hasReportedFailure) {
      // The node forgets a failure when it asks for a new role, but a report may have crossed that request.
      this.#reportFailure(undefined);
    }
    this.#storageWait.openOrRetry(role, () => {
      const log = this.#log ?? openLog(this.#services, this.#handover.directory);
      if (log !== undefined) {
        this.#useLog(log);
      }
      this.#switchRole(role);
    });
  }

  /** Switches to the SQLite file and log in another folder, as after a snapshot was installed. */
  #setContent(directory: string, content: number, role: RoleSettings): void {
    this.#releaseWal();
    this.#role?.close();
    this.#role = undefined;
    // After closing the role, whose connection would otherwise be the last one and write to the file.
    this.#fileFreeze.close();
    this.#log?.close();
    this.#log = undefined;
    this.#file.guard?.close();
    this.#handover.directory = directory;
    this.#file = this.#locateFile();
    if (this.#file.provisionalMark.exists) {
      // The commit position may belong to another history, and says nothing about a provisional snapshot.
      this.#services.positions.set('commit', 0);
    }
    // Before the positions change: a reader that sees the new ones must read the new file.
    this.#services.positions.set('content', content);
    this.#openContent(role);
  }

  #enforceRetention(): void {
    const log = this.#log;
    const role = this.#role;
    if (log !== undefined && role !== undefined) {
      // Provisional records must stay in the log, because they may have to be saved and undone.
      const checkpoint = () => Math.min(this.#checkpoints.checkpoint() ?? 0, this.#services.positions.visibleTxId);
      this.#retention.runIfDue(log, role, checkpoint);
      publishLogState(this.#services.positions, log);
      log.maxSegmentBytes = this.#services.positions.get('maxSegmentBytes') || Number.POSITIVE_INFINITY;
      if (this.#retention.hasOutdatedConsumers(log)) {
        // Sets the timer named 'consumers' unless it is pending, so that the positions of change stream consumers are read again soon.
        this.#backgroundTimers.within(retentionIntervalMs, () => this.#requestWork(), 'consumers');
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

  /** Replaces the role. Closing SQLite may checkpoint, so a *torn* WAL, one whose fsync may have failed, is repaired first. */
  #switchRole(settings: RoleSettings): void {
    this.#checkpoints.checkpointIfTorn();
    this.#directReplicas.close();
    this.#keepWal();
    this.#role?.close(steppedDown());
    this.#role = undefined;
    this.#services.markers.clear();
    this.#feeds.setFailure(undefined);
    this.#outbox.expectNoAcks();
    this.#outbox.isPrimary = settings.role === 'primary';
    this.#file.open(settings);
    if (settings.role === 'primary') {
      const log = this.#log ?? this.#createLog(this.#services.runtime.random.bytes(16));
      this.#role = new PrimaryRole(this.#services, log, settings);
    } else {
      this.#role = new ReplicaRole(this.#services, this.#log, settings);
    }
  }

  /** Keeps SQLite's WAL across a change of the role, unless it may be torn, or the disk is nearly full and closing frees its space. */
  #keepWal(): void {
    if (
      this.#role !== undefined &&
      this.#file.guard === undefined &&
      this.#log !== undefined &&
      !this.#freeSpace.isNearMinimum &&
      !this.#checkpoints.isWalTorn
    ) {
      this.#keptWal ??= holdWalOpen(this.#services.file());
      this.#backgroundTimers.after(keepWalMs, () => this.#releaseWal(), 'wal');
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
    this.#file.guard?.open();
    this.#checkpoints.checkpointIfTorn();
    this.#directReplicas.close();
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
      this.#runOrEndWriter(() => {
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
  #runOrEndWriter(action: () => void): void {
    try {
      this.#lock.run(action);
    } catch (error) {
      // An enclosing critical section must release the lock before the writer ends.
      if (this.#lock.isHeld || this.#nodePort.endWriter === undefined) {
        throw error;
      }
      this.#nodePort.endWriter(error);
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
  #enqueueFeedRequest(request: WriterRequest, call: PendingCall): void {
    this.#feedRequests.push([request, call]);
    if (this.#feedRequests.length === 1) {
      queueMicrotask(() => {
        const requests = this.#feedRequests;
        this.#feedRequests = [];
        this.#runOrEndWriter(() => {
          for (const [request, call] of requests) {
            this.#handle(request, call);
          }
          this.#afterRequests();
        });
      });
    }
  }

  /** Dispatches a request. An error that its handler throws becomes the answer, unless it is fatal. */
  #handle(request: WriterRequest, call: PendingCall): void {
    try {
      if (request[0] !== 'call') {
        this.#acceptClientRequest(request, call);
        return;
      }
      const [, , name, ...parameters] = request;
      const handler = this.#callHandlers[name] as (...parameters: readonly unknown[]) => unknown;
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
      this.#requestFlush();
    }
  }

  /** Works at once, instead of in the next tick, if clients of the upstream or the program on this thread are waiting. */
  #afterRequests(): void {
    if (this.#isUrgent || this.#nodePort.isOfProgram === true) {
      this.#work();
    } else if (!this.#beginNextTransaction()) {
      this.#outbox.flushOrDefer();
    }
  }

  /**
   * Begins an interactive transaction whose turn it is. Its client then gets the answer in the same message as the client of the commit
   * before it, which saves a wake-up of each thread on the way. Returns whether there was one.
   */
  #beginNextTransaction(): boolean {
    const isDue = !this.#isWorking && this.#role instanceof PrimaryRole && this.#role.beginsTransactionNext;
    if (isDue) {
      this.#work();
    }
    return isDue;
  }

  #acceptClientRequest(request: ClientRequest, call: PendingCall): void {
    if (this.#role === undefined) {
      throw this.#storageWait.clientWriteError();
    }
    if (startsWrite(request)) {
      this.#freeSpace.requireSpace();
      this.#requireLogBudget();
    }
    this.#role.accept(request, call);
  }

  /** A replica refuses nothing, because it may need further records to apply, and then drop, those that it has. */
  #requireLogBudget(): void {
    const { positions, start } = this.#services;
    if (positions.get('isOverLogBudget') === 1 && this.#role instanceof PrimaryRole) {
      throw logBudgetError(start.name);
    }
  }

  #append(request: AppendRequest, call: PendingCall): void {
    this.#freeSpace.requireSpace();
    this.#requireRole(ReplicaRole).append(request, call);
    if (request.awaited?.durable) {
      this.#isUrgent = true;
    } else {
      this.#requestWork();
    }
  }

  #requireRole<T extends PrimaryRole | ReplicaRole>(kind: abstract new (...parameters: never[]) => T): T {
    const role = this.#role;
    if (!(role instanceof kind)) {
      this.#storageWait.throwIfNotOpen();
      throw wrongRole(this.#services.start.name, (kind as unknown) === PrimaryRole ? 'primary' : 'replica');
    }
    return role;
  }

  /**
   * Fails all pending work of a primary of a lower term on this thread: when the answer is sent, nothing of such a term is
   * acknowledged any more. @throws QuorateError STALE_TERM when the log has records of a later term
   */
  #promiseTerm(term: number): WriterPosition {
    this.#storageWait.throwIfNotOpen();
    const position = promiseTerm(this.#services.positions, this.#log, term);
    if (this.#role instanceof ReplicaRole) {
      this.#role.promised();
    }
    this.#feeds.notifyProgress();
    return position;
  }

  #initialize(databaseId: Uint8Array): void {
    this.#storageWait.throwIfNotOpen();
    if (this.#log === undefined) {
      this.#requireRole(ReplicaRole).useLog(this.#createLog(databaseId));
    } else {
      requireSameDatabase(this.#log, databaseId);
    }
  }

  #close(call: PendingCall): void {
    this.#checkpoints.checkpointIfTorn();
    if (this.#log !== undefined && this.#role !== undefined) {
      this.#retention.publishFinalNeeds(this.#log, this.#role);
    }
    this.#closeFiles({ isFenced: false });
    call.succeed(undefined);
    this.#outbox.close();
    this.#closePorts();
  }

  /** Closes the files of a fenced or crashed writer without an answer. Another thread may already be writing them. */
  discard(): void {
    if (!this.#isStopped) {
      this.#services.positions.detach();
      this.#closeFiles({ isFenced: true });
      this.#closePorts();
    }
  }

  /** Closes all ports, which tells clients on other threads that the writer has ended. */
  #closePorts(): void {
    for (const port of this.#ports) {
      port.close();
    }
  }

  #closeFiles({ isFenced }: { readonly isFenced: boolean }): void {
    this.#isStopped = true;
    this.#backgroundTimers[Symbol.dispose]();
    this.#storageWait.stopRetrying();
    this.#feeds.closeAll();
    this.#directReplicas.close();
    this.#releaseWal();
    this.#fileFreeze.close();
    if (isFenced) {
      this.#file.abandon(this.#role);
      this.#log?.close({ isFenced });
    } else {
      this.#file.close(this.#role);
      this.#log?.closeCleanly();
    }
  }

  #requestWork(): void {
    if (!this.#isWorkScheduled && !this.#isStopped) {
      this.#isWorkScheduled = true;
      // The work may have been done by then, because the requests of a program trigger it at once.
      this.#scheduleWork(() => this.#isWorkScheduled && this.#lock.run(() => this.#work()));
    }
  }

  #work(): void {
    this.#isWorkScheduled = false;
    this.#isUrgent = false;
    if (this.#isStopped) {
      return;
    }
    this.#isWorking = true;
    this.#checkpoints.checkpointIfDue();
    if (this.#retention.awaitsIdleConnection) {
      // While clients keep a primary busy, each round ends with an open transaction that waits for acknowledgements.
      this.#enforceRetention();
    }
    const hasMoreWork = this.#role?.work() ?? false;
    this.#outbox.flushClientReplies();
    if (this.#role instanceof ReplicaRole || (this.#role !== undefined && !this.#services.start.limits.outputGate)) {
      this.#file.provisionalMark.removeIfCommitted();
    }
    this.#fileFreeze.attemptPendingFreeze();
    this.#isWorking = false;
    this.#enforceRetention();
    this.#flushOrDefer();
    if (hasMoreWork) {
      this.#requestWork();
    }
    try {
      // Refused writes must not use up the space that is left.
      if (!this.#freeSpace.isBelowMinimum) {
        this.#log?.prepareNextSegment(segmentPreallocationBytes);
      }
    } catch {
      // The next write reports an error of the log; until then this thread must continue to answer.
    }
    this.#checkpoints.checkpointIfDue();
    this.#blockForAcks();
  }

  /**
   * Blocks the thread for messages from the node while a batch waits for replicas. Nothing else can run meanwhile, and waking a blocked
   * thread is faster than waking its event loop. It blocks once per batch; slow replicas are awaited in the event loop.
   */
  #blockForAcks(): void {
    const txId = this.#outbox.awaitingAcksTxId;
    const isFree = txId === undefined || this.#services.positions.hasProvisional;
    if (isFree || txId === this.#blockedForTxId || this.#directReplicas.expectsAckFor(txId)) {
      return;
    }
    this.#blockedForTxId = txId;
    const { clock } = this.#services.runtime;
    const endMs = clock.monotonicMs() + maxBlockedMs;
    let remainingMs = maxBlockedMs;
    while (remainingMs > 0 && this.#outbox.awaitingAcksTxId === txId && this.#nodePort.receive?.(remainingMs)) {
      remainingMs = endMs - clock.monotonicMs();
    }
  }

  /** Continues when a replica has acknowledged records on this thread. */
  #onDirectAck(): void {
    const role = this.#role;
    if (role instanceof PrimaryRole && this.#outbox.awaitingAcksTxId !== undefined) {
      this.#runOrEndWriter(() => {
        this.#isWorking = true;
        role.commitAcknowledged();
        this.#isWorking = false;
        if (!this.#beginNextTransaction()) {
          this.#flushOrDefer();
        }
      });
    }
  }

  /** Notifies inbound streams of new positions, and lets the outbox send or defer its messages. */
  #flushOrDefer(): void {
    this.#feeds.notifyProgress();
    this.#outbox.flushOrDefer();
  }

  #requestFlush(): void {
    if (!this.#isWorking) {
      this.#requestWork();
    }
  }

  #toFailure(failure: QuorateError | undefined): DatabaseFailure | undefined {
    return failure && toDatabaseFailure(failure, this.#services.runtime.clock.nowMs());
  }

  #reportFailure(error: QuorateError | undefined): void {
    const failure = this.#toFailure(error);
    this.#hasReportedFailure = failure !== undefined;
    this.#feeds.setFailure(failure);
    this.#emit(['failure', failure]);
  }

  #emit(event: WriterEvent): void {
    this.#outbox.emit(event);
    this.#requestFlush();
  }
}
