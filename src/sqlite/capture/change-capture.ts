/**
 * Captures the row changes of a primary's transaction and encodes them as the operations of a log record. Replicas apply these rows instead
 * of running the SQL again, so the record must contain exactly what SQLite has stored (invariant I4).
 *
 * SQLite's session extension would be the obvious way, but it skips rows without a primary key and records neither rowids nor the order of
 * changes. A replica would lack rows, or give them other rowids. So each table that is written gets TEMP triggers (`capture-triggers.ts`),
 * which pass every changed row to SQL functions that this file registers. Normally these are AFTER triggers, and the row is encoded at once
 * into the `CaptureBuffer`.
 *
 * Triggers do not see everything, and their presence changes how SQLite runs some statements. These cases take other ways:
 *
 * - Foreign-key actions and BEFORE triggers can change a table again before its AFTER trigger fires. Such tables are captured as the net
 *   effect of each statement, by comparing the touched rows before and after it (`net-capture.ts`).
 * - REPLACE deletes rows without firing triggers, so a BEFORE trigger looks up the conflicting rows (`conflict-triggers.ts`).
 * - The shadow tables of virtual tables cannot have triggers, so a session records them (`shadow-capture.ts`).
 * - node:sqlite keeps the arguments of all function calls until a statement ends. So after its first rows, the optional extension
 *   encodes the changes (`native-encoder.ts`). A statement that still needs too much memory is
 *   undone, and runs again with triggers that spill its changes to disk (`capture-spill.ts`).
 *   If that is not possible, as for net effects and shadow tables, the table is compared with a copy on disk (`table-copy.ts`).
 * - Where a trigger would change the result of a statement, `ClientExecutor` runs it without the triggers of that table, and its rows are
 *   read separately: see `updateInScanOrder`, `insertRowByRow`, `withReadBack` and `withTableDiff`.
 *
 * A missed row would let replicas diverge silently. So the captured rows are counted and compared with SQLite's own change counters
 * (`capture-audit.ts`), whether a client, a merge or an import has sent the statement. After a shortfall in `run`, `finish` refuses the
 * record, so that the transaction cannot commit. `SavepointStack` rewinds the capture at every rollback, so that undone changes never reach
 * the log (I8). `../DESIGN.md` has the details of each case.
 */
import type { DatabaseSync } from 'node:sqlite';
import { assertInvariant, QuorateError } from '../../errors/interface.ts';
import { quoteIdentifier } from '../../sql-text/interface.ts';
import { runInterruptibly } from '../driver/progress-handler.ts';
import { mapSqliteError, rethrowIfTransactionEnded } from '../driver/sqlite-errors.ts';
import { iterateStatement } from '../driver/sqlite-statement.ts';
import type { SqlValue, StatementResult } from '../driver/types.ts';
import { changeFlags, rowItemKindMask, rowItems } from '../encoding/operation-format.ts';
import { contentSizeSql } from '../files/database-file.ts';
import {
  allowsChunks,
  defaultMinNativeRows,
  type HeldBytesLimits,
  heldBytesLimitsOf,
  maxRecordBytesOf,
  type PrimaryOptions,
} from '../files/primary-options.ts';
import { hasHiddenRowid } from '../operations/row-identity.ts';
import {
  captureChunksFunctionName,
  captureFunctionName,
  captureRawFunctionName,
  mayReplaceFunctionName,
  rowsPerProgressReport,
  spillProgressFunctionName,
  storeChunkFunctionName,
} from '../statements/internal-functions.ts';
import type { KeyBlocks } from '../tables/key-blocks.ts';
import type { TableCatalogue } from '../tables/table-catalogue.ts';
import type { TableShape } from '../tables/table-shape.ts';
import { AutomaticMerges } from './automatic-merges.ts';
import { CaptureAudit, type ChangeCounter } from './capture-audit.ts';
import { type BufferOptions, CaptureBuffer, type CaptureMark, RowEncoder } from './capture-buffer.ts';
import { CaptureSpill, canSpill } from './capture-spill.ts';
import { internalWriteSet, type ScanOrderStrategy, type WriteSet } from './capture-strategy.ts';
import {
  captureAllRowsSql,
  captureRowSql,
  dryRunUpdateTrigger,
  fitsNativeEncoder,
  nativeDeclinesSql,
  type ValueForm,
} from './capture-triggers.ts';
import { virtualRowFunctionName } from './large-virtual-writes.ts';
import { NativeEncoder } from './native-encoder.ts';
import { NetEffectCapture } from './net-capture.ts';
import { ReplacedRows } from './replaced-rows.ts';
import { ShadowCapture } from './shadow-capture.ts';
import { TableCopy } from './table-copy.ts';
import { TriggerInstaller } from './trigger-installer.ts';

/** Memory that node:sqlite needs for a value passed to a function, besides its text, and the extra for a blob, in bytes. */
const valueOverheadBytes = 32;
const blobOverheadBytes = 256;
/** Memory for the net effect of a row after the statement has ended and its values are released, in bytes. */
const netEffectRowBytes = 128;
/** An estimate of the memory that a session needs for one changed row of a virtual table, in bytes. */
const virtualRowBytes = 1024;

/** One row is reported up to this many times. The disk would save no memory for a statement that changes only one large row. */
const maxChargesOfOneRow = 8;

/** What was captured up to a savepoint. */
export interface CaptureState {
  readonly buffer: CaptureMark;
  /** Identifies the recording of shadow tables that was open; undefined if there was none. */
  readonly recording: object | undefined;
  readonly capturedRows: number;
}

/** What the capture needs to know of a statement's result. */
export type WriteResult = Pick<StatementResult, 'changes' | 'lastInsertRowid'>;

/**
 * Aborts a REPLACE whose new row has the explicit rowid -1. In a BEFORE trigger, -1 also means that SQLite will choose the rowid, so
 * `replacedRowsTrigger` has not looked for a row with it. The statement must run again, captured as net effect.
 */
export class AmbiguousRowidError extends Error {
  readonly table: TableShape;

  constructor(table: TableShape) {
    super(`the row that the row -1 of ${table.name} replaces is unknown`);
    this.table = table;
  }
}

/** The changes of the open client transaction. */
export class ChangeCapture {
  readonly buffer: CaptureBuffer;
  readonly triggers: TriggerInstaller;
  readonly shadowTables: ShadowCapture;
  readonly automaticMerges: AutomaticMerges;
  /** Allocates automatic keys in a database with several primaries; undefined in others. */
  readonly keyBlocks: KeyBlocks | undefined;
  readonly #db: DatabaseSync;
  readonly #catalogue: TableCatalogue;
  readonly #encoder: RowEncoder;
  readonly #nativeEncoder: NativeEncoder | undefined;
  readonly #minNativeRows: number;
  /** The value of `#capturedRows` from which the running statement uses the native encoder. */
  #nativeFromRow = Number.POSITIVE_INFINITY;
  readonly #netCapture: NetEffectCapture;
  readonly #spill: CaptureSpill;
  readonly #audit: CaptureAudit;
  readonly #heldBytesLimits: HeldBytesLimits;
  /** Whether it is harmless to run the next statements a second time. Otherwise they get more memory. */
  mayRunAgain = true;
  readonly #onUncapturedChanges: PrimaryOptions['onShortfall'];
  /** Why the transaction must not commit: SQLite has changes that the buffer lacks. */
  #commitRefusal: QuorateError | undefined;
  /** Whether the running statement may replace rows. */
  #statementMayReplace = false;
  /** The table of a running `updateInScanOrder`. */
  #scannedTable: TableShape | undefined;
  /** The tables that `withTableDiff` is capturing. */
  readonly #diffedTables = new Set<TableShape>();
  /** Whether a query of `#captureQuery` is running. Its rows are final, and it holds only one at a time. */
  #isQuerying = false;
  /** The table of the change at which the last statement has exceeded its memory. */
  #overflowingTable: TableShape | undefined;
  /** The table of a running `withReadBack`. */
  #readBackTable: TableShape | undefined;
  /** The table for which `#hasInserted` tells whether the running statement has inserted a row. */
  #watchedTable: TableShape | undefined;
  #hasInserted = false;
  #spilledRows = 0;
  readonly #onProgress: PrimaryOptions['onProgress'];
  /** Rows that the transaction has changed, and that number with the rows that are still spilled. */
  #capturedRows = 0;
  #changedRows = 0;
  /** Memory held by trigger arguments since the statement started; SQLite releases it when the statement ends. */
  #argumentMemoryBytes = 0;
  #chargeCount = 0;
  /** Values of the current change, for tables whose values do not fit into one call. */
  readonly #wideRowChunks: (readonly SqlValue[])[] = [];

  constructor(db: DatabaseSync, catalogue: TableCatalogue, keys: KeyBlocks | undefined, options: PrimaryOptions) {
    const limitBytes = maxRecordBytesOf(options);
    const bufferOptions = bufferOptionsOf(options, { hasSeveralPrimaries: keys !== undefined });
    this.#db = db;
    this.keyBlocks = keys;
    this.#heldBytesLimits = heldBytesLimitsOf(options);
    this.#onUncapturedChanges = options.onShortfall;
    this.#onProgress = options.onProgress;
    this.#catalogue = catalogue;
    this.buffer = new CaptureBuffer(limitBytes, bufferOptions);
    this.buffer.logsPrimaryKeys = keys !== undefined;
    this.#encoder = new RowEncoder(this.buffer);
    this.#netCapture = new NetEffectCapture(db, catalogue, limitBytes);
    // With several primaries, the key allocator must see each rowid before the next row is inserted.
    this.#nativeEncoder = keys === undefined ? NativeEncoder.of(db) : undefined;
    this.#minNativeRows = options.minNativeRows ?? defaultMinNativeRows;
    this.triggers = new TriggerInstaller(db, catalogue, { hasNativeEncoder: this.#nativeEncoder !== undefined });
    this.shadowTables = new ShadowCapture(db, catalogue, this.buffer);
    this.automaticMerges = new AutomaticMerges(db, catalogue);
    this.#spill = new CaptureSpill(db, this.triggers, bufferOptions.chunks === undefined ? limitBytes : undefined);
    this.#audit = new CaptureAudit(db);
    const functionOptions = { useBigIntArguments: true, varargs: true };
    db.function(captureFunctionName, functionOptions, (...values) =>
      this.#chargeAndCapture(values as SqlValue[], 'plain'),
    );
    db.function(captureRawFunctionName, functionOptions, (...values) =>
      this.#chargeAndCapture(values as SqlValue[], 'raw'),
    );
    db.function(storeChunkFunctionName, functionOptions, (...values) => this.#storeChunk(values as SqlValue[]));
    db.function(captureChunksFunctionName, functionOptions, (...values) =>
      this.#captureChunkedRow(values as SqlValue[]),
    );
    db.function(spillProgressFunctionName, () => {
      this.#reportProgress(Math.max(this.#changedRows, this.#capturedRows) + rowsPerProgressReport);
      return null;
    });
    db.function(virtualRowFunctionName, functionOptions, () => {
      this.#chargeMemory(virtualRowBytes);
      return 1;
    });
    db.function(mayReplaceFunctionName, (table) => Number(this.#mayReplace(catalogue.shapeByNumber(table as number))));
  }

  /**
   * Runs one statement that changes rows, and captures its changes. Call this inside `SavepointStack.runWithoutSavepoint` or a savepoint,
   * and after `shadowTables.open` if it writes to a virtual table.
   * @throws QuorateError INTERNAL if it has changed rows that were not captured; then the transaction cannot commit
   */
  run<Result extends WriteResult>(writes: WriteSet, statement: () => Result): Result {
    this.#beginStatement();
    this.#statementMayReplace = writes.mayReplaceRows;
    const replaced =
      writes.tablesWithUnpredictableReplace.length > 0
        ? new ReplacedRows(
            this.#db,
            writes.tablesWithUnpredictableReplace.filter((table) => !this.isDiffed(table)),
          )
        : undefined;
    try {
      this.#audit.begin(this.#usableCounter(writes), writes.tables);
      const result = this.#withNativeEncoder(statement);
      this.#audit.end(result.changes);
      this.#spilledRows = this.#spill.drain((query) => this.#captureQuery(query));
      this.#audit.subtractSpilledRows(this.#spilledRows);
      this.#readBackInsertedRow(result);
      this.#netCapture.writeNetEffect(this.buffer, replaced?.read());
      this.#failIfUncaptured(this.#audit.checkRows());
      this.shadowTables.addRecordedBytes(this.#argumentMemoryBytes);
      return result;
    } catch (error) {
      // A session may have recorded the row at which the statement has failed, before any trigger saw it.
      for (const name of this.shadowTables.recording === undefined ? [] : writes.tables) {
        this.#audit.markTableCaptured(name);
      }
      throw error;
    } finally {
      replaced?.close();
    }
  }

  #withNativeEncoder<Result>(statement: () => Result): Result {
    this.#nativeFromRow = this.#capturedRows + this.#minNativeRows;
    try {
      const result = statement();
      if (this.#nativeEncoder?.isActive) {
        this.#takeLastNativeBatch();
      }
      return result;
    } finally {
      this.#nativeFromRow = Number.POSITIVE_INFINITY;
      this.#nativeEncoder?.end();
    }
  }

  /** The buffer has room for the batch. If it fails nevertheless, SQLite can no longer undo the statement alone. */
  #takeLastNativeBatch(): void {
    try {
      this.#takeNativeBatch();
    } catch (error) {
      this.refuseCommit(mapSqliteError(error));
      throw error;
    }
  }

  #takeNativeBatch(): void {
    this.#nativeEncoder?.take((tableNumber, item) => {
      const table = this.#catalogue.shapeByNumber(tableNumber);
      if (item.length > 0) {
        this.buffer.addEncoded(table, item, this.#changeFlagsOf(table, (item[0] as number) & rowItemKindMask));
      }
      this.#countCapturedRow(table);
    });
  }

  /** The inserts and deletes of a REPLACE stay in JavaScript, where another trigger reports the replaced rows between them. */
  #canEncodeNatively(table: TableShape, changeKind: number): boolean {
    const isSupported =
      changeKind === rowItems.update ? !this.buffer.fullRowTables.has(table.name) : !this.#hasReplaceTrigger(table);
    return isSupported && fitsNativeEncoder(table);
  }

  #hasReplaceTrigger(table: TableShape): boolean {
    return this.#mayReplace(table) && this.#catalogue.current.replacedTables.has(table.name);
  }

  #beginStatement(): void {
    this.#argumentMemoryBytes = 0;
    this.#chargeCount = 0;
    this.#overflowingTable = undefined;
    this.#spilledRows = 0;
    this.#audit.resetStatement();
    this.keyBlocks?.beginStatement();
  }

  /** Call this after internal writes that precede a statement inside `run`, so that they do not count as its changes. */
  restartAudit(): void {
    this.#audit.restart();
  }

  /**
   * The number of rows that the last statement has changed, including those of triggers and foreign keys. Undefined if the audit does not
   * use `total_changes()` for it, which is already known while it runs.
   */
  get auditedTotalChanges(): number | undefined {
    return this.#audit.totalChangedRows;
  }

  /** The rows that the last statement has written to the table of `CaptureSpill`. SQLite counts them as changes. */
  get spilledRows(): number {
    return this.#spilledRows;
  }

  /**
   * Watches the next statement for inserts into this table; `hasInserted` has the result. Returns false if inserts cannot be seen, because
   * the table's usual triggers are swapped out.
   */
  watchInserts(table: TableShape): boolean {
    this.#watchedTable = table;
    this.#hasInserted = false;
    return !this.triggers.hasSwappedTriggers(table);
  }

  /** Whether a row was inserted into the table of `watchInserts` since that call. */
  get hasInserted(): boolean {
    return this.#hasInserted;
  }

  /**
   * The counter that the audit can rely on. `total_changes()` includes the rows of shadow tables and of diffed tables, which no trigger
   * reports. Then only the statement's own rows are checked, unless their table is diffed.
   */
  #usableCounter({ auditCounter: counter, tables: [ownTable] }: WriteSet): ChangeCounter {
    if (this.#diffedTables.size === 0 && this.shadowTables.recording === undefined) {
      return counter;
    }
    if (this.#diffedTables.values().some(({ name }) => name === ownTable)) {
      return 'none';
    }
    return counter === 'own' || counter === 'total' ? 'own' : 'none';
  }

  #readBackInsertedRow({ changes, lastInsertRowid }: WriteResult): void {
    if (this.#readBackTable !== undefined && changes > 0) {
      this.#captureQuery(captureRowSql(this.#readBackTable, lastInsertRowid));
    }
  }

  /** Captures all rows of a new table as if they had just been inserted. @param condition for the rows `t`, if only some are new */
  captureAllRows(table: TableShape, condition = 'true'): void {
    this.run(internalWriteSet(this.#catalogue.current, table, []), () => {
      const isDeclined = this.#nativeEncoder === undefined ? '1' : nativeDeclinesSql(table, rowItems.insert, ['t']);
      // SQLite may evaluate the terms of an AND in any order, but those of iif() only as needed.
      this.#captureQuery(`${captureAllRowsSql(table)} WHERE ${condition} AND iif(${condition}, ${isDeclined}, 0)`);
      return { changes: this.#countRows(table, condition), lastInsertRowid: 0n };
    });
  }

  #countRows({ name }: TableShape, condition: string): number {
    const sql = `SELECT count(*) AS rows FROM main.${quoteIdentifier(name)} AS t WHERE ${condition}`;
    return Number(this.#db.prepare(sql).get()?.rows);
  }

  /**
   * Runs an INSERT that only adds rows to one table, without the triggers of that table, so that each row sees the `last_insert_rowid()` of
   * the one before. Then captures the rows after the largest earlier rowid. Call this in a savepoint.
   * @returns undefined if a new row has a smaller rowid. The caller must then roll back
   */
  insertRowByRow(table: TableShape, insert: () => StatementResult): StatementResult | undefined {
    const rowid = `t.${quoteIdentifier(table.keyColumns[0]?.name ?? '')}`;
    const last = this.#db.prepare(`SELECT max(${rowid}) AS id FROM main.${quoteIdentifier(table.name)} AS t`).get()?.id;
    const condition = last === null ? 'true' : `${rowid} > ${last}`;
    this.#beginStatement();
    const result = this.triggers.withSwappedTriggers(table, [], insert);
    if (this.#countRows(table, condition) !== result.changes) {
      return undefined;
    }
    this.captureAllRows(table, condition);
    return result;
  }

  /** Runs a query that calls the capture functions. It must return a row for each change, because only that releases their arguments. */
  #captureQuery(sql: string): void {
    this.#isQuerying = true;
    try {
      for (const _ of iterateStatement(this.#db.prepare(sql, { returnArrays: true }), [])) {
        // The capture functions do the work.
      }
    } finally {
      this.#isQuerying = false;
    }
  }

  /** Call this between two statements of a client, so that many small ones do not fill the memory with one session. */
  flushIfLarge(): void {
    if (this.shadowTables.recordedBytes > this.#heldBytesLimits.usual) {
      this.flush();
    }
  }

  /** Counts a write to a virtual table, with these parameters, towards the limit of `flushIfLarge`. */
  chargeVirtualWrite(parameters: readonly SqlValue[]): void {
    this.shadowTables.addRecordedBytes(virtualRowBytes + memoryBytesOf(parameters));
  }

  /** Whether the database is so small that a session may hold a whole index of it. */
  get fitsInMemory(): boolean {
    return Number(this.#db.prepare(contentSizeSql).get()?.bytes) <= this.#heldBytesLimits.usual;
  }

  /**
   * Writes everything that was captured so far into the buffer, and ends its rows operation. Call this before a savepoint inside which
   * this may be called again, because the changes in a session cannot be split.
   * @throws QuorateError TRANSACTION_TOO_LARGE; nothing is lost then, and a later call tries again
   */
  flush(): void {
    if (this.shadowTables.recording !== undefined) {
      const missed = this.#audit.checkTables(this.shadowTables.flush());
      this.#audit.resetTables();
      this.#failIfUncaptured(missed);
    }
    this.buffer.closeRowsOperation();
  }

  /** Call this before the buffer is finished. @throws QuorateError if it lacks changes of the transaction */
  finish(): void {
    if (this.#commitRefusal !== undefined) {
      throw this.#commitRefusal;
    }
    const isFlushed = this.#netCapture.reportedRows === 0 && this.shadowTables.recording === undefined;
    assertInvariant(isFlushed, 'all captured changes are in the record of their transaction');
    this.#capturedRows = 0;
    this.#changedRows = 0;
  }

  /** Prevents the commit of the transaction, because a change that SQLite keeps could not be captured. */
  refuseCommit(cause: QuorateError): void {
    this.#commitRefusal ??= cause;
  }

  #failIfUncaptured(auditError: QuorateError | undefined): void {
    if (auditError !== undefined) {
      this.refuseCommit(auditError);
      this.#onUncapturedChanges?.(auditError);
      throw auditError;
    }
  }

  /** Call this after a transaction was rolled back. Returns whether its commit was refused. */
  clearCommitRefusal(): boolean {
    const hasFailed = this.#commitRefusal !== undefined;
    this.#commitRefusal = undefined;
    return hasFailed;
  }

  /** For `SavepointStack`. */
  state(): CaptureState {
    return { buffer: this.buffer.mark(), recording: this.shadowTables.recording, capturedRows: this.#capturedRows };
  }

  /** For `SavepointStack`: drops what was captured since `state`. A session that was open then follows the rollback by itself. */
  restore(state: CaptureState): void {
    this.buffer.rewind(state.buffer);
    this.#capturedRows = state.capturedRows;
    this.#changedRows = state.capturedRows;
    this.#netCapture.clear();
    if (state.recording !== this.shadowTables.recording) {
      this.shadowTables.discard();
      this.#audit.resetTables();
      if (state.recording !== undefined) {
        this.refuseCommit(new QuorateError('INTERNAL', 'a rollback has dropped earlier changes of a virtual table'));
      }
    }
  }

  /** Runs an INSERT of at most one row without the triggers of its table, and then reads that row. Call this in a savepoint. */
  withReadBack<Result>(table: TableShape, insert: () => Result): Result {
    this.#readBackTable = table;
    try {
      return this.triggers.withSwappedTriggers(table, [], insert);
    } finally {
      this.#readBackTable = undefined;
    }
  }

  /** Whether the last statement failed because the arguments of its capture triggers exceeded `maxHeldBytes`. */
  get exceedsMemoryLimit(): boolean {
    return this.#argumentMemoryBytes > this.#maxArgumentMemoryBytes;
  }

  get #maxArgumentMemoryBytes(): number {
    const { usual, highest } = this.#heldBytesLimits;
    return this.mayRunAgain && this.#chargeCount > maxChargesOfOneRow ? usual : highest;
  }

  /** The table whose change has caused `exceedsMemoryLimit`; undefined for a virtual table. */
  get overflowingTable(): TableShape | undefined {
    return this.#overflowingTable;
  }

  /** The tables among `names` whose changes `withSpill` can capture; none if a spill is already running. */
  spillableTables(names: readonly string[]): TableShape[] {
    const { tables, netTables } = this.#catalogue.current;
    const isSupported = (table: TableShape) =>
      !netTables.has(table.name) && this.#reportsEachChange(table) && canSpill(table);
    return this.#spill.isOpen ? [] : names.flatMap((name) => tables.get(name) ?? []).filter(isSupported);
  }

  /**
   * Runs a statement while its changes of these tables are spilled to disk instead of held in memory. Call this in a savepoint.
   * @throws QuorateError TRANSACTION_TOO_LARGE
   */
  withSpill<Result>(tables: readonly TableShape[], statement: () => Result): Result {
    // `replacedTables` have an extra trigger for the rows that REPLACE deletes. Updates of `fullRowTables` are logged with all columns.
    const { replacedTables } = this.#catalogue.current;
    return this.#spill.run(tables, { fullRows: this.buffer.fullRowTables, replacedTables }, statement);
  }

  /**
   * Runs an UPDATE of one table without the triggers that would change the order in which SQLite finds and changes rows. It runs
   * twice: first only to report the rows that it finds. Call this in a savepoint.
   *
   * This is its audit: the second run must not change more rows than were reported. If it can find other rows than the first one, each row
   * that it has changed must be among the reported rows that differ now.
   *
   * @returns undefined when it may have changed rows that were not reported, or `exceedsMemoryLimit`; the caller must then undo it
   */
  updateInScanOrder(
    { table, isRepeatable }: ScanOrderStrategy,
    update: () => StatementResult,
  ): StatementResult | undefined {
    this.#beginStatement();
    this.#scannedTable = table;
    try {
      const isComplete = this.triggers.withSwappedTriggers(table, [dryRunUpdateTrigger(table)], () =>
        this.#succeeds(update),
      );
      if (this.exceedsMemoryLimit) {
        return undefined;
      }
      const { reportedRows } = this.#netCapture;
      // If the first run failed, this one fails, too, with SQLite's original error.
      const result = this.triggers.withSwappedTriggers(table, [], update);
      if (!isComplete || result.changes > reportedRows) {
        return undefined;
      }
      const differingRows = this.#netCapture.writeNetEffect(this.buffer);
      return isRepeatable || differingRows === result.changes ? result : undefined;
    } finally {
      this.#scannedTable = undefined;
    }
  }

  /** Runs a statement without the capture triggers of a table, to see whether it fails. Call this in a savepoint, and roll it back. */
  dryRunWithoutTriggers(table: TableShape, statement: () => unknown): void {
    this.#beginStatement();
    this.triggers.withSwappedTriggers(table, [], statement);
  }

  #succeeds(action: () => unknown): boolean {
    try {
      action();
      return true;
    } catch (error) {
      rethrowIfTransactionEnded(this.#db, error);
      // This throws if the statement was stopped, so that it does not run again in another way.
      this.#reportProgress(this.#changedRows);
      return false;
    }
  }

  /** Runs a statement without the capture triggers of a table, which is compared with a copy instead. Call this in a savepoint. */
  withTableDiff<Result>(table: TableShape, statement: () => Result): Result {
    return this.#withCopies([table], () => this.triggers.withSwappedTriggers(table, [], statement));
  }

  /**
   * Runs a statement without a session. The shadow tables that it may write to are compared with copies instead. Call this in a savepoint,
   * after `flush`.
   */
  withShadowDiff<Result>(virtualTables: WriteSet['virtualTables'], statement: () => Result): Result {
    const tables = this.shadowTables.tablesOf(virtualTables);
    const result = this.#withCopies(tables, () => this.shadowTables.withoutRecording(statement));
    // FTS3 creates one of its shadow tables only when a statement needs it.
    for (const table of this.shadowTables.tablesOf(virtualTables)) {
      if (!tables.some(({ name }) => name === table.name)) {
        this.#captureQuery(captureAllRowsSql(table));
      }
    }
    return result;
  }

  #withCopies<Result>(tables: readonly TableShape[], statement: () => Result): Result {
    try {
      const copies = tables.map((table) => {
        this.#diffedTables.add(table);
        return this.interruptibly(() => TableCopy.create(this.#db, table));
      });
      const result = statement();
      for (const copy of copies) {
        for (const query of this.interruptibly(() => copy.differenceQueries())) {
          this.interruptibly(() => this.#captureQuery(query));
        }
        copy.drop();
      }
      return result;
    } finally {
      for (const table of tables) {
        this.#diffedTables.delete(table);
      }
    }
  }

  /** Whether this runs inside `withTableDiff` for a table. */
  isDiffed(table: TableShape): boolean {
    return this.#diffedTables.size > 0 && this.#diffedTables.has(table);
  }

  #chargeAndCapture(values: readonly SqlValue[], form: ValueForm): 0 | 1 {
    if (!this.#isQuerying) {
      this.#chargeMemory(memoryBytesOf(values), values[0] as number);
    }
    return this.#captureChange(values, form);
  }

  /** Adds to the memory that the statement holds. @throws QuorateError TRANSACTION_TOO_LARGE */
  #chargeMemory(bytes: number, tableNumber?: number): void {
    this.#argumentMemoryBytes += bytes;
    this.#chargeCount += 1;
    if (this.exceedsMemoryLimit) {
      this.#overflowingTable = tableNumber === undefined ? undefined : this.#catalogue.shapeByNumber(tableNumber);
      throw new QuorateError('TRANSACTION_TOO_LARGE', 'the statement changes too much data at once', {
        hint: 'Split it into several statements, each with fewer rows.',
        details: { limitBytes: this.#maxArgumentMemoryBytes },
      });
    }
  }

  #storeChunk([index, ...values]: readonly SqlValue[]): number {
    this.#wideRowChunks[index as number] = values;
    return 0;
  }

  /** Called for every changed row of a wide table, after its parts. */
  #captureChunkedRow([table = null, changeKind = null, ...parts]: readonly SqlValue[]): 0 | 1 {
    const values = this.#wideRowChunks.slice(0, parts.length).flat();
    this.#wideRowChunks.length = 0;
    return this.#chargeAndCapture([table, changeKind, ...values], 'raw');
  }

  /** Called for every changed row. Returns 1 to be called again with the raw form. */
  #captureChange(values: readonly SqlValue[], form: ValueForm): 0 | 1 {
    const table = this.#catalogue.shapeByNumber(values[0] as number);
    const changeKind = values[1] as number;
    if (this.keyBlocks !== undefined && !table.keyedByPrimaryKey && table.kind === 'ordinary') {
      trackRowid(this.keyBlocks, table, changeKind, values);
    }
    this.#hasInserted ||= changeKind === rowItems.insert && table === this.#watchedTable;
    const usesNetEffect = this.#usesNetEffect(table);
    if (
      this.#statementMayReplace &&
      !usesNetEffect &&
      changeKind === rowItems.insert &&
      !table.keyedByPrimaryKey &&
      // The third argument of a capture trigger is the rowid.
      values[2] === -1n &&
      this.#reportsEachChange(table)
    ) {
      throw new AmbiguousRowidError(table);
    }
    if (usesNetEffect) {
      this.#chargeMemory(netEffectRowBytes, table.number);
    } else if (this.#nativeEncoder?.isActive) {
      this.#takeNativeBatch();
      this.#reportProgress(Math.max(this.#changedRows, this.#capturedRows));
    }
    const encoded = usesNetEffect
      ? this.#netCapture.report(table, changeKind, values, form)
      : this.#encoder.encode(table, changeKind, values, form, this.#changeFlagsOf(table, changeKind));
    if (!encoded) {
      return 1;
    }
    this.#countCapturedRow(table);
    if (this.#capturedRows % rowsPerProgressReport === 0) {
      this.#reportProgress(Math.max(this.#changedRows, this.#capturedRows));
    }
    if (this.#capturedRows >= this.#nativeFromRow && !usesNetEffect && this.#canEncodeNatively(table, changeKind)) {
      this.#nativeEncoder?.begin(table.number, changeKind, this.buffer.room);
    }
    return 0;
  }

  #countCapturedRow(table: TableShape): void {
    this.#audit.countCapturedRow(table);
    if (this.shadowTables.recording !== undefined) {
      this.#audit.markTableCaptured(table.name);
    }
    this.#capturedRows += 1;
  }

  /** Runs statements that may take long, so that `PrimaryOptions.onProgress` can end them even while they change no rows. */
  interruptibly<Result>(statements: () => Result): Result {
    return runInterruptibly(
      { db: this.#db, onProgress: () => this.#reportProgress(this.#countChangedRows()) },
      statements,
    );
  }

  #countChangedRows(): number {
    return Math.max(this.#changedRows, this.#capturedRows + (this.#nativeEncoder?.pendingRows ?? 0));
  }

  #reportProgress(rows: number): void {
    this.#changedRows = rows;
    this.#onProgress?.({ rows, bytes: this.buffer.sizeBytes });
  }

  #usesNetEffect(table: TableShape): boolean {
    return !this.#isQuerying && (table === this.#scannedTable || this.#catalogue.current.netTables.has(table.name));
  }

  /** Whether triggers report the changes of a table, at once or through the spill table. */
  #reportsEachChange(table: TableShape): boolean {
    return table !== this.#readBackTable && !this.isDiffed(table);
  }

  #changeFlagsOf(table: TableShape, changeKind: number): number {
    return changeKind !== rowItems.delete && this.#mayReplace(table) && !this.isDiffed(table) ? changeFlags.replace : 0;
  }

  #mayReplace(table: TableShape): boolean {
    return this.#statementMayReplace || this.#catalogue.current.hasTriggerUsingReplace || table.replacesOnConflict;
  }
}

/** Merging takes whole records, and reads the buffer itself. So a database that merges, such as a publication, logs no chunks. */
function bufferOptionsOf(
  options: PrimaryOptions,
  { hasSeveralPrimaries }: { readonly hasSeveralPrimaries: boolean },
): BufferOptions {
  const { chunkThresholdBytes: thresholdBytes = 0, maxTransactionBytes = 0, readers: replicas = () => [] } = options;
  if (!allowsChunks(options)) {
    return {};
  }
  if (hasSeveralPrimaries) {
    const limitHint =
      'Multi-primary databases and publications have this lower limit. Split the transaction, or raise chunk-threshold-bytes.';
    return { limitHint };
  }
  const limitHint =
    'The change of one row must fit into a record. Store smaller values, or raise chunk-threshold-bytes.';
  return { chunks: { thresholdBytes, maxTransactionBytes, replicas }, limitHint };
}

/** The memory that node:sqlite needs for values that it passes to a function, in bytes. */
function memoryBytesOf(values: readonly SqlValue[]): number {
  let bytes = 0;
  for (const value of values) {
    bytes += typeof value === 'string' ? value.length + valueOverheadBytes : valueOverheadBytes;
    if (typeof value === 'object' && value !== null) {
      bytes += value.byteLength + blobOverheadBytes;
    }
  }
  return bytes;
}

/**
 * Reports a used or deleted rowid to the key allocator. `values` are the arguments of a capture trigger: the table's number, the kind of
 * change, the rowid, and for an update the new rowid.
 */
function trackRowid(keys: KeyBlocks, table: TableShape, changeKind: number, values: readonly SqlValue[]): void {
  if (changeKind !== rowItems.delete) {
    keys.markUsed(table.number, values[changeKind === rowItems.update ? 3 : 2] as bigint);
  } else if (hasHiddenRowid(table)) {
    keys.markDeleted(table.number, values[2] as bigint);
  }
}
