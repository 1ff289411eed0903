/**
 * Before a member applies a snapshot of the hub, it reads two sets of rows from logs: those that the hub has changed (`HubChanges`), and
 * those with local writes that the hub has not merged yet (`PendingRows`). Rows are named by strings made of table name and key (`rowId`).
 */

import { rethrowIfFatal } from '../../errors/interface.ts';
import { locate, type Position, type VisibleHistory } from '../../position/interface.ts';
import { foldCase } from '../../sql-text/interface.ts';
import { ByteReader } from '../encoding/byte-reader.ts';
import { chunkOf } from '../encoding/chunks.ts';
import { operationKinds, repairMarker, rowItems } from '../encoding/operation-format.ts';
import { decodeMerge, type MergeOperation } from '../operations/merge-positions.ts';
import type { RecordHistory } from '../operations/row-changes.ts';
import {
  hasMarker,
  isRekeyed,
  keysOfChange,
  listOperations,
  mergePayload,
  type RowChange,
  RowChangeReader,
  recordAt,
  rowChanges,
  rowId,
  type SourceRecord,
  tableOfRowId,
} from '../operations/row-changes.ts';
import { primaryKeyShape, rowIdentityOf } from '../operations/row-identity.ts';
import type { HubReplica, HubSnapshot } from '../publications/hub-file.ts';
import { withdrawsData } from '../publications/withdrawals.ts';
import { tableSuccessors } from '../schema/table-successors.ts';
import type { StoredRow } from '../tables/stored-rows.ts';
import { alteredNamesIn, alterStatementsIn } from './hub-schema-applier.ts';
import type { SchemaTranslator, TranslatedTable } from './schema-translator.ts';

interface ChangeSource {
  readonly hub: HubReplica;
  readonly snapshot: HubSnapshot;
  /** Size after which later records are left for the next transaction. */
  readonly maxBytes: number;
  /** The fixed cost that each row adds to the size of its record. */
  readonly rowBytes: number;
  /** Whether to collect the ALTER statements of all records, also beyond `maxBytes`. */
  readonly needsAlterations: boolean;
  /** Whether new rows of the hub fit into the tables of this database. */
  readonly isSameSchema: boolean;
  /** Id of this database. */
  readonly databaseId: Uint8Array;
  /** The last transaction of this database, and where each of its terms starts. */
  readonly ownHistory: VisibleHistory;
  /** The rows that local transactions have changed and the hub had not merged at the start. */
  readonly pending: Pick<PendingRows, 'has' | 'after'>;
  /** The last local transaction that the hub had merged at the start. */
  readonly merged: Position;
}

/** The rows and tables that have changed on the hub after a position, read from its log. */
export class HubChanges {
  readonly #source: ChangeSource;
  readonly #reader = new RowChangeReader();
  #sizeBytes = 0;
  /** Rows that may differ here. */
  readonly rows = new Set<string>();
  /** The content of the rows whose last change is an insert, so that they need not be read from the hub. Pending rows are not included. */
  readonly insertedRows = new Map<string, StoredRow>();
  /** The names in ALTER and DROP statements, in lower case. The records do not list the rows that these statements change. */
  readonly alteredNames = new Set<string>();
  /** Folded names of the tables that were dropped or rebuilt. If they exist, their hidden rowids have changed. */
  readonly renumberedTables = new Set<string>();
  /** ALTER statements, also of later transactions. */
  readonly alterStatements: string[] = [];
  /** The last transaction whose rows are included. */
  lastIncluded: Position;
  /** The last transaction of this database that the hub had merged there. */
  merged: Position;
  /**
   * The merged local transactions that had another result on the hub. Their rows must be fetched even if no record of the hub names them.
   */
  readonly alteredTxIds = new Set<number>();
  /** Whether the hub is a publication that has withdrawn data in the included transactions. */
  hasWithdrawal = false;

  private constructor(start: Position, source: ChangeSource) {
    this.lastIncluded = start;
    this.merged = source.merged;
    this.#source = source;
  }

  /** The changes after a position; undefined if the log does not show them, or the hub has lost the position in a failover. */
  static readAfter(start: Position, source: ChangeSource): HubChanges | undefined {
    const { position, termStarts } = source.snapshot;
    // `shown` means that the snapshot contains this very transaction: it is neither ahead, nor lost in a failover.
    if (locate(start, { appliedTxId: position.txId, termStarts }) !== 'shown') {
      return undefined;
    }
    const changes = new HubChanges(start, source);
    try {
      changes.#read(start);
    } catch (error) {
      rethrowIfFatal(error);
      return undefined;
    }
    return changes;
  }

  #read(start: Position): void {
    const { hub, snapshot, maxBytes, needsAlterations } = this.#source;
    const { txId: lastTxId, term: lastTerm } = snapshot.position;
    for (const record of start.txId === lastTxId ? [] : hub.records(start.txId + 1, snapshot.position)) {
      this.#throwIfComparisonIsNeeded(record);
      this.alterStatements.push(...(needsAlterations ? alterStatementsIn(record.operations) : []));
      if (this.#sizeBytes < maxBytes) {
        this.#add(record);
        this.lastIncluded = { txId: record.txId, term: record.term };
      } else if (!needsAlterations) {
        break;
      }
    }
    if (this.lastIncluded.txId === lastTxId) {
      this.lastIncluded = { txId: lastTxId, term: lastTerm };
    }
    if (this.#sizeBytes > 2 * maxBytes) {
      // So many changes need several transactions, which read these records again. Most new rows exist by then, so inserting them would
      // fail.
      this.insertedRows.clear();
    }
  }

  #throwIfComparisonIsNeeded({ operations }: SourceRecord): void {
    if (chunkOf(operations) !== undefined) {
      throw new Error('comparing the tables takes less memory than the rows of a transaction in chunks');
    }
    if (this.#source.snapshot.published !== undefined && hasMarker(operations, repairMarker)) {
      throw new Error('only a comparison finds the rows that a repair has overwritten');
    }
  }

  #add({ operations, schemaHash }: SourceRecord): void {
    const { snapshot, isSameSchema } = this.#source;
    this.#sizeBytes += operations.length;
    this.hasWithdrawal ||= withdrawsData(operations);
    const ownMerge = mergeOperationOf(operations, this.#source.databaseId);
    if (ownMerge !== undefined && this.#trackMergeOfLocalWrites(ownMerge)) {
      return;
    }
    const remade = alteredNamesIn(operations);
    for (const name of remade) {
      this.alteredNames.add(name);
    }
    for (const [before, { name, isRebuilt }] of remade.length === 0 ? [] : tableSuccessors(operations)) {
      if (name === undefined || isRebuilt) {
        this.renumberedTables.add(foldCase(name ?? before));
      }
    }
    const hasCurrentSchema = isSameSchema && schemaHash === snapshot.catalogue.current.rows.hash && remade.length === 0;
    this.#addRows(operations, hasCurrentSchema);
  }

  #addRows(operations: Uint8Array, hasCurrentSchema: boolean): void {
    for (const { table, change } of rowChanges(operations, this.#reader)) {
      for (const key of keysOfChange(change)) {
        const id = rowId(table.name, key);
        this.rows.add(id);
        const isNew = hasCurrentSchema && change.kind === rowItems.insert && !this.#source.pending.has(id);
        if (isNew && this.#sizeBytes <= 2 * this.#source.maxBytes) {
          this.insertedRows.set(id, { key: [...key], values: [...change.after] });
        } else {
          this.insertedRows.delete(id);
        }
        this.#sizeBytes += this.#source.rowBytes;
      }
    }
  }

  /**
   * Tracks a record in which the hub has merged local transactions. Returns true if it has exactly their changes, so that it can be
   * skipped.
   */
  #trackMergeOfLocalWrites({ after: { merged }, alteredFrom }: MergeOperation): boolean {
    const { ownHistory } = this.#source;
    // After a failover, this database may have lost transactions that the hub has merged.
    const isInOwnHistory = locate(merged, ownHistory) === 'shown';
    if (isInOwnHistory) {
      this.merged = merged;
    } else if (alteredFrom > 0 && locate({ ...merged, txId: alteredFrom }, ownHistory) === 'shown') {
      throw new Error('only a part of them is lost');
    }
    const from = Math.max(alteredFrom, this.#source.pending.after);
    const through = Math.min(merged.txId, ownHistory.appliedTxId);
    for (let txId = from; alteredFrom > 0 && txId <= through; txId++) {
      this.alteredTxIds.add(txId);
    }
    return isInOwnHistory && alteredFrom === 0;
  }
}

/** What a record has merged of one database. A record of a publication can name several. */
export function mergeOperationOf(operations: Uint8Array, databaseId: Uint8Array): MergeOperation | undefined {
  for (const { kind, payload } of mergePayload(operations) === undefined ? [] : listOperations(operations)) {
    if (kind === operationKinds.merge && Buffer.compare(payload.subarray(0, databaseId.length), databaseId) === 0) {
      return decodeMerge(new ByteReader(payload));
    }
  }
  return undefined;
}

/** The hub's position that a member had applied before and after one of its records. */
export interface AppliedHubPositions {
  readonly before: Position;
  readonly after: Position;
}

/** Reads these positions from a member's record; undefined if the record has applied no changes of the hub. */
export function hubPositionsInRecord(operations: Uint8Array): AppliedHubPositions | undefined {
  const merges = mergePayload(operations) === undefined ? [] : [...listOperations(operations)];
  // The last `merge` operation counts, because the earlier ones remove the positions of former hubs.
  const last = merges.findLast(({ kind }) => kind === operationKinds.merge);
  const { before, after } = last === undefined ? {} : decodeMerge(new ByteReader(last.payload));
  return before && after && { before: before.merged, after: after.merged };
}

/**
 * Rows that clients of a member have changed since the last transaction that the hub has merged. A row is released, and so no longer
 * pending, when the hub has merged its last change.
 */
export class PendingRows {
  readonly #history: RecordHistory;
  readonly #reader = new RowChangeReader({ keysOnly: true });
  /** The last transaction of each row, oldest first. */
  readonly #rows = new Map<string, number>();
  /** Rows that may differ from the hub's even when it has merged their changes. */
  readonly #refetchOnRelease = new Set<string>();
  /** Pending rows that show the hub's content instead of their own, until a client changes them again. */
  readonly #displacedRows = new Set<string>();
  /** The last transaction that has deleted or changed each primary key, by its identity; only for tables with a hidden rowid. */
  readonly #removedKeys = new Map<string, number>();
  readonly #schemas: Pick<SchemaTranslator, 'find' | 'identify'>;
  /** Whether the log is being read from the beginning, after a restart. */
  #isRebuilding = false;
  /** Rows that were changed before this transaction may have been postponed before the restart. */
  #lastPullBeforeRestartTxId = 0;
  /** The pending rows come from the records after this transaction. */
  #afterTxId = -1;
  /** The last record that was read. Its time detects a rollback that has replaced it. */
  #lastRead = { txId: -1, timeMs: 0, timeCounter: 0 };

  constructor(history: RecordHistory, schemas: Pick<SchemaTranslator, 'find' | 'identify'>) {
    this.#schemas = schemas;
    this.#history = history;
  }

  get size(): number {
    return this.#rows.size;
  }

  /** Rows of transactions up to this one are not pending. */
  get after(): number {
    return this.#afterTxId;
  }

  has(row: string): boolean {
    return this.#rows.has(row);
  }

  /** Whether a pending change has removed the row with this identity, or has given it another key. */
  hasRemovedKey(identity: string): boolean {
    return this.#removedKeys.has(identity);
  }

  /** Call this for a table whose rows are all replaced by those of the hub. */
  forgetRemovedKeys(table: string): void {
    for (const identity of this.#removedKeys.keys()) {
      if (tableOfRowId(identity) === table) {
        this.#removedKeys.delete(identity);
      }
    }
  }

  /**
   * Call this for a row that has changed on the hub. Returns whether it must keep its local content; it is then overwritten when it is
   * released.
   */
  postponeIfPending(row: string): boolean {
    const isPending = this.has(row);
    if (isPending) {
      this.#refetchOnRelease.add(row);
    }
    return isPending && !this.#displacedRows.has(row);
  }

  /** Call this for a row that gets the hub's content. A pending one follows the hub from then on. */
  markDisplaced(row: string): void {
    if (this.postponeIfPending(row)) {
      this.#displacedRows.add(row);
    }
  }

  [Symbol.iterator](): Iterator<string> {
    return this.#rows.keys();
  }

  /**
   * Reads the log of this database, so that this has all changes after `txId`.
   * @param maxBytes size of the records after which it stops; then it returns false, and another call goes on
   */
  readLog(txId: number, maxBytes: number = Number.POSITIVE_INFINITY): boolean {
    if (txId < this.#afterTxId || !this.#isLastReadInLog()) {
      this.#rows.clear();
      this.#refetchOnRelease.clear();
      this.#displacedRows.clear();
      this.#removedKeys.clear();
      this.#isRebuilding = true;
      this.#lastPullBeforeRestartTxId = 0;
      this.#afterTxId = txId;
      this.#lastRead = { txId, timeMs: 0, timeCounter: 0 };
    }
    const from = Math.max(this.#lastRead.txId + 1, this.#history.firstTxId);
    let bytes = 0;
    for (const record of from > this.#history.lastTxId ? [] : this.#history.records(from)) {
      if (bytes >= maxBytes) {
        return false;
      }
      bytes += record.operations.length;
      this.#add(record);
    }
    this.#isRebuilding = false;
    return true;
  }

  #add(record: SourceRecord): void {
    const { txId, timeMs, timeCounter, operations } = record;
    this.#lastRead = { txId, timeMs, timeCounter };
    if (mergePayload(operations) !== undefined) {
      // This record has applied changes of the hub, so it makes no row pending.
      return this.#isRebuilding ? this.#restoreDisplaced(record) : undefined;
    }
    for (const { table, change } of rowChanges(operations, this.#reader)) {
      for (const key of keysOfChange(change)) {
        const id = rowId(table.name, key);
        if (this.#rows.delete(id)) {
          // Only the last transaction of a row is kept, but the hub may alter an earlier one, so the row must be fetched when it is
          // released.
          this.#refetchOnRelease.add(id);
        }
        this.#rows.set(id, txId);
        this.#displacedRows.delete(id);
      }
      if (change.kind !== rowItems.insert) {
        this.#addRemovedKey(this.#schemas.find(table, record), change, txId);
      }
    }
  }

  /**
   * After a restart, finds the displaced rows again: they are the pending rows that a record with the hub's changes has written. They must
   * keep following the hub, because their own content is gone.
   */
  #restoreDisplaced({ txId, operations }: SourceRecord): void {
    this.#lastPullBeforeRestartTxId = txId;
    for (const { table, change } of this.#rows.size === 0 ? [] : rowChanges(operations, this.#reader)) {
      this.markDisplaced(rowId(table.name, change.key));
    }
  }

  /** Remembers the old key of the current change of the reader, if the change removes it. */
  #addRemovedKey(found: TranslatedTable, logged: RowChange, txId: number): void {
    if (!mayRemoveKey(found, logged)) {
      return;
    }
    const { table, change } = this.#schemas.identify(found, this.#reader.withValues(), () => undefined);
    if (table.stored !== undefined && (change.kind === rowItems.delete || isRekeyed(change))) {
      const identity = rowIdentityOf(table, change.key);
      this.#removedKeys.delete(identity);
      this.#removedKeys.set(identity, txId);
    }
  }

  /** Whether the log still has the last record that was read: a rollback may have replaced it. */
  #isLastReadInLog(): boolean {
    const { txId, timeMs, timeCounter } = this.#lastRead;
    if (this.#afterTxId < 0 || txId > this.#history.lastTxId) {
      return false;
    }
    if (txId === this.#afterTxId || txId < this.#history.firstTxId) {
      return true;
    }
    const record = recordAt(this.#history, txId);
    return record?.timeMs === timeMs && record.timeCounter === timeCounter;
  }

  /** Removes and returns the removed keys whose last change the hub has merged. */
  releaseKeys(mergedTxId: number): string[] {
    const released: string[] = [];
    for (const [identity, txId] of this.#removedKeys) {
      if (txId > mergedTxId) {
        break;
      }
      released.push(identity);
      this.#removedKeys.delete(identity);
    }
    return released;
  }

  /**
   * Removes the rows whose last change the hub has merged. Returns those that may differ from the hub's, and must be fetched.
   * @param altered transactions whose changes have another result on the hub
   */
  release(mergedTxId: number, altered: ReadonlySet<number> = new Set()): string[] {
    const released: string[] = [];
    for (const [row, txId] of this.#rows) {
      if (txId > mergedTxId) {
        break;
      }
      if (this.#refetchOnRelease.delete(row) || altered.has(txId) || txId < this.#lastPullBeforeRestartTxId) {
        released.push(row);
      }
      this.#rows.delete(row);
      this.#displacedRows.delete(row);
    }
    this.#afterTxId = Math.max(this.#afterTxId, mergedTxId);
    return released;
  }
}

/**
 * Whether a change deletes a row of a table with a hidden rowid, or changes a column of its primary key. The values of the change need not
 * be decoded.
 */
function mayRemoveKey(found: TranslatedTable, { kind, changedColumns }: RowChange): boolean {
  const { table, positions, hasOtherKey, formerLayout } = found;
  const layout = table === undefined || hasOtherKey || formerLayout ? undefined : primaryKeyShape(table)?.stored;
  const isChanged = (position: number) => changedColumns.includes(positions?.[position] ?? position);
  return layout !== undefined && (kind === rowItems.delete || layout.keyPositions.some(isChanged));
}
