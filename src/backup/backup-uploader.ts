import { type BackupRelation, type DatabaseFailure, toDatabaseFailure } from '../database/interface.ts';
import { asQuorateError, QuorateError } from '../errors/interface.ts';
import type { TxId } from '../log/interface.ts';
import { type Backoff, createBackoff, inTime, isFastPathOn, Schedule } from '../runtime/interface.ts';
import { BackupChain } from './backup-chain.ts';
import { endOf, restorableRange } from './backup-content.ts';
import { folderFor } from './backup-folder.ts';
import { BackupUpkeep } from './backup-upkeep.ts';
import { CommitDelay } from './commit-delay.ts';
import { committedTxId, contains, wholeLogOf } from './committed-log.ts';
import { LogUploader } from './log-uploader.ts';
import type { BackupSource, BackupStatus, BackupUploaderOptions } from './types.ts';

const retryInitialMs = 1000;
const retryMaxMs = 30_000;

/** The same for a backup that writes can wait for. */
const awaitedRetryMs = { initial: 40, max: 2_000 } as const;

/** How long another history must be found before it is reported: a new primary has its role a moment before its term. */
const conflictPatienceMs = 3000;

/** An error that occurs again within this time is not logged again. */
const repeatedErrorMs = 10 * 60 * 1000;

/** How long uploads may fail before their log counts toward `log-retention-max-bytes`, in milliseconds. */
const failureGraceMs = 60_000;

/** How long a failed snapshot counts as failing, in milliseconds. That is longer than the pause before its next attempt. */
const upkeepFailureMs = 90_000;

interface Flush {
  readonly txId: TxId;
  readonly done: () => void;
  readonly fail: (error: QuorateError) => void;
}

/**
 * Backs up one database until it is disposed of: uploads the committed log, and snapshots from time to time.
 *
 * Uploads are numbered and never overwritten. If two nodes upload at the same time, one of them finds its number taken; it reads
 * that upload and continues after it, or stops if it has another history. An idle database causes no requests and has no timer.
 *
 * With the option `acks`, records are uploaded before their commit, and at once if the writer waits for them.
 */
export class BackupUploader implements AsyncDisposable {
  readonly #options: BackupUploaderOptions;
  /** Those of the database itself, in which a record that waits for its upload is not committed. */
  readonly #positions: BackupSource['positions'];
  readonly #schedule: Schedule;
  readonly #backoff: Backoff;
  readonly #log: LogUploader;
  readonly #upkeep: BackupUpkeep;
  readonly #unsubscribe: () => void;
  readonly #commitDelay = isFastPathOn('commit-delay') ? new CommitDelay() : undefined;
  readonly #flushes = new Set<Flush>();
  readonly #running: Promise<void>;
  /** The last transaction that can be restored from the backup. */
  #savedTxId: TxId = 0;
  /** Since when the backup has no snapshot for the end of the log, by the monotonic clock. */
  #withoutSnapshotMs: number | undefined;
  /** Since when something committed is not uploaded, by the monotonic clock. */
  #pendingSinceMs: number | undefined;
  /** Time of the next attempt after a failure, by the monotonic clock. */
  #retryAtMs: number | undefined;
  #lastError: DatabaseFailure | undefined;
  /** The start of the first of the consecutive failed attempts, by the monotonic clock. */
  #failingSinceMs: number | undefined;
  /** When a snapshot or a manifest last failed, by the monotonic clock. */
  #upkeepFailedAtMs = Number.NEGATIVE_INFINITY;
  #isInConflict = false;
  #keptFromTxId: TxId | undefined;
  #wake: (() => void) | undefined;
  #isIdle = false;
  #notedState: BackupRelation | undefined;
  readonly #firstAttempt = Promise.withResolvers<void>();

  constructor(given: BackupUploaderOptions) {
    const options = given.acks === undefined ? given : { ...given, source: wholeLogOf(given.source) };
    const { runtime, source, acks } = options;
    this.#options = options;
    this.#positions = () => given.source.positions();
    this.#withoutSnapshotMs = runtime.clock.monotonicMs();
    this.#schedule = new Schedule(runtime.timers);
    const retryMs = acks === undefined ? { initial: retryInitialMs, max: retryMaxMs } : awaitedRetryMs;
    this.#backoff = createBackoff(runtime.random, retryMs.initial, retryMs.max);
    this.#upkeep = new BackupUpkeep({
      ...options,
      schedule: this.#schedule,
      onFailure: (error) => {
        this.#upkeepFailedAtMs = runtime.clock.monotonicMs();
        this.#note(error);
      },
      onStep: () => this.#moved(),
      onReplaced: () => this.#log.forget(),
    });
    this.#log = new LogUploader({ ...options, signal: this.#schedule.signal });
    this.#keepLog(source.firstTxId());
    this.#unsubscribe = source.subscribe(() => this.#onLogChanged(), { readsAtOnce: false });
    this.#noteInLineage('unknown');
    this.#running = this.#run();
  }

  #onLogChanged(): void {
    const { acks } = this.#options;
    if (this.#isIdle || this.#isAwaited) {
      this.#wake?.();
    }
    if (acks !== undefined && acks.awaitedTxId() > 0 && !this.#isAwaited) {
      // A writer that was opened again has forgotten the last confirmation.
      acks.confirm(this.savedTxId);
    }
  }

  /** Whether the writer waits for a record that the backup lacks. */
  get #isAwaited(): boolean {
    return (this.#options.acks?.awaitedTxId() ?? 0) > this.savedTxId;
  }

  /** Resolves when the status shows whether the backup can be continued, or there is nothing to upload. */
  get firstAttempt(): Promise<void> {
    return this.#firstAttempt.promise;
  }

  /** Whether the backup has records that this log lacks. */
  get hasOtherHistory(): boolean {
    return this.#log.obstacle === 'conflict';
  }

  /**
   * Uploads everything committed so far at once.
   * @throws QuorateError BACKUP_UNAVAILABLE when it takes longer than `limitMs`; BACKUP_CONFLICT; CANCELLED when this object ends
   */
  async flush(limitMs: number): Promise<void> {
    const { source, runtime, store } = this.#options;
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    // Not `committedTxId`: clients may have answers for transactions whose records have yet to arrive from the writer.
    const flush = { txId: source.positions().commit, done: resolve, fail: reject };
    this.#flushes.add(flush);
    this.#endFlushes();
    this.#wake?.();
    const message = `transaction ${flush.txId} could not be uploaded to ${store.name} in time`;
    try {
      await inTime(runtime.timers, limitMs, promise, () => new QuorateError('BACKUP_UNAVAILABLE', message));
    } finally {
      this.#flushes.delete(flush);
    }
  }

  /** Reads the backup again, because somebody else has changed it, and uploads what it lacks. @throws QuorateError as `flush` does */
  async reload(limitMs: number): Promise<void> {
    this.#log.forget();
    await this.flush(limitMs);
  }

  /** Merges small uploads now, so that the next primary need not read each. Never fails, but can take as long as requests to the store. */
  async mergeUploads(): Promise<void> {
    const { uploaded } = this.#log;
    if (uploaded !== undefined) {
      await this.#upkeep.mergeEarly(uploaded);
    }
  }

  /** The last transaction of this node's log that can be restored from the backup; 0 while that is unknown. */
  get savedTxId(): TxId {
    return this.#log.end === undefined ? 0 : this.#savedTxId;
  }

  status(): BackupStatus {
    const { store, runtime } = this.#options;
    const { chain } = this.#log;
    // As in `flush`, with transactions whose records have yet to arrive.
    const { commit, durable } = this.#positions();
    const committed = Math.min(commit, durable);
    const exposureTransactions = this.#log.obstacle === 'behind' ? 0 : Math.max(0, committed - this.#savedTxId);
    const nowMs = runtime.clock.monotonicMs();
    const sinceMs = this.#withoutSnapshotMs ?? this.#pendingSinceMs ?? nowMs;
    return {
      state: this.#state(exposureTransactions),
      target: store.name,
      exposureMs: exposureTransactions === 0 ? 0 : nowMs - sinceMs,
      exposureTransactions,
      restorable: chain && restorableRange(chain),
      uploadedAtMs: this.#log.uploadedAtMs,
      snapshotAtMs: chain?.snapshots.at(-1)?.atMs ?? 0,
      lastError: this.#lastError,
    };
  }

  #state(exposureTransactions: number): BackupStatus['state'] {
    if (this.#isInConflict) {
      return 'conflict';
    }
    if (this.#log.obstacle === 'behind') {
      return 'standby';
    }
    // Without a snapshot nothing can be restored, however well the log is uploaded.
    const hasFailed = this.#options.runtime.clock.monotonicMs() - this.#upkeepFailedAtMs < upkeepFailureMs;
    if (this.#retryAtMs !== undefined || (hasFailed && this.#withoutSnapshotMs !== undefined)) {
      return 'retrying';
    }
    return exposureTransactions === 0 ? 'current' : 'uploading';
  }

  async #run(): Promise<void> {
    while (!this.#schedule.hasEnded) {
      const restMs = this.#restMs();
      if (restMs > 0) {
        this.#firstAttempt.resolve();
        await this.#rest(restMs);
      } else {
        await this.#step();
      }
    }
  }

  /** Time until the next upload; infinite while there is nothing to upload. */
  #restMs(): number {
    const { settings, runtime } = this.#options;
    if (!this.#log.isDue) {
      this.#pendingSinceMs = undefined;
      return Number.POSITIVE_INFINITY;
    }
    const nowMs = runtime.clock.monotonicMs();
    this.#pendingSinceMs ??= nowMs;
    const commitDelayMs = this.#commitDelay?.remainingMs(this.#positions().durable, nowMs) ?? 0;
    if (commitDelayMs > 0 && this.#flushes.size === 0) {
      return commitDelayMs;
    }
    const isUrgent = this.#flushes.size > 0 || this.#isAwaited || this.#log.chain === undefined;
    const delayMs = isUrgent ? 0 : settings.intervalMs;
    return (this.#retryAtMs ?? this.#pendingSinceMs + delayMs) - nowMs;
  }

  /** Resolves after `limitMs`, or earlier when there may be something to do. */
  async #rest(limitMs: number): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#wake = resolve;
    this.#isIdle = limitMs === Number.POSITIVE_INFINITY;
    const timer = this.#isIdle ? undefined : this.#options.runtime.timers.after(limitMs, resolve);
    await promise;
    timer?.cancel();
    this.#wake = undefined;
    this.#isIdle = false;
  }

  async #step(): Promise<void> {
    const { source, runtime } = this.#options;
    const begunMs = runtime.clock.monotonicMs();
    const committed = committedTxId(source);
    try {
      const preparing = this.#options.beforeUpload?.(this.#schedule.signal);
      await (preparing?.then(() => this.#log.step()) ?? this.#log.step());
    } catch (thrown) {
      const error = asQuorateError(thrown);
      this.#retryAtMs = runtime.clock.monotonicMs() + this.#backoff.nextDelayMs();
      this.#failingSinceMs ??= begunMs;
      this.#keepLog(this.#keptFromTxId, { isFailing: begunMs - this.#failingSinceMs >= failureGraceMs });
      return error.code === 'BACKUP_CONFLICT' ? this.#enterConflict(error) : this.#note(error);
    }
    this.#backoff.reset();
    this.#retryAtMs = undefined;
    this.#failingSinceMs = undefined;
    this.#delayIfProvisional(begunMs);
    this.#moved();
    this.#checkConflict();
    const isComplete = (this.#log.end?.txId ?? committed) >= committed;
    this.#pendingSinceMs = isComplete ? begunMs : this.#lastUploadedMs();
  }

  #delayIfProvisional(begunMs: number): void {
    const { acks, runtime } = this.#options;
    const { durable, applied, commit } = this.#positions();
    if (acks !== undefined && applied > commit) {
      const nowMs = runtime.clock.monotonicMs();
      const transactions = (this.#log.end?.txId ?? commit) - commit;
      this.#commitDelay?.onUploaded({ transactions, durationMs: nowMs - begunMs }, durable, nowMs);
    }
  }

  /** Time of the last uploaded transaction, by the monotonic clock: the next one may be older than this process. */
  #lastUploadedMs(): number | undefined {
    const { clock } = this.#options.runtime;
    const last = endOf(this.#log.chain?.logs ?? []);
    return last && clock.monotonicMs() - Math.max(0, clock.nowMs() - last.lastMs);
  }

  /** Call this when the backup has changed. */
  #moved(): void {
    const { uploaded } = this.#log;
    if (uploaded !== undefined && !this.#schedule.hasEnded) {
      const nowMs = this.#options.runtime.clock.monotonicMs();
      this.#withoutSnapshotMs = uploaded.snapshot === undefined ? (this.#withoutSnapshotMs ?? nowMs) : undefined;
      this.#savedTxId = uploaded.snapshot === undefined ? this.#savedTxId : uploaded.end.txId;
      this.#options.acks?.confirm(this.savedTxId);
      this.#keepLog(uploaded.end.txId + 1);
      this.#upkeep.check(uploaded);
      if (uploaded.snapshot !== undefined || this.#log.uploadedAtMs > 0) {
        this.#noteInLineage('reached');
      }
    } else if (this.#log.obstacle === 'behind') {
      this.#keepLog(committedTxId(this.#options.source) + 1);
    }
    this.#endFlushes();
    this.#wake?.();
  }

  #endFlushes(): void {
    for (const { txId, done } of this.#flushes) {
      const isSaved = txId === 0 || (this.#savedTxId >= txId && this.#log.chain !== undefined);
      if (isSaved || this.#log.obstacle === 'behind') {
        done();
      }
    }
  }

  #noteInLineage(state: BackupRelation): void {
    if (state !== this.#notedState && !this.#schedule.hasEnded) {
      this.#notedState = state;
      this.#options.lineage?.noteBackup(this.#options.store.name, state);
    }
  }

  #checkConflict(): void {
    const { lineage, source } = this.#options;
    // An application file without a group has no election to wait for, and its program may end in a moment.
    const isCertain = lineage !== undefined && committedTxId(source) >= source.positions().durable;
    if (this.#log.obstacle === 'conflict' && isCertain) {
      this.#reportConflict();
    } else if (this.#log.obstacle === 'conflict') {
      this.#schedule.within(conflictPatienceMs, () => this.#reportConflict(), 'conflict');
    } else {
      this.#schedule.cancel('conflict');
      this.#isInConflict = false;
    }
  }

  #reportConflict(): void {
    const { store, database } = this.#options;
    this.#noteInLineage('conflict');
    const error = new QuorateError('BACKUP_CONFLICT', `${store.name} has a backup of ${database} with another history`);
    this.#enterConflict(error);
  }

  #enterConflict(error: QuorateError): void {
    this.#isInConflict = true;
    this.#keepLog(undefined);
    this.#note(error);
    for (const { fail } of this.#flushes) {
      fail(error);
    }
  }

  #note(error: QuorateError): void {
    const { runtime, database, store } = this.#options;
    if (this.#schedule.hasEnded) {
      return;
    }
    const { code, message } = error;
    const failure = toDatabaseFailure(error, runtime.clock.nowMs());
    const isRepeated = this.#lastError?.code === code && failure.atMs - this.#lastError.atMs < repeatedErrorMs;
    if (!isRepeated) {
      runtime.logger.warn({ database, target: store.name, code, error: message }, 'the backup has failed');
    }
    this.#lastError = failure;
  }

  #keepLog(fromTxId: TxId | undefined, { isFailing = false } = {}): void {
    const { source, store } = this.#options;
    this.#keptFromTxId = fromTxId;
    source.keep(`backup to ${store.name}`, fromTxId, { isUpload: true, isFailing });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#schedule[Symbol.dispose]();
    this.#unsubscribe();
    for (const { fail } of this.#flushes) {
      fail(new QuorateError('CANCELLED', 'the backup has ended'));
    }
    this.#wake?.();
    await this.#running;
    await this.#upkeep[Symbol.asyncDispose]();
    this.#keepLog(undefined);
  }
}

/** Growth of the log after which the end of the backup is looked up. */
const lookupBytes = 64 * 1024 * 1024;

/**
 * For a group member that does not upload: keeps its log from the end of the backup on, so that it can continue without a gap
 * when it takes over. It looks up the end when its log has grown, and never while the database is idle.
 */
export class StandbyBackup implements AsyncDisposable {
  readonly #options: BackupUploaderOptions;
  readonly #schedule: Schedule;
  readonly #unsubscribe: () => void;
  #knownBytes: number;
  #lookup: Promise<void> | undefined;

  constructor(options: BackupUploaderOptions) {
    const { source, runtime } = options;
    this.#options = options;
    this.#schedule = new Schedule(runtime.timers);
    this.#knownBytes = source.tipBytes();
    source.keep(this.#reader, source.firstTxId());
    this.#unsubscribe = source.subscribe(() => this.#moved(), { readsAtOnce: false });
  }

  get #reader(): string {
    return `standby for ${this.#options.store.name}`;
  }

  #moved(): void {
    const bytes = this.#options.source.tipBytes();
    if (this.#lookup === undefined && bytes - this.#knownBytes >= lookupBytes) {
      this.#knownBytes = bytes;
      this.#lookup = this.#lookUp()
        .catch((error: unknown) => this.#warn(error))
        .then(() => {
          this.#lookup = undefined;
        });
    }
  }

  async #lookUp(): Promise<void> {
    const { source } = this.#options;
    const folder = folderFor({ ...this.#options, signal: this.#schedule.signal });
    const end = endOf((await BackupChain.load(folder)).logs)?.end;
    if (end !== undefined && (await contains(source, end))) {
      source.keep(this.#reader, end.txId + 1);
    }
  }

  #warn(error: unknown): void {
    const { runtime, database, store } = this.#options;
    if (!this.#schedule.hasEnded) {
      const fields = { database, target: store.name, error: asQuorateError(error).message };
      runtime.logger.warn(fields, 'cannot look up the end of the backup; the log is kept');
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#schedule[Symbol.dispose]();
    this.#unsubscribe();
    await this.#lookup;
    this.#options.source.keep(this.#reader, undefined);
  }
}
