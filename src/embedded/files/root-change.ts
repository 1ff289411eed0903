/**
 * The database of a file has another name under a root than outside of one. So after `QUORATE_ROOT` was added or forgotten, a new disk would
 * give the program an empty file beside its backup.
 */
import path from 'node:path';
import { ownDatabaseName, ownDirectorySuffix, rootDatabaseName, rootDirectoryName } from '../../config/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import { findStoredDatabases, type Node } from '../../node/interface.ts';
import type { FileRequest } from '../host-messages.ts';
import { findBackupOwner } from './backup-owner.ts';

/**
 * Call this before the database of a new, empty file is created.
 * @throws QuorateError BACKUP_CONFLICT, and the errors of `findStoredDatabases`
 */
export async function refuseRootChange(node: Node, request: FileRequest): Promise<void> {
  if (request.relativePath === '') {
    await refuseFormerRootFile(node, request.file);
  } else if (node.groups === undefined) {
    await refuseFormerSingleFile(node, request);
  } else {
    refuseSingleFileOfBucket(node, request.file);
  }
}

/** A bucket as coordinator needs no such check, because it refuses every single file whose name it lacks. */
async function refuseFormerRootFile({ backups, groups }: Node, file: string): Promise<void> {
  if (groups !== undefined || backups.defaultTargets.length === 0) {
    return;
  }
  const rootsByName = new Map<string, string>();
  for (let child = file; child !== path.dirname(child); child = path.dirname(child)) {
    const root = path.dirname(child);
    rootsByName.set(rootDatabaseName(path.relative(root, file).split(path.sep).join('/')), root);
  }
  for (const [name] of await findStoredDatabases(backups, (name) => rootsByName.has(name), undefined)) {
    throw new QuorateError('BACKUP_CONFLICT', `${file} has no data, but was backed up under a root as ${name}`, {
      hint: `Set QUORATE_ROOT=${rootsByName.get(name)}. If this is another file, give it another backup-to.`,
    });
  }
}

async function refuseFormerSingleFile(node: Node, { file, relativePath }: FileRequest): Promise<void> {
  const name = ownDatabaseName(file);
  const owner = await findBackupOwner(node, name);
  // The root itself may be elsewhere now, as in the folder of a new release.
  const isSameFile = owner?.endsWith(path.join(path.sep, relativePath) + ownDirectorySuffix) === true;
  if (!isSameFile || node.runtime.files.existsSync(path.join(owner, 'databases', name))) {
    return;
  }
  if ((await findStoredDatabases(node.backups, (other) => other === name, undefined)).has(name)) {
    throw new QuorateError('BACKUP_CONFLICT', `${file} has no data, but was backed up outside of a root as ${name}`, {
      hint: `To restore it, write {} into ${file}${ownDirectorySuffix}.json, which keeps it out of the root. If this is another file, delete ${name}.owner in the backup location.`,
    });
  }
}

function refuseSingleFileOfBucket({ databases }: Node, file: string): void {
  const name = ownDatabaseName(file);
  if (databases.has(name)) {
    throw new QuorateError(
      'BACKUP_CONFLICT',
      `${file} has no data, but the bucket has ${name} of a file without a root`,
      {
        hint: `Remove QUORATE_ROOT and the folder ${rootDirectoryName}. For a root, use another prefix, and start with a copy of the file.`,
      },
    );
  }
}
