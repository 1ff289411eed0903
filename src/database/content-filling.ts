/**
 * Gives a closed or new primary its first content (a SQLite file and its log): from a SQLite file, from another folder, or as a copy of
 * another database. To *adopt* a file or folder is to use it as it is, instead of importing its rows.
 */
import path from 'node:path';
import { TransactionLog } from '../log/interface.ts';
import { type AppliedPosition, copySnapshot } from '../sqlite/interface.ts';
import { Database } from './database.ts';
import type { DatabaseContext } from './database-context.ts';
import {
  contentPath,
  firstContent,
  logPath,
  makeDatabase,
  makeDatabaseWith,
  readSettings,
  sqlitePath,
  writeSettings,
} from './database-files.ts';
import { runMaintenance, threadedFileWork, workOnFile } from './file-work.ts';
import { requireFreeBytes } from './free-space-guard.ts';
import type { DatabaseSettings } from './types.ts';

export interface ContentFilling {
  /** The SQLite file with the new content. */
  readonly sqlitePath: string;
  /** A folder on the disk of the database that does not exist yet. It is removed at the end. */
  readonly workDirectory: string;
  /** Database id, by which replicas identify the database. */
  readonly databaseId: Uint8Array;
}

/**
 * Replaces the content of a closed primary with that of the database in another folder, with one atomic write. The settings stay,
 * except for the term.
 */
export function adoptContent(
  { runtime, directory }: Pick<DatabaseContext, 'runtime' | 'directory'>,
  sourceDirectory: string,
): void {
  const { files } = runtime;
  const stored = readSettings(files, directory);
  const { settings, content, promise } = readSettings(files, sourceDirectory);
  const nextContent = stored.content + 1;
  files.renameSync(contentPath(sourceDirectory, content), contentPath(directory, nextContent));
  files.syncDirectorySync(directory);
  const { term, zoneRule } = settings;
  // The record of the last repair is dropped, because it belongs to the history that is replaced.
  writeSettings(files, directory, {
    ...stored,
    settings: { ...stored.settings, term, ...(zoneRule && { zoneRule }) },
    promise,
    repair: undefined,
    content: nextContent,
  });
}

/**
 * A file of at least this many bytes is adopted as the content. A smaller one is imported row by row, so that its rows are in the log for
 * consumers of change streams.
 */
const minAdoptedFileBytes = 16 * 1024 * 1024;

interface ImportedDatabase {
  readonly sqlitePath: string;
  readonly databaseId: Uint8Array;
  readonly settings: DatabaseSettings;
}

/** Creates a closed primary with the content of a SQLite file. @throws QuorateError as `Database.importFrom` does */
export async function createFromFile(context: DatabaseContext, imported: ImportedDatabase): Promise<void> {
  const { runtime, directory, limits } = context;
  const { sqlitePath, databaseId, settings } = imported;
  const sizeBytes = runtime.files.fileSizeSync(sqlitePath);
  const isAdopted =
    sizeBytes >= minAdoptedFileBytes && sizeBytes <= (limits.maxDatabaseBytes || Number.POSITIVE_INFINITY);
  if (isAdopted && (await tryAdoptFile(context, imported))) {
    return;
  }
  makeDatabase(context, settings);
  TransactionLog.createFiles(runtime.files, logPath(contentPath(directory, firstContent)), databaseId, {
    segmentSizeBytes: limits.logSegmentBytes,
  });
  await using database = await Database.open(context);
  // `inParts` imports the file as several transactions instead of one.
  await database.importFrom(sqlitePath, { inParts: true });
}

/** Makes a copy of the file the content of the new database. Returns false if the rows must be imported one by one. */
async function tryAdoptFile(context: DatabaseContext, imported: ImportedDatabase): Promise<boolean> {
  const { runtime, directory, limits } = context;
  const { files, random } = runtime;
  const { sqlitePath: sourcePath, databaseId, settings } = imported;
  files.makeDirectorySync(directory);
  requireFreeBytes(files, directory, files.fileSizeSync(sourcePath), limits.minFreeBytes);
  const filePath = path.join(directory, 'import.sqlite');
  // The log continues after this transaction, which stands for the whole file, so replicas begin with a snapshot.
  const position = { txId: 1, term: settings.term, hash: random.bytes(32) };
  const { maxValueBytes } = limits;
  if (!(await runMaintenance({ task: 'adopt', sourcePath, targetPath: filePath, position, maxValueBytes }))) {
    return false;
  }
  makeDatabaseWith(context, settings, { databaseId, position, filePath });
  return true;
}

/**
 * Fills a closed, empty primary with a SQLite file of any size. The new content is built in a separate folder and takes effect
 * with one atomic write; a failure or a crash leaves the empty database.
 * @throws QuorateError as `Database.importFrom` does
 */
export async function fillContent(context: DatabaseContext, filling: ContentFilling): Promise<void> {
  const { files } = context.runtime;
  const { sqlitePath, workDirectory, databaseId } = filling;
  const { settings } = readSettings(files, context.directory);
  try {
    await createFromFile({ ...context, directory: workDirectory }, { sqlitePath, databaseId, settings });
    adoptContent(context, workDirectory);
  } finally {
    files.removeSync(workDirectory);
  }
}

export interface DatabaseCopy {
  readonly source: Database;
  /** Id of the new database, 16 bytes. */
  readonly databaseId: Uint8Array;
  /** Settings of the new database, except for its term. */
  readonly settings: Omit<DatabaseSettings, 'term'>;
  /** Whether to remove the traces of deleted rows from the file, which takes longer than copying it. */
  readonly erasesDeletedRows?: boolean | undefined;
}

/**
 * Creates a new primary in an empty folder, with the content of another database of this node. Its history continues at the
 * position of the copy, in a higher term. Node.js copies on its own threads: another one would cost more than a small copy.
 * @returns the position of the copy, and its SQLite file
 * @throws QuorateError IO_ERROR, DISK_FULL, UNAVAILABLE
 */
export async function copyDatabase(
  context: DatabaseContext,
  { source, databaseId, settings, erasesDeletedRows }: DatabaseCopy,
): Promise<{ readonly position: AppliedPosition; readonly file: string }> {
  const { runtime, directory } = context;
  runtime.files.makeDirectorySync(directory);
  const filePath = path.join(directory, 'copy.sqlite');
  const position = await workOnFile(source, (file) => copySnapshot(file, filePath));
  if (erasesDeletedRows === true) {
    await (context.fileWork ?? threadedFileWork).run({ task: 'compact', file: filePath });
  }
  makeDatabaseWith(context, { ...settings, term: position.term + 1 }, { databaseId, position, filePath });
  return { position, file: sqlitePath(contentPath(directory, firstContent)) };
}
