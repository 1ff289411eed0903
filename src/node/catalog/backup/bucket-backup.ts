import {
  BackupReader,
  BackupUploader,
  catchUpWithBackup,
  type NewestContent,
  uploadClosedLog,
} from '../../../backup/interface.ts';
import type { ClosedLog, Database } from '../../../database/interface.ts';
import { asQuorateError, assertInvariant, type ErrorCode, QuorateError } from '../../../errors/interface.ts';
import { isFastPathOn } from '../../../runtime/interface.ts';
import type { NodeBackups } from './node-backups.ts';

/** How long the first upload of a database may fail before its group is not created, in milliseconds. */
const seedPatienceMs = 20_000;

/** How long an uploader may begin with what an election has read of the backup, in milliseconds. */
const knownContentValidMs = 60_000;

/** Errors that say that the bucket answers, but has no state that can be restored. */
const unrestorableCodes: ReadonlySet<ErrorCode> = new Set(['BACKUP_NOT_FOUND', 'BACKUP_CORRUPT']);

/** The part of `DatabaseBackup` that is needed here. */
interface Uploads {
  update(database: Database): void;
  awaitUploadersStarted(): Promise<void>;
  readonly uploadersByTarget: ReadonlyMap<string, BackupUploader>;
}

interface KnownContent {
  readonly content: NewestContent | undefined;
  readonly databaseId: Uint8Array;
  /** By the monotonic clock. */
  readonly readAtMs: number;
}

/** What the group of a database needs of its backup in the bucket that is also its coordinator. */
export class BucketBackup {
  readonly #node: NodeBackups;
  readonly #uploads: Uploads;
  #known: KnownContent | undefined;
  #readAhead: KnownContent | undefined;
  /** Whether `seed` was called, so that the database is uploaded although its creation is not complete. */
  isSeeded = false;
  /** Whether `catchUp` is running. The content is then older than what clients have seen. */
  isCatchingUp = false;

  constructor(node: NodeBackups, uploads: Uploads) {
    this.#node = node;
    this.#uploads = uploads;
  }

  get #target(): string {
    assertInvariant(this.#node.bucketTarget !== undefined, 'only a node whose coordinator is a bucket uses this');
    return this.#node.bucketTarget;
  }

  /** Whether the status of a backup with this target is that of the bucket. */
  isTarget(target: string): boolean {
    return this.#node.bucketTarget !== undefined && this.uploader?.status().target === target;
  }

  /** Undefined unless this node is the primary. */
  get uploader(): BackupUploader | undefined {
    return this.#uploads.uploadersByTarget.get(this.#target);
  }

  /** Uploads the whole log of this primary. @throws QuorateError BACKUP_UNAVAILABLE, CANCELLED */
  async flush(limitMs: number): Promise<void> {
    await (await this.#requireUploader()).flush(limitMs);
  }

  async #requireUploader(): Promise<BackupUploader> {
    await this.#uploads.awaitUploadersStarted();
    const { uploader } = this;
    if (uploader === undefined) {
      throw new QuorateError('BACKUP_UNAVAILABLE', 'this node does not upload the database');
    }
    return uploader;
  }

  /**
   * Uploads a primary before it gets its group, so that the bucket never has a group whose database it lacks.
   * @throws QuorateError BACKUP_UNAVAILABLE, BACKUP_REFUSED, BACKUP_CONFLICT, CANCELLED
   */
  async seed(database: Database): Promise<void> {
    const { runtime } = this.#node;
    if (database.positions().tip === 0) {
      // A database without a record has no backup.
      await database.verifications.writeMarker(Buffer.from(runtime.random.bytes(16)).toString('hex'));
    }
    this.isSeeded = true;
    this.#uploads.update(database);
    await uploadAll(this.#node, await this.#requireUploader());
  }

  /**
   * Makes the log of a replica that follows nobody contain the end of the backup.
   * @param databaseId that of the group, in hexadecimal digits
   * @param options.isComplete whether this copy has every acknowledged write, so that it can do without a backup that cannot be restored
   * @throws QuorateError as `catchUpWithBackup` does
   */
  async catchUp(
    database: Database,
    databaseId: string,
    { isComplete }: { readonly isComplete: boolean },
  ): Promise<void> {
    const { runtime, downloadSignal: signal } = this.#node;
    const { name } = database;
    const hadContent = database.positions().durable > 0;
    const readAtMs = runtime.clock.monotonicMs();
    this.isCatchingUp = true;
    try {
      const backup = await this.#open(name, databaseId);
      const saved = await catchUpWithBackup({ database, backup, clock: runtime.clock, signal });
      this.#known = { content: backup.newest, databaseId: backup.databaseId, readAtMs };
      if (saved !== undefined && saved.transactions > 0) {
        const message = 'this member had content that the bucket does not have; it was saved and undone';
        runtime.logger.warn({ database: name, transactions: saved.transactions, file: saved.file }, message);
      }
    } catch (error) {
      if (!(isComplete && hadContent && unrestorableCodes.has(asQuorateError(error).code))) {
        throw error;
      }
    } finally {
      this.isCatchingUp = false;
      this.#readAhead = undefined;
    }
  }

  /** See the function of this name. Returns false if the coordinator is no bucket. */
  async uploadClosedLog(database: string, log: ClosedLog): Promise<boolean> {
    const { bucketTarget, targetStores, seal, sealer, downloadSignal: signal, runtime } = this.#node;
    if (bucketTarget === undefined) {
      return false;
    }
    const store = await targetStores.open(bucketTarget);
    return await uploadClosedLog(log, { store, database, seal, sealer, signal }, runtime);
  }

  /** Call this before a copy is given up for the backup. @throws QuorateError BACKUP_NOT_FOUND, BACKUP_UNAVAILABLE … */
  async requireRestorable(name: string, databaseId: string): Promise<void> {
    await (await this.#open(name, databaseId)).plan({ kind: 'latest' });
  }

  /** Reads which objects the backup has, so that a `catchUp` soon afterwards reads only the later ones. */
  async readAhead(name: string, databaseId: string): Promise<void> {
    const readAtMs = this.#node.runtime.clock.monotonicMs();
    const backup = await this.#open(name, databaseId);
    this.#readAhead = { content: backup.newest, databaseId: backup.databaseId, readAtMs };
  }

  /** Call this when the database is closed. An election that was prepared in vain would otherwise keep its memory. */
  forgetContent(): void {
    this.#readAhead = undefined;
  }

  async #open(name: string, databaseId: string): Promise<BackupReader> {
    const { targetStores, seal, sealer, downloadSignal: signal } = this.#node;
    const earlier = this.#contentIfValid(this.#readAhead, Buffer.from(databaseId, 'hex'));
    this.#known = undefined;
    const store = await targetStores.open(this.#target);
    const cachesUploads = isFastPathOn('upload-cache');
    return await BackupReader.open(store, name, { ...seal, sealer, databaseId, signal, earlier, cachesUploads });
  }

  /** What the last `catchUp` has read, once, so that a new primary need not read it again. */
  takeKnownContent({ databaseId = new Uint8Array() }: Database): NewestContent | undefined {
    const known = this.#known;
    this.#known = undefined;
    return this.#contentIfValid(known, databaseId);
  }

  #contentIfValid(known: KnownContent | undefined, databaseId: Uint8Array): NewestContent | undefined {
    const isRecent =
      known !== undefined && this.#node.runtime.clock.monotonicMs() - known.readAtMs < knownContentValidMs;
    return isRecent && Buffer.compare(known.databaseId, databaseId) === 0 ? known.content : undefined;
  }
}

/**
 * If the coordinator is a bucket, uploads content that is about to replace that of a group. So a group never names a backup that the bucket
 * lacks. @throws QuorateError as `BucketBackup.seed` does
 */
export async function uploadReplacement(node: NodeBackups, restored: Database, signal?: AbortSignal): Promise<void> {
  if (node.bucketTarget !== undefined) {
    const store = await node.targetStores.open(node.bucketTarget);
    await using uploader = new BackupUploader({ ...node.uploaderOptions(restored, store), isLogAudited: () => true });
    await uploadAll(node, uploader, signal);
  }
}

/** A large snapshot takes as long as it takes, unless something fails. */
async function uploadAll(node: NodeBackups, uploader: BackupUploader, signal?: AbortSignal): Promise<void> {
  for (;;) {
    const startedAtMs = node.runtime.clock.nowMs();
    try {
      return await uploader.flush(seedPatienceMs);
    } catch (error) {
      const { state, lastError } = uploader.status();
      const isCancelled = asQuorateError(error).code === 'CANCELLED' || node.downloadSignal.aborted || signal?.aborted;
      if (state !== 'uploading' || (lastError?.atMs ?? 0) >= startedAtMs || isCancelled) {
        throw lastError === undefined ? error : new QuorateError(lastError.code, lastError.message, lastError);
      }
    }
  }
}
