/** A renamed application file keeps the name of its database. The bucket notes that, because the next disk may be empty. */
import type { CoordinatorClient } from '../../../cluster/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import { alertFields, type Runtime } from '../../../runtime/interface.ts';
import type { FileRegistry } from '../../basics/data-directory/file-registry.ts';
import { builtInDatabases } from '../../basics/settings/database-names.ts';
import type { NodeOptions } from '../../basics/settings/node-options.ts';
import type { NodeBackups } from '../../catalog/backup/node-backups.ts';
import type { DatabaseCatalog } from '../../catalog/databases/database-catalog.ts';

/** Number of databases that a message names. */
const maxListedDatabases = 5;

/** The parts of a starting node that may belong to an application file. */
export interface NodeWithFiles {
  readonly options: NodeOptions;
  readonly runtime: Runtime;
  readonly applicationFiles: FileRegistry;
  readonly databases: DatabaseCatalog;
  readonly backups: NodeBackups;
}

/** The key with the real database of a file, whose name suggests this one. */
function keyOf(name: string): string {
  return `renamed-files/${name}`;
}

/** Call this when the folder is known to belong to the bucket. @throws QuorateError COORDINATOR_UNAVAILABLE */
export async function noteRenamedFile(
  { applicationFiles }: NodeWithFiles,
  coordinator: CoordinatorClient,
): Promise<void> {
  const { hasOwnFile, ownName, defaultOwnName } = applicationFiles;
  const key = keyOf(defaultOwnName);
  if (hasOwnFile && ownName !== defaultOwnName && (await coordinator.get(key))?.value !== ownName) {
    await coordinator.commit([], [{ key, value: ownName }]);
  }
}

/**
 * Finds the database of a file that has none on this disk.
 * @param known the databases in the bucket
 * @throws QuorateError BACKUP_NOT_FOUND under `bucket-must-exist`, if the bucket has only others; COORDINATOR_UNAVAILABLE
 */
export async function findDatabaseOfFile(
  node: NodeWithFiles,
  coordinator: CoordinatorClient,
  known: ReadonlySet<string>,
): Promise<void> {
  const { applicationFiles, databases, backups, options, runtime } = node;
  const { hasOwnFile, ownName, defaultOwnName } = applicationFiles;
  const others = [...known].filter((name) => name !== ownName && !builtInDatabases.has(name));
  if (!hasOwnFile || databases.has(ownName) || others.length === 0) {
    return;
  }
  const name = (await coordinator.get(keyOf(defaultOwnName)))?.value ?? defaultOwnName;
  if (known.has(ownName)) {
    if (others.includes(name)) {
      const hint = `To use ${name}, open the file under its former name.`;
      runtime.logger.warn(
        { ...alertFields, hint },
        `the file gets the database ${ownName}, although the file of ${name} was renamed to the same name`,
      );
    }
    return;
  }
  if (others.includes(name)) {
    return applicationFiles.changeOwnName(name);
  }
  const message = `${backups.bucketTarget} has no database ${ownName}, but has ${others.slice(0, maxListedDatabases).join(', ')}`;
  const hint = 'If the file was renamed, open it under its former name. Otherwise give it a prefix of its own.';
  if (options.cluster?.bucketMustExist !== false) {
    throw new QuorateError('BACKUP_NOT_FOUND', message, { hint });
  }
  runtime.logger.warn({ ...alertFields, hint }, `${message}, so the file is not restored`);
}
