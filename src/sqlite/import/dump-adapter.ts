import { DatabaseSync } from 'node:sqlite';
import { QuorateError } from '../../errors/interface.ts';
import { foldCase, identifierOf, keywordsOf, quoteIdentifier, tokenize } from '../../sql-text/interface.ts';
import { foreignKeyViolationError, mapSqliteError } from '../driver/sqlite-errors.ts';
import { hasTable } from '../tables/internal-schema.ts';
import { type DumpStatement, isSqliteTable, parseDumpStatement, virtualTableOfShadow } from './dump-statements.ts';

/** Virtual tables that only show the index of another one. */
const readOnlyModulePattern = /\bUSING\s+["'`[]?(?:fts5vocab|fts4aux)\b/i;

/** Only a table with AUTOINCREMENT creates sqlite_sequence, which then stays. */
const createSequenceTableSql =
  'CREATE TABLE _quorate_load (id INTEGER PRIMARY KEY AUTOINCREMENT); DROP TABLE _quorate_load';

const foreignKeysOffHint = 'To load the rows as they are, begin the script with: PRAGMA foreign_keys=OFF;';

/** A row without a parent, as `PRAGMA foreign_key_check` returns it. */
type Orphan = { readonly rowid: bigint | null; readonly parent: string };

/**
 * Adapts the statements of an SQL dump while they are loaded into a temporary file. SQLite itself often refuses the dumps of other programs:
 *
 * - They list tables by name, so rows come before their parents. Foreign keys are checked at the end.
 * - They have the rows of a virtual table twice: as a query shows them, and in its shadow tables. Only the second form keeps rowids and
 *   the index of a table without content, so it replaces the first.
 * - They create or fill SQLite's own tables before those exist.
 */
export class DumpAdapter {
  readonly #db: DatabaseSync;
  /** `suspended` means that enforcement is off. That is safe while rows are only added, because no foreign-key action can fire. */
  #foreignKeyEnforcement: 'unchanged' | 'suspended' | 'resumed' = 'unchanged';
  readonly #tablesWithInserts = new Set<string>();
  #hasTriggers = false;
  readonly #virtualTables = new Set<string>();
  /** The virtual table that the previous statement has inserted into sqlite_schema. Its rows are skipped if they follow directly. */
  #justDeclaredVirtualTable: string | undefined;
  /** Shadow tables whose rows are collected in a temporary table with the same name, which SQLite finds first. */
  readonly #stagedTables = new Set<string>();
  /** Virtual tables whose shadow tables have staged rows, which replace their content at the commit. */
  readonly #replacedTables = new Set<string>();
  /** Virtual tables of which rows were left out. */
  readonly #skippedTables = new Set<string>();

  constructor(db: DatabaseSync) {
    this.#db = db;
  }

  /** The virtual tables whose rows the dump has twice. */
  get duplicatedTables(): readonly string[] {
    return [...this.#skippedTables, ...this.#replacedTables];
  }

  begin(): void {
    if (this.#foreignKeyEnforcement === 'unchanged' && this.#isPragmaOn('foreign_keys')) {
      this.#foreignKeyEnforcement = 'suspended';
      this.#db.exec('PRAGMA foreign_keys = OFF');
    }
    this.#db.exec('BEGIN');
  }

  /**
   * Call this before each statement. Returns whether it must still be run.
   * @throws QuorateError UNSUPPORTED_STATEMENT if its effect on a virtual table would be lost
   */
  beforeStatement(sql: string): boolean {
    const statement = parseDumpStatement(sql);
    if (statement?.kind === 'insert' && statement.table === this.#justDeclaredVirtualTable) {
      this.#skippedTables.add(statement.table);
      return false;
    }
    this.#justDeclaredVirtualTable = undefined;
    if (statement === undefined || this.#mayChangeRows(statement)) {
      this.#refuseAfterShadowRows();
      this.#resumeForeignKeys();
    }
    if (statement === undefined) {
      return true;
    }
    // With ON CONFLICT REPLACE, a plain INSERT deletes rows, and their children must follow.
    if (statement.kind === 'create table' && keywordsOf(sql).has('REPLACE')) {
      this.#resumeForeignKeys();
    }
    return isSqliteTable(statement.table)
      ? this.#adaptSqliteTableStatement(statement, sql)
      : this.#adaptUserTableStatement(statement, sql);
  }

  /** Whether a statement can do more than add its own rows. */
  #mayChangeRows({ kind, table }: DumpStatement): boolean {
    if (kind === 'insert') {
      return this.#replacedTables.has(table) || (this.#hasTriggers && !isSqliteTable(table));
    }
    return kind === 'drop' && this.#tablesWithInserts.has(table);
  }

  #refuseAfterShadowRows(): void {
    const [table] = this.#replacedTables;
    if (table !== undefined) {
      const message = `this statement cannot follow the rows of the shadow tables of ${table} in one transaction`;
      throw new QuorateError('UNSUPPORTED_STATEMENT', message, {
        hint: 'Run it after the COMMIT of the dump, or import the SQLite file: quorate database import DATABASE FILE',
      });
    }
  }

  #resumeForeignKeys(): void {
    if (this.#foreignKeyEnforcement === 'suspended') {
      this.#foreignKeyEnforcement = 'resumed';
      // The pragma works only between transactions. Nobody else sees this file, and a savepoint cannot be open yet.
      const isDeferred = this.#isPragmaOn('defer_foreign_keys');
      this.#db.exec(`COMMIT; PRAGMA foreign_keys = ON; BEGIN; PRAGMA defer_foreign_keys = ${isDeferred}`);
    }
  }

  #isPragmaOn(pragma: string): boolean {
    const row = this.#db.prepare(`PRAGMA ${pragma}`, { returnArrays: false }).get();
    return Number(row?.[pragma]) === 1;
  }

  #adaptUserTableStatement({ kind, table }: DumpStatement, sql: string): boolean {
    switch (kind) {
      case 'insert':
        this.#tablesWithInserts.add(table);
        if (this.#stagedTables.has(table)) {
          this.#replacedTables.add(virtualTableOfShadow(table));
        }
        return !this.#virtualTables.has(table) || !this.#isReadOnly(table);
      case 'create virtual table':
        this.#virtualTables.add(table);
        return true;
      case 'create table':
        return !this.#stageShadowTable(table, sql);
      case 'drop':
        return !this.#isShadow(table);
      default:
        this.#hasTriggers ||= kind === 'create trigger';
        return true;
    }
  }

  #isReadOnly(table: string): boolean {
    const select = 'SELECT sql FROM main.sqlite_schema WHERE name = ? COLLATE NOCASE';
    return readOnlyModulePattern.test(String(this.#db.prepare(select, { returnArrays: false }).get(table)?.['sql']));
  }

  #isShadow(table: string): boolean {
    const select = "SELECT 1 FROM pragma_table_list(?) WHERE schema = 'main' AND type = 'shadow'";
    return this.#virtualTables.has(virtualTableOfShadow(table)) && this.#db.prepare(select).get(table) !== undefined;
  }

  /**
   * Returns false if the table is not a shadow table that its virtual table has created already. A table of the application that only has
   * the name of one must fail as in SQLite, because its rows would replace those of the virtual table.
   */
  #stageShadowTable(table: string, sql: string): boolean {
    if (!this.#isShadow(table) || columnsOf(this.#db, table) !== createdColumns(sql, table)) {
      return false;
    }
    const name = quoteIdentifier(table);
    this.#db.exec(`CREATE TEMP TABLE IF NOT EXISTS ${name} AS SELECT * FROM main.${name} WHERE 0`);
    this.#stagedTables.add(table);
    return true;
  }

  /** For a statement about one of SQLite's own tables. */
  #adaptSqliteTableStatement({ kind, table }: DumpStatement, sql: string): boolean {
    if (table === 'sqlite_master' || table === 'sqlite_schema') {
      // This connection does not see a virtual table that is added so. The rows of its shadow tables follow its own.
      this.#justDeclaredVirtualTable = kind === 'insert' ? declaredTableName(sql) : undefined;
      return true;
    }
    const isStatistics = /^sqlite_stat\d$/.test(table);
    if (table !== 'sqlite_sequence' && !isStatistics) {
      return true;
    }
    if (!hasTable(this.#db, isStatistics ? 'sqlite_stat1' : table)) {
      this.#db.exec(isStatistics ? 'ANALYZE sqlite_schema' : createSequenceTableSql);
    }
    // Other builds of SQLite have more kinds of statistics.
    return hasTable(this.#db, table) && (kind === 'insert' || kind === 'delete');
  }

  /** @throws QuorateError CONSTRAINT_VIOLATION for a row without a parent */
  commit(): void {
    if (this.#foreignKeyEnforcement !== 'unchanged') {
      this.#checkForeignKeys();
    }
    // Full-text tables write what they have in memory now, which must not end up in the rows of the dump.
    this.#db.exec('COMMIT');
    for (const table of this.#stagedTables) {
      if (this.#replacedTables.has(virtualTableOfShadow(table))) {
        const name = quoteIdentifier(table);
        this.#db.exec(`DELETE FROM main.${name}; INSERT INTO main.${name} SELECT * FROM temp.${name}`);
      }
    }
  }

  #checkForeignKeys(): void {
    const select =
      "SELECT name FROM main.sqlite_schema WHERE type = 'table' AND sql LIKE '%REFERENCES%' AND rootpage > 0";
    for (const { name } of this.#db.prepare(select, { returnArrays: false }).all()) {
      const orphan = this.#firstOrphan(String(name));
      if (orphan !== undefined) {
        const { code, message, details } = foreignKeyViolationError();
        const row = orphan.rowid === null ? 'a row' : `row ${orphan.rowid}`;
        throw new QuorateError(code, `${message}: ${row} of ${name} has no parent in ${orphan.parent}`, {
          hint: foreignKeysOffHint,
          details,
        });
      }
    }
  }

  #firstOrphan(table: string): Orphan | undefined {
    // SQLite accepts an invalid foreign key for as long as its table is not written to.
    if (this.#db.prepare(`SELECT 1 FROM main.${quoteIdentifier(table)}`).get() === undefined) {
      return undefined;
    }
    try {
      const check = this.#db.prepare("SELECT rowid, parent FROM pragma_foreign_key_check(?, 'main')", {
        returnArrays: false,
      });
      return check.get(table) as Orphan | undefined;
    } catch (cause) {
      const { code, message, hint = foreignKeysOffHint, details } = mapSqliteError(cause);
      throw new QuorateError(code, message, { cause, hint, details });
    }
  }
}

/**
 * Builds a full-text index again from its text if the two differ. A program that dumps its own open transaction writes the text, but
 * not the part of the index that is still in memory. Damage that remains is reported by the import.
 * @param db a connection that was opened after the shadow tables were filled
 */
export function rebuildFullTextIndexIfDamaged(db: DatabaseSync, table: string): void {
  const name = quoteIdentifier(table);
  try {
    if (db.prepare(`PRAGMA integrity_check(${name})`).get()?.['integrity_check'] !== 'ok') {
      db.exec(`INSERT INTO ${name} (${name}) VALUES ('rebuild')`);
    }
  } catch (error) {
    const { code } = mapSqliteError(error);
    if (code !== 'SQL_ERROR' && code !== 'DATABASE_CORRUPT') {
      throw error;
    }
  }
}

function columnsOf(db: DatabaseSync, table: string): unknown {
  const select = "SELECT lower(group_concat(name)) AS names FROM pragma_table_info(?, 'main')";
  return db.prepare(select, { returnArrays: false }).get(table)?.['names'];
}

/** The columns that a CREATE TABLE declares; undefined if it needs other tables. */
function createdColumns(sql: string, table: string): unknown {
  using scratch = new DatabaseSync(':memory:');
  try {
    // A query after AS could run without end, and no dump has one.
    if (!keywordsOf(sql).has('AS')) {
      scratch.prepare(sql).run();
    }
    return columnsOf(scratch, table);
  } catch {
    return undefined;
  }
}

/** The name in `INSERT INTO sqlite_schema(type,name,…) VALUES('table','NAME',…)`, in lower case. */
function declaredTableName(sql: string): string | undefined {
  const [type, name] = tokenize(sql).filter(({ kind }) => kind === 'string');
  return type?.text === "'table'" && name !== undefined ? foldCase(identifierOf(sql, name)) : undefined;
}
