import { asQuorateError, type QuorateError } from '../errors/interface.ts';
import { idOf, supersedes } from './backup-origin.ts';
import { BackupReader, type ReaderOptions } from './backup-reader.ts';
import { coversBackup, type Deletion, DeletionRecords, deletionsFolder } from './deletion-record.ts';
import { isDepartureKey, readDeparture } from './departure-record.ts';
import type { ListOptions, ObjectStore, RestorableRange, RestorePoint } from './types.ts';

/** The backup of one database. */
export interface StoredBackup {
  readonly database: string;
  /** 32 hexadecimal digits. A database that was deleted and created again has another one. */
  readonly databaseId: string;
  /** Bytes in the store. */
  readonly sizeBytes: number;
  /** What can be restored, oldest first; transactions are missing between two ranges. */
  readonly restorable: readonly RestorableRange[];
  /** See `BackupUploaderOptions`; undefined if an earlier version has written the backup. */
  readonly serverId: string | undefined;
  /** The highest term of its transactions. */
  readonly latestTerm: number;
  /** See `Manifest`. */
  readonly isOfReplica: boolean;
  /** These two are set only if the backup was neither deleted nor superseded; see `CurrentBackup`. */
  readonly isDemoted?: boolean;
  readonly movedTo?: readonly string[] | undefined;
  /** Set if a user has deleted the database, in milliseconds since 1970. */
  readonly deletedAtMs?: number;
  readonly expiresAtMs?: number;
}

/** The place can also contain other folders. */
export const databaseIdPattern = /^[0-9a-f]{32}$/;

/**
 * All databases in several places, sorted by name, with what can be restored from any of them.
 * @throws QuorateError as `BackupReader.open` does
 */
export async function listBackups(
  stores: readonly ObjectStore[],
  options: Omit<ReaderOptions, 'databaseId'> = {},
): Promise<FromPlaces<StoredBackup>> {
  const { found, failures } = await readPlaces(stores, (store) => Array.fromAsync(backupsIn(store, options)));
  // A space sorts before all characters of a name.
  const copies = Map.groupBy(found, ({ database, databaseId }) => `${database} ${databaseId}`);
  const backups = [...copies].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, same]) => joined(same));
  return { found: backups, failures };
}

/** The copies of one backup as one. */
function joined(copies: readonly StoredBackup[]): StoredBackup {
  const largest = copies.reduce((one, other) => (other.sizeBytes > one.sizeBytes ? other : one));
  const restorable: RestorableRange[] = [];
  for (const range of copies.flatMap((copy) => copy.restorable).sort((a, b) => a.firstTxId - b.firstTxId)) {
    const last = restorable.at(-1);
    if (last !== undefined && range.firstTxId <= last.lastTxId) {
      const newest = range.lastTxId > last.lastTxId ? range : last;
      const { toMs, lastTxId } = newest;
      restorable[restorable.length - 1] = { ...last, toMs, lastTxId };
    } else {
      restorable.push(range);
    }
  }
  return { ...largest, restorable, latestTerm: Math.max(...copies.map(({ latestTerm }) => latestTerm)) };
}

async function* backupsIn(
  store: ObjectStore,
  options: Omit<ReaderOptions, 'databaseId'> = {},
): AsyncGenerator<StoredBackup, void, undefined> {
  const names = await store.folders('', options.signal);
  const records = names.includes(deletionsFolder)
    ? await new DeletionRecords(store, options, options.signal).list()
    : [];
  const deletions = new Map(records.map((record) => [`${record.database}/${record.databaseId}/`, record]));
  for (const database of names.filter((name) => name !== deletionsFolder)) {
    const folders = await store.folders(`${database}/`, options.signal);
    const readers = await Array.fromAsync(
      folders.filter((name) => databaseIdPattern.test(name)),
      (databaseId) => BackupReader.open(store, database, { ...options, databaseId }),
    );
    for (const reader of readers) {
      const isSuperseded = readers.some((later) => supersedes(later, reader));
      const facts = { database, isSuperseded, record: deletions.get(reader.folder.path) };
      const backup = await describeBackup(store, reader, facts, options);
      // Some S3 servers still list the folder of a deleted backup.
      if (backup.sizeBytes > 0) {
        yield backup;
      }
    }
  }
}

/** What the other objects of a store say about a backup. */
interface OuterFacts {
  readonly database: string;
  readonly isSuperseded: boolean;
  readonly record: Deletion | undefined;
}

async function describeBackup(
  store: ObjectStore,
  reader: BackupReader,
  { database, isSuperseded, record }: OuterFacts,
  options: ListOptions,
): Promise<StoredBackup> {
  let sizeBytes = 0;
  let hasDepartures = false;
  for await (const object of store.list(reader.folder.path, options)) {
    sizeBytes += object.sizeBytes;
    hasDepartures ||= isDepartureKey(reader.folder, object.key);
  }
  const departure = hasDepartures ? await readDeparture(reader) : undefined;
  const isDeleted = record !== undefined && coversBackup(record, reader);
  const isCurrent = !isDeleted && !isSuperseded;
  return {
    database,
    databaseId: idOf(reader),
    sizeBytes,
    restorable: reader.restorable(),
    serverId: reader.serverId ?? departure?.serverId,
    latestTerm: reader.latestTerm,
    isOfReplica: reader.isOfReplica,
    ...(isCurrent && reader.isDemoted && { isDemoted: true }),
    ...(isCurrent && departure && { movedTo: departure.movedTo }),
    ...(isDeleted && { deletedAtMs: record.deletedAtMs, expiresAtMs: record.expiresAtMs }),
  };
}

interface BackupWish extends ReaderOptions {
  /** What will be restored or read first. */
  readonly point: RestorePoint;
  /** Backups of this server, or of an unknown one, are preferred; see `BackupUploaderOptions`. */
  readonly serverId?: string | undefined;
}

/** What could be read in several places, and why others could not. */
interface FromPlaces<Found> {
  readonly found: readonly Found[];
  readonly failures: readonly QuorateError[];
}

/** Reads several places; one that is lost does not matter as long as another one can be read. @throws QuorateError if none can */
async function readPlaces<Found>(
  stores: readonly ObjectStore[],
  read: (store: ObjectStore) => Promise<readonly Found[]>,
): Promise<FromPlaces<Found>> {
  const results = await Promise.allSettled(stores.map(read));
  const failures = results.flatMap((result) => (result.status === 'rejected' ? [asQuorateError(result.reason)] : []));
  if (failures.length === stores.length) {
    // An unreachable place may have what the others lack.
    throw failures.find(({ code }) => code !== 'BACKUP_NOT_FOUND') ?? failures[0];
  }
  return { found: results.flatMap((result) => (result.status === 'fulfilled' ? result.value : [])), failures };
}

interface OpenedBackup {
  readonly backup: BackupReader;
  /** Those from which it was chosen, in all places. */
  readonly candidates: readonly BackupReader[];
  readonly failures: readonly QuorateError[];
}

/** Opens the backup of a database that fits best, from several places. @throws QuorateError as `BackupReader.openAll` does */
export async function openBackup(
  stores: readonly ObjectStore[],
  database: string,
  { point, serverId, ...options }: BackupWish,
): Promise<OpenedBackup> {
  const { found, failures } = await readPlaces(stores, (store) => BackupReader.openAll(store, database, options));
  const superseded = new Set(found.filter((reader) => found.some((later) => supersedes(later, reader))));
  const newestFirst = found.toSorted(
    (a, b) => Number(superseded.has(a)) - Number(superseded.has(b)) || b.newestMs - a.newestMs,
  );
  const isForeign = (reader: BackupReader) => (reader.serverId ?? serverId) !== (serverId ?? reader.serverId);
  // The id of a server is that of its users' database, which also finds that one in backups that name no server.
  const ownUsers = newestFirst.filter(({ databaseId }) => Buffer.from(databaseId).toString('hex') === serverId);
  const ownFirst = [...ownUsers, ...newestFirst.filter((reader) => !isForeign(reader)), ...newestFirst];
  // A time can belong to a former database of this name, but the number of a transaction cannot tell which one is meant.
  const existed = point.kind === 'time' ? ownFirst.find((reader) => reader.reaches(point)) : undefined;
  const chosen = (existed ?? ownFirst[0]) as BackupReader;
  const isSame = ({ databaseId }: BackupReader) => Buffer.compare(databaseId, chosen.databaseId) === 0;
  const backup = newestFirst.find((reader) => isSame(reader) && reader.reaches(point)) ?? chosen;
  return { backup, candidates: found, failures };
}
