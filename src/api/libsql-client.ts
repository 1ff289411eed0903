/** Public interface of `quorate/libsql`: a database with the interface of `@libsql/client`, for which Drizzle, Kysely and others have drivers. */
import { types } from 'node:util';
import { isQuorateError, QuorateError } from '../errors/interface.ts';
import { DeadlockGuard, type LockHolder } from './libsql-deadlocks.ts';
import type { BatchStatement, QuorateDatabase, StatementOutcome, Transaction } from './quorate-database.ts';
import { columnsOf } from './rows.ts';
import type { SqlParameters, SqlValue } from './sql-values.ts';

export type LibsqlValue = null | string | number | bigint | ArrayBuffer;

// biome-ignore lint/style/noRestrictedGlobals: programs pass their own times.
type Given = LibsqlValue | boolean | Uint8Array | Date;

export type LibsqlArguments = Given[] | Record<string, Given>;

export type LibsqlStatement = string | { sql: string; args?: LibsqlArguments };

/** `write` takes the write lock at once, `deferred` at the first write. */
export type LibsqlMode = 'write' | 'read' | 'deferred';

/** A row by position and by name. If two columns share a name, the first one has it. */
export interface LibsqlRow {
  length: number;
  [index: number]: LibsqlValue;
  [name: string]: LibsqlValue;
}

export interface LibsqlResult {
  columns: string[];
  /** Empty texts: the types of columns are unknown. */
  columnTypes: string[];
  rows: LibsqlRow[];
  rowsAffected: number;
  /** Undefined for a read. */
  lastInsertRowid: bigint | undefined;
  toJSON(): unknown;
}

export interface LibsqlTransaction {
  execute(statement: LibsqlStatement, args?: LibsqlArguments): Promise<LibsqlResult>;
  batch(statements: LibsqlStatement[]): Promise<LibsqlResult[]>;
  executeMultiple(script: string): Promise<void>;
  commit(): Promise<void>;
  rollback(): Promise<void>;
  close(): void;
  readonly closed: boolean;
}

export interface LibsqlClient {
  execute(statement: LibsqlStatement, args?: LibsqlArguments): Promise<LibsqlResult>;
  /** Runs statements as one transaction. */
  batch(statements: (LibsqlStatement | [string, LibsqlArguments?])[], mode?: LibsqlMode): Promise<LibsqlResult[]>;
  /** Runs statements as one transaction without foreign keys, so that tables can be rebuilt. */
  migrate(statements: LibsqlStatement[]): Promise<LibsqlResult[]>;
  transaction(mode?: LibsqlMode): Promise<LibsqlTransaction>;
  /** Runs a script as one transaction. */
  executeMultiple(script: string): Promise<void>;
  /** Does nothing: replicas follow their primary by themselves. */
  sync(): Promise<undefined>;
  reconnect(): void;
  /** Refuses further calls. The database stays open. */
  close(): void;
  closed: boolean;
  protocol: string;
}

export interface LibsqlOptions {
  /** Type of integers. Default `number`, for which those beyond 2^53 are refused. */
  readonly intMode?: 'number' | 'bigint' | 'string' | undefined;
}

type Runner = Pick<Transaction, 'all' | 'run'>;

const noForeignKeys = 'PRAGMA foreign_keys = OFF';
const foreignKeys = 'PRAGMA foreign_keys = ON';

/** Migrations have this pragma between their statements, where SQLite ignores it. */
const setsForeignKeys = /^\s*PRAGMA\s+foreign_keys\b/i;
const nothing: BatchStatement = { sql: 'SELECT 1 WHERE 0' };

/** What begins with these words usually reads. The database refuses the rest there, without running it. */
const reading = /^(?:\s|--[^\n]*(?:\n|$)|\/\*[\s\S]*?\*\/)*(?:select|values|explain|pragma|with)\b/i;

/** An error as `@libsql/client` throws it: `code` is the name of SQLite's result code, if there is one. */
export class LibsqlError extends Error {
  override readonly name = 'LibsqlError';
  readonly code: string;
  readonly rawCode: number | undefined;

  constructor(cause: QuorateError) {
    const { sqliteCode, sqliteErrorNumber } = cause.details ?? {};
    // As over Hrana, the message has the hint, because ORMs show nothing else.
    const hasHint = cause.hint !== undefined && sqliteErrorNumber === undefined;
    super(hasHint ? `${cause.message}. ${cause.hint}` : cause.message, { cause });
    this.code = typeof sqliteCode === 'string' && sqliteCode.startsWith('SQLITE_') ? sqliteCode : cause.code;
    this.rawCode = typeof sqliteErrorNumber === 'number' ? sqliteErrorNumber : undefined;
  }
}

/** Converts the errors of an action. */
async function converted<Result>(action: () => Promise<Result>): Promise<Result> {
  try {
    return await action();
  } catch (error) {
    throw isQuorateError(error) ? new LibsqlError(error) : error;
  }
}

function sqlValue(value: Given): SqlValue {
  if (typeof value === 'boolean') {
    return Number(value);
  }
  if (value instanceof ArrayBuffer) {
    return new Uint8Array(value);
  }
  return types.isDate(value) ? value.valueOf() : value;
}

function sqlValues(args: LibsqlArguments): SqlParameters {
  return Array.isArray(args)
    ? args.map(sqlValue)
    : Object.fromEntries(Object.entries(args).map(([name, value]) => [name, sqlValue(value)]));
}

function statementOf(given: LibsqlStatement | [string, LibsqlArguments?], args?: LibsqlArguments): BatchStatement {
  if (typeof given === 'string') {
    return { sql: given, args: sqlValues(args ?? []) };
  }
  const [sql, values = []] = Array.isArray(given) ? given : [given.sql, given.args];
  return { sql, args: sqlValues(values) };
}

/** Runs statements and converts their results. */
class Results {
  readonly #intMode: LibsqlOptions['intMode'];

  constructor(intMode: LibsqlOptions['intMode'] = 'number') {
    this.#intMode = intMode;
  }

  get options() {
    return { returnArrays: true, readBigInts: this.#intMode !== 'number' } as const;
  }

  async run(on: Runner, { sql, args }: BatchStatement): Promise<LibsqlResult> {
    if (reading.test(sql)) {
      try {
        return this.#ofRows(await on.all<SqlValue[]>(sql, args, this.options));
      } catch (error) {
        if (!isQuorateError(error) || error.code !== 'READ_ONLY_QUERY') {
          throw error;
        }
      }
    }
    return this.ofOutcome(await on.run<SqlValue[]>(sql, args, this.options));
  }

  ofOutcome({ rows, changes, lastInsertRowid }: StatementOutcome<SqlValue[]>): LibsqlResult {
    return { ...this.#ofRows(rows), rowsAffected: changes, lastInsertRowid: BigInt(lastInsertRowid) };
  }

  #ofRows(rows: readonly SqlValue[][]): LibsqlResult {
    const columns = [...columnsOf(rows)];
    const result = {
      columns,
      columnTypes: columns.map(() => ''),
      rows: rows.map((values) => this.#row(columns, values)),
      rowsAffected: 0,
      lastInsertRowid: undefined,
    };
    return Object.defineProperty(result as LibsqlResult, 'toJSON', { value: () => jsonOf(result) });
  }

  #row(columns: readonly string[], values: readonly SqlValue[]): LibsqlRow {
    const row = Object.defineProperty({}, 'length', { value: values.length }) as LibsqlRow;
    for (const [index, given] of values.entries()) {
      const value = this.#value(given);
      const name = columns[index] as string;
      Object.defineProperty(row, index, { value });
      if (!Object.hasOwn(row, name)) {
        Object.defineProperty(row, name, { value, enumerable: true, configurable: true, writable: true });
      }
    }
    return row;
  }

  #value(value: SqlValue): LibsqlValue {
    if (value instanceof Uint8Array) {
      return Uint8Array.from(value).buffer;
    }
    return typeof value === 'bigint' && this.#intMode === 'string' ? String(value) : value;
  }
}

/** What `JSON.stringify` writes: rows as arrays. */
function jsonOf(result: Omit<LibsqlResult, 'toJSON'>): unknown {
  const plain = (value: LibsqlValue) =>
    value instanceof ArrayBuffer
      ? Buffer.from(value).toString('base64')
      : typeof value === 'bigint'
        ? `${value}`
        : value;
  const rowid = result.lastInsertRowid === undefined ? null : String(result.lastInsertRowid);
  return { ...result, rows: result.rows.map((row) => Array.from(row, plain)), lastInsertRowid: rowid };
}

/** The end of a transaction that was rolled back on request. */
const rolledBack = new Error('the transaction was rolled back');

class OpenTransaction implements LibsqlTransaction {
  readonly #tx: Transaction;
  readonly #results: Results;
  readonly #end: PromiseWithResolvers<void>;
  readonly #finished: Promise<void>;
  closed = false;

  constructor(tx: Transaction, results: Results, end: PromiseWithResolvers<void>, finished: Promise<void>) {
    this.#tx = tx;
    this.#results = results;
    this.#end = end;
    this.#finished = finished;
  }

  static async begin(db: QuorateDatabase, results: Results, mode: LibsqlMode): Promise<OpenTransaction> {
    const begun = Promise.withResolvers<Transaction>();
    const end = Promise.withResolvers<void>();
    const action = async (tx: Transaction) => {
      begun.resolve(tx);
      await end.promise;
    };
    const finished = db.transaction(action, { deferred: mode !== 'write' });
    finished.catch(begun.reject);
    return new OpenTransaction(await begun.promise, results, end, finished);
  }

  get asLockHolder(): LockHolder {
    return { tx: this.#tx, ended: this.#end.promise };
  }

  execute(statement: LibsqlStatement, args?: LibsqlArguments): Promise<LibsqlResult> {
    return converted(() => this.#results.run(this.#tx, statementOf(statement, args)));
  }

  async batch(statements: LibsqlStatement[]): Promise<LibsqlResult[]> {
    const results: LibsqlResult[] = [];
    for (const statement of statements) {
      results.push(await this.execute(statement));
    }
    return results;
  }

  /** @throws QuorateError UNSUPPORTED_STATEMENT for several statements, which cannot be told apart here */
  async executeMultiple(script: string): Promise<void> {
    await this.execute(script);
  }

  async commit(): Promise<void> {
    this.closed = true;
    this.#end.resolve();
    await converted(() => this.#finished);
  }

  async rollback(): Promise<void> {
    const wasOpen = !this.closed;
    this.close();
    // Only the output gate fails a rollback. The error of an earlier commit has been reported already.
    await converted(() =>
      this.#finished.catch((error) => (wasOpen && error !== rolledBack ? Promise.reject(error) : undefined)),
    );
  }

  close(): void {
    this.closed = true;
    this.#end.reject(rolledBack);
  }
}

/**
 * Returns a client for ORMs: `drizzle(libsqlClient(db))`, or `new LibsqlDialect({ client: libsqlClient(db) })` of Kysely.
 * @param db of `quorate` or `quorate/client`
 */
export function libsqlClient(db: QuorateDatabase, { intMode }: LibsqlOptions = {}): LibsqlClient {
  const results = new Results(intMode);
  const guard = new DeadlockGuard(db);
  const inTurn = <Result>(write: () => Promise<Result>) => guard.turnToWrite()?.then(write) ?? write();
  const alone: Runner = {
    all: (sql, args, options) => db.all(sql, args, options),
    run: (sql, args, options) => inTurn(() => db.run(sql, args, options)),
  };
  const beginWriting = async () => {
    const beginning = inTurn(() => OpenTransaction.begin(db, results, 'write'));
    const onLocked = guard.enter();
    const transaction = await beginning;
    onLocked(transaction.asLockHolder);
    return transaction;
  };
  const runBatch = async (statements: readonly BatchStatement[]) => {
    const batch = await inTurn(() => db.batch(statements, results.options));
    return batch.results.map((outcome) => results.ofOutcome(outcome as unknown as StatementOutcome<SqlValue[]>));
  };
  const read = (statements: readonly BatchStatement[]) =>
    db.transaction((tx) => Promise.all(statements.map((statement) => results.run(tx, statement))), { deferred: true });
  const whileOpen = async <Result>(action: () => Promise<Result>): Promise<Result> => {
    if (client.closed) {
      throw new LibsqlError(new QuorateError('DATABASE_UNLOADED', 'the client is closed'));
    }
    return await converted(action);
  };
  const client: LibsqlClient = {
    protocol: 'file',
    closed: false,
    execute: (statement, args) => whileOpen(() => results.run(alone, statementOf(statement, args))),
    batch: (given, mode) => {
      const statements = given.map((statement) => statementOf(statement));
      return whileOpen(() => (mode === 'read' ? read(statements) : runBatch(statements)));
    },
    migrate: (given) =>
      whileOpen(async () => {
        const statements = given
          .map((statement) => statementOf(statement))
          .map((statement) => (setsForeignKeys.test(statement.sql) ? nothing : statement));
        return (await runBatch([{ sql: noForeignKeys }, ...statements, { sql: foreignKeys }])).slice(1, -1);
      }),
    transaction: (mode = 'write') =>
      whileOpen(() => (mode === 'write' ? beginWriting() : OpenTransaction.begin(db, results, mode))),
    executeMultiple: (script) => whileOpen(async () => void (await inTurn(() => db.exec(script)))),
    sync: async () => undefined,
    reconnect: () => {
      client.closed = false;
    },
    close: () => {
      client.closed = true;
    },
  };
  return client;
}
