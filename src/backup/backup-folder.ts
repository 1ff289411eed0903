import { isQuorateError, QuorateError } from '../errors/interface.ts';
import {
  type DamagedObject,
  decodeManifest,
  decodeRuns,
  encodeManifest,
  encodeRuns,
  folderOf,
  logKey,
  type Manifest,
  manifestKey,
  type NewestContent,
  numberOf,
  type ObjectContent,
  type RecordedRun,
  type StoredLog,
} from './objects.ts';
import type { OwnUploads } from './own-uploads.ts';
import { seal, unseal } from './sealed-object.ts';
import type { BackupAccess, ObjectStore, Sealer, SealOptions } from './types.ts';

export interface BackupFolderOptions {
  readonly store: ObjectStore;
  readonly database: string;
  readonly databaseId: Uint8Array;
  readonly seal: SealOptions;
  readonly sealer?: Sealer | undefined;
  readonly signal?: AbortSignal | undefined;
  /** See `ReaderOptions`. */
  readonly cachesUploads?: boolean | undefined;
  /** Keeps what `createUpload` stores, for `readForMerge`. */
  readonly ownUploads?: OwnUploads | undefined;
  /** Awaited before each upload after the manifest is read. Merges do not wait, because they hold memory that uploads need. */
  readonly paceRecentRead?: (() => Promise<void>) | undefined;
}

/** Size of the records that a folder with `cachesUploads` keeps, in bytes. */
const maxCachedBytes = 1024 * 1024;

/** An object with its records. */
interface RecordedLog {
  readonly log: StoredLog;
  readonly runs: readonly RecordedRun[];
}

/** An object is missing: it was merged or deleted after the backup was read, or is lost. */
export class MissingObject extends QuorateError {
  readonly key: string;

  constructor(key: string) {
    super('BACKUP_CORRUPT', `${key} is missing`, { details: { object: key } });
    this.key = key;
  }
}

/** The objects of one database in a store. The methods throw the errors of `ObjectStore`, `seal` and `unseal`. */
export class BackupFolder {
  readonly path: string;
  readonly #options: BackupFolderOptions;
  readonly #cachedLogs = new Map<string, RecordedLog>();
  #cachedBytes = 0;

  constructor(options: BackupFolderOptions) {
    this.#options = options;
    this.path = folderOf(options.database, options.databaseId);
  }

  get database(): string {
    return this.#options.database;
  }

  get databaseId(): Uint8Array {
    return this.#options.databaseId;
  }

  /** See `ObjectStore.clockMs`. */
  get storeClockMs(): number | undefined {
    return this.#options.store.clockMs;
  }

  /** `isNew`: false if the key exists with other content, or with the same but encrypted again. */
  async create(
    key: string,
    { header, body }: ObjectContent,
    signal = this.#options.signal,
  ): Promise<{ readonly isNew: boolean; readonly sizeBytes: number }> {
    const { store, seal: options, sealer = { seal } } = this.#options;
    const object = await sealer.seal(key, header, body, options);
    return { isNew: await store.create(key, object, signal), sizeBytes: object.length };
  }

  /** Undefined if it does not exist. */
  async find(key: string): Promise<(ObjectContent & { readonly sizeBytes: number }) | undefined> {
    const { store, seal: options, sealer = { unseal }, signal } = this.#options;
    const object = await store.read(key, signal);
    return object && { ...(await sealer.unseal<object>(key, object, options)), sizeBytes: object.length };
  }

  /** @throws MissingObject */
  async read(key: string): Promise<ObjectContent & { readonly sizeBytes: number }> {
    const object = await this.find(key);
    if (object === undefined) {
      throw new MissingObject(key);
    }
    return object;
  }

  /** Keys in order. */
  async *keys(prefix = '', after = '', signal = this.#options.signal): AsyncGenerator<string, void, undefined> {
    const { store } = this.#options;
    for await (const { key } of store.list(`${this.path}${prefix}`, { after, signal })) {
      yield key;
    }
  }

  async delete(key: string): Promise<void> {
    await this.#options.store.delete(key, this.#options.signal);
  }

  /** Undefined if the key exists with other content. */
  async createLog(key: string, runs: readonly RecordedRun[], signal?: AbortSignal): Promise<StoredLog | undefined> {
    const { isNew, sizeBytes } = await this.create(key, encodeRuns(runs), signal);
    return isNew ? storedLog(key, sizeBytes, runs) : undefined;
  }

  /** Like `createLog`, for one run that will soon be merged with others. */
  async createUpload(key: string, run: RecordedRun, signal?: AbortSignal): Promise<StoredLog | undefined> {
    const log = await this.createLog(key, [run], signal);
    if (log !== undefined) {
      this.#options.ownUploads?.add(log, run);
    }
    return log;
  }

  /** The runs of an object, without a request if this node has just uploaded it. @throws MissingObject */
  async readForMerge(log: StoredLog): Promise<readonly RecordedRun[]> {
    const own = this.#options.ownUploads?.take(log);
    return own === undefined ? (await this.readLog(log.key)).runs : [own];
  }

  /** @throws MissingObject */
  async readLog(key: string): Promise<RecordedLog> {
    const cached = this.#cachedLogs.get(key);
    if (cached !== undefined) {
      return cached;
    }
    const object = await this.read(key);
    const runs = decodeRuns(key, object);
    const recorded = { log: storedLog(key, object.sizeBytes, runs), runs };
    if (this.#options.cachesUploads && this.#cachedBytes + object.body.length <= maxCachedBytes) {
      this.#cachedLogs.set(key, recorded);
      this.#cachedBytes += object.body.length;
    }
    return recorded;
  }

  /** Like `readLog`, for an upload after the newest manifest. */
  readRecentLog(key: string): Promise<RecordedLog> {
    return this.#options.paceRecentRead?.().then(() => this.readLog(key)) ?? this.readLog(key);
  }

  async createManifest(manifest: Manifest): Promise<boolean> {
    const { isNew } = await this.create(manifestKey(this.path, manifest.generation), encodeManifest(manifest));
    return isNew;
  }
}

/** The folder with the backup of an open database. */
export function folderFor(access: BackupAccess): BackupFolder {
  return new BackupFolder({ ...access, databaseId: access.source.databaseId ?? new Uint8Array() });
}

function storedLog(key: string, sizeBytes: number, recorded: readonly RecordedRun[]): StoredLog {
  const runs = recorded.map(({ records: _, ...run }) => run);
  const [firstSeq, lastSeq] = seqsOf(key);
  return { key, sizeBytes, firstSeq, lastSeq, runs };
}

/** First and last upload in an object. */
function seqsOf(key: string): readonly [number, number] {
  const [first = '', last = first] = key.slice(key.lastIndexOf('/') + 1).split('-');
  return [numberOf(first), numberOf(last)];
}

/**
 * Reads what a backup consists of. An object that vanishes meanwhile belongs to an earlier manifest than the newest one, so this
 * starts again.
 * @throws QuorateError BACKUP_CORRUPT when an object is listed but cannot be read, and the errors of the store
 */
export async function newestContent(folder: BackupFolder): Promise<NewestContent> {
  for (let missingKey: string | undefined; ;) {
    try {
      return await readContent(folder);
    } catch (error) {
      if (!(error instanceof MissingObject) || error.key === missingKey) {
        throw error;
      }
      missingKey = error.key;
    }
  }
}

async function readContent(folder: BackupFolder): Promise<NewestContent> {
  const damaged: DamagedObject[] = [];
  const { generation, manifest } = await newestManifest(folder, damaged);
  return { generation, manifest, recent: await recentLogs(folder, manifest?.throughSeq ?? 0, damaged), damaged };
}

/** As `newestContent`, in two round trips, if only uploads were added since it returned `earlier`; otherwise undefined. */
export async function extendedContent(
  folder: BackupFolder,
  earlier: NewestContent,
): Promise<NewestContent | undefined> {
  const lastSeq = earlier.recent.at(-1)?.lastSeq ?? earlier.manifest?.throughSeq ?? 0;
  const damaged = [...earlier.damaged];
  const [manifestKeys, added] = await Promise.allSettled([
    Array.fromAsync(folder.keys('manifest/')),
    recentLogs(folder, lastSeq, damaged),
  ]);
  const isSame =
    manifestKeys.status === 'fulfilled' && numberOf(manifestKeys.value.at(-1) ?? '0') === earlier.generation;
  return isSame && added.status === 'fulfilled' && damaged.length === 0
    ? { ...earlier, recent: [...earlier.recent, ...added.value] }
    : undefined;
}

/** Reads the newest manifest that is not damaged, and adds the others to `damaged`. @throws MissingObject */
export async function newestManifest(
  folder: BackupFolder,
  damaged: DamagedObject[] = [],
): Promise<Pick<NewestContent, 'generation' | 'manifest'>> {
  const keys = await Array.fromAsync(folder.keys('manifest/'));
  const generation = numberOf(keys.at(-1) ?? '0');
  for (const key of keys.toReversed()) {
    const manifest = await unlessDamaged(key, async () => decodeManifest(key, await folder.read(key)), damaged);
    if (manifest !== undefined) {
      return { generation, manifest };
    }
  }
  return { generation, manifest: undefined };
}

async function recentLogs(folder: BackupFolder, afterSeq: number, damaged: DamagedObject[]): Promise<StoredLog[]> {
  const keys = await Array.fromAsync(folder.keys('log/', logKey(folder.path, afterSeq)));
  const objects = keys.map((key) => ({ key, sizeBytes: 0 }));
  const read = async ({ key }: { readonly key: string }) => {
    const found = await unlessDamaged(key, () => folder.readRecentLog(key), damaged);
    return found?.log ?? storedLog(key, 0, []);
  };
  return await Array.fromAsync(readAhead(objects, read, maxRecentReads));
}

/** Undefined if the object is damaged, and was not only changed on its way. */
export async function unlessDamaged<T>(
  key: string,
  read: () => Promise<T>,
  damaged: DamagedObject[] = [],
): Promise<T | undefined> {
  for (let attempt = 1; ; attempt += 1) {
    try {
      return await read();
    } catch (error) {
      const isDamaged = isQuorateError(error) && error.code === 'BACKUP_CORRUPT' && !(error instanceof MissingObject);
      if (!isDamaged) {
        throw error;
      }
      if (attempt === 2) {
        damaged.push({ key, message: error.message });
        return undefined;
      }
    }
  }
}

/** Snapshots are numbered; two that were made at the same time have the same number. */
export function snapshotNumber(id: string | undefined): number {
  return Number.parseInt(id ?? '0', 10);
}

/** How many objects are read at the same time, and their size together in bytes; a larger object is read alone. */
const maxReads = 8;
const maxReadAheadBytes = 64 * 1024 * 1024;

/** The uploads after a manifest are small together, and a new primary waits for all of them. */
const maxRecentReads = 32;

interface Sized {
  /** Size in memory, without compression. */
  readonly sizeBytes: number;
}

/** Reads a few objects at the same time, and yields them in order. */
export async function* readAhead<Item extends Sized, Result>(
  items: Iterable<Item>,
  read: (item: Item) => Promise<Result>,
  limit = maxReads,
): AsyncGenerator<Result, void, undefined> {
  const running: { readonly sizeBytes: number; readonly result: Promise<Result> }[] = [];
  const bytes = () => running.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0);
  for (const item of items) {
    while (running.length === limit || (running.length > 0 && bytes() + item.sizeBytes > maxReadAheadBytes)) {
      yield await (running.shift() as (typeof running)[0]).result;
    }
    const result = read(item);
    // An error is reported when it is the turn of this object.
    result.catch(() => {});
    running.push({ sizeBytes: item.sizeBytes, result });
  }
  for (const { result } of running) {
    yield await result;
  }
}
