/**
 * `QUORATE_BACKUP_TO` gives all data directories of a program the same target. A second directory would restore the databases of the first,
 * and with a bucket as coordinator also take its lease.
 */
import { QuorateError } from '../errors/interface.ts';
import { nodeFileSystem, resolveLinks } from '../runtime/interface.ts';
import type { HostOptions } from './node-options.ts';

interface Claim {
  readonly directory: string;
  readonly user: 'library' | 'file';
}

/** Shared by all copies of this module, which bundlers and hot reload make. */
const registry = Symbol.for('quorate.backup-targets');
const holder = globalThis as { [registry]?: Map<string, Claim> };

/** The first directory of each target. A claim outlasts its node, because programs also open their directories one after another. */
function claimsOfThread(): Map<string, Claim> {
  holder[registry] ??= new Map();
  return holder[registry];
}

/**
 * Reserves a backup target for one directory of this thread, until that is deleted. Application files have their own rules among
 * each other, because they can share a target under different names.
 * @throws QuorateError INVALID_ARGUMENT
 */
export function claimTarget({ directory, backup }: HostOptions, user: Claim['user']): void {
  const target = backup?.backupTo;
  if (target === undefined || target === 'none') {
    return;
  }
  const claims = claimsOfThread();
  const first = claims.get(target);
  if (first === undefined || !nodeFileSystem.existsSync(first.directory)) {
    // Otherwise a second directory could pass while the node of the first is still starting.
    if (user === 'library') {
      nodeFileSystem.makeDirectorySync(directory);
    }
    claims.set(target, { directory, user });
    return;
  }
  const areFiles = user === 'file' && first.user === 'file';
  if (!areFiles && resolveLinks(first.directory) !== resolveLinks(directory)) {
    throw new QuorateError('INVALID_ARGUMENT', `${directory} and ${first.directory} cannot share a backup target`, {
      hint: 'QUORATE_BACKUP_TO applies to every directory. Give each a prefix of its own: Quorate.open({ directory, backup: { to } }).',
    });
  }
}
