/** Finds the backup that a node without data continues, which it must choose without asking anybody. */
import { QuorateError } from '../errors/interface.ts';
import { readAhead } from './backup-folder.ts';
import { databaseIdPattern } from './backup-list.ts';
import { idOf, supersedes } from './backup-origin.ts';
import { BackupReader, type ReaderOptions } from './backup-reader.ts';
import { coversBackup, type Deletion, DeletionRecords, deletionsFolder } from './deletion-record.ts';
import { type Departure, readDeparture } from './departure-record.ts';
import type { ObjectStore } from './types.ts';
import { type BackupSpan, guessSuperseded, spanOf } from './unrelated-backups.ts';

/** A backup whose database was neither deleted nor superseded. Its span is empty if it has moved before its first snapshot. */
export interface CurrentBackup extends BackupSpan {
  /** See `Manifest`. */
  readonly isOfReplica: boolean;
  readonly isDemoted: boolean;
  /** Set if the database has left this backup behind: where it is backed up instead, which can be nowhere. */
  readonly movedTo: readonly string[] | undefined;
  /** The ids of this backup and of those that it descends from. */
  readonly ancestry: ReadonlySet<string>;
  /** The backups that it supersedes without descending from them, because somebody has chosen it or an ancestor over them. */
  readonly displacedIds: ReadonlySet<string>;
}

type Options = Pick<ReaderOptions, 'key' | 'sealer' | 'signal'>;

/**
 * The current backups by name. A name with more than one is ambiguous; one without any is left out. Every store must answer, because it
 * may be the only one with the newest state.
 * @param isWanted selects the names
 * @throws QuorateError BACKUP_CORRUPT, BACKUP_KEY_REQUIRED, and the errors of the stores
 */
export async function findCurrentBackups(
  stores: readonly ObjectStore[],
  isWanted: (database: string) => boolean,
  options: Options,
): Promise<Map<string, readonly CurrentBackup[]>> {
  const { signal } = options;
  const folders = await Promise.all(stores.map((store) => store.folders('', signal)));
  const names = [...new Set(folders.flat())].filter((name) => name !== deletionsFolder && isWanted(name));
  const withDeletions = stores.filter((_, index) => folders[index]?.includes(deletionsFolder));
  const records = await Promise.all(withDeletions.map((store) => new DeletionRecords(store, options, signal).list()));
  const deletions = Map.groupBy(records.flat(), ({ database }) => database);
  const find = async ({ name }: { readonly name: string }) => {
    const readers = await openFurthest(stores, name, options);
    return [name, await currentAmong(readers, deletions.get(name) ?? [])] as const;
  };
  const items = names.map((name) => ({ name, sizeBytes: 0 }));
  const found = await Array.fromAsync(readAhead(items, find));
  return new Map(found.filter(([, current]) => current.length > 0));
}

/** Each backup of a name, from the store in which it goes furthest. */
async function openFurthest(
  stores: readonly ObjectStore[],
  database: string,
  options: Options,
): Promise<BackupReader[]> {
  const readers: BackupReader[] = [];
  for (const store of stores) {
    const ids = (await store.folders(`${database}/`, options.signal)).filter((id) => databaseIdPattern.test(id));
    const items = ids.map((databaseId) => ({ databaseId, sizeBytes: 0 }));
    const opened = readAhead(items, ({ databaseId }) => BackupReader.open(store, database, { ...options, databaseId }));
    readers.push(...(await Array.fromAsync(opened)));
  }
  const restorable = readers.filter((reader) => spanOf(reader) !== undefined).sort((a, b) => a.newestMs - b.newestMs);
  const furthest = new Map(restorable.map((reader) => [idOf(reader), reader]));
  const damage = readers.filter((reader) => !furthest.has(idOf(reader))).flatMap(({ damaged }) => damaged)[0];
  if (damage !== undefined) {
    // It may be the newest one.
    throw new QuorateError('BACKUP_CORRUPT', damage.message, { details: { object: damage.key } });
  }
  return [...furthest.values(), ...readers.filter((reader) => !furthest.has(idOf(reader)))];
}

async function currentAmong(all: readonly BackupReader[], deletions: readonly Deletion[]): Promise<CurrentBackup[]> {
  const isDeleted = (reader: BackupReader) =>
    deletions.some((deletion) => deletion.databaseId === idOf(reader) && coversBackup(deletion, reader));
  const guessed = await guessSuperseded(all);
  // A deleted database still supersedes its ancestors, which would otherwise bring it back.
  const restorable = all.filter((reader) => spanOf(reader) !== undefined);
  const isSuperseded = (reader: BackupReader) =>
    guessed.has(reader) || restorable.some((later) => supersedes(later, reader));
  const current: CurrentBackup[] = [];
  for (const reader of all.filter((one) => !isDeleted(one) && !isSuperseded(one))) {
    const departure = await readDeparture(reader);
    const span = spanOf(reader) ?? spanOfEarlyMove(reader, departure);
    if (span !== undefined) {
      const { isOfReplica, isDemoted } = reader;
      current.push({
        ...span,
        ...relativesOf(reader, restorable),
        isOfReplica,
        isDemoted,
        movedTo: departure?.movedTo,
      });
    }
  }
  return current.sort((a, b) => b.toMs - a.toMs);
}

/** A backup without a snapshot counts only if it leads to another location. */
function spanOfEarlyMove(reader: BackupReader, departure: Departure | undefined): BackupSpan | undefined {
  if (departure === undefined || departure.movedTo.length === 0) {
    return undefined;
  }
  return { databaseId: idOf(reader), serverId: departure.serverId, fromMs: 0, toMs: 0, firstTxId: 0, lastTxId: 0 };
}

function relativesOf(
  reader: BackupReader,
  all: readonly BackupReader[],
): Pick<CurrentBackup, 'ancestry' | 'displacedIds'> {
  const origins = new Map(all.map((one) => [idOf(one), one.origin]));
  const ancestry = new Set([idOf(reader)]);
  // The loop also visits what it adds.
  for (const id of ancestry) {
    ancestry.add(origins.get(id)?.databaseId ?? id);
  }
  const superseded = [...ancestry].flatMap((id) => origins.get(id)?.supersedes ?? []);
  return {
    ancestry,
    displacedIds: new Set(superseded.map(({ databaseId }) => databaseId)).difference(ancestry),
  };
}
