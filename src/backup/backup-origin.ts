/*
 * The recorded origin of a backup. A restored database has a backup of its own, because the original may still run. That backup supersedes
 * the original's only for as long as the original writes nothing more.
 */
import type { Origin } from '../database/interface.ts';
import type { BackupReader } from './backup-reader.ts';
import { newestPosition } from './committed-log.ts';

/** The id of a backup, in hexadecimal. */
export function idOf({ databaseId }: Pick<BackupReader, 'databaseId'>): string {
  return Buffer.from(databaseId).toString('hex');
}

function endOfBackup(reader: BackupReader): Origin['supersedes'][number] {
  const { term = 0, txId = 0 } = newestPosition(reader.content) ?? {};
  return { databaseId: idOf(reader), term, txId };
}

/**
 * The origin of a database that is restored from a backup now.
 * @param replaced the backups whose place it takes, together with those that they have superseded
 */
export function originFrom(backup: BackupReader, replaced: readonly BackupReader[]): Origin {
  const all = [...replaced.map(endOfBackup), ...replaced.flatMap(({ origin }) => origin?.supersedes ?? [])];
  const byId = Map.groupBy(all, ({ databaseId }) => databaseId);
  const furthest = [...byId.values()].map((ends) => ends.reduce((one, other) => (other.txId > one.txId ? other : one)));
  return { databaseId: idOf(backup), supersedes: furthest };
}

/** Whether a backup has taken the place of another, which has not grown since. */
export function supersedes({ origin }: BackupReader, earlier: BackupReader): boolean {
  const now = endOfBackup(earlier);
  return (origin?.supersedes ?? []).some(
    ({ databaseId, term, txId }) => databaseId === now.databaseId && now.term <= term && now.txId <= txId,
  );
}
