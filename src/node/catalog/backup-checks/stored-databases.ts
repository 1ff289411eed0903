/** What the backup locations of a node without data have, which it must know before it accepts a write. */
import { type CurrentBackup, findCurrentBackups } from '../../../backup/interface.ts';
import { coordinatorFolder } from '../../../cluster/interface.ts';
import { asQuorateError, QuorateError } from '../../../errors/interface.ts';
import type { NodeBackups } from '../backup/node-backups.ts';

/**
 * The current backups in the node's own targets; see `findCurrentBackups`.
 * @throws QuorateError BACKUP_CONFLICT if a target has a coordinator; BACKUP_UNAVAILABLE and the other errors of `findCurrentBackups`
 */
export async function findStoredDatabases(
  { defaultTargets, targetStores, guard, seal, sealer }: NodeBackups,
  isWanted: (database: string) => boolean,
  signal: AbortSignal | undefined,
): Promise<Map<string, readonly CurrentBackup[]>> {
  const stores = await Promise.all(defaultTargets.map((target) => targetStores.open(target)));
  try {
    await guard.admitEmptyStart(signal);
    const options = { ...seal, sealer, signal };
    return await findCurrentBackups(stores, (name) => name !== coordinatorFolder && isWanted(name), options);
  } catch (thrown) {
    const error = asQuorateError(thrown);
    if (error.code === 'BACKUP_CONFLICT' || error.code === 'CANCELLED') {
      throw error;
    }
    const message = `this node has no data, and does not start until it can read its backups: ${error.message}`;
    throw new QuorateError(error.code, message, { hint: error.hint, details: error.details, cause: error });
  }
}

/** Number of databases that a message names. */
const maxListedDatabases = 5;

/** The first few of many names. */
export function namesText(names: readonly string[]): string {
  return [...names.slice(0, maxListedDatabases), ...(names.length > maxListedDatabases ? ['…'] : [])].join(', ');
}
