/** The initial snapshot of a change stream: the rows that exist when a consumer starts, interleaved with the changes from the log. */
import type { DatabaseSync } from 'node:sqlite';
import { QuorateError } from '../../errors/interface.ts';
import { foldCase } from '../../sql-text/interface.ts';
import type { StoredValue } from '../encoding/byte-reader.ts';
import { decodeValues, encodeValues } from '../encoding/row-image.ts';
import { RowExpression } from '../sql/row-condition.ts';
import { keyCondition, readRows } from '../tables/stored-rows.ts';
import type { RowEvent, RowImage } from './row-event.ts';
import { restartStreamHint, type StreamedTable, type StreamedTables } from './streamed-tables.ts';

/** How far the existing rows were read: tables in the order of their names, rows in the order of their keys. */
export interface ExistingRowsPosition {
  /** Tables with smaller names were read completely. Empty at the start. */
  readonly table: string;
  /** The last row that was read, encoded; undefined if the whole table was read. */
  readonly key: Uint8Array | undefined;
  /** Names of the tables that are read; the consumer has all others. Default: all. */
  readonly only?: readonly string[] | undefined;
}

export const beforeAllRows: ExistingRowsPosition = { table: '', key: undefined };

/** Compares the keys of one table with that of the last row that was read. */
interface KeyComparison {
  readonly table: StreamedTable;
  readonly expression: RowExpression;
  readonly parameters: readonly StoredValue[];
}

/**
 * Reads all rows in small steps, each from the newest content. Between two steps, a consumer gets the changes of the rows that it
 * has: a row that it does not have yet will be read later with its newest content.
 */
export class ExistingRows implements Disposable {
  readonly #db: DatabaseSync;
  #position: ExistingRowsPosition;
  readonly #onlyTables: ReadonlySet<string> | undefined;
  /** Whether the consumer has resumed, so that it may have received more rows than its position says. */
  readonly #hasResumed: boolean;
  #comparison: KeyComparison | undefined;

  constructor(db: DatabaseSync, position: ExistingRowsPosition) {
    this.#db = db;
    this.#position = position;
    this.#onlyTables = position.only && new Set(position.only.map(foldCase));
    this.#hasResumed = position !== beforeAllRows;
  }

  /** The next rows; `position` is undefined after the last one. */
  read(
    tables: Iterable<StreamedTable>,
    limitBytes: number,
  ): { events: RowEvent[]; position: ExistingRowsPosition | undefined } {
    const { table: lastTable, key, only } = this.#position;
    const events: RowEvent[] = [];
    let sizeBytes = 0;
    const selectedTables = [...tables].filter(({ shape }) => this.#onlyTables?.has(shape.foldedName) ?? true);
    const sorted = selectedTables.sort((a, b) => (a.shape.name < b.shape.name ? -1 : 1));
    for (const table of sorted) {
      const { name } = table.shape;
      if (name < lastTable || (name === lastTable && key === undefined)) {
        continue;
      }
      const after =
        name === lastTable && key !== undefined ? decodeValues(key, table.shape.keyColumns.length) : undefined;
      for (const row of readRows(this.#db, table.shape, { after })) {
        // The two orders number the changes within a transaction, from 1. An existing row belongs to no transaction.
        events.push({ table, before: undefined, after: row, order: 0, tableOrder: 0 });
        sizeBytes += encodeValues([...row.key, ...row.values]).length;
        if (sizeBytes >= limitBytes) {
          return { events, position: { table: name, key: encodeValues(row.key), only } };
        }
      }
    }
    return { events, position: undefined };
  }

  /** Call this when the consumer has the rows up to a position. */
  advanceTo(position: ExistingRowsPosition): void {
    this.#position = position;
    this.#disposeComparison();
  }

  /** Reduces a change to the part that concerns rows which the consumer has already; undefined if no part does. */
  restrictToDeliveredRows(event: RowEvent): RowEvent | undefined {
    const { table, before, after } = event;
    const hasBefore = before !== undefined && (this.#hasResumed || this.#wasRowRead(table, before));
    const hasAfter = after !== undefined && this.#wasRowRead(table, after);
    if (hasAfter || after === undefined) {
      return hasBefore || hasAfter ? { ...event, before: hasBefore ? before : undefined } : undefined;
    }
    // The row will be read later. Under its old key it no longer exists.
    const isMoved = before !== undefined && !encodeValues(before.key).equals(encodeValues(after.key));
    return hasBefore && isMoved ? { ...event, after: undefined } : undefined;
  }

  /** Whether the consumer may have rows of a table. */
  consumerMayHaveRows({ shape }: StreamedTable): boolean {
    return this.#hasResumed || shape.name <= this.#position.table;
  }

  /** @throws QuorateError DIVERGED if a table that was not read yet gets a name among those that were read */
  checkRenames(before: StreamedTables, after: StreamedTables): void {
    const { table: lastTable } = this.#position;
    const names = new Map([...before.values()].map(({ id, shape }) => [id, shape.name]));
    for (const { id, shape } of after.values()) {
      const name = names.get(id) ?? shape.name;
      if (name !== shape.name && name >= lastTable && shape.name <= lastTable) {
        throw new QuorateError('DIVERGED', `table ${name} was renamed to ${shape.name} before its rows were read`, {
          hint: restartStreamHint,
        });
      }
    }
  }

  #wasRowRead(table: StreamedTable, { key, values }: RowImage): boolean {
    const { name, foldedName } = table.shape;
    const { table: lastTable, key: lastKey } = this.#position;
    if (this.#onlyTables?.has(foldedName) === false) {
      return true;
    }
    if (name !== lastTable || lastKey === undefined) {
      return name <= lastTable;
    }
    const { expression, parameters } = this.#comparisonWith(table, lastKey);
    // The condition uses only the key, but unknown values of other columns need placeholders, because those columns may be NOT NULL.
    const others = values.map((value, i) => (value === undefined ? placeholderValue(table, i) : value));
    return expression.isTrue([...key, ...others], parameters);
  }

  #comparisonWith(table: StreamedTable, key: Uint8Array): KeyComparison {
    if (this.#comparison?.table !== table) {
      this.#disposeComparison();
      const { keyColumns } = table.shape;
      const parameters = decodeValues(key, keyColumns.length);
      const { condition } = keyCondition(keyColumns, '<=', parameters);
      this.#comparison = { table, expression: new RowExpression(table.shape, condition), parameters };
    }
    return this.#comparison as KeyComparison;
  }

  #disposeComparison(): void {
    this.#comparison?.expression[Symbol.dispose]();
    this.#comparison = undefined;
  }

  [Symbol.dispose](): void {
    this.#disposeComparison();
  }
}

/** A value that every column of this type can have. */
function placeholderValue({ shape }: StreamedTable, column: number): StoredValue {
  return shape.valueColumns[column]?.affinity === 'BLOB' ? new Uint8Array() : 0n;
}
