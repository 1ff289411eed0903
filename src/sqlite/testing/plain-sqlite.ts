import { readFileSync, writeFileSync } from 'node:fs';
import { DatabaseSync, type StatementSync } from 'node:sqlite';
import { quoteIdentifier } from '../../sql-text/interface.ts';
import { mapSqliteError } from '../driver/sqlite-errors.ts';
import type { SqlValue, Statement, TransactionPragmas } from '../driver/types.ts';
import { compactFile } from '../files/compaction.ts';
import { refreshParsedSchema } from '../tables/sqlite-tables.ts';

/** What a statement did, or the message of its error. */
export type Outcome = Success | string;

export interface Success {
  readonly changes: number;
  readonly rows: readonly (readonly SqlValue[])[];
  /** Undefined unless the statement is known to have set it. */
  readonly lastInsertRowid?: bigint | undefined;
}

export const noChanges: Success = { changes: 0, rows: [] };
export const foreignKeyErrorMessage = 'FOREIGN KEY constraint failed';

const largestInteger = 2n ** 63n - 1n;
const exactRows = { readBigInts: true, returnArrays: true };

/**
 * SQLite without Quorate, as the model for a primary. Each client transaction is a transaction of its own, so that SQLite itself checks
 * deferred foreign keys. To undo a commit batch, the file is replaced with a copy.
 */
export class PlainSqlite implements Disposable {
  readonly #file: string;
  #db: DatabaseSync;
  /** A session has at most a few hundred different statements. */
  readonly #prepared = new Map<string, StatementSync>();
  /** The file before the first commit of the open batch. */
  #beforeBatch: Uint8Array | undefined;
  #hasSeenLargestInteger = false;
  /** The pragmas and the successful statements of the latest client transaction. */
  #transaction: { pragmas: TransactionPragmas; statements: Statement[] } = { pragmas: {}, statements: [] };

  constructor(file: string) {
    this.#file = file;
    this.#db = open(file);
  }

  get inTransaction(): boolean {
    return this.#db.isTransaction;
  }

  begin(pragmas: TransactionPragmas): void {
    const { foreignKeys = true, legacyAlterTable = false, deferForeignKeys = false } = pragmas;
    this.#transaction = { pragmas, statements: [] };
    this.#beforeBatch ??= readFileSync(this.#file);
    this.#db.exec(`PRAGMA foreign_keys = ${foreignKeys}; PRAGMA legacy_alter_table = ${legacyAlterTable}; BEGIN`);
    if (deferForeignKeys) {
      this.#db.exec('PRAGMA defer_foreign_keys = ON');
    }
  }

  /**
   * Runs a statement. If it fails, it leaves no trace, as on a primary; SQLite alone would keep changes after OR FAIL.
   *
   * @param onPrimary what it did there. With ON DELETE SET NULL in a table that refers to itself, SQLite miscounts the missing parents of
   * rows that a REPLACE writes, unless the table has a trigger for updates. Its answer with such a trigger counts then.
   */
  run(statement: Statement, onPrimary: Outcome): Outcome {
    const outcome = this.#runAtomically(statement, onPrimary);
    if (typeof outcome !== 'string') {
      this.#transaction.statements.push(statement);
    }
    return outcome;
  }

  /** Brings back a transaction that an error has ended, as if only the failed statement had been undone. */
  repeatTransaction(): void {
    const { pragmas, statements } = this.#transaction;
    this.begin(pragmas);
    for (const statement of statements) {
      this.run(statement, noChanges);
    }
  }

  #runAtomically(statement: Statement, onPrimary: Outcome): Outcome {
    const db = this.#db;
    this.#hasSeenLargestInteger ||=
      statement.sql.includes(String(largestInteger)) ||
      Object.values(statement.parameters ?? []).includes(largestInteger);
    if (/^(SAVEPOINT|RELEASE|ROLLBACK)/.test(statement.sql)) {
      return outcomeOf(() => this.#execute(statement));
    }
    // After a rollback of schema changes, SQLite could otherwise prepare the statement with the outdated schema.
    refreshParsedSchema(db);
    db.exec('SAVEPOINT one');
    let outcome = outcomeOf(() => this.#execute(statement));
    if (db.isTransaction && (onPrimary === foreignKeyErrorMessage) !== (outcome === foreignKeyErrorMessage)) {
      db.exec('ROLLBACK TO one');
      outcome = this.#withUpdateTriggers(() => outcomeOf(() => this.#execute(statement)));
    }
    if (db.isTransaction) {
      db.exec(typeof outcome === 'string' ? 'ROLLBACK TO one; RELEASE one' : 'RELEASE one');
    }
    return outcome;
  }

  /** Ends the client transaction, which is rolled back if SQLite refuses to commit it. */
  commit(): Outcome {
    const outcome = outcomeOf(() => this.#execute({ sql: 'COMMIT' }));
    this.rollback();
    return outcome;
  }

  rollback(): void {
    if (this.#db.isTransaction) {
      this.#db.exec('ROLLBACK');
    }
  }

  keepBatch(): void {
    this.#beforeBatch = undefined;
  }

  /** Undoes all client transactions since `keepBatch`. */
  undoBatch(): void {
    this.rollback();
    if (this.#beforeBatch !== undefined && !readFileSync(this.#file).equals(this.#beforeBatch)) {
      this.#prepared.clear();
      this.#db.close();
      writeFileSync(this.#file, this.#beforeBatch);
      this.#db = open(this.#file);
    }
  }

  /** VACUUM removes sqlite_sequence if no table needs it. It does not run otherwise, so that the model shows which rowids must stay. */
  compact(): void {
    const sql = `SELECT 1 FROM sqlite_schema WHERE name = 'sqlite_sequence'
      AND NOT EXISTS (SELECT 1 FROM sqlite_schema WHERE type = 'table' AND sql LIKE '%AUTOINCREMENT%')`;
    if (this.#db.prepare(sql).get() !== undefined) {
      compactFile(this.#db);
    }
  }

  content(): Content {
    return contentOf(this.#db);
  }

  /** Whether a table refers to itself with ON DELETE or ON UPDATE SET NULL: SQLite may then forget to look for parents. */
  get hasSelfReferencingSetNull(): boolean {
    const sql = `SELECT 1 FROM sqlite_schema AS s, pragma_foreign_key_list(s.name) AS key
      WHERE s.type = 'table' AND key."table" = s.name COLLATE NOCASE AND 'SET NULL' IN (key.on_update, key.on_delete)`;
    return this.#db.prepare(sql).get() !== undefined;
  }

  /** Whether a row lacks its parent. SQLite accepts such a row when it miscounts, or when the statement gives another row its parent. */
  get hasOrphans(): boolean {
    const tables = this.#db.prepare("SELECT name FROM sqlite_schema WHERE type = 'table' AND rootpage > 0").all();
    return tables.some(({ name }) => {
      const outcome = outcomeOf(() =>
        this.#execute({ sql: `PRAGMA foreign_key_check(${quoteIdentifier(String(name))})` }),
      );
      return typeof outcome !== 'string' && outcome.rows.length > 0;
    });
  }

  /** Whether a table has the largest possible rowid, after which SQLite chooses random ones: https://sqlite.org/autoinc.html */
  get choosesRandomRowids(): boolean {
    if (!this.#hasSeenLargestInteger) {
      return false;
    }
    const tables = this.#prepare(
      "SELECT name FROM sqlite_schema WHERE type = 'table' AND rootpage > 0 AND sql NOT LIKE '%WITHOUT ROWID%'",
    );
    return (tables.all() as unknown as [string][])
      .map(([name]) => this.#prepare(`SELECT 1 FROM ${quoteIdentifier(name)} WHERE _rowid_ = ${largestInteger}`))
      .some((select) => select.get() !== undefined);
  }

  [Symbol.dispose](): void {
    this.#db.close();
  }

  #execute({ sql, parameters = [], exactNumbers = false }: Statement): Success {
    // With `exactNumbers`, every JavaScript number is bound as REAL, even a whole one.
    const bind = (value: SqlValue) => (isInteger(value) && !exactNumbers ? BigInt(value) : value);
    const values = Array.isArray(parameters)
      ? parameters.map(bind)
      : [Object.fromEntries(Object.entries(parameters).map(([name, value]) => [name, bind(value)]))];
    const [, rowidBefore, totalBefore] = this.#readCounters();
    const rows = this.#prepare(withoutTransferOptimization(sql)).all(
      ...(values as SqlValue[]),
    ) as unknown as SqlValue[][];
    const [changes, rowid, total] = this.#readCounters();
    const hasDeletedRows = /^DROP TABLE/i.test(sql) && total !== totalBefore;
    if (!hasDeletedRows && !/^(INSERT|REPLACE|UPDATE|DELETE|WITH)/i.test(sql)) {
      return { changes: 0, rows };
    }
    const hasInserted = /^(INSERT|REPLACE)/i.test(sql) && changes > 0 && rowid !== rowidBefore;
    return { changes: Number(changes), rows, lastInsertRowid: hasInserted ? rowid : undefined };
  }

  #prepare(sql: string): StatementSync {
    const statement = this.#prepared.get(sql) ?? this.#db.prepare(sql, exactRows);
    // Some pragmas take effect when they are prepared, and `IF EXISTS` is decided then.
    if (/^(INSERT|REPLACE|UPDATE|DELETE|WITH|SELECT)/i.test(sql)) {
      this.#prepared.set(sql, statement);
    }
    return statement;
  }

  #readCounters(): readonly [changes: bigint, rowid: bigint, total: bigint] {
    return this.#prepare('SELECT changes(), last_insert_rowid(), total_changes()').get() as never;
  }

  /** Runs an action while all tables have triggers without effect. */
  #withUpdateTriggers(action: () => Outcome): Outcome {
    const select = "SELECT name FROM pragma_table_list WHERE type = 'table' AND name NOT LIKE 'sqlite_%'";
    const tables = this.#db.prepare(select).all();
    for (const [i, { name }] of tables.entries()) {
      this.#db.exec(`CREATE TRIGGER idle${i} AFTER UPDATE ON ${quoteIdentifier(String(name))} BEGIN SELECT 1; END`);
    }
    const outcome = action();
    for (const i of tables.keys()) {
      this.#db.exec(`DROP TRIGGER IF EXISTS idle${i}`);
    }
    return outcome;
  }
}

function open(file: string): DatabaseSync {
  const db = new DatabaseSync(file, { enableDoubleQuotedStringLiterals: true, defensive: false });
  // Without a WAL or a journal on disk, the file alone is the committed content.
  db.exec('PRAGMA journal_mode = MEMORY; PRAGMA synchronous = OFF');
  return db;
}

/**
 * SQLite has a shortcut for copying a whole table into one without triggers, which a primary's tables never are. The copied rows may then
 * get other hidden rowids, about which SQLite promises nothing: https://sqlite.org/rowidtable.html
 */
function withoutTransferOptimization(sql: string): string {
  return /^INSERT .* SELECT \* FROM (\S+|\[.*\])$/.test(sql) ? `${sql} WHERE true` : sql;
}

function isInteger(value: SqlValue): value is number {
  return Number.isSafeInteger(value) && !Object.is(value, -0);
}

function outcomeOf(action: () => Success): Outcome {
  try {
    return action();
  } catch (error) {
    return mapSqliteError(error).message;
  }
}

/** The rows of each table by its name. Texts are in hexadecimal, so that every byte counts. */
export type Content = Record<string, unknown[]>;

/**
 * What an application has stored in a database. Virtual tables are read instead of their shadow tables: the segments of a full-text index
 * depend on when savepoints made it write, which differs between a primary and SQLite alone.
 */
export function contentOf(db: DatabaseSync): Content {
  const all = (sql: string) => db.prepare(sql, exactRows).all() as unknown as SqlValue[][];
  const isApplicationObject =
    "name NOT GLOB '*_quorate_*' AND name NOT GLOB 'sqlite_stat*' AND name != 'sqlite_schema'";
  const content: Content = {
    sqlite_schema: all(
      `SELECT type, name, tbl_name, sql FROM sqlite_schema WHERE ${isApplicationObject} ORDER BY type, name`,
    ),
    pragmas: all('SELECT * FROM pragma_user_version, pragma_application_id'),
  };
  // `pragma_table_list` would compile every view.
  const tables =
    all(`SELECT name, sql FROM sqlite_schema AS t WHERE type = 'table' AND ${isApplicationObject} AND NOT EXISTS
    (SELECT 1 FROM sqlite_schema WHERE sql LIKE 'CREATE VIRTUAL %' AND t.name GLOB name || '_*')`);
  for (const [name, sql] of tables) {
    const table = quoteIdentifier(String(name));
    const columns = db.prepare(`SELECT * FROM ${table}`).columns();
    const values = columns
      .map((column) => quoteIdentifier(column.name))
      .map((column) => `iif(typeof(${column}) = 'text', hex(${column}), ${column})`);
    const hasRowid = !/WITHOUT ROWID/.test(String(sql)) && name !== 'sqlite_sequence';
    const selected = hasRowid ? ['_rowid_', ...values] : values;
    const order = hasRowid ? '1' : values.map((_, i) => i + 1).join();
    content[String(name)] = all(`SELECT ${selected.join()} FROM ${table} ORDER BY ${order}`);
  }
  return content;
}
