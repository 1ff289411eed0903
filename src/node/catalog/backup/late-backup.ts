/**
 * Finds the backups of a database that need attention, given their status. A test restore restores a backup and compares it with the live
 * database; `exposureMs` is the age of the oldest transaction that a backup lacks.
 */
import type { BackupStatus } from '../../../proto/interface.ts';

/** A backup counts as late when its oldest missing transaction is older than this, in milliseconds. */
const defaultMaxLagMs = 60_000;

/** The first backup whose last test restore has failed. */
export function backupWithFailedTest(backups: readonly BackupStatus[]): BackupStatus | undefined {
  return backups.find(({ lastTest }) => lastTest?.failure !== undefined);
}

/** The first backup that differs from the database, according to a test restore. */
export function differingBackup(backups: readonly BackupStatus[]): BackupStatus | undefined {
  return backups.find(({ lastTest }) => (lastTest?.differsAtTxId ?? 0) > 0);
}

type Progress = Pick<BackupStatus, 'state' | 'exposureMs'> & {
  readonly lastError?: { readonly code: string } | undefined;
};

/** The first backup that is further behind than a limit in milliseconds, or that cannot continue. */
export function lateBackup<Status extends Progress>(
  backups: readonly Status[],
  maxLagMs = defaultMaxLagMs,
): Status | undefined {
  const isRefused = ({ state, lastError }: Progress): boolean =>
    state === 'retrying' && lastError?.code === 'BACKUP_REFUSED';
  return backups.find(
    (one) => ['conflict', 'missing'].includes(one.state) || isRefused(one) || one.exposureMs > maxLagMs,
  );
}
