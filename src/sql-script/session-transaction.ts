import { asQuorateError, errorCodes, QuorateError } from '../errors/interface.ts';
import { alreadyOpenError, notOpenError } from './transaction-stack.ts';

/** A transaction on a server. Disposing of it rolls it back without waiting. */
export interface OpenTransaction<Statement, Result> extends Disposable {
  run(statement: Statement): Promise<Result> | Result;
  commit(): Promise<unknown>;
  rollback(): Promise<void>;
  /** Whether a script can go on before this statement is answered. Its failure then ends the transaction, so a prompt omits this method. */
  sendsAhead?(sql: string): boolean;
}

/**
 * The transaction between BEGIN and COMMIT. A lost transaction stays open in the session until COMMIT or ROLLBACK. Otherwise, its
 * remaining statements would each be committed separately.
 */
export class SessionTransaction<Statement, Result> {
  #open: OpenTransaction<Statement, Result> | undefined;
  #lost: QuorateError | undefined;

  get state(): 'none' | 'open' | 'lost' {
    if (this.#open === undefined) {
      return 'none';
    }
    return this.#lost === undefined ? 'open' : 'lost';
  }

  /** @throws QuorateError INVALID_ARGUMENT inside a transaction; what `begin` throws */
  async open(begin: () => Promise<OpenTransaction<Statement, Result>>): Promise<void> {
    if (this.#open !== undefined) {
      throw alreadyOpenError();
    }
    this.#open = await begin();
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

  /** See `OpenTransaction.sendsAhead`. */
  sendsAhead(sql: string): boolean {
    return this.#open?.sendsAhead?.(sql) ?? false;
  }

  /** Runs a statement. An abort interrupts it, and rolls back the whole transaction. */
  async run(statement: Statement, signal: AbortSignal): Promise<Result> {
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

  #require(what: string): OpenTransaction<Statement, Result> {
    if (this.#open === undefined) {
      throw notOpenError(what);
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
