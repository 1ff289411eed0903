/** Decides whether a backup belongs to a database that still exists, so that it must not be deleted. */
import type { BackupId } from '../../../backup/interface.ts';
import type { GroupConfig } from '../../../cluster/interface.ts';
import { hexDatabaseId } from '../../basics/group-config/group-changes.ts';
import type { ManagedDatabase } from '../databases/managed-database.ts';

/** `unknown` keeps a backup like `used`, but does not disprove the record of a deletion. */
export type BackupUse = 'used' | 'unknown' | 'unused';

/** What a node knows about the name of a backup. */
export interface NameHolders {
  readonly copy: ManagedDatabase | undefined;
  readonly group: GroupConfig | undefined;
  /** Whether other nodes may have a database of this name whose id this node does not know. */
  readonly mayBeElsewhere: boolean;
}

/** @param backup `isDeleted` says whether the deletion of its database is recorded */
export function backupUse(
  { databaseId, isDeleted }: BackupId & { readonly isDeleted: boolean },
  { copy, group, mayBeElsewhere }: NameHolders,
): BackupUse {
  if (group?.databaseId === databaseId && !group.deleted) {
    return 'used';
  }
  // A database that is unloaded or has failed does not show its id.
  if (copy !== undefined && copy.openDatabase === undefined && copy.idleSummary === undefined) {
    return 'unknown';
  }
  const isSame = copy !== undefined && hexDatabaseId(copy) === databaseId;
  // The location of a replica's node may be that of its primary, which decides about the backups there.
  const hasOwnBackup = copy?.specification.isOriginal === true || (copy?.settings?.backupTo?.length ?? 0) > 0;
  if (isSame && !copy.specification.isInGroup && hasOwnBackup) {
    return 'used';
  }
  // A replica does not know whether its original still exists, or has another id by now.
  const onlyFollows = copy !== undefined && !hasOwnBackup;
  return (isSame || onlyFollows || mayBeElsewhere) && !isDeleted ? 'unknown' : 'unused';
}
