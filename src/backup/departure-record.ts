/*
 * The record that a database is no longer backed up to a location. Without it, the backup that stays behind would look current. Each change
 * is an object of its own, and the latest counts, because a store may forbid deletions.
 */
import * as v from 'valibot';
import { QuorateError } from '../errors/interface.ts';
import type { BackupFolder } from './backup-folder.ts';
import { idOf } from './backup-origin.ts';
import { BackupReader } from './backup-reader.ts';
import { endsInOtherHistory, newestPosition } from './committed-log.ts';
import { numberOf, padded } from './objects.ts';
import type { BackupAccess } from './types.ts';

const prefix = 'departure/';

const departureSchema = v.object({
  /** Where the database is backed up instead; empty for nowhere. Absent if it has returned. */
  movedTo: v.optional(v.array(v.string())),
  /** How far the database had come. A backup that goes further is in use again. */
  txId: v.number(),
  /** See `BackupUploaderOptions`. A backup without a snapshot has no manifest that would name it. */
  serverId: v.optional(v.string()),
});

/** That a database has left a backup behind. */
export interface Departure {
  /** Where it is backed up instead, which can be nowhere. */
  readonly movedTo: readonly string[];
  readonly serverId: string | undefined;
}

/** Whether an object is one of these records. */
export function isDepartureKey(folder: BackupFolder, key: string): boolean {
  return key.startsWith(folder.path + prefix);
}

async function latestKey(folder: BackupFolder): Promise<string | undefined> {
  return (await Array.fromAsync(folder.keys(prefix))).at(-1);
}

/**
 * Undefined if the database has not left the backup.
 * @throws QuorateError BACKUP_CORRUPT, and the errors of the store
 */
export async function readDeparture({ folder, content }: BackupReader): Promise<Departure | undefined> {
  const key = await latestKey(folder);
  if (key === undefined) {
    return undefined;
  }
  const { success, output } = v.safeParse(departureSchema, (await folder.read(key)).header);
  if (!success) {
    throw new QuorateError('BACKUP_CORRUPT', `${key} is damaged`, { details: { object: key } });
  }
  const { movedTo, txId, serverId } = output;
  return movedTo !== undefined && (newestPosition(content)?.txId ?? 0) <= txId ? { movedTo, serverId } : undefined;
}

/**
 * Records that a database has left its backup, unless that is known or the backup is another's. A move before the first snapshot is
 * recorded too, because nothing else would lead a node without data to the new location.
 * @param movedTo the names of its new locations; undefined if it has returned
 * @throws QuorateError BACKUP_UNAVAILABLE, and as `readDeparture` does
 */
export async function recordDeparture(access: BackupAccess, movedTo: readonly string[] | undefined): Promise<void> {
  const { store, database, source, seal, sealer, signal } = access;
  const databaseId = idOf({ databaseId: source.databaseId ?? new Uint8Array() });
  const reader = await BackupReader.open(store, database, { ...seal, sealer, signal, databaseId });
  const known = (await readDeparture(reader))?.movedTo;
  const isBackedUpNowhere = reader.restorable().length === 0 && known === undefined && movedTo?.length === 0;
  if (isBackedUpNowhere || known?.join() === movedTo?.join() || (await endsInOtherHistory(source, reader.content))) {
    return;
  }
  const { folder } = reader;
  const latest = await latestKey(folder);
  const key = `${folder.path}${prefix}${padded(latest === undefined ? 1 : numberOf(latest) + 1)}`;
  const serverId = access.serverId?.();
  const txId = source.positions().durable;
  const header = { kind: 'departure', ...(movedTo && { movedTo }), ...(serverId && { serverId }), txId };
  if (!(await folder.create(key, { header, body: new Uint8Array() })).isNew) {
    throw new QuorateError('BACKUP_UNAVAILABLE', `${key} was written by another request meanwhile`);
  }
}
