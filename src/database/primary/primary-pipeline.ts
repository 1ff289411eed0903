/**
 * The commit pipeline of a primary: group commit across SQLite, the transaction log and the replicas.
 *
 * The obvious approach is to commit each transaction in SQLite, and then to log and replicate it. That fails in two ways. Readers would see
 * a transaction that a crash or a failover can still lose (I2), and after a crash SQLite could have changes that the log lacks, so that no
 * replica would ever get them (I4). It also costs one fsync for each transaction.
 *
 * Instead, SQLite commits last, and waiting transactions share the work as one batch:
 * 1. Execute: all of them run in one SQLite transaction. A failed one is rolled back to its savepoint and leaves no trace (I8). If it rolls
 *    back the whole SQLite transaction, the others run again. The first has no savepoint: if it fails, the batch starts again without it.
 * 2. Log: the new position is written into the open SQLite transaction, and all records are appended with one write and one fsync. If
 *    clients need acknowledgements, the records are sent before that fsync, so that the replicas sync at the same time.
 *    A transaction in chunks ends its batch, and takes several writes, each of which replicas can fetch at once.
 * 3. Await acknowledgements: the SQLite transaction stays open, and no other batch starts, until enough replicas have the records on disk,
 *    or the bucket has them, so that an acknowledged write survives a failover (I1). The lease is checked before logging, before the
 *    commit and before each answer, which fences a former primary.
 * 4. Commit in SQLite, publish the position, and answer the clients. Those at the level `applied` wait longer, but block nobody.
 *
 * After a crash, SQLite can therefore be behind the log but never ahead, and opening replays the missing records, so no acknowledged write
 * is lost (I10). The price is that this primary cannot take back a batch once it is logged. Its clients then get COMMIT_IN_DOUBT after a
 * timeout, the end of the lease or a failed fsync, and the batch may still commit later.
 *
 * With the output gate, SQLite commits after step 2, and only the answers wait for step 3: see ../output-gate/DESIGN.md.
 */
import path from 'node:path';
import { asQuorateError, assertInvariant, FatalError, QuorateError, rethrowIfFatal } from '../../errors/interface.ts';
import { RecordEncoder, type TransactionLog } from '../../log/interface.ts';
import type { VisibleHistory } from '../../position/interface.ts';
import type { Timer } from '../../runtime/interface.ts';
import {
  type CapturedTransaction,
  type CaptureProgress,
  type EarlierChunks,
  isPartial,
  type KeyedTransaction,
  type PrimaryConnection,
  type ProgramFunction,
  type RecordHistory,
  tablesWithRules,
} from '../../sqlite/interface.ts';
import { requireFreeBytes } from '../free-space-guard.ts';
import { type Lease, leaseLost } from '../leadership/terms.ts';
import { unacknowledgedReadError } from '../output-gate/output-gate.ts';
import type { BeginOptions } from '../types.ts';
import { openAtLogEnd } from '../writer/recovery.ts';
import type { RecordTrace, WriteStep, WriteTrace } from '../writer/write-trace.ts';
import type { CompactResult } from '../writer/writer-messages.ts';
import type { PendingCall, WriterServices } from '../writer/writer-role.ts';
import type { AckMonitor } from './ack-monitor.ts';
import { type AckRule, type AckTarget, asyncRule, noAckGoal } from './acks.ts';
import { ClientAnswers } from './client-answers.ts';
import {
  BatchHistory,
  type CommitBatch,
  countIdempotencyKeys,
  type ExecutedTransaction,
  failAll,
  weakenBatch,
} from './commit-batch.ts';
import { abandonIncompleteTransaction } from './empty-records.ts';
import { loggedResultsOf, type PendingTransaction, runTransaction } from './pending-transaction.ts';
import { RunningWrite } from './running-write.ts';
import { inDoubt, leaseEnded, notAcknowledgedError, notUploadedError } from './write-errors.ts';

/** Number of chunks in one write to the log. */
const chunksPerFrame = 4;

/** Maximum size of the provisional records, in bytes. */
const maxProvisionalBytes = 64 * 1024 * 1024;

/** How often a failed database tries to reopen, in milliseconds. */
const reopenIntervalMs = 1000;

export interface PrimaryPipelineOptions {
  readonly services: WriterServices;
  readonly log: TransactionLog;
  readonly term: number;
  readonly acks: AckMonitor;
  readonly lease: Lease;
}

/** A transaction whose records are encoded only when they are logged, because they do not fit into memory. */
interface ChunkedTransaction {
  readonly earlier: NonNullable<CapturedTransaction['earlier']>;
  readonly last: Parameters<RecordEncoder['add']>[0];
}

/** Commits batches, and owns the writing SQLite connection, which it opens again after a failure. */
export class PrimaryPipeline {
  readonly #services: WriterServices;
  readonly #log: TransactionLog;
  readonly #term: number;
  readonly #acks: AckMonitor;
  readonly #lease: Lease;
  readonly #encoder: RecordEncoder;
  readonly history: RecordHistory;
  readonly running: RunningWrite;
  /** Milliseconds that the changes of the next batch have taken. Replicas need a similar time for them. */
  #workMs = 0;
  #connection: PrimaryConnection | undefined;
  /** The batch that is in the log while its SQLite transaction is still open. It waits for replicas, or for a renewal of the lease. */
  #awaitingAcks: CommitBatch | undefined;
  /** The batches before it, which SQLite has committed ahead of their acknowledgements, oldest first. */
  #provisional: CommitBatch[] = [];
  /** The failed transactions of the current batch. With the output gate, their errors wait for the transactions that may have caused them. */
  readonly #refusals: { readonly pending: PendingTransaction; readonly error: QuorateError }[] = [];
  readonly #answers: ClientAnswers;
  /** The last transaction of the current batch, if it has chunks. */
  #chunked: ChunkedTransaction | undefined;
  /** Traced transactions of the current batch. */
  #tracedTransactions: { readonly txId: number; readonly trace: WriteTrace }[] = [];
  /** The end of the log has not been acknowledged since this role started: reads do not see it, and writes wait. */
  #tailAwaitsAcks = false;
  #failure: QuorateError | undefined;
  #isFatal = false;
  #nextReopenAtMs = 0;
  #reopenTimer: Timer | undefined;

  /** Opens SQLite at the end of the log. If that end is not yet committed, waits for acknowledgements first. */
  constructor({ services, log, term, acks, lease }: PrimaryPipelineOptions) {
    this.#services = services;
    this.#log = log;
    this.#term = term;
    this.#acks = acks;
    this.#lease = lease;
    this.#answers = new ClientAnswers({ services, term, acks, lease });
    this.#encoder = new RecordEncoder(log.tip);
    this.history = new BatchHistory(log, this.#encoder);
    this.running = new RunningWrite(services.positions, services.runtime.clock, services.start.limits.writeTimeoutMs);
    if (!this.#isFileReleased) {
      this.#openAtAnyEnd();
    }
  }

  get #isFileReleased(): boolean {
    return this.#services.fileGuard?.()?.isReleased === true;
  }

  /** Closes the idle connection of an application file until the next write. */
  closeConnection(): void {
    this.#connection?.close();
    this.#connection = undefined;
  }

  /**
   * Commits one batch of the transactions from `next`, and answers their clients.
   * @returns transactions that were rolled back with another one and no longer fit into the batch; the caller must queue them again
   * @throws QuorateError if a batch cannot begin, after all that were taken from `next` have failed with it; FatalError
   */
  runBatch(next: () => PendingTransaction | undefined, options?: BeginOptions): readonly PendingTransaction[] {
    try {
      return this.#runBatch(next, options);
    } finally {
      for (const { pending, error } of this.#refusals.splice(0)) {
        this.holdAnswer(pending, () => pending.fail(error));
      }
    }
  }

  /** Gives an answer that may depend on uncommitted transactions when they have committed. */
  holdAnswer(client: Pick<PendingTransaction, 'fail' | 'isGated'>, answer: () => void): void {
    const batch = this.#awaitingAcks ?? (client.isGated ? undefined : this.#provisional.at(-1));
    if (batch === undefined || !this.#holdsAnswers) {
      return answer();
    }
    const fail = () => client.fail(unacknowledgedReadError());
    batch.executed.push({ pending: { acks: asyncRule, succeed: answer, fail }, results: [], txId: batch.txId });
  }

  get #holdsAnswers(): boolean {
    return this.#services.start.limits.outputGate || this.#provisional.length > 0;
  }

  #runBatch(next: () => PendingTransaction | undefined, options?: BeginOptions): readonly PendingTransaction[] {
    let rerun: PendingTransaction[] = [];
    let batch = this.#executeBatch(next, options);
    try {
      while (batch.rolledBack !== undefined) {
        rerun = [...batch.rolledBack, ...rerun];
        batch = this.#executeBatch(() => rerun.shift(), options);
      }
    } catch (error) {
      // These transactions have left the queue, so nobody else would answer their clients.
      for (const pending of rerun) {
        pending.fail(asQuorateError(error));
      }
      throw error;
    }
    try {
      this.#persist(batch.executed);
    } catch (cause) {
      // Expected failures are answered inside. After any other, the batch may be logged and partly answered. The end of the writer reports
      // an unknown outcome to the remaining clients, who would otherwise wait forever.
      const { code, message } = asQuorateError(cause);
      throw new FatalError(code, message, { cause });
    }
    return rerun;
  }

  /** @throws QuorateError QUORUM_UNAVAILABLE for changes that need more replicas than have been connected for a while */
  requireConnectedReplicas({ operations, earlier }: CapturedTransaction, rule: AckRule): void {
    const refusal = operations.length === 0 ? undefined : this.#acks.refusal(rule);
    if (refusal !== undefined) {
      earlier?.chunks[Symbol.dispose]();
      throw refusal;
    }
  }

  /** Commits a transaction that ran in its own SQLite transaction, outside any batch. */
  commitAlone(captured: CapturedTransaction, pending: ExecutedTransaction['pending']): void {
    this.#beginBatch();
    this.#persist([{ pending, results: [], txId: this.#encodeRecord(captured, pending.trace) }]);
  }

  /**
   * Writes a record that contains only a marker, at which copies are compared. If a verification waits for it, nothing else commits until
   * that is done.
   */
  commitMarker(marker: Uint8Array, call: PendingCall): void {
    const { markers } = this.#services;
    const connection = this.#openConnection;
    const captured = connection.markerRecord(marker);
    const awaited = markers.findAwaitedMarker(captured.operations);
    connection.begin();
    this.commitAlone(captured, {
      // A marker is answered when it is committed, even if clients wait until replicas have applied their transactions.
      acks: { ...this.#acks.rule(undefined), applied: 0 },
      succeed: (_term, txId) => {
        if (awaited !== undefined) {
          markers.pauseAt(awaited, txId);
        }
        call.succeed(txId);
      },
      fail: (error) => call.fail(error),
    });
  }

  /**
   * Runs transactions until the batch reaches a limit. A statement with `OR ROLLBACK` or `RAISE(ROLLBACK)` rolls back the whole SQLite
   * transaction: then only its own client gets an error, and the others are returned as `rolledBack`.
   */
  #executeBatch(
    next: () => PendingTransaction | undefined,
    options: BeginOptions | undefined,
  ): { executed: ExecutedTransaction[]; rolledBack: PendingTransaction[] | undefined } {
    const connection = this.#openConnection;
    const { runtime, start } = this.#services;
    const { clock } = runtime;
    const { limits } = start;
    const ran: PendingTransaction[] = [];
    const executed: ExecutedTransaction[] = [];
    // The limits `maxGroup…` bound one batch (group commit).
    const startMs = clock.monotonicMs();
    const endMs = startMs + limits.maxGroupMs;
    this.#beginBatch();
    connection.begin(options);
    let isFull = false;
    for (let pending = next(); pending !== undefined; pending = isFull ? undefined : next()) {
      try {
        executed.push(this.#executeTransaction(pending, { isFirst: ran.length === 0 }));
        ran.push(pending);
      } catch (error) {
        this.#refuse(pending, asQuorateError(error));
        if (!connection.inTransaction) {
          return { executed: [], rolledBack: ran };
        }
      }
      isFull =
        this.#chunked !== undefined ||
        ran.length >= limits.maxGroupTransactions ||
        clock.monotonicMs() > endMs ||
        this.#encoder.bytes.length >= limits.maxGroupBytes;
    }
    this.#services.positions.set('request', 0);
    this.addWorkTime(clock.monotonicMs() - startMs);
    return { executed, rolledBack: undefined };
  }

  /** The node's own work learns of a failure at once: a merge must not run the transactions that follow a failed one. */
  #refuse(pending: PendingTransaction, error: QuorateError): void {
    if (pending.isOfClient && this.#holdsAnswers) {
      this.#refusals.push({ pending, error });
    } else {
      pending.fail(error);
    }
  }

  /** Reports the time of changes that the next commit has, and that were not made by `runBatch`. */
  addWorkTime(durationMs: number): void {
    this.#workMs += durationMs;
  }

  #beginBatch(): void {
    assertInvariant(this.#awaitingAcks === undefined, 'I2: no batch begins while another one waits for its commit');
    this.#encoder.reset(this.#log.tip);
    this.#tracedTransactions = [];
  }

  /** The id, term and time of the record that would follow `txId`. */
  describeNextRecord(txId = this.#log.tip.txId): Omit<KeyedTransaction, 'key'> {
    return { txId: txId + 1, term: this.#term, timeMs: Math.floor(this.#services.runtime.clock.nowMs()) };
  }

  #executeTransaction(pending: PendingTransaction, { isFirst }: { readonly isFirst: boolean }): ExecutedTransaction {
    const { trace } = pending;
    trace?.endStep('queue');
    // Publishes the id of the running request, so that the node can tell which statements the writer runs; 0 means none.
    this.#services.positions.set('request', pending.request ?? 0);
    this.running.resetProgress();
    const connection = this.#openConnection;
    const { clock } = this.#services.runtime;
    const earlierVersionReplicas = this.#services.earlierVersionReplicas();
    const run = runTransaction(connection, pending, this.describeNextRecord(this.#lastTxId()), {
      clock,
      running: this.running,
      isFirst,
      earlierVersionReplicas,
    });
    trace?.endStep('execute');
    if ('repeats' in run) {
      const { txId, term } = run.repeats;
      return { pending, results: pending.keepsResults === true ? this.#loggedResults(txId) : [], txId, term };
    }
    try {
      return { pending, results: run.results, txId: this.#encodeRecord(run.captured, trace) };
    } catch (error) {
      // The changes of this transaction must not commit without a record, so roll back the batch; the others run again.
      connection.rollback(error);
      throw error;
    }
  }

  /** The results that were logged with an earlier transaction; none if its record is gone. */
  #loggedResults(txId: number): readonly CompactResult[] {
    const [record] = txId < this.history.firstTxId ? [] : this.history.records(txId);
    return loggedResultsOf(record);
  }

  /** Adds the record of a transaction, if it needs one, and returns the transaction id for the client. */
  #encodeRecord(captured: CapturedTransaction, trace: WriteTrace | undefined): number {
    const { hybridClock, start } = this.#services;
    const last = this.#lastTxId();
    if (captured.operations.length === 0) {
      return last;
    }
    const { timeMs, timeCounter } = hybridClock.next();
    const { operations, schemaHash, earlier } = captured;
    const txId = last + (earlier?.chunks.count ?? 0) + 1;
    const record = { txId, term: this.#term, timeMs, timeCounter, origin: start.origin, schemaHash, operations };
    if (earlier === undefined) {
      this.#encoder.add(record);
    } else {
      this.#requireSpaceFor(earlier.chunks);
      this.#chunked = { earlier, last: record };
    }
    if (trace !== undefined) {
      this.#tracedTransactions.push({ txId, trace });
    }
    return txId;
  }

  /** Chunks that fill the disk would stay in the log although their transaction fails. @throws QuorateError DISK_FULL */
  #requireSpaceFor(chunks: EarlierChunks): void {
    const { runtime, file, start } = this.#services;
    try {
      requireFreeBytes(runtime.files, path.dirname(file()), chunks.sizeBytes, start.limits.minFreeBytes);
    } catch (error) {
      chunks[Symbol.dispose]();
      throw error;
    }
  }

  /** Ends a trace step for the whole batch. */
  #endTraceStep(step: WriteStep): void {
    for (const { trace } of this.#tracedTransactions) {
      trace.endStep(step);
    }
  }

  #lastTxId(): number {
    return this.#log.tip.txId + this.#encoder.count;
  }

  /** Logs and fsyncs the open SQLite transaction, and commits it once enough replicas have it. */
  #persist(executed: ExecutedTransaction[]): void {
    const { clock } = this.#services.runtime;
    const chunked = this.#chunked;
    using _chunks = chunked?.earlier.chunks;
    const workStartMs = clock.monotonicMs() - this.#workMs;
    this.#lease.awaitRenewalSync(this.#workMs);
    this.#chunked = undefined;
    this.#workMs = 0;
    if (!this.#lease.isValid) {
      this.#openConnection.rollback();
      return failAll(executed, leaseLost());
    }
    const { tip: tipBefore, recordBytes: startBytes } = this.#log;
    const hasRecords = this.#encoder.count > 0 || chunked !== undefined;
    const requiredAcks = hasRecords ? Math.max(0, ...executed.map(({ pending }) => pending.acks.durable)) : 0;
    try {
      if (chunked !== undefined) {
        this.#appendEarlierChunks(chunked);
      }
      if (hasRecords) {
        this.#append(requiredAcks);
      }
    } catch (error) {
      rethrowIfFatal(error);
      return this.#failAppend(executed, error, { hasLoggedPart: this.#log.tip !== tipBefore });
    }
    const workMs = clock.monotonicMs() - workStartMs;
    if (hasRecords && !this.#makeDurable(executed)) {
      return;
    }
    const sinceMs = clock.monotonicMs();
    if (hasRecords) {
      this.#acks.replay.begin(this.#log.tip.txId, workMs);
    }
    const needsUpload = hasRecords && executed.some(({ pending }) => pending.acks.needsUpload);
    const mayBeProvisional =
      this.#services.start.limits.outputGate &&
      chunked === undefined &&
      executed.every(({ pending }) => pending.isOfClient);
    const { txId } = this.#log.tip;
    this.#awaitingAcks = {
      executed,
      hasRecords,
      txId,
      startBytes,
      requiredAcks,
      needsUpload,
      sinceMs,
      mayBeProvisional,
    };
    this.commitAcknowledged();
  }

  /** Logs the batch without its last record, which is in the encoder afterwards. */
  #appendEarlierChunks({ earlier: { chunks, schemaHash }, last }: ChunkedTransaction): void {
    const { positions, outbox } = this.#services;
    for (const operations of chunks) {
      this.#encoder.add({ ...last, txId: this.#lastTxId() + 1, schemaHash, operations });
      if (this.#encoder.bytes.length >= chunksPerFrame * chunks.chunkBytes) {
        this.#appendFrame();
        positions.set('tipBytes', this.#log.recordBytes);
        outbox.queueAppendedRecords(this.#encoder.bytes);
        outbox.flush();
        this.#encoder.reset(this.#log.tip);
        this.#log.sync();
        positions.set('durable', this.#log.tip.txId);
      }
    }
    this.#encoder.add(last);
  }

  #appendFrame(): void {
    const { positions } = this.#services;
    assertInvariant(positions.isWriterBusy, 'I5: a primary appends to its log only under the writer lock');
    this.#log.append(this.#encoder.bytes, this.#encoder.count, this.#encoder.end);
    positions.set('tip', this.#log.tip.txId);
  }

  /**
   * Fails a batch whose last record is not in the log. If a part of it is, opening the database again replays the transactions before the
   * one in chunks, and abandons that one.
   */
  #failAppend(
    executed: readonly ExecutedTransaction[],
    error: unknown,
    { hasLoggedPart }: { readonly hasLoggedPart: boolean },
  ): void {
    const { tip } = this.#log;
    this.#openConnection.rollback(error);
    for (const { pending, txId } of executed) {
      pending.fail(
        hasLoggedPart && txId <= tip.txId ? inDoubt({ txId, term: this.#term }, error) : asQuorateError(error),
      );
    }
    if (hasLoggedPart) {
      this.close();
      // After a failed fsync, it is unknown what is on disk.
      this.#enterFailedState(error, { isFatal: this.#log.durablePosition !== tip });
    }
  }

  #append(requiredAcks: number): void {
    const { outbox } = this.#services;
    const log = this.#log;
    this.#openConnection.writePosition(this.#encoder.end);
    this.#appendFrame();
    const { txId } = log.tip;
    const ackTarget =
      requiredAcks > 0 ? { durable: { count: requiredAcks, txId }, applied: this.#answers.appliedGoal } : undefined;
    const traced = this.#tracedTransactions.map(({ txId: id, trace }): RecordTrace => [id, trace.traceparent]);
    outbox.queueAppendedRecords(this.#encoder.bytes, ackTarget, traced);
    // Do not keep a large record in memory until the next write.
    this.#encoder.reset(log.tip);
  }

  /** After a failed fsync it is unknown what is on disk: clients get an unknown outcome, and nothing more is written. */
  #makeDurable(executed: readonly ExecutedTransaction[]): boolean {
    const { positions, runtime } = this.#services;
    const { tip } = this.#log;
    this.#endTraceStep('group');
    const sinceMs = runtime.clock.monotonicMs();
    try {
      this.#log.sync();
    } catch (error) {
      this.#openConnection.rollback();
      this.#answers.failInDoubt(executed, (position) => inDoubt(position, error));
      this.#enterFailedState(error, { isFatal: true });
      return false;
    }
    positions.set('durable', tip.txId);
    positions.timings.observeMs('fsync', sinceMs, runtime.clock.monotonicMs());
    // `groupSize` is the metric for the size of a commit batch.
    positions.timings.observe('groupSize', executed.length);
    this.#endTraceStep('fsync');
    return true;
  }

  /** Commits and answers whatever has enough acknowledgements now. Call this when they arrive or the settings change. */
  commitAcknowledged(): void {
    this.#commitProvisional();
    if (this.#tailAwaitsAcks && this.#isTailCommitted) {
      this.#tailAwaitsAcks = false;
      this.#acks.endWait();
      this.#replayTail();
    }
    const batch = this.#awaitingAcks;
    if (batch !== undefined) {
      if (this.#provisional.length > 0 || !this.#isAcknowledged(batch)) {
        return this.#commitAhead(batch);
      }
      this.#assertCommittable(batch);
      this.#awaitingAcks = undefined;
      this.#endAckWait(batch);
      if (this.#commit(batch)) {
        this.#answers.answerCommitted(batch);
      }
    }
    this.#answers.answerApplied();
  }

  /** Whether the oldest waiting batch may count as committed. If not, this begins or continues its wait. */
  #isAcknowledged({ txId, hasRecords, requiredAcks, needsUpload }: CommitBatch): boolean {
    const uploadedTxId = needsUpload ? this.#services.positions.get('uploaded') : txId;
    if (needsUpload) {
      this.#acks.replay.onReceived(uploadedTxId);
    }
    if (hasRecords && !this.#lease.isValid) {
      this.#awaitRenewal();
      return false;
    }
    const isAcknowledged = this.#acks.isDurable(txId, requiredAcks) && uploadedTxId >= txId;
    if (!isAcknowledged) {
      this.#acks.beginWait();
    }
    return isAcknowledged;
  }

  /** Makes the open batch provisional if the output gate allows that, which frees the writer. */
  #commitAhead(batch: CommitBatch): void {
    if (!this.#mayCommitAhead(batch) || !this.#services.provisionalMark().announce(this.#log.tip)) {
      return;
    }
    this.#assertCommittable(batch);
    this.#awaitingAcks = undefined;
    this.#provisional.push(batch);
    this.#commit(batch);
    const isAnsweredNow = ({ pending }: ExecutedTransaction) => pending.isGated && pending.acks.applied === 0;
    const answered = batch.executed.filter(isAnsweredNow);
    batch.executed = batch.executed.filter((transaction) => !isAnsweredNow(transaction));
    if (!batch.hasRecords && batch.executed.length === 0) {
      this.#provisional.pop();
    }
    for (const transaction of answered) {
      this.#answers.answer(transaction, this.#services.runtime.clock.monotonicMs(), batch);
    }
    this.#answers.answerApplied();
  }

  #mayCommitAhead(batch: CommitBatch): boolean {
    const oldest = this.#provisional[0] ?? batch;
    return (
      batch.mayBeProvisional &&
      this.#services.positions.get('alone') === 1 &&
      this.#lease.isValid &&
      this.#log.recordBytes - oldest.startBytes <= maxProvisionalBytes &&
      oldest.sinceMs > this.#acks.replay.overdueSinceMs(this.#acks.settings.timeoutMs)
    );
  }

  /** Commits the provisional batches that have their acknowledgements, in order. */
  #commitProvisional(): void {
    const { positions, outbox } = this.#services;
    for (let [batch] = this.#provisional; batch && this.#isAcknowledged(batch); [batch] = this.#provisional) {
      this.#provisional.shift();
      this.#endAckWait(batch);
      positions.set('commit', batch.txId);
      outbox.sendPositionsPromptly();
      this.#answers.answerCommitted(batch);
    }
  }

  #assertCommittable({ txId, hasRecords }: CommitBatch): void {
    const { positions } = this.#services;
    const { tip, durablePosition } = this.#log;
    assertInvariant(positions.isWriterBusy, 'I2: a primary commits only under the writer lock');
    assertInvariant(txId === tip.txId, 'I4: the batch that commits is the end of the log');
    assertInvariant(!hasRecords || durablePosition.txId === txId, 'I1: a batch is durable before it commits');
    assertInvariant(!hasRecords || tip.term === this.#term, 'I5: a primary logs only records of its own term');
    assertInvariant(positions.get('commit') <= txId, 'I1: the commit position of a primary never goes back');
  }

  /**
   * Keeps logged batches uncommitted after the lease has expired, until it is renewed or this node steps down. Their clients get
   * COMMIT_IN_DOUBT when the grace period is over.
   */
  #awaitRenewal(): void {
    if (this.#lease.remainingGraceMs === 0 && !this.#lease.isValid) {
      for (const batch of this.#waitingBatches) {
        this.#answers.failInDoubt(batch.executed.splice(0), leaseEnded);
      }
    }
    this.#acks.beginWait();
  }

  #endAckWait({ executed, txId, requiredAcks, needsUpload, sinceMs }: CommitBatch): void {
    this.#acks.endWait();
    this.#acks.onCommitted(txId);
    if (requiredAcks > 0 || needsUpload) {
      const { positions, runtime } = this.#services;
      positions.timings.observeMs('ackWait', sinceMs, runtime.clock.monotonicMs());
      for (const { pending } of executed) {
        pending.trace?.endStep('acks');
      }
    }
  }

  /** Commits the open SQLite transaction. Returns false, and answers the clients, if that is impossible. */
  #commit({ executed }: CommitBatch): boolean {
    const { positions } = this.#services;
    const { tip } = this.#log;
    try {
      positions.announceMissingRows(this.#openConnection);
      this.#openConnection.commit();
    } catch (error) {
      try {
        this.#reopenAfter(asQuorateError(error));
      } catch (failure) {
        this.#answers.failInDoubt(executed.splice(0), (position) => inDoubt(position, failure));
        return false;
      }
    }
    positions.set('term', this.#term);
    if (this.#provisional.length === 0) {
      positions.set('commit', tip.txId);
    }
    positions.publishApplied(tip, this.#openConnection);
    countIdempotencyKeys(executed, positions);
    this.#endTraceStep('commit');
    return true;
  }

  /** Lowers the number of acknowledgements that waiting transactions need to this rule, after the settings have changed. */
  lowerAckRequirements(rule: AckRule): void {
    for (const batch of this.#waitingBatches) {
      weakenBatch(batch, rule);
    }
    this.#answers.lowerAckRequirements(rule);
  }

  /** Reports an unknown outcome to clients that have waited longer than `limitMs`. A logged batch keeps waiting, and may still commit. */
  failOverdueClients(limitMs: number): void {
    const endMs = this.#acks.replay.overdueSinceMs(limitMs);
    for (const batch of this.#waitingBatches.filter(({ sinceMs }) => sinceMs <= endMs)) {
      const errorOf = this.waitsForUpload ? notUploadedError : notAcknowledgedError;
      this.#answers.failInDoubt(batch.executed.splice(0), (position) => errorOf(position, limitMs));
    }
    this.#answers.failOverdue(endMs, limitMs);
  }

  /** What replicas and the bucket must have before writes can continue. */
  get ackTarget(): AckTarget {
    return this.waitsForUpload ? { ...this.#replicaTarget, uploadTxId: this.#log.tip.txId } : this.#replicaTarget;
  }

  get #replicaTarget(): AckTarget {
    if (this.#tailAwaitsAcks && this.#provisional.length === 0) {
      return { durable: { count: this.#acks.rule(undefined).durable, txId: this.#log.tip.txId }, applied: noAckGoal };
    }
    const batch = this.#provisional[0] ?? this.#awaitingAcks;
    const durable = batch === undefined ? noAckGoal : { count: batch.requiredAcks, txId: batch.txId };
    return { durable, applied: this.#answers.appliedGoal };
  }

  get waitsForReplicas(): boolean {
    return this.isBlocked || this.#provisional.length > 0 || this.#answers.hasWaiting;
  }

  /** Whether a client or the next write waits for replicas. */
  get owesAnswers(): boolean {
    return this.isBlocked || this.#answers.hasWaiting || this.#provisional.some(({ executed }) => executed.length > 0);
  }

  /** The logged batches that are not committed, oldest first. */
  get #waitingBatches(): readonly CommitBatch[] {
    return this.#awaitingAcks === undefined ? this.#provisional : [...this.#provisional, this.#awaitingAcks];
  }

  /** Whether something waits until the bucket has the end of the log. */
  get waitsForUpload(): boolean {
    const needsUpload = this.#tailAwaitsAcks
      ? this.#acks.settings.hasBucket
      : this.#waitingBatches.some((batch) => batch.needsUpload);
    return needsUpload === true && !this.#isUploaded;
  }

  get #isUploaded(): boolean {
    return this.#services.positions.get('uploaded') >= this.#log.tip.txId;
  }

  /** Whether nothing can run until replicas acknowledge. */
  get isBlocked(): boolean {
    return this.#tailAwaitsAcks || this.#awaitingAcks !== undefined;
  }

  /** Whether SQLite is open, or will be for the next write, and has not failed. */
  get isHealthy(): boolean {
    return (this.#connection !== undefined || this.#isFileReleased) && this.#failure === undefined;
  }

  get connection(): PrimaryConnection | undefined {
    return this.#connection;
  }

  get #openConnection(): PrimaryConnection {
    assertInvariant(this.#connection !== undefined, 'transactions run while SQLite is open');
    return this.#connection;
  }

  /** Opens SQLite after a start or a failure, when the log may end with records that are not committed, or in the middle of a transaction. */
  #openAtAnyEnd(): void {
    const acks = this.#acks.rule(undefined).durable;
    abandonIncompleteTransaction(this.#services, { log: this.#log, term: this.#term, acks });
    this.#open({ isTailCommitted: this.#isTailCommitted });
  }

  #open({ isTailCommitted }: { readonly isTailCommitted: boolean }): void {
    const { start, positions, runtime, file, earlierVersionReplicas: readers } = this.#services;
    const log = this.#log;
    const options = {
      ...start.limits,
      identity: { name: start.name, databaseId: log.databaseId },
      readers,
      onProgress: (progress: CaptureProgress) => this.running.onProgress(progress),
      onTooLarge: () => void positions.add('tooLarge', 1),
      // Called when a transaction is refused because fewer rows were captured than SQLite has changed.
      onShortfall: ({ message }: QuorateError) =>
        runtime.logger.error({ database: start.name, error: message }, 'the audit has refused a transaction'),
    };
    const connection = openAtLogEnd(file(), log, options, { isTailCommitted });
    // Instead of a connection, this is the position that readers see: SQLite lacks records that may be uncommitted.
    if ('appliedTxId' in connection) {
      return this.#awaitTailAcks(connection);
    }
    const { multiPrimaryRole } = connection;
    positions.set('alone', Number(multiPrimaryRole === undefined));
    // A partial database has only some rows and columns of another one.
    positions.set('partialPrimary', Number(isPartial(multiPrimaryRole)));
    if (multiPrimaryRole?.kind === 'member') {
      // A multi-primary member logs whole rows for the tables that have a conflict rule.
      connection.logFullRows(tablesWithRules(connection.mergeConnection));
    }
    connection.disableAutoCheckpoints();
    this.#connection = connection;
    this.#services.fileGuard?.()?.watch(connection);
    positions.set('term', this.#term);
    const commitTxId = this.#knownCommitOf({ appliedTxId: log.tip.txId, termStarts: connection.termStarts() });
    if (this.#provisional.length === 0) {
      positions.set('commit', isTailCommitted ? log.tip.txId : commitTxId);
      this.#inheritProvisional();
    }
    positions.publishOpened(log.tip.txId, connection);
  }

  /** The commit position of content that was just opened. As a replica, this node may have known of more commits than it had applied. */
  #knownCommitOf(content: VisibleHistory): number {
    const { positions, provisionalMark } = this.#services;
    const inFileTxId = provisionalMark().onOpened(content, this.#log);
    return Math.max(inFileTxId, Math.min(positions.get('commit'), this.#log.tip.txId));
  }

  /** Waits for the acknowledgements of the provisional transactions that an earlier writer has left in the file. */
  #inheritProvisional(): void {
    const { positions, runtime } = this.#services;
    if (positions.hasProvisional) {
      const { durable, needsUpload = false } = this.#acks.rule(undefined);
      this.#provisional.push({
        executed: [],
        hasRecords: true,
        txId: this.#log.tip.txId,
        startBytes: this.#log.recordBytes,
        requiredAcks: durable,
        needsUpload,
        sinceMs: runtime.clock.monotonicMs(),
        mayBeProvisional: true,
      });
      this.#acks.beginWait();
    }
  }

  /**
   * Records that SQLite lacks may be unacknowledged: the node stopped while they waited, or they are from an earlier term. Reads
   * must not see them before enough replicas have them, because a failover could still lose them (I1, I2).
   *
   * With a bucket, they also wait for their upload, at every level. It takes the number of the next upload of any former primary, which
   * can therefore acknowledge nothing at the level `bucket` any more, whatever its clock says (I5).
   */
  get #isTailCommitted(): boolean {
    const isFenced = !this.#acks.settings.hasBucket || this.#isUploaded;
    return (
      this.#provisional.length === 0 &&
      this.#lease.isValid &&
      isFenced &&
      this.#acks.isDurable(this.#log.tip.txId, this.#acks.rule(undefined).durable)
    );
  }

  #awaitTailAcks({ appliedTxId, termStarts }: VisibleHistory): void {
    const { positions } = this.#services;
    this.#tailAwaitsAcks = true;
    positions.set('term', this.#term);
    positions.set('commit', this.#knownCommitOf({ appliedTxId, termStarts }));
    positions.publishOpened(appliedTxId, { termStarts: () => termStarts });
    this.#acks.beginWait();
  }

  /** Replays the end of the log, now that it is committed. No client waits for this, so an error is only reported in the status. */
  #replayTail(): void {
    try {
      this.#open({ isTailCommitted: true });
    } catch (error) {
      this.#enterFailedState(error, { isFatal: false });
    }
  }

  /** SQLite refused to commit a batch that is in the log: reopening replays it from there. Throws if that fails, too. */
  #reopenAfter({ message }: QuorateError): void {
    const { runtime, start } = this.#services;
    runtime.logger.error({ database: start.name, error: message }, 'SQLite refused a commit; recovering from the log');
    this.#reopen();
  }

  #reopen(): void {
    try {
      this.close();
      this.#open({ isTailCommitted: true });
    } catch (error) {
      this.#enterFailedState(error, { isFatal: false });
      throw error;
    }
  }

  #enterFailedState(cause: unknown, { isFatal }: { readonly isFatal: boolean }): void {
    const { runtime, onFailure, wake } = this.#services;
    this.#failure = asQuorateError(cause);
    this.#isFatal = isFatal;
    this.#nextReopenAtMs = runtime.clock.monotonicMs() + reopenIntervalMs;
    onFailure(this.#failure);
    if (!isFatal) {
      // Clients that know the database is down send no writes that would trigger a retry.
      this.#reopenTimer?.cancel();
      this.#reopenTimer = runtime.timers.after(reopenIntervalMs, () => {
        this.#nextReopenAtMs = 0;
        wake();
      });
    }
  }

  /** Reopens the database after a failure, when it is time. */
  reopenWhenDue(): void {
    if (this.#failure !== undefined && !this.#isFatal) {
      try {
        this.ensureOpen();
      } catch {
        // The status shows the reason; another attempt follows.
      }
    }
  }

  /** Returns the open connection. A failed database refuses writes, and tries to reopen periodically. */
  ensureOpen(): PrimaryConnection {
    const { runtime, onFailure, fileGuard } = this.#services;
    if (this.#isFileReleased) {
      fileGuard?.()?.open();
      this.#reopen();
    }
    if (this.#failure !== undefined) {
      if (this.#isFatal || runtime.clock.monotonicMs() < this.#nextReopenAtMs) {
        throw this.#failure;
      }
      try {
        this.#openAtAnyEnd();
      } catch (error) {
        this.#enterFailedState(error, { isFatal: false });
        throw error;
      }
      this.#failure = undefined;
      onFailure(undefined);
    }
    if (this.#connection === undefined) {
      throw new QuorateError('UNAVAILABLE', 'the database is closed');
    }
    return this.#connection;
  }

  /**
   * Like `ensureOpen`, and defines the SQL functions of a client. Call it between two batches, because removing the functions of another
   * client can need a new connection.
   */
  ensureOpenWithFunctions(functions: readonly ProgramFunction[]): PrimaryConnection {
    if (!this.ensureOpen().canUseFunctions(functions)) {
      // Closing may checkpoint the WAL, so a WAL whose fsync has failed is repaired first.
      this.#services.beforeClose();
      this.#reopen();
    }
    const connection = this.#openConnection;
    connection.useFunctions(functions);
    return connection;
  }

  /** Fails transactions that wait for acknowledgements with an unknown outcome, because the database is closing. */
  failWaitingAsInDoubt(cause: QuorateError): void {
    const waiting = [...this.#waitingBatches.flatMap(({ executed }) => executed), ...this.#answers.takeWaiting()];
    this.#awaitingAcks = undefined;
    this.#provisional = [];
    this.#answers.failInDoubt(waiting, (position) => inDoubt(position, cause));
  }

  close(): void {
    this.#reopenTimer?.cancel();
    this.#services.positions.set('alone', 0);
    this.closeConnection();
  }
}
