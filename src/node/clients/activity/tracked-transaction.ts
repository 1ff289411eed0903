import type { DatabaseLimits } from '../../../config/interface.ts';
import { excusedMsOf, LoadingAllowance, type ReadSnapshot, type StopRead } from '../../../database/interface.ts';
import { asQuorateError, errorCodes, QuorateError } from '../../../errors/interface.ts';
import type { Clock } from '../../../runtime/interface.ts';
import {
  leavesTransactionOpen,
  type Statement,
  type StatementResult,
  sqlWithoutValues,
} from '../../../sqlite/interface.ts';
import { addressText } from '../connections/connections.ts';
import { type EndOutcome, type RunningSql, type SqlSource, stoppedOnRequestError } from './running-sql.ts';

export type TransactionLimits = Pick<DatabaseLimits, 'transactionIdleTimeoutMs' | 'transactionTotalTimeoutMs'>;

interface TrackedOptions {
  readonly id: number;
  readonly source: SqlSource;
  readonly activity: {
    beginStatement(
      source: SqlSource,
      statements: readonly Statement[],
      options: Pick<RunningSql, 'transaction'>,
    ): RunningSql;
    recordAnswer(running: RunningSql, results: readonly StatementResult[]): void;
    recordFailure(running: RunningSql, error: unknown): void;
  };
  readonly clock: Clock;
  readonly limits: TransactionLimits;
  readonly onClose: () => void;
}

/** Length from which the last statement is kept without its values, to save memory. */
const longSqlLength = 4 * 1024;

/** The state of a client's open transaction for the list of activity, and the means to roll it back on request. */
export class TrackedTransaction {
  readonly #options: TrackedOptions;
  /** The client's address. It is copied at the start, because a closed socket no longer has one. */
  readonly address: string;
  readonly startedAtMs: number;
  /** Whether it has the write lock, or waits for it. */
  lock: 'none' | 'awaited' | 'held' = 'none';
  /** Number of statements so far. */
  statementCount = 0;
  /** The text of the last statement. */
  lastSql = '';
  /** The pinned snapshot that the transaction reads before its first write. */
  snapshot: ReadSnapshot | undefined;
  /** Gives up waiting for the write lock. */
  abandonLockWait: ((reason: QuorateError) => void) | undefined;
  /** Asks the writer of this node to end the running statement. */
  stopWrite: (() => void) | undefined;
  /** Rolls the transaction back after the running statement. Whoever runs the transaction sets this function. */
  rollBack = () => {};
  /** Whether a statement ran on this node under the write lock, instead of being forwarded to the primary. */
  hasWrittenOnThisNode = false;
  #runningStatement: RunningSql | undefined;
  /** When the write lock was taken, by the monotonic clock, plus the time of the long statements since then. */
  #lockedAtMs = 0;
  readonly #allowance: LoadingAllowance;
  #lastAnswerAtMs: number;
  #isCommitting = false;
  #endReason: QuorateError | undefined;

  constructor(options: TrackedOptions) {
    this.#options = options;
    this.#allowance = new LoadingAllowance(options.limits.transactionTotalTimeoutMs);
    this.address = addressText(options.source.client);
    this.startedAtMs = options.clock.monotonicMs();
    this.#lastAnswerAtMs = this.startedAtMs;
  }

  get id(): number {
    return this.#options.id;
  }

  get source(): SqlSource {
    return this.#options.source;
  }

  /** Milliseconds since the last answer; 0 while a statement runs or waits for the write lock. */
  get idleMs(): number {
    return this.#runningStatement === undefined && this.lock !== 'awaited'
      ? this.#options.clock.monotonicMs() - this.#lastAnswerAtMs
      : 0;
  }

  /** Whether a time limit or a request has ended it, which its client does not know yet. */
  get hasExpired(): boolean {
    const { clock, limits } = this.#options;
    if (this.#endReason !== undefined && this.#runningStatement === undefined) {
      return true;
    }
    const sinceMs = this.lock === 'held' ? this.#lockedAtMs : this.startedAtMs;
    return (
      clock.monotonicMs() - sinceMs - this.#excusedMsOfStatement > limits.transactionTotalTimeoutMs ||
      (this.lock === 'held' && this.idleMs > limits.transactionIdleTimeoutMs)
    );
  }

  /** The time of the running statement that does not count against the total time limit, in milliseconds. */
  get #excusedMsOfStatement(): number {
    const running = this.#runningStatement;
    return running === undefined || this.lock !== 'held'
      ? 0
      : excusedMsOf(this.#options.clock.monotonicMs() - Math.max(running.startedAtMs, this.#lockedAtMs));
  }

  /** Stops the running statement. Undefined if it cannot be interrupted. */
  get stopStatement(): StopRead | undefined {
    if (this.lock === 'none') {
      return this.snapshot && ((reason) => this.snapshot?.stop?.(reason));
    }
    return this.lock === 'held' ? this.stopWrite : this.abandonLockWait;
  }

  /** @throws QuorateError TRANSACTION_CLOSED after `rollBackOnRequest` */
  requireOpen(): void {
    if (this.#endReason !== undefined) {
      throw this.#endReason;
    }
  }

  async run(statement: Statement, action: () => Promise<StatementResult>): Promise<StatementResult> {
    const { activity, source, clock } = this.#options;
    this.statementCount += 1;
    this.lastSql = statement.sql.length < longSqlLength ? statement.sql : sqlWithoutValues(statement.sql);
    const running = activity.beginStatement(source, [statement], { transaction: this });
    this.#runningStatement = running;
    let earnedMs = 0;
    try {
      const result = await action();
      activity.recordAnswer(running, [result]);
      // The result of a statement that was forwarded to the primary has no `elapsedMs`.
      this.hasWrittenOnThisNode ||= this.lock === 'held' && result.elapsedMs !== undefined;
      earnedMs = this.#allowance.earn(statement, clock.monotonicMs() - this.#lockedAtMs - this.#excusedMsOfStatement);
      return result;
    } catch (error) {
      activity.recordFailure(running, error);
      if (errorCodes[asQuorateError(error).code].transaction === 'ends') {
        this.lock = 'none';
      }
      throw error;
    } finally {
      this.#lockedAtMs += this.#excusedMsOfStatement + earnedMs;
      this.stopWrite = undefined;
      this.#runningStatement = undefined;
      this.#lastAnswerAtMs = clock.monotonicMs();
    }
  }

  /** Runs the action that acquires the write lock, and tracks the state of the lock. */
  async acquireWriteLock<Result>(action: () => Promise<Result>): Promise<Result> {
    this.lock = 'awaited';
    try {
      const result = await action();
      this.lock = 'held';
      this.#lockedAtMs = this.#options.clock.monotonicMs();
      this.#lastAnswerAtMs = this.#lockedAtMs;
      return result;
    } catch (error) {
      this.lock = 'none';
      throw this.#endReason ?? error;
    } finally {
      this.abandonLockWait = undefined;
    }
  }

  /** Runs the commit. Meanwhile, `rollBackOnRequest` has no effect. */
  async commit<Result>(action: () => Promise<Result>): Promise<Result> {
    this.#isCommitting = true;
    try {
      return await action();
    } catch (error) {
      this.#isCommitting = !leavesTransactionOpen(error);
      this.#lastAnswerAtMs = this.#options.clock.monotonicMs();
      throw error;
    }
  }

  /** Rolls the transaction back. Its client gets TRANSACTION_CLOSED at its next request. */
  rollBackOnRequest(): EndOutcome {
    if (this.#isCommitting || this.#endReason !== undefined) {
      return 'gone';
    }
    this.#endReason = new QuorateError('TRANSACTION_CLOSED', 'the transaction was rolled back on request', {
      hint: 'An administrator can do this, and its user. Retry the whole transaction.',
    });
    const endsAtOnce =
      this.#runningStatement === undefined || (this.lock !== 'held' && this.stopStatement !== undefined);
    if (this.lock === 'awaited') {
      this.abandonLockWait?.(this.#endReason);
    } else if (this.#runningStatement !== undefined) {
      this.stopStatement?.(stoppedOnRequestError());
    }
    this.rollBack();
    return endsAtOnce ? 'ended' : 'later';
  }

  unregister(): void {
    this.#options.onClose();
  }
}
