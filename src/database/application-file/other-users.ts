/** Refuses to move or adopt a file if that would separate another program from its data. */
import process from 'node:process';
import { QuorateError } from '../../errors/interface.ts';
import { nodeFileSystem as files, hasHardLinks, usersOfFile } from '../../runtime/interface.ts';
import { isLockedByOthers, positionWithoutWal } from '../../sqlite/interface.ts';

/**
 * Call this before a file is moved away: a program that has it open would go on committing to the moved file. The connections of Quorate
 * in other processes only read, and follow the move.
 * @throws QuorateError DATABASE_LOCKED
 */
export function requireNoOtherWriter(file: string): void {
  const writer = usersOfFile(file).find(({ processId, mayWrite }) => mayWrite && processId !== process.pid);
  if (writer !== undefined) {
    throw inUseError(file, writer.processId);
  }
}

/** The same for a file that has no database yet, so that no connection to it would follow. @throws QuorateError DATABASE_LOCKED */
export function requireNoConnection(file: string): void {
  // A program may still have the descriptor with which it has written the file. Its own readers would keep the old content.
  const user = usersOfFile(file).find(({ processId, mayWrite }) => processId !== process.pid || !mayWrite);
  if (user !== undefined || isLockedByOthers(file)) {
    throw inUseError(file, user?.processId);
  }
}

function inUseError(file: string, processId: number | undefined): QuorateError {
  const user = processId === undefined ? 'another program' : `process ${processId}`;
  return new QuorateError('DATABASE_LOCKED', `${file} must be converted or replaced, but ${user} has it open`, {
    hint: 'Close the other connections to it, and open it again.',
  });
}

/**
 * Call this before a file gets a database. Returns warnings. A hard link is no error, because backup tools and package managers make them.
 * @throws QuorateError as `requireClosedElsewhere` does
 */
export function checkOtherNames(file: string): readonly string[] {
  if (positionWithoutWal(file) === 'none') {
    return [];
  }
  requireClosedElsewhere(file);
  const warning = `${file} has a hard link, and starts as a new database. If the other name has a data directory, its backup and replicas do not get these writes: use a symbolic link, or copy the file.`;
  return hasHardLinks(file) ? [warning] : [];
}

/** SQLite keeps a WAL beside each name of a file, so only one name may be open. @throws QuorateError DATABASE_LOCKED */
export function requireClosedElsewhere(file: string): void {
  // Locks belong to the inode, whereas each connection creates the shared memory beside the name that it has used.
  const isOpenHere = () => files.existsSync(`${file}-shm`);
  if (!isOpenHere() && isLockedByOthers(file) && !isOpenHere()) {
    throw new QuorateError(
      'DATABASE_LOCKED',
      `${file} is open under another name, whose WAL may have its last writes`,
      {
        hint: 'If it was renamed or linked, close the program that has it open. If it is mounted, mount its directory instead.',
      },
    );
  }
}
