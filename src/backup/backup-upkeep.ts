import { asQuorateError, type QuorateError } from '../errors/interface.ts';
import type { Schedule } from '../runtime/interface.ts';
import { type BackupChain, maxMergedBytes, snapshotNeed } from './backup-chain.ts';
import { contains } from './committed-log.ts';
import type { UploadedLog } from './log-uploader.ts';
import type { StoredSnapshot } from './objects.ts';
import { RetentionClock } from './retention-clock.ts';
import { retentionStartMs } from './retention-start.ts';
import { newSnapshotId, uploadSnapshot } from './snapshot-upload.ts';
import { limitsOf } from './store-limits.ts';
import type { BackupUploaderOptions } from './types.ts';
import { deleteUnused, newestManifestUntil, unusedAgeMs } from './unused-objects.ts';

/** After a snapshot, the next one that is only useful waits this many times as long as it took: each one reads the whole database. */
const restFactor = 20;

/** Milliseconds between two searches for objects to delete, at least. Each lists the whole backup. */
const deletionIntervalMs = unusedAgeMs / 2;

const retryMaxMs = 60_000;

/** Reading this many uploads costs about as much as merging them. */
const maxCheapUploads = 3;

/** Size of the records of an early merge. Many of these run at once, and must leave most of the store's memory budget to uploads. */
const maxEarlyMergeBytes = 1024 * 1024;

interface BackupUpkeepOptions
  extends Pick<
    BackupUploaderOptions,
    | 'source'
    | 'snapshots'
    | 'settings'
    | 'runtime'
    | 'database'
    | 'store'
    | 'retentionClock'
    | 'serverId'
    | 'origin'
    | 'isLogAudited'
    | 'isReplica'
    | 'mayShareTarget'
    | 'acks'
  > {
  /** Ends the work. */
  readonly schedule: Schedule;
  /** Called when something has failed; it is repeated. */
  readonly onFailure: (error: QuorateError) => void;
  /** Called after each step. */
  readonly onStep: () => void;
  /** Called when another node has written a manifest. */
  readonly onReplaced: () => void;
}

interface FinishedSnapshot {
  readonly snapshot: Omit<StoredSnapshot, 'seq'>;
  /** The newest one when it was begun; its parts may be used again. */
  readonly previousId: string | undefined;
  readonly truncationCount: number;
}

/** Snapshots, manifests and deletions of a backup: everything that happens beside the uploads of the log. */
export class BackupUpkeep implements AsyncDisposable {
  readonly #options: BackupUpkeepOptions;
  readonly #clock: RetentionClock;
  readonly #running = new Map<string, Promise<void>>();
  #finished: FinishedSnapshot | undefined;
  /** When objects may be deleted again, by the monotonic clock; Infinity if the store does not allow it. */
  #nextDeletionMs = Number.NEGATIVE_INFINITY;
  /** End of the rest after the last snapshot, by the monotonic clock. */
  #restsUntilMs = 0;

  constructor(options: BackupUpkeepOptions) {
    this.#options = options;
    this.#clock = options.retentionClock ?? new RetentionClock(options.runtime);
  }

  /** Starts what is due. */
  check(log: UploadedLog): void {
    this.#clock.observe();
    if (this.#isAhead(log) && this.#finished?.truncationCount !== this.#options.source.truncationCount()) {
      // The log may have lost its transactions, and would never reach it.
      this.#finished = undefined;
    }
    if (this.#finished === undefined && this.#isSnapshotDue(log)) {
      this.#start('snapshot', () => this.#upload(log));
    }
    const needsOwner = log.chain.manifest?.isOfReplica === true && this.#options.isReplica?.() !== true;
    if (needsOwner || log.chain.isLong || (this.#finished !== undefined && !this.#isAhead(log))) {
      this.#start('manifest', () => this.#renew(log));
      if (log.chain.manifest !== undefined && this.#options.runtime.clock.monotonicMs() >= this.#nextDeletionMs) {
        this.#start('deletion', () => this.#deleteUnused(log));
      }
    }
  }

  /** Merges the recent uploads before that is due, if they are many and small. Resolves after one attempt, and never fails. */
  async mergeEarly(log: UploadedLog): Promise<void> {
    const { manifest, recentCount, mergeBytes } = log.chain;
    const isWorthwhile = manifest !== undefined && recentCount > maxCheapUploads && mergeBytes <= maxEarlyMergeBytes;
    if (isWorthwhile && this.#mayStart('manifest')) {
      const attempt = Promise.withResolvers<void>();
      this.#start('manifest', () => this.#renew(log, maxEarlyMergeBytes).finally(attempt.resolve));
      await attempt.promise;
    }
  }

  #isSnapshotDue({ chain, end, snapshot: newest }: UploadedLog): boolean {
    const { runtime, settings, source } = this.#options;
    if (newest === undefined) {
      return true;
    }
    const transactions = end.txId - newest.position.txId;
    const runs = chain.logs.flatMap((log) => log.runs).filter((run) => run.end.txId > newest.position.txId);
    const sizeBytes = runs.reduce((sum, run) => sum + run.sizeBytes, 0);
    const isOld = runtime.clock.nowMs() - newest.atMs >= settings.snapshotIntervalMs;
    const need = snapshotNeed({ sizeBytes, transactions, databaseBytes: source.databaseBytes() });
    return transactions > 0 && (isOld || need === 'needed' || (need === 'useful' && this.#hasRested()));
  }

  /** If not, this is checked again afterwards, because the database may be idle then. */
  #hasRested(): boolean {
    const { runtime, schedule, onStep } = this.#options;
    const restMs = this.#restsUntilMs - runtime.clock.monotonicMs();
    if (restMs > 0) {
      schedule.within(restMs, onStep, 'snapshot');
    }
    return restMs <= 0;
  }

  #mayStart(kind: string): boolean {
    return !this.#running.has(kind) && !this.#options.schedule.hasEnded;
  }

  /** Runs one step of a kind at a time; after a failure, the next one begins later. */
  #start(kind: string, step: () => Promise<void>): void {
    const { schedule, runtime, onFailure, onStep } = this.#options;
    if (!this.#mayStart(kind)) {
      return;
    }
    const run = async () => {
      const failure = await step().then(
        () => undefined,
        (error: unknown) => asQuorateError(error),
      );
      if (failure !== undefined && !schedule.hasEnded) {
        onFailure(failure);
        await schedule.pause(retryMaxMs * (0.5 + runtime.random.next() / 2));
      }
      this.#running.delete(kind);
      onStep();
    };
    this.#running.set(kind, run());
  }

  async #upload({ folder, chain, end, snapshot: newest }: UploadedLog): Promise<void> {
    const { snapshots, source, runtime, store, schedule, onFailure } = this.#options;
    using _turn = await limitsOf(store).snapshots.acquire(1, schedule.signal);
    const beganMs = runtime.clock.monotonicMs();
    const truncationCount = source.truncationCount();
    // After a gap, only a snapshot of what follows it is of use.
    using lease = await snapshots.acquire('', newest === undefined ? end.txId : newest.position.txId + 1);
    const { position } = lease.header;
    const previous = chain.snapshots.at(-1);
    const id = newSnapshotId(runtime.random, previous);
    const atMs = runtime.clock.nowMs();
    const stored = await uploadSnapshot({ folder, lease, id, previous, runtime, signal: schedule.signal, onFailure });
    const endedMs = runtime.clock.monotonicMs();
    this.#restsUntilMs = endedMs + (endedMs - beganMs) * restFactor;
    this.#finished = { snapshot: { id, position, atMs, ...stored }, previousId: previous?.id, truncationCount };
  }

  /** Whether the finished snapshot has transactions that are not uploaded yet. */
  #isAhead({ end }: UploadedLog): boolean {
    return this.#finished !== undefined && this.#finished.snapshot.position.txId > end.txId;
  }

  async #renew(log: UploadedLog, reservedBytes = maxMergedBytes): Promise<void> {
    const { settings, onReplaced, store, schedule, runtime } = this.#options;
    using _share = await limitsOf(store).log.acquire(reservedBytes, schedule.signal);
    const { chain } = log;
    const finished = this.#isAhead(log) ? undefined : this.#finished;
    const isUsable = finished !== undefined && (await this.#isUsable(finished, chain));
    const nowMs = runtime.clock.nowMs();
    const { snapshotIntervalMs } = settings;
    const snapshot = isUsable ? { ...finished.snapshot, seq: log.seq } : undefined;
    const serverId = this.#options.serverId?.();
    const isLogAudited = this.#options.isLogAudited?.();
    const sinceMs = retentionStartMs(chain, this.#clock, this.#options);
    const isReplica = this.#options.isReplica?.();
    const keepsFences = this.#options.acks !== undefined;
    const origin = this.#options.origin?.();
    const renewal = {
      nowMs,
      sinceMs,
      snapshotIntervalMs,
      snapshot,
      serverId,
      origin,
      isLogAudited,
      isReplica,
      keepsFences,
    };
    if (!(await chain.renew(renewal))) {
      return onReplaced();
    }
    if (finished !== undefined) {
      this.#finished = undefined;
    }
  }

  /** Not after a failover that has dropped its content, nor if another node has added a snapshot meanwhile. */
  async #isUsable({ snapshot, previousId, truncationCount }: FinishedSnapshot, chain: BackupChain): Promise<boolean> {
    const { source } = this.#options;
    const isOlder = snapshot.position.txId + 1 < source.firstTxId();
    const isCommon = isOlder ? source.truncationCount() === truncationCount : await contains(source, snapshot.position);
    return isCommon && chain.snapshots.at(-1)?.id === previousId;
  }

  async #deleteUnused({ folder }: UploadedLog): Promise<void> {
    const { runtime, database, store, schedule } = this.#options;
    this.#nextDeletionMs = runtime.clock.monotonicMs() + deletionIntervalMs;
    try {
      // No restorable state depends on these objects, so the clock of this machine suffices to confirm their age.
      const untilMs = this.#clock.cutoffMs(unusedAgeMs, store.clockMs ?? runtime.clock.nowMs());
      const manifest = await newestManifestUntil(folder, untilMs);
      if (manifest !== undefined) {
        await deleteUnused(folder, manifest);
      }
    } catch (error) {
      const { code, message } = asQuorateError(error);
      this.#nextDeletionMs = code === 'BACKUP_REFUSED' ? Infinity : this.#nextDeletionMs;
      if (!schedule.hasEnded) {
        runtime.logger.warn({ database, code, error: message }, 'cannot delete old objects of a backup');
      }
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.#running.values());
  }
}
