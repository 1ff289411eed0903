/** Recognizes SQL dumps by their statements, because most programs that write them leave no mark. */
import { QuorateError } from '../../errors/interface.ts';
import { foldCase, identifierOf, keywordsOf, leadingTokens, parsePragma } from '../../sql-text/interface.ts';
import { libsqlIndexTable } from '../vectors/libsql-file.ts';

/** A statement of a kind that dumps consist of. */
export interface DumpStatement {
  readonly kind: 'create table' | 'create virtual table' | 'create trigger' | 'drop' | 'insert' | 'delete' | 'other';
  /** The name after its first keywords, in lower case; empty if that is no table. */
  readonly table: string;
}

/** The first words of each kind, up to the name of the table. */
const kindsByPrefix: readonly (readonly [RegExp, DumpStatement['kind']])[] = [
  [/^INSERT INTO /, 'insert'],
  [/^CREATE TABLE (?:IF NOT EXISTS )?/, 'create table'],
  [/^CREATE VIRTUAL TABLE (?:IF NOT EXISTS )?/, 'create virtual table'],
  [/^DROP TABLE IF EXISTS /, 'drop'],
  [/^DELETE FROM /, 'delete'],
];

const tablelessStatementPattern =
  /^(?:CREATE (?:UNIQUE )?INDEX|CREATE VIEW|DROP (?:INDEX|VIEW|TRIGGER) IF EXISTS|ANALYZE) /;

/** Enough for `CREATE VIRTUAL TABLE IF NOT EXISTS name`, and a token after it. */
const maxLeadingTokens = 8;

/** Undefined for a statement that dumps do not have, such as a query or an update. */
export function parseDumpStatement(sql: string): DumpStatement | undefined {
  const head = leadingTokens(sql, maxLeadingTokens);
  const words = `${head.map(({ kind, text }) => (kind === 'word' ? text : '?')).join(' ')} `;
  for (const [prefixPattern, kind] of kindsByPrefix) {
    const keywords = prefixPattern.exec(words)?.[0];
    const [name, next] = keywords === undefined ? [] : head.slice(keywords.split(' ').length - 1);
    // Dumps name no schema, and `main.t` would bypass the temporary tables of `DumpAdapter`.
    if (next?.text === '.') {
      return undefined;
    }
    if (name !== undefined) {
      const statement = { kind, table: foldCase(identifierOf(sql, name)) };
      return changesRows(statement, sql) ? undefined : statement;
    }
  }
  if (words.startsWith('CREATE TRIGGER ')) {
    return { kind: 'create trigger', table: '' };
  }
  const isSetting = words.startsWith('PRAGMA ') && typeof parsePragma(sql)?.argument === 'string';
  return isSetting || tablelessStatementPattern.test(words) ? { kind: 'other', table: '' } : undefined;
}

/** Whether a statement changes or deletes rows of the application, which dumps only add. */
function changesRows({ kind, table }: DumpStatement, sql: string): boolean {
  return kind === 'delete' ? !isSqliteTable(table) : kind === 'insert' && isUpsert(sql);
}

function isUpsert(sql: string): boolean {
  // The regular expression is a cheap filter that avoids tokenizing most statements.
  return /\bDO\s+UPDATE\b/i.test(sql) && keywordsOf(sql).has('UPDATE');
}

/** Whether a name in lower case is that of one of SQLite's own tables. */
export function isSqliteTable(table: string): boolean {
  return table.startsWith('sqlite_');
}

/** Whether a statement begins a part of a dump that only a local SQLite connection can run, or that only an import converts. */
export function needsLocalLoad(sql: string): boolean {
  return (
    /^\s*PRAGMA\s+(writable_schema\b|ignore_check_constraints=ON)/i.test(sql) ||
    (sql.includes(libsqlIndexTable) && parseDumpStatement(sql)?.table === libsqlIndexTable)
  );
}

/** Errors that a statement causes itself, unlike those of the server or the connection. */
const statementErrorCodes: ReadonlySet<string> = new Set([
  'SQL_ERROR',
  'UNSUPPORTED_STATEMENT',
  'CONSTRAINT_VIOLATION',
]);

const dumpHint =
  'If this is a dump, load it into an empty database: quorate query DATABASE - < FILE. If that fails, use the SQLite file instead of its dump: quorate database import DATABASE FILE';

/** Reads the statements of a script one by one, and decides whether the script looks like a dump. The caller omits BEGIN and COMMIT. */
export class DumpDetector {
  readonly #virtualTables = new Set<string>();
  #canBeDump = true;
  #hasTables = false;
  #hasInternalTables = false;

  /** Takes the next statement. Returns whether the script can be a dump up to here. */
  observeStatement(sql: string): boolean {
    const statement = this.#canBeDump ? parseDumpStatement(sql) : undefined;
    if (statement === undefined) {
      this.#canBeDump = false;
      return false;
    }
    const { kind, table } = statement;
    if (kind === 'create virtual table') {
      this.#virtualTables.add(table);
    }
    this.#hasTables ||= kind === 'create table' || kind === 'create virtual table';
    this.#hasInternalTables ||= this.#isInternal(table);
    return true;
  }

  /** Whether the script may load into a temporary SQLite file (`DumpLoader`), although a server has refused this statement of it. */
  needsTemporaryFile(sql: string, error: QuorateError): boolean {
    const statement = parseDumpStatement(sql);
    if (statement === undefined || !statementErrorCodes.has(error.code)) {
      return false;
    }
    const { kind, table } = statement;
    const isRefusedRow = kind === 'insert' && (lacksParent(error) || this.#virtualTables.has(table));
    return isRefusedRow || this.#isInternal(table);
  }

  /** Whether a table belongs to SQLite, or may be a shadow table. */
  #isInternal(table: string): boolean {
    return isSqliteTable(table) || this.#virtualTables.has(virtualTableOfShadow(table));
  }

  /** Adds what to use instead to the error of a script that looks like a dump, unless the error has a better hint. */
  withDumpHint(error: QuorateError): QuorateError {
    const { code, message, hint, details } = error;
    // A damaged full-text index shows only when the loaded file is checked.
    const lacksRemedy = code === 'DATABASE_CORRUPT' || (statementErrorCodes.has(code) && hint === undefined);
    const isAboutInternals = code === 'UNSUPPORTED_STATEMENT' && this.#hasInternalTables;
    if (!this.#canBeDump || !(this.#hasTables || this.#hasInternalTables) || !(lacksRemedy || isAboutInternals)) {
      return error;
    }
    return new QuorateError(code, message, {
      cause: error,
      hint: lacksRemedy ? dumpHint : `${hint} ${dumpHint}`,
      details,
    });
  }
}

/** The virtual table to which a shadow table with this name would belong: https://www.sqlite.org/vtab.html#xshadowname */
export function virtualTableOfShadow(table: string): string {
  return table.slice(0, Math.max(0, table.lastIndexOf('_')));
}

/** Whether a row was refused because its parent row, or the table of that, does not exist yet. */
function lacksParent({ message }: QuorateError): boolean {
  return /FOREIGN KEY constraint failed|foreign key mismatch|no such table: main\./.test(message);
}
