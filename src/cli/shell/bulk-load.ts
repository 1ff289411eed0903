import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import { type NodeClient, type RemoteBeginOptions, RemoteTransaction } from '../../grpc-client/interface.ts';
import { SentStatements } from '../../sql-script/interface.ts';
import {
  classifyStatement,
  DumpDetector,
  DumpLoader,
  firstKeyword,
  isDatabaseEmptySql,
  needsLocalLoad,
  type Statement,
  type StatementResult,
  type TransactionPragmas,
} from '../../sqlite/interface.ts';

/** Statements and characters after which a transaction counts as a bulk load. */
const maxStatements = 1000;
const maxLength = 16 * 1024 * 1024;

/** Maximum length of a statement that is sent before those before it are answered. Longer ones gain little, and the server holds them. */
const maxAheadLength = 64 * 1024;

/** Statements around the content of a dump. */
const frame = /^(?:PRAGMA foreign_keys|BEGIN|COMMIT)\b/;

/**
 * The transaction of a script. It starts on the server like any other. If it is a dump or long, and the database is empty, it
 * continues in a local SQLite file, which COMMIT imports as one transaction. So time limits do not apply, and other clients can
 * write in the meantime. Most dumps have no mark, so a transaction also changes to the file when the server refuses a statement that is
 * typical of them.
 */
export class BulkLoad implements Disposable {
  readonly #client: NodeClient;
  readonly #database: string;
  readonly #pragmas: TransactionPragmas;
  readonly #transaction: RemoteTransaction;
  /** Statements to repeat in the file; undefined if the transaction stays on the server. */
  #ran: Statement[] | undefined = [];
  #ranLength = 0;
  #file: DumpLoader | undefined;
  readonly #dump = new DumpDetector();
  /** Settled when the server has answered all statements that were sent. */
  #answered: Promise<unknown> = Promise.resolve();
  /** The change to a file after the server has refused a statement. */
  #retry: Promise<void> | undefined;
  #isDisposed = false;

  private constructor(
    client: NodeClient,
    transaction: RemoteTransaction,
    database: string,
    pragmas: TransactionPragmas,
  ) {
    this.#client = client;
    this.#transaction = transaction;
    this.#database = database;
    this.#pragmas = pragmas;
  }

  /** @throws QuorateError as `RemoteTransaction.begin` does */
  static async begin(client: NodeClient, database: string, options: RemoteBeginOptions): Promise<BulkLoad> {
    const transaction = await RemoteTransaction.begin({ client }, database, options);
    return new BulkLoad(client, transaction, database, options);
  }

  /** Whether a script can go on before this statement is answered: it returns no rows, and the transaction stays on the server. */
  sendsAhead(sql: string): boolean {
    const kind = classifyStatement(sql);
    const returnsRows = kind !== 'schema' && (kind !== 'write' || /\breturning\b/i.test(sql));
    const hasMoved = this.#file !== undefined || this.#retry !== undefined;
    const moves = hasMoved || (this.#ran !== undefined && this.#isBulk(this.#ran, { sql }));
    return !returnsRows && !moves && sql.length <= maxAheadLength;
  }

  async run(statement: Statement): Promise<StatementResult> {
    if (this.#ran !== undefined && this.#isBulk(this.#ran, statement)) {
      await this.#move(this.#ran);
    }
    if (this.#file !== undefined) {
      return this.#file.run(statement);
    }
    const result = await this.#send(statement);
    if (result.columns.length > 0 && firstKeyword(statement.sql) !== 'PRAGMA') {
      // The result is already printed, and the statement might return another one when it is repeated.
      this.#ran = undefined;
    }
    return result;
  }

  /** Runs a statement on the server. If it or one before it makes the transaction change to a file, it is repeated there. */
  async #send(statement: Statement): Promise<StatementResult> {
    const canBeDump = this.#dump.observeStatement(statement.sql);
    const earlier = this.#ran?.length;
    this.#ran?.push(statement);
    this.#ranLength += lengthOf(statement);
    const answer = Promise.allSettled([this.#transaction.run(statement)]);
    this.#answered = answer;
    const [outcome] = await answer;
    if (outcome.status === 'rejected') {
      const ran = this.#ran?.slice(0, earlier);
      // With other errors, the statement would fail in a file, too.
      this.#ran = undefined;
      if (
        ran !== undefined &&
        canBeDump &&
        this.#dump.needsTemporaryFile(statement.sql, asQuorateError(outcome.reason))
      ) {
        this.#retry = this.#answered.then(() => this.#move(ran));
      }
    }
    // The statements that were sent ahead continue here in their order.
    await this.#retry;
    if (this.#file !== undefined) {
      return this.#file.run(statement);
    }
    if (outcome.status === 'rejected') {
      throw outcome.reason;
    }
    return outcome.value;
  }

  #isBulk(ran: readonly Statement[], { sql }: Statement): boolean {
    return ran.length >= maxStatements || this.#ranLength >= maxLength || needsLocalLoad(sql);
  }

  /** Continues in a file, unless the database has content. */
  async #move(ran: readonly Statement[]): Promise<void> {
    this.#ran = undefined;
    const { results } = await this.#client.execute(this.#database, [{ sql: isDatabaseEmptySql }]);
    if (!isEmptyDatabase(results[0])) {
      return;
    }
    await this.#transaction.rollback();
    if (this.#isDisposed) {
      throw new QuorateError('CANCELLED', 'the transaction was rolled back');
    }
    this.#file = DumpLoader.create(this.#pragmas);
    for (const statement of ran) {
      this.#file.run(statement);
    }
  }

  async commit(): Promise<void> {
    if (this.#file === undefined) {
      await this.#transaction.commit();
      return;
    }
    this.#file.commit();
    const target = { database: this.#database, role: '', replication: undefined };
    try {
      await this.#client.importDatabase(target, this.#file.content());
    } catch (thrown) {
      const error = asQuorateError(thrown);
      if (error.code === 'DATABASE_EXISTS') {
        throw this.#conflict(error);
      }
      if (error.code !== 'PERMISSION_DENIED' && error.code !== 'WRONG_ROLE') {
        throw error;
      }
      await this.#write(this.#file);
    }
  }

  /** For users who may write but not import, and for replicas that forward writes. The limits of transactions apply. */
  async #write(file: DumpLoader): Promise<void> {
    using transaction = await RemoteTransaction.begin({ client: this.#client }, this.#database, { foreignKeys: false });
    if (!isEmptyDatabase(await transaction.run({ sql: isDatabaseEmptySql }))) {
      throw this.#conflict();
    }
    const sent = new SentStatements();
    for (const sql of file.statements()) {
      if (!frame.test(sql)) {
        await sent.run(sql.length <= maxAheadLength, () => transaction.run({ sql }));
      }
    }
    await sent.settle();
    await transaction.commit();
  }

  #conflict(cause?: QuorateError): QuorateError {
    const message = `another client has written to the empty database ${this.#database} since this transaction began`;
    return new QuorateError('DATABASE_LOCKED', message, {
      cause,
      hint: 'This transaction had no effect. Check the database before you run it again.',
    });
  }

  async rollback(): Promise<void> {
    if (this.#file === undefined) {
      await this.#transaction.rollback();
    }
  }

  [Symbol.dispose](): void {
    this.#isDisposed = true;
    this.#transaction[Symbol.dispose]();
    this.#file?.[Symbol.dispose]();
  }
}

function lengthOf({ sql, parameters = [] }: Statement): number {
  let length = sql.length;
  for (const value of Object.values(parameters)) {
    length += typeof value === 'string' || value instanceof Uint8Array ? value.length : 8;
  }
  return length;
}

function isEmptyDatabase(result: Pick<StatementResult, 'rows'> | undefined): boolean {
  return Number(result?.rows[0]?.[0]) === 1;
}
