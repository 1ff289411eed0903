import {
  type BackupStatus,
  BackupUploader,
  type BackupUploaderOptions,
  hasBaseline,
  type NewestContent,
  StandbyBackup,
} from '../../../backup/interface.ts';
import { type Database, type DatabaseFailure, Lineage, toDatabaseFailure } from '../../../database/interface.ts';
import { asQuorateError, QuorateError } from '../../../errors/interface.ts';
import type { NodeBackups } from './node-backups.ts';

interface TargetBackupOptions extends Pick<BackupUploaderOptions, 'beforeUpload'> {
  readonly node: NodeBackups;
  readonly database: Database;
  /** URL of the backup. */
  readonly target: string;
  /** Whether this node uploads; otherwise it is ready to continue after another member of the group. */
  readonly uploads: boolean;
  /** Whether writes can wait for this backup. */
  readonly acknowledges: boolean;
  /** What the backup was found to consist of a moment ago. */
  readonly knownContent: NewestContent | undefined;
  /** Whether the log is known to have every change of the primary. */
  readonly isLogAudited: () => boolean;
  /** Resolves when the previous uploaders of the database have ended. This one starts only then. */
  readonly previousBackupsEnded: Promise<unknown>;
}

/** How long a database that is being closed waits for its last uploads, in milliseconds. */
const flushTimeoutMs = 5_000;

/** Backs up an open database to one target. */
export class TargetBackup {
  readonly #options: TargetBackupOptions;
  readonly #startedAtMs: number;
  /** Resolves when `uploader` is known. */
  readonly opening: Promise<void>;
  #backup: BackupUploader | StandbyBackup | undefined;
  #failure: DatabaseFailure | undefined;

  constructor(options: TargetBackupOptions) {
    this.#options = options;
    this.#startedAtMs = options.node.runtime.clock.nowMs();
    this.opening = options.previousBackupsEnded.then(() => this.#start());
  }

  get isUploading(): boolean {
    return this.#options.uploads;
  }

  get acknowledges(): boolean {
    return this.#options.acknowledges;
  }

  /** Whether the election of this node has found a baseline snapshot in the backup. */
  get hasKnownBaseline(): boolean {
    const manifest = this.#options.knownContent?.manifest;
    return manifest !== undefined && hasBaseline(manifest);
  }

  /** Undefined while it is being opened, and if another member of the group uploads. */
  get uploader(): BackupUploader | undefined {
    return this.#backup instanceof BackupUploader ? this.#backup : undefined;
  }

  async #start(): Promise<void> {
    const { node, database, target, uploads, isLogAudited, acknowledges, knownContent, beforeUpload } = this.#options;
    try {
      const options = { ...node.uploaderOptions(database, await node.targetStores.open(target)), isLogAudited };
      const acks = acknowledges ? database.uploadAcks : undefined;
      this.#backup = uploads
        ? new BackupUploader({ ...options, acks, knownContent, beforeUpload, lineage: this.#lineage() })
        : new StandbyBackup(options);
    } catch (thrown) {
      const error = asQuorateError(thrown);
      node.runtime.logger.error({ database: database.name, code: error.code }, `cannot back up: ${error.message}`);
      this.#failure = toDatabaseFailure(error, node.runtime.clock.nowMs());
    }
  }

  #lineage(): Lineage | undefined {
    const { node, database } = this.#options;
    const { applicationFile, settings, directory, databaseId } = database;
    return applicationFile !== undefined && settings.group === undefined && databaseId !== undefined
      ? new Lineage({ runtime: node.runtime, directory }, databaseId)
      : undefined;
  }

  status(): BackupStatus {
    if (this.#backup instanceof BackupUploader) {
      return this.#backup.status();
    }
    const { node, database, target } = this.#options;
    // The exposure of a backup is what it lacks: the number of those transactions, and the age of the oldest.
    const exposureTransactions = this.isUploading ? database.positions().commit : 0;
    return {
      state: this.isUploading ? 'retrying' : 'standby',
      target,
      exposureTransactions,
      lastError: this.#failure,
      exposureMs: exposureTransactions === 0 ? 0 : node.runtime.clock.nowMs() - this.#startedAtMs,
      uploadedAtMs: 0,
      snapshotAtMs: 0,
    };
  }

  /** Ends the backup. With `flushes`, an uploader first uploads what is missing, for a limited time. */
  async end({ flushes }: { readonly flushes: boolean }): Promise<void> {
    await this.opening;
    const error = flushes && !this.#options.node.guard.isHolding ? await this.flush(flushTimeoutMs) : undefined;
    if (error !== undefined) {
      const { node, database } = this.#options;
      const fields = { database: database.name, code: error.code, error: error.message };
      node.runtime.logger.warn(fields, 'closed before everything was in the backup');
    }
    await this.#backup?.[Symbol.asyncDispose]();
  }

  /** Uploads what is missing, if this node uploads. Returns the error if that has not succeeded in time. */
  async flush(limitMs: number): Promise<QuorateError | undefined> {
    await this.opening;
    const { state, lastError } = this.status();
    const cannotUpload = state === 'conflict' || (this.isUploading && this.uploader === undefined);
    return cannotUpload && lastError !== undefined
      ? new QuorateError(lastError.code, lastError.message, { hint: lastError.hint })
      : await this.uploader?.flush(limitMs).then(() => undefined, asQuorateError);
  }
}
