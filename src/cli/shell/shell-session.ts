import { QuorateError } from '../../errors/interface.ts';
import type { NodeClient } from '../../grpc-client/interface.ts';
import type { BeginOptions, ScriptConnection } from '../../sql-script/interface.ts';
import {
  ConnectionSettings,
  classifyStatement,
  pragmaOf,
  readStatements,
  type SqlParameters,
  type SqlValue,
  type Statement,
} from '../../sqlite/interface.ts';
import type { Streams } from '../terminal/output.ts';
import { executeCancellably, requireNotCancelled, tooLateWarning } from './cancellable-sql.ts';
import type { SchemaNames } from './completion.ts';
import { type ResultMode, resultText } from './result-text.ts';
import { type ShellBeginOptions, ShellTransaction } from './shell-transaction.ts';

/** Maximum number of columns for completion. */
const maxNames = 20_000;

/** Selects the tables and views of users, without internal tables of SQLite and of virtual tables. */
export const userTables = `SELECT name FROM pragma_table_list
  WHERE schema = 'main' AND type <> 'shadow' AND name NOT GLOB 'sqlite_*'`;

/** A view whose table was dropped has an `ncol` of 0, and `pragma_table_info` would fail on it. */
const namesSql = `
  SELECT t.name, c.name FROM (${userTables} AND ncol > 0) t JOIN pragma_table_info(t.name) c
  ORDER BY t.name, c.cid LIMIT ${maxNames}`;

/** The result of a statement. */
export interface Rows {
  readonly columns: readonly string[];
  readonly rows: readonly (readonly SqlValue[])[];
  readonly changes: number | bigint;
}

const noRows: Rows = { columns: [], rows: [], changes: 0 };

interface ShellSessionOptions {
  readonly client: NodeClient;
  readonly streams: Streams;
  readonly database: string;
  readonly mode: ResultMode;
  /** Whether to print a result also for statements without rows. */
  readonly isInteractive: boolean;
  /** Called before each output. */
  readonly onPrint?: (() => void) | undefined;
}

/** The state of a shell: connection, database, transaction and output mode. */
export class ShellSession implements ScriptConnection<Rows>, Disposable {
  readonly client: NodeClient;
  readonly streams: Streams;
  readonly transaction = new ShellTransaction();
  readonly #isInteractive: boolean;
  readonly #onPrint: (() => void) | undefined;
  readonly #settings: ConnectionSettings;
  #database: string;
  #names: SchemaNames | undefined;
  mode: ResultMode;

  constructor({ client, streams, database, mode, isInteractive, onPrint }: ShellSessionOptions) {
    this.client = client;
    this.streams = streams;
    this.mode = mode;
    this.#database = database;
    this.#isInteractive = isInteractive;
    this.#onPrint = onPrint;
    this.#settings = new ConnectionSettings((message) => streams.err(`warning: ${message}\n`));
  }

  get database(): string {
    return this.#database;
  }

  /** Switches to another database of the node. @throws QuorateError DATABASE_NOT_FOUND; INVALID_ARGUMENT in a transaction */
  async use(database: string): Promise<void> {
    if (this.transaction.state !== 'none') {
      throw new QuorateError('INVALID_ARGUMENT', 'a transaction is open', {
        hint: 'End it with COMMIT; or ROLLBACK; before you switch to another database.',
      });
    }
    await this.client.status(database);
    this.#database = database;
    this.#names = undefined;
  }

  async begin(options: BeginOptions): Promise<void> {
    await this.#begin({ ...options, loads: !this.#isInteractive });
  }

  async commit(signal: AbortSignal): Promise<void> {
    await this.transaction.commit();
    if (signal.aborted) {
      this.streams.err(tooLateWarning);
    }
  }

  /** Prints the result of a statement. */
  async show({ columns, rows, changes }: Rows = noRows): Promise<void> {
    if (columns.length > 0) {
      this.print(resultText({ columns, rows }, this.mode, this.streams.terminal?.columns));
    } else {
      const count = Number(changes);
      this.inform(count === 0 ? 'ok\n' : `${count} ${count === 1 ? 'row' : 'rows'} changed\n`);
    }
    await this.streams.drained?.();
  }

  /** Runs a statement, in the transaction if one is open. A parameter that is a number is a REAL, and a bigint an INTEGER. */
  async query(sql: string, signal: AbortSignal, parameters?: SqlParameters): Promise<Rows> {
    const kind = classifyStatement(sql);
    if (kind === 'schema') {
      this.#names = undefined;
    }
    const pragma = pragmaOf(sql);
    this.#settings.warnIfIgnored(pragma);
    if (pragma?.name === 'auto_vacuum') {
      // A later VACUUM needs the mode, and the server may apply it at once.
      this.#settings.set(pragma, { inTransaction: false });
    }
    const setting = kind === 'pragma' ? readStatements(sql)[0]?.clientScopedPragma : undefined;
    const inTransaction = this.transaction.state !== 'none';
    if (setting !== undefined) {
      this.#settings.set(setting, { inTransaction });
      if (!inTransaction) {
        return this.#settings.resultOfPragma(setting);
      }
    }
    const statement = { sql, parameters, exactNumbers: true };
    if (inTransaction) {
      return await this.transaction.run(statement, signal);
    }
    const [result] = await this.runTogether([statement], signal);
    return result ?? noRows;
  }

  /** Runs statements as a transaction of their own. */
  async runTogether(statements: readonly Statement[], signal: AbortSignal): Promise<readonly Rows[]> {
    const { pragmas } = this.#settings;
    this.#settings.transactionEnded();
    if (statements.some(({ sql }) => classifyStatement(sql) === 'schema')) {
      this.#names = undefined;
    }
    const { results } = await executeCancellably(this.client, this.#database, statements, { signal, pragmas });
    if (signal.aborted) {
      this.streams.err(tooLateWarning);
    }
    return results;
  }

  /** Runs the queries of `work` in one transaction on the server, which is rolled back if they fail. */
  async transact<Result>(
    work: () => Promise<Result>,
    ending: 'commit' | 'rollback',
    signal: AbortSignal,
  ): Promise<Result> {
    await this.#begin({ deferred: true, loads: false, signal });
    try {
      const result = await work();
      requireNotCancelled(signal);
      await this.transaction[ending]();
      return result;
    } catch (error) {
      // The server also rolls back what is left open.
      await this.transaction.rollback().catch(() => {});
      throw error;
    }
  }

  /** Rolls back an open transaction. @returns whether there was one */
  end(): boolean {
    const isOpen = this.transaction.state !== 'none';
    this.transaction.abandon();
    return isOpen;
  }

  [Symbol.dispose](): void {
    this.end();
  }

  /** Names for completion, cached until this shell changes the schema. */
  async names(): Promise<SchemaNames> {
    this.#names ??= await this.#readNames();
    return this.#names;
  }

  print(text: string): void {
    this.#onPrint?.();
    this.streams.out(text);
  }

  /** Prints a message that is no result: in a script, beside its output. Programs that read JSON get none. */
  notify(text: string): void {
    if (this.#isInteractive) {
      this.print(text);
    } else if (this.mode !== 'json') {
      this.#onPrint?.();
      this.streams.err(text);
    }
  }

  /** Prints a message in an interactive shell only. */
  inform(text: string): void {
    if (this.#isInteractive) {
      this.print(text);
    }
  }

  async #begin(options: Omit<ShellBeginOptions, 'settings'>): Promise<void> {
    await this.transaction.begin(this.client, this.#database, { settings: this.#settings, ...options });
    this.#settings.transactionEnded();
  }

  async #readNames(): Promise<SchemaNames> {
    const { results } = await this.client.execute(this.#database, [{ sql: namesSql }]);
    const names = new Map<string, string[]>();
    for (const [table, column] of results[0]?.rows ?? []) {
      const columns = names.get(String(table)) ?? [];
      columns.push(String(column));
      names.set(String(table), columns);
    }
    return names;
  }
}
