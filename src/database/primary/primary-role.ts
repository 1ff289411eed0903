/**
 * What the writer does while its database is primary. It queues requests and decides what runs next: a batch of transactions, an
 * interactive transaction, an import, a compaction, or a marker (an empty record at which a verification compares copies). All of them
 * commit through `PrimaryPipeline`.
 */

import { isDeepStrictEqual } from 'node:util';
import { asQuorateError, QuorateError, rethrowIfFatal } from '../../errors/interface.ts';
import type { LogPosition, TransactionLog } from '../../log/interface.ts';
import type { Timer, Timers } from '../../runtime/interface.ts';
import {
  type AutoVacuumMode,
  autoVacuumModeOfFile,
  type CapturedTransaction,
  enforcesForeignKeys,
  importDatabase,
  noFunctions,
  type PrimaryConnection,
  type ProgramFunction,
  type Statement,
  type StatementResult,
  vacuumMarker,
  validateIdempotencyKey,
} from '../../sqlite/interface.ts';
import { Lease, leaseLost } from '../leadership/terms.ts';
import { MergeWork } from '../merge/merge-work.ts';
import type { AckSettings, PauseUntil } from '../types.ts';
import { compact } from '../writer/recovery.ts';
import { WriteTrace } from '../writer/write-trace.ts';
import {
  type AckUpdate,
  type BeginReplyValue,
  type ClientRequest,
  compactResult,
  type ImportSpec,
  type PauseLimits,
  type RoleSettings,
  type TransactionExtras,
} from '../writer/writer-messages.ts';
import { type QueuedRequest, WriterQueue } from '../writer/writer-queue.ts';
import type { PendingCall, WriterRole, WriterServices } from '../writer/writer-role.ts';
import { AckMonitor } from './ack-monitor.ts';
import { defaultAckSettings, maxAckRuleAfter, queuedAckRuleAfter } from './acks.ts';
import { startTerm } from './empty-records.ts';
import { type MaintenancePlan, MaintenancePlanner, needsMaintenance, withCheckpointsDone } from './file-maintenance.ts';
import { EndReasons, InteractiveSession } from './interactive-session.ts';
import type { PendingTransaction } from './pending-transaction.ts';
import { PrimaryPipeline } from './primary-pipeline.ts';
import { writeStoppedError } from './running-write.ts';
import { databaseClosingError, lockTimedOut, writeNotStartedError } from './write-errors.ts';

/** How often time limits are checked while something waits for replicas, in milliseconds. */
const timeoutCheckIntervalMs = 50;

interface StatementOptions {
  /** Whether integers are returned as `bigint`. */
  readonly bigint: boolean;
  /** The SQL functions that the client has defined. */
  readonly functions: readonly ProgramFunction[] | undefined;
  /** Number of the client's request, if it has one. */
  readonly request?: number;
}

interface ClientStatements {
  readonly statements: readonly Statement[];
  readonly bigint: boolean;
  readonly user?: string | undefined;
}

/** The primary role: runs client requests, in batches or one interactive transaction at a time. */
export class PrimaryRole implements WriterRole {
  readonly #services: WriterServices;
  readonly #log: TransactionLog;
  readonly #pipeline: PrimaryPipeline;
  readonly #queue: WriterQueue;
  /** The work of multi-primary replication, which is queued like the transactions of clients. */
  readonly merging: MergeWork;
  #session: InteractiveSession | undefined;
  #runningImport: ImportRun | undefined;
  #lastTransactionId = 0;
  readonly #endReasons = new EndReasons();
  readonly #acks: AckMonitor;
  readonly #lease: Lease;
  readonly #maintenance = new MaintenancePlanner();
  readonly #pause: WritePause;
  #timeoutTimer: Timer | undefined;

  constructor(services: WriterServices, log: TransactionLog, settings: RoleSettings) {
    this.#services = services;
    this.#log = log;
    this.#acks = new AckMonitor({
      database: services.start.name,
      clock: services.runtime.clock,
      logger: services.runtime.logger,
      settings: settings.acks,
      onStatus: (status) => services.outbox.emit(['ack-status', status]),
      directTxId: () => services.directReplicas.durableTxId,
      onReplayExpected: (untilMs) => {
        const { positions } = services;
        positions.set('replayUntilMs', untilMs);
        positions.set('slowestReplayUntilMs', Math.max(untilMs, positions.get('slowestReplayUntilMs')));
      },
    });
    this.#queue = new WriterQueue(this.#acks);
    this.#lease = new Lease(services.positions, services.runtime.clock);
    this.#pause = new WritePause(services.runtime.timers);
    this.#startTerm(settings);
    this.#pipeline = new PrimaryPipeline({
      services,
      log,
      term: settings.term,
      acks: this.#acks,
      lease: this.#lease,
    });
    this.merging = new MergeWork({
      services,
      databaseId: log.databaseId,
      history: this.#pipeline.history,
      acks: () => this.#acks.rule(undefined),
      enqueue: (pending) => this.#enqueue({ kind: 'transact', pending, sinceMs: services.runtime.clock.monotonicMs() }),
    });
    if (this.#pipeline.waitsForReplicas) {
      this.#startTimeoutChecks();
    }
  }

  /** Starts the term, also after a crash before the log had its first record. A new database starts without one. */
  #startTerm({ term, beginsTerm = false, wasPromoted = false }: RoleSettings): void {
    const { tip } = this.#log;
    const isNewDatabase = tip.txId === 0 && !wasPromoted;
    if (beginsTerm || (!isNewDatabase && tip.term < term)) {
      startTerm(this.#services, { log: this.#log, term, acks: this.#acks.rule(undefined).durable });
    }
  }

  /** Updates the positions of the replicas that count, or which of them are connected. Writes may have waited for either. */
  acksChanged(update: AckUpdate): void {
    if ('connected' in update) {
      this.#acks.setConnectedReplicas(update.connected);
      // Requests are parked while they need more replicas than are connected.
      this.#queue.unpark();
    } else {
      this.#acks.updateReplicaPositions(update, this.#log.tip.txId);
    }
    this.commitAcknowledged();
  }

  /** Changes the settings, which can release waiting transactions. */
  configureAcks(settings: AckSettings = defaultAckSettings): void {
    if (!isDeepStrictEqual(settings, this.#acks.settings)) {
      const maxRule = maxAckRuleAfter(this.#acks.settings, settings);
      this.#acks.configure(settings);
      this.#pipeline.lowerAckRequirements(maxRule);
      this.#queue.updateAckRules((pending) => queuedAckRuleAfter(pending, settings, maxRule));
    }
    this.commitAcknowledged();
  }

  /** Commits whatever has enough acknowledgements now, and schedules the next work. */
  commitAcknowledged(): void {
    this.#pipeline.commitAcknowledged();
    this.#services.wake();
  }

  /** Starts a periodic timer that enforces time limits, and degrades to async replication if allowed, while something waits for replicas. */
  #startTimeoutChecks({ resend = false } = {}): void {
    this.#services.outbox.requestAcks(this.#pipeline.ackTarget, { resend });
    this.#timeoutTimer ??= this.#services.runtime.timers.after(timeoutCheckIntervalMs, () => {
      this.#timeoutTimer = undefined;
      if (this.#hasWaiters) {
        this.#acks.checkWaitTime(this.#log.tip.txId);
        this.commitAcknowledged();
        this.#pipeline.failOverdueClients(this.#acks.settings.timeoutMs);
        this.#expireQueued(this.#acks.settings.timeoutMs);
        this.#startTimeoutChecks({ resend: true });
      }
    });
  }

  /** Whether anything waits for replicas or for the end of a pause, so that time limits must be checked. */
  get #hasWaiters(): boolean {
    return this.#pipeline.waitsForReplicas || this.#pause.isPaused || this.#queue.hasParkedRequests;
  }

  /** Fails queued requests that have waited too long for replicas; they were not started. */
  #expireQueued(limitMs: number): void {
    if (!this.#lease.isValid) {
      this.#queue.failAll(leaseLost());
    }
    this.#queue.expireParked();
    const latestMs = this.#acks.replay.overdueSinceMs(limitMs);
    const reason = this.#pipeline.waitsForReplicas ? 'too-few-acks' : 'paused';
    this.#queue.failOlderThan(
      latestMs,
      writeNotStartedError(limitMs, this.#pipeline.waitsForUpload ? 'no-upload' : reason),
    );
    this.#services.wake();
  }

  accept(request: ClientRequest, call: PendingCall): void {
    switch (request[0]) {
      case 'transact': {
        // `extras` has the options that only some transactions use, such as an idempotency key or their own acknowledgement level.
        const [, id, statements, bigint, extras, user] = request;
        return this.#withLockTimeout(call, extras?.lockTimeoutMs, (timedCall, lockDeadlineMs) => {
          const pending = this.#createPending(timedCall, { statements, bigint, user }, extras);
          pending.request = id;
          pending.lockDeadlineMs = lockDeadlineMs;
          const kind = needsMaintenance(pending.statements) ? 'compact' : 'transact';
          this.#enqueue({ kind, pending, sinceMs: pending.sinceMs });
        });
      }
      case 'begin': {
        const [, id, options, user = ''] = request;
        return this.#withLockTimeout(call, options?.lockTimeoutMs, (timedCall, lockDeadlineMs) => {
          const sinceMs = this.#services.runtime.clock.monotonicMs();
          this.#enqueue({ kind: 'begin', request: id, call: timedCall, options, user, sinceMs, lockDeadlineMs });
        });
      }
      case 'run': {
        const [, id, transaction, statement, bigint] = request;
        return call.succeed(
          compactResult(this.runStatement(transaction, statement, { bigint, functions: call.functions, request: id })),
        );
      }
      case 'describe': {
        const [, , transaction, sql] = request;
        return call.succeed(this.#sessionWithFunctions(transaction, call.functions).describe(sql));
      }
      case 'commit': {
        const [, , transaction, extras] = request;
        return this.#endTransaction(transaction, call, (session) => {
          const options = { ...extras, isGated: session.isGated };
          session.commit(this.#createPending(call, { statements: [], bigint: false }, options));
        });
      }
      case 'rollback':
        return this.#endTransaction(request[2], call, (session) => {
          session.abort(undefined);
          const client = { isGated: session.isGated, fail: (error: QuorateError) => call.fail(error) };
          this.#pipeline.holdAnswer(client, () => call.succeed(undefined));
        });
    }
  }

  /** The results inside a transaction may be provisional, so the answer to its end waits, also if an error has ended it already. */
  #endTransaction(id: number, call: PendingCall, end: (session: InteractiveSession) => void): void {
    if (this.#session?.id === id) {
      return end(this.#session);
    }
    const reason = this.#endReasons.consume(id);
    this.#pipeline.holdAnswer(call, () => call.fail(reason));
  }

  /** Queues a request with `enqueue`, and withdraws it if it is still in the queue after `limitMs`. */
  #withLockTimeout(
    call: PendingCall,
    limitMs: number | undefined,
    enqueue: (call: PendingCall, deadlineMs?: number) => void,
  ): void {
    if (limitMs === undefined) {
      return enqueue(call);
    }
    const { clock, timers } = this.#services.runtime;
    const deadlineMs = clock.monotonicMs() + limitMs;
    let timer: Timer | undefined;
    const timedCall: PendingCall = {
      functions: call.functions,
      succeed: (value) => {
        timer?.cancel();
        call.succeed(value);
      },
      fail: (error) => {
        timer?.cancel();
        call.fail(error);
      },
    };
    enqueue(timedCall, deadlineMs);
    timer = timers.after(limitMs, () => this.#queue.failPastLockDeadline(deadlineMs, lockTimedOut(limitMs)));
  }

  /** Runs a statement of an interactive transaction. */
  runStatement(
    transaction: number,
    statement: Statement,
    { bigint, functions, request = 0 }: StatementOptions,
  ): StatementResult {
    this.#lease.awaitRenewalSync(this.#session?.workMs ?? 0);
    this.#lease.requireValid();
    return this.#sessionWithFunctions(transaction, functions).run(statement, { bigint, request });
  }

  /** Returns an open transaction, after defining the client's SQL functions again: it may have added some since the last statement. */
  #sessionWithFunctions(id: number, functions = noFunctions): InteractiveSession {
    const session = this.#requireSession(id);
    this.#pipeline.connection?.useFunctions(functions);
    return session;
  }

  /** Fails a client's transaction if it has not begun. */
  withdraw(request: number): void {
    this.#queue.failRequest(request, writeStoppedError());
  }

  #enqueue(entry: QueuedRequest): void {
    this.#queue.push(entry);
    this.#services.wake();
  }

  #requireSession(id: number): InteractiveSession {
    if (this.#session?.id === id) {
      return this.#session;
    }
    throw this.#endReasons.consume(id);
  }

  /** Whether nothing can run until replicas acknowledge or a verification releases its marker. */
  get #isBlocked(): boolean {
    return this.#pipeline.isBlocked || this.#services.markers.isWriterPaused;
  }

  /** Whether `work` would only begin an interactive transaction, which takes no time worth mentioning. */
  get beginsTransactionNext(): boolean {
    const isFree = this.#session === undefined && this.#runningImport === undefined && !this.#isBlocked;
    return isFree && this.#queue.first?.kind === 'begin';
  }

  work(): boolean {
    if (this.#hasWaiters) {
      this.#startTimeoutChecks();
    }
    if (this.#pipeline.isBlocked && this.#session === undefined) {
      this.#answerPauseIfDrained();
    }
    if (this.#isBlocked) {
      return false;
    }
    if (this.#runningImport !== undefined) {
      this.#importChunk(this.#runningImport);
      return true;
    }
    if (this.#session !== undefined) {
      return false;
    }
    if (this.#pause.isPaused) {
      this.#answerPauseIfDrained();
      return false;
    }
    this.#pipeline.reopenWhenDue();
    const { first } = this.#queue;
    if (first !== undefined) {
      this.#runNextRequest(first);
    }
    if (this.#hasWaiters) {
      this.#startTimeoutChecks();
    }
    return this.#session === undefined && !this.#isBlocked && this.#queue.first !== undefined;
  }

  /** Runs the first request of the queue, and with a transaction those that can share its commit. */
  #runNextRequest(first: QueuedRequest): void {
    try {
      this.#lease.requireValid();
      const connection = this.#pipeline.ensureOpenWithFunctions(functionsOf(first));
      switch (first.kind) {
        case 'transact': {
          const { foreignKeys } = first.pending;
          const next = () => this.#queue.shiftTransaction(first.pending);
          this.#queue.putBack(this.#pipeline.runBatch(next, { foreignKeys }));
          break;
        }
        case 'begin':
          this.#beginSession(connection, first);
          this.#queue.shift();
          break;
        case 'marker':
          this.#pipeline.commitMarker(first.marker, first.call);
          this.#queue.shift();
          break;
        case 'import':
          if (this.#adoptAutoVacuum(connection, first.spec)) {
            break;
          }
          this.#queue.shift();
          this.#runningImport = new ImportRun(connection, first.spec, first.call, {
            maxTransactionBytes: this.#services.start.limits.maxTransactionBytes,
            // A large import runs in one critical section. A node that stops would abandon it unless it reported its progress.
            onProgress: () => this.#services.positions.resetWatchdog(),
          });
          this.#services.wake();
          break;
        case 'compact':
          this.#queue.shift();
          this.#maintainFile(connection, first.pending);
          break;
      }
    } catch (error) {
      rethrowIfFatal(error);
      this.#pipeline.connection?.rollback();
      this.#queue.failAll(asQuorateError(error));
    }
  }

  /** Checkpoints or compacts the file, and then runs the statements. Replicas repeat a compaction when they read the log. */
  #maintainFile(connection: PrimaryConnection, request: PendingTransaction): void {
    let pending: PendingTransaction;
    let plan: MaintenancePlan;
    try {
      plan = this.#maintenance.plan(connection, request);
      pending = { ...request, statements: withCheckpointsDone(request.statements, this.#services.checkpoint) };
      if (plan.kind !== 'none') {
        this.#compact(connection, request, plan.autoVacuum);
      }
    } catch (error) {
      return request.fail(asQuorateError(error));
    }
    if (plan.kind === 'vacuum') {
      return this.#logVacuum(pending);
    }
    this.#queue.putBack([pending]);
    if (plan.kind === 'new-mode') {
      this.#logAutoVacuum(connection, plan.autoVacuum);
    }
  }

  /** Gives a new database the mode of the file that it is about to import. Returns whether that has begun a commit. */
  #adoptAutoVacuum(connection: PrimaryConnection, { sourcePath }: ImportSpec): boolean {
    let mode: AutoVacuumMode;
    try {
      mode = autoVacuumModeOfFile(sourcePath);
    } catch {
      // The import reports what is wrong with the file.
      return false;
    }
    if (mode === 0 || connection.autoVacuumChange(mode) !== 'rebuild') {
      return false;
    }
    this.#compact(connection, {}, mode);
    this.#logAutoVacuum(connection, mode);
    return true;
  }

  /** The mode has a record of its own, because the file keeps it even if the request then fails. */
  #logAutoVacuum(connection: PrimaryConnection, mode: AutoVacuumMode): void {
    connection.begin();
    const reply = { acks: this.#acks.rule(undefined), succeed: () => {}, fail: () => {} };
    this.#pipeline.commitAlone(connection.markerRecord(vacuumMarker('mode', mode)), reply);
  }

  #compact(
    connection: PrimaryConnection,
    { request = 0 }: Pick<PendingTransaction, 'request'>,
    autoVacuum?: AutoVacuumMode,
  ): void {
    const { clock } = this.#services.runtime;
    const sinceMs = clock.monotonicMs();
    this.#pipeline.running.resetProgress();
    this.#pipeline.running.run(request, () => compact(connection, this.#services, autoVacuum));
    this.#pipeline.addWorkTime(clock.monotonicMs() - sinceMs);
  }

  #logVacuum(pending: PendingTransaction): void {
    const batch = [pending];
    try {
      this.#pipeline.runBatch(() => batch.shift());
    } catch (error) {
      // If the batch could not begin, it has not taken the request, which is no longer in the queue either.
      batch.shift()?.fail(asQuorateError(error));
      throw error;
    }
  }

  #beginSession(connection: PrimaryConnection, { call, options }: Extract<QueuedRequest, { kind: 'begin' }>): void {
    // Ids must not repeat after a change of the role or the thread: a late request for an ended transaction would run in a new one.
    this.#lastTransactionId = Math.max(this.#lastTransactionId + 1, this.#services.positions.logicalClock);
    const id = this.#lastTransactionId;
    this.#session = new InteractiveSession({
      id,
      connection,
      begin: options,
      pipeline: this.#pipeline,
      timers: this.#services.runtime.timers,
      clock: this.#services.runtime.clock,
      limits: this.#services.start.limits,
      onEnd: (reason) => this.#endSession(id, reason),
    });
    const { txId, term } = this.#log.tip;
    const begun: BeginReplyValue = [id, { txId, term }];
    call.succeed(begun);
  }

  #endSession(id: number, reason: QuorateError | undefined): void {
    this.#session = undefined;
    if (reason !== undefined) {
      this.#endReasons.add(id, reason);
    }
    this.#services.wake();
  }

  /** Queues a record that changes nothing. Answers when SQLite has committed it and nothing after it. */
  writeMarker(marker: Uint8Array, call: PendingCall): void {
    this.#enqueue({ kind: 'marker', marker, call, sinceMs: this.#services.runtime.clock.monotonicMs() });
  }

  /** Queues the import of a SQLite file, which replicas receive like any write. Other writes wait meanwhile. */
  importFrom(spec: ImportSpec, call: PendingCall): void {
    this.#enqueue({ kind: 'import', spec, call, sinceMs: this.#services.runtime.clock.monotonicMs() });
  }

  #importChunk(running: ImportRun): void {
    const fail = (error: QuorateError) => running.fail(error);
    const reply = { acks: this.#acks.rule(undefined), succeed: () => {}, fail };
    const hasMore = running.importNextChunk((captured) => {
      this.#services.freeSpace.requireSpace();
      this.#pipeline.commitAlone(captured, reply);
    });
    if (!hasMore) {
      this.#runningImport = undefined;
    }
  }

  /**
   * Pauses new writes, and answers the call when all started ones are committed or logged, as `limits.until` says. An open interactive
   * transaction is rolled back if it does not finish within the time limit, unless `limits` spares it.
   */
  pauseWrites(limits: PauseLimits, call: PendingCall): void {
    if (this.#runningImport !== undefined) {
      throw new QuorateError('OVERLOADED', 'an import is running', { hint: 'Retry when it has finished.' });
    }
    this.#pause.begin(limits, call, () => this.#onPauseTimeout(limits));
    this.#services.wake();
  }

  #onPauseTimeout({ limitMs, sparesTransaction }: PauseLimits): void {
    if (sparesTransaction && this.#session !== undefined) {
      this.#pause.end(new QuorateError('DATABASE_LOCKED', `a transaction is still open after ${limitMs} ms`));
      this.#services.wake();
      return;
    }
    this.#session?.abort(
      new QuorateError('STEPPED_DOWN', 'the transaction was rolled back: another node is becoming primary', {
        hint: 'Retry the whole transaction.',
      }),
    );
    if (this.#pipeline.waitsForReplicas) {
      const message = `the replicas did not acknowledge all writes within ${limitMs} ms; writes have resumed`;
      this.#pause.end(new QuorateError('QUORUM_UNAVAILABLE', message, { hint: 'Check: quorate status DATABASE' }));
    }
    this.#services.wake();
  }

  /** Completes a pause when nothing runs any more and all writes are committed, or at least logged. */
  #answerPauseIfDrained(): void {
    if (this.#pause.isAwaited(this.#pipeline.waitsForReplicas ? 'logged' : 'committed')) {
      this.#pause.answerCaller(this.#log.tip);
    }
  }

  resumeWrites(): void {
    this.#pause.end(new QuorateError('CANCELLED', 'writes have resumed'));
    this.#services.wake();
  }

  get hasLease(): boolean {
    return this.#lease.isValid;
  }

  /** Whether another thread could continue as the writer. It inherits provisional transactions, but no other unfinished work. */
  get mayMove(): boolean {
    const isWorking = this.#session !== undefined || this.#runningImport !== undefined;
    const isAwaited = this.#pipeline.owesAnswers || this.#pause.isPaused || this.#queue.hasParkedRequests;
    return !isWorking && !isAwaited && this.#pipeline.isHealthy && this.#acks.status !== 'degraded';
  }

  /** Whether no work needs the connection. */
  get mayCloseConnection(): boolean {
    const isIdle = this.mayMove && !this.#hasWaiters && this.#queue.first === undefined;
    return isIdle && this.idleConnection?.multiPrimaryRole === undefined;
  }

  /** Closes the connection to an application file until the next write. */
  closeConnection(): void {
    this.#pipeline.closeConnection();
  }

  get idleConnection(): PrimaryConnection | undefined {
    return this.#pipeline.isHealthy && this.#pipeline.connection?.inTransaction === false
      ? this.#pipeline.connection
      : undefined;
  }

  /** Which old records the log must keep because the content refers to them, for example for consumers of change streams. */
  logNeeds(databaseId: Uint8Array): ReturnType<WriterRole['logNeeds']> {
    return this.#pipeline.connection?.readRetentionNeeds(databaseId);
  }

  close(reason = databaseClosingError()): void {
    this.#timeoutTimer?.cancel();
    this.#services.positions.set('replayUntilMs', 0);
    this.#session?.abort(reason);
    this.#pipeline.failWaitingAsInDoubt(reason);
    this.#runningImport?.abort(reason);
    this.#runningImport = undefined;
    this.#queue.failAll(reason);
    this.#pause.end(reason);
    this.merging.close();
    this.#pipeline.close();
  }

  #createPending(
    call: PendingCall,
    { statements, bigint, user }: ClientStatements,
    { acks, key, keepsResults = false, isGated, pragmas, trace: traceparent }: TransactionExtras = {},
  ): PendingTransaction & { readonly sinceMs: number; request: number; lockDeadlineMs: number | undefined } {
    if (key !== undefined) {
      validateIdempotencyKey(key);
    }
    const succeed: PendingTransaction['succeed'] = (...answer) => call.succeed(answer);
    const { clock } = this.#services.runtime;
    const sinceMs = clock.monotonicMs();
    const rule = this.#acks.rule(acks);
    const trace = traceparent === undefined ? undefined : new WriteTrace(traceparent, clock);
    const foreignKeys = enforcesForeignKeys(statements, pragmas);
    const fail = (error: QuorateError) => call.fail(error);
    return {
      statements,
      bigint,
      foreignKeys,
      pragmas,
      functions: call.functions,
      lockDeadlineMs: undefined,
      key,
      keepsResults,
      isOfClient: true,
      isGated,
      ackLevel: acks,
      acks: rule,
      trace,
      user,
      request: 0,
      sinceMs,
      succeed,
      fail,
    };
  }
}

/** The SQL functions that a request may call. VACUUM gets none, because the indexes that it rebuilds must not depend on its client. */
function functionsOf(entry: QueuedRequest): readonly ProgramFunction[] {
  const client = 'pending' in entry ? entry.pending : entry.call;
  return entry.kind === 'compact' ? noFunctions : (client.functions ?? noFunctions);
}

/** Pauses new writes on a primary, so that another node can take over. */
class WritePause {
  readonly #timers: Timers;
  /** The caller that waits until all writes have finished. */
  #call: PendingCall | undefined;
  #awaitedState: PauseUntil = 'committed';
  #timer: Timer | undefined;
  #isPaused = false;

  constructor(timers: Timers) {
    this.#timers = timers;
  }

  get isPaused(): boolean {
    return this.#isPaused;
  }

  /** @param onTimeout called when the writes do not finish in time, before the call is answered */
  begin({ limitMs, until }: PauseLimits, call: PendingCall, onTimeout: () => void): void {
    if (this.#isPaused) {
      throw new QuorateError('OVERLOADED', 'writes are already paused', { hint: 'Resume them first.' });
    }
    this.#isPaused = true;
    this.#call = call;
    this.#awaitedState = until;
    this.#timer = this.#timers.after(limitMs, onTimeout);
  }

  /** Whether a caller waits for this state. */
  isAwaited(reached: PauseUntil): boolean {
    return this.#call !== undefined && (reached === 'committed' || this.#awaitedState === 'logged');
  }

  /** Answers the caller: all writes have finished. */
  answerCaller(position: LogPosition): void {
    this.#timer?.cancel();
    this.#call?.succeed(position);
    this.#call = undefined;
  }

  /** Resumes writes; a caller that still waits fails with `reason`. */
  end(reason: QuorateError): void {
    this.#timer?.cancel();
    this.#isPaused = false;
    this.#call?.fail(reason);
    this.#call = undefined;
  }
}

/** Chunk limits with which a whole file is imported in one transaction. */
const noChunkLimits = { chunkBytes: Number.POSITIVE_INFINITY, chunkSteps: Number.POSITIVE_INFINITY };

/** The default chunks need a limit of a few megabytes. A record also has headers for each row, and the row that ends its chunk. */
function chunkLimitsFor(maxTransactionBytes: number): { readonly chunkBytes?: number; readonly chunkSteps?: number } {
  const isSmall = maxTransactionBytes < 16 * 1024 * 1024;
  return isSmall ? { chunkBytes: maxTransactionBytes / 4, chunkSteps: maxTransactionBytes / 1024 } : {};
}

/** Imports a SQLite file, in one transaction or chunk by chunk. */
class ImportRun {
  readonly #chunks: ReturnType<typeof importDatabase>;
  readonly #call: PendingCall;
  #hasFailed = false;

  constructor(
    connection: PrimaryConnection,
    spec: ImportSpec,
    call: PendingCall,
    { maxTransactionBytes, onProgress }: { readonly maxTransactionBytes: number; readonly onProgress: () => void },
  ) {
    const limits = spec.inParts ? chunkLimitsFor(maxTransactionBytes) : noChunkLimits;
    this.#chunks = importDatabase(connection, spec.sourcePath, { ...limits, onProgress });
    this.#call = call;
  }

  /** Imports one chunk and passes it to `commit`; returns whether there is more to do. */
  importNextChunk(commit: (captured: CapturedTransaction) => void): boolean {
    if (this.#hasFailed) {
      this.#chunks.return();
      return false;
    }
    try {
      const next = this.#chunks.next();
      if (next.done === true) {
        this.#call.succeed(undefined);
        return false;
      }
      commit(next.value.captured);
      return true;
    } catch (error) {
      rethrowIfFatal(error);
      this.abort(asQuorateError(error));
      return false;
    }
  }

  /** Fails the client's call. Only the next `importNextChunk` ends the import, because its last chunk may still wait for replicas. */
  fail(reason: QuorateError): void {
    if (!this.#hasFailed) {
      this.#hasFailed = true;
      this.#call.fail(reason);
    }
  }

  abort(reason: QuorateError): void {
    this.#chunks.return();
    this.fail(reason);
  }
}
