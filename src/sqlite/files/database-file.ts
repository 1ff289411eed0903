/**
 * Operations on a SQLite file as a whole: opening it, also on a full or read-only disk, checkpointing its WAL, and checking its integrity.
 */

import { type BackupOptions, backup, DatabaseSync, type DatabaseSyncOptions } from 'node:sqlite';
import { pathToFileURL } from 'node:url';
import { QuorateError } from '../../errors/interface.ts';
import { isReadOnlyStorage, nodeFileSystem, withInheritedOwner } from '../../runtime/interface.ts';
import { InterruptibleDatabase } from '../driver/progress-handler.ts';
import { registerSoundex } from '../driver/soundex.ts';
import { lacksSharedMemory, mapSqliteError } from '../driver/sqlite-errors.ts';
import { registerVectorFunctions } from '../vectors/vector-functions.ts';

/**
 * Opens a file that may contain a client's schema, and restores two defaults of SQLite that node:sqlite changes. A name in double
 * quotes that matches no column is a string, because schemas and statements of many applications rely on it. And one statement
 * may have the parameters `:a`, `@a` and `$a`, so values are bound by names with their prefix.
 */
export function openDatabaseFile(path: string, options: DatabaseSyncOptions = {}): DatabaseSync {
  // The progress handler is the only extension.
  const Database = options.allowExtension ? InterruptibleDatabase : DatabaseSync;
  const open = () =>
    new Database(path, {
      enableDoubleQuotedStringLiterals: true,
      allowBareNamedParameters: false,
      ...options,
    });
  const mayCreate = options.readOnly !== true && path !== '' && path !== ':memory:';
  const db = mayCreate ? withInheritedOwner(path, open) : open();
  useFullFsync(db);
  registerVectorFunctions(db);
  registerSoundex(db);
  return db;
}

/** Creates an empty file that only its owner can read, if there is none. SQLite would let everybody read a file that it creates. */
export function createPrivateFile(path: string): void {
  if (!nodeFileSystem.existsSync(path)) {
    nodeFileSystem.openSync(path, 'create').closeSync();
  }
}

/** Copies a database to a new file, page by page. */
export async function copyDatabase(source: DatabaseSync, path: string, options: BackupOptions = {}): Promise<void> {
  // The file gets its owner and mode before SQLite gives the same ones to its journal.
  createPrivateFile(path);
  await backup(source, path, options);
}

/**
 * On macOS, fsync leaves the data in the cache of the drive; only F_FULLFSYNC survives a power failure. Every connection needs it, because
 * the last one to close runs a checkpoint (https://www.sqlite.org/pragma.html#pragma_fullfsync).
 */
export function useFullFsync(db: DatabaseSync): void {
  if (process.platform === 'darwin') {
    db.exec('PRAGMA fullfsync = ON; PRAGMA checkpoint_fullfsync = ON');
  }
}

/** Closes a connection with an authorizer. If that refers to a prepared statement, node:sqlite would never free the connection. */
export function clearAuthorizerAndClose(db: DatabaseSync): void {
  db.setAuthorizer(null);
  db.close();
}

/** Runs `initialize` on a connection that was just opened, and closes the connection if that fails. */
export function initializeOrClose<Result>(db: DatabaseSync, initialize: (db: DatabaseSync) => Result): Result {
  try {
    return initialize(db);
  } catch (error) {
    clearAuthorizerAndClose(db);
    throw error;
  }
}

/** Runs an action in a write transaction, which is rolled back if it throws. */
export function inTransaction(db: DatabaseSync, action: () => void): void {
  db.exec('BEGIN IMMEDIATE');
  try {
    action();
    db.exec('COMMIT');
  } finally {
    if (db.isTransaction) {
      db.exec('ROLLBACK');
    }
  }
}

let hasNodeFeatures: boolean | undefined;

/** @throws QuorateError INVALID_ARGUMENT if `node:sqlite` of this Node.js lacks features that Quorate needs */
export function requireNodeFeatures(): void {
  if (hasNodeFeatures === undefined) {
    const database = new DatabaseSync(':memory:');
    database.close();
    hasNodeFeatures = database.limits !== undefined;
  }
  if (!hasNodeFeatures) {
    const message = `this is Node ${process.version}, but Quorate needs Node 26.1 or newer`;
    throw new QuorateError('INVALID_ARGUMENT', message, { hint: 'Install a newer Node from https://nodejs.org.' });
  }
}

/** Makes SQLite refuse larger texts, blobs and rows before it allocates memory for them. */
export function valueSizeLimitOption(maxValueBytes: number | undefined): Pick<DatabaseSyncOptions, 'limits'> {
  return maxValueBytes === undefined ? {} : { limits: { length: maxValueBytes } };
}

/**
 * Marks a connection that reads without SQLite's shared memory, because nothing can be written next to the file. Such a connection should
 * be used only once: afterwards the disk may have space again.
 */
export interface FallbackAccess {
  /** @throws QuorateError UNAVAILABLE when the file may have been changed since it was opened */
  requireFileUnchanged(): void;
}

/**
 * Opens a database in WAL mode for reading, even if the disk is full or read-only. Readers and writers share memory through a
 * small file, which SQLite creates for the first of them. Without space for it there are two alternatives: SQLite can build its
 * own index of the WAL (`readonly_shm`), and it needs neither if there is no WAL and no writer (`immutable`,
 * https://sqlite.org/wal.html#read_only_databases).
 */
export function openReadable<T>(path: string, open: (location: string, access?: FallbackAccess) => T): T {
  try {
    // On a read-only disk, SQLite might open the file normally, but then conflict with a later writer.
    return isReadOnlyStorage(path) ? openWithoutSharedMemory(path, open) : open(path);
  } catch (error) {
    if (!lacksSharedMemory(error)) {
      throw error;
    }
    return openWithoutSharedMemory(path, open);
  }
}

function openWithoutSharedMemory<T>(path: string, open: (location: string, access: FallbackAccess) => T): T {
  const url = pathToFileURL(path).href;
  try {
    return open(`${url}?readonly_shm=1`, { requireFileUnchanged: () => {} });
  } catch (error) {
    if (!lacksSharedMemory(error)) {
      throw error;
    }
    const access = { requireFileUnchanged: () => requireNoWal(path) };
    access.requireFileUnchanged();
    return open(`${url}?immutable=1`, access);
  }
}

/** Detects a writer during an `immutable` read, which takes no locks. A writer fills the WAL before it changes the database file. */
function requireNoWal(path: string): void {
  if (nodeFileSystem.fileSizeSync(`${path}-wal`) > 0) {
    throw new QuorateError('UNAVAILABLE', 'the database was opened for writing during the read', {
      hint: 'Retry.',
    });
  }
}

/** Queries the size of a database, whose newest pages can be in the WAL. */
export const contentSizeSql = 'SELECT page_count * page_size AS bytes FROM pragma_page_count, pragma_page_size';

/** SQLite's own limit for the pages of a file: https://www.sqlite.org/limits.html */
export const highestPageCount = 4_294_967_294;

/** Size to which a long WAL is truncated, in bytes. It grows while checkpoints are held back or a reader stays long. */
export const walSizeLimitBytes = 64 * 1024 * 1024;

/**
 * `noop` only counts; `passive` checkpoints as much as possible without waiting; `restart` also waits until no reader uses the WAL, and
 * `truncate` then empties it.
 */
export type CheckpointMode = 'noop' | 'passive' | 'restart' | 'truncate';

export interface CheckpointResult {
  /** Whether all pages of the WAL are in the database file on disk. */
  readonly complete: boolean;
  /** Pages in the WAL. */
  readonly walPages: number;
  /** Number of these pages that are in the database file. */
  readonly checkpointedPages: number;
}

/** https://www.sqlite.org/pragma.html#pragma_wal_checkpoint */
export function runCheckpoint(db: DatabaseSync, mode: CheckpointMode): CheckpointResult {
  const row = db.prepare(`PRAGMA wal_checkpoint(${mode})`).get();
  const walPages = Number(row?.log);
  const checkpointedPages = Number(row?.checkpointed);
  return { complete: Number(row?.busy) === 0 && walPages === checkpointedPages, walPages, checkpointedPages };
}

/** The sizes of the headers in a WAL: https://www.sqlite.org/fileformat2.html#the_write_ahead_log */
export const walHeaderBytes = 32;
export const frameHeaderBytes = 24;

/** The WAL is truncated when its unused part exceeds this fraction of the free disk space. */
const maxUnusedFraction = 1 / 8;

/**
 * Truncates the unused end of the WAL when the disk is nearly full. SQLite would keep the space of rolled-back pages for reuse; it is freed
 * so that a transaction that did not fit leaves room for others. Call this on the only connection that writes, outside a transaction.
 */
export function truncateUnusedWal(db: DatabaseSync): void {
  const file = db.location();
  if (file === null) {
    return;
  }
  const walPath = `${file}-wal`;
  const sizeBytes = nodeFileSystem.fileSizeSync(walPath);
  const toleratedBytes = nodeFileSystem.freeBytesSync(file) * maxUnusedFraction;
  if (sizeBytes <= toleratedBytes) {
    return;
  }
  const pageBytes = Number(db.prepare('PRAGMA page_size').get()?.['page_size']);
  const usedBytes = walHeaderBytes + runCheckpoint(db, 'noop').walPages * (frameHeaderBytes + pageBytes);
  if (sizeBytes - usedBytes > toleratedBytes) {
    using wal = nodeFileSystem.openSync(walPath, 'readwrite');
    wal.truncateSync(usedBytes);
  }
}

/**
 * A passive checkpoint on a separate connection, so that the writer continues meanwhile. @throws QuorateError IO_ERROR, DISK_FULL
 */
export function checkpointFile(path: string): void {
  try {
    using db = openDatabaseFile(path);
    runCheckpoint(db, 'passive');
  } catch (error) {
    throw mapSqliteError(error, path);
  }
}

/**
 * Keeps the WAL of a file while its other connections are closed and opened again. The last connection to close would checkpoint and
 * delete it, and the next one would create it, with several fsyncs. Returns undefined if the file cannot be read; opening it tells why.
 */
export function holdWalOpen(path: string): Disposable | undefined {
  try {
    return initializeOrClose(openDatabaseFile(path), (db) => {
      db.exec('PRAGMA schema_version');
      return db;
    });
  } catch {
    return undefined;
  }
}

/**
 * Locks an empty file against other connections, threads and processes, until the result is disposed of or this process ends. Returns
 * undefined if another one keeps it for too long. @throws QuorateError IO_ERROR
 */
export function lockFile(
  path: string,
  { timeoutMs, isShared }: { readonly timeoutMs: number; readonly isShared: boolean },
): Disposable | undefined {
  try {
    const file = withInheritedOwner(path, () => new DatabaseSync(path, { timeout: timeoutMs }));
    return initializeOrClose(file, (db) => {
      db.exec(isShared ? 'PRAGMA schema_version' : 'PRAGMA journal_mode = MEMORY; BEGIN EXCLUSIVE');
      return db;
    });
  } catch (thrown) {
    const error = mapSqliteError(thrown, path);
    if (error.code !== 'DATABASE_LOCKED') {
      throw error;
    }
    return undefined;
  }
}

/**
 * Reports of SQLite's check about rows that are older than a constraint or a column type. They are valid: SQLite can read them,
 * and only applies constraints to new values (https://www.sqlite.org/pragma.html#pragma_integrity_check).
 */
const rowPredatesSchemaPattern =
  /^(?:NULL value in |CHECK constraint failed in |(?:NUMERIC|TEXT|non-(?:INT|INTEGER|REAL|TEXT|BLOB)) value in )/;

/**
 * The first damage in the file; undefined if it is intact. `quick` does not check the indexes.
 * @param onRowPredatingSchema called for each report about rows that are older than a constraint or a column type
 */
export function findDamage(
  db: DatabaseSync,
  check: 'integrity' | 'quick',
  onRowPredatingSchema: () => void = () => {},
): string | undefined {
  // Without this limit, SQLite would stop after 100 reports, which may all be about rows that are older than the schema.
  const reports = db.prepare(`PRAGMA main.${check}_check(2147483647)`, { returnArrays: true }).iterate();
  for (const [report] of reports as Iterable<unknown> as Iterable<readonly [string]>) {
    if (rowPredatesSchemaPattern.test(report)) {
      onRowPredatingSchema();
    } else if (report !== 'ok') {
      return report;
    }
  }
  return undefined;
}
