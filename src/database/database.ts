import path from 'node:path';
import { MessageChannel } from 'node:worker_threads';
import { QuorateError } from '../errors/interface.ts';
import type { ReplicaCapabilities, Statement } from '../sqlite/interface.ts';
import { tracing } from '../tracing/interface.ts';
import { FileControl } from './application-file/file-control.ts';
import { prepareFile } from './application-file/file-opening.ts';
import { hasApplicationFile } from './application-file/file-placement.ts';
import type { DatabaseContext, LoanTerms, StartedWriter } from './database-context.ts';
import { DatabaseFiles, databaseExists, makeDatabase, readSettings, settingsAtOpening } from './database-files.ts';
import { type DatabaseComponents, DatabaseGauges } from './database-gauges.ts';
import { LogControl } from './export/log-control.ts';
import { ReplicaHolds } from './export/replica-holds.ts';
import { DatabaseSource } from './export/replication-source.ts';
import { runMaintenanceOn } from './file-work.ts';
import { Leadership, type UpdateOptions } from './leadership/leadership.ts';
import { Lease } from './leadership/terms.ts';
import { DatabaseMerging } from './merge/merging.ts';
import { OutputGate } from './output-gate/output-gate.ts';
import { AckRelay, type AckReport } from './primary/ack-relay.ts';
import { longWorkMs, type TransactionProgress } from './primary/long-work.ts';
import { AppliedWaiters, lookUpTransactionOutcome, type TransactionOutcome } from './replica/applied-waiters.ts';
import { DatabaseSink, Feeds } from './replica/feed.ts';
import { isUnappliableRecord } from './replica/repair.ts';
import { FileSnapshotInbox, SnapshotInstaller } from './snapshots/snapshot-inbox.ts';
import { SnapshotStore } from './snapshots/snapshot-store.ts';
import type { SnapshotHeader, SnapshotInbox } from './snapshots/types.ts';
import type {
  DatabaseFailure,
  DatabasePositions,
  DatabaseSettings,
  Position,
  RejoinReport,
  RejoinRequest,
  RepairPhase,
  RepairPoint,
  RepairReport,
  RepairRequest,
  ReplicationSink,
  ReplicationSource,
  UploadAcks,
  Writer,
} from './types.ts';
import { DifferenceReports } from './verify/difference-reports.ts';
import { Verifications } from './verify/verifications.ts';
import type { DataThreadStart } from './writer/data-thread-messages.ts';
import { DataThreads } from './writer/data-threads.ts';
import { SharedPositions } from './writer/shared-positions.ts';
import type { WriterChannel } from './writer/thread-signals.ts';
import { WalLimit } from './writer/wal-checkpoints.ts';
import type { WriterClient } from './writer/writer-client.ts';
import type { WriterCall, WriterCalls, WriterEvent } from './writer/writer-messages.ts';
import { WriterWatchdog } from './writer/writer-watchdog.ts';

/** How long a repair of a primary waits for running writes, in milliseconds. */
const repairPauseMs = 10_000;

/**
 * One open database, as the node's thread sees it. It starts the writer, which runs all writes on another thread, and connects it to the
 * other components: the `source` of records for replicas, the `sink` for those from an upstream, snapshots, and leadership.
 */
export class Database implements AsyncDisposable {
  readonly #closed = Promise.withResolvers<void>();
  readonly #context: DatabaseContext;
  readonly #positions: SharedPositions;
  readonly #source: DatabaseSource;
  readonly #sink: DatabaseSink;
  /** The known replicas, for which the log is retained. */
  readonly #replicaHolds: ReplicaHolds;
  readonly #snapshots: SnapshotStore;
  /** Receives snapshots from the upstream. */
  readonly #snapshotInbox: FileSnapshotInbox;
  readonly #appliedWaiters: AppliedWaiters;
  readonly #walLimit: WalLimit;
  /** Comparisons with the same database on other nodes. */
  readonly verifications: Verifications;
  /** Reports that a copy of this database differs from the primary. */
  readonly differences: DifferenceReports;
  /** Whether this database may write, in which term, and until when. */
  readonly leadership: Leadership;
  readonly gauges: DatabaseGauges;
  readonly log: LogControl;
  /** Inbound streams that run on the writer's thread. */
  readonly feeds = new Feeds(() => this.#client);
  /** Whatever reads the file on this thread, or has it read, passes its result through this. */
  readonly gate: OutputGate;
  /** Multi-primary replication. */
  readonly merging = new DatabaseMerging(
    this,
    () => this.#client,
    () => this.#context.runtime.clock.monotonicMs(),
  );
  readonly #files: DatabaseFiles;
  /** Undefined until the writer has opened the database, and after it has closed it. */
  #writer: StartedWriter | undefined;
  /** Whether the writer accepts requests. */
  #isOpen = false;
  readonly #watchdog: WriterWatchdog;
  #failure: DatabaseFailure | undefined;
  #hasClosedCleanly = false;
  readonly #ackRelay = new AckRelay((update) => this.#send('acksChanged', update));
  readonly uploadAcks: UploadAcks = {
    awaitedTxId: () => this.#ackRelay.awaitedUploadTxId,
    confirm: (txId) => {
      if (txId !== this.#positions.get('uploaded')) {
        this.#positions.set('uploaded', txId);
        this.#ackRelay.onUploaded();
      }
    },
  };
  #firstTxId = 0;
  #logBytes = 0;
  #isDiscarded = false;
  #wasReset = false;

  /** Creates an empty database. @throws QuorateError DATABASE_EXISTS, IO_ERROR, DISK_FULL */
  static async create(context: DatabaseContext, settings: DatabaseSettings): Promise<Database> {
    makeDatabase(context, settings);
    return Database.open(context);
  }

  /** Opens and recovers a database. @throws QuorateError DATABASE_NOT_FOUND, LOG_CORRUPT, DATABASE_CORRUPT, IO_ERROR … */
  static async open(context: DatabaseContext): Promise<Database> {
    const isReset = hasApplicationFile(context) && (await prepareFile(context));
    const database = new Database(isReset ? { ...context, resumes: undefined } : context);
    if (isReset) {
      database.differences.clearOwnReport();
      database.#wasReset = true;
    }
    await database.#start();
    return database;
  }

  static exists(context: Pick<DatabaseContext, 'runtime' | 'directory'>): boolean {
    return databaseExists(context);
  }

  /** The settings of a database that need not be open. @throws QuorateError DATABASE_CORRUPT, IO_ERROR */
  static settingsOf({ runtime, directory }: Pick<DatabaseContext, 'runtime' | 'directory'>): DatabaseSettings {
    return settingsAtOpening(readSettings(runtime.files, directory).settings);
  }

  private constructor(context: DatabaseContext) {
    this.#context = context;
    this.#files = new DatabaseFiles(context);
    this.#positions = new SharedPositions();
    this.#positions.set('content', this.#files.content);
    this.#watchdog = new WriterWatchdog(this.#positions, context.runtime.clock);
    const client = () => this.#client;
    this.#appliedWaiters = new AppliedWaiters(context, this.#positions);
    this.gate = this.#createGate();
    const lease = new Lease(this.#positions, context.runtime.clock);
    this.#source = new DatabaseSource({
      files: context.runtime.files,
      logDirectory: () => this.#files.logPath,
      positions: this.#positions,
      tailCacheBytes: context.limits.tailCacheBytes,
      settings: () => this.settings,
      acks: this.#ackRelay,
      // Appended records are copied to this thread only while a replica is connected.
      onDemand: (hasSubscribers) => this.#send('streamRecords', hasSubscribers),
      databaseBytes: () => this.#positions.get('fileBytes') || this.#files.sqliteBytes(),
      isLeaseExpired: () => this.settings.role === 'primary' && !lease.isValid,
      bytesAt: (txId) => client().call('bytesAt', txId),
      offerDirect: (request) => client().call('offerDirect', request),
      holds: () => this.#replicaHolds,
    });
    this.#replicaHolds = new ReplicaHolds({
      ...context,
      database: context.name,
      source: this.#source,
      retentionAgeMs: context.limits.replicaRetentionAgeMs,
      longLogBytes: context.limits.logSegmentBytes,
      onNeeded: (...needs) => this.#publishNeeds(...needs),
    });
    this.#snapshots = new SnapshotStore({
      ...context,
      directory: path.join(context.directory, 'snapshots'),
      filePath: () => this.filePath,
      applicationFile: () => this.applicationFile,
      source: this.#source,
      client,
    });
    this.#sink = new DatabaseSink({
      client,
      positions: this.#positions,
      databaseId: () => this.#source.databaseId,
    });
    const installer = new SnapshotInstaller({
      context,
      files: this.#files,
      sink: this.#sink,
      saveRecords: () => client().call('saveRecords', { commonTxId: undefined }),
      changeContent: (content, header) => this.#changeContent(content, header),
    });
    this.#snapshotInbox = new FileSnapshotInbox(context, installer);
    this.leadership = this.#createLeadership();
    this.verifications = new Verifications({
      ...context,
      file: () => this.filePath,
      client,
      failure: () => this.#failure,
    });
    this.differences = new DifferenceReports({ ...context, isPrimary: () => this.settings.role === 'primary' });
    this.gauges = new DatabaseGauges(this.#components());
    this.log = new LogControl(context.runtime, this.#components(), () => this.#send('shortenLog'));
    this.#walLimit = new WalLimit(context, this.#components());
  }

  #publishNeeds(neededFrom: number, restrictingReplicas: readonly ReplicaCapabilities[]): void {
    this.#positions.set('firstNeeded', neededFrom);
    this.#positions.set('firstUploading', this.#replicaHolds.firstUploadingTxId);
    this.#send('retainLog', neededFrom, restrictingReplicas);
  }

  #createGate(): OutputGate {
    const awaitChange = (_commitTxId: number, limitMs: number) => this.#appliedWaiters.awaitMove(limitMs);
    return new OutputGate({ positions: this.#positions, clock: this.#context.runtime.clock, awaitChange });
  }

  /** Fails the readers that wait for provisional transactions, whose fate these positions will not show. */
  #abandonProvisional(): void {
    if (this.#positions.hasProvisional) {
      this.#positions.add('undoCount', 1);
    }
  }

  #components(): DatabaseComponents {
    return {
      client: () => this.#client,
      source: this.#source,
      positions: this.#positions,
      snapshots: this.#snapshots,
      verifications: this.verifications,
      replicaHolds: this.#replicaHolds,
      files: this.#files,
    };
  }

  #createLeadership(): Leadership {
    return new Leadership({
      context: this.#context,
      client: () => this.#client,
      files: this.#files,
      positions: this.#positions,
      inbox: () => this.#snapshotInbox,
      databaseId: () => this.#source.databaseId,
      beforeRoleChange: () => this.#resetRoleState(),
      onChanged: () => {
        this.#source.notifyPositionsMoved();
        this.#sink.notifyProgress();
      },
    });
  }

  async #start(): Promise<void> {
    const { name, origin, limits, runtime, signal, startWriter = new DataThreads(runtime).start } = this.#context;
    const start = {
      name,
      origin,
      limits,
      role: this.#files.role,
      positions: this.#positions.buffer,
      directory: this.#files.contentDirectory,
      neededFrom: this.#replicaHolds.neededFromTxId,
      isParentSynced: this.#context.isParentSynced,
      feedModule: this.#context.feedModule,
    };
    this.#writer = await startWriter(start, runtime.logger, (event) => this.#onEvent(event), signal);
    this.#isOpen = true;
    this.#writer.client.interruptAbandonedWrites(runtime.timers);
    this.leadership.attachWriter(this.#writer.client);
    this.#checkLogExtent();
    this.#replicaHolds.resume();
  }

  /** @throws QuorateError DATABASE_UNLOADED */
  get #client(): WriterClient {
    return this.#openWriter.client;
  }

  get #openWriter(): StartedWriter {
    if (this.#writer === undefined || !this.#isOpen) {
      throw new QuorateError('DATABASE_UNLOADED', `database ${this.name} is closed`);
    }
    return this.#writer;
  }

  /** Sends a message without an answer. Losing it is harmless: the next one repeats it, or the writer has ended. */
  #send<K extends WriterCall>(name: K, ...parameters: Parameters<WriterCalls[K]>): void {
    if (this.#isOpen) {
      this.#writer?.client.send(name, ...parameters);
    }
  }

  #onEvent(event: WriterEvent): void {
    switch (event[0]) {
      case 'appended': {
        const [, records, lastTxId, traces] = event;
        this.#positions.add('streamedBytes', -records.length);
        this.#source.cacheAppendedRecords(records, lastTxId, traces);
        return;
      }
      case 'truncated':
        this.log.dropThrough(0);
        this.#positions.set('uploaded', 0);
        this.#source.resetAfterTruncation();
        return this.#replicaHolds.clampToTruncatedLog(event[1]);
      case 'feed':
        return this.feeds.dispatchEvent(event[1]);
      case 'log-opened':
        this.#source.databaseId = event[1];
        return;
      case 'traced':
        return tracing()?.add(event[1]);
      case 'failure':
        return this.#setFailure(event[1]);
      case 'resolver-failure':
        return this.merging.setFailure(event[1]);
      case 'ended':
        return this.#context.onWriterEnded?.(this, event[1]);
      // The writer has paused at a marker: an empty record at which copies are compared.
      case 'at-marker':
        return this.verifications.onMarkerReached(event[1]);
      case 'consumers':
        this.gauges.consumers = event[1];
        return;
      case 'acks-wanted':
        this.#ackRelay.setAckTarget(event[1]);
        return event[1].uploadTxId === undefined ? undefined : this.#source.notifySubscribers();
      case 'ack-status':
        return this.#ackRelay.setStatus(event[1]);
      // The positions of the log have advanced.
      case 'moved': {
        // `byProgram`: the commit was made on the thread of an application that embeds the node.
        const [, tip, commit, byProgram] = event;
        this.#checkLogExtent();
        this.#source.notifyPositionsMoved({ tip, commit });
        this.#sink.notifyProgress();
        this.#appliedWaiters.recheckAll();
        return this.#walLimit.checkAfterCommit({ byProgram });
      }
    }
  }

  #setFailure(failure: DatabaseFailure | undefined): void {
    this.#failure = failure;
    if (failure !== undefined && this.settings.role === 'replica' && isUnappliableRecord(failure)) {
      this.differences.setOwnReport(
        `has stopped after transaction ${this.#positions.get('applied')}: ${failure.message}`,
      );
    }
    this.#sink.setFailure(failure);
    this.#sink.notifyProgress();
    this.verifications.rejectWaitsIfFailed();
  }

  /**
   * Records how this replica differs from its upstream; undefined if it does not. A comparison can end after the replica has stopped, and
   * says nothing about an unfinished repair, so it replaces neither of these reports.
   */
  recordComparison(difference: string | undefined): void {
    const hasStopped = this.#failure !== undefined && isUnappliableRecord(this.#failure);
    if (hasStopped || this.differences.hasUnfinishedRepair) {
      return;
    }
    if (difference !== undefined) {
      this.differences.setOwnReport(difference);
    } else if (this.#failure === undefined) {
      this.differences.clearOwnReport();
    }
  }

  #checkLogExtent(): void {
    const first = this.#positions.get('logFirst');
    const logBytes = this.#positions.get('logBytes');
    if (first !== this.#firstTxId || logBytes !== this.#logBytes) {
      this.#logBytes = logBytes;
      this.#context.onLogResized?.();
    }
    if (first !== this.#firstTxId) {
      this.#firstTxId = first;
      this.#source.closeDroppedSegments();
      this.#replicaHolds.warnOfLostReplicas();
    }
  }

  ackReport(): AckReport {
    return this.#ackRelay.report;
  }

  get name(): string {
    return this.#context.name;
  }

  get settings(): DatabaseSettings {
    return this.#files.settings;
  }

  get databaseId(): Uint8Array | undefined {
    return this.#source.databaseId;
  }

  /** Refuses a replica that has not received its content yet. @throws QuorateError UNAVAILABLE with the detail `isCopying` */
  requireContent(): Uint8Array {
    if (this.databaseId === undefined) {
      throw new QuorateError('UNAVAILABLE', `database ${this.name} has not received its content yet`, {
        hint: `Wait until it is streaming: quorate status ${this.name} --watch`,
        details: { isCopying: true },
      });
    }
    return this.databaseId;
  }

  /** Call this before a user's read. @throws QuorateError UNAVAILABLE while a publication, subscriber or collection still copies its rows */
  requireComplete(): void {
    this.#positions.requireComplete();
  }

  get directory(): string {
    return this.#context.directory;
  }

  /** The SQLite file, for readers. */
  get filePath(): string {
    return this.#files.sqlitePath;
  }

  /** Undefined if the SQLite file is in the folder of the database. */
  get applicationFile(): FileControl | undefined {
    return this.#files.hasApplicationFile ? new FileControl(this.#components()) : undefined;
  }

  /** Whether it has opened empty, because another program had changed its application file. */
  get wasReset(): boolean {
    return this.#wasReset;
  }

  get writer(): Writer {
    return this.#client;
  }

  get source(): ReplicationSource {
    return this.#source;
  }

  get sink(): ReplicationSink {
    return this.#sink;
  }

  /** Snapshots for replicas of this database. */
  get snapshots(): SnapshotStore {
    return this.#snapshots;
  }

  get inbox(): SnapshotInbox {
    return this.#snapshotInbox;
  }

  /**
   * Until the writer has opened a provisional snapshot, readers can get either file. Their tickets must be out of reach of the old commit
   * position, and be lost if the snapshot does not continue the old provisional transactions.
   */
  #announceSnapshot({ txId, term }: Position): void {
    const positions = this.#positions;
    if (!positions.hasProvisional) {
      positions.set('provisionalTerm', term);
    }
    positions.set('provisional', Math.max(txId, positions.get('tip') + 1));
  }

  async #changeContent(content: number, { position, isProvisional }: SnapshotHeader): Promise<void> {
    const oldPath = this.filePath;
    const mayHaveUniqueRows = !this.differences.isEmpty || this.#files.awaitedRepair !== undefined;
    if (mayHaveUniqueRows && this.#positions.get('applied') > 0) {
      this.#files.markContentToKeep({ mayExpire: this.differences.isEmpty });
    }
    // Mark the content as partial until the writer has opened the new file, so that nobody mistakes a publication for a whole database.
    // The first content may also lack rows.
    const mayLackRows = this.#positions.get('applied') === 0 || this.gauges.isIncomplete;
    this.#positions.set('partial', mayLackRows ? 2 : 1);
    this.#files.switchToContent(content, position.txId);
    this.log.dropThrough(0);
    if (isProvisional) {
      this.#announceSnapshot(position);
    }
    this.#snapshots.markFileReplaced();
    const { contentDirectory: directory, role } = this.#files;
    await this.#client.call('setContent', { directory, content, role });
    this.#source.reopen();
    this.#replicaHolds.clampToTruncatedLog(this.#positions.get('tip'));
    this.#snapshots.markAllOutdated();
    this.#resetRoleState();
    this.differences.clearOwnReport();
    this.#context.onFileReplaced?.(oldPath, this.filePath);
    this.#files.removeOldContentLater(() => this.#isOpen);
  }

  /** Clears state that belongs to the previous role or content. */
  #resetRoleState(): void {
    this.#ackRelay.reset();
    this.#positions.set('uploaded', 0);
    this.#failure = undefined;
    this.#sink.setFailure(undefined);
  }

  positions(): DatabasePositions {
    return this.#positions.read();
  }

  /** Position of an applied transaction, by default the last one, with its term. */
  visiblePosition(txId?: number): Position {
    return this.#positions.visiblePosition(txId);
  }

  /** Positions in shared memory, for threads that must not wait for an answer. */
  get sharedPositions(): SharedArrayBuffer {
    return this.#positions.buffer;
  }

  /** Makes the readers on an application's thread refuse reads until `markCurrent`. */
  markOutdated(): void {
    this.#positions.set('outdated', 1);
  }

  markCurrent(): void {
    this.#positions.set('outdated', 0);
  }

  /** The writer's seqlock: if it is the same even number before and after a read, the SQLite file has not changed in between. */
  get seqlockVersion(): number {
    return this.#positions.seqlockVersion;
  }

  /**
   * The statements that the writer runs now, as they were given to `writer.transact`. While it works on anything else, other writes
   * wait, too, but this is undefined.
   */
  get writingStatements(): readonly Statement[] | undefined {
    // The writer publishes the id of the request that it runs, or 0 for none.
    const request = this.#positions.get('request');
    return request === 0 ? undefined : this.#writer?.client.statementsOf(request);
  }

  /** The oldest record of the log that a named consumer or a backup has yet to read; infinite if there is none. */
  get firstNeededTxId(): number {
    const needed = [...this.#replicaHolds.readerTxIds, ...this.gauges.consumers.map(({ txId }) => txId + 1)];
    return Math.min(...needed.filter((txId) => txId >= this.#source.firstTxId()));
  }

  /** Replicas that have followed, also disconnected ones. */
  get knownReplicas(): Pick<ReplicaHolds, 'forget' | 'handOver' | 'updateVersions' | 'watch'> {
    return this.#replicaHolds;
  }

  /** How long the writer has been busy with one statement or commit, or has waited for another database on its thread, in milliseconds. */
  writerBusyMs(): number {
    return Math.max(this.#watchdog.busyMs(), this.#writer?.blockedMs?.() ?? 0);
  }

  /** How long the writer has made no progress (see `writer-watchdog.ts`), or has waited for another database, in milliseconds. */
  writerStalledMs(): number {
    return Math.max(this.#watchdog.stalledMs(), this.#writer?.blockedMs?.() ?? 0);
  }

  /** Whether the replicas of this primary may still be busy with a long transaction, so that they acknowledge nothing. */
  get isReplayExpected(): boolean {
    return this.#context.runtime.clock.monotonicMs() < this.#positions.get('replayUntilMs');
  }

  /** Like `isReplayExpected`, but also for replicas that no write waits for. */
  get mayAnyReplicaBeReplaying(): boolean {
    return this.#context.runtime.clock.monotonicMs() < this.#positions.get('slowestReplayUntilMs');
  }

  /** Whether writes are delayed because this writer or the replicas work on a long transaction, as opposed to a failure. */
  get isAtLongWork(): boolean {
    return (this.#watchdog.busyMs() >= longWorkMs || this.isReplayExpected) && this.writerStalledMs() < longWorkMs;
  }

  /**
   * How far the writer is with a long transaction, if it has one.
   * @param openMs the age of a client's open transaction, which can be long without a long statement
   */
  longTransaction(openMs: number): TransactionProgress | undefined {
    const isReplica = this.settings.role === 'replica';
    const busyMs = this.#watchdog.busyMs();
    const changedRows = isReplica ? 0 : this.#positions.get('writtenRows');
    const durationMs = Math.round(changedRows > 0 || busyMs >= longWorkMs ? Math.max(busyMs, openMs) : 0);
    const changedBytes = isReplica ? 0 : this.#positions.get('writtenBytes');
    const appliedPercent = this.#positions.get('appliedPercent');
    return durationMs < longWorkMs ? undefined : { isReplica, durationMs, changedRows, changedBytes, appliedPercent };
  }

  /** If the writer runs a client's statement, returns a function that tells whether that request has been answered since. */
  watchRunningWrite(): (() => boolean) | undefined {
    const request = this.#positions.get('request');
    return this.#positions.get('isInterruptible') === 1 ? () => !this.#writer?.client.awaits(request) : undefined;
  }

  /** Asks the writer to end the client's statement that it runs, if any, and to roll back its transaction. */
  stopRunningWrite(): void {
    this.#positions.stopRequest(this.#positions.get('request'));
  }

  /** Treats the writer as hung, also while it is closing: pending requests fail, and closing does not wait for it. */
  abandonWriter(): void {
    this.#writer?.client.fail(
      new QuorateError('WRITER_STALLED', `the writer of database ${this.name} is stalled`, {
        hint: 'The server stops without waiting for it. Acknowledged writes are safe and available after the restart.',
      }),
    );
  }

  /** Ends an idle writer without touching its files, because their paths may belong to other files now. Close the database next. */
  discardWriter(): void {
    this.#isDiscarded = true;
    this.#writer?.discard?.();
  }

  failure(): DatabaseFailure | undefined {
    return this.#failure;
  }

  /** Whether the database is closed, without a failure, and its writer did not crash before it had finished. */
  get hasClosedCleanly(): boolean {
    return this.#hasClosedCleanly;
  }

  /** Whether reads on this node include the transaction. */
  isVisible(position: Position): boolean {
    return this.#positions.presenceOf(position) === 'shown';
  }

  /** Resolves when reads on this node include the transaction. @throws as `AppliedWaiters.wait` does */
  waitFor(position: Position | number, timeoutMs: number, signal?: AbortSignal): Promise<void> {
    return this.#appliedWaiters.wait(position, timeoutMs, signal);
  }

  /** Whether a transaction committed after its client lost the answer. `term` is 0 when it is unknown. */
  outcome(position: Position): Promise<TransactionOutcome> {
    return lookUpTransactionOutcome(this.#source, this.#positions.presenceOf(position), position);
  }

  /**
   * Lets a program, an application that embeds the node, write on its own thread. It keeps the writer until other clients need it while the
   * program computes. Returns false if the writer is not free in time.
   */
  async lendWriter(program: DataThreadStart, terms: LoanTerms): Promise<boolean> {
    return (await this.#openWriter.lendToProgram?.(program, terms)) === true;
  }

  /** Opens another channel to the writer, for another thread; see `attachWriter`. */
  async connectWriter(): Promise<WriterChannel> {
    await this.#openWriter.pinToThread?.();
    const { port1, port2 } = new MessageChannel();
    const signals = await this.#client.call('attach', port1);
    return { port: port2, signals };
  }

  /** Tells readers on other threads that this is about to be closed, and opened with other content. */
  markReplaced(): void {
    this.#positions.set('replaced', 1);
  }

  /** Resolves when this is closed, for example because the database was deleted. */
  get ended(): Promise<void> {
    return this.#closed.promise;
  }

  /** @throws QuorateError DATABASE_UNLOADED */
  requireOpen(): void {
    void this.#openWriter;
  }

  /** Takes this replica back to the fork point, or makes it take a snapshot. Replication must be stopped meanwhile. */
  async rejoin(request: RejoinRequest): Promise<RejoinReport> {
    const report = await this.#client.call('rejoin', request);
    if (report.snapshot) {
      this.#files.requireSnapshot(this.#positions.get('tip'));
    }
    if (this.settings.group === undefined && this.#files.promise !== undefined) {
      // The promise was given to a group that this database has left, and could keep it from following an upstream.
      this.#files.forgetPromise();
      this.#positions.set('promised', 0);
    }
    // Records may have been removed.
    this.#onEvent(['truncated', this.#positions.get('tip')]);
    this.#snapshots.markAllOutdated();
    return report;
  }

  /** Saves the records of this replica after a transaction, or all of them, as `rejoin` does. */
  saveRecords(commonTxId: number | undefined): Promise<Pick<RejoinReport, 'transactions' | 'file'>> {
    return this.#client.call('saveRecords', { commonTxId });
  }

  /** Overwrites rows with the upstream's content. @throws QuorateError WRONG_ROLE … */
  repair(request: RepairRequest): Promise<RepairReport> {
    return this.#client.call('repair', request);
  }

  /**
   * Overwrites rows of this primary with those of a trusted replica, without logging them. Writes that arrive meanwhile fail with
   * STEPPED_DOWN. Afterwards, all replicas and the backup differ until they get a snapshot.
   * @throws QuorateError WRONG_ROLE, QUORUM_UNAVAILABLE …
   */
  async repairPrimary(request: RepairRequest): Promise<RepairReport> {
    // Records that still wait for acknowledgements were captured with the old rows.
    await this.leadership.pauseWrites(repairPauseMs);
    try {
      return await this.#client.call('repairPrimary', request);
    } finally {
      this.#snapshots.markAllOutdated();
      await this.leadership.reopen();
    }
  }

  /** The last repair that the content includes. */
  get lastRepair(): RepairPoint | undefined {
    return this.#files.repair;
  }

  /**
   * Declares the content of this primary to be the right one, so that all replicas must take a snapshot. @throws QuorateError IO_ERROR,
   * DISK_FULL
   */
  beginRepairGeneration(): void {
    const nowMs = Math.floor(this.#context.runtime.clock.nowMs());
    const generation = Math.max(nowMs, (this.lastRepair?.generation ?? 0) + 1);
    this.#files.setRepair({ generation, txId: this.#positions.get('applied') });
  }

  /** Makes this replica accept only a snapshot, which brings a repair. Its content is saved then. @throws QuorateError IO_ERROR … */
  requireRepairSnapshot(repair: Omit<RepairPoint, 'txId'>): void {
    this.#files.requireSnapshot(this.#positions.get('tip'), repair);
  }

  /** The generation of the repair that this replica has, or will get with the snapshot that it waits for; 0 for none. */
  get repairGeneration(): number {
    return this.#files.awaitedRepair ?? this.lastRepair?.generation ?? 0;
  }

  setRepairPhase(phase: RepairPhase): Promise<void> {
    return this.#client.call('setRepairPhase', phase);
  }

  /** Changes the settings; a new role is in effect when this resolves. See `Leadership.update`. */
  updateSettings(settings: DatabaseSettings, options?: UpdateOptions): Promise<void> {
    return this.leadership.update(settings, options);
  }

  /** Imports a SQLite file into this empty primary; `inParts`: as several transactions, before the first read. */
  importFrom(sourcePath: string, { inParts = false } = {}): Promise<void> {
    return this.#client.call('import', { sourcePath, inParts });
  }

  /** Exports the content at one position to a plain SQLite file. */
  async exportTo(targetPath: string): Promise<Position> {
    this.requireComplete();
    const txId = await runMaintenanceOn<number>(this, (file) => ({ task: 'export', file, target: targetPath }));
    return this.visiblePosition(txId);
  }

  /** SHA-256 of the logical content, and its position. */
  digest(): Promise<{ txId: number; digest: Uint8Array }> {
    return runMaintenanceOn(this, (file) => ({ task: 'digest', file }));
  }

  /** Runs SQLite's integrity check on the file. @throws QuorateError DATABASE_CORRUPT */
  checkIntegrity(): Promise<void> {
    return runMaintenanceOn(this, (file) => ({ task: 'integrity', file }));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#positions.set('isClosed', 1);
    await this.verifications[Symbol.asyncDispose]();
    await this.#snapshots.end();
    this.#isOpen = false;
    this.#source.close();
    this.#replicaHolds.close();
    await this.#snapshotInbox.pause();
    await this.#writer?.stop();
    this.#hasClosedCleanly = this.#writer?.client.hasFailed === false && this.#failure === undefined;
    this.#writer = undefined;
    this.#snapshots.closeFiles();
    if (!this.#isDiscarded) {
      this.#files.saveReplacedContent();
    }
    this.#abandonProvisional();
    this.#closed.resolve();
  }
}
