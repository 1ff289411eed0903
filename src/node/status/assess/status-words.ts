/** Formats parts of a status as short texts for people. */
import type {
  BackupStatus,
  CopyProgress,
  DatabaseStatus,
  DifferenceStatus,
  DifferingCopy,
  ReplicatorStatus,
} from '../../../proto/interface.ts';
import { backupWithFailedTest, lateBackup } from '../../catalog/backup/late-backup.ts';

const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB'] as const;

/** Formats bytes with about three digits and a unit. */
export function bytesText(bytes: number): string {
  let value = bytes;
  let unit = 0;
  while (value >= 1024 && unit < units.length - 1) {
    value /= 1024;
    unit += 1;
  }
  return `${unit === 0 || value >= 100 ? Math.round(value) : value.toFixed(1)} ${units[unit]}`;
}

/** Maximum number of names that a sentence lists. */
const maxNames = 3;

/** A few names in a sentence: `a, b and c`, `a, b, c and 5 more`. */
export function namesText(names: readonly string[], conjunction = 'and'): string {
  const parts = names.length > maxNames ? [...names.slice(0, maxNames), `${names.length - maxNames} more`] : names;
  return parts.length < 2 ? parts.join('') : `${parts.slice(0, -1).join(', ')} ${conjunction} ${parts.at(-1)}`;
}

/** How far a publication has copied the rows of its source. */
export function rowCopyProgressText({ rows, percent }: CopyProgress): string {
  return `copying rows: ${percent} %, ${rows} so far`;
}

/** What a replica does with a snapshot, and where that comes from unless it is the upstream. */
export function snapshotTransferText({ state, snapshot }: ReplicatorStatus): string {
  return `${state} a snapshot${snapshot?.source ? ` from ${snapshot.source}` : ''}`;
}

/** The node that has a differing copy, or `the backup`. */
export function differingCopyName({ kind, nodeName }: DifferingCopy): string {
  return kind === 'backup' ? 'the backup' : nodeName;
}

/** The names of all copies that differ, each once. */
export function differingCopiesText({ copies }: DifferenceStatus): string {
  return [...new Set(copies.map(differingCopyName))].join(', ');
}

/** Why a database could lose more than usual with its disks; empty if everything is fine. */
export function backupProblem({ backups }: DatabaseStatus): string {
  const late = lateBackup(backups);
  if (late === undefined) {
    const failure = backupWithFailedTest(backups)?.lastTest?.failure;
    return failure === undefined ? '' : `BACKUP IS NOT USABLE: ${failure.code}: ${failure.message}`;
  }
  const reason = late.lastError === undefined ? '' : `: ${late.lastError.code}: ${late.lastError.message}`;
  if (late.state === 'missing') {
    return `NO BACKUP${reason}`;
  }
  return `BACKUP IS BEHIND by ${exposureText(late)}${reason}`;
}

/** What would be lost with all disks: `0.4 s, 12 transactions`. */
export function exposureText({ exposureMs, exposureTransactions }: BackupStatus): string {
  return exposureTransactions === 0 ? 'nothing' : `${(exposureMs / 1_000).toFixed(1)} s, ${exposureTransactions} tx`;
}

/** The role of a database in a word, or its kind if it is not an ordinary one. */
export function roleText({ role, multi, publication }: DatabaseStatus): string {
  if (publication !== undefined) {
    if (publication.sources.length > 0) {
      return 'collection';
    }
    return publication.source === '' ? `partial ${multi?.hub ? 'member' : role}` : 'publication';
  }
  return multi === undefined ? role : multi.hub === '' ? 'hub' : 'member';
}
