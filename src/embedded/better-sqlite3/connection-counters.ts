import {
  type ConnectionCounters,
  counterFunctions,
  countersAfter,
  countersAfterFailure,
  initialCounters,
  type Statement,
  type StatementResult,
} from '../../sqlite/interface.ts';

/** `changes()`, `total_changes()` and `last_insert_rowid()` of one connection, whose reads and writes run on different SQLite connections. */
export class CountedConnection {
  #counters = initialCounters;
  /** For the connection that reads. */
  readonly functions = counterFunctions(() => this.#counters);

  get counters(): ConnectionCounters {
    return this.#counters;
  }

  /** Sends a statement to the writer with the counters, and keeps those that it leaves. */
  write(
    { sql, parameters, exactNumbers }: Statement,
    send: (statement: Statement) => StatementResult,
  ): StatementResult {
    const counters = this.#counters;
    try {
      const result = send({ sql, parameters, exactNumbers, counters });
      this.#counters = countersAfter(counters, sql, result);
      return result;
    } catch (error) {
      this.#counters = countersAfterFailure(counters, sql);
      throw error;
    }
  }
}
