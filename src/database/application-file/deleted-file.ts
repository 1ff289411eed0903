/**
 * Programs with a file for each user delete the file of an account, and later use its name again. So under a root, a deleted file means a
 * deleted database, even if a bucket could bring it back, and the other way round.
 */
import path from 'node:path';
import { QuorateError } from '../../errors/interface.ts';
import { fileState, isCreatedSince } from '../../runtime/interface.ts';
import { removeDatabaseFile } from '../../sqlite/interface.ts';
import type { DatabaseContext } from '../database-context.ts';
import { contentPath, readSettings } from '../database-files.ts';
import { readRecord } from './checkpoint-record.ts';
import { isChanged, openLogOf } from './closed-file.ts';
import { linkedFile } from './file-link.ts';

/**
 * Whether the file of a content is gone, or another one was created in its place while this process ran. What has taken its place earlier
 * is a changed file, like that of a container image or of a copied volume.
 */
export function wasDeleted(contentDirectory: string, file: string): boolean {
  const { state, wasMoved = false } = readRecord(contentDirectory);
  return fileState(file) === undefined || wasMoved || (state !== undefined && isCreatedSince(file, state.modifiedMs));
}

/** The same for a database, which may be open. Only a closed one gives a certain answer, because a snapshot replaces the file too. */
export function seemsDeleted(context: Pick<DatabaseContext, 'runtime' | 'directory'>): boolean {
  try {
    const contentDirectory = currentContent(context);
    const file = linkedFile(contentDirectory);
    return file !== undefined && wasDeleted(contentDirectory, file);
  } catch {
    // The open of the database reports a folder that cannot be read, and the other files stay usable.
    return false;
  }
}

/** Whether a closed copy belongs to another database than the one with this id, which is in hexadecimal. */
export function hasOtherId(context: DatabaseContext, databaseId: string): boolean {
  using log = openLogOf(context, currentContent(context));
  return log !== undefined && Buffer.from(log.databaseId).toString('hex') !== databaseId;
}

/** The error with which such a database refuses to open, until the node has deleted it. */
export function deletedFileError(file: string): QuorateError {
  return new QuorateError('FILE_CHANGED', `${file} was deleted, so its database is deleted too`, {
    hint: 'Its backup stays for the retention period. The name can be used again once no connection has it open.',
  });
}

/** Deletes the file of a closed database under a root, unless another program has changed it. @throws QuorateError IO_ERROR */
export function removeFileUnderRoot(context: DatabaseContext): void {
  const { applicationFile, runtime } = context;
  if (applicationFile?.isUnderRoot !== true) {
    return;
  }
  const contentDirectory = currentContent(context);
  const { path: file } = applicationFile;
  if (linkedFile(contentDirectory) !== undefined && !isChanged(context, { file, contentDirectory })) {
    removeDatabaseFile(file);
    runtime.files.syncDirectorySync(path.dirname(file));
  }
}

function currentContent({ runtime, directory }: Pick<DatabaseContext, 'runtime' | 'directory'>): string {
  return contentPath(directory, readSettings(runtime.files, directory).content);
}
