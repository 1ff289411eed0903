import type { DatabaseSync } from 'node:sqlite';
import { QuorateError } from '../../errors/interface.ts';
import type { TableShape } from '../schema/table-shape.ts';
import { resultCodeOf } from '../sqlite-errors.ts';
import { iterateStatement } from '../statements/sqlite-statement.ts';
import type { SqlValue } from '../types.ts';
import {
  type CaptureTrigger,
  spillColumnCount,
  spillColumns,
  spillDeletedSql,
  spillTriggers,
} from './capture-triggers.ts';
import { replacedRowsTrigger } from './conflict-triggers.ts';
import type { TriggerInstaller } from './trigger-installer.ts';

const spillTable = '_quorate_spill';

/**
 * How many times the spill table may exceed the size limit of a record. A spilled update may contain all old and new values, while its
 * record only has the changed ones.
 */
const spillSizeFactor = 4;

const pageBytes = 4096;

/** The highest page count of SQLite, which means no limit. */
const highestPageCount = 0xfffffffe;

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
  #isOpen = false;

  /** @param limitBytes maximum size of a record; undefined if only the disk limits a statement */
  constructor(db: DatabaseSync, triggers: TriggerInstaller, limitBytes: number | undefined) {
    this.#db = db;
    this.#triggers = triggers;
    this.#limitBytes = limitBytes;
  }

  get isOpen(): boolean {
    return this.#isOpen;
  }

  /**
   * Runs a statement whose changes to these tables go through the disk. Call this in a savepoint that is rolled back after an
   * error.
   * @throws QuorateError TRANSACTION_TOO_LARGE
   */
  run<Result>(tables: readonly TableShape[], { fullRows, replacedTables }: SpillOptions, action: () => Result): Result {
    // The spill table needs one column for each value that a trigger of the widest table passes.
    const columnCount = Math.max(...tables.map((table) => spillColumnCount(table) ?? 0));
    const maxPages =
      this.#limitBytes === undefined ? highestPageCount : Math.ceil((this.#limitBytes * spillSizeFactor) / pageBytes);
    this.#db.exec(`CREATE TEMP TABLE ${spillTable} (${spillColumns(columnCount).join(', ')})`);
    this.#db.exec(`PRAGMA temp.max_page_count = ${maxPages}`);
    this.#isOpen = true;
    try {
      const run = tables.reduce<() => Result>(
        (inner, table) => () =>
          this.#triggers.withSwappedTriggers(
            table,
            [
              ...spillTriggers(table, spillTable, { logsAllColumns: fullRows.has(table.name) }),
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
      this.#isOpen = false;
      this.#db.exec(`PRAGMA temp.max_page_count = ${highestPageCount}`);
    }
  }

  #replacedRowsTrigger(table: TableShape): CaptureTrigger {
    return replacedRowsTrigger(this.#db, table, (rows) => spillDeletedSql(table, spillTable, 't', rows));
  }

  /** Passes on the changes of the last statement, in order, and clears them. Returns their number. */
  drain(capture: (values: readonly SqlValue[]) => void): number {
    if (!this.#isOpen) {
      return 0;
    }
    const rows = this.#db.prepare(`SELECT * FROM temp.${spillTable} ORDER BY rowid`, {
      readBigInts: true,
      returnArrays: true,
    });
    for (const values of iterateStatement(rows, [])) {
      capture(values as readonly SqlValue[]);
    }
    return Number(this.#db.prepare(`DELETE FROM temp.${spillTable}`).run().changes);
  }
}

function tooLargeError(limitBytes: number, cause: unknown): QuorateError {
  const message = `the changes of the statement exceed ${limitBytes} bytes, or the disk is full`;
  return new QuorateError('TRANSACTION_TOO_LARGE', message, { cause, details: { limitBytes } });
}
