/**
 * Finds in the log records of a multi-primary hub who has last changed each row and each of its values: a client of the hub, or a member.
 * The merge needs that to detect and decide conflicts.
 */

import { foldCase } from '../../sql-text/interface.ts';
import { ByteReader, type StoredValue } from '../encoding/byte-reader.ts';
import { rowItems } from '../encoding/operation-format.ts';
import { type ChangeTime, decodeMerge } from '../operations/merge-positions.ts';
import {
  changesSchema,
  mergePayload,
  type RowChange,
  RowChangeReader,
  rowChanges,
  type SourceRecord,
  schemaStatements,
  valueChanges,
} from '../operations/row-changes.ts';
import { newIdentityOf, primaryKeyShape, rowIdentityOf, shapeForMerging } from '../operations/row-identity.ts';
import { createdTableName } from '../tables/schema-statements.ts';
import type { TableCatalogue } from '../tables/table-catalogue.ts';
import type { SchemaTranslator, TranslatedTable } from './schema-translator.ts';

/** Who has changed something, and when. */
export interface WriteStamp extends ChangeTime {
  /** The transaction of this database that contains it. */
  readonly txId: number;
  /** Id of the member that made it; undefined for a client of this database. */
  readonly memberId: Uint8Array | undefined;
  /** When this database has logged it. For a merged change, that is later than its own time. */
  readonly loggedAt: ChangeTime;
  /** Whether the member's row or group of columns has lost, and this value only equals the kept one. */
  readonly hasLost?: boolean;
}

/** The last changes of one row. */
export interface RowWriteHistory {
  readonly last: WriteStamp;
  /** The last change of the row as a whole: an insert, a deletion or a new key. */
  readonly wholeRowChange?: WriteStamp | undefined;
  /** Whether no row has this key any more, after a deletion or a change of the key. */
  readonly isGone?: boolean;
  /** Whether it has got or lost this key by an update. */
  readonly isRekeyed?: boolean;
  /** The last insert of a member that was merged into it. The log does not show one that has changed no value. */
  readonly lastMergedInsert?: WriteStamp | undefined;
  /** Its last deletion, if it was inserted again. */
  readonly lastDeletion?: WriteStamp | undefined;
  /** The changes of single value columns after `wholeRowChange`, by column position. */
  readonly columns?: ReadonlyMap<number, WriteStamp>;
}

/** A row that the record which is being read has deleted. */
interface Deletion {
  readonly rowid: StoredValue | undefined;
  readonly values: readonly StoredValue[];
  /** Its last changes before that. */
  readonly changes: RowWriteHistory | undefined;
}

interface KeyedRow {
  readonly id: string;
  readonly translated: TranslatedTable;
  readonly row: RowChange;
  readonly change: WriteStamp;
}

/** Reads records into the last changes of their rows. Tables and columns are those of the current schema. */
export class RowHistoryReader {
  readonly #catalogue: TableCatalogue;
  readonly #schemas: Pick<SchemaTranslator, 'find' | 'identify'>;
  readonly #reader = new RowChangeReader({ keysOnly: true });
  /** For each table of a record, the current positions of its columns. */
  readonly #positions = new WeakMap<TranslatedTable, readonly number[]>();

  constructor(catalogue: TableCatalogue, schemas: Pick<SchemaTranslator, 'find' | 'identify'>) {
    this.#catalogue = catalogue;
    this.#schemas = schemas;
  }

  /** Adds the row changes of a record, which must be later than all in `rows`. */
  add(rows: Map<string, RowWriteHistory>, record: SourceRecord): void {
    const change = writeStampOf(record);
    // Inserts into a table that this record creates are ignored, because a migration that copies rows into a new table does not write their
    // values.
    const statements = changesSchema(record.operations) ? schemaStatements(record.operations) : [];
    const created = new Set(statements.map((sql) => foldCase(createdTableName(sql) ?? '')));
    const deleted = new Map<string, Deletion>();
    for (const { table: reference, change: logged } of rowChanges(record.operations, this.#reader)) {
      const translated = this.#schemas.find(reference, record);
      if (
        translated.table === undefined ||
        (logged.kind === rowItems.insert && created.has(foldCase(reference.name)))
      ) {
        continue;
      }
      // Beside a hidden rowid, the primary key is among the values, so these must be decoded.
      const withValues = primaryKeyShape(translated.formerLayout ?? translated.table) && this.#reader.withValues();
      const { table, change: row } =
        withValues === undefined
          ? { table: shapeForMerging(translated.table), change: logged }
          : this.#schemas.identify(translated, withValues);
      const id = rowIdentityOf(table, row.key);
      if (row.kind === rowItems.update) {
        const columns = this.#columnsOf(translated, logged.changedColumns, change);
        addUpdate(rows, { id, newId: newIdentityOf(table, row), change, columns });
      } else if (withValues === undefined) {
        appendRowHistory(rows, id, historyOfInsertOrDelete(change, row));
      } else {
        this.#addInsertOrDelete(rows, deleted, { id, translated, row: withValues, change });
      }
    }
  }

  /**
   * Adds an insert or a deletion in a table with a hidden rowid. The log can have both for an update: if unique values move between rows,
   * or if the hub moves a row to the rowid of a member. Such a pair counts as a write of only the values that differ.
   */
  #addInsertOrDelete(
    rows: Map<string, RowWriteHistory>,
    deleted: Map<string, Deletion>,
    { id, translated, row, change }: KeyedRow,
  ): void {
    const deletion = deleted.get(id);
    deleted.delete(id);
    if (row.kind === rowItems.delete) {
      deleted.set(id, { rowid: row.key[0], values: [...row.before], changes: rows.get(id) });
    }
    const isReinserted = deletion !== undefined && row.kind === rowItems.insert;
    const changed = isReinserted ? valueChanges(deletion.values, row.after).map(({ column }) => column) : [];
    if (!isReinserted || (change.memberId === undefined && (deletion.rowid !== row.key[0] || changed.length === 0))) {
      appendRowHistory(rows, id, historyOfInsertOrDelete(change, row));
    } else {
      const update = { last: change, columns: this.#columnsOf(translated, changed, change) };
      rows.delete(id);
      rows.set(id, deletion.changes === undefined ? update : combineHistories(deletion.changes, update));
    }
  }

  #columnsOf(
    translated: TranslatedTable,
    changed: readonly number[],
    change: WriteStamp,
  ): ReadonlyMap<number, WriteStamp> {
    return new Map(changed.map((column) => [this.positionOf(translated, column), change]));
  }

  /** The current position of a column; -1 for a dropped one. */
  positionOf(translated: TranslatedTable, column: number): number {
    return translated.positions === undefined ? column : (this.#positionsOf(translated)[column] ?? -1);
  }

  #positionsOf(translated: TranslatedTable): readonly number[] {
    const cached = this.#positions.get(translated);
    if (cached !== undefined) {
      return cached;
    }
    const { table, positions = [] } = translated;
    const current = this.#catalogue.current.tables.get(table?.name ?? '')?.valueColumns ?? [];
    const currentPositions: number[] = [];
    for (const [i, position] of positions.entries()) {
      currentPositions[position] = current.findIndex(({ name }) => name === table?.valueColumns[i]?.name);
    }
    this.#positions.set(translated, currentPositions);
    return currentPositions;
  }
}

/** Who has made the changes of a record: for merged ones, that is a member. */
export function writeStampOf({ txId, timeMs, timeCounter, operations }: SourceRecord): WriteStamp {
  const logged = { timeMs, timeCounter };
  const payload = mergePayload(operations);
  // The `merge` operation of a record has the id of the member (`source`), and the time of its transaction.
  const { source = undefined, time = logged } = payload === undefined ? {} : decodeMerge(new ByteReader(payload));
  return { txId, ...time, memberId: source, loggedAt: logged };
}

interface Update {
  readonly id: string;
  /** Only if the row gets another identity. */
  readonly newId: string | undefined;
  readonly change: WriteStamp;
  readonly columns: ReadonlyMap<number, WriteStamp>;
}

function addUpdate(rows: Map<string, RowWriteHistory>, { id, newId, change, columns }: Update): void {
  if (newId === undefined) {
    return appendRowHistory(rows, id, { last: change, columns });
  }
  const kept = new Map([...(rows.get(id)?.columns ?? []), ...columns]);
  appendRowHistory(rows, id, { last: change, wholeRowChange: change, isGone: true, isRekeyed: true });
  appendRowHistory(rows, newId, historyAfterKeyChange(change, kept));
}

/** A row under its new key. Its values keep their last changes. */
export function historyAfterKeyChange(
  change: WriteStamp,
  columns: ReadonlyMap<number, WriteStamp> = new Map(),
): RowWriteHistory {
  return { last: change, wholeRowChange: change, isRekeyed: true, columns };
}

/** A row after its insert or deletion. */
function historyOfInsertOrDelete(change: WriteStamp, { kind }: RowChange): RowWriteHistory {
  return { last: change, wholeRowChange: change, isGone: kind === rowItems.delete };
}

/** Adds later changes of a row. */
export function appendRowHistory(rows: Map<string, RowWriteHistory>, row: string, after: RowWriteHistory): void {
  const before = rows.get(row);
  if (before !== undefined) {
    // Deleting the entry moves the row to the end of the map, which is in eviction order.
    rows.delete(row);
  }
  rows.set(row, before === undefined ? after : combineHistories(before, after));
}

/** The history of a row after two periods of changes. */
function combineHistories(before: RowWriteHistory, after: RowWriteHistory): RowWriteHistory {
  if (after.wholeRowChange === undefined) {
    const columns = new Map([...(before.columns ?? []), ...(after.columns ?? [])]);
    // An update under a key that was gone shows that a table rebuild has given the key or rowid to a row. That may be a copy of
    // the deleted row, so it does not count as a replacement.
    const isKeyReused = before.isGone === true && after.columns !== undefined;
    return {
      ...before,
      ...(isKeyReused && { isGone: false }),
      last: after.last,
      lastMergedInsert: after.lastMergedInsert ?? before.lastMergedInsert,
      columns,
    };
  }
  if (
    before.isRekeyed &&
    !before.isGone &&
    !after.isGone &&
    !after.isRekeyed &&
    before.wholeRowChange?.txId === after.last.txId
  ) {
    // The log can show the new key of `trackRekey` as an insert.
    return before;
  }
  // A row that one transaction deletes and inserts again stays the same row, unless the key has moved to or from another row.
  const isDifferentRow = before.last.txId !== after.last.txId || before.isRekeyed === true || after.isRekeyed === true;
  const isReinserted = before.isGone === true && after.isGone !== true && isDifferentRow;
  const deleted = after.lastDeletion ?? (isReinserted ? before.wholeRowChange : before.lastDeletion);
  return deleted === undefined ? after : { ...after, lastDeletion: deleted };
}
