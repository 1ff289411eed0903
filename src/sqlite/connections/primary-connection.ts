import type { DatabaseSync } from 'node:sqlite';
import { assertInvariant, QuorateError } from '../../errors/interface.ts';
import { isFastPathOn } from '../../runtime/interface.ts';
import type { MergeConnection } from '../apply/captured-rows.ts';
import { ReplayCheck } from '../apply/replay-check.ts';
import { ChangeCapture } from '../capture/change-capture.ts';
import {
  appendFinalState,
  ClientTransaction,
  dropTempObjects,
  refuseHidingTemp,
  refuseOnlyCreatingTemp,
} from '../capture/client-transaction.ts';
import { DeferredForeignKeys } from '../capture/foreign-keys.ts';
import { SavepointStack } from '../capture/savepoint-stack.ts';
import type { ProgramFunction } from '../driver/program-functions.ts';
import { isDiskFull, withErrorsOf } from '../driver/sqlite-errors.ts';
import type {
  AutoVacuumMode,
  CapturedTransaction,
  IntegerType,
  Statement,
  StatementDescription,
  StatementResult,
  TransactionPragmas,
} from '../driver/types.ts';
import { markerOperations, operationKinds } from '../encoding/operation-format.ts';
import { type AutoVacuumChange, autoVacuumChange, readAutoVacuumMode } from '../files/auto-vacuum.ts';
import { compactFile, compactionMarker, isCompaction } from '../files/compaction.ts';
import { initializeOrClose } from '../files/database-file.ts';
import type { PrimaryOptions } from '../files/primary-options.ts';
import { openForWriting, WritingConnection } from '../files/writing-connection.ts';
import { ClientRules } from '../merge/client-rules.ts';
import { isCopyingRows } from '../merge/hub-change-applier.ts';
import { readMultiPart } from '../merge/part.ts';
import { PrivateSchema } from '../merge/private-schema.ts';
import { encodeKeyedTransaction, IdempotencyKeys, type KeyedTransaction } from '../operations/idempotency-keys.ts';
import { SchemaHistory } from '../schema/schema-history.ts';
import { pragmaStatements } from '../sql/pragmas.ts';
import { DatabaseSizeLimit } from '../statements/resource-limits.ts';
import { WriterFunctions } from '../statements/writer-functions.ts';
import { isDatabaseEmptySql } from '../tables/internal-schema.ts';
import { KeyBlocks } from '../tables/key-blocks.ts';
import { TableCatalogue } from '../tables/table-catalogue.ts';
import { ClientExecutor, emptyResult } from './client-executor.ts';
import { StatementPreparer } from './statement-preparer.ts';
import { WriterPragmas } from './writer-pragmas.ts';

interface ClientTransactionOptions {
  /** `foreignKeys` has no effect here: pass it to `begin`. */
  readonly pragmas?: TransactionPragmas | undefined;
  /**
   * Whether `abortClient` may undo the whole batch, for example because it is empty. The transaction then needs no savepoint, for which
   * SQLite would copy each changed page, first in memory and then, until the batch ends, in a file. Default false.
   */
  readonly mayUndoBatch?: boolean | undefined;
}

/**
 * The connection that runs the writes of a primary and captures the changed rows as the content of a log record.
 *
 * One SQLite transaction (`begin` … `commit`) contains a batch of client transactions (`beginClient` … `endClient` or `abortClient`), which
 * share its commit. Each runs in a savepoint, so that one can fail without the others; `beginClient` has the exception. Everything is
 * synchronous. All methods throw `QuorateError`s; errors of SQLite become SQL_ERROR, CONSTRAINT_VIOLATION, DISK_FULL, IO_ERROR,
 * DATABASE_CORRUPT or DATABASE_LOCKED.
 */
export class PrimaryConnection extends WritingConnection {
  readonly #db: DatabaseSync;
  readonly #catalogue: TableCatalogue;
  readonly #capture: ChangeCapture;
  readonly #preparer: StatementPreparer;
  readonly #executor: ClientExecutor;
  readonly #deferredForeignKeys: DeferredForeignKeys;
  readonly #idempotencyKeys: IdempotencyKeys;
  readonly #schemaHistory: SchemaHistory;
  /** A copy of the schema that only this connection uses, in which Quorate has rewritten definitions such as those of triggers. */
  readonly #privateSchema: PrivateSchema;
  readonly #multiPrimaryRules: ClientRules | undefined;
  readonly #sizeLimit: DatabaseSizeLimit;
  readonly #pragmas: WriterPragmas;
  /** The role in multi-primary or partial replication: hub, member, publication or collection. Undefined for an ordinary database. */
  readonly multiPrimaryRole: PrimaryOptions['multi'];
  readonly #savepoints: SavepointStack;
  /** For tests: applies each record to a copy in memory, and compares the contents. */
  readonly #replayCheck: ReplayCheck | undefined;
  readonly #knownReplicas: PrimaryOptions['readers'];
  readonly #functions: WriterFunctions;
  /** Whether the optimization is on by which a client transaction with `mayUndoBatch` runs without a savepoint. */
  readonly #skipsFirstSavepoint = isFastPathOn('no-first-savepoint');
  #clientTransaction: ClientTransaction | undefined;
  /** Present if `compact` has run since the last commit. */
  #compaction: { readonly logsAutoVacuum: boolean } | undefined;
  /** Whether a write of this batch has failed on a full disk. The space of its rolled-back pages is then reclaimed when the batch ends. */
  #hitDiskFull = false;
  #rollbackCount = 0;
  /** Whether SQLite currently enforces foreign keys. */
  #enforcesForeignKeys = true;

  private constructor(db: DatabaseSync, options: PrimaryOptions) {
    super(db);
    this.#db = db;
    this.#catalogue = new TableCatalogue(db);
    const { multi = readMultiPart(db, options.identity) } = options;
    this.multiPrimaryRole = multi;
    this.#knownReplicas = options.readers;
    // Each primary assigns automatic keys from its own blocks, which its `slot` number selects, so that the keys do not collide.
    const keyBlocks = multi && new KeyBlocks(db, this.#catalogue, 'slot' in multi ? multi.slot : 0);
    this.#capture = new ChangeCapture(db, this.#catalogue, keyBlocks, options);
    this.#preparer = new StatementPreparer(db, this.#catalogue, this.#capture, options);
    this.#functions = new WriterFunctions(db, this.#catalogue);
    this.#preparer.authorizer.checkFunctions = (sql, effects) => this.#functions.check(sql, effects);
    this.#savepoints = new SavepointStack(db, {
      catalogue: this.#catalogue,
      capture: this.#capture,
      statements: this.#preparer,
    });
    const { appliedPragmas } = this.#preparer.authorizer;
    this.#privateSchema = new PrivateSchema({
      db,
      catalogue: this.#catalogue,
      savepoints: this.#savepoints,
      keys: keyBlocks,
      appliedPragmas,
    });
    this.#multiPrimaryRules = multi && new ClientRules(db, this.#catalogue, multi);
    this.#sizeLimit = new DatabaseSizeLimit(db, options.maxDatabaseBytes);
    this.#pragmas = new WriterPragmas({
      db,
      catalogue: this.#catalogue,
      sizeLimit: this.#sizeLimit,
      wal: this,
      isMultiPrimary: multi !== undefined,
      interruptibly: (work) => this.#capture.interruptibly(work),
    });
    this.#executor = new ClientExecutor({
      db,
      catalogue: this.#catalogue,
      capture: this.#capture,
      savepoints: this.#savepoints,
      preparer: this.#preparer,
      privateSchema: this.#privateSchema,
      checkSchema: (before, after) => this.#multiPrimaryRules?.checkSchema(this.#clientTransaction, before, after),
      options,
    });
    this.#deferredForeignKeys = new DeferredForeignKeys(db);
    this.#idempotencyKeys = new IdempotencyKeys(db);
    this.#schemaHistory = new SchemaHistory(db);
    this.#replayCheck = ReplayCheck.createIfEnabled(db, this.#catalogue, options);
  }

  /**
   * Opens or creates a database for writing, and puts back the triggers that it had removed from its schema as a replica.
   *
   * @throws QuorateError UNSUPPORTED_STATEMENT for a file in UTF-16 or with a table that cannot be replicated
   */
  static open(path: string, options: PrimaryOptions = {}): PrimaryConnection {
    return withErrorsOf(path, () =>
      initializeOrClose(
        openForWriting(path, { primary: true, ...options }),
        (db) => new PrimaryConnection(db, options),
      ),
    );
  }

  /** Whether `useFunctions` can remove all other functions. Otherwise this connection must be opened again first. */
  canUseFunctions(functions: readonly ProgramFunction[]): boolean {
    return this.#functions.canSwitchTo(functions);
  }

  /** Makes exactly these functions of a program available to the following statements. */
  useFunctions(functions: readonly ProgramFunction[]): void {
    if (functions !== this.#functions.current) {
      withErrorsOf(this.#db, () => this.#functions.switchTo(functions));
      this.#preparer.clear();
    }
  }

  /** Hash of the current logical schema; see `docs/internals/operations-format.md`. */
  get schemaHash(): bigint {
    return this.#catalogue.current.rows.hash;
  }

  /** Whether this is a publication or a collection that lacks rows, because it is still copying them from a source. */
  get isIncomplete(): boolean {
    const kind = this.multiPrimaryRole?.kind;
    const hasSource = kind === 'publication' || kind === 'collection';
    return hasSource && withErrorsOf(this.#db, () => isCopyingRows({ db: this.#db, catalogue: this.#catalogue }));
  }

  /** Whether the database has no content of clients. */
  get isEmpty(): boolean {
    return withErrorsOf(this.#db, () => Object.values(this.#db.prepare(isDatabaseEmptySql).get() ?? {}).some(Number));
  }

  /** The lower-level access that imports and merges of other primaries' changes use inside a client transaction. */
  get mergeConnection(): MergeConnection {
    const rollbacks = () => this.#rollbackCount;
    return {
      get rollbacks() {
        return rollbacks();
      },
      db: this.#db,
      catalogue: this.#catalogue,
      capture: this.#capture,
      savepoints: this.#savepoints,
      // Only replicas with an earlier version of Quorate do not report their versions.
      hasEarlierReplicas: () => this.#knownReplicas?.().some(({ versions }) => versions === undefined) === true,
      write: (writes, statement) => {
        this.#capture.mayRunAgain = false;
        return this.#runDetectingRollback(() => this.#executor.runCapturedWrite(writes, statement));
      },
      run: (statement) => this.#run(this.#requireClientForMerge(), statement, 'number'),
      asReplication: (action) => this.#requireClientForMerge() && this.runWithoutSchemaTriggers(action),
      markSequenceChanged: (table) => this.#requireClient().touchedSequences.add(table),
    };
  }

  /** Returns the open client transaction, exempted from the size limit and from the multi-primary rules for clients. */
  #requireClientForMerge(): ClientTransaction {
    const client = this.#requireClient();
    client.isMerging = true;
    this.#sizeLimit.disable();
    return client;
  }

  /**
   * Begins the SQLite transaction of a batch and takes the write lock.
   * @param foreignKeys false: foreign keys are not enforced, and their actions do not run, as after `PRAGMA foreign_keys = OFF`
   * @throws QuorateError DATABASE_LOCKED
   */
  begin({ foreignKeys = true }: { readonly foreignKeys?: boolean | undefined } = {}): void {
    withErrorsOf(this.#db, () => {
      if (this.#enforcesForeignKeys !== foreignKeys) {
        // Inside a transaction SQLite ignores this pragma.
        this.#db.exec(`PRAGMA foreign_keys = ${foreignKeys ? 'ON' : 'OFF'}`);
        this.#enforcesForeignKeys = foreignKeys;
        // Without foreign keys statements write to fewer tables, so their capture triggers may be missing.
        this.#preparer.clear();
      }
      this.#savepoints.begin();
      try {
        this.beforeWrites();
      } catch (error) {
        this.#savepoints.rollback();
        throw error;
      }
      this.#replayCheck?.onBegin();
    });
  }

  /** Commits the batch, which makes its changes visible to readers. */
  commit(): void {
    assertInvariant(
      this.#clientTransaction === undefined,
      'a group commits only changes that were returned for the log',
    );
    withErrorsOf(this.#db, () => this.beforeCommit());
    // FTS3 and FTS4 must not merge index segments during COMMIT, because the log would lack these writes.
    withErrorsOf(this.#db, () => this.#capture.automaticMerges.commitWithoutMerges(() => this.#savepoints.commit()));
    this.#compaction = undefined;
    this.#reclaimSpace();
    this.#replayCheck?.onCommit();
  }

  /** Rolls back the whole batch, unless SQLite has already done so. @param cause the error that makes this necessary */
  rollback(cause?: unknown): void {
    this.#detectDiskFull(cause);
    try {
      withErrorsOf(this.#db, () => this.#savepoints.rollback());
    } finally {
      this.#rollbackCount += 1;
      this.#closeClient();
    }
    this.#reclaimSpace();
  }

  /** Begins a client transaction inside the batch. */
  beginClient({ pragmas, mayUndoBatch = false }: ClientTransactionOptions = {}): void {
    const skipsSavepoint = mayUndoBatch && this.#skipsFirstSavepoint;
    const start = withErrorsOf(this.#db, () => (skipsSavepoint ? this.#savepoints.top : this.#savepoints.push()));
    const client = new ClientTransaction(start, this.#catalogue.current);
    this.#clientTransaction = client;
    withErrorsOf(this.#db, () => this.#pragmas.begin(pragmas));
    if (pragmas !== undefined) {
      client.dialect = pragmas;
      withErrorsOf(this.#db, () =>
        pragmaStatements(pragmas).map((statement) => this.#run(client, statement, 'number')),
      );
    }
  }

  /**
   * Runs one statement of the open client transaction. A failed statement is undone completely (OR FAIL and RAISE(FAIL)
   * included). The client transaction stays open, unless `inTransaction` has become false.
   *
   * @throws QuorateError INVALID_ARGUMENT, UNSUPPORTED_STATEMENT, TRANSACTION_TOO_LARGE, INTEGER_OUT_OF_RANGE, or an error of
   * SQLite
   */
  run(statement: Statement, options: { readonly bigint?: boolean | undefined } = {}): StatementResult {
    const client = this.#requireClient();
    if (this.#compaction !== undefined && isCompaction([statement])) {
      client.logsAutoVacuum ||= this.#compaction.logsAutoVacuum;
      this.#capture.buffer.append(operationKinds.marker, compactionMarker);
      return emptyResult;
    }
    const integerType = options.bigint === true ? 'bigint' : 'number';
    try {
      const result = withErrorsOf(this.#db, () => this.#run(client, statement, integerType));
      client.statementCount++;
      return result;
    } catch (error) {
      this.#multiPrimaryRules?.checkFailedStatement(client, error);
      throw error;
    }
  }

  #run(client: ClientTransaction, statement: Statement, integerType: IntegerType): StatementResult {
    // The functions of a program would notice a second run.
    this.#capture.mayRunAgain = this.#functions.current.length === 0;
    return this.#runDetectingRollback(() =>
      this.#executor.run(client, this.#pragmas.apply(client, statement), integerType),
    );
  }

  /** Runs a statement. If its error has made SQLite roll back the whole batch, this resets the state of the connection to match. */
  #runDetectingRollback<Result>(statement: () => Result): Result {
    try {
      return statement();
    } catch (error) {
      this.#detectDiskFull(error);
      const clientError = this.#sizeLimit.translateError(error);
      if (!this.#db.isTransaction) {
        this.rollback();
      }
      throw clientError;
    }
  }

  /**
   * Repeats changes of another primary inside the open client transaction: triggers of the schema do not fire, and the changes are
   * captured. Call it again after a rollback to a savepoint and after a schema change. Only with a `multiPrimaryRole`.
   */
  runWithoutSchemaTriggers<Result>(action: () => Result): Result {
    assertInvariant(this.multiPrimaryRole !== undefined, 'the database has several primaries');
    return withErrorsOf(this.#db, () => this.#privateSchema.asReplication(action));
  }

  /** Describes the result of a statement without running it. @throws QuorateError as `run` does */
  describe(sql: string): StatementDescription {
    return withErrorsOf(this.#db, () => this.#executor.describe(sql, this.#clientTransaction?.dialect));
  }

  /**
   * Completes the client transaction and returns its changes. If this throws, the client transaction is still open and must be
   * aborted.
   *
   * @param keyed the idempotency key of the transaction, with the id of its first record
   * @throws QuorateError CONSTRAINT_VIOLATION for a violated deferred foreign key; TRANSACTION_TOO_LARGE; INTERNAL if SQLite
   * has counted changes that were not captured
   */
  endClient(keyed?: KeyedTransaction): CapturedTransaction {
    const client = this.#requireClient();
    return withErrorsOf(this.#db, () => {
      // Full-text tables write their pending terms now, which can reach the size limit of the database.
      this.#runDetectingRollback(() => this.#capture.flush());
      refuseOnlyCreatingTemp(client);
      refuseHidingTemp(this.#db, client);
      if (client.usesTemp) {
        dropTempObjects(this.#db);
        this.#preparer.clear();
      }
      this.#updateRulesForSchema(client);
      this.#checkDeferredForeignKeys(client);
      this.#multiPrimaryRules?.checkWrittenRows(client, this.#capture.buffer);
      this.#sizeLimit.disable();
      // This logs what no trigger can capture: sqlite_sequence, sqlite_stat1, `user_version` and `application_id`.
      appendFinalState(this.#db, client, this.#capture.buffer);
      const earlierCount = this.#capture.buffer.countEarlierChunks();
      if (keyed !== undefined) {
        // A transaction has the id of its last record.
        const entry = { ...keyed, txId: keyed.txId + earlierCount };
        this.#idempotencyKeys.add(entry);
        this.#capture.buffer.append(operationKinds.key, encodeKeyedTransaction(entry));
      }
      this.#resetPragmas(client);
      this.#capture.finish();
      const captured = earlierCount === 0 ? this.#finishRecord(client) : this.#finishChunks(client);
      this.#savepoints.releaseAllSince(client.startSavepoint);
      this.#clientTransaction = undefined;
      this.#replayCheck?.add(captured);
      return captured;
    });
  }

  #finishRecord({ schemaAtStart }: ClientTransaction): CapturedTransaction {
    const operations = this.#capture.buffer.finishOperations();
    this.#schemaHistory.recordChange(schemaAtStart, this.#catalogue.current, operations);
    return { operations, schemaHash: this.schemaHash };
  }

  #finishChunks({ schemaAtStart }: ClientTransaction): CapturedTransaction {
    const { earlier: chunks, last, schemaOperations } = this.#capture.buffer.finishChunks();
    try {
      this.#schemaHistory.recordChange(schemaAtStart, this.#catalogue.current, schemaOperations);
    } catch (error) {
      chunks[Symbol.dispose]();
      throw error;
    }
    return { operations: last, schemaHash: this.schemaHash, earlier: { chunks, schemaHash: schemaAtStart.rows.hash } };
  }

  /**
   * Makes updates of these tables contain all values of the row before and after, for readers of the log that need complete rows.
   * This takes more space in the log, and changes nothing for replicas. Names are exactly as in the schema; set them again when a
   * table is renamed.
   */
  logFullRows(tables: Iterable<string>): void {
    this.#capture.buffer.fullRowTables = new Set(tables);
  }

  /** The content of a record that only marks a position in the log. */
  markerRecord(id: Uint8Array): CapturedTransaction {
    return { operations: markerOperations(id), schemaHash: this.schemaHash };
  }

  /** The transaction that recently used an idempotency key, in this batch or before it. */
  findByIdempotencyKey(key: string, nowMs: number): KeyedTransaction | undefined {
    return withErrorsOf(this.#db, () => this.#idempotencyKeys.find(key, nowMs));
  }

  /**
   * Rolls back the open client transaction, if there still is one, or the whole batch: see `beginClient`.
   * @param cause the error that makes this necessary
   */
  abortClient(cause?: unknown): void {
    this.#detectDiskFull(cause);
    const client = this.#clientTransaction;
    if (client === undefined) {
      return;
    }
    if (client.lacksSavepoint || !this.#db.isTransaction) {
      return this.rollback();
    }
    this.#sizeLimit.disable();
    withErrorsOf(this.#db, () => this.#savepoints.rollbackAndRelease(client.startSavepoint));
    this.#closeClient();
  }

  /**
   * Compacts the file; call this outside a transaction. The next client transaction may contain VACUUM, so that replicas do the
   * same.
   * @param autoVacuum the mode of the file afterwards. Default: the one that it has
   */
  compact(autoVacuum?: AutoVacuumMode): void {
    withErrorsOf(this.#db, () => {
      this.beforeWrites();
      this.#pragmas.trustSchema({ isTrusted: true });
      this.#privateSchema.remove();
      try {
        compactFile(this.#db, { autoVacuum, interruptibly: (vacuum) => this.#capture.interruptibly(vacuum) });
      } finally {
        this.#catalogue.refresh();
      }
      // An unchanged mode is logged too, for a replica that has missed it.
      this.#compaction = { logsAutoVacuum: autoVacuum !== undefined || readAutoVacuumMode(this.#db) !== 0 };
    });
  }

  /** How the file would get a mode of auto-vacuum. */
  autoVacuumChange(mode: AutoVacuumMode): AutoVacuumChange {
    return withErrorsOf(this.#db, () => autoVacuumChange(this.#db, mode));
  }

  override close(): void {
    this.#capture.shadowTables.discard();
    if (this.#replayCheck !== undefined) {
      this.#savepoints.rollback();
      this.#replayCheck.close();
    }
    this.#capture.buffer.clear();
    super.close();
  }

  #requireClient(): ClientTransaction {
    if (this.#clientTransaction === undefined) {
      throw new QuorateError('TRANSACTION_CLOSED', 'no client transaction is open');
    }
    return this.#clientTransaction;
  }

  /** Adapts the multi-primary rules to a changed schema in the same transaction, so that the members of a hub get both together. */
  #updateRulesForSchema(client: ClientTransaction): void {
    if (client.changesSchema) {
      const { buffer } = this.#capture;
      this.#multiPrimaryRules?.applyRenamesToRules(buffer, (statement) => this.#run(client, statement, 'number'));
      this.#capture.flush();
    }
  }

  /**
   * Checks deferred foreign keys without ending the client transaction, so that its client can repair the rows before `endClient`.
   * @throws QuorateError CONSTRAINT_VIOLATION
   */
  checkDeferredForeignKeys(): void {
    const client = this.#requireClient();
    withErrorsOf(this.#db, () => this.#runDetectingRollback(() => this.#checkDeferredForeignKeys(client)));
  }

  /** Checks deferred foreign keys if the transaction may have violated any. */
  #checkDeferredForeignKeys({ schemaAtStart, changesSchema, usesTemp }: ClientTransaction): void {
    const isDeferred = this.#preparer.authorizer.appliedPragmas.has('defer_foreign_keys');
    if (schemaAtStart.hasDeferredForeignKeys || changesSchema || usesTemp || isDeferred) {
      this.#deferredForeignKeys.check();
    }
  }

  /** Resets the pragmas that a transaction has set, which would otherwise affect the next client of this shared connection. */
  #resetPragmas(client: ClientTransaction | undefined): void {
    if (client?.usesTemp === true) {
      this.#preparer.authorizer.appliedPragmas.add('defer_foreign_keys');
    }
    this.#preparer.authorizer.resetPragmas();
  }

  /** Call this after the client transaction, if there is one, was rolled back. */
  #closeClient(): void {
    this.#sizeLimit.disable();
    this.#resetPragmas(this.#clientTransaction);
    this.#clientTransaction = undefined;
    if (this.#capture.clearCommitRefusal()) {
      // Whatever has made the capture fail, the next transaction starts with new triggers and statements.
      this.#capture.triggers.reset();
      this.#preparer.clear();
    }
  }

  #detectDiskFull(error: unknown): void {
    this.#hitDiskFull ||= isDiskFull(error);
  }

  #reclaimSpace(): void {
    if (this.#hitDiskFull) {
      this.#hitDiskFull = false;
      this.releaseRolledBackPages();
    }
  }
}
