import type { DatabaseSync, SQLInputValue, StatementSync } from 'node:sqlite';
import { readStatement } from '../../sqlite/interface.ts';
import { nodeError } from './errors.ts';

/** Runs tagged templates, with an LRU cache of their statements. */
export class TagStore {
  readonly db: Pick<DatabaseSync, 'prepare'>;
  readonly capacity: number;
  readonly #statements = new Map<string, { readonly statement: StatementSync; readonly opening: number }>();
  readonly #opening: () => number;

  /** @param opening counts how often the database was opened, and throws while it is closed */
  constructor(db: Pick<DatabaseSync, 'prepare'>, capacity: number, opening: () => number) {
    this.db = db;
    this.capacity = capacity;
    this.#opening = opening;
  }

  get size(): number {
    return this.#statements.size;
  }

  // Each method passes empty named parameters, so that an object as the first value is not taken for them.
  run(strings: TemplateStringsArray, ...values: SQLInputValue[]): object {
    return this.#prepared(strings, values).run({}, ...values);
  }

  get(strings: TemplateStringsArray, ...values: SQLInputValue[]): object | undefined {
    return this.#prepared(strings, values).get({}, ...values);
  }

  all(strings: TemplateStringsArray, ...values: SQLInputValue[]): object[] {
    return this.#prepared(strings, values).all({}, ...values);
  }

  iterate(strings: TemplateStringsArray, ...values: SQLInputValue[]): Iterator<object> {
    return this.#prepared(strings, values).iterate({}, ...values);
  }

  clear(): void {
    this.#statements.clear();
  }

  #prepared(strings: TemplateStringsArray, values: readonly unknown[]): StatementSync {
    const opening = this.#opening();
    if (!Array.isArray(strings)) {
      throw nodeError('ERR_INVALID_ARG_TYPE', 'First argument must be an array of strings (template literal).');
    }
    const sql = strings.join('?');
    const cached = this.#statements.get(sql);
    const entry = cached?.opening === opening ? cached : { statement: this.db.prepare(sql), opening };
    if (entry !== cached && readStatement(sql).parameters.names.length !== values.length) {
      throw nodeError('ERR_INVALID_ARG_VALUE', 'SQLite parameters must be bound using template literal placeholders.');
    }
    this.#statements.delete(sql);
    this.#statements.set(sql, entry);
    if (this.size > this.capacity) {
      this.#statements.delete(this.#statements.keys().next().value as string);
    }
    return entry.statement;
  }
}
