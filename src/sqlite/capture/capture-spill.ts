import type { DatabaseSync } from 'node:sqlite';
import { QuorateError } from '../../errors/interface.ts';
import { quoteIdentifier } from '../../sql-text/interface.ts';
import { resultCodeOf } from '../driver/sqlite-errors.ts';
import { rowItems } from '../encoding/operation-format.ts';
import { highestPageCount } from '../files/database-file.ts';
import { rowsPerProgressReport, spillProgressFunctionName } from '../statements/internal-functions.ts';
import type { ColumnShape, TableShape } from '../tables/table-shape.ts';
import {
  type CapturedRows,
  type CaptureTrigger,
  captureSql,
  triggerEvents,
  unchangedColumnSql,
} from './capture-triggers.ts';
import { replacedRowsTrigger } from './conflict-triggers.ts';
import type { TriggerInstaller } from './trigger-installer.ts';

/** A row of this table has the number of a table, the kind of change, and the values of one or two rows in the columns `c0`, `c1` … */
const spillTable = '_quorate_spill';

/** The old and the new row must fit into the 2,000 columns that SQLite allows. */
const maxSpilledColumns = 999;

/**
 * How many times the spill table may exceed the size limit of a record. A spilled update may contain all old and new values, while its
 * record only has the changed ones.
 */
const spillSizeFactor = 4;

const pageBytes = 4096;

/** https://www.sqlite.org/rescode.html#full */
const sqliteFull = 13;

interface SpillOptions {
  /** Names of the tables whose updates are logged with all columns. */
  readonly fullRows: ReadonlySet<string>;
  /** The tables in which a trigger looks up the rows that REPLACE deletes, by name. */
  readonly replacedTables: ReadonlyMap<string, string>;
}

/**
 * Keeps the changes of a large statement in a TEMP table on disk until the statement has ended. Normally, triggers capture each changed
 * row for the log by passing it to a registered function.
 *
 * node:sqlite keeps all arguments of a registered function in memory until the statement ends, about 150 bytes for a small row. A
 * statement that changes millions of rows would take gigabytes and crash the process.
 */
export class CaptureSpill {
  readonly #db: DatabaseSync;
  readonly #triggers: TriggerInstaller;
  readonly #limitBytes: number | undefined;
  /** Those of the running statement. */
  #tables: readonly TableShape[] = [];

  /** @param limitBytes maximum size of a record; undefined if only the disk limits a statement */
  constructor(db: DatabaseSync, triggers: TriggerInstaller, limitBytes: number | undefined) {
    this.#db = db;
    this.#triggers = triggers;
    this.#limitBytes = limitBytes;
  }

  get isOpen(): boolean {
    return this.#tables.length > 0;
  }

  /**
   * Runs a statement whose changes to these tables go through the disk. Call this in a savepoint that is rolled back after an
   * error.
   * @throws QuorateError TRANSACTION_TOO_LARGE
   */
  run<Result>(tables: readonly TableShape[], { fullRows, replacedTables }: SpillOptions, action: () => Result): Result {
    const columnCount = 2 * Math.max(...tables.map((table) => columnsOf(table).length));
    const maxPages =
      this.#limitBytes === undefined ? highestPageCount : Math.ceil((this.#limitBytes * spillSizeFactor) / pageBytes);
    this.#db.exec(`CREATE TEMP TABLE ${spillTable} (${spillColumns(columnCount)})`);
    this.#db.exec(`PRAGMA temp.max_page_count = ${maxPages}`);
    this.#tables = tables;
    try {
      const run = tables.reduce<() => Result>(
        (inner, table) => () =>
          this.#triggers.withSwappedTriggers(
            table,
            [
              ...spillTriggers(table, { logsAllColumns: fullRows.has(table.name) }),
              ...(replacedTables.has(table.name) ? [this.#replacedRowsTrigger(table)] : []),
            ],
            inner,
          ),
        action,
      );
      const result = run();
      this.#db.exec(`DROP TABLE temp.${spillTable}`);
      return result;
    } catch (error) {
      const limitBytes = resultCodeOf(error) === sqliteFull ? this.#limitBytes : undefined;
      throw limitBytes === undefined ? error : tooLargeError(limitBytes, error);
    } finally {
      this.#tables = [];
      this.#db.exec(`PRAGMA temp.max_page_count = ${highestPageCount}`);
    }
  }

  #replacedRowsTrigger(table: TableShape): CaptureTrigger {
    return replacedRowsTrigger(this.#db, table, (rows) =>
      insertSql(table, rowItems.delete, valuesSql(table, 't'), rows),
    );
  }

  /**
   * Passes on the changes of the last statement, in order, and clears them. Returns their number.
   * @param capture runs a query that calls the capture functions
   */
  drain(capture: (query: string) => void): number {
    if (!this.isOpen) {
      return 0;
    }
    const cases = this.#tables.flatMap(captureCases).join(' ');
    capture(`SELECT CASE ${cases} END FROM temp.${spillTable} ORDER BY rowid`);
    return Number(this.#db.prepare(`DELETE FROM temp.${spillTable}`).run().changes);
  }
}

/** Whether the changes of a table fit into the spill table. */
export function canSpill(table: TableShape): boolean {
  return columnsOf(table).length <= maxSpilledColumns;
}

function columnsOf({ keyColumns, valueColumns }: TableShape): ColumnShape[] {
  return [...keyColumns, ...valueColumns];
}

function spillColumns(valueCount: number): string {
  return ['number', 'kind', ...Array.from({ length: valueCount }, (_, i) => `c${i}`)].join(', ');
}

/** @param rows where the values come from, if not from the row of a trigger */
function insertSql(
  table: TableShape,
  changeKind: number,
  values: readonly string[],
  rows?: Required<CapturedRows>,
): string {
  const list = [table.number, changeKind, ...values].join(', ');
  const source = rows === undefined ? `VALUES (${list})` : `SELECT ${list} ${rows.source} WHERE ${rows.condition}`;
  return `INSERT INTO ${spillTable} (${spillColumns(values.length)}) ${source}`;
}

function valuesSql(table: TableShape, image: string): string[] {
  return columnsOf(table).map(({ name }) => `${image}.${quoteIdentifier(name)}`);
}

/** Like `valuesSql`, with NULL for large values that an update keeps, unless the key changes: then the record needs all values. */
function changedValuesSql(table: TableShape, image: string): string[] {
  const isSameKey = table.keyColumns.map(unchangedColumnSql).join(' AND ');
  return columnsOf(table).map((column) => {
    const value = `${image}.${quoteIdentifier(column.name)}`;
    const mayBeLarge = (column.affinity === 'TEXT' || column.affinity === 'BLOB') && !column.inPrimaryKey;
    return mayBeLarge ? `iif(${unchangedColumnSql(column)} AND ${isSameKey}, NULL, ${value})` : value;
  });
}

/** @param logsAllColumns whether updates need unchanged values, too */
function spillTriggers(table: TableShape, { logsAllColumns }: { readonly logsAllColumns: boolean }): CaptureTrigger[] {
  const report = `SELECT ${spillProgressFunctionName}() WHERE last_insert_rowid() % ${rowsPerProgressReport} = 0`;
  return triggerEvents.map(({ name, changeKind, images }) => {
    const valuesOf = changeKind === rowItems.update && !logsAllColumns ? changedValuesSql : valuesSql;
    const values = images.flatMap((image) => valuesOf(table, image));
    return { name, event: `AFTER ${name}`, statements: [insertSql(table, changeKind, values), report] };
  });
}

/** The branches of a CASE that captures a spilled change of this table. */
function captureCases(table: TableShape): string[] {
  const columns = columnsOf(table);
  return triggerEvents.map(({ changeKind, images }) => {
    const spilled = images.map((_, i) => (column: ColumnShape) => `c${i * columns.length + columns.indexOf(column)}`);
    return `WHEN number = ${table.number} AND kind = ${changeKind} THEN (${captureSql(table, changeKind, spilled)})`;
  });
}

function tooLargeError(limitBytes: number, cause: unknown): QuorateError {
  const message = `the changes of the statement exceed ${limitBytes} bytes, or the disk is full`;
  return new QuorateError('TRANSACTION_TOO_LARGE', message, { cause, details: { limitBytes } });
}
