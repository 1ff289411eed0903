import type { DatabaseSync } from 'node:sqlite';
import { QuorateError } from '../../errors/interface.ts';
import { mapSqliteError } from '../driver/sqlite-errors.ts';
import { type ByteReader, RawText, type StoredValue } from '../encoding/byte-reader.ts';
import { rowItems } from '../encoding/operation-format.ts';
import { isRekeyed, type RowChange, RowChangeReader, type TableReference } from '../operations/row-changes.ts';
import { readRow, readRowWhere, type StoredRow } from '../tables/stored-rows.ts';
import type { TableCatalogue } from '../tables/table-catalogue.ts';
import type { TableShape } from '../tables/table-shape.ts';
import { describeRepairedRow, type RepairedRow } from './row-repair.ts';
import { TableWriter, wholeRowChange } from './table-writer.ts';

/** A change that could not be applied yet. */
interface ParkedChange {
  readonly table: TableReference;
  /** The record of the change, and its offset there. */
  readonly payload: ByteReader;
  readonly start: number;
  readonly cause: QuorateError | undefined;
}

/** Maximum number of changes that wait for another one; a foreign-key action in a self-referencing row needs one. */
const maxParkedChanges = 1000;

/**
 * Applies the row changes of a log record to a replica, in order, and detects rows that differ from the primary's.
 *
 * A change is applied only if the row has the same content as on the primary. Foreign-key actions are logged before the change
 * that caused them, so a change that does not match is *parked*: set aside and retried after each later one. Every change contains the old
 * content of the row, so any order that matches gives the same result. A change that still does not match at the end of the
 * operation, which can continue in the next chunk, is a divergence.
 */
export class RowApplier {
  readonly #db: DatabaseSync;
  readonly #catalogue: TableCatalogue;
  #writers = new Map<TableShape, TableWriter>();
  readonly #changeReader = new RowChangeReader();
  readonly #parkedReader = new RowChangeReader();
  #parked: ParkedChange[] = [];
  #lastReference: TableReference | undefined;
  #lastWriter: TableWriter | undefined;

  constructor(db: DatabaseSync, catalogue: TableCatalogue) {
    this.#db = db;
    this.#catalogue = catalogue;
  }

  /**
   * Call `finish` at the end of the operation.
   * @param onDivergedRow called for each row that differs from the primary's and is overwritten; without it, such a row is a
   * divergence
   * @throws QuorateError DIVERGED, SCHEMA_MISMATCH, PROTOCOL_ERROR, or an error of SQLite
   */
  apply(payload: ByteReader, onDivergedRow?: DivergedRowHandler): void {
    const change = this.#changeReader;
    change.open(payload);
    while (change.next()) {
      const table = change.table as TableReference;
      const { changeOffset } = change;
      const outcome = this.#tryApply(table, change);
      if (outcome !== true) {
        this.#park(
          { table, payload, start: changeOffset, cause: outcome === false ? undefined : outcome },
          onDivergedRow,
        );
      } else if (this.#parked.length > 0) {
        this.#retryParkedChanges();
      }
    }
  }

  /** Forgets the parked changes of a record that has failed. */
  clear(): void {
    this.#parked.length = 0;
  }

  #readParked({ table, payload, start }: ParkedChange): RowChangeReader {
    this.#parkedReader.open(payload);
    this.#parkedReader.rereadAt(table, start);
    return this.#parkedReader;
  }

  /** Resolves the changes that are still parked: they are a divergence, or with `onDivergedRow` they overwrite the rows. */
  finish(onDivergedRow: DivergedRowHandler | undefined): void {
    for (let first = this.#parked.shift(); first !== undefined; first = this.#parked.shift()) {
      const change = this.#readParked(first);
      if (onDivergedRow === undefined) {
        throw divergenceError(first, change);
      }
      const writer = this.#writerFor(first.table);
      for (const row of forceChange(this.#db, this.#requireMatchingTable(first.table), writer, change)) {
        onDivergedRow(row);
      }
      this.#retryParkedChanges();
    }
  }

  /** Closes prepared statements of tables that are no longer in the schema. */
  evictStaleWriters(): void {
    const { tables } = this.#catalogue.current;
    for (const [shape, writer] of this.#writers) {
      if (tables.get(shape.name) !== shape) {
        writer.close();
        this.#writers.delete(shape);
      }
    }
    this.#lastReference = undefined;
  }

  /** Tries to apply a change. Returns true on success, false if no row matches its old values, or the error of a violated constraint. */
  #tryApply(table: TableReference, change: RowChangeReader): boolean | QuorateError {
    const writer = this.#writerFor(table);
    try {
      return writer.apply(change);
    } catch (error) {
      const mapped = mapSqliteError(error);
      if (mapped.code !== 'CONSTRAINT_VIOLATION') {
        throw mapped;
      }
      return mapped;
    }
  }

  #park(parked: ParkedChange, onDivergedRow: DivergedRowHandler | undefined): void {
    if (this.#parked.length >= maxParkedChanges) {
      this.finish(onDivergedRow);
    }
    this.#parked.push(parked);
  }

  #retryParkedChanges(): void {
    for (let i = 0; i < this.#parked.length;) {
      const parked = this.#parked[i] as ParkedChange;
      if (this.#tryApply(parked.table, this.#readParked(parked)) === true) {
        this.#parked.splice(i, 1);
        i = 0;
      } else {
        i++;
      }
    }
  }

  #writerFor(reference: TableReference): TableWriter {
    if (reference === this.#lastReference && this.#lastWriter !== undefined) {
      return this.#lastWriter;
    }
    const shape = this.#requireMatchingTable(reference);
    let writer = this.#writers.get(shape);
    if (writer === undefined) {
      writer = new TableWriter(this.#db, shape);
      this.#writers.set(shape, writer);
    }
    this.#lastReference = reference;
    this.#lastWriter = writer;
    return writer;
  }

  #requireMatchingTable(reference: TableReference): TableShape {
    const shape = this.#catalogue.current.tables.get(reference.name);
    const hasSameColumns =
      shape !== undefined &&
      shape.keyedByPrimaryKey === reference.keyedByPrimaryKey &&
      shape.keyColumns.length === reference.keyCount &&
      shape.valueColumns.length === reference.valueCount;
    if (!hasSameColumns) {
      const what = shape === undefined ? 'is missing' : 'has different columns than on the primary';
      throw new QuorateError('SCHEMA_MISMATCH', `table ${reference.name} ${what}`, {
        details: { table: reference.name },
      });
    }
    return shape;
  }
}

function formatValue(value: StoredValue): string {
  if (value instanceof RawText || value instanceof Uint8Array) {
    const bytes = value instanceof RawText ? value.bytes : value;
    return `x'${Buffer.from(bytes.subarray(0, 32)).toString('hex')}'`;
  }
  return typeof value === 'string' ? JSON.stringify(value.slice(0, 64)) : String(value);
}

function divergenceError({ table, cause }: ParkedChange, change: RowChange): QuorateError {
  const key = change.key.map(formatValue).join(', ');
  const why = cause === undefined ? "differs from the primary's" : `cannot be written: ${cause.message}`;
  return new QuorateError('DIVERGED', `row ${key} of table ${table.name} ${why}`, {
    hint: 'The replica was changed outside replication. Repair it: quorate verify DATABASE --with UPSTREAM --repair. If that does not help, copy it again: quorate database rejoin DATABASE',
    details: { table: table.name, key },
    ...(cause === undefined ? {} : { cause }),
  });
}

/** A row that differed from the primary's when a record changed it. */
export interface OverwrittenRow extends RepairedRow {
  readonly table: string;
}

/** Called for each row that differs from the primary's and is overwritten. */
export type DivergedRowHandler = (row: OverwrittenRow) => void;

/**
 * Applies a change although rows differ from the primary's. Afterwards the row has the values that the change contains, and
 * conflicting rows are deleted. A row that an update does not find stays missing. A comparison with the upstream finds what is
 * still wrong then.
 * @throws QuorateError CONSTRAINT_VIOLATION when a conflicting row cannot be found
 */
function forceChange(db: DatabaseSync, table: TableShape, writer: TableWriter, change: RowChange): OverwrittenRow[] {
  const storedRow = readRow(db, table, change.key);
  const after = rowAfterChange(table, change, storedRow);
  const conflicting = isRekeyed(change) ? readRow(db, table, change.newKey) : undefined;
  const deletedRows = conflicting === undefined ? [] : [conflicting];
  for (const row of [storedRow, conflicting]) {
    if (row !== undefined) {
      writer.apply(wholeRowChange(rowItems.delete, row));
    }
  }
  if (after !== undefined) {
    deletedRows.push(...insertReplacing(db, table, writer, after));
  }
  const repaired = [
    describeRepairedRow(table, change.key, storedRow, after),
    ...deletedRows.map((row) => describeRepairedRow(table, row.key, row, undefined)),
  ];
  return repaired.map((row) => ({ table: table.name, ...row }));
}

/** The row after the change; undefined if it is deleted, or if the change does not contain all of it. */
function rowAfterChange(table: TableShape, change: RowChange, storedRow: StoredRow | undefined): StoredRow | undefined {
  if (change.kind === rowItems.insert) {
    return { key: [...change.key], values: [...change.after] };
  }
  const hasAllColumns = change.changedColumns.length === table.valueColumns.length;
  if (change.kind === rowItems.delete || (storedRow === undefined && !hasAllColumns)) {
    return undefined;
  }
  const values: StoredValue[] = [...(storedRow?.values ?? change.after)];
  for (const [i, column] of change.changedColumns.entries()) {
    values[column] = change.after[i] as StoredValue;
  }
  return { key: isRekeyed(change) ? [...change.newKey] : [...change.key], values };
}

/** Inserts a row, and deletes and returns conflicting rows. This terminates, because each iteration deletes a row. */
function insertReplacing(db: DatabaseSync, table: TableShape, writer: TableWriter, row: StoredRow): StoredRow[] {
  for (const removed: StoredRow[] = []; ;) {
    try {
      writer.apply(wholeRowChange(rowItems.insert, row));
      return removed;
    } catch (error) {
      const conflicting = conflictingRow(db, table, row, mapSqliteError(error).message);
      if (conflicting === undefined) {
        throw error;
      }
      writer.apply(wholeRowChange(rowItems.delete, conflicting));
      removed.push(conflicting);
    }
  }
}

/**
 * The row with the conflicting unique values, based on the columns that SQLite reports: `UNIQUE constraint failed: t.a, t.b`.
 */
export function conflictingRow(
  db: DatabaseSync,
  table: TableShape,
  row: StoredRow,
  message: string,
): StoredRow | undefined {
  const [, list = ''] = /UNIQUE constraint failed: (.+)$/.exec(message) ?? [];
  const columns = [...table.keyColumns, ...table.valueColumns];
  const values = [...row.key, ...row.values];
  const indexes = list
    .split(', ')
    .map((name) => columns.findIndex((column) => `${table.name}.${column.name}` === name));
  if (indexes.includes(-1)) {
    return undefined;
  }
  const where = indexes.flatMap((index) => columns[index] ?? []);
  return readRowWhere(
    db,
    table,
    where,
    indexes.map((index) => values[index] as StoredValue),
  );
}
