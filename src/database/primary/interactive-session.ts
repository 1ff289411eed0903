import type { DatabaseLimits } from '../../config/interface.ts';
import { asQuorateError, QuorateError, rethrowIfFatal } from '../../errors/interface.ts';
import { BoundedCache, type Clock, type Timer, type Timers } from '../../runtime/interface.ts';
import {
  type KeyedTransaction,
  leavesTransactionOpen,
  type PrimaryConnection,
  type Statement,
  type StatementDescription,
  type StatementResult,
  withOpenTransaction,
} from '../../sqlite/interface.ts';
import type { BeginOptions } from '../types.ts';
import { excusedMsOf, LoadingAllowance } from './long-work.ts';
import type { PendingTransaction } from './pending-transaction.ts';
import type { PrimaryPipeline } from './primary-pipeline.ts';
import { transactionTimeout } from './write-errors.ts';

interface InteractiveSessionOptions {
  readonly id: number;
  readonly connection: PrimaryConnection;
  readonly begin: BeginOptions | undefined;
  readonly pipeline: PrimaryPipeline;
  readonly timers: Timers;
  readonly clock: Clock;
  readonly limits: Pick<DatabaseLimits, 'transactionIdleTimeoutMs' | 'transactionTotalTimeoutMs'>;
  /** Called once, when the writer is free again. */
  readonly onEnd: (reason: QuorateError | undefined) => void;
}

/**
 * One BEGIN … COMMIT that a client sends in several requests. It has exclusive use of the primary's writer, so all other writes wait, and
 * it is rolled back when it exceeds its idle or total time limit.
 */
export class InteractiveSession {
  readonly id: number;
  readonly #options: InteractiveSessionOptions;
  #totalTimer: Timer | undefined;
  /** When the total time limit ends, by the monotonic clock. */
  #deadlineMs: number;
  readonly #allowance: LoadingAllowance;
  /** Duration of all statements so far, in milliseconds. */
  #workMs = 0;
  #idleTimer: Timer | undefined;
  /** When the last statement ended. The idle timer checks this when it fires, which is cheaper than a new timer for each statement. */
  #lastUsedAtMs: number;
  #hasEnded = false;

  constructor(options: InteractiveSessionOptions) {
    this.id = options.id;
    this.#options = options;
    options.connection.begin(options.begin);
    // No other client shares this SQLite transaction, so a failure may undo all of it, and no savepoint is needed.
    options.connection.beginClient({ pragmas: options.begin, mayUndoBatch: true });
    const { transactionTotalTimeoutMs: totalMs, transactionIdleTimeoutMs: idleMs } = options.limits;
    options.pipeline.running.resetProgress();
    this.#lastUsedAtMs = options.clock.monotonicMs();
    this.#deadlineMs = this.#lastUsedAtMs + totalMs;
    this.#allowance = new LoadingAllowance(totalMs);
    this.#armTotalTimer(totalMs);
    this.#armIdleTimer(idleMs, idleMs);
  }

  /** See `BeginOptions`. */
  get isGated(): boolean | undefined {
    return this.#options.begin?.isGated;
  }

  /** Statements move the deadline, so the timer checks it when it fires. */
  #armTotalTimer(delayMs: number): void {
    const { timers, clock, limits } = this.#options;
    this.#totalTimer = timers.after(delayMs, () => {
      const remainingMs = this.#deadlineMs - clock.monotonicMs();
      if (remainingMs > 0) {
        this.#armTotalTimer(remainingMs);
      } else {
        this.abort(transactionTimeout('total', limits.transactionTotalTimeoutMs));
      }
    });
  }

  #armIdleTimer(limitMs: number, delayMs: number): void {
    const { timers, clock } = this.#options;
    this.#idleTimer = timers.after(delayMs, () => {
      const remainingMs = this.#lastUsedAtMs + limitMs - clock.monotonicMs();
      if (remainingMs > 0) {
        this.#armIdleTimer(limitMs, remainingMs);
      } else {
        this.abort(transactionTimeout('idle', limitMs));
      }
    });
  }

  /** Runs a statement. If it fails, its changes are undone and the transaction continues, unless it was interrupted. */
  run(
    statement: Statement,
    { bigint, request }: { readonly bigint: boolean; readonly request: number },
  ): StatementResult {
    const {
      clock,
      pipeline: { running },
    } = this.#options;
    const sinceMs = clock.monotonicMs();
    try {
      const result = this.#useConnection((connection) =>
        running.run(request, () => connection.run(statement, { bigint })),
      );
      result.elapsedMs = this.#lastUsedAtMs - sinceMs;
      this.#deadlineMs += this.#allowance.earn(statement, this.#usedMs - excusedMsOf(result.elapsedMs));
      return result;
    } finally {
      const { interruption } = running;
      if (interruption !== undefined) {
        this.abort(new QuorateError('TRANSACTION_CLOSED', interruption.message, { cause: interruption }));
      }
      this.#countStatementTime(this.#lastUsedAtMs - sinceMs);
    }
  }

  /** Milliseconds that the statements have taken so far. */
  get workMs(): number {
    return this.#workMs;
  }

  /** How much of the total time limit was used when the last statement ended. */
  get #usedMs(): number {
    return this.#options.limits.transactionTotalTimeoutMs - (this.#deadlineMs - this.#lastUsedAtMs);
  }

  #countStatementTime(durationMs: number): void {
    this.#workMs += durationMs;
    this.#deadlineMs += excusedMsOf(durationMs);
  }

  describe(sql: string): StatementDescription {
    return this.#useConnection((connection) => connection.describe(sql));
  }

  #useConnection<Result>(action: (connection: PrimaryConnection) => Result): Result {
    const { connection, clock } = this.#options;
    try {
      return action(connection);
    } catch (error) {
      if (!connection.inTransaction) {
        this.#finish(
          new QuorateError('TRANSACTION_CLOSED', 'the statement rolled back the whole transaction', { cause: error }),
        );
      }
      throw error;
    } finally {
      this.#lastUsedAtMs = clock.monotonicMs();
    }
  }

  commit(
    reply: Pick<PendingTransaction, 'succeed' | 'fail' | 'acks' | 'key' | 'trace' | 'isOfClient' | 'isGated'>,
  ): void {
    const { connection, pipeline } = this.#options;
    try {
      const keyed = this.#requireUnusedKey(reply.key);
      this.#checkDeferredForeignKeys();
      // Ends the client's part of the SQLite transaction, without committing, and returns its changes for the log record.
      const captured = connection.endClient(keyed);
      pipeline.requireConnectedReplicas(captured, reply.acks);
      pipeline.addWorkTime(this.#workMs);
      pipeline.commitAlone(captured, reply);
      this.#finish(undefined);
    } catch (error) {
      rethrowIfFatal(error);
      const failure = asQuorateError(error);
      if (!leavesTransactionOpen(failure)) {
        this.abort(failure);
      }
      pipeline.holdAnswer(reply, () => reply.fail(failure));
    }
  }

  /** @throws QuorateError CONSTRAINT_VIOLATION for a deferred foreign key, if the client may repair that and commit again */
  #checkDeferredForeignKeys(): void {
    const { begin, connection, clock } = this.#options;
    try {
      // `staysOpen`: the client wants the transaction to stay open when its commit fails on a deferred foreign key.
      if (begin?.staysOpen === true) {
        connection.checkDeferredForeignKeys();
      }
    } catch (thrown) {
      const error = asQuorateError(thrown);
      this.#lastUsedAtMs = clock.monotonicMs();
      throw error.code === 'CONSTRAINT_VIOLATION' && connection.inTransaction ? withOpenTransaction(error) : error;
    }
  }

  /**
   * What is logged with an idempotency key. Transaction 0 stands for one that a multi-primary member has forwarded to its hub.
   * @throws QuorateError TRANSACTION_CLOSED when another transaction has used the key; COMMIT_IN_DOUBT when the hub may have
   */
  #requireUnusedKey(key: string | undefined): KeyedTransaction | undefined {
    if (key === undefined) {
      return undefined;
    }
    const { connection, pipeline } = this.#options;
    const next = pipeline.describeNextRecord();
    const earlier = connection.findByIdempotencyKey(key, next.timeMs);
    if (earlier?.txId === 0) {
      const message = 'rolled back: the hub may have committed an earlier transaction with this idempotency key';
      throw new QuorateError('COMMIT_IN_DOUBT', message, { hint: 'Look for its changes before you use another key.' });
    }
    if (earlier !== undefined) {
      const message = `rolled back: transaction ${earlier.txId} has already used this idempotency key`;
      throw new QuorateError('TRANSACTION_CLOSED', message, { details: { txId: earlier.txId } });
    }
    return { key, ...next };
  }

  /** Rolls back; later requests of this transaction fail with `reason`. */
  abort(reason: QuorateError | undefined): void {
    const { connection } = this.#options;
    if (this.#hasEnded) {
      return;
    }
    try {
      connection.rollback();
    } finally {
      this.#finish(reason);
    }
  }

  #finish(reason: QuorateError | undefined): void {
    this.#hasEnded = true;
    this.#idleTimer?.cancel();
    this.#totalTimer?.cancel();
    this.#options.onEnd(reason);
  }
}

/** Number of ended transactions whose reason is kept. */
const maxReasons = 100;

/** Why interactive transactions ended, for clients that have not noticed yet. */
export class EndReasons {
  readonly #reasons = new BoundedCache<number, QuorateError>(maxReasons);

  add(transaction: number, reason: QuorateError): void {
    this.#reasons.set(transaction, reason);
  }

  /** Returns the reason once; after that, only that the transaction has ended. */
  consume(transaction: number): QuorateError {
    const reason = this.#reasons.get(transaction);
    this.#reasons.delete(transaction);
    return (
      reason ??
      new QuorateError('TRANSACTION_CLOSED', 'the transaction has already ended', { hint: 'Start a new one.' })
    );
  }
}
