/** What happens to an application file before its database opens. */
import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import { alertFields, refusesWrites } from '../../runtime/interface.ts';
import { contentPath, databaseExists, logPath, readSettings, setContentAside } from '../database-files.ts';
import type { DatabaseSettings } from '../types.ts';
import { isChanged, openLogOf } from './closed-file.ts';
import { deletedFileError, wasDeleted } from './deleted-file.ts';
import { linkedFile, writeLink } from './file-link.ts';
import { type FileContext, ifContentOf, placeFile, prepareContent } from './file-placement.ts';
import { Lineage } from './lineage.ts';
import { requireNoOtherWriter } from './other-users.ts';

/**
 * Makes sure that the content of a database is at the path of its application. If another program has changed a file whose content comes
 * from elsewhere, the file is set aside, so that it is copied again; this returns true then.
 * @throws QuorateError FILE_CHANGED if that could lose acknowledged writes; DATABASE_LOCKED, IO_ERROR
 */
export async function prepareFile(context: FileContext): Promise<boolean> {
  if (!databaseExists(context)) {
    return false;
  }
  const isReset = await resetChangedCopy(context);
  const { runtime, directory, name } = context;
  const { content } = readSettings(runtime.files, directory);
  const contentDirectory = contentPath(directory, content);
  // A crash may have interrupted the last step of a takeover.
  Lineage.saveEndedLog(context, logPath(contentPath(directory, content - 1)));
  if (linkedFile(contentDirectory) !== undefined) {
    return false;
  }
  requireNoOtherWriter(context.applicationFile.path);
  let txId: number;
  try {
    txId = prepareContent(context, contentDirectory);
  } catch (error) {
    if (!refusesWrites(error)) {
      throw error;
    }
    // The database can still be read where it is.
    runtime.logger.warn({ database: name, error: asQuorateError(error).message }, 'cannot move the SQLite file yet');
    return isReset;
  }
  placeFile(context, contentDirectory, { txId, previous: ifContentOf(context, contentPath(directory, content - 1)) });
  return isReset;
}

async function resetChangedCopy(context: FileContext): Promise<boolean> {
  const { runtime, directory, name, applicationFile } = context;
  const { path: file } = applicationFile;
  const { content, settings } = readSettings(runtime.files, directory);
  const contentDirectory = contentPath(directory, content);
  const linked = linkedFile(contentDirectory);
  if (linked !== undefined && linked !== file) {
    // The file was renamed together with its directory.
    writeLink(contentDirectory, file);
  }
  if (linked === undefined || isLonePrimary(settings) || !isChanged(context, { file, contentDirectory })) {
    return false;
  }
  if (settings.group !== undefined && applicationFile.isUnderRoot && wasDeleted(contentDirectory, file)) {
    throw deletedFileError(file);
  }
  if (settings.group !== undefined && !(await completeBucket(context, settings, contentDirectory))) {
    throw new QuorateError(
      'FILE_CHANGED',
      `another program has changed or deleted ${file}, whose writes do not wait for a bucket`,
      {
        hint: 'Its last writes may be nowhere else. Put the original file back, or move it and its data directory away to copy the database again.',
      },
    );
  }
  requireNoOtherWriter(file);
  const saved = setContentAside(context);
  runtime.logger.warn(
    { ...alertFields, database: name, hint: 'Change this database only through Quorate.' },
    `another program has changed or deleted ${file}, so it is copied again. What was left is in ${saved}`,
  );
  return true;
}

/** Returns whether a bucket has all acknowledged writes of a group. At the level `async`, it first gets the end of the log. */
async function completeBucket(
  context: FileContext,
  { acks }: DatabaseSettings,
  contentDirectory: string,
): Promise<boolean> {
  const mayUpload = acks?.level.kind === 'async';
  // A standby does not know the level of its group.
  if ((acks !== undefined && !mayUpload) || context.uploadLog === undefined) {
    return acks?.level.kind === 'bucket';
  }
  using log = openLogOf(context, contentDirectory);
  const directory = logPath(contentDirectory);
  return (
    log !== undefined && (await context.uploadLog({ directory, databaseId: log.databaseId, tip: log.tip, mayUpload }))
  );
}

/** Whether no other copy can be ahead of this one. */
export function isLonePrimary({ role, group }: DatabaseSettings): boolean {
  return role === 'primary' && group === undefined;
}
