/**
 * Runs clients' statements on a primary so that their changes are captured, mostly by TEMP triggers, as the log record that replicas apply.
 */
import type { DatabaseSync, StatementSync } from 'node:sqlite';
import { assertInvariant, type ErrorCode, QuorateError } from '../../errors/interface.ts';
import type { CaptureStrategy, RowByRowStrategy, ScanOrderStrategy, WriteSet } from '../capture/capture-strategy.ts';
import { AmbiguousRowidError, type ChangeCapture, type WriteResult } from '../capture/change-capture.ts';
import type { ClientTransaction } from '../capture/client-transaction.ts';
import { tableOfEarlyTypeCheck } from '../capture/conflict-triggers.ts';
import { parentWithoutUniqueKey, setsLastRowid } from '../capture/foreign-keys.ts';
import { rewritesWholeIndex } from '../capture/large-virtual-writes.ts';
import type { SavepointStack } from '../capture/savepoint-stack.ts';
import { reorderedByTrigger } from '../capture/update-order.ts';
import { WriterCounters } from '../capture/writer-counters.ts';
import { mapSqliteError, rethrowIfTransactionEnded } from '../driver/sqlite-errors.ts';
import type {
  Dialect,
  IntegerType,
  SqlValue,
  Statement,
  StatementDescription,
  StatementResult,
} from '../driver/types.ts';
import type { BoundParameters } from '../driver/value-binding.ts';
import { operationKinds } from '../encoding/operation-format.ts';
import type { PrimaryOptions } from '../files/primary-options.ts';
import type { PrivateSchema } from '../merge/private-schema.ts';
import { requireReplicasSupportSchema, validateSchemaChange } from '../schema/schema-rules.ts';
import { dropsTable, tempTableMarker } from '../schema/table-successors.ts';
import { parseSavepoint, requireSavepointRoom } from '../sql/statement-text.ts';
import { countersAfterFailure, unknownCounterOf } from '../statements/connection-counters.ts';
import { legacyAlterSql } from '../tables/schema-statements.ts';
import type { SchemaSnapshot, TableCatalogue } from '../tables/table-catalogue.ts';
import type { TableShape } from '../tables/table-shape.ts';
import type { ClientStatement, StatementPreparer } from './statement-preparer.ts';

interface ExecutorDependencies {
  readonly db: DatabaseSync;
  readonly catalogue: TableCatalogue;
  readonly capture: ChangeCapture;
  readonly savepoints: SavepointStack;
  readonly preparer: StatementPreparer;
  readonly privateSchema: PrivateSchema;
  /** Validates a schema change that has just run, and throws to refuse it. */
  readonly checkSchema: (before: SchemaSnapshot, after: SchemaSnapshot) => void;
  readonly options: PrimaryOptions;
}

/** A client's statement with its parameters. It can run several times, if a first attempt is undone. */
interface Execution {
  readonly statement: ClientStatement;
  readonly parameters: Statement['parameters'];
  readonly execute: () => StatementResult;
}

/** Ends the attempt of a statement whose changes a session cannot hold in memory. The statement then runs without one. */
class TooLargeForSessionError extends Error {
  readonly virtualTables: WriteSet['virtualTables'];

  constructor(writes: WriteSet, { statement }: Execution) {
    super('the changes of the statement do not fit into a session');
    // `optimize()` does not reveal its table, so it may write to all of them.
    this.virtualTables = statement.effects.callsFtsOptimize ? [] : writes.virtualTables;
  }
}

const rowSizeErrors: ReadonlySet<ErrorCode> = new Set(['MESSAGE_TOO_LARGE', 'QUERY_TOO_LARGE']);

/** With several primaries, an INSERT needs the triggers of its table, so all its rows see the same `last_insert_rowid()`. */
function requireSingleRow(result: StatementResult): StatementResult {
  if (result.changes > 1) {
    const message = 'an INSERT of several rows cannot call last_insert_rowid() in a multi-primary database';
    throw new QuorateError('UNSUPPORTED_STATEMENT', message, { hint: 'Pass the rowid as a parameter.' });
  }
  return result;
}

export const emptyResult: StatementResult = { columns: [], columnTypes: [], rows: [], changes: 0, lastInsertRowid: 0n };

/**
 * Runs the statements of client transactions by their `CaptureStrategy`. A failed statement is undone completely.
 *
 * Some statements fail only because of their capture triggers. They run again with a slower form of capture, so that the client gets the
 * result that SQLite would give without replication.
 */
export class ClientExecutor {
  readonly #db: DatabaseSync;
  readonly #catalogue: TableCatalogue;
  readonly #capture: ChangeCapture;
  readonly #savepoints: SavepointStack;
  readonly #preparer: StatementPreparer;
  /** A copy of the schema that only this connection uses, in which Quorate has rewritten definitions such as those of triggers. */
  readonly #privateSchema: PrivateSchema;
  readonly #counters: WriterCounters;
  /** Whether SQLite has begun to run the current statement. One that cannot be prepared leaves the counters as they are. */
  #hasStatementStarted = false;
  readonly #options: PrimaryOptions;
  readonly #readSchemaVersion: StatementSync;
  readonly #checkSchema: ExecutorDependencies['checkSchema'];

  constructor({
    db,
    catalogue,
    capture,
    savepoints,
    preparer,
    privateSchema,
    checkSchema,
    options,
  }: ExecutorDependencies) {
    this.#db = db;
    this.#catalogue = catalogue;
    this.#capture = capture;
    this.#savepoints = savepoints;
    this.#preparer = preparer;
    this.#privateSchema = privateSchema;
    this.#checkSchema = checkSchema;
    this.#options = options;
    this.#counters = new WriterCounters(db, capture);
    this.#readSchemaVersion = db.prepare('PRAGMA main.schema_version');
  }

  /** Describes the result of a statement without running it. */
  describe(sql: string, dialect?: Dialect): StatementDescription {
    const { columns, columnTypes } = this.#preparer.prepareForDescribe(sql, dialect);
    return { columns, columnTypes };
  }

  run(client: ClientTransaction, request: Statement, integerType: IntegerType): StatementResult {
    if (request.counters !== undefined) {
      client.counters = request.counters;
      client.keepsCounters = true;
    }
    this.#hasStatementStarted = false;
    this.#counters.guard.beginStatement();
    try {
      const result = this.#runWithBoundedSession(client, request, integerType);
      const counters = this.#hasStatementStarted
        ? this.#counters.countersAfterStatement(client.counters, result)
        : client.counters;
      client.counters = counters;
      const { columns, columnTypes, rows, changes, lastInsertRowid } = result;
      return client.keepsCounters ? { columns, columnTypes, rows, changes, lastInsertRowid, counters } : result;
    } catch (error) {
      // A statement that is refused for an unknown counter must be refused again if it is repeated.
      if (this.#hasStatementStarted && unknownCounterOf(error) === undefined) {
        client.counters = countersAfterFailure(client.counters, request.sql);
      }
      throw error;
    }
  }

  /** A session cannot be flushed inside a savepoint that may be rolled back, so this fallback is outside of all others. */
  #runWithBoundedSession(client: ClientTransaction, request: Statement, integerType: IntegerType): StatementResult {
    if (!client.isMerging) {
      this.#capture.flushIfLarge();
    }
    try {
      return this.#runWithCaptureFallback(client, request, integerType);
    } catch (error) {
      if (!(error instanceof TooLargeForSessionError)) {
        throw error;
      }
      this.#capture.flush();
      const retry = () => this.#runWithCaptureFallback(client, request, integerType);
      return this.#savepoints.atomically(() => this.#capture.withShadowDiff(error.virtualTables, retry));
    }
  }

  #runWithCaptureFallback(client: ClientTransaction, request: Statement, integerType: IntegerType): StatementResult {
    try {
      return this.#prepareAndRun(client, request, integerType);
    } catch (error) {
      rethrowIfTransactionEnded(this.#db, error);
      return this.#retryPrepare(error, client, request, integerType);
    }
  }

  /** Prepares and runs a statement again with other capture triggers or sentinels, if the present ones have caused the error. Otherwise rethrows it. */
  #retryPrepare(
    error: unknown,
    client: ClientTransaction,
    request: Statement,
    integerType: IntegerType,
  ): StatementResult {
    if (this.#counters.guard.wantsRetry(error)) {
      return this.#runWithCaptureFallback(client, request, integerType);
    }
    // Triggers cannot tell which row a REPLACE with the rowid -1 deletes, so the rows are compared before and after the statement.
    if (error instanceof AmbiguousRowidError && this.#preparer.captureNetEffect(error.table)) {
      return this.#runWithCaptureFallback(client, request, integerType);
    }
    // With capture triggers, SQLite refuses an INSERT into a table whose columns a foreign key refers to although they are not unique.
    const parent = parentWithoutUniqueKey(error, request.sql, this.#catalogue.current);
    if (parent !== undefined) {
      const insert = () => this.#prepareAndRun(client, request, integerType);
      return this.#savepoints.atomically(() =>
        // Both ways run without the table's triggers. One reads the new row by its rowid, the other compares all rows of the table.
        setsLastRowid(parent, request.sql)
          ? this.#capture.withReadBack(parent, insert)
          : this.#capture.withTableDiff(parent, insert),
      );
    }
    throw error;
  }

  #prepareAndRun(client: ClientTransaction, request: Statement, integerType: IntegerType): StatementResult {
    const statement = this.#preparer.prepare(request.sql, client.dialect);
    const bound = statement.bind(request);
    const { effects, finalState } = statement;
    // `keyBlocks` allocates automatic keys, and exists only in multi-primary and partial replication.
    if (statement.counterUse.readsTotalChanges || (effects.firesTriggers && this.#capture.keyBlocks !== undefined)) {
      this.#privateSchema.install();
    }
    // `finalState` names what the statement may change and no trigger captures, such as `sqlite_sequence`. It is logged at the end.
    if (finalState !== undefined) {
      client.markForLogging(this.#db, finalState);
    }
    const run = () =>
      this.#capture.interruptibly(() =>
        statement.returnsRows ? this.#fetchRows(statement, bound, integerType) : statement.execute(bound),
      );
    const execute = () => {
      this.#hasStatementStarted = true;
      return this.#counters.runWithClientCounters(statement.counterUse, client.counters, run);
    };
    const result = this.#runWithStrategy(statement.strategy, client, {
      statement,
      parameters: request.parameters,
      execute,
    });
    client.usesTemp ||= effects.createsTemp;
    return result;
  }

  #runWithStrategy(strategy: CaptureStrategy, client: ClientTransaction, execution: Execution): StatementResult {
    switch (strategy.kind) {
      case 'none':
        return execution.execute();
      case 'savepoint':
        return this.#runSavepointCommand(client, execution.statement);
      case 'rows':
        return strategy.writes.virtualTables !== undefined
          ? this.#writeVirtualTable(strategy.writes, client, execution)
          : this.#writeRows(strategy.writes, execution);
      case 'scan-order':
        return this.#updateInScanOrder(strategy, execution);
      case 'row-by-row':
        return this.#insertRowByRow(strategy, execution);
      case 'schema':
        return this.#runSchemaStatement(strategy.writes, client, execution);
    }
  }

  #fetchRows(statement: ClientStatement, bound: BoundParameters, integerType: IntegerType): StatementResult {
    const rows = statement.fetch(bound, integerType, { maxBytes: this.#options.maxResultBytes });
    const { columns, columnTypes } = statement;
    if (statement.counterUse.setsChanges === false) {
      return { columns, columnTypes, rows, changes: 0, lastInsertRowid: 0n };
    }
    const { changes, lastInsertRowid } = this.#counters.connectionCounters;
    return { columns, columnTypes, rows, changes: Number(changes), lastInsertRowid };
  }

  /**
   * Runs one statement that changes rows, captures them, and checks their number against SQLite's counters. The statement is undone if it
   * fails. Multi-primary merges and imports use this, too.
   */
  runCapturedWrite<Result extends WriteResult>(writes: WriteSet, statement: () => Result): Result {
    if (writes.virtualTables !== undefined) {
      // FTS3 and FTS4 must not merge the index segments of these tables during COMMIT, when the record is already in the log.
      this.#capture.automaticMerges.trackWrites(writes.virtualTables);
      this.#capture.shadowTables.open();
    }
    const captured = () => this.#capture.run(writes, statement);
    return writes.undoneBy === 'sqlite'
      ? this.#savepoints.runWithoutSavepoint(captured)
      : this.#savepoints.atomically(captured);
  }

  #writeRows(writes: WriteSet, execution: Execution): StatementResult {
    try {
      return this.runCapturedWrite(writes, execution.execute);
    } catch (error) {
      rethrowIfTransactionEnded(this.#db, error);
      return this.#retryWrite(error, writes, execution);
    }
  }

  /**
   * Runs a statement again if its usual triggers may have caused the error: with its changes spilled to disk, or with a diff of the whole
   * table. Otherwise rethrows the error. Each form of capture is tried at most once for a table.
   */
  #retryWrite(error: unknown, writes: WriteSet, execution: Execution): StatementResult {
    const capture = this.#capture;
    const retry = () => this.#writeRows(writes, execution);
    if (capture.exceedsMemoryLimit) {
      return this.#retryOnDisk(error, writes, execution);
    }
    const schema = this.#catalogue.current;
    // Capture triggers can cause an error by changing the order of updates, or by making SQLite check the types of a skipped row.
    const table =
      reorderedByTrigger(error, execution.statement.effects, schema) ?? tableOfEarlyTypeCheck(error, schema);
    if (table === undefined || capture.isDiffed(table)) {
      throw error;
    }
    this.#tryWithoutTriggers(table, execution);
    return this.#savepoints.atomically(() => capture.withTableDiff(table, retry));
  }

  /** Runs a statement again whose changes have exceeded the memory. A spill is preferred, because a diff reads the whole table. */
  #retryOnDisk(error: unknown, writes: WriteSet, execution: Execution): StatementResult {
    const capture = this.#capture;
    const retry = () => this.#writeRows(writes, execution);
    if (capture.shadowTables.recording !== undefined) {
      throw new TooLargeForSessionError(writes, execution);
    }
    const table = capture.overflowingTable;
    if (table === undefined || capture.isDiffed(table)) {
      throw error;
    }
    const spillable = capture.spillableTables(writes.tables);
    if (spillable.includes(table)) {
      try {
        return this.#savepoints.atomically(() => capture.withSpill(spillable, retry));
      } catch (spillError) {
        rethrowIfTransactionEnded(this.#db, spillError);
        // A spilled update has the old and the new values in one row, which can exceed the limit for a row.
        if (!rowSizeErrors.has(mapSqliteError(spillError).code)) {
          throw spillError;
        }
      }
    }
    return this.#savepoints.atomically(() => capture.withTableDiff(table, retry));
  }

  /** Runs a statement without the capture triggers of a table, and undoes it. @throws the error that it has in SQLite alone */
  #tryWithoutTriggers(table: TableShape, { execute }: Execution): void {
    const savepoint = this.#savepoints.push();
    try {
      this.#capture.dryRunWithoutTriggers(table, execute);
    } catch (error) {
      rethrowIfTransactionEnded(this.#db, error);
      // The triggers of other tables have ended it, so only the next attempt can tell.
      if (!this.#capture.exceedsMemoryLimit) {
        throw error;
      }
    } finally {
      this.#savepoints.rollbackAndRelease(savepoint);
    }
  }

  /** Runs a write to a virtual table, and logs tables that it creates: FTS3 adds its `…_stat` table without a schema statement. */
  #writeVirtualTable(writes: WriteSet, client: ClientTransaction, execution: Execution): StatementResult {
    const { sql, effects } = execution.statement;
    const parameters = Object.values(execution.parameters ?? []) as SqlValue[];
    const isWholeIndex = effects.callsFtsOptimize || rewritesWholeIndex(sql, parameters);
    if (isWholeIndex && !this.#capture.shadowTables.isSuspended && !this.#capture.fitsInMemory) {
      throw new TooLargeForSessionError(writes, execution);
    }
    const version = this.#readSchemaVersion.get()?.schema_version;
    const result = this.#writeRows(writes, execution);
    this.#capture.chargeVirtualWrite(parameters);
    try {
      if (this.#readSchemaVersion.get()?.schema_version !== version) {
        this.#logImplicitTables(client);
      }
      return result;
    } catch (error) {
      // A savepoint could undo the statement now, but it would make every write to a full-text index flush its pending terms.
      this.#capture.refuseCommit(mapSqliteError(error));
      throw error;
    }
  }

  /** Logs the creation of new tables. `writable_schema = RESET` makes a replica reopen its virtual tables, so that they see them. */
  #logImplicitTables(client: ClientTransaction): void {
    const before = this.#catalogue.current;
    const { tables } = this.#catalogue.refresh();
    this.#capture.triggers.removeOutdatedTriggers(before);
    this.#preparer.clear();
    client.changesSchema = true;
    for (const [name, { sql }] of tables) {
      if (!before.tables.has(name)) {
        const statements = `${sql}; PRAGMA writable_schema = RESET`;
        this.#capture.buffer.append(operationKinds.schema, Buffer.from(statements, 'utf8'));
      }
    }
  }

  /**
   * Runs an UPDATE in the order of SQLite's index scan, which capture triggers would change to the order of rowids. The order only matters
   * for several rows, and most updates change one, so it first runs like any other statement.
   */
  #updateInScanOrder(strategy: ScanOrderStrategy, execution: Execution): StatementResult {
    const { writes } = strategy;
    return this.#savepoints.atomically(() => {
      const start = this.#savepoints.top;
      const result =
        this.#trySingleRow(strategy, execution) ?? this.#capture.updateInScanOrder(strategy, execution.execute);
      if (result !== undefined) {
        return result;
      }
      this.#savepoints.rollbackTo(start);
      const update = () => this.#writeRows(writes, execution);
      return this.#capture.exceedsMemoryLimit ? this.#capture.withTableDiff(strategy.table, update) : update();
    });
  }

  /**
   * Runs an INSERT so that each row sees the `last_insert_rowid()` of the one before, which capture triggers would prevent. That only
   * matters for several rows, so it first runs like any other statement.
   */
  #insertRowByRow(strategy: RowByRowStrategy, execution: Execution): StatementResult {
    const { writes, table, onlyAddsRows } = strategy;
    if (this.#capture.keyBlocks !== undefined) {
      return this.#savepoints.atomically(() => requireSingleRow(this.#writeRows(writes, execution)));
    }
    return this.#savepoints.atomically(() => {
      const start = this.#savepoints.top;
      const result =
        this.#trySingleRow(strategy, execution) ??
        (onlyAddsRows ? this.#capture.insertRowByRow(table, execution.execute) : undefined);
      if (result !== undefined) {
        return result;
      }
      this.#savepoints.rollbackTo(start);
      return this.#capture.withTableDiff(table, () => this.#writeRows(writes, execution));
    });
  }

  /** Runs a statement with its capture triggers, and undoes it unless it has changed at most one row. Call this in a new savepoint. */
  #trySingleRow(strategy: ScanOrderStrategy | RowByRowStrategy, execution: Execution): StatementResult | undefined {
    if (strategy.resolvesConflicts) {
      return undefined;
    }
    const start = this.#savepoints.top;
    const result = this.#runUnlessConstraintFails(() => this.#writeRows(strategy.writes, execution));
    if (result !== undefined && result.changes <= 1) {
      return result;
    }
    this.#savepoints.rollbackTo(start);
    return undefined;
  }

  /** Runs an action, and returns undefined instead of throwing if it violates a constraint. */
  #runUnlessConstraintFails<Result>(action: () => Result): Result | undefined {
    try {
      return action();
    } catch (error) {
      rethrowIfTransactionEnded(this.#db, error);
      if (mapSqliteError(error).code === 'CONSTRAINT_VIOLATION') {
        return undefined;
      }
      throw error;
    }
  }

  #runSchemaStatement(writes: WriteSet, client: ClientTransaction, execution: Execution): StatementResult {
    const { effects } = execution.statement;
    this.#capture.flush();
    if (effects.changesSchema) {
      this.#privateSchema.remove();
    }
    const changes = this.#savepoints.atomically(() => this.#changeSchema(writes, client, execution));
    this.#preparer.clear();
    client.changesSchema ||= effects.changesSchema;
    return { ...emptyResult, changes };
  }

  /** Returns the number of rows that DROP TABLE has deleted. */
  #changeSchema(writes: WriteSet, client: ClientTransaction, execution: Execution): number {
    const { sql, effects } = execution.statement;
    const before = this.#catalogue.current;
    this.#capture.triggers.removeBeforeSchemaChange(sql, effects.alteredTables);
    if (writes.virtualTables !== undefined) {
      this.#capture.shadowTables.openFor(writes.tables);
    }
    const { changes } = this.#writeRows(writes, execution);
    this.#capture.flush();
    const after = this.#catalogue.refresh(sql);
    validateSchemaChange(before, after, effects.createdTable);
    this.#checkSchema(before, after);
    this.#capture.triggers.removeOutdatedTriggers(before);
    if (!after.rows.equals(before.rows)) {
      const loggedSql = this.#isLegacyAlterTableOn() ? legacyAlterSql(sql, before.tables, after.tables) : sql;
      // The log does not show TEMP tables. The marker, an SQL comment, tells its readers that the dropped rows may be copied back from one.
      const mayRebuild = client.usesTemp && this.#capture.keyBlocks !== undefined && dropsTable(sql);
      this.#logSchemaChange(before, execution.statement, mayRebuild ? loggedSql + tempTableMarker : loggedSql);
    }
    return changes;
  }

  #logSchemaChange(before: SchemaSnapshot, statement: ClientStatement, sql: string): void {
    const { tableFromSelect } = statement.effects;
    const table = tableFromSelect === undefined ? undefined : this.#catalogue.current.tables.get(tableFromSelect);
    const { buffer } = this.#capture;
    const loggedSql = table?.sql ?? sql;
    requireReplicasSupportSchema(before, loggedSql, this.#options.readers?.());
    buffer.append(operationKinds.schema, Buffer.from(loggedSql, 'utf8'));
    if (table !== undefined) {
      this.#capture.captureAllRows(table);
      buffer.closeRowsOperation();
    }
  }

  /** Whether `PRAGMA legacy_alter_table` is on. SQLite is asked for the value, because it accepts many spellings of "on". */
  #isLegacyAlterTableOn(): boolean {
    const isSet = this.#preparer.authorizer.appliedPragmas.has('legacy_alter_table');
    return isSet && Number(this.#db.prepare('PRAGMA legacy_alter_table').get()?.legacy_alter_table) === 1;
  }

  #runSavepointCommand(client: ClientTransaction, statement: ClientStatement): StatementResult {
    const { action, name } = parseSavepoint(statement.sql);
    const savepoints = this.#savepoints;
    if (action === 'savepoint') {
      requireSavepointRoom(savepoints.top.depth - client.startSavepoint.depth);
      this.#capture.flush();
      savepoints.push(name);
      return emptyResult;
    }
    const savepoint = savepoints.find(name);
    if (savepoint === undefined) {
      // SQLite knows no savepoint by a client's name, so this throws its own error.
      statement.statement.run();
    }
    assertInvariant(savepoint !== undefined, 'SQLite refuses an unknown savepoint');
    if (action === 'release') {
      savepoints.release(savepoint);
    } else {
      savepoints.rollbackTo(savepoint);
    }
    return emptyResult;
  }
}
