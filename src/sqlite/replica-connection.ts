import type { DatabaseSync, StatementSync } from 'node:sqlite';
import { QuorateError } from '../errors/interface.ts';
import { OperationApplier } from './apply/operation-applier.ts';
import type { Tolerate } from './apply/row-applier.ts';
import type { RepairOutcome, WantedRow } from './apply/row-repair.ts';
import { restoreTriggers, suspendTriggers } from './apply/suspended-triggers.ts';
import { compactFile } from './files/compaction.ts';
import { opened } from './files/database-file.ts';
import { copyingStatement } from './merge/hub-change-applier.ts';
import type { RecordDescriber } from './operations/readable-operations.ts';
import { openForWriting, WritingConnection, withMappedErrors } from './writing-connection.ts';

/**
 * The connection that applies captured transactions. Triggers are suspended and foreign keys off, because their effects on the
 * primary are part of the captured changes. All methods throw `QuorateError`s.
 */
export class ReplicaConnection extends WritingConnection {
  readonly #db: DatabaseSync;
  readonly #applier: OperationApplier;
  readonly #begin: StatementSync;
  readonly #commit: StatementSync;
  /**
   * The statement that checks whether a publication is still copying rows, cached for one schema. Other databases have no such statement.
   */
  #copyingCache: { readonly schemaHash: bigint; readonly copying: StatementSync | undefined } | undefined;

  private constructor(db: DatabaseSync) {
    super(db);
    this.#db = db;
    this.#applier = new OperationApplier(db);
    this.#begin = db.prepare('BEGIN IMMEDIATE');
    this.#commit = db.prepare('COMMIT');
  }

  /** Opens or creates a database for a replica, and suspends its triggers. */
  static open(path: string): ReplicaConnection {
    return withMappedErrors(() =>
      opened(openForWriting(path, { primary: false }), (db) => {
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

  /** Whether it is a copy of a publication, so that it has only a part of another database. */
  get isPartial(): boolean {
    return this.#copying !== undefined;
  }

  /** Whether it lacks rows of the publication, which was still copying them at this position. */
  get isIncomplete(): boolean {
    return withMappedErrors(() => this.#copying?.get()) !== undefined;
  }

  get #copying(): StatementSync | undefined {
    const { schemaHash } = this;
    if (this.#copyingCache?.schemaHash !== schemaHash) {
      this.#copyingCache = { schemaHash, copying: withMappedErrors(() => copyingStatement(this.#db)) };
    }
    return this.#copyingCache.copying;
  }

  begin(): void {
    withMappedErrors(() => this.#begin.run());
  }

  commit(): void {
    withMappedErrors(() => this.#commit.run());
  }

  rollback(): void {
    withMappedErrors(() => {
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
   * @param tolerate called for each row that differs from the primary's and is overwritten
   * @throws QuorateError DIVERGED when a row differs from the primary's; SCHEMA_MISMATCH when a table or the resulting schema
   * does; PROTOCOL_ERROR for malformed operations
   */
  apply(operations: Uint8Array, schemaHash: bigint, tolerate?: Tolerate): void {
    withMappedErrors(() => this.#applier.apply(operations, tolerate));
    if (this.#applier.schemaHash !== schemaHash) {
      throw new QuorateError('SCHEMA_MISMATCH', "the schema differs from the primary's", {
        hint: 'The schema of this replica was changed locally. Copy the database from its upstream again: quorate database rejoin DATABASE',
      });
    }
  }

  /**
   * Undoes the operations of the last applied record inside the open transaction. After an error, roll back the transaction.
   *
   * @param rowsOnly leaves AUTOINCREMENT values and pragmas as they are
   * @throws QuorateError SNAPSHOT_REQUIRED when the record lacks the earlier values; DIVERGED when a row has changed since the
   * record
   */
  undo(operations: Uint8Array, rowsOnly = false): void {
    withMappedErrors(() => this.#applier.undo(operations, rowsOnly));
  }

  /** Overwrites rows inside the open transaction, without logging. @throws QuorateError SCHEMA_MISMATCH … */
  repair(table: string, wanted: readonly WantedRow[]): RepairOutcome {
    return withMappedErrors(() => this.#applier.repair(table, wanted));
  }

  /** Describes records for display. @param schemaHash the schema hash of the record before the first described one, if there is one */
  describer(schemaHash?: bigint): RecordDescriber {
    return this.#applier.describer(schemaHash);
  }

  /** Restores the triggers, as the last step of a recovery, inside its transaction. */
  restoreTriggers(): void {
    withMappedErrors(() => restoreTriggers(this.#db));
  }

  /** Whether an applied record says that the primary has compacted its file, so that this replica should, too. Resets the flag. */
  consumeCompactionRequest(): boolean {
    return this.#applier.consumeCompactionRequest();
  }

  /** Compacts the file; call this outside a transaction. */
  compact(): void {
    withMappedErrors(() => {
      try {
        compactFile(this.#db);
      } finally {
        this.#applier.reset();
      }
    });
  }
}
