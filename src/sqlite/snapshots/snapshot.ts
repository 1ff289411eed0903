/** Consistent copies of a database file that is in use: snapshots with Quorate's internal tables, and exports as plain SQLite files. */

import type { DatabaseSync } from 'node:sqlite';
import { QuorateError } from '../../errors/interface.ts';
import { quoteIdentifier } from '../../sql-text/interface.ts';
import { mapSqliteError, withErrorsOf } from '../driver/sqlite-errors.ts';
import type { AppliedPosition } from '../driver/types.ts';
import { compactFile, dropRowidPreservingIndexes } from '../files/compaction.ts';
import { copyDatabase, findDamage, initializeOrClose, openDatabaseFile } from '../files/database-file.ts';
import { moveDatabaseFile, removeDatabaseFile, requireFreePath } from '../files/file-placement.ts';
import { defaultBusyTimeoutMs } from '../files/primary-options.ts';
import { restoreTriggers } from '../files/suspended-triggers.ts';
import { multiPrimaryTables } from '../merge/part.ts';
import { hasHiddenTables, revealInternalTables } from '../tables/hidden-tables.ts';
import { hasTable, internalPrefix, StateTable, stateTable } from '../tables/internal-schema.ts';
import { readConsumers } from '../tables/log-needs.ts';

/** Pages copied per step; writers are not blocked in any case. */
const pagesPerStep = 2048;

/**
 * Copies a consistent snapshot of a database, including internal tables, while others read and write. The
 * copy runs inside a read transaction, so that writers neither wait for it nor restart it.
 *
 * @returns the position of the snapshot
 * @throws QuorateError IO_ERROR, DISK_FULL, DATABASE_CORRUPT; the target is removed then
 */
export async function copySnapshot(sourcePath: string, targetPath: string): Promise<AppliedPosition> {
  try {
    removeDatabaseFile(targetPath);
    using source = openDatabaseFile(sourcePath, { readOnly: true, timeout: defaultBusyTimeoutMs });
    source.exec('BEGIN');
    // The state table is Quorate's internal table with the position in the log that the content corresponds to.
    const position = new StateTable(source).read();
    await copyDatabase(source, targetPath, { rate: pagesPerStep });
    if (hasHiddenTables(source)) {
      using copy = openDatabaseFile(targetPath, { defensive: false });
      copy.exec('BEGIN IMMEDIATE');
      revealInternalTables(copy);
      copy.exec('COMMIT');
    }
    return position;
  } catch (error) {
    removeDatabaseFile(targetPath);
    throw mapSqliteError(error, [sourcePath, targetPath]);
  }
}

/**
 * Rewrites a copy without traces of deleted rows, which SQLite leaves in free pages, and also in others with `secure_delete`.
 * @throws QuorateError IO_ERROR, DISK_FULL
 */
export function compactSnapshot(filePath: string): void {
  withErrorsOf(filePath, () => {
    using db = openDatabaseFile(filePath, { timeout: defaultBusyTimeoutMs });
    db.exec('PRAGMA synchronous = OFF');
    compactFile(db);
  });
}

/** Checks the structure of a copy and returns its position. @throws QuorateError DATABASE_CORRUPT, IO_ERROR */
export function checkSnapshot(filePath: string): AppliedPosition {
  return withErrorsOf(filePath, () => {
    using db = openDatabaseFile(filePath, { readOnly: true, timeout: defaultBusyTimeoutMs });
    const damage = findDamage(db, 'quick');
    if (damage !== undefined) {
      throw new QuorateError('DATABASE_CORRUPT', `the snapshot is damaged: ${damage}`, {
        hint: 'The file of the upstream is damaged. Check its disk.',
      });
    }
    return new StateTable(db).read();
  });
}

/** The last transaction that each named consumer in a copy has processed. @throws QuorateError DATABASE_CORRUPT, IO_ERROR */
export function consumerTxIdsOf(filePath: string, databaseId: Uint8Array): number[] {
  return withErrorsOf(filePath, () => {
    using db = openDatabaseFile(filePath, { readOnly: true, timeout: defaultBusyTimeoutMs });
    return readConsumers(db, databaseId).map(({ txId }) => txId);
  });
}

/** Checks a database that may be in use, with its indexes. @throws QuorateError DATABASE_CORRUPT, IO_ERROR */
export function checkIntegrity(filePath: string): void {
  withErrorsOf(filePath, () => {
    using db = openDatabaseFile(filePath, { readOnly: true, timeout: defaultBusyTimeoutMs });
    const damage = findDamage(db, 'integrity');
    if (damage !== undefined) {
      throw new QuorateError('DATABASE_CORRUPT', `the integrity check has failed: ${damage}`);
    }
  });
}

/**
 * A read transaction that freezes a database file, byte by byte, while others write.
 *
 * A reader that starts when the whole WAL is checkpointed reads only the database file. SQLite marks this with a lock that every
 * checkpoint must wait for (https://www.sqlite.org/walformat.html#read_locks, WAL_READ_LOCK(0)). So commits stay in the WAL,
 * which grows, and the file can be read without SQLite until this is disposed of.
 */
export class FrozenFile implements Disposable {
  readonly #db: DatabaseSync;
  /** The position of the file's content. */
  readonly position: AppliedPosition;

  private constructor(db: DatabaseSync) {
    this.#db = db;
    this.position = new StateTable(db).read();
  }

  /**
   * Call this right after a complete checkpoint, on the only thread that writes, before the next write.
   * @throws QuorateError IO_ERROR, DATABASE_CORRUPT
   */
  static open(path: string): FrozenFile {
    return withErrorsOf(path, () =>
      initializeOrClose(openDatabaseFile(path, { readOnly: true }), (db) => {
        db.exec('BEGIN');
        return new FrozenFile(db);
      }),
    );
  }

  [Symbol.dispose](): void {
    this.#db.close();
  }
}

/**
 * Writes a consistent copy as a plain SQLite file, while others read and write. The copy is checked for damage, and lacks Quorate's own
 * tables, including those for publications and multi-primary replication. Triggers that a replica keeps disabled in an internal table are
 * back in its schema. The file gets its name only when it is complete.
 *
 * @returns the last transaction in the file
 * @throws QuorateError INVALID_ARGUMENT if the target, or the WAL or journal of an earlier file of that name, exists; IO_ERROR, DISK_FULL,
 * DATABASE_CORRUPT
 */
export async function exportDatabase(sourcePath: string, targetPath: string): Promise<number> {
  requireFreePath(targetPath);
  const temporaryPath = `${targetPath}.part`;
  const { txId } = await copySnapshot(sourcePath, temporaryPath);
  try {
    convertToPlainSqlite(temporaryPath);
    // Another process may have created the file during the copy.
    requireFreePath(targetPath);
    moveDatabaseFile(temporaryPath, targetPath);
    return txId;
  } catch (error) {
    removeDatabaseFile(temporaryPath);
    throw mapSqliteError(error, [temporaryPath]);
  }
}

/** Drops the internal tables of a file, if it has any, and restores its triggers. Call this outside a transaction. */
export function removeInternalTables(db: DatabaseSync): void {
  if (!hasTable(db, stateTable)) {
    return;
  }
  db.exec('BEGIN IMMEDIATE');
  revealInternalTables(db);
  restoreTriggers(db);
  // An interrupted VACUUM can leave the temporary indexes that keep it from renumbering rows.
  dropRowidPreservingIndexes(db);
  const internal = db.prepare(`SELECT name FROM sqlite_schema WHERE type = 'table' AND name GLOB '${internalPrefix}*'`);
  for (const { name } of internal.all()) {
    db.exec(`DROP TABLE ${quoteIdentifier(name as string)}`);
  }
  db.exec('COMMIT');
}

function convertToPlainSqlite(filePath: string): void {
  using db = openDatabaseFile(filePath, { defensive: false, enableForeignKeyConstraints: false });
  removeInternalTables(db);
  for (const name of multiPrimaryTables(db)) {
    db.exec(`DROP TABLE ${name}`);
  }
  db.exec('PRAGMA journal_mode = DELETE');
  // A constraint can fail with an error for a row that is older than it, which is no damage.
  db.exec('PRAGMA ignore_check_constraints = ON');
  const damage = findDamage(db, 'quick');
  if (damage !== undefined) {
    throw new QuorateError('DATABASE_CORRUPT', `the database is damaged: ${damage}`, {
      hint: 'Copy the database again from a healthy node.',
    });
  }
}
