import { type ErrorCode, isQuorateError } from '../../../errors/interface.ts';
import type { Runtime } from '../../../runtime/interface.ts';
import type { Statement, StatementResult } from '../../../sqlite/interface.ts';
import type { RunningSql, SqlSource } from './running-sql.ts';
import { StatementStatistics } from './statement-statistics.ts';
import { TrackedTransaction, type TransactionLimits } from './tracked-transaction.ts';

/**
 * Each start of the node begins its ids at a random multiple of this, so that an id from before a restart is unlikely to name another
 * statement.
 */
const idsPerStart = 1_000;

/** Errors of statements that were interrupted. Their time still counts in the statistics. */
const interruptionCodes: ReadonlySet<ErrorCode> = new Set(['QUERY_TIMEOUT', 'QUERY_TOO_LARGE', 'QUERY_STOPPED']);

/**
 * Tracks the running statements and open transactions of a node's clients, so that they can be listed and stopped. The limits of each
 * client bound their number.
 */
export class Activity {
  readonly #runtime: Pick<Runtime, 'clock'>;
  readonly #limits: TransactionLimits;
  readonly statistics: StatementStatistics;
  /** Reads and writes on this node since it started. */
  readonly counts = { reads: 0, writes: 0 };
  readonly #statements = new Set<RunningSql>();
  readonly #transactions = new Set<TrackedTransaction>();
  #lastId: number;

  constructor(runtime: Pick<Runtime, 'clock' | 'random'>, limits: TransactionLimits) {
    this.#runtime = runtime;
    this.#limits = limits;
    this.statistics = new StatementStatistics(runtime.clock);
    this.#lastId = Math.floor(runtime.random.next() * idsPerStart) * idsPerStart;
  }

  /** Registers running SQL. Call `recordAnswer` or `recordFailure` when it ends. */
  beginStatement(
    source: SqlSource,
    statements: readonly Statement[],
    { writes = false, transaction, stop }: Partial<Pick<RunningSql, 'writes' | 'transaction' | 'stop'>>,
  ): RunningSql {
    const startedAtMs = this.#runtime.clock.monotonicMs();
    const running = { id: this.#nextId(), source, statements, startedAtMs, writes, transaction, stop };
    this.#statements.add(running);
    return running;
  }

  recordAnswer(running: RunningSql, results: readonly StatementResult[]): void {
    this.#statements.delete(running);
    this.statistics.recordAnswered(running, results);
  }

  recordFailure(running: RunningSql, error: unknown): void {
    this.#statements.delete(running);
    if (isQuorateError(error) && interruptionCodes.has(error.code)) {
      this.statistics.recordInterrupted(running);
    }
  }

  #nextId(): number {
    this.#lastId += 1;
    return this.#lastId;
  }

  /** Registers an open transaction. Call its `unregister` when it ends. */
  trackTransaction(source: SqlSource): TrackedTransaction {
    const transaction = new TrackedTransaction({
      id: this.#nextId(),
      source,
      activity: this,
      clock: this.#runtime.clock,
      limits: this.#limits,
      onClose: () => this.#transactions.delete(transaction),
    });
    this.#transactions.add(transaction);
    return transaction;
  }

  /** Oldest first. */
  get statements(): readonly RunningSql[] {
    return [...this.#statements];
  }

  /** Oldest first. */
  get transactions(): readonly TrackedTransaction[] {
    return [...this.#transactions].filter(({ hasExpired }) => !hasExpired);
  }
}
