/**
 * The warning and the error for a restore by name when unrelated databases have backups under that name. A `BackupDoubt` has the backup
 * that was chosen and the unrelated ones, each as the span of time that it covers.
 */
import type { BackupDoubt, BackupSpan } from '../../../backup/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import { isoTime } from '../../../runtime/interface.ts';

/** Number of other backups that a message names. */
const maxListedBackups = 3;

/** The warning for a restore that goes on with the chosen backup. */
export function ambiguousBackupWarning(database: string, { chosen, unrelated }: BackupDoubt): string {
  const problem = `this backup of ${database} (${spanText(chosen)}) does not continue another one with that name`;
  return `${problem}. To get the other database: quorate restore ${database} ${databaseIdOptionsText(unrelated)}`;
}

/**
 * Refuses to choose between the databases of different servers.
 * @throws QuorateError INVALID_ARGUMENT
 */
export function requireOneServer(database: string, { chosen, unrelated }: BackupDoubt): void {
  const isFromOtherServer = ({ serverId }: BackupSpan) => serverId !== undefined && serverId !== chosen.serverId;
  if (chosen.serverId !== undefined && unrelated.some(isFromOtherServer)) {
    const message = `this place has backups of unrelated databases with the name ${database}`;
    throw new QuorateError('INVALID_ARGUMENT', message, {
      hint: `Choose one: ${databaseIdOptionsText([chosen])}, or ${databaseIdOptionsText(unrelated)}`,
    });
  }
}

/** The flags that choose one of several backups. */
export function databaseIdOptionsText(spans: readonly BackupSpan[]): string {
  const named = spans.slice(0, maxListedBackups).map((span) => `--database-id ${span.databaseId} (${spanText(span)})`);
  const others = spans.length > maxListedBackups ? ['an id from: quorate backup list'] : [];
  return [...named, ...others].join(', or ');
}

function spanText({ fromMs, toMs, lastTxId }: BackupSpan): string {
  return `${isoTime(fromMs)} to ${isoTime(toMs)}, up to transaction ${lastTxId}`;
}
