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
});

async function latestKey(folder: BackupFolder): Promise<string | undefined> {
  return (await Array.fromAsync(folder.keys(prefix))).at(-1);
}

/**
 * The locations for which the database has left a backup; undefined if it has not.
 * @throws QuorateError BACKUP_CORRUPT, and the errors of the store
 */
export async function readDeparture({ folder, content }: BackupReader): Promise<readonly string[] | undefined> {
  const key = await latestKey(folder);
  if (key === undefined) {
    return undefined;
  }
  const { success, output } = v.safeParse(departureSchema, (await folder.read(key)).header);
  if (!success) {
    throw new QuorateError('BACKUP_CORRUPT', `${key} is damaged`, { details: { object: key } });
  }
  return (newestPosition(content)?.txId ?? 0) <= output.txId ? output.movedTo : undefined;
}

/**
 * Records that a database has left its backup, unless that is known or it has no backup of its own there.
 * @param movedTo the names of its new locations; undefined if it has returned
 * @throws QuorateError BACKUP_UNAVAILABLE, and as `readDeparture` does
 */
export async function recordDeparture(access: BackupAccess, movedTo: readonly string[] | undefined): Promise<void> {
  const { store, database, source, seal, sealer, signal } = access;
  const databaseId = idOf({ databaseId: source.databaseId ?? new Uint8Array() });
  const reader = await BackupReader.open(store, database, { ...seal, sealer, signal, databaseId });
  const isOwn = reader.restorable().length > 0 && !(await endsInOtherHistory(source, reader.content));
  if (!isOwn || (await readDeparture(reader))?.join() === movedTo?.join()) {
    return;
  }
  const { folder } = reader;
  const latest = await latestKey(folder);
  const key = `${folder.path}${prefix}${padded(latest === undefined ? 1 : numberOf(latest) + 1)}`;
  const header = { kind: 'departure', ...(movedTo && { movedTo }), txId: source.positions().durable };
  if (!(await folder.create(key, { header, body: new Uint8Array() })).isNew) {
    throw new QuorateError('BACKUP_UNAVAILABLE', `${key} was written by another request meanwhile`);
  }
}
