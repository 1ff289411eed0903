import type Database from 'quorate/better-sqlite3';
import { functions } from './functions.ts';
import { type Connection, type ConnectionStep, type Outcome, type SqlStep, sqlStepOf } from './program.ts';

/** A connection with the interface of better-sqlite3: of that package, or of `quorate/better-sqlite3`. */
export class AdapterConnection implements Connection {
  readonly #db: Database;
  /** Applications keep their statements, also while the schema changes. */
  readonly #statements = new Map<string, Database.Statement>();

  constructor(db: Database) {
    this.#db = db;
  }

  get inTransaction(): boolean {
    return this.#db.inTransaction;
  }

  take(step: Exclude<ConnectionStep, { kind: 'reopen' }>): Outcome {
    try {
      if (step.kind === 'define') {
        functions[step.name](this.#db, step.on);
        return {};
      }
      return { ...this.#execute(sqlStepOf(step)), inTransaction: this.inTransaction };
    } catch (error) {
      const { name, code = name, message } = error as NodeJS.ErrnoException;
      return { code, message, inTransaction: this.inTransaction };
    }
  }

  #execute({ kind, sql, args = [], bigints = false }: SqlStep): Outcome {
    const statement = this.#statements.get(sql) ?? this.#db.prepare(sql);
    // Some pragmas take effect when they are prepared.
    if (!sql.startsWith('PRAGMA')) {
      this.#statements.set(sql, statement);
    }
    statement.safeIntegers(bigints);
    if (!statement.reader) {
      return { rows: [], columns: [], ...statement.run(...args) };
    }
    const rows = kind === 'get' ? [statement.get(...args)].filter(Boolean) : statement.all(...args);
    const origins = statement.columns();
    const result = { rows, columns: origins.map(({ name }) => name), origins };
    return kind === 'write' ? { ...result, ...this.#lastChange(bigints) } : result;
  }

  /** A statement that returns rows reports nothing else. */
  #lastChange(bigints: boolean): Outcome {
    const query = this.#db.prepare('SELECT changes(), last_insert_rowid()').raw().safeIntegers(bigints);
    const [changes, lastInsertRowid] = query.get() as unknown[];
    return { changes: Number(changes), lastInsertRowid };
  }

  close(): void {
    this.#db.close();
  }
}
