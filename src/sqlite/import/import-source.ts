/** Opens a SQLite file of another application for an import or dump, without changing it, and checks that its content can be replicated. */

import type { DatabaseSync } from 'node:sqlite';
import { QuorateError } from '../../errors/interface.ts';
import { nodeFileSystem, realFilePath, type ScratchFolder } from '../../runtime/interface.ts';
import { identifierOf, quoteIdentifier, splitStatements, tokenize } from '../../sql-text/interface.ts';
import { requireCapturable } from '../capture/capture-triggers.ts';
import { mapSqliteError, resultCodeOf, withErrorsOf } from '../driver/sqlite-errors.ts';
import { createScratchFolder } from '../driver/temporary-files.ts';
import type { SqlValue } from '../driver/types.ts';
import type { StoredValue } from '../encoding/byte-reader.ts';
import { copyDatabase, findDamage, initializeOrClose, openDatabaseFile } from '../files/database-file.ts';
import { defaultBusyTimeoutMs } from '../files/primary-options.ts';
import { multiPrimaryTables } from '../merge/part.ts';
import { miscountedForeignKeysError } from '../schema/schema-rules.ts';
import { moduleRefusal } from '../statements/statement-authorizer.ts';
import { hasHiddenTables } from '../tables/hidden-tables.ts';
import { hasTable, requireUtf8, suspendedTriggersTable } from '../tables/internal-schema.ts';
import type { SchemaRow } from '../tables/schema-hash.ts';
import { statisticsSql } from '../tables/sqlite-tables.ts';
import { readCells, readRows, type StoredRow } from '../tables/stored-rows.ts';
import { TableCatalogue } from '../tables/table-catalogue.ts';
import type { TableShape } from '../tables/table-shape.ts';
import { convertLibsqlIndexes, hasLibsqlIndexes } from '../vectors/libsql-file.ts';

interface VirtualTableRow {
  readonly columns: readonly string[];
  readonly values: readonly StoredValue[];
}

/** A SQLite file to import, read in one snapshot. */
export class ImportSource implements Disposable {
  readonly #file: SourceFile;
  readonly #db: DatabaseSync;
  readonly #catalogue: TableCatalogue;
  /** The tables of multi-primary replication and publications, which are not imported. Exports of earlier versions contain them. */
  readonly #omittedTables: ReadonlySet<unknown>;
  /** Whether the integrity check has found rows that violate a constraint or a column type that was added after them. */
  #hasRowsPredatingSchema = false;

  private constructor(file: SourceFile) {
    this.#file = file;
    this.#db = file.db;
    this.#catalogue = new TableCatalogue(file.db);
    this.#omittedTables = new Set(multiPrimaryTables(file.db));
  }

  /**
   * Opens a file and checks whether it can be imported.
   * @param content false: check only the schema, which is fast
   * @throws QuorateError DATABASE_CORRUPT if SQLite finds damage; UNSUPPORTED_STATEMENT for UTF-16, tables that cannot be
   * replicated, or a file that belongs to a node; and the errors of `SourceFile.open`
   */
  static open(path: string, { content = true }: { readonly content?: boolean } = {}): ImportSource {
    const file = SourceFile.open(path);
    return withErrorsOf([path], () => {
      try {
        requireUtf8(file.db);
        const source = new ImportSource(file);
        source.#checkSchema();
        if (content) {
          source.#checkContent();
        }
        return source;
      } catch (error) {
        file[Symbol.dispose]();
        throw error;
      }
    });
  }

  /**
   * Whether the file can be copied as it is, because importing it row by row would give the same result: no table would be omitted, no
   * value would be converted to the type of its column, and none would be refused. The file must have been opened with the check of its
   * content.
   */
  canCopyVerbatim(maxValueBytes: number | undefined): boolean {
    const largeRowQuery = this.#db.prepare('SELECT 1 FROM dbstat WHERE mx_payload > ? LIMIT 1');
    const omitsNothing = this.#omittedTables.size === 0 && !this.#file.isConverted;
    return (
      omitsNothing &&
      !this.#hasRowsPredatingSchema &&
      (maxValueBytes === undefined || largeRowQuery.get(maxValueBytes) === undefined)
    );
  }

  /** Copies the content to a new file, which is complete without a `-wal`. */
  async copyTo(path: string): Promise<void> {
    try {
      await copyDatabase(this.#db, path);
      using copy = openDatabaseFile(path);
      copy.exec('PRAGMA journal_mode = DELETE');
    } catch (error) {
      throw mapSqliteError(error, [this.#db.location() as string, path]);
    }
  }

  /** Schema rows of a type, in the order of their creation. */
  schemaRows(type: 'index' | 'view' | 'trigger'): SchemaRow[] {
    const isKept = (row: SchemaRow) => row.sql !== null && !this.#omittedTables.has(row.tbl_name);
    return this.#catalogue.current.rows.all.filter((row) => row.type === type && isKept(row));
  }

  /** Tables that are not part of a virtual table. */
  get ordinaryTables(): TableShape[] {
    return this.#tablesOfKind('ordinary');
  }

  get virtualTables(): TableShape[] {
    return this.#tablesOfKind('virtual');
  }

  get shadowTables(): TableShape[] {
    return this.#tablesOfKind('shadow');
  }

  *rows(table: TableShape): Generator<StoredRow> {
    try {
      yield* readRows(this.#db, table);
    } catch (error) {
      throw mapSqliteError(error, this.#db);
    }
  }

  /** Rows of a virtual table as a query returns them, optionally with the rowid first. */
  *virtualTableRows(table: TableShape, { withRowid }: { readonly withRowid: boolean }): Generator<VirtualTableRow> {
    const found = this.#db.prepare("SELECT name FROM pragma_table_xinfo(?, 'main') WHERE hidden = 0").all(table.name);
    const columns = [...(withRowid ? ['rowid'] : []), ...found.map(({ name }) => name as string)];
    for (const values of readCells(this.#db, columns.map(quoteIdentifier), `main.${quoteIdentifier(table.name)}`)) {
      yield { columns, values };
    }
  }

  /**
   * The rows that must replace those of sqlite_sequence in a copy, where the inserts have left their own. Undefined if neither has any, or
   * if the copy lacks that table: the source can still have it after its last AUTOINCREMENT table was dropped.
   */
  sequences(): [SqlValue, SqlValue][] | undefined {
    const tables = hasTable(this.#db, 'sqlite_sequence') ? this.#autoincrementTables() : [];
    const select = 'SELECT name, seq FROM sqlite_sequence';
    const rows = tables.length > 0 ? this.#db.prepare(select, { readBigInts: true }).all() : [];
    const kept = rows.filter((row) => !this.#omittedTables.has(row.name));
    const hasRows = (table: string) => this.#db.prepare(`SELECT 1 FROM ${quoteIdentifier(table)}`).get() !== undefined;
    if (kept.length === 0 && !tables.some(hasRows)) {
      return undefined;
    }
    return kept.map((row) => [row.name as SqlValue, row.seq as SqlValue]);
  }

  #autoincrementTables(): string[] {
    const tables = this.#db.prepare("SELECT name, sql FROM sqlite_schema WHERE type = 'table'").all();
    return tables
      .filter(({ name }) => !this.#omittedTables.has(name))
      .filter(({ sql }) => tokenize(String(sql)).some(({ kind, text }) => kind === 'word' && text === 'AUTOINCREMENT'))
      .map(({ name }) => String(name));
  }

  /** Statistics of the query planner, as SQL statements. */
  statistics(): string[] {
    return hasTable(this.#db, 'sqlite_stat1') ? splitStatements(statisticsSql(this.#db)) : [];
  }

  pragma(name: 'user_version' | 'application_id' | 'auto_vacuum'): number {
    return this.#db.prepare(`PRAGMA ${name}`).get()?.[name] as number;
  }

  [Symbol.dispose](): void {
    this.#file[Symbol.dispose]();
  }

  #tablesOfKind(kind: TableShape['kind']): TableShape[] {
    const isWanted = (table: TableShape) => table.kind === kind && !this.#omittedTables.has(table.name);
    return [...this.#catalogue.current.tables.values()].filter(isWanted);
  }

  /** Checks early for errors that would otherwise occur after most of the file was copied. */
  #checkTables(): void {
    for (const table of this.virtualTables) {
      const refusal = moduleRefusal(virtualTableModule(table));
      if (refusal !== undefined) {
        throw refusal;
      }
    }
    for (const table of this.ordinaryTables) {
      // This refuses a table with more columns than replication supports.
      requireCapturable(table);
    }
    // SQLite miscounts the violations of deferred foreign keys in a table whose BEFORE trigger writes to the table itself.
    const [miscountedTable] = this.#catalogue.current.miscountedTables;
    if (miscountedTable !== undefined) {
      throw miscountedForeignKeysError(miscountedTable);
    }
  }

  #checkSchema(): void {
    // An application file is complete without its internal tables, unless a running replica keeps its triggers there.
    const isComplete =
      hasHiddenTables(this.#db) && this.#db.prepare(`SELECT 1 FROM ${suspendedTriggersTable}`).get() === undefined;
    if (this.#catalogue.current.rows.internalNames.length > 0 && !isComplete) {
      throw new QuorateError('UNSUPPORTED_STATEMENT', 'the file belongs to a Quorate node', {
        hint: 'Export the database from that node with quorate database export, then import the exported file.',
      });
    }
    this.#checkTables();
  }

  #checkContent(): void {
    const damage = findDamage(this.#db, 'integrity', () => {
      this.#hasRowsPredatingSchema = true;
    });
    if (damage !== undefined) {
      throw new QuorateError('DATABASE_CORRUPT', `the file is damaged: ${damage}`, {
        hint: 'Recover it with .recover in the sqlite3 shell, then import the recovered file.',
      });
    }
  }
}

/** The module of a virtual table. */
export function virtualTableModule({ sql }: TableShape): string {
  const tokens = tokenize(sql);
  const module = tokens[tokens.findIndex(({ text }) => text === 'USING') + 1];
  return module === undefined ? '' : identifierOf(sql, module).toLowerCase();
}

/** https://www.sqlite.org/rescode.html */
const resultCodes = { busy: 5, readOnly: 8, cannotOpen: 14, notADatabase: 26 } as const;

/**
 * A database file of another application, read in one snapshot. This includes committed transactions in its `-wal`, and excludes
 * an unfinished one whose undo pages are in its `-journal`.
 *
 * The file is opened read-only. If SQLite must recover it first (after a crash that left a journal, or if the `-wal` is in a
 * read-only folder), a copy is recovered instead. The vector indexes of libSQL are converted in a copy, too.
 */
class SourceFile implements Disposable {
  readonly db: DatabaseSync;
  /** Whether its schema differs from that of the original. */
  readonly isConverted: boolean;
  readonly #scratch: ScratchFolder | undefined;

  private constructor(db: DatabaseSync, copy?: { readonly scratch: ScratchFolder; readonly isConverted: boolean }) {
    this.db = db;
    this.isConverted = copy?.isConverted ?? false;
    this.#scratch = copy?.scratch;
  }

  /** @throws QuorateError DATABASE_CORRUPT, DATABASE_LOCKED, INVALID_ARGUMENT, IO_ERROR, DISK_FULL */
  static open(filePath: string): SourceFile {
    const realPath = realFilePath(filePath);
    if (nodeFileSystem.fileSizeSync(realPath) === 0) {
      throw new QuorateError('INVALID_ARGUMENT', 'the file is empty', { hint: 'Use the path of a SQLite file.' });
    }
    try {
      using closing = new DisposableStack();
      const db = closing.use(beginReading(realPath, { readOnly: true }));
      if (hasLibsqlIndexes(db)) {
        return SourceFile.#openRecovered(realPath);
      }
      closing.move();
      return new SourceFile(db);
    } catch (error) {
      const code = resultCodeOf(error);
      if (code === resultCodes.readOnly || code === resultCodes.cannotOpen) {
        return SourceFile.#openRecovered(realPath);
      }
      throw openError(error, realPath);
    }
  }

  static #openRecovered(realPath: string): SourceFile {
    const scratch = createScratchFolder();
    try {
      for (const suffix of ['', '-journal', '-wal']) {
        scratch.copy(`${realPath}${suffix}`, `recovered${suffix}`);
      }
      return initializeOrClose(beginReading(scratch.file('recovered'), { readOnly: false }), (db) => {
        const isConverted = hasLibsqlIndexes(db);
        if (isConverted) {
          convertLibsqlIndexes(db);
          // SQLite cannot copy a database through a connection that has uncommitted changes.
          db.exec('COMMIT; BEGIN');
        }
        return new SourceFile(db, { scratch, isConverted });
      });
    } catch (error) {
      scratch[Symbol.dispose]();
      throw openError(error, realPath);
    }
  }

  [Symbol.dispose](): void {
    this.db.close();
    this.#scratch?.[Symbol.dispose]();
  }
}

/** The first read pins the snapshot, and fails if the file is not a database. */
function beginReading(path: string, { readOnly }: { readonly readOnly: boolean }): DatabaseSync {
  return initializeOrClose(openDatabaseFile(path, { readOnly, timeout: defaultBusyTimeoutMs }), (db) => {
    db.exec('BEGIN; SELECT count(*) FROM sqlite_schema');
    return db;
  });
}

function openError(cause: unknown, path: string): QuorateError {
  switch (resultCodeOf(cause)) {
    case resultCodes.notADatabase:
      return new QuorateError('DATABASE_CORRUPT', 'the file is not a SQLite database, or it is encrypted', {
        cause,
        hint: 'To load an SQL dump: quorate query DATABASE - < FILE. Decrypt an encrypted database first.',
      });
    case resultCodes.busy:
      return new QuorateError('DATABASE_LOCKED', 'another program has locked the file', {
        cause,
        hint: 'Close that program, or retry when its transaction has ended.',
      });
    default:
      return mapSqliteError(cause, [path]);
  }
}
