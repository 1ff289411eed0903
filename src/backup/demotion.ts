/** Marks the backup of a primary that has become a replica, so that it does not come back as a second primary. */
import { BackupChain } from './backup-chain.ts';
import { folderFor } from './backup-folder.ts';
import { endsInOtherHistory, newestPosition } from './committed-log.ts';
import type { BackupAccess } from './types.ts';

/**
 * Leaves a backup alone that belongs to another server or history, or that a successor continues already.
 * @param term the last one in which the database was the primary
 * @returns false if another manifest was written meanwhile, so that this must be repeated
 * @throws the errors of the store
 */
export async function markAsDemoted(access: BackupAccess, term: number): Promise<boolean> {
  const chain = await BackupChain.load(folderFor(access));
  const owner = chain.manifest?.serverId;
  const isOwn = owner === undefined || owner === access.serverId?.();
  const isContinued = (newestPosition(chain)?.term ?? 0) > term;
  if (!isOwn || isContinued || (await endsInOtherHistory(access.source, chain))) {
    return true;
  }
  return await chain.markAsDemoted(access.runtime.clock.nowMs());
}
