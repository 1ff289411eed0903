/**
 * A read-only connection for clients' queries. It hides Quorate's internal tables, and shows a replica's *suspended* triggers as if they
 * were in the schema: a replica keeps them in an internal table, so that they do not fire.
 */

import { type DatabaseSync, type StatementSync, constants as sqlite } from 'node:sqlite';
import { type Row, type RowOptions, rowObject, rowsOf } from '../../api/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import type { Position, TermStart } from '../../position/interface.ts';
import {
  classifyStatement,
  firstKeyword,
  foldCase,
  isPragmaValueOn,
  type PragmaCall,
  pragmaOf,
  singleStatement,
} from '../../sql-text/interface.ts';
import { PreparedStatement } from '../driver/prepared-statement.ts';
import { calledFunctions, createsViewOrTrigger, type ProgramFunction } from '../driver/program-functions.ts';
import { hasProgressHandler, installTimeLimiter, type TimeLimiter } from '../driver/progress-handler.ts';
import { mapSqliteError, withErrorsOf } from '../driver/sqlite-errors.ts';
import {
  closeStatement,
  collectRows,
  iterateStatement,
  type ResultLimits,
  StatementCache,
} from '../driver/sqlite-statement.ts';
import type {
  AppliedPosition,
  ConnectionCounters,
  Dialect,
  SqlParameters,
  SqlValue,
  Statement,
  StatementDescription,
  StatementKind,
  StatementResult,
  TransactionPragmas,
} from '../driver/types.ts';
import { bindParameters } from '../driver/value-binding.ts';
import { prepareWithoutNulTruncation } from '../driver/whole-text.ts';
import { autoVacuumChange, autoVacuumModeOf } from '../files/auto-vacuum.ts';
import {
  clearAuthorizerAndClose,
  type FallbackAccess,
  initializeOrClose,
  openDatabaseFile,
  openReadable,
  valueSizeLimitOption,
} from '../files/database-file.ts';
import { defaultBusyTimeoutMs, defaultMaxCachedStatements } from '../files/primary-options.ts';
import { withLimitAsSubquery } from '../sql/limited-write.ts';
import {
  answerSql,
  type ConnectionSettings,
  isClientScopedPragma,
  isFileMaintenance,
  noOpSql,
  pragmaRefusal,
  pragmaToRun,
  readPragmaRefusal,
  returnsValue,
} from '../sql/pragmas.ts';
import { isSchemaTable, withInternalTablesHidden } from '../sql/rewritten-statement.ts';
import { readSingleStatement } from '../sql/statement-text.ts';
import { counterFunctions, unknownCounters } from '../statements/connection-counters.ts';
import { calledBySuspendedTriggers, namesIn, needsSuspendedTrigger } from '../statements/forwarded-triggers.ts';
import { type FunctionReports, functionsOfStatement } from '../statements/reported-functions.ts';
import { readRefusal, reservedNameRefusal, revealsPath } from '../statements/statement-authorizer.ts';
import { StateTable, suspendedTriggersTable } from '../tables/internal-schema.ts';
import { withVectorSyntax } from '../vectors/vector-syntax.ts';
import { type QueryCost, queryCost } from './query-cost.ts';

/** Type of integers, and limits on the result of one query. */
export interface QueryOptions extends ResultLimits {
  /** Return integers as bigint; otherwise as number, with INTEGER_OUT_OF_RANGE beyond 2^53. Default false. */
  readonly bigint?: boolean | undefined;
}

export interface ReadOptions extends Dialect {
  /** Maximum number of cached prepared statements. Default 500. */
  readonly maxCachedStatements?: number | undefined;
  /** Time limit for waiting for a lock, in milliseconds. Default 5000. */
  readonly busyTimeoutMs?: number | undefined;
  /** Maximum size of one text, blob or row, in bytes. Default: SQLite's limit, 1 GB. */
  readonly maxValueBytes?: number | undefined;
  /** Pragmas that the client of this connection has set for its writes. Absent if several clients share it. */
  readonly settings?: ConnectionSettings | undefined;
  /** Whether the connection should get `withTimeLimit`. Default false. */
  readonly wantsTimeLimits?: boolean | undefined;
}

/** The functions that a statement calls and the tables that it changes. */
interface StatementUsage {
  readonly calledFunctionNames: ReadonlySet<string>;
  readonly writtenTables: ReadonlySet<string>;
}

/** Collects what the authorizer reports for a `StatementUsage`. */
class UsageRecording implements FunctionReports {
  readonly reportedFunctions: string[] = [];
  readonly contexts = new Set<string>();
  readonly writtenTables = new Set<string>();
}

/** Errors that SQLite can report while it compiles the foreign keys of a write, or the triggers that their actions fire. */
const foreignKeyErrors = /^(foreign key mismatch|no such (table: main\.|column|function))/;

/** Reads a database on its own read-only connection; each query sees one consistent snapshot. */
export class ReadConnection implements Disposable {
  /** Undefined unless it was asked for, and the optional extension is available. */
  readonly withTimeLimit: TimeLimiter | undefined;
  readonly #db: DatabaseSync;
  readonly #statements: StatementCache<PreparedStatement>;
  readonly #begin: StatementSync;
  readonly #rollback: StatementSync;
  /** Quorate's internal table with the position in the log that the content corresponds to. */
  readonly #stateTable: StateTable;
  readonly #settings: ConnectionSettings | undefined;
  /** Present if the file was opened in a special mode, because SQLite cannot write next to it. */
  readonly #fallbackAccess: FallbackAccess | undefined;
  #readSchemaVersion: StatementSync | undefined;
  #refusal: QuorateError | undefined;
  #isPreparing = false;
  #trustsSchema = true;
  /** What `changes()`, `total_changes()` and `last_insert_rowid()` return for the client of the running query. */
  readonly #counters = { current: unknownCounters };
  /** Filled by the authorizer while `#usageOf` prepares a statement. */
  #usage: UsageRecording | undefined;
  readonly #functions: ProgramFunction[] = [];
  /** Prepares writes whose foreign keys are broken. `#db` cannot: SQLite ignores `PRAGMA foreign_keys` while a snapshot is pinned. */
  #withoutForeignKeys: DatabaseSync | undefined;
  readonly #options: ReadOptions;

  private constructor(db: DatabaseSync, options: ReadOptions, fallbackAccess: FallbackAccess | undefined) {
    this.#db = db;
    this.#options = options;
    this.withTimeLimit = loadsExtension(options) ? installTimeLimiter(db) : undefined;
    this.#fallbackAccess = fallbackAccess;
    this.#statements = new StatementCache(options.maxCachedStatements ?? defaultMaxCachedStatements);
    this.#stateTable = new StateTable(db);
    this.#begin = db.prepare('BEGIN');
    this.#rollback = db.prepare('ROLLBACK');
    this.#settings = options.settings;
    this.define(createCounterFunctions(this.#counters));
    this.#setAuthorizer(db);
  }

  #setAuthorizer(db: DatabaseSync): void {
    db.setAuthorizer((code, first, second, _schema, triggerOrView) =>
      this.#authorize(code, first, second, triggerOrView),
    );
  }

  /** Opens an existing database. @throws QuorateError IO_ERROR if it does not exist */
  static open(path: string, options: ReadOptions = {}): ReadConnection {
    const settings = { ...sqliteOptionsOf(options), allowExtension: loadsExtension(options) };
    const open = (location: string, fallbackAccess?: FallbackAccess) =>
      initializeOrClose(openDatabaseFile(location, settings), (db) => new ReadConnection(db, options, fallbackAccess));
    return withErrorsOf(path, () => openReadable(path, open));
  }

  /** Whether the disk is full or read-only, so that this connection must be closed after use. */
  get isSingleUse(): boolean {
    return this.#fallbackAccess !== undefined;
  }

  /**
   * Runs a query and returns rows as arrays.
   *
   * @throws QuorateError READ_ONLY_QUERY for statements that write; RESULT_TOO_LARGE; INTEGER_OUT_OF_RANGE; SQL_ERROR
   */
  query(statement: Statement, options: QueryOptions = {}): StatementResult {
    if (statement.distrustsSchema !== true) {
      return this.#query(statement, options);
    }
    this.trustSchema({ isTrusted: false });
    try {
      return this.#query(statement, options);
    } finally {
      this.trustSchema({ isTrusted: true });
    }
  }

  /** Sets `PRAGMA trusted_schema`, also for the statements that are already prepared. */
  trustSchema({ isTrusted }: { readonly isTrusted: boolean }): void {
    if (isTrusted !== this.#trustsSchema) {
      this.#db.exec(`PRAGMA trusted_schema = ${isTrusted}`);
      this.#trustsSchema = isTrusted;
    }
  }

  /** The client can also change its settings in a transaction on the writer. */
  #followSettings(): void {
    if (this.#settings !== undefined) {
      this.trustSchema({ isTrusted: this.#settings.trustsSchema });
    }
  }

  #query({ sql, parameters, exactNumbers, counters }: Statement, options: QueryOptions): StatementResult {
    this.#counters.current = counters ?? unknownCounters;
    return withErrorsOf(this.#db, () => {
      const prepared = this.#getOrPrepare(sql);
      prepared.readsBigInts = options.bigint === true;
      // With `exactNumbers`, every JavaScript number is bound as REAL. Otherwise whole numbers are bound as INTEGER.
      const bound = bindParameters(prepared.parameters, parameters, { exactNumbers });
      const rows = collectRows(prepared.statement, bound, options);
      this.#fallbackAccess?.requireFileUnchanged();
      const { columns, columnTypes } = prepared.description;
      return { columns, columnTypes, rows, changes: 0, lastInsertRowid: 0n };
    });
  }

  /** Closes the cached statement of a query, so that its next run prepares it again. */
  forget(sql: string): void {
    const prepared = this.#statements.checkOut(sql);
    if (prepared !== undefined) {
      closeStatement(prepared.statement);
    }
  }

  /**
   * Describes the result of any statement without running it, even if it would write.
   * @throws QuorateError READ_ONLY_QUERY for pragmas that change a setting, SQL_ERROR
   */
  describe(text: string): StatementDescription {
    return withErrorsOf(this.#db, () => {
      const sql = singleStatement(text);
      return this.#prepareUncached(sql, classifyStatement(sql)).description;
    });
  }

  /**
   * Prepares a statement that the caller keeps. One that writes fails when it runs, but its parameters and columns are known.
   * @throws QuorateError as `describe` does
   */
  prepare(text: string, pragmas?: TransactionPragmas): PreparedStatement {
    return withErrorsOf(this.#db, () => {
      const { sql, kind } = readSingleStatement(text);
      return this.#prepareUncached(sql, kind, pragmas);
    });
  }

  /** Whether an error of `prepare` only means that this is a replica, whose triggers are suspended. */
  isCausedBySuspendedTrigger(error: unknown): boolean {
    return error instanceof Error && withErrorsOf(this.#db, () => needsSuspendedTrigger(this.#db, error));
  }

  /** Makes functions of the program available to queries. */
  define(functions: Iterable<ProgramFunction>): void {
    for (const programFunction of functions) {
      programFunction.register(this.#db);
      this.#functions.push(programFunction);
      if (this.#withoutForeignKeys !== undefined) {
        programFunction.register(this.#withoutForeignKeys);
      }
    }
  }

  /**
   * The functions that a statement calls, also through views and triggers, in lower case. If it cannot be prepared here, because it needs a
   * table of an open transaction, these are the calls in its text.
   */
  functionsCalledBy(sql: string): ReadonlySet<string> {
    if (classifyStatement(sql) === 'schema') {
      // SQLite changes its schema table with statements of its own, which always call its own functions.
      return createsViewOrTrigger(sql) ? new Set() : calledFunctions(sql);
    }
    const { calledFunctionNames: called, writtenTables: written } = this.#usageOf(sql);
    return new Set([...called, ...withErrorsOf(this.#db, () => calledBySuspendedTriggers(this.#db, written))]);
  }

  #usageOf(sql: string): StatementUsage {
    const usage = new UsageRecording();
    this.#usage = usage;
    try {
      closeStatement(this.prepare(sql).statement);
      return { calledFunctionNames: functionsOfStatement(this.#db, sql, usage), writtenTables: usage.writtenTables };
    } catch {
      return {
        calledFunctionNames: calledFunctions(sql),
        writtenTables: new Set(classifyStatement(sql) === 'read' ? [] : namesIn(sql)),
      };
    } finally {
      this.#usage = undefined;
    }
  }

  /**
   * How long a statement can block this thread. That holds until `schemaVersion` changes.
   * @throws QuorateError as `query` does
   */
  costOf(text: string): QueryCost {
    return withErrorsOf(this.#db, () => {
      const sql = singleStatement(text);
      if (classifyStatement(sql) !== 'read') {
        return 'unbounded';
      }
      const rewritten = withInternalTablesHidden(withVectorSyntax(this.#db, sql), { suspendedTriggers: true });
      return queryCost(this.#db, rewritten);
    });
  }

  /** The position that this connection sees. Unlike `readPosition`, it omits the hash, which makes it faster. */
  visiblePosition(): Position {
    return withErrorsOf(this.#db, () => this.#stateTable.position());
  }

  /** A number that each change of the schema replaces. */
  schemaVersion(): number {
    return withErrorsOf(this.#db, () => {
      this.#readSchemaVersion ??= this.#db.prepare('PRAGMA main.schema_version');
      return this.#readSchemaVersion.get()?.schema_version as number;
    });
  }

  /** The fast path of the library: all rows in the requested format, without limits. */
  all(sql: string, parameters?: SqlParameters, options?: RowOptions): Row[] {
    try {
      const prepared = this.#getOrPrepare(sql);
      prepared.readsBigInts = options?.readBigInts === true;
      const bound = bindParameters(prepared.parameters, parameters);
      const rows = prepared.statement.all(...(bound as SqlValue[])) as unknown as SqlValue[][];
      this.#fallbackAccess?.requireFileUnchanged();
      return rowsOf({ columns: prepared.description.columns, rows }, options?.returnArrays);
    } catch (error) {
      throw mapSqliteError(error, this.#db);
    }
  }

  /** Like `all`, but only the first row, or undefined. */
  get(sql: string, parameters?: SqlParameters, options?: RowOptions): Row | undefined {
    try {
      const prepared = this.#getOrPrepare(sql);
      prepared.readsBigInts = options?.readBigInts === true;
      const bound = bindParameters(prepared.parameters, parameters);
      const values = prepared.statement.get(...(bound as SqlValue[])) as unknown as SqlValue[] | undefined;
      this.#fallbackAccess?.requireFileUnchanged();
      return values && toRequestedRowFormat(prepared, values, options);
    } catch (error) {
      throw mapSqliteError(error, this.#db);
    }
  }

  /**
   * Like `all`, but row by row; the snapshot stays open until the iteration ends. Meanwhile the statement is not in the cache, so
   * that nothing else uses it.
   */
  *each(sql: string, parameters?: SqlParameters, options?: RowOptions): Generator<Row> {
    let prepared: PreparedStatement | undefined;
    try {
      this.#followSettings();
      prepared = this.#statements.checkOut(sql) ?? this.#prepareRead(sql);
      prepared.readsBigInts = options?.readBigInts === true;
      const bound = bindParameters(prepared.parameters, parameters);
      for (const values of iterateStatement(prepared.statement, bound as SqlValue[])) {
        yield toRequestedRowFormat(prepared, values as readonly SqlValue[], options);
      }
    } catch (error) {
      throw mapSqliteError(error, this.#db);
    } finally {
      if (prepared !== undefined && pragmaOf(sql) === undefined) {
        this.#statements.set(sql, prepared);
      }
    }
  }

  /** Runs `read` in one snapshot. */
  snapshot<T>(read: () => T): T {
    withErrorsOf(this.#db, () => this.#begin.run());
    try {
      return read();
    } finally {
      this.unpin();
    }
  }

  /** Whether a snapshot is open. SQLite ends one by itself when a query runs out of memory or cannot write a temporary file. */
  get isPinned(): boolean {
    return this.#db.isTransaction;
  }

  /** Pins a snapshot for all further reads, until `unpin` or the end of the connection. */
  pin(): AppliedPosition {
    withErrorsOf(this.#db, () => this.#begin.run());
    return this.readPosition();
  }

  /** Releases the snapshot of `pin`. */
  unpin(): void {
    if (this.isPinned) {
      withErrorsOf(this.#db, () => this.#rollback.run());
    }
  }

  /** The position in the log that the content corresponds to. */
  readPosition(): AppliedPosition {
    return withErrorsOf(this.#db, () => this.#stateTable.read());
  }

  /** First transaction of each term, oldest first. */
  termStarts(): readonly TermStart[] {
    return withErrorsOf(this.#db, () => this.#stateTable.termStarts());
  }

  close(): void {
    if (this.#withoutForeignKeys !== undefined) {
      clearAuthorizerAndClose(this.#withoutForeignKeys);
    }
    clearAuthorizerAndClose(this.#db);
  }

  [Symbol.dispose](): void {
    this.close();
  }

  #getOrPrepare(sql: string): PreparedStatement {
    this.#followSettings();
    let prepared = this.#statements.get(sql);
    if (prepared === undefined) {
      prepared = this.#prepareRead(sql);
      // Some pragmas take effect when they are prepared, so they are not cached.
      if (pragmaOf(sql) === undefined) {
        this.#statements.set(sql, prepared);
      }
    }
    return prepared;
  }

  #prepareRead(text: string): PreparedStatement {
    const sql = singleStatement(text);
    const kind = classifyStatement(sql);
    if (kind !== 'read' && kind !== 'pragma') {
      throw readOnlyRefusal();
    }
    return this.#prepareUncached(sql, kind);
  }

  #prepareUncached(text: string, kind: StatementKind, pragmas?: TransactionPragmas): PreparedStatement {
    const sql =
      kind === 'pragma'
        ? this.#rewritePragma(text, pragmas)
        : withInternalTablesHidden(text, { suspendedTriggers: true });
    // node:sqlite lacks LIMIT on UPDATE and DELETE, so it becomes a subquery. The callback makes SQLite notice a newer schema.
    const supportedSql = withLimitAsSubquery(this.#db, withVectorSyntax(this.#db, sql), () => this.#stateTable.read());
    const statement = prepareWithoutNulTruncation(this.#db, supportedSql, (query) =>
      this.#prepareForClient(query, pragmas),
    );
    return new PreparedStatement(statement, sql);
  }

  /** Broken foreign keys are an error only if the client is known to enforce them. Otherwise the writer decides when the statement runs. */
  #prepareForClient(sql: string, pragmas: TransactionPragmas | undefined): StatementSync {
    // SQLite prepares statements with the last schema that it read, and detects a newer one only when a statement runs.
    this.#stateTable.position();
    try {
      return this.#prepareAuthorized(this.#db, sql);
    } catch (error) {
      const isEnforced = pragmas?.foreignKeys ?? this.#settings?.valueOf('foreign_keys') === 1n;
      const compilesWrite = classifyStatement(sql) !== 'read' || firstKeyword(sql) === 'EXPLAIN';
      const isRetried = !isEnforced && compilesWrite && foreignKeyErrors.test((error as Error).message);
      const other = isRetried ? this.#sameSchemaWithoutForeignKeys() : undefined;
      if (other === undefined) {
        throw error;
      }
      return this.#prepareAuthorized(other, sql);
    }
  }

  /** Undefined if the file allows no second connection, or its schema has changed since the pinned snapshot. */
  #sameSchemaWithoutForeignKeys(): DatabaseSync | undefined {
    if (this.isSingleUse) {
      return undefined;
    }
    const settings = { ...sqliteOptionsOf(this.#options), enableForeignKeyConstraints: false };
    this.#withoutForeignKeys ??= initializeOrClose(openDatabaseFile(this.#db.location() as string, settings), (db) => {
      for (const programFunction of this.#functions) {
        programFunction.register(db);
      }
      this.#setAuthorizer(db);
      return db;
    });
    // Reading a table also loads a newer schema.
    const query = this.#withoutForeignKeys.prepare('SELECT schema_version FROM pragma_schema_version, sqlite_schema');
    const version = query.get()?.schema_version;
    closeStatement(query);
    return version === this.schemaVersion() ? this.#withoutForeignKeys : undefined;
  }

  #prepareAuthorized(db: DatabaseSync, sql: string): StatementSync {
    this.#refusal = undefined;
    this.#isPreparing = true;
    try {
      return db.prepare(sql);
    } catch (error) {
      throw this.#refusal ?? error;
    } finally {
      this.#isPreparing = false;
    }
  }

  /** @param pragmas present if the client keeps its settings elsewhere */
  #rewritePragma(text: string, pragmas: TransactionPragmas | undefined): string {
    const pragma = pragmaOf(text);
    if (pragma === undefined) {
      return text;
    }
    const settings = this.#settings;
    settings?.set(pragma, { inTransaction: false });
    if (settings !== undefined && isClientScopedPragma(pragma) && returnsValue(pragma)) {
      settings.allowPages(Number(this.#db.prepare('PRAGMA page_count').get()?.['page_count']));
      return answerSql(pragma.name, settings.valueOf(pragma.name));
    }
    const keepsSettings = settings !== undefined || pragmas !== undefined;
    if (this.#needsWriter(pragma, { keepsSettings })) {
      throw readOnlyRefusal(`PRAGMA ${pragma.name} needs the writer`);
    }
    if (isFileMaintenance(pragma)) {
      return noOpSql;
    }
    // This replaces a pragma that would change the shared connection, or show internal tables, with a harmless statement.
    return pragmaToRun(text, { writes: false });
  }

  /** @throws QuorateError READ_ONLY_QUERY for a mode of auto-vacuum that only the writer can keep for the next VACUUM */
  #needsWriter(pragma: PragmaCall, { keepsSettings }: { readonly keepsSettings: boolean }): boolean {
    const { name, argument } = pragma;
    if (name === 'trusted_schema') {
      // Only the writer can apply it to the rest of a script.
      return !keepsSettings && argument !== null && !isPragmaValueOn(argument);
    }
    if (name !== 'auto_vacuum' || !isFileMaintenance(pragma)) {
      return isFileMaintenance(pragma);
    }
    // Programs set the mode on every connection, also on those that cannot write.
    const change = autoVacuumChange(this.#db, autoVacuumModeOf(argument ?? ''));
    if (change === 'next-vacuum' && !keepsSettings) {
      throw readOnlyRefusal('PRAGMA auto_vacuum needs the writer', { onlyPreparesVacuum: true });
    }
    return change === 'switch' || change === 'rebuild';
  }

  /**
   * SQLite's authorizer callback. It refuses internal names, and pragmas that would take effect while SQLite prepares them. Other writes
   * are detected by their first keyword.
   */
  #authorize(code: number, first: string | null, second: string | null, triggerOrView: string | null): number {
    // Clients must not learn the path of the database file from the pragma `database_list`. IGNORE makes SQLite leave it out.
    if (revealsPath(code, first, second, { isClientStatement: this.#isPreparing })) {
      return sqlite.SQLITE_IGNORE;
    }
    if (!this.#isPreparing || (first === suspendedTriggersTable && isSchemaTable(triggerOrView))) {
      return sqlite.SQLITE_OK;
    }
    if (triggerOrView !== null) {
      this.#usage?.contexts.add(triggerOrView);
    }
    if (code === sqlite.SQLITE_FUNCTION) {
      this.#usage?.reportedFunctions.push(foldCase(second as string));
    } else if (code === sqlite.SQLITE_INSERT || code === sqlite.SQLITE_UPDATE || code === sqlite.SQLITE_DELETE) {
      this.#usage?.writtenTables.add(first as string);
    }
    if (code !== sqlite.SQLITE_PRAGMA) {
      this.#refusal ??= readRefusal(code, first, second);
      return this.#refusal === undefined ? sqlite.SQLITE_OK : sqlite.SQLITE_DENY;
    }
    const call = { name: (first as string).toLowerCase(), argument: second };
    const refusal = readPragmaRefusal(call) ?? reservedNameRefusal(second ?? '');
    if (refusal === undefined) {
      return sqlite.SQLITE_OK;
    }
    this.#refusal = pragmaRefusal(call) ?? readOnlyRefusal(refusal.message);
    return sqlite.SQLITE_DENY;
  }
}

function loadsExtension({ wantsTimeLimits }: ReadOptions): boolean {
  return wantsTimeLimits === true && hasProgressHandler();
}

function sqliteOptionsOf(options: ReadOptions) {
  const { busyTimeoutMs: timeout = defaultBusyTimeoutMs, maxValueBytes, doubleQuotedStrings = true } = options;
  return {
    readOnly: true,
    defensive: true,
    timeout,
    enableDoubleQuotedStringLiterals: doubleQuotedStrings,
    ...valueSizeLimitOption(maxValueBytes),
  };
}

/** The functions must not refer to their connection, or the garbage collector could never free it. */
function createCounterFunctions(counters: { readonly current: ConnectionCounters }): ProgramFunction[] {
  return counterFunctions(() => counters.current);
}

function readOnlyRefusal(what = 'the statement writes', details?: QuorateError['details']): QuorateError {
  return new QuorateError('READ_ONLY_QUERY', `${what}, but only reads are allowed here`, {
    hint: 'Use run(), which can also return rows.',
    details,
  });
}

function toRequestedRowFormat(
  { description }: PreparedStatement,
  values: readonly SqlValue[],
  options: RowOptions | undefined,
): Row {
  return options?.returnArrays === true ? (values as unknown as Row) : rowObject(description.columns, values);
}
