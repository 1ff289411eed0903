import {
  checkOptions,
  OpenTransaction,
  outcomeOf,
  type Row,
  type RowOptions,
  type SqlParameters,
  type StatementOutcome,
} from '../api/interface.ts';
import { type ClientTransaction, rethrowIfUnacknowledged } from '../database/interface.ts';
import { QuorateError, withCaller } from '../errors/interface.ts';
import { Schedule, type Timers } from '../runtime/interface.ts';
import type { HandleCounters } from './handle-counters.ts';
import { parametersNow } from './parameters-now.ts';

/** Milliseconds until `abort` stops the statements that delay its rollback, and between further attempts. */
const stopIntervalMs = 1_000;

/** The transaction passed to the callback of `transaction()`, plus the methods that end it. */
export class EmbeddedTransaction extends OpenTransaction {
  readonly #session: ClientTransaction;
  readonly #counters: HandleCounters;
  readonly #unanswered = new Set<{ stop?: () => void }>();
  #ended = false;
  #isCommitting = false;

  constructor(session: ClientTransaction, counters: HandleCounters) {
    super(0n);
    this.#session = session;
    this.#counters = counters;
  }

  async run<R extends object = Row>(
    sql: string,
    args?: SqlParameters,
    given: RowOptions = {},
  ): Promise<StatementOutcome<R>> {
    if (this.#ended) {
      throw new QuorateError('TRANSACTION_CLOSED', 'the transaction has already ended', {
        hint: 'Await every call before the function given to transaction() returns.',
      });
    }
    const options = checkOptions(given);
    const statement = this.#counters.attachTo({ sql, parameters: parametersNow(args) });
    const request: { stop?: () => void } = {};
    const onQueued = (stop: () => void) => {
      request.stop = stop;
    };
    this.#unanswered.add(request);
    try {
      const result = await withCaller(this.#session.run(statement, { bigint: options.readBigInts, onQueued }));
      return outcomeOf<R>(result, options);
    } finally {
      this.#unanswered.delete(request);
    }
  }

  /**
   * Commits; resolves when the transaction is durable.
   * @throws QuorateError TRANSACTION_TIMEOUT, TRANSACTION_CLOSED, COMMIT_IN_DOUBT …
   */
  async commit(key?: string): Promise<void> {
    this.#ended = true;
    this.#isCommitting = true;
    await withCaller(this.#session.commit(key));
  }

  /**
   * Rolls back. A transaction that already ended on its own needs no rollback, so most errors are ignored.
   * @throws QuorateError UNAVAILABLE if what it has read was not acknowledged; never after a commit, whose own error counts
   */
  async rollback(): Promise<void> {
    const onError = this.#ended ? () => {} : rethrowIfUnacknowledged;
    this.#ended = true;
    await this.#session.rollback().catch(onError);
  }

  /** Like `rollback`, but stops long statements, whose work would be discarded anyway. A commit that was requested still finishes. */
  async abort(timers: Timers): Promise<void> {
    using schedule = new Schedule(timers);
    if (!this.#isCommitting) {
      schedule.every(stopIntervalMs, () => void this.#stopStatements());
    }
    await this.rollback();
  }

  #stopStatements(): void {
    for (const { stop } of this.#unanswered) {
      stop?.();
    }
  }
}
