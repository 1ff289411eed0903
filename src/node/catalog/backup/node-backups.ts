import {
  type BackupSettings,
  type BackupUploaderOptions,
  Budget,
  type ObjectStore,
  openObjectStore,
  RequestMeter,
  type RequestRates,
  RetentionClock,
  readKeyFile,
  type Sealer,
  type SealOptions,
} from '../../../backup/interface.ts';
import { backupOptions, limitValues } from '../../../config/interface.ts';
import { type Database, readOrigin } from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import type { Runtime } from '../../../runtime/interface.ts';
import type { BackupOptions } from '../../basics/settings/node-options.ts';
import type { FolderOwner } from './folder-owner.ts';
import { UploadGuard } from './upload-guard.ts';

/** Number of new replicas that read from backups at the same time. Each can take more than 64 MiB of memory. */
const maxConcurrentSeedings = 2;

/**
 * The settings, object stores and concurrency limits that the backups of all databases of a node share. A target is the URL of a backup
 * location.
 */
export class NodeBackups implements AsyncDisposable {
  readonly runtime: Runtime;
  readonly targetStores: BackupTargets;
  /** Where databases without a setting of their own are backed up. */
  readonly defaultTargets: readonly string[];
  /** Whether the options say where to back up, even if that is `none`. */
  readonly isConfigured: boolean;
  /** Set while the cluster of this node has backups, and the node has no settings for them. */
  missingBackup: () => { readonly target: string; readonly error: QuorateError } | undefined = () => undefined;
  /** The key with which backups are encrypted. */
  readonly seal: SealOptions;
  /** Default: compresses and encrypts on other threads. A simulation replaces it. */
  sealer: Sealer | undefined;
  /** URL of the backups from which new replicas are copied. */
  readonly seedFrom: string | undefined;
  readonly seedingSlots = new Budget(maxConcurrentSeedings);
  /** Baseline snapshots that nobody waits for are uploaded one at a time, because an upgrade makes one due for every database. */
  readonly baselineSlots = new Budget(1);
  /** The target that is also the coordinator of the node, if any. Every database of a group is backed up there, by its primary. */
  bucketTarget: string | undefined;
  /** Undefined with a coordinator, whose groups decide who uploads. */
  folderOwner: FolderOwner | undefined;
  readonly guard: UploadGuard = new UploadGuard(this);
  readonly #stopping = new AbortController();
  readonly #usersDatabase: () => Pick<Database, 'databaseId'> | undefined;
  readonly #settings: BackupSettings;
  readonly retentionClock: RetentionClock;

  /**
   * @param usersDatabase the database with the users of the node
   * @param clockPath the file of its `RetentionClock`
   * @throws QuorateError INVALID_ARGUMENT for an invalid key; IO_ERROR
   */
  constructor(
    runtime: Runtime,
    { allowPlainText = false, ...options }: Partial<BackupOptions> & { readonly allowPlainText?: boolean } = {},
    usersDatabase: () => Pick<Database, 'databaseId'> | undefined = () => undefined,
    clockPath?: string,
  ) {
    const { backupTo, backupKeyFile, seedFrom, ...settings } = { ...limitValues(backupOptions, {}), ...options };
    this.runtime = runtime;
    this.#usersDatabase = usersDatabase;
    this.retentionClock = new RetentionClock(
      runtime,
      clockPath === undefined ? undefined : { path: clockPath, retentionMs: settings.backupRetentionMs },
    );
    this.targetStores = new BackupTargets(runtime, (target) => target === this.bucketTarget, { allowPlainText });
    this.defaultTargets = backupTo === undefined ? [] : parseTargetList(backupTo);
    this.isConfigured = backupTo !== undefined;
    this.seal = { key: backupKeyFile === undefined ? undefined : readKeyFile(backupKeyFile) };
    this.seedFrom = seedFrom;
    this.#settings = {
      intervalMs: settings.backupIntervalMs,
      snapshotIntervalMs: settings.backupSnapshotIntervalMs,
      retentionMs: settings.backupRetentionMs,
    };
  }

  get retentionMs(): number {
    return this.#settings.retentionMs;
  }

  /** Identifies this server among several that share a target. It is the id of `systemdb`, which all nodes of a cluster have in common. */
  get serverId(): string | undefined {
    return Buffer.from(this.#usersDatabase()?.databaseId ?? []).toString('hex') || undefined;
  }

  /**
   * Validates the backup URLs in the options of the node, or in the setting of one database.
   * @throws QuorateError INVALID_ARGUMENT
   */
  async validateTargets(setting = 'default'): Promise<void> {
    const targets = parseBackupSetting(setting) ?? [this.defaultTargets, this.seedFrom ?? []].flat();
    if (this.bucketTarget !== undefined && !targets.includes(this.bucketTarget)) {
      throw new QuorateError('INVALID_ARGUMENT', 'every database must be backed up to the bucket of the coordinator', {
        hint: 'Name it among the places, as in --backup-to of the server.',
      });
    }
    await Promise.all(targets.map((target) => this.targetStores.open(target)));
  }

  /** Whether this node backs up to all URLs of a comma-separated list. */
  hasTargets(list: string): boolean {
    return parseTargetList(list).every((target) => this.defaultTargets.includes(target));
  }

  /** Aborted by `cancelDownloads`. */
  get downloadSignal(): AbortSignal {
    return this.#stopping.signal;
  }

  /** Ends the restores of databases from the bucket of the coordinator, because the node stops. */
  cancelDownloads(): void {
    this.#stopping.abort(new QuorateError('CANCELLED', 'the node is stopping'));
  }

  uploaderOptions(database: Database, store: ObjectStore): BackupUploaderOptions {
    const { runtime, seal, sealer } = this;
    // When the node closes, `systemdb` can close before the last upload of another database.
    const earlierServerId = this.serverId;
    const serverId = () => this.serverId ?? earlierServerId;
    const isReplica = (): boolean => database.settings.role === 'replica' && database.settings.group === undefined;
    return {
      database: database.name,
      source: database.source,
      snapshots: database.snapshots,
      store,
      seal,
      sealer,
      runtime,
      serverId,
      origin: () => readOrigin({ runtime, directory: database.directory }, database.databaseId),
      isReplica,
      mayShareTarget: () => isReplica() && database.settings.backupTo === undefined,
      settings: this.#settings,
      retentionClock: this.retentionClock,
    };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.guard[Symbol.dispose]();
    await this.targetStores[Symbol.asyncDispose]();
  }
}

/** Splits a comma-separated list of URLs, or `none`. */
function parseTargetList(text: string): readonly string[] {
  return text === 'none' ? [] : [...new Set(text.split(',').map((target) => target.trim()))];
}

/** Reads the setting of one database; undefined for the targets of the node. */
export function parseBackupSetting(text: string): readonly string[] | undefined {
  return text === 'default' ? undefined : parseTargetList(text);
}

/** The object stores that a node backs up to, by URL. All databases share one connection to each. */
class BackupTargets implements AsyncDisposable {
  readonly #runtime: Runtime;
  readonly #stores = new Map<string, Promise<ObjectStore>>();
  readonly #meters = new Map<string, RequestMeter>();
  readonly #isProbed: (target: string) => boolean;
  /** Whether an `http://` store may be on another machine. */
  readonly allowPlainText: boolean;

  constructor(
    runtime: Runtime,
    isProbed: (target: string) => boolean,
    { allowPlainText }: { readonly allowPlainText: boolean },
  ) {
    this.allowPlainText = allowPlainText;
    this.#runtime = runtime;
    this.#isProbed = isProbed;
  }

  /**
   * Returns the store for a URL. Opening it sends no request, so this does not show that it is reachable.
   * @throws QuorateError INVALID_ARGUMENT
   */
  open(target: string): Promise<ObjectStore> {
    const options = {
      meter: this.meterOf(target),
      isProbed: this.#isProbed(target),
      allowPlainText: this.allowPlainText,
    };
    const store = this.#stores.get(target) ?? openObjectStore(target, this.#runtime, options);
    this.#stores.set(target, store);
    store.catch(() => this.#stores.delete(target));
    return store;
  }

  /** Counts the requests to a bucket; undefined for a folder. */
  meterOf(target: string): RequestMeter | undefined {
    if (target.startsWith('s3:') && !this.#meters.has(target)) {
      this.#meters.set(target, new RequestMeter(this.#runtime.clock));
    }
    return this.#meters.get(target);
  }

  /** The recent requests to each bucket, by URL. */
  requestRates(): ReadonlyMap<string, RequestRates> {
    return new Map([...this.#meters].map(([target, meter]) => [target, meter.rates()]));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const stores = await Promise.allSettled(this.#stores.values());
    await Promise.all(stores.map((store) => store.status === 'fulfilled' && store.value[Symbol.asyncDispose]()));
  }
}
