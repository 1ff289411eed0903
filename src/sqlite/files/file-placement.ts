/**
 * Moves and removes SQLite files together with their journal and WAL. SQLite would apply a leftover one to a new file of the same name, and
 * corrupt it.
 */
import path from 'node:path';
import { QuorateError } from '../../errors/interface.ts';
import { copyPermissions, nodeFileSystem } from '../../runtime/interface.ts';
import { resultCodeOf } from '../driver/sqlite-errors.ts';
import { openDatabaseFile } from './database-file.ts';

/** https://www.sqlite.org/rescode.html#busy */
const sqliteBusyCode = 5;

/** Files that SQLite keeps next to a database file, and applies to any file with that name when it is next opened. */
function sidecarFilesOf(filePath: string): string[] {
  return ['-journal', '-wal', '-shm'].map((suffix) => `${filePath}${suffix}`);
}

/** Removes a database file that is not open, with its journal and WAL. */
export function removeDatabaseFile(filePath: string): void {
  for (const file of [...sidecarFilesOf(filePath), filePath]) {
    nodeFileSystem.removeSync(file);
  }
}

/**
 * Refuses the path for a new database file if that file, or a journal or WAL of an earlier one, exists.
 * @throws QuorateError INVALID_ARGUMENT
 */
export function requireFreePath(filePath: string): void {
  if (nodeFileSystem.existsSync(filePath)) {
    throw new QuorateError('INVALID_ARGUMENT', `${filePath} already exists`, { hint: 'Choose another file name.' });
  }
  const leftover = sidecarFilesOf(filePath).find((file) => nodeFileSystem.existsSync(file));
  if (leftover !== undefined) {
    throw new QuorateError('INVALID_ARGUMENT', `${leftover} exists, and SQLite would apply it to the new file`, {
      hint: 'It may contain the last changes of a database that was moved. Choose another file name, or delete it.',
    });
  }
}

/**
 * Durably moves a finished database file to its final name. An existing file is replaced, with its journal and WAL, and passes on its mode.
 * @throws QuorateError DATABASE_LOCKED when another program has the old file open, as far as SQLite can tell; IO_ERROR
 */
export function moveDatabaseFile(from: string, to: string): void {
  if (nodeFileSystem.existsSync(to)) {
    requireUnused(to);
    copyPermissions(to, from, { isWritable: false });
  }
  // Remove these first: after a crash in between, the old database lacks its last changes, but nothing is applied to the new one.
  for (const file of sidecarFilesOf(to)) {
    nodeFileSystem.removeSync(file);
  }
  nodeFileSystem.renameSync(from, to);
  nodeFileSystem.syncDirectorySync(path.dirname(to));
}

/**
 * Checks that the file is unused: leaving WAL mode requires exclusive access. Other errors are ignored, because SQLite cannot detect the
 * users of a file that is not a database.
 */
function requireUnused(filePath: string): void {
  try {
    using db = openDatabaseFile(filePath);
    db.exec('PRAGMA locking_mode = EXCLUSIVE; PRAGMA journal_mode = DELETE; BEGIN EXCLUSIVE');
  } catch (cause) {
    if (resultCodeOf(cause) === sqliteBusyCode) {
      throw new QuorateError('DATABASE_LOCKED', `another program uses ${filePath}`, {
        cause,
        hint: 'Stop that program first, or choose another file name.',
      });
    }
  }
}

/** How long `isLockedByOthers` waits for a connection that is just closing, in milliseconds. */
const closingMs = 200;

/** Whether any connection has a file open in WAL mode, or is in a transaction on it. This may checkpoint an unused file. */
export function isLockedByOthers(filePath: string): boolean {
  try {
    using db = openDatabaseFile(filePath, { timeout: closingMs });
    db.exec('PRAGMA locking_mode = EXCLUSIVE; BEGIN EXCLUSIVE');
    return false;
  } catch (error) {
    return resultCodeOf(error) === sqliteBusyCode;
  }
}
