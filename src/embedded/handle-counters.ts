import {
  type ConnectionCounters,
  initialCounters,
  maySetCounters,
  type Statement,
  unknownCounters,
} from '../sqlite/interface.ts';

/**
 * What `changes()`, `total_changes()` and `last_insert_rowid()` are when a call of a handle begins: 0 until its first write, and then
 * unknown. Concurrent callers share a handle, so the values of its last write may be those of another caller.
 */
export class HandleCounters {
  #hasWritten = false;

  get current(): ConnectionCounters {
    return this.#hasWritten ? unknownCounters : initialCounters;
  }

  /** Call this for each statement that is sent to be run. Without counters, it has those that its transaction has set. */
  attachTo(statement: Statement): Statement {
    if (this.#hasWritten) {
      return statement;
    }
    this.#hasWritten = maySetCounters(statement.sql);
    return { ...statement, counters: initialCounters };
  }
}
