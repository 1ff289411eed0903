import { type BackupId, DeletionRecords, type ObjectStore, type SealOptions } from '../../../backup/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import { checkDatabaseName } from '../../basics/settings/follow-settings.ts';
import type { BackupExpiry } from '../../catalog/backup-checks/backup-expiry.ts';

interface DeletionContext {
  readonly stores: readonly ObjectStore[];
  readonly seal: SealOptions;
  /** Undefined without a server. */
  readonly expiry: BackupExpiry | undefined;
}

const listHint = 'Take the name and the id from: quorate backup list';

/**
 * Deletes a backup that no database uses from all stores, at a user's request. Returns its size in bytes.
 * @throws QuorateError INVALID_ARGUMENT, BACKUP_NOT_FOUND; WRONG_ROLE if it may be in use; the errors of the stores
 */
export async function deleteBackup({ stores, seal, expiry }: DeletionContext, backup: BackupId): Promise<number> {
  const { database, databaseId } = backup;
  checkDatabaseName(database);
  if (!/^[0-9a-f]{32}$/.test(databaseId)) {
    throw new QuorateError('INVALID_ARGUMENT', '--database-id must have 32 hexadecimal digits', { hint: listHint });
  }
  const places = stores.map((store) => new DeletionRecords(store, seal));
  const isDeleted = (await Promise.all(places.map((records) => hasFinalRecord(records, backup)))).includes(true);
  await requireUnused(expiry, { database, databaseId, isDeleted });
  let erasedBytes = 0;
  for (const records of places) {
    erasedBytes += await records.eraseBackup(backup);
    for (const deletion of await records.list(backup)) {
      await records.remove(deletion);
    }
  }
  if (erasedBytes === 0) {
    const message = `${stores.map(({ name }) => name).join(', ')} has no backup of ${database} with the id ${databaseId}`;
    throw new QuorateError('BACKUP_NOT_FOUND', message, { hint: listHint });
  }
  return erasedBytes;
}

async function hasFinalRecord(records: DeletionRecords, backup: BackupId): Promise<boolean> {
  const latest = (await records.list(backup)).at(-1);
  return latest !== undefined && (await records.isFinal(latest));
}

async function requireUnused(
  expiry: BackupExpiry | undefined,
  backup: BackupId & { readonly isDeleted: boolean },
): Promise<void> {
  const { database, isDeleted } = backup;
  const use = (await expiry?.readUseOf(backup)) ?? (isDeleted ? 'unused' : 'unknown');
  if (use === 'used') {
    throw new QuorateError('WRONG_ROLE', `this is the current backup of ${database}`, {
      hint: `Check the id. To erase the database too, first run: quorate database delete ${database}`,
    });
  }
  if (use === 'unknown') {
    throw new QuorateError('WRONG_ROLE', `cannot tell whether ${database} still uses this backup`, {
      hint: 'Run the command without --target on the primary of the database, and load the database if it is unloaded.',
    });
  }
}
