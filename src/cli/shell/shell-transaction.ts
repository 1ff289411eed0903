import { asQuorateError, errorCodes, QuorateError } from '../../errors/interface.ts';
import { type NodeClient, RemoteTransaction } from '../../grpc-client/interface.ts';
import {
  type ConnectionSettings,
  firstKeyword,
  readStatements,
  type Statement,
  type StatementResult,
  type TransactionCommand,
} from '../../sqlite/interface.ts';
import { BulkLoad } from './bulk-load.ts';

/** A command that begins or ends the transaction of a shell. */
export type ShellCommand = Exclude<TransactionCommand, { readonly name: string }>;

/** A transaction between BEGIN and COMMIT. */
interface OpenTransaction extends Disposable {
  run(statement: Statement): Promise<StatementResult> | StatementResult;
  commit(): Promise<unknown>;
  rollback(): Promise<void>;
}

const transactionWords = new Set(['BEGIN', 'COMMIT', 'END', 'ROLLBACK']);

/** Parses BEGIN, COMMIT, END and ROLLBACK. ROLLBACK TO is an ordinary statement. */
export function shellCommand(sql: string): ShellCommand | undefined {
  const command = transactionWords.has(firstKeyword(sql)) ? readStatements(sql)[0]?.command : undefined;
  return command === undefined || 'name' in command ? undefined : command;
}

export interface ShellBeginOptions {
  readonly settings: ConnectionSettings;
  readonly deferred: boolean;
  readonly loads: boolean;
  /** Ends the wait for the write lock. */
  readonly signal?: AbortSignal;
}

/**
 * The transaction between BEGIN and COMMIT. A lost transaction stays open in the shell until COMMIT or ROLLBACK. Otherwise, its
 * remaining statements would each be committed separately.
 */
export class ShellTransaction {
  #open: OpenTransaction | undefined;
  #lost: QuorateError | undefined;

  get state(): 'none' | 'open' | 'lost' {
    if (this.#open === undefined) {
      return 'none';
    }
    return this.#lost === undefined ? 'open' : 'lost';
  }

  /**
   * @param options.deferred whether to acquire the writer only at the first write
   * @param options.loads whether the statements come from a file or pipe, which may be a dump; see `BulkLoad`
   * @throws QuorateError INVALID_ARGUMENT inside a transaction; READ_ONLY_REPLICA, PERMISSION_DENIED …
   */
  async begin(client: NodeClient, database: string, options: ShellBeginOptions): Promise<void> {
    if (this.#open !== undefined) {
      throw new QuorateError('INVALID_ARGUMENT', 'a transaction is already open', {
        hint: 'End it with COMMIT; or ROLLBACK; first, or use SAVEPOINT.',
      });
    }
    const { settings, deferred, loads, signal } = options;
    const begin = { ...settings.pragmas, deferred, signal };
    this.#open = loads
      ? await BulkLoad.begin(client, database, begin)
      : await RemoteTransaction.begin({ client }, database, begin);
  }

  /** @throws QuorateError TRANSACTION_CLOSED if it was lost; COMMIT_IN_DOUBT … */
  async commit(): Promise<void> {
    using transaction = this.#require('COMMIT');
    if (this.#lost !== undefined) {
      const error = wasLost(this.#lost, 'Nothing was committed. Run the transaction again from BEGIN.');
      this.abandon();
      throw error;
    }
    this.#open = undefined;
    await transaction.commit();
  }

  async rollback(): Promise<void> {
    using transaction = this.#require('ROLLBACK');
    if (this.#lost !== undefined) {
      return this.abandon();
    }
    this.#open = undefined;
    await transaction.rollback();
  }

  /** See `BulkLoad`. At a prompt, each statement waits for the one before it, because that may fail without ending the transaction. */
  sendsAhead(sql: string): boolean {
    return this.#open instanceof BulkLoad && this.#open.sendsAhead(sql);
  }

  /** Runs a statement. An abort interrupts it, and rolls back the whole transaction. */
  async run(statement: Statement, signal: AbortSignal): Promise<StatementResult> {
    const transaction = this.#require('this statement');
    if (this.#lost !== undefined) {
      throw wasLost(this.#lost, 'Type ROLLBACK; to continue.');
    }
    try {
      if (signal.aborted) {
        throw cancelledError();
      }
      const result = transaction.run(statement);
      return result instanceof Promise ? await orCancelled(result, signal) : result;
    } catch (thrown) {
      const error = asQuorateError(thrown);
      if (signal.aborted) {
        transaction[Symbol.dispose]();
      }
      this.#lost = errorCodes[error.code].transaction === 'ends' ? error : undefined;
      throw error;
    }
  }

  /** Drops the transaction without waiting for the server, which rolls it back. */
  abandon(): void {
    this.#open?.[Symbol.dispose]();
    this.#open = undefined;
    this.#lost = undefined;
  }

  #require(what: string): OpenTransaction {
    if (this.#open === undefined) {
      throw new QuorateError('TRANSACTION_CLOSED', `no transaction is open for ${what}`, {
        hint: 'Start one with BEGIN;',
      });
    }
    return this.#open;
  }
}

function wasLost(cause: QuorateError, hint: string): QuorateError {
  return new QuorateError('TRANSACTION_CLOSED', `the transaction was rolled back: ${cause.message}`, { cause, hint });
}

function cancelledError(): QuorateError {
  return new QuorateError('CANCELLED', 'cancelled; the transaction was rolled back');
}

async function orCancelled<Result>(work: Promise<Result>, signal: AbortSignal): Promise<Result> {
  const { promise, reject } = Promise.withResolvers<never>();
  const cancel = () => reject(cancelledError());
  signal.addEventListener('abort', cancel, { once: true });
  try {
    return await Promise.race([work, promise]);
  } finally {
    signal.removeEventListener('abort', cancel);
  }
}
