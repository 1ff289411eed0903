/** Operations on an application file while no writer has it open. */
import { pathToFileURL } from 'node:url';
import { nodeFileSystem } from '../../runtime/interface.ts';
import { resultCodeOf, withErrorsOf } from '../driver/sqlite-errors.ts';
import type { AppliedPosition } from '../driver/types.ts';
import { openDatabaseFile, runCheckpoint } from '../files/database-file.ts';
import { defaultBusyTimeoutMs } from '../files/primary-options.ts';
import { openForWriting } from '../files/writing-connection.ts';
import { removeInternalTables } from '../snapshots/snapshot.ts';
import { hideInternalTables } from '../tables/hidden-tables.ts';
import { hasTable, StateTable, stateTable } from '../tables/internal-schema.ts';
import { hasDefaultPageSize } from './import.ts';
import { ImportSource } from './import-source.ts';

/** https://www.sqlite.org/rescode.html */
const resultCodes = { corrupt: 11, notADatabase: 26 } as const;

/**
 * Hides the internal tables of a file, and makes it durable and complete without its WAL. Creates a missing file.
 * @param position the new position of its content. Default: unchanged
 * @returns the last transaction in the file; undefined if a reader has prevented the checkpoint
 * @throws QuorateError IO_ERROR, DISK_FULL, DATABASE_LOCKED
 */
export function prepareApplicationFile(file: string, position?: AppliedPosition): number | undefined {
  return withErrorsOf(file, () => {
    using db = openForWriting(file, { primary: true });
    const state = new StateTable(db);
    db.exec('PRAGMA synchronous = FULL; BEGIN IMMEDIATE');
    if (position !== undefined) {
      state.write(position);
    }
    hideInternalTables(db);
    db.exec('COMMIT');
    return runCheckpoint(db, 'truncate').complete ? state.read().txId : undefined;
  });
}

export interface InPlaceAdoption {
  readonly file: string;
  readonly position: AppliedPosition;
  readonly maxValueBytes: number | undefined;
}

/**
 * Checks a SQLite file, and makes it the content of a database at a position. Returns false if its rows must be imported instead.
 * @throws QuorateError as `ImportSource.open` and `prepareApplicationFile` do
 */
export function adoptInPlace({ file, position, maxValueBytes }: InPlaceAdoption): boolean {
  const isUsable =
    nodeFileSystem.fileSizeSync(file) === 0 || withErrorsOf([file], () => makePlain(file, maxValueBytes));
  if (isUsable) {
    prepareApplicationFile(file, position);
  }
  return isUsable;
}

/** Removes the internal tables of an earlier use. Returns whether the file can be used as it is. */
function makePlain(file: string, maxValueBytes: number | undefined): boolean {
  using db = openDatabaseFile(file, { defensive: false, timeout: defaultBusyTimeoutMs });
  removeInternalTables(db);
  using source = ImportSource.open(file);
  return hasDefaultPageSize(db) && source.canCopyVerbatim(maxValueBytes);
}

/**
 * The position in a file without its WAL. It is `none` in a file of another program, and can be `unreadable` after an interrupted
 * checkpoint. @throws QuorateError IO_ERROR
 */
export function positionWithoutWal(file: string): AppliedPosition | 'none' | 'unreadable' {
  return positionInFile(`${pathToFileURL(file).href}?immutable=1`);
}

/** Like `positionWithoutWal`, but includes the WAL. */
export function positionInFile(file: string): AppliedPosition | 'none' | 'unreadable' {
  return withErrorsOf(file, () => {
    try {
      using db = openDatabaseFile(file, { readOnly: true, timeout: defaultBusyTimeoutMs });
      return hasTable(db, stateTable) ? new StateTable(db).read() : 'none';
    } catch (error) {
      switch (resultCodeOf(error)) {
        case resultCodes.corrupt:
          return 'unreadable';
        case resultCodes.notADatabase:
          return 'none';
        default:
          throw error;
      }
    }
  });
}

/** The journal mode in the header of a file. Reading the header without SQLite would release this process's locks on the file. */
export function storedJournalMode(file: string): 'rollback' | 'wal' | 'wal with internal tables' {
  try {
    using db = openDatabaseFile(file, { readOnly: true, timeout: defaultBusyTimeoutMs });
    if (db.prepare('PRAGMA journal_mode').get()?.['journal_mode'] !== 'wal') {
      return 'rollback';
    }
    return hasTable(db, stateTable) ? 'wal with internal tables' : 'wal';
  } catch {
    // The file is missing or has a journal to roll back. The adoption reports any other cause.
    return 'rollback';
  }
}

/** Deletes the WAL of a file after a complete checkpoint. If other connections are open, it is only emptied, unless they read from it. */
export function removeWal(file: string): void {
  if (!nodeFileSystem.existsSync(`${file}-wal`)) {
    return;
  }
  try {
    using db = openDatabaseFile(file);
    const isEmpty = nodeFileSystem.fileSizeSync(`${file}-wal`) === 0;
    db.exec(isEmpty ? 'PRAGMA schema_version' : 'PRAGMA wal_checkpoint(TRUNCATE)');
  } catch {
    // Another program has locked the file, or the disk refuses writes. The file is complete nevertheless.
  }
}
