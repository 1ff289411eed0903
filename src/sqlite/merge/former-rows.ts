/**
 * Finds in the log of a multi-primary hub what rows contained before a table rebuild renumbered their rowids. An update from a member has
 * only the rowid and the changed values, which do not let a person recognize the row in the conflict log.
 */
import type { ReadableRow } from '../../formats/interface.ts';
import { BoundedCache } from '../../runtime/interface.ts';
import { foldCase } from '../../sql-text/interface.ts';
import type { StoredValue } from '../encoding/byte-reader.ts';
import { rowItems } from '../encoding/operation-format.ts';
import { isSameStoredValue } from '../encoding/row-image.ts';
import {
  changesSchema,
  isRekeyed,
  type RecordHistory,
  type RowChange,
  rowChanges,
  type SourceRecord,
} from '../operations/row-changes.ts';
import { tableSuccessors } from '../schema/table-successors.ts';
import type { TableShape } from '../tables/table-shape.ts';
import { readableColumns } from './conflict-log.ts';

/** Maximum size of the records that are read for a table, because clients of the hub wait while they are read. */
const maxReadBytes = 16 * 1024 * 1024;

/** Number of tables in the LRU cache. A member that was offline sends many transactions that have seen the same rows. */
const maxCachedTables = 4;

/** Number of transactions of the hub after which unused rows are released. */
const maxIdleTransactions = 1000;

/** For each rowid, the known values of its row by column position. */
type ValuesByRowid = Map<StoredValue | undefined, Map<number, StoredValue>>;

/** Reconstructs and caches the rows of a table as a member has seen them. */
export class FormerRows {
  readonly #history: RecordHistory;
  readonly #tables = new BoundedCache<string, { readonly rows: ValuesByRowid; readonly lastUsedTxId: number }>(
    maxCachedTables,
  );

  constructor(history: RecordHistory) {
    this.#history = history;
  }

  /**
   * The values of the row of an update, as far as the log has them. Empty if they contradict its old values: the member may have had
   * another row there.
   * @param table as the member had it
   * @param seenTxId the last transaction of the hub that the member had applied
   */
  valuesOf(table: TableShape, { key, changedColumns, before }: RowChange, seenTxId: number): ReadableRow {
    const id = `${seenTxId} ${table.name}`;
    const rows = this.#tables.get(id)?.rows ?? replayRecords(this.#recordsOf(table, seenTxId), table.name);
    this.#tables.setNewest(id, { rows, lastUsedTxId: this.#history.lastTxId });
    this.evictIdleTables();
    const values = rows.get(key[0]) ?? new Map<number, StoredValue>();
    const matchesOldValues = changedColumns.every(
      (column, i) => !values.has(column) || isSameStoredValue(values.get(column), before[i]),
    );
    return matchesOldValues ? readableColumns(table, [...values.keys()], [...values.values()]) : {};
  }

  /** Evicts tables that are idle. */
  evictIdleTables(): void {
    for (const [id, { lastUsedTxId }] of this.#tables) {
      if (this.#history.lastTxId - lastUsedTxId > maxIdleTransactions) {
        this.#tables.delete(id);
      }
    }
  }

  /** The last records up to a transaction in which the table had the same rowids, and its columns the same positions. */
  #recordsOf(table: TableShape, lastTxId: number): SourceRecord[] {
    const found: SourceRecord[] = [];
    let bytes = 0;
    for (const record of newestFirst(this.#history, lastTxId)) {
      bytes += record.operations.length;
      if (bytes > maxReadBytes || changesTableDefinition(record, table)) {
        break;
      }
      found.push(record);
    }
    return found.reverse();
  }
}

/** Number of records that are read together, because a log can only be read forwards. */
const readChunkRecords = 256;

function* newestFirst(history: RecordHistory, lastTxId: number): Generator<SourceRecord> {
  const firstTxId = Math.max(1, history.firstTxId);
  for (let end = Math.min(lastTxId, history.lastTxId); end >= firstTxId; end -= readChunkRecords) {
    const records: SourceRecord[] = [];
    let bytes = 0;
    for (const record of history.records(Math.max(firstTxId, end - readChunkRecords + 1))) {
      records.push(record);
      bytes += record.operations.length;
      if (record.txId >= end) {
        break;
      }
      // Keeps only the newest records, and one more, at which the caller stops.
      while (bytes - (records[0]?.operations.length ?? 0) > maxReadBytes) {
        bytes -= records.shift()?.operations.length ?? 0;
      }
    }
    yield* records.reverse();
  }
}

function changesTableDefinition({ operations }: SourceRecord, { foldedName }: TableShape): boolean {
  const successors = changesSchema(operations) ? [...tableSuccessors(operations)] : [];
  return successors.some(([before, { name = before }]) => before === foldedName || foldCase(name) === foldedName);
}

function replayRecords(records: readonly SourceRecord[], name: string): ValuesByRowid {
  const rows: ValuesByRowid = new Map();
  for (const { operations } of records) {
    for (const { table, change } of rowChanges(operations)) {
      if (table.name === name) {
        replayChange(rows, change);
      }
    }
  }
  return rows;
}

function replayChange(rows: ValuesByRowid, change: RowChange): void {
  const { kind, key, newKey, changedColumns, after } = change;
  const values = (kind === rowItems.update && rows.get(key[0])) || new Map<number, StoredValue>();
  rows.delete(key[0]);
  if (kind !== rowItems.delete) {
    for (const [i, value] of after.entries()) {
      values.set(kind === rowItems.insert ? i : (changedColumns[i] as number), value);
    }
    rows.set(isRekeyed(change) ? newKey[0] : key[0], values);
  }
}
