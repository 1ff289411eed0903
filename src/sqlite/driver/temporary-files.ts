/**
 * Chooses the folder for temporary files. SQLite needs them for ordinary statements, and a container with a read-only root file system may
 * have no writable folder but its volume. The choice is stored in SQLite, which has one setting for all threads of a process.
 */
import os from 'node:os';
import process from 'node:process';
import { DatabaseSync } from 'node:sqlite';
import { isWritable, ScratchFolder } from '../../runtime/interface.ts';
import { quoteString } from '../../sql-text/interface.ts';

/** The folders that SQLite tries before the working directory: https://www.sqlite.org/tempfiles.html */
function systemFolders(): string[] {
  if (process.platform === 'win32') {
    return [os.tmpdir()];
  }
  const { SQLITE_TMPDIR = '', TMPDIR = '' } = process.env;
  return [SQLITE_TMPDIR, TMPDIR, '/var/tmp', '/usr/tmp', '/tmp'].filter((folder) => folder !== '');
}

function chosenFolder(): string | undefined {
  using db = new DatabaseSync(':memory:');
  return db.prepare('PRAGMA temp_store_directory').get()?.['temp_store_directory']?.toString();
}

function isWritableFolder(folder: string): boolean {
  return isWritable(`${folder}/`);
}

/** The candidates for temporary files, in the order in which SQLite tries them. */
export function temporaryFolders(): string[] {
  const chosen = chosenFolder();
  return chosen === undefined ? systemFolders() : [chosen, ...systemFolders()];
}

/** Where temporary files are created now; undefined if no candidate is writable. */
export function temporaryFolder(): string | undefined {
  return temporaryFolders().find(isWritableFolder);
}

/** Makes this process use the folder for temporary files, unless it already has a writable one. */
export function offerTemporaryFolder(folder: string): void {
  if (temporaryFolder() === undefined && isWritableFolder(folder)) {
    // SQLite reads its environment variables only once, so this deprecated pragma is the only way.
    using db = new DatabaseSync(':memory:');
    db.exec(`PRAGMA temp_store_directory = ${quoteString(folder)}`);
  }
}

/** The environment for a child process that uses SQLite. */
export function environmentWithTemporaryFolder(): NodeJS.ProcessEnv {
  const chosen = chosenFolder();
  return chosen === undefined ? process.env : { ...process.env, SQLITE_TMPDIR: chosen };
}

/** Creates a folder in `TMPDIR` or, if that is not writable, beside SQLite's temporary files. @throws QuorateError IO_ERROR, DISK_FULL */
export function createScratchFolder(): ScratchFolder {
  return ScratchFolder.create(isWritableFolder(os.tmpdir()) ? os.tmpdir() : temporaryFolder());
}
