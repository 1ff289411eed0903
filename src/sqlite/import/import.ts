/**
 * Imports a SQLite file into an empty database. Either its rows are inserted on the primary, where they are captured like any other write,
 * or a copy of the file is adopted as the content of the database, if that gives the same result.
 */
import type { DatabaseSync } from 'node:sqlite';
import { assertInvariant, QuorateError } from '../../errors/interface.ts';
import { quoteIdentifier } from '../../sql-text/interface.ts';
import type { MergeConnection } from '../apply/captured-rows.ts';
import { TableWriter, wholeRowChange } from '../apply/table-writer.ts';
import { internalWriteSet, type WriteSet } from '../capture/capture-strategy.ts';
import type { PrimaryConnection } from '../connections/primary-connection.ts';
import { mapSqliteError, withErrorsOf } from '../driver/sqlite-errors.ts';
import type { AppliedPosition, AutoVacuumMode, CapturedTransaction, SqlValue } from '../driver/types.ts';
import { RawText, type StoredValue } from '../encoding/byte-reader.ts';
import { rowItems } from '../encoding/operation-format.ts';
import { compactFile } from '../files/compaction.ts';
import { openDatabaseFile } from '../files/database-file.ts';
import { openForWriting } from '../files/writing-connection.ts';
import { removeInternalTables } from '../snapshots/snapshot.ts';
import { StateTable } from '../tables/internal-schema.ts';
import { sqlLiteral } from '../tables/sql-literal.ts';
import type { StoredRow } from '../tables/stored-rows.ts';
import type { TableShape } from '../tables/table-shape.ts';
import { ImportSource, virtualTableModule } from './import-source.ts';

/** Progress of an import. */
export interface ImportProgress {
  /** The table of the last rows; undefined for schema statements. */
  readonly table: string | undefined;
  /** Rows copied so far. */
  readonly rows: number;
  /** Bytes of their values. */
  readonly bytes: number;
}

/** A part of an import, in the connection's open batch. */
export interface ImportedChunk {
  readonly captured: CapturedTransaction;
  readonly progress: ImportProgress;
}

export interface ImportOptions {
  /** Maximum size of the values in a chunk, in bytes. Default 4 MiB. */
  readonly chunkBytes?: number | undefined;
  /** Maximum number of rows and schema statements in a chunk. Default 20,000. */
  readonly chunkSteps?: number | undefined;
  /** Called repeatedly while a chunk is made. */
  readonly onProgress?: (() => void) | undefined;
}

const defaultChunkBytes = 4 * 1024 * 1024;
const defaultChunkSteps = 20_000;

/** Steps between two calls of `onProgress`. */
const stepsPerProgressCall = 1000;

/** One step of an import: a statement, the name of a shadow table to empty, or a row to insert. */
type ImportStep =
  | { readonly sql: string; readonly parameters?: readonly SqlValue[] }
  | { readonly clear: string }
  | { readonly table: string; readonly row: StoredRow };

/**
 * Copies an existing SQLite file into an empty database, as transactions that are captured like any other: replicas receive it through the
 * log.
 *
 * Each chunk is returned with the connection's batch open; the caller logs `captured` and commits, then asks for the next one. No other
 * client transaction may run before the iteration has ended: foreign keys and CHECK constraints are not enforced meanwhile, because rows
 * may be older than a constraint. Stopping early rolls back an uncommitted chunk; committed ones stay.
 *
 * @throws QuorateError DATABASE_EXISTS if the database is not empty; and the errors of `ImportSource.open` and of the statements
 */
export function* importDatabase(
  connection: PrimaryConnection,
  sourcePath: string,
  options: ImportOptions = {},
): Generator<ImportedChunk, void> {
  if (!connection.isEmpty) {
    throw new QuorateError('DATABASE_EXISTS', 'the database is not empty', { hint: 'Import into a new database.' });
  }
  using source = ImportSource.open(sourcePath);
  // `mergeConnection` is the lower-level access to the primary, which imports share with multi-primary merges.
  const importer = new RowImporter(connection.mergeConnection);
  importer.setChecksEnforced(false);
  try {
    yield* importChunks(connection, importer, importSteps(source), options);
  } finally {
    connection.rollback();
    importer.setChecksEnforced(true);
    importer.finish();
  }
}

function* importChunks(
  connection: PrimaryConnection,
  importer: RowImporter,
  source: Generator<ImportStep>,
  { chunkBytes = defaultChunkBytes, chunkSteps = defaultChunkSteps, onProgress = () => {} }: ImportOptions,
): Generator<ImportedChunk, void> {
  const { db } = connection.mergeConnection;
  let progress: ImportProgress = { table: undefined, rows: 0, bytes: 0 };
  for (let next = source.next(); next.done !== true;) {
    connection.begin({ foreignKeys: false });
    // A batch is one SQLite transaction. Each client transaction in it becomes a log record, which `endClient` returns.
    connection.beginClient();
    const endBytes = progress.bytes + chunkBytes;
    for (let count = 0; next.done !== true && count < chunkSteps && progress.bytes < endBytes; count++) {
      const step = next.value;
      progress = withErrorsOf(db, () => runStep(connection, importer, step, progress));
      next = source.next();
      if (count % stepsPerProgressCall === 0) {
        onProgress();
      }
    }
    yield { captured: connection.endClient(), progress };
  }
}

function runStep(
  connection: PrimaryConnection,
  importer: RowImporter,
  step: ImportStep,
  progress: ImportProgress,
): ImportProgress {
  if ('sql' in step) {
    connection.run(step);
    return { ...progress, table: undefined };
  }
  if ('clear' in step) {
    importer.clearShadowTable(step.clear);
    return progress;
  }
  insertRow(importer, step.table, step.row);
  const bytes = progress.bytes + valuesSizeBytes(step.row.key) + valuesSizeBytes(step.row.values);
  return { table: step.table, rows: progress.rows + 1, bytes };
}

/** Adds the key of the row to the error when the row violates a constraint that SQLite cannot switch off. */
function insertRow(importer: RowImporter, table: string, row: StoredRow): void {
  try {
    importer.insert(table, row);
  } catch (thrown) {
    const error = mapSqliteError(thrown);
    if (error.code !== 'CONSTRAINT_VIOLATION') {
      throw error;
    }
    const key = row.key.map(sqlLiteral).join(', ');
    throw new QuorateError(error.code, `row ${key} of table ${table}: ${error.message}`, {
      cause: error,
      hint: 'The row violates a constraint that was added later. Fix the row in the file with UPDATE, then import the file again.',
      details: { ...error.details, table, key },
    });
  }
}

/** Indexes and triggers come last: rows load faster without them, and triggers have fired already. */
function* importSteps(source: ImportSource): Generator<ImportStep> {
  for (const table of source.ordinaryTables) {
    yield { sql: table.sql };
    yield* rowSteps(source, table);
  }
  // A full-text table can take its columns from a view.
  for (const { sql } of source.schemaRows('view')) {
    yield { sql: sql as string };
  }
  for (const table of source.virtualTables) {
    yield { sql: table.sql };
    if (virtualTableModule(table) === 'fts3' && source.shadowTables.some(({ name }) => name === `${table.name}_stat`)) {
      // FTS3 creates this shadow table only for a command that needs it.
      const name = quoteIdentifier(table.name);
      yield { sql: `INSERT INTO ${name} (${name}) VALUES ('automerge=0')` };
    }
  }
  for (const table of source.shadowTables) {
    yield { clear: table.name };
    yield* rowSteps(source, table);
  }
  yield* sequenceAndVersionSteps(source);
  for (const type of ['index', 'trigger'] as const) {
    for (const { sql } of source.schemaRows(type)) {
      yield { sql: sql as string };
    }
  }
  for (const sql of source.statistics()) {
    yield { sql };
  }
}

function* rowSteps(source: ImportSource, table: TableShape): Generator<ImportStep> {
  for (const row of source.rows(table)) {
    yield { table: table.name, row };
  }
}

function* sequenceAndVersionSteps(source: ImportSource): Generator<ImportStep> {
  const sequences = source.sequences();
  if (sequences !== undefined) {
    yield { sql: 'DELETE FROM sqlite_sequence' };
  }
  for (const [name, seq] of sequences ?? []) {
    // A number is a REAL in the source, but would be bound as an INTEGER if it has no fraction.
    const value = typeof seq === 'number' ? 'CAST(? AS REAL)' : '?';
    yield { sql: `INSERT INTO sqlite_sequence (name, seq) VALUES (?, ${value})`, parameters: [name, seq] };
  }
  for (const pragma of ['user_version', 'application_id'] as const) {
    yield { sql: `PRAGMA ${pragma} = ${source.pragma(pragma)}` };
  }
}

function valuesSizeBytes(values: readonly StoredValue[]): number {
  let bytes = 0;
  for (const value of values) {
    if (value instanceof RawText) {
      bytes += value.bytes.length;
    }
    bytes += value instanceof Uint8Array ? value.length : 8;
  }
  return bytes;
}

/** Size of the pages of new databases, in bytes. */
const pageBytes = 4096;

export interface AdoptedFile {
  /** A SQLite file of another application. It is left unchanged. */
  readonly sourcePath: string;
  /** The durable copy. */
  readonly targetPath: string;
  /** Position in the log that the copy corresponds to. */
  readonly position: AppliedPosition;
  readonly maxValueBytes: number | undefined;
}

/**
 * Copies a SQLite file so that a database can open the copy as its content, which is much faster than repeating its rows. Returns false
 * without a copy if an import would change or refuse some of them.
 * @throws QuorateError IO_ERROR, DISK_FULL, and the errors of `ImportSource.open`
 */
export async function adoptFile({ sourcePath, targetPath, position, maxValueBytes }: AdoptedFile): Promise<boolean> {
  using source = ImportSource.open(sourcePath);
  if (!withErrorsOf(sourcePath, () => source.canCopyVerbatim(maxValueBytes))) {
    return false;
  }
  await source.copyTo(targetPath);
  withErrorsOf([targetPath], () => {
    normalizeCopy(targetPath);
    using db = openForWriting(targetPath, { primary: true });
    db.exec('BEGIN IMMEDIATE');
    // The state table is Quorate's internal table with the position in the log that the content corresponds to.
    new StateTable(db).write(position);
    db.exec('COMMIT');
  });
  return true;
}

/** The mode of auto-vacuum of a file that is to be imported. @throws QuorateError the errors of `ImportSource.open` */
export function autoVacuumModeOfFile(sourcePath: string): AutoVacuumMode {
  using source = ImportSource.open(sourcePath, { content: false });
  return source.pragma('auto_vacuum') as AutoVacuumMode;
}

/** Whether a file has the default page size, which limits assume. */
export function hasDefaultPageSize(db: DatabaseSync): boolean {
  return db.prepare('PRAGMA page_size').get()?.['page_size'] === pageBytes;
}

function normalizeCopy(filePath: string): void {
  using db = openDatabaseFile(filePath, { defensive: false });
  removeInternalTables(db);
  if (!hasDefaultPageSize(db)) {
    db.exec(`PRAGMA page_size = ${pageBytes}`);
    compactFile(db);
  }
}

/**
 * Writes rows with their rowids into tables of a primary, inside a client transaction, so that they are captured for the log. Unlike a
 * client, it may also write to the shadow tables of virtual tables.
 */
export class RowImporter {
  readonly #connection: MergeConnection;
  #currentTarget: { readonly table: TableShape; readonly writer: TableWriter; readonly writes: WriteSet } | undefined;

  constructor(connection: MergeConnection) {
    this.#connection = connection;
  }

  /** Deletes the rows that creating a virtual table has put into its shadow table. */
  clearShadowTable(tableName: string): void {
    const { db } = this.#connection;
    this.#writeCaptured(tableName, () =>
      Number(db.prepare(`DELETE FROM main.${quoteIdentifier(tableName)}`).run().changes),
    );
  }

  insert(tableName: string, row: StoredRow): void {
    this.#writeCaptured(tableName, (writer) => Number(writer.apply(wholeRowChange(rowItems.insert, row))));
  }

  /** Switches CHECK constraints on or off, because imported rows may be older than a constraint. Call this outside a transaction. */
  setChecksEnforced(enforce: boolean): void {
    this.#connection.db.exec(`PRAGMA ignore_check_constraints = ${!enforce}`);
  }

  /** Makes virtual tables read their shadow tables again. Call this outside a transaction. */
  finish(): void {
    this.#currentTarget?.writer.close();
    this.#connection.db.exec('PRAGMA writable_schema = RESET');
  }

  /** @param statement returns the number of changed rows */
  #writeCaptured(tableName: string, statement: (writer: TableWriter) => number): void {
    const { db, catalogue, capture } = this.#connection;
    const table = catalogue.current.tables.get(tableName);
    assertInvariant(table !== undefined, `the imported table ${tableName} exists`);
    if (this.#currentTarget?.table !== table) {
      this.#currentTarget?.writer.close();
      this.#currentTarget = {
        table,
        writer: new TableWriter(db, table),
        // The write set names the tables whose changes must be captured. The list of tables that foreign keys also change is empty.
        writes: internalWriteSet(catalogue.current, table, []),
      };
    }
    const { writer, writes } = this.#currentTarget;
    capture.triggers.install(writes.tables);
    this.#connection.write(writes, () => ({ changes: statement(writer), lastInsertRowid: 0n }));
  }
}
