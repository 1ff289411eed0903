/**
 * Applies log records to a replica's database, and computes the inverse that undoes a record. A record is a list of *operations*, such as
 * row changes or a schema statement. The triggers of a replica are *suspended*: kept in an internal table instead of the schema, so that
 * they do not fire.
 */

import type { DatabaseSync } from 'node:sqlite';
import { QuorateError } from '../../errors/interface.ts';
import { firstKeyword } from '../../sql-text/interface.ts';
import { CaptureBuffer } from '../capture/capture-buffer.ts';
import { schemaOperationsOf } from '../capture/chunk-spool.ts';
import { mapSqliteError, newerSqliteHint } from '../driver/sqlite-errors.ts';
import type { AutoVacuumMode, SqlValue } from '../driver/types.ts';
import { ByteReader, malformedRecordError, RawText, type StoredValue } from '../encoding/byte-reader.ts';
import { type Chunk, chunkOf } from '../encoding/chunks.ts';
import {
  changeFlags,
  markerIdBytes,
  operationKinds,
  pragmaCodes,
  rowItems,
  sequenceFlags,
} from '../encoding/operation-format.ts';
import { autoVacuumChange, autoVacuumModeOf, releaseFreePages, valueOfVacuumMarker } from '../files/auto-vacuum.ts';
import { compactionMarker, compactionSql } from '../files/compaction.ts';
import { dropSuspendedTriggers, restoreTriggers, suspendTriggers } from '../files/suspended-triggers.ts';
import { decodeKeyedTransaction, IdempotencyKeys } from '../operations/idempotency-keys.ts';
import { decodeMerge, encodeMerge, MergePositions } from '../operations/merge-positions.ts';
import {
  isRekeyed,
  listOperations,
  type RowChange,
  RowChangeReader,
  type TableReference,
} from '../operations/row-changes.ts';
import { RecordDescriber } from '../schema/readable-operations.ts';
import { LoggedStatementRunner, SchemaHistory } from '../schema/schema-history.ts';
import { hasTable } from '../tables/internal-schema.ts';
import { parseDrop } from '../tables/schema-statements.ts';
import { incrementSchemaVersion, isSequencesSql, isStatisticsSql } from '../tables/sqlite-tables.ts';
import { type SchemaSnapshot, TableCatalogue } from '../tables/table-catalogue.ts';
import { type DivergedRowHandler, RowApplier } from './row-applier.ts';
import { type RepairOutcome, type RowCorrection, repairRows } from './row-repair.ts';

export interface UndoOptions {
  /** Leaves AUTOINCREMENT values and pragmas as they are, instead of refusing a record that changes them. Default false. */
  readonly rowsOnly?: boolean | undefined;
}

/** A transaction of which the last chunk is still to come. */
interface UnfinishedTransaction {
  readonly next: Chunk;
  readonly schemaBefore: SchemaSnapshot;
  readonly schemaOperations: Uint8Array[];
}

/** Applies the operations of log records inside an open transaction. */
export class OperationApplier {
  readonly #db: DatabaseSync;
  readonly #catalogue: TableCatalogue;
  readonly #rowApplier: RowApplier;
  readonly #idempotencyKeys: IdempotencyKeys;
  /** How far this database has merged the log of each other primary, in multi-primary replication. */
  readonly #mergePositions: MergePositions;
  readonly #schemaHistory: SchemaHistory;
  readonly #statements: LoggedStatementRunner;
  /** Whether the suspended triggers are restored for a schema statement such as ALTER TABLE. `#finishSchemaChange` suspends them again. */
  #areTriggersRestored = false;
  #isCompactionDue = false;
  /** The primary's mode of auto-vacuum, if this file needs a compaction to get it. */
  #dueAutoVacuum: AutoVacuumMode | undefined;
  #unfinished: UnfinishedTransaction | undefined;

  constructor(db: DatabaseSync) {
    this.#db = db;
    this.#catalogue = new TableCatalogue(db);
    this.#rowApplier = new RowApplier(db, this.#catalogue);
    this.#idempotencyKeys = new IdempotencyKeys(db);
    this.#mergePositions = new MergePositions(db);
    this.#schemaHistory = new SchemaHistory(db);
    this.#statements = new LoggedStatementRunner(db);
  }

  get schemaHash(): bigint {
    return this.#catalogue.current.rows.hash;
  }

  /** Whether the last record was a chunk that others must follow. Until then, the content is at no position of the log. */
  get isInsideTransaction(): boolean {
    return this.#unfinished !== undefined;
  }

  /**
   * @param onDivergedRow called for each row that differs from the primary's and is overwritten; without it, such a row is a divergence
   * @throws QuorateError DIVERGED, SCHEMA_MISMATCH, PROTOCOL_ERROR, or an error of SQLite
   */
  apply(operations: Uint8Array, onDivergedRow?: DivergedRowHandler): void {
    const chunk = chunkOf(operations);
    const { next, schemaBefore = this.#catalogue.current, schemaOperations = [] } = this.#unfinished ?? {};
    if (next === undefined ? (chunk?.index ?? 0) > 0 : chunk?.index !== next.index || chunk.count !== next.count) {
      throw malformedRecordError('the chunks of a transaction are not complete');
    }
    if (next === undefined) {
      this.#rowApplier.clear();
    }
    this.#applyOperations(operations, onDivergedRow);
    this.#unfinished = undefined;
    if (chunk !== undefined) {
      schemaOperations.push(schemaOperationsOf(operations));
    }
    if (chunk !== undefined && chunk.index < chunk.count - 1) {
      this.#unfinished = { next: { ...chunk, index: chunk.index + 1 }, schemaBefore, schemaOperations };
      return;
    }
    this.#rowApplier.finish(onDivergedRow);
    if (this.#catalogue.current !== schemaBefore) {
      const statements = chunk === undefined ? operations : Buffer.concat(schemaOperations);
      this.#schemaHistory.recordChange(schemaBefore, this.#catalogue.current, statements);
    }
  }

  #applyOperations(operations: Uint8Array, onDivergedRow: DivergedRowHandler | undefined): void {
    const reader = new ByteReader(operations);
    let previousKind: number | undefined;
    while (!reader.isAtEnd) {
      const kind = reader.byte();
      const length = reader.varint();
      const operationEnd = reader.offset + length;
      if (operationEnd > operations.length) {
        throw malformedRecordError('an operation ends too early');
      }
      // Only the rows operation at the start of a chunk continues an earlier one.
      if (kind !== operationKinds.chunk && !(kind === operationKinds.rows && previousKind === operationKinds.chunk)) {
        this.#rowApplier.finish(onDivergedRow);
      }
      previousKind = kind;
      reader.end = operationEnd;
      this.#applyOperation(kind, reader, onDivergedRow);
      reader.offset = operationEnd;
      reader.end = operations.length;
    }
    this.#finishSchemaChange();
  }

  /**
   * Undoes the operations.
   * @throws QuorateError SNAPSHOT_REQUIRED when the log lacks the information for it; DIVERGED when a row has changed since
   */
  undo(operations: Uint8Array, options: UndoOptions = {}): void {
    const inverse = inverseOperations(operations, options);
    if (inverse === undefined) {
      throw new QuorateError('SNAPSHOT_REQUIRED', 'cannot undo a transaction from the log', {
        hint: 'It changed the schema, AUTOINCREMENT values or a pragma, replaced rows, or was logged in chunks. Copy the database from its upstream again: quorate database rejoin DATABASE',
      });
    }
    this.apply(inverse);
    for (const { kind, payload } of listOperations(operations)) {
      if (kind === operationKinds.key) {
        this.#idempotencyKeys.remove(decodeKeyedTransaction(new ByteReader(payload)).key);
      }
    }
  }

  get isCompactionRequested(): boolean {
    return this.#isCompactionDue;
  }

  /** Whether a record since the last call says that the primary has compacted its file. */
  consumeCompactionRequest(): boolean {
    const due = this.#isCompactionDue;
    this.#isCompactionDue = false;
    return due;
  }

  /** The mode of auto-vacuum that the file must be compacted to, if the records since the last call need that. It includes a VACUUM. */
  consumeAutoVacuumRequest(): AutoVacuumMode | undefined {
    const mode = this.#dueAutoVacuum;
    this.#dueAutoVacuum = undefined;
    this.#isCompactionDue &&= mode === undefined;
    return mode;
  }

  /** Overwrites rows without logging. */
  repair(table: string, corrections: readonly RowCorrection[]): RepairOutcome {
    return repairRows(this.#db, this.#catalogue, table, corrections);
  }

  createRecordDescriber(schemaHash: bigint | undefined): RecordDescriber {
    return new RecordDescriber(this.#schemaHistory, this.#catalogue, schemaHash);
  }

  /** Reads the schema again, after a rollback. */
  reset(): void {
    this.#unfinished = undefined;
    this.#readSchema();
  }

  #readSchema(): void {
    this.#areTriggersRestored = false;
    this.#catalogue.refresh();
    this.#rowApplier.evictStaleWriters();
  }

  #applyOperation(kind: number, payload: ByteReader, onDivergedRow: DivergedRowHandler | undefined): void {
    switch (kind) {
      case operationKinds.rows:
        this.#finishSchemaChange();
        return this.#rowApplier.apply(payload, onDivergedRow);
      case operationKinds.schema:
        return this.#changeSchema(payload.view(payload.end - payload.offset).toString());
      case operationKinds.sequences:
        return this.#setSequences(payload);
      case operationKinds.allSequences:
        return this.#setAllSequences(payload);
      case operationKinds.pragma:
        return this.#setPragma(payload);
      case operationKinds.termStart:
      case operationKinds.chunk:
        return;
      case operationKinds.marker:
        return this.#followMarker(payload.view(markerIdBytes));
      case operationKinds.key:
        return this.#idempotencyKeys.add(decodeKeyedTransaction(payload));
      case operationKinds.merge: {
        const { source, after } = decodeMerge(payload);
        return this.#mergePositions.set(source, after);
      }
      default:
        throw malformedRecordError(`unknown operation kind ${kind}`);
    }
  }

  /**
   * Runs a logged schema statement. ALTER TABLE rewrites the text of triggers, so the suspended ones are restored first. CREATE and DROP do
   * not change other triggers.
   */
  #changeSchema(sql: string): void {
    if (sql === compactionSql) {
      this.#isCompactionDue = true;
      return;
    }
    // The contents of sqlite_stat1 and sqlite_sequence can be logged as SQL, too. Such SQL changes no definitions.
    if (isStatisticsSql(sql)) {
      this.#statements.run(sql);
      return incrementSchemaVersion(this.#db);
    }
    if (isSequencesSql(sql)) {
      return this.#statements.run(sql);
    }
    const keyword = firstKeyword(sql);
    if (this.#areTriggersRestored || (keyword !== 'CREATE' && keyword !== 'DROP')) {
      if (!this.#areTriggersRestored) {
        restoreTriggers(this.#db);
      }
      this.#areTriggersRestored = true;
      this.#runSchemaStatement(sql);
      return;
    }
    const dropped = keyword === 'DROP' ? parseDrop(sql) : undefined;
    if (dropped?.type !== 'trigger') {
      this.#runSchemaStatement(sql);
    }
    if (dropped === undefined) {
      suspendTriggers(this.#db);
    } else {
      dropSuspendedTriggers(this.#db, dropped);
    }
    this.#catalogue.refresh(sql);
    this.#rowApplier.evictStaleWriters();
  }

  #runSchemaStatement(sql: string): void {
    try {
      this.#statements.run(sql);
    } catch (error) {
      const mapped = mapSqliteError(error);
      throw new QuorateError('SCHEMA_MISMATCH', `cannot apply a schema change of the primary: ${mapped.message}`, {
        cause: mapped,
        hint: newerSqliteHint(mapped),
        details: { sql: sql.slice(0, 200) },
      });
    }
  }

  #finishSchemaChange(): void {
    if (this.#areTriggersRestored) {
      suspendTriggers(this.#db);
      // The statement may have written to the schema directly, which does not change its version.
      incrementSchemaVersion(this.#db);
      this.#readSchema();
    }
  }

  #setSequences(payload: ByteReader): void {
    if ((payload.byte() & sequenceFlags.complete) !== 0 && hasTable(this.#db, 'sqlite_sequence')) {
      this.#db.exec('DELETE FROM main.sqlite_sequence');
    }
    for (let count = payload.varint(); count > 0; count--) {
      const name = payload.name();
      if (payload.byte() !== 1) {
        this.#db.prepare('DELETE FROM main.sqlite_sequence WHERE name = ?').run(name);
        continue;
      }
      // An existing row keeps its position, as on the primary.
      const value = requireBindable(payload.value());
      if (this.#db.prepare('UPDATE main.sqlite_sequence SET seq = ? WHERE name = ?').run(value, name).changes === 0n) {
        this.#db.prepare('INSERT INTO main.sqlite_sequence (name, seq) VALUES (?, ?)').run(name, value);
      }
    }
  }

  #setAllSequences(payload: ByteReader): void {
    if (hasTable(this.#db, 'sqlite_sequence')) {
      this.#db.exec('DELETE FROM main.sqlite_sequence');
    }
    for (let count = payload.varint(); count > 0; count--) {
      const values = [payload.value(), payload.value()];
      const placeholders = values.map((value) => (value instanceof RawText ? 'CAST(? AS TEXT)' : '?'));
      const insert = this.#db.prepare(
        `INSERT INTO main.sqlite_sequence (name, seq) VALUES (${placeholders.join(', ')})`,
      );
      insert.run(...values.map((value) => (value instanceof RawText ? value.bytes : value)));
    }
  }

  /** A marker changes no data, but some say that the primary has vacuumed its file. */
  #followMarker(id: Buffer): void {
    this.#isCompactionDue ||= id.equals(compactionMarker);
    const freePages = valueOfVacuumMarker('freePages', id);
    if (freePages !== undefined) {
      releaseFreePages(this.#db, freePages);
    }
    const value = valueOfVacuumMarker('mode', id);
    if (value !== undefined) {
      const mode = autoVacuumModeOf(String(value));
      const change = autoVacuumChange(this.#db, mode);
      if (change === 'switch') {
        this.#db.exec(`PRAGMA main.auto_vacuum = ${mode}`);
      }
      this.#dueAutoVacuum = change === 'switch' || change === 'none' ? undefined : mode;
    }
  }

  #setPragma(payload: ByteReader): void {
    const code = payload.byte();
    const name = code === pragmaCodes.userVersion ? 'user_version' : 'application_id';
    if (code !== pragmaCodes.userVersion && code !== pragmaCodes.applicationId) {
      throw malformedRecordError(`unknown pragma ${code}`);
    }
    this.#db.exec(`PRAGMA main.${name} = ${BigInt(requireBindable(payload.value()) as bigint)}`);
  }
}

function requireBindable(value: StoredValue): SqlValue {
  if (value !== null && typeof value === 'object' && !(value instanceof Uint8Array)) {
    throw malformedRecordError('a text is not UTF-8');
  }
  return value;
}

/** Kinds of operations that change no user data, so that an undo needs no inverse for them. */
const kindsWithoutUserData: ReadonlySet<number> = new Set([
  operationKinds.termStart,
  operationKinds.marker,
  operationKinds.key,
]);

/** Kinds that change no rows and no schema. */
const kindsWithoutRows: ReadonlySet<number> = new Set([
  ...kindsWithoutUserData,
  operationKinds.sequences,
  operationKinds.allSequences,
  operationKinds.pragma,
]);

/**
 * The operations that undo others: the inverse of each row change, the last one first. They restore exactly the previous content,
 * since every change contains the old values. Undefined if that is impossible: the operations change the schema, sqlite_sequence
 * or a pragma, are a chunk, or a change may have replaced rows that it does not contain.
 */
export function inverseOperations(operations: Uint8Array, options: UndoOptions = {}): Uint8Array | undefined {
  const ignored = options.rowsOnly ? kindsWithoutRows : kindsWithoutUserData;
  const inverse = new CaptureBuffer(Number.POSITIVE_INFINITY);
  for (const { kind, payload } of [...listOperations(operations)].reverse()) {
    if (kind === operationKinds.merge) {
      const merge = decodeMerge(new ByteReader(payload));
      inverse.append(kind, encodeMerge({ ...merge, before: merge.after, after: merge.before }));
    } else if (
      kind === operationKinds.rows
        ? !addInverse(inverse, payload)
        : !ignored.has(kind) && changesContent(kind, payload, options)
    ) {
      return undefined;
    }
  }
  return inverse.finishOperations();
}

function changesContent(kind: number, payload: Uint8Array, { rowsOnly }: UndoOptions): boolean {
  if (kind !== operationKinds.schema) {
    return true;
  }
  const sql = Buffer.from(payload).toString();
  return sql !== compactionSql && !isStatisticsSql(sql) && !(rowsOnly && isSequencesSql(sql));
}

type ChangeWithOldValues = Omit<RowChange, 'changedColumnsCacheKey'> & { readonly table: TableReference };

/** Adds the inverse of row changes. False if they do not contain all old values. */
function addInverse(target: CaptureBuffer, payload: Uint8Array): boolean {
  const changes = readChangesWithOldValues(payload);
  if (changes === undefined) {
    return false;
  }
  const tables = [...new Set(changes.map(({ table }) => table))];
  for (const change of changes.reverse()) {
    addInverseChange(target, tables.indexOf(change.table), change);
  }
  target.closeRowsOperation();
  return true;
}

function addInverseChange(target: CaptureBuffer, tableNumber: number, change: ChangeWithOldValues): void {
  const { name, keyedByPrimaryKey, shadow, keyCount, valueCount } = change.table;
  const table = {
    number: tableNumber,
    name,
    keyedByPrimaryKey,
    kind: shadow ? 'shadow' : 'ordinary',
    keyColumns: { length: keyCount },
    valueColumns: { length: valueCount },
  } as const;
  const { kind, key, newKey, changedColumns, before, after } = change;
  if (kind === rowItems.update) {
    const values = changedColumns.map((column, i) => ({ column, before: after[i] ?? null, after: before[i] ?? null }));
    target.addUpdate(table, isRekeyed(change) ? newKey : key, values, isRekeyed(change) ? key : []);
  } else {
    const isInsert = kind === rowItems.insert;
    target.addRow(table, isInsert ? rowItems.delete : rowItems.insert, { key, values: isInsert ? after : before });
  }
}

/** Undefined if a change does not contain all old values. */
function readChangesWithOldValues(payload: Uint8Array): ChangeWithOldValues[] | undefined {
  const changes: ChangeWithOldValues[] = [];
  const reader = new RowChangeReader();
  reader.open(new ByteReader(payload));
  while (reader.next()) {
    // The log lacks the rows that REPLACE has deleted, and records of earlier versions may have outdated old values.
    if ((reader.flags & (changeFlags.replace | changeFlags.staleOldValues)) !== 0) {
      return undefined;
    }
    const { kind, flags, key, newKey, changedColumns, before, after } = reader;
    const change = { kind, flags, key: [...key], newKey: [...newKey], changedColumns: [...changedColumns] };
    changes.push({ ...change, table: reader.table as TableReference, before: [...before], after: [...after] });
  }
  return changes;
}
