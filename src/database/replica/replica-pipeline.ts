import {
  asQuorateError,
  assertInvariant,
  type ErrorCode,
  QuorateError,
  rethrowIfFatal,
} from '../../errors/interface.ts';
import { decodeRecords, type LogRecord, type TransactionLog, verifyBatch } from '../../log/interface.ts';
import { laterPosition, type Position } from '../../position/interface.ts';
import { type AutoVacuumMode, chunkOf, endsTransaction, type ReplicaConnection } from '../../sqlite/interface.ts';
import type { AwaitedAcks } from '../types.ts';
import { applyRecords, transactionsOf } from '../writer/recovery.ts';
import type { ReplicaTraces, TracedArrival } from '../writer/write-trace.ts';
import type { WriterServices } from '../writer/writer-role.ts';
import type { MismatchTolerance, RepairOutcome } from './repair.ts';

/** Size up to which a compaction takes about a second. */
const maxAwaitedCompactionBytes = 64 * 1024 * 1024;

interface ReplicaPipelineOptions extends WriterServices {
  readonly connection: ReplicaConnection;
  readonly log: TransactionLog;
  /** Active during a repair of this replica: rows that differ from the primary's are then recorded instead of stopping it. */
  readonly tolerance: MismatchTolerance;
  /** Minimum age of a record before it is applied, in milliseconds, by its own time and this clock. */
  readonly delayMs: number;
  /** Whether records are applied only by `applyAllCommitted`, because the replica is refreshed on a schedule. */
  readonly appliesOnlyOnRefresh: boolean;
  readonly traces: ReplicaTraces;
  /** Called after the primary was compacted. */
  readonly onCompacted: (autoVacuum?: AutoVacuumMode) => void;
}

/** Records that were received from the upstream and are not logged yet. */
interface Arrival {
  readonly records: Uint8Array;
  /** What clients of the upstream are waiting for. */
  readonly awaited: AwaitedAcks | undefined;
  /** Term of the upstream. */
  readonly term: number;
  readonly traced: TracedArrival | undefined;
  done(): void;
  fail(error: QuorateError): void;
}

/** How long applying is postponed at most while clients of the upstream wait for acknowledgements, in milliseconds. */
const maxApplyDeferralMs = 2;

/** Temporary errors of the machine, not of the data: applying is retried. */
const temporaryErrors: ReadonlySet<ErrorCode> = new Set(['DISK_FULL', 'DATABASE_LOCKED', 'IO_ERROR']);

/**
 * The write path of a replica: received records go into the log with one fsync, and committed ones are applied from there.
 *
 * A record is acknowledged when it is durable, and applied when the upstream reports it as committed; with a delay these may be
 * hours apart. Records waiting to be applied stay in memory up to a limit; beyond it they are read from the log again.
 *
 * The chunks of a large transaction are read from the log, when all of them are committed there.
 *
 * A marker is a log record at which applying pauses briefly, so that a verification can compare two copies at the same transaction.
 */
export class ReplicaPipeline {
  readonly #options: ReplicaPipelineOptions;
  #arrivals: Arrival[] = [];
  #unapplied: UnappliedRecords;
  /** Commit position of the upstream, which may be ahead of this log. A primary of a later term may have committed less. */
  #upstreamCommit: Position = { term: 0, txId: 0 };
  #failure: QuorateError | undefined;
  /** A commit position that lies among the chunks of the next transaction, so that nothing can be applied yet. */
  #incompleteAtTxId: number | undefined;
  /** Until when applying is postponed, by the monotonic clock. */
  #deferredUntilMs: number | undefined;
  /** When a delay lets the next committed record be applied, by the wall clock; undefined when none is delayed. */
  #nextDueAtMs: number | undefined;

  constructor(options: ReplicaPipelineOptions) {
    this.#options = options;
    this.#unapplied = this.#newUnappliedRecords();
  }

  #newUnappliedRecords(): UnappliedRecords {
    const { log, positions, start } = this.#options;
    return new UnappliedRecords(log, positions.get('applied'), start.limits.maxUnappliedBytes);
  }

  /** The permanent error that stopped applying, if any. */
  get failure(): QuorateError | undefined {
    return this.#failure;
  }

  /** Whether records have arrived that are not logged. */
  get hasUnloggedRecords(): boolean {
    return this.#arrivals.length > 0;
  }

  /** Whether `logAndApply` has something to do. */
  get hasWork(): boolean {
    return this.#arrivals.length > 0 || (this.#failure === undefined && this.#mayApply());
  }

  #mayApply(): boolean {
    const { markers, appliesOnlyOnRefresh } = this.#options;
    return (
      this.#hasUnapplied &&
      !appliesOnlyOnRefresh &&
      !markers.isWriterPaused &&
      !this.#isDelayed() &&
      this.deferralMs === 0
    );
  }

  get #hasUnapplied(): boolean {
    const { positions } = this.#options;
    const commit = positions.get('commit');
    return positions.get('applied') < commit && commit !== this.#incompleteAtTxId;
  }

  /** When the next delayed record is due, by the wall clock in milliseconds; undefined unless a delay holds it back. */
  get nextDueAtMs(): number | undefined {
    return this.#isDelayed() ? this.#nextDueAtMs : undefined;
  }

  #isDelayed(): boolean {
    return this.#nextDueAtMs !== undefined && this.#options.runtime.clock.nowMs() < this.#nextDueAtMs;
  }

  /** How long applying is still postponed, in milliseconds; 0 if it is not. */
  get deferralMs(): number {
    const untilMs = this.#hasUnapplied ? this.#deferredUntilMs : undefined;
    return untilMs === undefined ? 0 : Math.max(0, untilMs - this.#options.runtime.clock.monotonicMs());
  }

  /** Queues records; `arrival.done` is called when they are durable. */
  append(arrival: Arrival, commitTxId: number): void {
    this.#enqueue(arrival);
    this.#upstreamCommit = laterPosition(this.#upstreamCommit, { term: arrival.term, txId: commitTxId });
  }

  #enqueue(arrival: Arrival): void {
    this.#arrivals.push(arrival);
    this.#options.positions.add('receivedBytes', arrival.records.length);
  }

  /** Handles a commit position that arrives without records. No acknowledgement is urgent then, so applying is no longer postponed. */
  commitTo(position: Position): void {
    this.#deferredUntilMs = undefined;
    this.#upstreamCommit = laterPosition(this.#upstreamCommit, position);
    this.#advanceCommit();
  }

  /** The commit position never exceeds the end of this log. */
  #advanceCommit(): void {
    const { log, positions } = this.#options;
    const commit = Math.min(this.#upstreamCommit.txId, log.durablePosition.txId);
    if (commit > positions.get('commit')) {
      positions.set('commit', commit);
    }
  }

  /**
   * Logs everything that has arrived, then applies committed records in one SQLite transaction. If clients only wait for records to be
   * durable, applying is postponed briefly: the processors are needed to deliver acknowledgements, and applying many transactions at once
   * is much cheaper. Acknowledgements are sent at the end of this round of work.
   */
  logAndApply(): void {
    const isAckAwaited = this.#logArrivals();
    this.#advanceCommit();
    if (this.#failure === undefined) {
      this.#runAndRecordFailure(() => this.#options.tolerance.endIfExpired());
      if (!isAckAwaited && this.#mayApply()) {
        this.#applyNextBatch();
      }
    }
    this.#options.positions.set('unappliedBytes', this.#unapplied.sizeBytes);
  }

  /** Logs everything that has arrived. */
  logWithoutApplying(): void {
    this.#logArrivals();
    this.#advanceCommit();
  }

  /**
   * Applies everything that is committed in one SQLite transaction, so that readers see all of it at once. Stops at a marker
   * that a verification waits for; call this again when the marker is released.
   * @returns whether everything was applied
   * @throws QuorateError DIVERGED, SCHEMA_MISMATCH, DISK_FULL …; nothing was applied then
   */
  applyAllCommitted(): boolean {
    this.logWithoutApplying();
    if (this.#failure !== undefined) {
      throw this.#failure;
    }
    this.#runAndRecordFailure(() => this.#applyFromLog({ isLast: () => false }));
    return !this.#hasUnapplied;
  }

  /**
   * Applies committed transactions in one SQLite transaction, without holding them in memory. Stops after the one that `isLast` chooses, and
   * at a marker that a verification waits for.
   */
  #applyFromLog({ isLast }: { readonly isLast: (record: LogRecord) => boolean }): void {
    const { connection, log, positions, markers, traces, onCompacted } = this.#options;
    const commit = positions.get('commit');
    const stop: { marker?: string | undefined; isAtEnd?: boolean } = {};
    const records = function* () {
      for (const record of transactionsOf(log, positions.get('applied'), commit)) {
        yield record;
        const { index = 0, count = 1 } = chunkOf(record.operations) ?? {};
        positions.set('appliedPercent', Math.floor((100 * (index + 1)) / count) % 100);
        stop.marker = markers.findAwaitedMarker(record.operations);
        if (stop.marker !== undefined || isLast(record)) {
          return;
        }
      }
      stop.isAtEnd = true;
    };
    assertInvariant(positions.isWriterBusy, 'I2: a replica applies records only under the writer lock');
    try {
      const last = this.#apply(records());
      this.#incompleteAtTxId = stop.isAtEnd === true && last?.txId !== commit ? commit : undefined;
      if (last !== undefined) {
        this.#compactBeforePublishing();
        positions.publishApplied(last, connection);
        positions.set('appliedBytes', log.recordBytesAt(last.txId));
        this.#unapplied = this.#newUnappliedRecords();
        traces.clear();
      }
    } finally {
      positions.set('appliedPercent', 0);
    }
    if (stop.marker !== undefined) {
      markers.pauseAt(stop.marker, positions.get('applied'));
    }
    // An applied record may say that the primary has run VACUUM, which this replica then repeats.
    if (connection.consumeCompactionRequest()) {
      onCompacted();
    }
  }

  /** Ends the repair of this replica. @throws QuorateError DIVERGED when wrong rows may remain; applying stops then */
  endRepair(outcome: RepairOutcome): void {
    this.#runAndRecordFailure(() => this.#options.tolerance.end(outcome));
  }

  /** Resumes applying after a failure; the same error may stop it again. */
  clearFailure(): void {
    this.#failure = undefined;
  }

  /** Runs an action and rethrows its error. An error that is not temporary is also stored, which stops applying. */
  #runAndRecordFailure(action: () => void): void {
    try {
      action();
    } catch (error) {
      const failure = asQuorateError(error);
      if (!temporaryErrors.has(failure.code)) {
        this.#failure = failure;
      }
      throw failure;
    }
  }

  /** Logs what has arrived. Returns whether a client waits for the acknowledgement. */
  #logArrivals(): boolean {
    const arrivals = this.#drainArrivals();
    const [first] = arrivals;
    if (first === undefined) {
      return false;
    }
    try {
      if (this.#failure !== undefined) {
        throw this.#failure;
      }
      this.#appendAndSync(arrivals, first);
    } catch (error) {
      rethrowIfFatal(error);
      for (const arrival of arrivals) {
        arrival.fail(asQuorateError(error));
      }
      return false;
    }
    const { log } = this.#options;
    assertInvariant(log.durablePosition.txId === log.tip.txId, 'I3: records are durable before they are acknowledged');
    for (const arrival of arrivals) {
      arrival.done();
    }
    const isAckAwaited = arrivals.some(({ awaited }) => awaited?.durable);
    if (isAckAwaited) {
      this.#deferredUntilMs ??= this.#options.runtime.clock.monotonicMs() + maxApplyDeferralMs;
      // Lets the inbound stream send the acknowledgement now, instead of after this round of work.
      this.#options.onDurable();
    }
    if (arrivals.some(({ awaited }) => awaited?.applied)) {
      this.#deferredUntilMs = undefined;
    }
    return isAckAwaited;
  }

  #drainArrivals(): readonly Arrival[] {
    const arrivals = this.#arrivals;
    if (arrivals.length > 0) {
      this.#arrivals = [];
      this.#options.positions.set('receivedBytes', 0);
    }
    return arrivals;
  }

  #appendAndSync(arrivals: readonly Arrival[], first: Arrival): void {
    const { log, positions, outbox, runtime, traces } = this.#options;
    const records = arrivals.length === 1 ? first.records : Buffer.concat(arrivals.map((arrival) => arrival.records));
    const batch = verifyBatch(records, log.tip);
    assertInvariant(positions.isWriterBusy, 'I7: a replica appends to its log only under the writer lock');
    log.append(records, batch.lastTxId - batch.firstTxId + 1, batch.end);
    positions.set('tipBytes', log.recordBytes);
    positions.set('tip', log.tip.txId);
    const sinceMs = runtime.clock.monotonicMs();
    log.sync();
    positions.timings.observeMs('fsync', sinceMs, runtime.clock.monotonicMs());
    positions.set('durable', log.tip.txId);
    positions.set('term', log.tip.term);
    this.#unapplied.add(records, batch.firstTxId);
    const traced = arrivals.flatMap((arrival) => arrival.traced ?? []);
    for (const arrival of traced) {
      traces.recordLogged(arrival);
    }
    outbox.queueAppendedRecords(
      records,
      undefined,
      traced.flatMap((arrival) => arrival.traces),
    );
  }

  #apply(records: Iterable<LogRecord>): ReturnType<typeof applyRecords> {
    const { connection, positions, tolerance } = this.#options;
    const beforeCommit = (): void => positions.announceMissingRows(connection);
    return applyRecords(connection, records, tolerance.isActive ? tolerance : undefined, beforeCommit);
  }

  #applyNextBatch(): void {
    const { connection, positions, start, markers, runtime, traces } = this.#options;
    const { clock } = runtime;
    const commit = positions.get('commit');
    this.#deferredUntilMs = undefined;
    this.#runAndRecordFailure(() => {
      const due = this.#recordsPastDelay(this.#unapplied.peek(commit, start.limits));
      const chunkIndex = due.findIndex(({ operations }) => chunkOf(operations) !== undefined);
      if (chunkIndex === 0) {
        return this.#applyFromLog({ isLast: endsTransaction });
      }
      const { slice, marker } = this.#cutAtMarker(chunkIndex < 0 ? due : due.slice(0, chunkIndex));
      this.#assertApplicable(slice);
      const sinceMs = clock.monotonicMs();
      const last = this.#apply(slice);
      this.#unapplied.remove(slice);
      if (last !== undefined) {
        positions.timings.observeMs('apply', sinceMs, clock.monotonicMs());
        traces.recordApplied(slice, sinceMs);
        this.#compactBeforePublishing();
        positions.publishApplied(last, connection);
      }
      positions.set(
        'appliedBytes',
        slice.reduce((sum, { sizeBytes }) => sum + sizeBytes, positions.get('appliedBytes')),
      );
      if (marker !== undefined) {
        markers.pauseAt(marker, positions.get('applied'));
      }
      if (connection.consumeCompactionRequest()) {
        this.#options.onCompacted();
      }
    });
  }

  /**
   * Lets a client of this replica read the mode that it has just set, and the size after its VACUUM. A large file is compacted only after
   * the position is published, because that client would time out.
   */
  #compactBeforePublishing(): void {
    const { connection, onCompacted } = this.#options;
    const mode = connection.consumeAutoVacuumRequest();
    if (mode !== undefined) {
      onCompacted(mode);
    }
    if (connection.isCompactionRequested && connection.contentBytes <= maxAwaitedCompactionBytes) {
      connection.consumeCompactionRequest();
      onCompacted();
    }
  }

  #assertApplicable(slice: readonly LogRecord[]): void {
    const { log, positions } = this.#options;
    const first = slice[0];
    const last = slice.at(-1);
    if (first === undefined || last === undefined) {
      return;
    }
    assertInvariant(positions.isWriterBusy, 'I2: a replica applies records only under the writer lock');
    assertInvariant(first.txId > positions.get('applied'), 'I4: no record is applied twice');
    assertInvariant(last.txId <= positions.get('commit'), 'I2: a replica applies only committed records');
    assertInvariant(last.txId <= log.tip.txId, 'I4: SQLite is never ahead of the log');
  }

  /** The records up to the first marker that a verification waits for. */
  #cutAtMarker(records: readonly LogRecord[]): { slice: readonly LogRecord[]; marker?: string } {
    for (const [i, { operations }] of records.entries()) {
      const marker = this.#options.markers.findAwaitedMarker(operations);
      if (marker !== undefined) {
        return { slice: records.slice(0, i + 1), marker };
      }
    }
    return { slice: records };
  }

  /** The records whose delay is over; stores when the next one is due. */
  #recordsPastDelay(records: readonly LogRecord[]): readonly LogRecord[] {
    const { runtime, delayMs } = this.#options;
    this.#nextDueAtMs = undefined;
    if (delayMs === 0) {
      return records;
    }
    const dueCutoffMs = runtime.clock.nowMs() - delayMs;
    const firstNotDue = records.findIndex(({ timeMs }) => timeMs > dueCutoffMs);
    if (firstNotDue < 0) {
      return records;
    }
    this.#nextDueAtMs = (records[firstNotDue] as LogRecord).timeMs + delayMs;
    return records.slice(0, firstNotDue);
  }

  /** Fails received records that are not yet logged, if `errorForTerm` returns an error for the term of their upstream. */
  failArrivals(errorForTerm: (term: number) => QuorateError | undefined): void {
    for (const arrival of this.#drainArrivals()) {
      const error = errorForTerm(arrival.term);
      if (error === undefined) {
        this.#enqueue(arrival);
      } else {
        arrival.fail(error);
      }
    }
  }

  /** @throws QuorateError DIVERGED when a committed record would be lost */
  checkTruncation(txId: number): void {
    const { positions } = this.#options;
    const committedOrAppliedTxId = Math.max(positions.get('commit'), positions.get('applied'));
    if (txId < committedOrAppliedTxId) {
      throw new QuorateError(
        'DIVERGED',
        `the upstream's history differs after transaction ${txId}, but this replica has committed up to ${committedOrAppliedTxId}`,
        {
          hint: 'Two nodes were primary at the same time, or one side was restored. To adopt the history of the upstream: quorate database rejoin DATABASE',
          details: { partsAfterTxId: txId, committedTxId: committedOrAppliedTxId },
        },
      );
    }
  }

  /** Truncates records that `checkTruncation` allows to lose. */
  truncateAfter(txId: number): void {
    const { log, positions } = this.#options;
    log.truncateAfter(txId);
    assertInvariant(log.tip.txId >= positions.get('commit'), 'I1: a truncation keeps all committed records');
    positions.set('tip', log.tip.txId);
    positions.set('durable', log.tip.txId);
    this.#unapplied = this.#newUnappliedRecords();
    this.#options.traces.clear();
    this.#nextDueAtMs = undefined;
  }
}

/** Fraction of the limit to refill from the log at once, because each read must first scan to its start. */
const refillFraction = 0.5;

interface ApplyBatchLimits {
  readonly maxApplyRecords: number;
  readonly maxApplyBytes: number;
}

/**
 * The records of a replica's log that are not yet applied, oldest first. The oldest are kept in memory, up to a limit in bytes;
 * the others are read from the log in batches when they are due.
 */
export class UnappliedRecords {
  readonly #log: TransactionLog;
  readonly #limitBytes: number;
  #records: LogRecord[] = [];
  #headIndex = 0;
  #sizeBytes = 0;
  /** The record after the last one in memory. */
  #nextTxId: number;

  constructor(log: TransactionLog, appliedTxId: number, limitBytes: number) {
    this.#log = log;
    this.#limitBytes = limitBytes;
    this.#nextTxId = appliedTxId + 1;
  }

  /** Bytes of the records in memory. */
  get sizeBytes(): number {
    return this.#sizeBytes;
  }

  /** Adds records that were appended to the log, if they continue those in memory and there is room. */
  add(bytes: Uint8Array, firstTxId: number): void {
    const fits = this.#sizeBytes === 0 || this.#sizeBytes + bytes.length <= this.#limitBytes;
    if (firstTxId !== this.#nextTxId || !fits) {
      return;
    }
    for (const record of decodeRecords(bytes)) {
      this.#push(record);
    }
  }

  /**
   * Returns the oldest records up to `throughTxId`, at least one and as many as fit one SQLite transaction, without removing
   * them.
   */
  peek(throughTxId: number, limits: ApplyBatchLimits): readonly LogRecord[] {
    if (this.#headIndex === this.#records.length) {
      this.#refill();
    }
    let end = this.#headIndex;
    let bytes = 0;
    while (end - this.#headIndex < limits.maxApplyRecords && bytes < limits.maxApplyBytes) {
      const record = this.#records[end];
      if (record === undefined || record.txId > throughTxId) {
        break;
      }
      bytes += record.sizeBytes;
      end += 1;
    }
    return this.#records.slice(this.#headIndex, end);
  }

  /** Removes the oldest records after they were applied. */
  remove(applied: readonly LogRecord[]): void {
    this.#headIndex += applied.length;
    for (const record of applied) {
      this.#sizeBytes -= record.sizeBytes;
    }
    if (this.#headIndex === this.#records.length || this.#headIndex > this.#records.length / 2) {
      this.#records = this.#records.slice(this.#headIndex);
      this.#headIndex = 0;
    }
  }

  #push(record: LogRecord): void {
    this.#records.push(record);
    this.#sizeBytes += record.sizeBytes;
    this.#nextTxId = record.txId + 1;
  }

  #refill(): void {
    if (this.#nextTxId > this.#log.tip.txId) {
      return;
    }
    for (const record of this.#log.records(this.#nextTxId)) {
      this.#push(record);
      if (this.#sizeBytes >= this.#limitBytes * refillFraction) {
        return;
      }
    }
  }
}
