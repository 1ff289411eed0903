/**
 * The one owner of transactions and rollbacks on a primary's connection.
 *
 * Several objects mirror SQLite's open transaction: the catalogue knows its schema, `TriggerInstaller` its capture triggers, the
 * statement cache relies on both, and the capture buffer holds its changes. If each caller that rolls back restored what it believes to
 * have changed, one forgotten mirror would be enough to lose rows: a statement that trusts a rolled-back trigger writes without being
 * captured. So every savepoint stores the state of all mirrors, and every rollback restores all of them. The log then has exactly what
 * SQLite has stored (invariant I4), and a failed statement leaves no trace (I8).
 */
import type { DatabaseSync, StatementSync } from 'node:sqlite';
import { assertInvariant, QuorateError } from '../../errors/interface.ts';
import { refreshParsedSchema } from '../tables/sqlite-tables.ts';
import type { SchemaSnapshot, TableCatalogue } from '../tables/table-catalogue.ts';
import type { CaptureState, ChangeCapture } from './change-capture.ts';

/** The objects that mirror SQLite's transaction. */
interface Mirrors {
  readonly catalogue: TableCatalogue;
  readonly capture: ChangeCapture;
  /** Prepared statements rely on the schema and on the capture triggers that existed when they were prepared. */
  readonly statements: { clear(): void };
}

interface MirroredState {
  readonly schema: SchemaSnapshot;
  readonly triggerVersion: number;
  readonly capture: CaptureState;
}

/** A point in the open transaction to roll back to. */
export interface Savepoint {
  /** Its position in the stack. The start of the transaction has depth 0. */
  readonly depth: number;
  /** The name that a client has given it. */
  readonly name: string | undefined;
  readonly state: MirroredState;
}

/** The commands of savepoints up to this depth stay prepared. */
const maxPreparedDepth = 8;

/** The open SQLite transaction and its savepoints. */
export class SavepointStack {
  readonly #db: DatabaseSync;
  readonly #mirrors: Mirrors;
  readonly #savepoints: Savepoint[] = [];
  readonly #begin: StatementSync;
  readonly #commit: StatementSync;
  readonly #preparedCommands: Record<'SAVEPOINT' | 'RELEASE' | 'ROLLBACK TO', StatementSync[]> = {
    SAVEPOINT: [],
    RELEASE: [],
    'ROLLBACK TO': [],
  };

  constructor(db: DatabaseSync, mirrors: Mirrors) {
    this.#db = db;
    this.#mirrors = mirrors;
    this.#begin = db.prepare('BEGIN IMMEDIATE');
    this.#commit = db.prepare('COMMIT');
  }

  /** Begins the transaction and takes the write lock. */
  begin(): void {
    this.#begin.run();
    this.#restoreMirrorsToStart();
    this.#savepoints.push({ depth: 0, name: undefined, state: this.#readMirroredState() });
  }

  commit(): void {
    this.#commit.run();
    this.#savepoints.length = 0;
  }

  /** Rolls back the whole transaction. If SQLite has already done so, this only restores the mirrors. */
  rollback(): void {
    if (this.#db.isTransaction) {
      this.#db.exec('ROLLBACK');
    }
    this.#restoreMirrorsToStart();
  }

  /** Restores the mirrors to the start of the transaction. Does nothing if it has committed, or if they are already restored. */
  #restoreMirrorsToStart(): void {
    const [start] = this.#savepoints;
    this.#savepoints.length = 0;
    if (start !== undefined) {
      this.#restoreMirrors(start.state);
    }
  }

  /** @throws QuorateError TRANSACTION_CLOSED without a transaction, where SAVEPOINT would begin one and RELEASE commit it */
  push(name?: string): Savepoint {
    if (!this.#db.isTransaction) {
      throw new QuorateError('TRANSACTION_CLOSED', 'SQLite has rolled back the whole transaction');
    }
    const savepoint = { depth: this.#savepoints.length, name, state: this.#readMirroredState() };
    this.#execute('SAVEPOINT', savepoint);
    this.#savepoints.push(savepoint);
    return savepoint;
  }

  /** The innermost savepoint of a client with this name. */
  find(name: string): Savepoint | undefined {
    return this.#savepoints.findLast((savepoint) => savepoint.name === name);
  }

  /** The innermost savepoint, or the start of the transaction. */
  get top(): Savepoint {
    const top = this.#savepoints.at(-1);
    assertInvariant(top !== undefined, 'a transaction is open');
    return top;
  }

  /** Keeps the changes since a savepoint, and removes it with those inside it. */
  release(savepoint: Savepoint): void {
    this.#execute('RELEASE', savepoint);
    this.#savepoints.length = savepoint.depth;
  }

  /**
   * Like `release`, but `start` may also be the start of the transaction. Then all savepoints are released, and the transaction stays open.
   */
  releaseAllSince(start: Savepoint): void {
    const outermost = this.#savepoints[Math.max(start.depth, 1)];
    if (outermost !== undefined) {
      this.release(outermost);
    }
  }

  /** Undoes the changes since a savepoint, which stays open. */
  rollbackTo(savepoint: Savepoint): void {
    try {
      this.#execute('ROLLBACK TO', savepoint);
    } catch (error) {
      // It is unknown what SQLite has undone, so nothing of this transaction may commit.
      this.rollback();
      throw error;
    }
    this.#savepoints.length = savepoint.depth + 1;
    this.#restoreMirrors(savepoint.state);
  }

  /** Undoes the changes since a savepoint and removes it, unless SQLite has already rolled back the whole transaction. */
  rollbackAndRelease(savepoint: Savepoint): void {
    if (this.#db.isTransaction) {
      this.rollbackTo(savepoint);
      this.release(savepoint);
    } else {
      this.rollback();
    }
  }

  /** Runs an action in a savepoint, which is rolled back if the action throws. */
  atomically<Result>(action: () => Result): Result {
    const savepoint = this.push();
    try {
      const result = action();
      this.release(savepoint);
      return result;
    } catch (error) {
      this.rollbackAndRelease(savepoint);
      throw error;
    }
  }

  /** Runs a single statement that SQLite itself undoes completely if it fails, so that it needs no savepoint. */
  runWithoutSavepoint<Result>(action: () => Result): Result {
    const state = this.#readMirroredState();
    try {
      return action();
    } catch (error) {
      this.#restoreMirrors(state);
      throw error;
    }
  }

  #readMirroredState(): MirroredState {
    const { catalogue, capture } = this.#mirrors;
    return { schema: catalogue.current, triggerVersion: capture.triggers.version, capture: capture.state() };
  }

  #restoreMirrors(state: MirroredState): void {
    const { catalogue, capture, statements } = this.#mirrors;
    capture.restore(state.capture);
    if (catalogue.current !== state.schema || capture.triggers.version !== state.triggerVersion) {
      catalogue.restore(state.schema);
      capture.triggers.invalidate();
      statements.clear();
      refreshParsedSchema(this.#db);
    }
  }

  /**
   * Runs a savepoint command. In SQLite, savepoints are named after their depth, so that it cannot resolve a client's name differently than
   * this stack.
   */
  #execute(command: 'SAVEPOINT' | 'RELEASE' | 'ROLLBACK TO', { depth }: Savepoint): void {
    if (depth > maxPreparedDepth) {
      return this.#db.exec(`${command} _quorate_${depth}`);
    }
    const prepared = this.#preparedCommands[command];
    prepared[depth] ??= this.#db.prepare(`${command} _quorate_${depth}`);
    prepared[depth].run();
  }
}
