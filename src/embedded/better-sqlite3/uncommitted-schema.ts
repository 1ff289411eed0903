import { MemoryConnection, type ProgramFunction, type StatementResult } from '../../sqlite/interface.ts';
import type { ResultColumn } from './engine.ts';

/** Virtual tables come before their shadow tables, whose own definitions then fail. */
const definitionsSql = `
  SELECT sql, 0 AS is_temp FROM sqlite_schema WHERE type IN ('table', 'view')
  UNION ALL SELECT sql, 1 FROM sqlite_temp_schema WHERE type IN ('table', 'view')`;

/**
 * An empty copy of the tables and views that an open transaction has changed. Only the writer sees these, and it tells the names of a result's
 * columns, but not the tables that they come from.
 */
export class UncommittedSchema implements Disposable {
  readonly #connection = MemoryConnection.open();

  /** @param query runs a query in the transaction */
  constructor(query: (sql: string) => StatementResult) {
    // The writer has checked the foreign keys, if they are enforced. This copy lacks the indexes that they need.
    this.#connection.prepare('PRAGMA foreign_keys = OFF').statement.run();
    for (const [sql, isTemp] of query(definitionsSql).rows) {
      const definition = Number(isTemp) === 1 ? String(sql).replace(/^CREATE/i, 'CREATE TEMP') : String(sql);
      try {
        this.#connection.prepare(definition).statement.run();
      } catch {
        // SQLite creates shadow tables and its own tables itself.
      }
    }
  }

  describe(sql: string, functions: readonly ProgramFunction[]): readonly ResultColumn[] {
    this.#connection.registerFunctions(functions);
    return this.#connection.prepare(sql).statement.columns();
  }

  [Symbol.dispose](): void {
    this.#connection.close();
  }
}
