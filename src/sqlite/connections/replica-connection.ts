import type { DatabaseSync, StatementSync } from 'node:sqlite';
import { assertInvariant, QuorateError } from '../../errors/interface.ts';
import { OperationApplier, type UndoOptions } from '../apply/operation-applier.ts';
import type { DivergedRowHandler } from '../apply/row-applier.ts';
import type { RepairOutcome, RowCorrection } from '../apply/row-repair.ts';
import { withErrorsOf } from '../driver/sqlite-errors.ts';
import type { AutoVacuumMode } from '../driver/types.ts';
import { compactFile } from '../files/compaction.ts';
import { initializeOrClose, inTransaction } from '../files/database-file.ts';
import { restoreTriggers, suspendTriggers } from '../files/suspended-triggers.ts';
import { openForWriting, WritingConnection } from '../files/writing-connection.ts';
import { prepareIsCopyingQuery } from '../merge/hub-change-applier.ts';
import type { RecordDescriber } from '../schema/readable-operations.ts';
import { markOwnCommit } from '../tables/hidden-tables.ts';

/**
 * The connection that applies the primary's log records to a replica. Triggers are *suspended* (moved from the schema to an internal
 * table) and foreign keys are off, because the records already contain their effects. All methods throw `QuorateError`s.
 */
export class ReplicaConnection extends WritingConnection {
  readonly #db: DatabaseSync;
  readonly #applier: OperationApplier;
  readonly #begin: StatementSync;
  readonly #commit: StatementSync;
  /**
   * The statement that checks whether a publication is still copying rows, cached for one schema. Other databases have no such statement.
   */
  #copyProgressCache: { readonly schemaHash: bigint; readonly query: StatementSync | undefined } | undefined;

  private constructor(db: DatabaseSync) {
    super(db);
    this.#db = db;
    this.#applier = new OperationApplier(db);
    this.#begin = db.prepare('BEGIN IMMEDIATE');
    this.#commit = db.prepare('COMMIT');
  }

  /** Opens or creates a database for a replica, and suspends its triggers. */
  static open(path: string): ReplicaConnection {
    return withErrorsOf(path, () =>
      initializeOrClose(openForWriting(path, { primary: false }), (db) => {
        db.exec('BEGIN IMMEDIATE');
        suspendTriggers(db);
        db.exec('COMMIT');
        return new ReplicaConnection(db);
      }),
    );
  }

  /** Hash of the logical schema, suspended triggers included. */
  get schemaHash(): bigint {
    return this.#applier.schemaHash;
  }

  /** Whether the replica is a copy of a publication, which has only chosen rows and columns of another database. */
  get isPartial(): boolean {
    return this.#copyProgressQuery !== undefined;
  }

  /** Whether the replica lacks rows, because its publication was still copying them from its source at this position. */
  get isIncomplete(): boolean {
    return withErrorsOf(this.#db, () => this.#copyProgressQuery?.get()) !== undefined;
  }

  get #copyProgressQuery(): StatementSync | undefined {
    const { schemaHash } = this;
    if (this.#copyProgressCache?.schemaHash !== schemaHash) {
      this.#copyProgressCache = { schemaHash, query: withErrorsOf(this.#db, () => prepareIsCopyingQuery(this.#db)) };
    }
    return this.#copyProgressCache.query;
  }

  begin(): void {
    withErrorsOf(this.#db, () => {
      this.#begin.run();
      try {
        this.beforeWrites();
      } catch (error) {
        this.#db.exec('ROLLBACK');
        throw error;
      }
    });
  }

  commit(): void {
    assertInvariant(!this.#applier.isInsideTransaction, 'I2: all chunks of a transaction commit together');
    withErrorsOf(this.#db, () => {
      this.beforeCommit();
      this.#commit.run();
    });
  }

  rollback(): void {
    withErrorsOf(this.#db, () => {
      if (this.#db.isTransaction) {
        this.#db.exec('ROLLBACK');
      }
      this.#applier.reset();
    });
    this.releaseRolledBackPages();
  }

  /**
   * Applies the operations of one record inside the open transaction. After an error, roll back the transaction.
   *
   * @param schemaHash hash of the primary's schema after the record
   * @param onDivergedRow called for each row that differs from the primary's and is overwritten
   * @throws QuorateError DIVERGED when a row differs from the primary's; SCHEMA_MISMATCH when a table or the resulting schema
   * does; PROTOCOL_ERROR for malformed operations
   */
  apply(operations: Uint8Array, schemaHash: bigint, onDivergedRow?: DivergedRowHandler): void {
    withErrorsOf(this.#db, () => this.#applier.apply(operations, onDivergedRow));
    if (!this.#applier.isInsideTransaction && this.#applier.schemaHash !== schemaHash) {
      throw new QuorateError('SCHEMA_MISMATCH', "the schema differs from the primary's", {
        hint: 'The schema of this replica was changed locally. Copy the database from its upstream again: quorate database rejoin DATABASE',
      });
    }
  }

  /**
   * Undoes the operations of the last applied record inside the open transaction. After an error, roll back the transaction.
   *
   * @throws QuorateError SNAPSHOT_REQUIRED when the record lacks the earlier values; DIVERGED when a row has changed since the
   * record
   */
  undo(operations: Uint8Array, options: UndoOptions = {}): void {
    withErrorsOf(this.#db, () => this.#applier.undo(operations, options));
  }

  /** Overwrites rows inside the open transaction, without logging. @throws QuorateError SCHEMA_MISMATCH, or an error of SQLite */
  repair(table: string, corrections: readonly RowCorrection[]): RepairOutcome {
    withErrorsOf(this.#db, () => markOwnCommit(this.#db));
    return withErrorsOf(this.#db, () => this.#applier.repair(table, corrections));
  }

  /** Describes records for display. @param schemaHash the schema hash of the record before the first described one, if there is one */
  createRecordDescriber(schemaHash?: bigint): RecordDescriber {
    return this.#applier.createRecordDescriber(schemaHash);
  }

  /** Restores the triggers, as the last step of a recovery, inside its transaction. */
  restoreTriggers(): void {
    withErrorsOf(this.#db, () => restoreTriggers(this.#db));
  }

  /** Restores the triggers for other programs that will use the file. Nothing may be applied afterwards. */
  restoreTriggersBeforeClose(): void {
    withErrorsOf(this.#db, () =>
      inTransaction(this.#db, () => {
        this.beforeWrites();
        restoreTriggers(this.#db);
      }),
    );
  }

  /** Like `consumeCompactionRequest`, but keeps the flag. */
  get isCompactionRequested(): boolean {
    return this.#applier.isCompactionRequested;
  }

  /** Whether an applied record says that the primary has compacted its file, so that this replica should, too. Resets the flag. */
  consumeCompactionRequest(): boolean {
    return this.#applier.consumeCompactionRequest();
  }

  /** The primary's mode of auto-vacuum, if an applied record has changed it and this file needs `compact` for it. Resets the request. */
  consumeAutoVacuumRequest(): AutoVacuumMode | undefined {
    return this.#applier.consumeAutoVacuumRequest();
  }

  /** Gives the file the mode of auto-vacuum that the applied records have set. Call this after a replay, outside a transaction. */
  followAutoVacuum(): void {
    const mode = this.consumeAutoVacuumRequest();
    if (mode !== undefined) {
      this.compact(mode);
    }
  }

  /** Compacts the file, by default with its present mode of auto-vacuum. Call this outside a transaction. */
  compact(autoVacuum?: AutoVacuumMode): void {
    withErrorsOf(this.#db, () => {
      try {
        this.beforeWrites();
        compactFile(this.#db, { autoVacuum });
      } finally {
        this.#applier.reset();
      }
    });
  }
}
