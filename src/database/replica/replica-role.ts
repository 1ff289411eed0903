import path from 'node:path';
import { asQuorateError, assertInvariant, FatalError, QuorateError, rethrowIfFatal } from '../../errors/interface.ts';
import type { TransactionLog } from '../../log/interface.ts';
import { type Clock, type FileSystem, Schedule } from '../../runtime/interface.ts';
import { type AutoVacuumMode, type LogRetentionNeeds, ReplicaConnection } from '../../sqlite/interface.ts';
import { staleTerm } from '../leadership/terms.ts';
import type {
  LogEnds,
  Position,
  RejoinReport,
  RejoinRequest,
  RepairPhase,
  RepairReport,
  RepairRequest,
} from '../types.ts';
import { checkAgainstLog, compact, rewriteAndSyncWal } from '../writer/recovery.ts';
import { ReplicaTraces } from '../writer/write-trace.ts';
import type { AppendRequest, ClientRequest, RoleSettings } from '../writer/writer-messages.ts';
import {
  type PendingCall,
  readOnlyReplica,
  steppedDown,
  type WriterRole,
  type WriterServices,
} from '../writer/writer-role.ts';
import {
  logEnds,
  MismatchTolerance,
  type RecordSaveContext,
  rejoin,
  repair,
  type SavedRecords,
  saveRecords,
} from './repair.ts';
import { ReplicaPipeline } from './replica-pipeline.ts';

/** How long applying pauses after a temporary error (a full disk, a lock), in milliseconds. */
const applyRetryMs = 1000;

/** Maximum sleep of a delayed replica, in milliseconds: the wall clock may be changed meanwhile. */
const maxDelaySleepMs = 60_000;

/**
 * What the writer thread of a database does while it is a replica: refuses clients' writes, and logs and applies the records of its
 * upstream, at once, after a configured delay, or at each scheduled refresh.
 */
export class ReplicaRole implements WriterRole {
  readonly #services: WriterServices;
  readonly #primaryAddress: string;
  readonly #connection: ReplicaConnection;
  #log: TransactionLog | undefined;
  #pipeline: ReplicaPipeline | undefined;
  readonly #delayMs: number;
  readonly #appliesOnlyOnRefresh: boolean;
  readonly #commitPositionFile: CommitPositionFile;
  readonly #schedule: Schedule;
  #isFailing = false;
  readonly #tolerance: MismatchTolerance;
  readonly #traces: ReplicaTraces;
  /** The call of a scheduled refresh (`applyCommitted`) that has not finished. */
  #refreshCall: PendingCall | undefined;

  constructor(services: WriterServices, log: TransactionLog | undefined, settings: RoleSettings) {
    this.#services = services;
    this.#schedule = new Schedule(services.runtime.timers);
    this.#primaryAddress = settings.primary;
    this.#delayMs = settings.delayMs ?? 0;
    this.#appliesOnlyOnRefresh = settings.appliesOnlyOnRefresh === true;
    this.#commitPositionFile = new CommitPositionFile(
      services.runtime.files,
      services.runtime.clock,
      path.dirname(services.file()),
    );
    const { files, clock } = services.runtime;
    this.#tolerance = new MismatchTolerance({ files, clock, directory: this.#databaseDirectory });
    this.#traces = new ReplicaTraces(
      services.start.name,
      clock,
      (span) => services.outbox.emit(['traced', span]),
      // Counts traced transactions that get no span for applying, because too many are waiting.
      () => services.positions.add('tracesNotFollowed', 1),
    );
    this.#connection = ReplicaConnection.open(services.file());
    try {
      this.#connection.disableAutoCheckpoints();
      services.fileGuard?.()?.watch(this.#connection);
      if (log !== undefined) {
        this.useLog(log, { isCommitted: settings.isWholeLogCommitted === true });
      }
    } catch (error) {
      this.#connection.close();
      throw error;
    }
  }

  /** Starts to use this log. `isCommitted`: all of it is known to be committed. */
  useLog(log: TransactionLog, { isCommitted = false } = {}): void {
    const { positions } = this.#services;
    const applied = this.#connection.readPosition();
    checkAgainstLog(applied, log);
    this.#log = log;
    this.#traces.clear();
    const content = { appliedTxId: applied.txId, termStarts: this.#connection.termStarts() };
    const inFileTxId = this.#services.provisionalMark().onOpened(content, log);
    positions.publishOpened(applied.txId, this.#connection);
    positions.set('appliedBytes', log.recordBytesAt(applied.txId));
    // What was known to be committed stays committed under any upstream.
    const knownCommitTxId = isCommitted ? log.tip.txId : Math.min(positions.get('commit'), log.tip.txId);
    positions.set('commit', Math.max(inFileTxId, knownCommitTxId, this.#commitPositionFile.read(log)));
    assertInvariant(positions.get('commit') <= log.tip.txId, 'I2: the commit position of a replica is in its log');
    if (isCommitted) {
      // Persist this, so that after a restart these records are not taken for uncommitted ones, which are truncated without being
      // saved.
      this.#commitPositionFile.write(log, knownCommitTxId);
    }
    this.#pipeline = new ReplicaPipeline({
      ...this.#services,
      connection: this.#connection,
      log,
      delayMs: this.#delayMs,
      appliesOnlyOnRefresh: this.#appliesOnlyOnRefresh,
      tolerance: this.#tolerance,
      traces: this.#traces,
      onCompacted: (autoVacuum) => this.#compact(autoVacuum),
    });
    this.#services.wake();
  }

  /** Repeats a VACUUM of the primary. If it fails, the content is still the same. */
  #compact(autoVacuum: AutoVacuumMode | undefined): void {
    const { runtime, start } = this.#services;
    try {
      compact(this.#connection, this.#services, autoVacuum);
    } catch (error) {
      const { message } = asQuorateError(error);
      runtime.logger.warn({ database: start.name, error: message }, 'cannot compact the database file');
    }
  }

  #requirePipeline(): ReplicaPipeline {
    if (this.#pipeline === undefined) {
      throw new QuorateError('PROTOCOL_ERROR', 'the replica has no log yet');
    }
    return this.#pipeline;
  }

  accept([kind]: ClientRequest, call: PendingCall): void {
    // Any other request belongs to a transaction that began while this database was primary.
    const startsTransaction = kind === 'transact' || kind === 'begin';
    call.fail(startsTransaction ? readOnlyReplica(this.#services.start.name, this.#primaryAddress) : steppedDown());
  }

  append({ records, commitTxId, term, awaited, traces }: AppendRequest, call: PendingCall): void {
    this.#refuseStaleTerm(term);
    const traced = this.#traces.stampArrival(traces);
    this.#requirePipeline().append(
      { records, awaited, term, traced, done: () => call.succeed(undefined), fail: (error) => call.fail(error) },
      commitTxId,
    );
  }

  /** Fails received records that are not yet logged and come from a primary of a lower term than promised. */
  promised(): void {
    const promisedTerm = this.#services.positions.get('promised');
    this.#pipeline?.failArrivals((term) => (term < promisedTerm ? staleTerm(term, promisedTerm) : undefined));
  }

  /** @throws QuorateError STALE_TERM for a primary of a lower term than promised */
  #refuseStaleTerm(term: number): void {
    const promisedTerm = this.#services.positions.get('promised');
    if (term < promisedTerm) {
      throw staleTerm(term, promisedTerm);
    }
  }

  commitTo(position: Position): void {
    this.#refuseStaleTerm(position.term);
    this.#pipeline?.commitTo(position);
    this.#services.wake();
  }

  /**
   * Truncates records after `txId` that are not known to be committed, for an upstream at `term`. They are saved first: a crash may have
   * made this replica forget that they were.
   */
  truncate(txId: number, term: number): void {
    this.#refuseStaleTerm(term);
    this.#syncContent();
    const pipeline = this.#requirePipeline();
    pipeline.checkTruncation(txId);
    const saveContext = this.#recordSaveContext();
    const saved = saveRecords(saveContext, saveContext.log.positionOf(txId));
    pipeline.truncateAfter(txId);
    const { runtime, start, outbox, positions } = this.#services;
    runtime.logger.warn(
      { database: start.name, ...saved },
      'the upstream lacks transactions of this replica: they were saved',
    );
    outbox.emit(['truncated', positions.get('tip')]);
  }

  /** Saves the records after the fork point, or the whole log if that is unknown, as before a snapshot replaces it. */
  saveRecords(commonTxId: number | undefined): SavedRecords {
    const saveContext = this.#recordSaveContext();
    return saveRecords(saveContext, commonTxId === undefined ? undefined : saveContext.log.positionOf(commonTxId));
  }

  /** Refreshes a replica with a schedule: applies all records that were committed since its last refresh. */
  applyCommitted(call: PendingCall): void {
    this.#refreshCall = call;
    this.#continueRefresh(this.#requirePipeline());
  }

  #continueRefresh(pipeline: ReplicaPipeline): void {
    const { markers } = this.#services;
    const call = this.#refreshCall;
    if (call === undefined || markers.isWriterPaused) {
      return;
    }
    try {
      if (pipeline.applyAllCommitted()) {
        this.#refreshCall = undefined;
        call.succeed(undefined);
      }
    } catch (error) {
      rethrowIfFatal(error);
      this.#refreshCall = undefined;
      if (pipeline.failure !== undefined) {
        this.#reportError(pipeline.failure, pipeline);
      }
      call.fail(asQuorateError(error));
    }
  }

  /** Goes back to the fork point, or reports that a snapshot is needed. */
  rejoin(request: RejoinRequest): RejoinReport {
    const saveContext = this.#recordSaveContext();
    try {
      const report = rejoin(saveContext, request, () => this.#syncContent());
      if (!report.snapshot) {
        this.#continueAfterUndo(saveContext.log);
        this.#isFailing = false;
        this.#services.onFailure(undefined);
      }
      return report;
    } catch (error) {
      // If the records were undone but the log was not truncated, they would count as applied, and their rows would be missing (I4).
      if (this.#connection.readPosition().txId < this.#services.positions.get('applied')) {
        this.#continueAfterUndo(saveContext.log);
      }
      throw error;
    }
  }

  /** Takes all positions from the log and from SQLite again. @throws FatalError if they do not fit together */
  #continueAfterUndo(log: TransactionLog): void {
    const { positions } = this.#services;
    try {
      positions.set('tip', log.tip.txId);
      positions.set('durable', log.tip.txId);
      positions.set('term', log.tip.term);
      this.useLog(log);
    } catch (cause) {
      const { code, message } = asQuorateError(cause);
      throw new FatalError(code, message, { cause });
    }
  }

  #syncContent(): void {
    const { runtime, file } = this.#services;
    rewriteAndSyncWal(runtime.files, file());
  }

  #recordSaveContext(): RecordSaveContext {
    const { runtime, start } = this.#services;
    const { files, clock } = runtime;
    if (this.#log === undefined) {
      throw new QuorateError('PROTOCOL_ERROR', 'the replica has no log yet');
    }
    const { name } = start;
    return { connection: this.#connection, log: this.#log, files, clock, name, directory: this.#databaseDirectory };
  }

  /**
   * Starts, renews or ends a repair, during which wrong rows do not stop applying. Fails at the end if wrong rows may remain.
   */
  setRepairPhase(phase: RepairPhase): void {
    const { onFailure, wake } = this.#services;
    const pipeline = this.#requirePipeline();
    this.#schedule.cancel('repair');
    // 'goes-on' starts or renews the repair; the other phases end it. The last argument of `after` names the timer, for `cancel`.
    if (phase === 'goes-on') {
      // Also wakes the role when the repair stops reporting and nobody writes.
      this.#schedule.after(this.#tolerance.renew(), wake, 'repair');
      pipeline.clearFailure();
      this.#isFailing = false;
      onFailure(undefined);
    } else {
      try {
        pipeline.endRepair(phase);
      } catch (error) {
        this.#reportError(asQuorateError(error), pipeline);
      }
    }
    wake();
  }

  /** Overwrites rows with the upstream's content. */
  repair(request: RepairRequest): RepairReport {
    const { files, clock } = this.#services.runtime;
    return repair({ connection: this.#connection, files, clock, directory: this.#databaseDirectory, request });
  }

  /** The database folder, which stays the same when its content is replaced. */
  get #databaseDirectory(): string {
    return path.dirname(this.#services.start.directory);
  }

  /** The log positions that are sent to the upstream on connecting. */
  logEnds(): LogEnds {
    if (this.#log === undefined) {
      const zeroPosition = { txId: 0, term: 0, hash: new Uint8Array(32) };
      return { durable: zeroPosition, committed: zeroPosition, between: [] };
    }
    if (this.#pipeline?.hasUnloggedRecords) {
      // If records of the previous connection were logged after this answer, the upstream would seem to lack them.
      this.#pipeline.logWithoutApplying();
    }
    const commitTxId = this.#services.positions.get('commit');
    // After a provisional snapshot, the log has no record that is known to be committed.
    return logEnds(this.#log, commitTxId + 1 < this.#log.firstTxId ? 0 : commitTxId);
  }

  /** Does a limited part of the waiting work; returns whether there is more. */
  work(): boolean {
    const pipeline = this.#pipeline;
    if (pipeline === undefined) {
      return false;
    }
    this.#continueRefresh(pipeline);
    try {
      pipeline.logAndApply();
      this.#saveCommitThrottled();
      if (pipeline.failure === undefined) {
        this.#clearReportedFailure();
      }
    } catch (error) {
      rethrowIfFatal(error);
      this.#reportError(asQuorateError(error), pipeline);
      return false;
    }
    this.#wakeWhenDue(pipeline);
    return pipeline.hasWork;
  }

  #saveCommitThrottled(): void {
    if (this.#delayMs > 0 && this.#log !== undefined) {
      this.#commitPositionFile.writeThrottled(this.#log, this.#services.positions.get('commit'));
    }
  }

  #saveCommitOnClose(): void {
    const { positions, runtime, start } = this.#services;
    try {
      if (this.#delayMs > 0 && this.#log !== undefined) {
        this.#commitPositionFile.write(this.#log, positions.get('commit'));
      }
    } catch (error) {
      // Harmless: the upstream will report the commit position again.
      const { message } = asQuorateError(error);
      runtime.logger.warn({ database: start.name, error: message }, 'cannot save the commit position');
    }
  }

  /** Wakes this role when applying is no longer postponed, or when the next delayed record is due. */
  #wakeWhenDue({ nextDueAtMs, deferralMs }: ReplicaPipeline): void {
    const { runtime, wake } = this.#services;
    this.#schedule.cancel('due');
    if (nextDueAtMs !== undefined) {
      const waitMs = Math.ceil(nextDueAtMs - runtime.clock.nowMs());
      this.#schedule.after(Math.min(Math.max(waitMs, 1), maxDelaySleepMs), wake, 'due');
    }
    if (deferralMs > 0) {
      // `within` keeps a pending timer of the same name, whereas `after` replaces it.
      this.#schedule.within(Math.ceil(deferralMs), wake, 'rest');
    }
  }

  #clearReportedFailure(): void {
    if (this.#isFailing) {
      this.#isFailing = false;
      this.#services.onFailure(undefined);
    }
  }

  /** Reports why applying stopped, and schedules a retry for a temporary error. */
  #reportError(error: QuorateError, pipeline: ReplicaPipeline): void {
    const { runtime, onFailure, wake, start } = this.#services;
    // While the disk is full, new records bring the same error many times a second.
    if (!this.#isFailing || pipeline.failure !== undefined) {
      runtime.logger.error({ database: start.name, code: error.code, error: error.message }, 'cannot apply records');
    }
    this.#isFailing = true;
    onFailure(error);
    if (pipeline.failure === undefined) {
      this.#schedule.after(applyRetryMs, wake, 'retry');
    }
  }

  /** Whether everything that was begun is finished, so that another thread could continue as the writer from the files. */
  get mayMove(): boolean {
    const isStreamingNormally =
      this.#delayMs === 0 && !this.#appliesOnlyOnRefresh && !this.#tolerance.isActive && !this.#isFailing;
    return isStreamingNormally && this.#refreshCall === undefined && this.#pipeline?.hasUnloggedRecords !== true;
  }

  get idleConnection(): ReplicaConnection {
    return this.#connection;
  }

  /** Which old records of the log the content still needs, for example for consumers of change streams. */
  logNeeds(databaseId: Uint8Array): LogRetentionNeeds {
    return this.#connection.readRetentionNeeds(databaseId);
  }

  close(reason = new QuorateError('CANCELLED', 'the database is closing')): void {
    this.#schedule[Symbol.dispose]();
    this.#saveCommitOnClose();
    this.#pipeline?.failArrivals(() => reason);
    this.#refreshCall?.fail(reason);
    this.#services.positions.set('unappliedBytes', 0);
    this.#connection.close();
  }
}

/** Minimum interval between two writes of the commit position, in milliseconds: each costs two fsyncs. */
const writeIntervalMs = 5_000;

/**
 * Stores how far the log of a delayed replica is known to be committed, in the file `committed` next to the log.
 *
 * Other replicas do not need this file: they apply committed records at once, and SQLite stores that position. A delayed replica
 * would lose it at each restart. Then it could not apply anything while its upstream is down, and an upstream restored to an
 * earlier state could make it drop the very records that it was keeping.
 */
class CommitPositionFile {
  readonly #files: FileSystem;
  readonly #clock: Clock;
  readonly #path: string;
  #writtenTxId = 0;
  #writtenAtMs = -Infinity;

  constructor(files: FileSystem, clock: Clock, directory: string) {
    this.#files = files;
    this.#clock = clock;
    this.#path = path.join(directory, 'committed');
  }

  /** The stored position; 0 if there is none for this log. */
  read(log: TransactionLog): number {
    if (!this.#files.existsSync(this.#path)) {
      return 0;
    }
    const text = Buffer.from(this.#files.readFileSync(this.#path)).toString();
    const [, txId = '0', hash = ''] = /^(\d{1,15}) ([0-9a-f]{64})\n$/.exec(text) ?? [];
    const logged = Number(txId) > log.tip.txId ? undefined : log.positionOf(Number(txId));
    return logged !== undefined && Buffer.from(logged.hash).toString('hex') === hash ? Number(txId) : 0;
  }

  /** Writes the position if it has moved and enough time has passed. @throws QuorateError DISK_FULL, IO_ERROR */
  writeThrottled(log: TransactionLog, commitTxId: number): void {
    const now = this.#clock.monotonicMs();
    if (now - this.#writtenAtMs >= writeIntervalMs) {
      this.write(log, commitTxId);
      this.#writtenAtMs = now;
    }
  }

  /** Writes the position if it has moved. @throws QuorateError DISK_FULL, IO_ERROR */
  write(log: TransactionLog, commitTxId: number): void {
    const position = commitTxId > this.#writtenTxId ? log.positionOf(commitTxId) : undefined;
    if (position !== undefined) {
      const text = `${commitTxId} ${Buffer.from(position.hash).toString('hex')}\n`;
      this.#files.writeFileAtomicSync(this.#path, Buffer.from(text));
      this.#writtenTxId = commitTxId;
    }
  }
}
