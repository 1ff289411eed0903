/** Moves the SQLite file of a new, restored or migrated content to the path of the application. Each step can be repeated after a crash. */
import path from 'node:path';
import { QuorateError } from '../../errors/interface.ts';
import {
  alertFields,
  copyPermissions,
  type FileState,
  fileState,
  makeSharedDirectory,
} from '../../runtime/interface.ts';
import { prepareApplicationFile, removeDatabaseFile } from '../../sqlite/interface.ts';
import type { ApplicationFile, DatabaseContext } from '../database-context.ts';
import { keepFileName } from '../saved-contents.ts';
import { isUntouched, writeRecord } from './checkpoint-record.ts';
import { innerFilePath, linkedFile, moveWithWal, writeLink } from './file-link.ts';

/** The context of a database that has an application file. */
export interface FileContext extends DatabaseContext {
  readonly applicationFile: ApplicationFile;
}

export function hasApplicationFile(context: DatabaseContext): context is FileContext {
  return context.applicationFile !== undefined;
}

/**
 * Prepares a content whose SQLite file is still in its folder. Until `placeFile`, it works as before.
 * @returns the last transaction in the file
 * @throws QuorateError IO_ERROR, DISK_FULL, DATABASE_LOCKED
 */
export function prepareContent({ applicationFile }: FileContext, contentDirectory: string): number {
  const inner = innerFilePath(contentDirectory);
  const txId = prepareApplicationFile(inner);
  if (txId === undefined) {
    throw new QuorateError('DATABASE_LOCKED', `another program reads ${inner}`, { hint: 'Stop it, and try again.' });
  }
  copyPermissions(applicationFile.path, inner);
  const state = { ...(fileState(inner) as FileState), changedMs: undefined };
  writeRecord(contentDirectory, { txId, isClosed: true, state });
  writeLink(contentDirectory, applicationFile.path);
  return txId;
}

/**
 * Moves the file of a prepared content to the path of the application. What is there is kept: in the folder of the previous content, if it
 * is known to be that, and otherwise among the replaced files.
 * @throws QuorateError IO_ERROR, DISK_FULL
 */
export function placeFile(
  context: FileContext,
  contentDirectory: string,
  { txId, previous }: { readonly txId: number; readonly previous: string | undefined },
): void {
  const { files } = context.runtime;
  const file = context.applicationFile.path;
  const inner = innerFilePath(contentDirectory);
  makeSharedDirectory(path.dirname(file));
  if (previous !== undefined) {
    moveWithWal(file, innerFilePath(previous));
  } else if (['', '-wal', '-journal'].some((suffix) => files.fileSizeSync(`${file}${suffix}`) > 0)) {
    setAside(context);
  }
  removeDatabaseFile(file);
  files.renameSync(inner, file);
  files.syncDirectorySync(path.dirname(file));
  removeDatabaseFile(inner);
  files.syncDirectorySync(contentDirectory);
  writeRecord(contentDirectory, { txId, isClosed: true, state: fileState(file) });
}

/** Returns the folder if the application file is exactly the closed content of that folder, or is kept with that folder in any case. */
export function ifContentOf({ applicationFile, runtime }: FileContext, contentDirectory: string): string | undefined {
  const isKept =
    linkedFile(contentDirectory) !== undefined && runtime.files.existsSync(path.join(contentDirectory, keepFileName));
  return isKept || isUntouched(contentDirectory, applicationFile.path) ? contentDirectory : undefined;
}

function setAside({ runtime, name, applicationFile }: FileContext): void {
  const { files, clock, logger } = runtime;
  const { path: file, replacedDirectory } = applicationFile;
  const target = path.join(replacedDirectory, `${name}-${Math.floor(clock.nowMs())}.sqlite`);
  files.makeDirectorySync(replacedDirectory);
  files.syncDirectorySync(path.dirname(replacedDirectory));
  const wasDeleted = !files.existsSync(file);
  moveWithWal(file, target);
  if (wasDeleted) {
    logger.info({ database: name }, `the WAL of the deleted file ${file} was moved to ${replacedDirectory}`);
    return;
  }
  logger.warn(
    { ...alertFields, database: name, hint: 'Delete that file if it is outdated.' },
    `the former file ${file} is not used, because the database ${name} has taken its place. It was moved to ${target}`,
  );
}
