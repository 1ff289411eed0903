/**
 * Converts between SQLite files and SQL dumps: writes a file as statements, and runs the statements of a dump into a temporary file that
 * can then be imported.
 */

import type { DatabaseSync } from 'node:sqlite';
import { QuorateError } from '../../errors/interface.ts';
import { nodeFileSystem, type ScratchFolder } from '../../runtime/interface.ts';
import {
  firstKeyword,
  identifierOf,
  parsePragma,
  quoteIdentifier,
  quoteString,
  type Token,
  tokenize,
} from '../../sql-text/interface.ts';
import { mapSqliteError, withErrorsOf } from '../driver/sqlite-errors.ts';
import { descriptionOf } from '../driver/sqlite-statement.ts';
import { createScratchFolder } from '../driver/temporary-files.ts';
import type { SqlValue, Statement, StatementResult, TransactionPragmas } from '../driver/types.ts';
import { bindParameters, listParameters } from '../driver/value-binding.ts';
import type { StoredValue } from '../encoding/byte-reader.ts';
import { openDatabaseFile } from '../files/database-file.ts';
import { withLimitAsSubquery } from '../sql/limited-write.ts';
import { pragmaStatements } from '../sql/pragmas.ts';
import { withCopiedColumnsBackquoted } from '../sql/rewritten-statement.ts';
import { sqlLiteral } from '../tables/sql-literal.ts';
import type { TableShape } from '../tables/table-shape.ts';
import { withVectorSyntax } from '../vectors/vector-syntax.ts';
import { DumpAdapter, rebuildFullTextIndexIfDamaged } from './dump-adapter.ts';
import { ImportSource, virtualTableModule } from './import-source.ts';

/** Length in characters after which a new statement for rows starts. */
export const maxInsertLength = 16 * 1024;

/**
 * The statements, each with its semicolon, that rebuild the content of a SQLite file, in an empty Quorate database or in the
 * sqlite3 shell, whose own dumps start in the same way. Rows may come before their parents, or have none.
 *
 * Tables come first, so that all parents of foreign keys exist before the rows; indexes before rows, because a foreign key may
 * need a unique one; triggers last, because their effects are already in the rows.
 * @throws QuorateError UNSUPPORTED_STATEMENT for full-text tables that do not store their text; and the errors of
 * `ImportSource.open`
 */
export function* dumpStatements(filePath: string): Generator<string> {
  using source = ImportSource.open(filePath);
  yield 'PRAGMA foreign_keys=OFF;';
  yield 'BEGIN TRANSACTION;';
  // A full-text table can take its columns and its text from a view.
  yield* [
    ...source.ordinaryTables,
    ...source.schemaRows('view'),
    ...source.virtualTables,
    ...source.schemaRows('index'),
  ].map(definitionStatement);
  const ignoresChecks = source.ordinaryTables.some(({ sql }) => /\bCHECK\b/i.test(sql)) && violatesChecks(filePath);
  if (ignoresChecks) {
    yield 'PRAGMA ignore_check_constraints=ON;';
  }
  for (const table of source.ordinaryTables) {
    yield* insertStatements(table.name, tableRows(source, table));
  }
  if (ignoresChecks) {
    yield 'PRAGMA ignore_check_constraints=OFF;';
  }
  for (const table of source.virtualTables) {
    yield* virtualTableStatements(source, table);
  }
  yield* sequencesAndVersions(source);
  yield* source.schemaRows('trigger').map(definitionStatement);
  yield 'COMMIT;';
}

/** SQLite keeps a comment at the end of an index or a view, which must not swallow the semicolon. */
function definitionStatement({ sql }: { readonly sql: string | null }): string {
  const ending = [';', '\n;'].find((one) => tokenize(`${sql}${one}`).at(-1)?.text === ';');
  return `${sql}${ending ?? '*/;'}`;
}

/** Whether imported rows are older than a CHECK constraint. SQLite ignores these constraints on a read-only connection. */
function violatesChecks(filePath: string): boolean {
  return withErrorsOf([filePath], () => {
    using db = openDatabaseFile(filePath);
    const select = "SELECT 1 FROM pragma_quick_check WHERE quick_check GLOB 'CHECK constraint failed *'";
    try {
      return db.prepare(select).get() !== undefined;
    } catch (error) {
      // A constraint can fail for an older row, or call a function of a program.
      if (mapSqliteError(error).code === 'SQL_ERROR') {
        return true;
      }
      throw error;
    }
  });
}

/**
 * The statements that insert the rows of one table into a database that can already have some of them; those are kept.
 * @throws QuorateError SQL_ERROR if there is no such table; and the errors of `ImportSource.open`
 */
export function* tableInsertStatements(filePath: string, name: string): Generator<string> {
  using source = ImportSource.open(filePath);
  const table = source.ordinaryTables.find((one) => one.name === name);
  if (table === undefined) {
    throw new QuorateError('SQL_ERROR', `no such table: ${name}`, { hint: 'List the tables with .tables' });
  }
  yield* insertStatements(table.name, tableRows(source, table), '\nON CONFLICT DO NOTHING');
}

interface NamedRow {
  readonly columns: readonly string[];
  readonly values: readonly StoredValue[];
}

function* tableRows(source: ImportSource, table: TableShape): Generator<NamedRow> {
  const columns = [...table.keyColumns, ...table.valueColumns].map(({ name }) => name);
  for (const { key, values } of source.rows(table)) {
    yield { columns, values: [...key, ...values] };
  }
}

/** Multi-row INSERT statements of about `maxInsertLength` characters, with one line for each row. */
function* insertStatements(table: string, rows: Iterable<NamedRow>, suffix = ''): Generator<string> {
  let names: readonly string[] = [];
  function* lines(): Generator<string> {
    for (const { columns, values } of rows) {
      names = columns;
      yield valuesTupleSql(values);
    }
  }
  for (const batch of batchByLength(lines(), maxInsertLength)) {
    const head = `INSERT INTO ${quoteIdentifier(table)} (${names.map(quoteIdentifier).join(', ')}) VALUES`;
    yield `${head}\n${batch.join(',\n')}${suffix};`;
  }
}

/** One row for `VALUES`. */
export function valuesTupleSql(values: readonly StoredValue[]): string {
  return `(${values.map(oneLineLiteral).join(', ')})`;
}

/** Groups texts up to a length, with at least one in each group. */
export function* batchByLength(
  texts: Iterable<string>,
  maxLength: number,
  lengthOf = (text: string) => text.length,
): Generator<string[]> {
  let batch: string[] = [];
  let batchLength = 0;
  for (const text of texts) {
    const length = lengthOf(text);
    if (batch.length > 0 && batchLength + length > maxLength) {
      yield batch;
      [batch, batchLength] = [[], 0];
    }
    batch.push(text);
    batchLength += length;
  }
  if (batch.length > 0) {
    yield batch;
  }
}

/**
 * A literal without line ends, as in dumps of the sqlite3 shell. The shell drops a CR before an LF when it reads a script, and editors and
 * Windows programs convert the line ends of the files that they save.
 */
function oneLineLiteral(value: StoredValue): string {
  return withoutLineEnd(withoutLineEnd(sqlLiteral(value), '\r'), '\n');
}

function withoutLineEnd(literal: string, lineEnd: '\r' | '\n'): string {
  if (!literal.includes(lineEnd)) {
    return literal;
  }
  const name = lineEnd === '\r' ? '\\r' : '\\n';
  let placeholder = name;
  for (let i = 1; literal.includes(placeholder); i++) {
    placeholder = `${name}${i}`;
  }
  return `replace(${literal.replaceAll(lineEnd, placeholder)}, '${placeholder}', char(${lineEnd.charCodeAt(0)}))`;
}

/** Inserts rows through the virtual table itself, because its shadow tables are read-only. */
function* virtualTableStatements(source: ImportSource, table: TableShape): Generator<string> {
  const module = virtualTableModule(table);
  if (module === 'fts5vocab' || module === 'fts4aux') {
    return;
  }
  const isFullText = module.startsWith('fts');
  const content = isFullText ? externalContentTable(table) : undefined;
  if (content === '') {
    throw new QuorateError(
      'UNSUPPORTED_STATEMENT',
      `cannot dump full-text table ${table.name}: it does not store its text`,
      {
        hint: 'Copy the database as a file instead: quorate database export, then quorate database import.',
      },
    );
  }
  if (content !== undefined) {
    const name = quoteIdentifier(table.name);
    yield `INSERT INTO ${name} (${name}) VALUES (${quoteString('rebuild')});`;
    return;
  }
  yield* insertStatements(
    table.name,
    source.virtualTableRows(table, { withRowid: isFullText || module === 'geopoly' }),
  );
}

/** The table named by `content=`, empty for none; undefined when the full-text table stores its text itself. */
function externalContentTable({ sql }: TableShape): string | undefined {
  const tokens = tokenize(sql);
  const at = tokens.findIndex(({ text }, i) => text === 'CONTENT' && tokens[i + 1]?.text === '=');
  const value: Token | undefined = at < 0 ? undefined : tokens[at + 2];
  return value === undefined ? undefined : identifierOf(sql, value);
}

function* sequencesAndVersions(source: ImportSource): Generator<string> {
  const sequences = source.sequences();
  if (sequences !== undefined) {
    yield 'DELETE FROM sqlite_sequence;';
    yield* insertStatements(
      'sqlite_sequence',
      sequences.map((values) => ({ columns: ['name', 'seq'], values })),
    );
  }
  for (const pragma of ['user_version', 'application_id'] as const) {
    const value = source.pragma(pragma);
    if (value !== 0) {
      yield `PRAGMA ${pragma} = ${value};`;
    }
  }
}

const noResult: StatementResult = { columns: [], columnTypes: [], rows: [], changes: 0, lastInsertRowid: 0n };

/**
 * Builds the content for an empty database by running SQL in a temporary SQLite file. SQLite itself runs everything that dumps
 * contain: `PRAGMA writable_schema`, rows of shadow tables, functions of newer versions. `DumpAdapter` makes up for what it would refuse.
 */
export class DumpLoader implements Disposable {
  readonly #scratch: ScratchFolder;
  readonly #path: string;
  readonly #db: DatabaseSync;
  readonly #adapter: DumpAdapter;

  private constructor(scratch: ScratchFolder, pragmas: TransactionPragmas) {
    this.#scratch = scratch;
    this.#path = scratch.file('load.sqlite');
    this.#db = openDatabaseFile(this.#path, {
      defensive: false,
      enableForeignKeyConstraints: pragmas.foreignKeys !== false,
      readBigInts: true,
      returnArrays: true,
      // A foreign dump must not access other files.
      limits: { attach: 0 },
    });
    this.#adapter = new DumpAdapter(this.#db);
    this.#db.exec(`PRAGMA auto_vacuum = ${pragmas.autoVacuum ?? 0}`);
    // The file is not needed after a crash. The second pragma creates a valid SQLite file even if nothing is written.
    this.#db.exec('PRAGMA synchronous = OFF; PRAGMA user_version = 0');
    for (const { sql } of pragmaStatements(pragmas)) {
      this.#db.exec(sql);
    }
  }

  /** @throws QuorateError IO_ERROR, DISK_FULL */
  static create(pragmas: TransactionPragmas = {}): DumpLoader {
    const scratch = createScratchFolder();
    try {
      return withErrorsOf([], () => new DumpLoader(scratch, pragmas));
    } catch (error) {
      scratch[Symbol.dispose]();
      throw error;
    }
  }

  /** Runs one statement, except BEGIN, COMMIT and ROLLBACK. @throws QuorateError errors of SQLite */
  run({ sql, parameters }: Statement): StatementResult {
    return withErrorsOf(this.#db, () => {
      const isPragma = firstKeyword(sql) === 'PRAGMA';
      const pragma = isPragma ? parsePragma(sql) : undefined;
      // The script is in a transaction, where this pragma has no effect. Before the BEGIN of the file, it would have one.
      if (pragma?.name === 'foreign_keys' && pragma.argument !== null) {
        return noResult;
      }
      // Some dumps start with pragmas that SQLite refuses inside a transaction.
      if (!this.#db.isTransaction && !isPragma) {
        this.#adapter.begin();
      }
      if (!this.#adapter.beforeStatement(sql)) {
        return noResult;
      }
      // Backquotes keep SQLite from taking a missing column of INSERT … SELECT for a string.
      // LIMIT on UPDATE and DELETE, which node:sqlite lacks, becomes a subquery.
      const statement = this.#db.prepare(
        withLimitAsSubquery(this.#db, withCopiedColumnsBackquoted(this.#db, withVectorSyntax(this.#db, sql))),
      );
      const bound = bindParameters(listParameters(sql), parameters) as SqlValue[];
      const description = descriptionOf(statement);
      if (description.columns.length > 0) {
        const rows = statement.all(...bound) as unknown as SqlValue[][];
        return { ...description, rows, changes: 0, lastInsertRowid: 0n };
      }
      const { changes, lastInsertRowid } = statement.run(...bound);
      return { ...description, rows: [], changes: Number(changes), lastInsertRowid: BigInt(lastInsertRowid) };
    });
  }

  /** Commits the transaction; no more statements can run. @throws QuorateError CONSTRAINT_VIOLATION for a foreign key */
  commit(): void {
    withErrorsOf([this.#path], () => {
      if (this.#db.isTransaction) {
        this.#adapter.commit();
      }
      this.#db.close();
      // These are the virtual tables whose rows the dump has twice: as a query shows them, and in their shadow tables.
      for (const table of this.#adapter.duplicatedTables) {
        using db = openDatabaseFile(this.#path);
        rebuildFullTextIndexIfDamaged(db, table);
      }
    });
  }

  /** The committed content as the bytes of a file. @throws QuorateError as `streamFileForImport` does */
  content(): AsyncGenerator<Uint8Array> {
    return streamFileForImport(this.#path);
  }

  /** The committed content as SQL statements for an empty database. @throws QuorateError as `dumpStatements` does */
  statements(): Generator<string> {
    return dumpStatements(this.#path);
  }

  [Symbol.dispose](): void {
    if (this.#db.isOpen) {
      this.#db.close();
    }
    this.#scratch[Symbol.dispose]();
  }
}

/** Size of the chunks in which a file is sent. */
const chunkBytes = 256 * 1024;

/**
 * The bytes of a plain SQLite file with the content of another one, for sending it to a server. Its application may continue to
 * use it: the sent file is a consistent copy in the temporary folder.
 * @throws QuorateError the errors of `ImportSource.open` for the schema; IO_ERROR, DISK_FULL
 */
export async function* streamFileForImport(filePath: string): AsyncGenerator<Uint8Array> {
  using scratch = createScratchFolder();
  const copyPath = scratch.file('copy.sqlite');
  await copyConsistently(filePath, copyPath);
  const copy = nodeFileSystem.openSync(copyPath, 'read');
  try {
    const sizeBytes = copy.sizeSync();
    for (let position = 0; position < sizeBytes;) {
      const chunk = new Uint8Array(Math.min(chunkBytes, sizeBytes - position));
      position += await copy.read(chunk, position);
      yield chunk;
    }
  } finally {
    copy.closeSync();
  }
}

async function copyConsistently(filePath: string, copyPath: string): Promise<void> {
  // `content: false` checks only the schema, and skips the slow integrity check.
  using source = ImportSource.open(filePath, { content: false });
  await source.copyTo(copyPath);
}
