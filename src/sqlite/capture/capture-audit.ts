/**
 * Checks on every write that the capture has seen what SQLite has changed. A defect then fails a transaction instead of leaving
 * acknowledged rows out of the log: the content must be exactly the result of the log (invariant I4).
 *
 * SQLite counts changed rows by itself, without any trigger. A statement must not have captured fewer. It can capture more: SQLite does
 * not count the rows that REPLACE deletes, and a comparison of rows before and after a statement also reports some that stay the same.
 *
 * While a full-text index has pending writes, any statement can make it write its shadow tables, which SQLite counts, too. Then only the
 * statement's own rows are counted, and SQLite's session extension, which records the shadow tables, names the other tables that must
 * have been captured.
 *
 * The audit does not check values. `ReplayCheck` does so in tests.
 */
import type { DatabaseSync, StatementSync } from 'node:sqlite';
import { QuorateError } from '../../errors/interface.ts';
import type { TableShape } from '../tables/table-shape.ts';

/** Which of SQLite's counters has only rows that triggers must capture: https://www.sqlite.org/c3ref/total_changes.html */
export type ChangeCounter =
  /** The statement writes to a table without capture triggers, such as a virtual or TEMP table. */
  | 'none'
  /** `changes()`: the rows that the statement itself changes. */
  | 'own'
  /** `total_changes()`: also those of triggers and foreign-key actions. */
  | 'total'
  /** The difference of both. DROP TABLE counts the rows of the dropped table, which the log does not need. */
  | 'indirect';

/** Compares the captured rows with SQLite's counters. */
export class CaptureAudit {
  readonly #selectCounters: StatementSync;
  #counter: ChangeCounter = 'none';
  #tables: readonly string[] = [];
  #totalChangesBefore = 0;
  #changedRows = 0;
  #capturedRows = 0;
  /** The tables with captured rows since the session for shadow tables was opened. */
  readonly #capturedTables = new Set<string>();

  constructor(db: DatabaseSync) {
    this.#selectCounters = db.prepare('SELECT total_changes(), changes()', { readBigInts: false, returnArrays: true });
  }

  /** Call this right before a statement runs. @param tables the ordinary tables that it may change, its own table first */
  begin(counter: ChangeCounter, tables: readonly string[]): void {
    this.#tables = tables;
    this.#counter = counter;
    this.#capturedRows = 0;
    this.restart();
  }

  /** Ignores what SQLite has counted so far. */
  restart(): void {
    if (this.#usesTotalChanges) {
      [this.#totalChangesBefore] = this.#readCounters();
    }
  }

  /** Call this before each statement. Some run without `begin`, and must not be taken for the previous one. */
  resetStatement(): void {
    this.#counter = 'none';
  }

  /** By how much the statement has raised `total_changes()`; undefined if another counter is checked. */
  get totalChangedRows(): number | undefined {
    return this.#counter === 'total' ? this.#changedRows : undefined;
  }

  countCapturedRow({ name }: TableShape): void {
    if (this.#counter !== 'own' || name === this.#tables[0]) {
      this.#capturedRows++;
    }
  }

  /** Call this right after the statement. @param ownChanges as in its result */
  end(ownChanges: number): void {
    if (this.#usesTotalChanges) {
      const [total, own] = this.#readCounters();
      this.#changedRows = total - this.#totalChangesBefore - (this.#counter === 'indirect' ? own : 0);
    } else {
      this.#changedRows = this.#counter === 'own' ? ownChanges : 0;
    }
  }

  /** Subtracts the rows that capture triggers have spilled to a TEMP table to save memory, which `total_changes()` counts, too. */
  subtractSpilledRows(count: number): void {
    this.#changedRows -= this.#usesTotalChanges ? count : 0;
  }

  /** The error if fewer rows were captured than changed. */
  checkRows(): QuorateError | undefined {
    const changed = this.#changedRows;
    const captured = this.#capturedRows;
    return captured >= changed
      ? undefined
      : uncapturedChangesError(
          `SQLite counted ${changed} changes of ${this.#tables.join(', ')}, but ${captured} were captured`,
        );
  }

  get #usesTotalChanges(): boolean {
    return this.#counter === 'total' || this.#counter === 'indirect';
  }

  /** Call this for the changes of ordinary tables while a session is open. */
  markTableCaptured(name: string): void {
    this.#capturedTables.add(name);
  }

  /** The error if a session has recorded changes of a table for which nothing was captured. */
  checkTables(changed: Iterable<TableShape>): QuorateError | undefined {
    const missedTable = [...changed].find(({ name }) => !this.#capturedTables.has(name));
    return missedTable && uncapturedChangesError(`rows of ${missedTable.name} have changed, but none were captured`);
  }

  /** Call this when the session has ended. */
  resetTables(): void {
    this.#capturedTables.clear();
  }

  #readCounters(): readonly [total: number, own: number] {
    return this.#selectCounters.get() as unknown as readonly [number, number];
  }
}

function uncapturedChangesError(finding: string): QuorateError {
  return new QuorateError('INTERNAL', `the transaction cannot commit, because the log would lack changes: ${finding}`, {
    hint: 'Nothing of it is stored. Roll it back and run it again, and please report this defect with the statement and the schema.',
  });
}
