import { type ProgramFunction, withLikeSkippingBlobs } from '../../sqlite/interface.ts';
import type { Engine, EngineStatement } from './engine.ts';
import { FunctionErrors } from './function-errors.ts';
import { sqliteError } from './sqlite-error.ts';

/** State that a connection shares with its statements. */
export class Connection {
  readonly engine: Engine;
  readonly functionErrors = new FunctionErrors();
  readonly #log: ((sql: string) => void) | undefined;
  /** Undefined for a database in memory, whose errors stay those of SQLite. */
  readonly #files: string[] | undefined;
  isOpen = true;
  /** Whether a statement is running, so that a function of the program cannot run another one. */
  #isBusy = false;
  /** Number of iterations that have not ended. */
  iterators = 0;
  isUnsafe = false;
  safeIntegers = false;
  /** Whether the program has replaced SQLite's `like()` or `glob()`. */
  #hasOwnLike = false;

  constructor(engine: Engine, log: ((sql: string) => void) | undefined, file: string | undefined) {
    this.engine = engine;
    this.#log = log;
    this.#files = file === undefined ? undefined : [file];
  }

  get inTransaction(): boolean {
    return this.isOpen && this.engine.inTransaction;
  }

  get isBusy(): boolean {
    return this.#isBusy;
  }

  define(defined: ProgramFunction): void {
    this.engine.define(defined);
    this.#hasOwnLike ||= defined.name === 'like' || defined.name === 'glob';
  }

  /** Prepares a statement in which LIKE and GLOB match no blobs, as in the SQLite of better-sqlite3. */
  prepare(sql: string): EngineStatement {
    const wasInTransaction = this.engine.inTransaction;
    try {
      const rewritten = this.#hasOwnLike ? sql : withLikeSkippingBlobs(sql);
      if (rewritten !== sql) {
        return this.engine.prepare(rewritten);
      }
    } catch (error) {
      if (wasInTransaction && !this.engine.inTransaction) {
        throw error;
      }
    }
    // An error must be that of the program's own text. An upsert also needs that text to name a partial index by its condition.
    return this.engine.prepare(sql);
  }

  requireOpen(): void {
    if (!this.isOpen) {
      throw new TypeError('The database connection is not open');
    }
  }

  requireFree(): void {
    if (this.#isBusy) {
      throw busy();
    }
  }

  /** For what must not run during an iteration. */
  requireNoIterators(): void {
    if (this.iterators > 0) {
      throw busy();
    }
  }

  requireNoIteratorsUnlessUnsafe(): void {
    if (!this.isUnsafe) {
      this.requireNoIterators();
    }
  }

  /** Whether the program wants to see each statement. */
  get isVerbose(): boolean {
    return this.#log !== undefined;
  }

  /** Runs a statement, and converts its errors. @param text its SQL with all values, if `isVerbose` and this was not logged before */
  run<Result>(text: string | undefined, action: () => Result): Result {
    this.#isBusy = true;
    this.functionErrors.clear();
    try {
      if (text !== undefined) {
        this.#log?.(text);
      }
      return action();
    } catch (error) {
      this.functionErrors.rethrow();
      throw sqliteError(error, this.#files);
    } finally {
      this.#isBusy = false;
    }
  }
}

function busy(): TypeError {
  return new TypeError('This database connection is busy executing a query');
}
