import { AsyncLocalStorage } from 'node:async_hooks';
import { isQuorateError, QuorateError } from '../errors/interface.ts';
import type { QuorateDatabase, Transaction } from './quorate-database.ts';

/** A transaction that has the write lock. */
export interface LockHolder {
  readonly tx: Transaction;
  /** Settles when the program commits or rolls back. */
  readonly ended: Promise<void>;
}

interface Scope {
  /** Undefined before the transaction has begun, and after its end. */
  holder?: LockHolder | undefined;
  /** Shared by all writes that wait for the holder. */
  turn?: Promise<void>;
}

/**
 * Keeps a write through `db` inside `db.transaction(async (tx) => …)` of an ORM from committing alone. The write waits for the
 * transaction, which waits for the write until it times out.
 *
 * An ORM calls its function itself, so the asynchronous context of a transaction also includes what its caller has started beside it. Such a
 * write must succeed, and so must one that nobody awaits. A write therefore fails only when the transaction has in fact timed out.
 */
export class DeadlockGuard {
  readonly #db: QuorateDatabase;
  readonly #current = new AsyncLocalStorage<Scope>();

  constructor(db: QuorateDatabase) {
    this.#db = db;
  }

  /** Call this synchronously when a transaction is requested, and the returned function when it has the lock. */
  enter(): (holder: LockHolder) => void {
    const scope: Scope = {};
    this.#current.enterWith(scope);
    const leave = () => {
      scope.holder = undefined;
    };
    return (holder) => {
      scope.holder = holder;
      holder.ended.then(leave, leave);
    };
  }

  /**
   * Returns what a write must wait for; undefined outside a transaction.
   * @throws QuorateError TRANSACTION_TIMEOUT
   */
  turnToWrite(): Promise<void> | undefined {
    const scope = this.#current.getStore();
    if (scope?.holder === undefined) {
      return undefined;
    }
    scope.turn ??= Promise.race([scope.holder.ended.catch(() => {}), this.#outlast(scope.holder)]);
    return scope.turn;
  }

  /** An empty transaction begins when the holder has lost the lock, whose next statement then tells why. */
  async #outlast({ tx }: LockHolder): Promise<void> {
    const locked = await this.#db.transaction(async () => {}).catch((error: unknown) => error);
    const lost = locked ?? (await tx.get('SELECT 1').catch((error: unknown) => error));
    if (isQuorateError(lost) && lost.code === 'TRANSACTION_TIMEOUT') {
      const message =
        'this write was not run: it was made inside a transaction but not through it, and waited until that timed out';
      throw new QuorateError('TRANSACTION_TIMEOUT', message, {
        cause: lost,
        hint: 'Inside db.transaction(async (tx) => …), write with tx instead of db.',
      });
    }
    if (locked !== undefined) {
      throw locked;
    }
  }
}
