/**
 * Checks log records in tests: a primary applies each of its records to a copy in memory, as a replica would, and compares the contents.
 * So every test that writes to a database also tests that the log has exactly what SQLite has stored (invariant I4).
 *
 * A comparison reads all rows twice. To bound the cost, databases above `maxCopyBytes` are not checked, and each record adds a few
 * rows to a budget: a database is compared after every commit at first, later whenever the budget suffices, and at its close.
 */
import { randomUUID } from 'node:crypto';
import path from 'node:path';
import type { DatabaseSync } from 'node:sqlite';
import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import { nodeFileSystem } from '../../runtime/interface.ts';
import type { CapturedTransaction } from '../driver/types.ts';
import { clearAuthorizerAndClose, openDatabaseFile } from '../files/database-file.ts';
import type { PrimaryOptions } from '../files/primary-options.ts';
import { suspendTriggers } from '../files/suspended-triggers.ts';
import { hasTable } from '../tables/internal-schema.ts';
import { sqlLiteral } from '../tables/sql-literal.ts';
import { sequenceTable } from '../tables/sqlite-tables.ts';
import { isSameRow, readRows, type StoredRow } from '../tables/stored-rows.ts';
import type { TableCatalogue } from '../tables/table-catalogue.ts';
import type { TableShape } from '../tables/table-shape.ts';
import { OperationApplier } from './operation-applier.ts';

/** Switches the check on for all primaries of a process. It names the folder that gets a file for each difference. */
export const replayReportsVariable = 'QUORATE_REPLAY_REPORTS';

/** Size of a database beyond which it is no longer checked, in bytes. */
const maxCopyBytes = 1024 * 1024;

/** The budget for comparisons, in rows: at the start, and what each record adds. Reading a table costs as much as `tableCostRows` rows. */
const initialBudgetRows = 500;
const budgetRowsPerRecord = 5;
const tableCostRows = 10;

/** Positions of the two bytes that mark a file as in WAL mode, which a database in memory lacks: https://www.sqlite.org/fileformat.html */
const journalVersionOffsets = [18, 19];

type DifferenceReporter = (difference: QuorateError) => void;

interface Copy {
  readonly db: DatabaseSync;
  readonly applier: OperationApplier;
  /** The primary's `PRAGMA data_version` when it was copied. It changes when another connection writes to the file. */
  readonly dataVersion: unknown;
}

/** Replays the records of one primary on a copy in memory, and reports differences. */
export class ReplayCheck {
  readonly #db: DatabaseSync;
  readonly #catalogue: TableCatalogue;
  readonly #report: DifferenceReporter;
  #copy: Copy | undefined;
  #isTooLarge = false;
  /** The records of the open transaction. */
  #records: CapturedTransaction[] = [];
  #budgetRows = initialBudgetRows;
  #lastCostRows = 0;
  #isLastCommitCompared = true;

  private constructor(db: DatabaseSync, catalogue: TableCatalogue, report: DifferenceReporter) {
    this.#db = db;
    this.#catalogue = catalogue;
    this.#report = report;
  }

  /** Undefined if the check is off, or if this Node.js cannot copy a database into memory (before 26.1). */
  static createIfEnabled(
    db: DatabaseSync,
    catalogue: TableCatalogue,
    { replay }: PrimaryOptions,
  ): ReplayCheck | undefined {
    const report = replay === false ? undefined : (replay?.onDifference ?? reportToFolder());
    const canCopy = (db as Partial<DatabaseSync>).serialize !== undefined;
    return report && canCopy ? new ReplayCheck(db, catalogue, report) : undefined;
  }

  /** Call this when the primary has begun a transaction. */
  onBegin(): void {
    this.#records = [];
    if (this.#isTooLarge) {
      return;
    }
    const { sizeBytes, dataVersion } = this.#fileState();
    if (this.#copy?.dataVersion !== dataVersion) {
      this.#dropCopy();
    }
    this.#isTooLarge = sizeBytes > maxCopyBytes;
    if (this.#isTooLarge) {
      this.close();
    } else {
      this.#copy ??= this.#makeCopy(dataVersion);
    }
  }

  add({ earlier, ...last }: CapturedTransaction): void {
    if ((earlier?.chunks.sizeBytes ?? 0) > maxCopyBytes) {
      this.#dropCopy();
    }
    if (this.#copy !== undefined) {
      const chunks =
        earlier && Array.from(earlier.chunks, (operations) => ({ operations, schemaHash: earlier.schemaHash }));
      this.#records.push(...(chunks ?? []), last);
    }
  }

  /** Call this when the primary has committed. */
  onCommit(): void {
    const records = this.#records;
    this.#records = [];
    this.#isLastCommitCompared = false;
    this.#budgetRows += records.length * budgetRowsPerRecord;
    if (records.reduce((sum, { operations }) => sum + operations.length, 0) > maxCopyBytes) {
      return this.#dropCopy();
    }
    this.#runOnCopy((copy) => {
      applyAll(copy, records);
      if (this.#budgetRows >= this.#lastCostRows) {
        this.#compare(copy);
      }
    });
  }

  /** Call this while the primary's connection is open and has no uncommitted changes. */
  close(): void {
    if (!this.#isLastCommitCompared && this.#copy?.dataVersion === this.#fileState().dataVersion) {
      this.#runOnCopy((copy) => this.#compare(copy));
    }
    this.#dropCopy();
  }

  /** Runs an action on the copy. A failure is reported and drops the copy, so that one difference is not reported at every later commit. */
  #runOnCopy(action: (copy: Copy) => void): void {
    try {
      if (this.#copy !== undefined) {
        action(this.#copy);
      }
    } catch (cause) {
      this.#dropCopy();
      const place = this.#db.location() ?? 'a database in memory';
      const message = `the log of ${place} does not reproduce its content: ${asQuorateError(cause).message}`;
      this.#report(new QuorateError('INTERNAL', message, { cause }));
    }
  }

  #compare(copy: Copy): void {
    let cost = 0;
    for (const table of this.#catalogue.current.tables.values()) {
      cost += table.kind === 'virtual' ? 0 : tableCostRows + compareRows(table, this.#db, copy.db);
    }
    const primaryState = sequencesAndHeaderText(this.#db);
    const copyState = sequencesAndHeaderText(copy.db);
    if (primaryState !== copyState) {
      throw new Error(`the primary has ${primaryState}, the log gives ${copyState}`);
    }
    this.#lastCostRows = cost + tableCostRows;
    this.#budgetRows -= this.#lastCostRows;
    this.#isLastCommitCompared = true;
  }

  #fileState(): { readonly sizeBytes: number; readonly dataVersion: unknown } {
    const read = (name: string) => this.#db.prepare(`PRAGMA main.${name}`).get()?.[name];
    return { sizeBytes: Number(read('page_count')) * Number(read('page_size')), dataVersion: read('data_version') };
  }

  #makeCopy(dataVersion: unknown): Copy {
    const image = this.#db.serialize();
    for (const offset of journalVersionOffsets) {
      image[offset] = 1;
    }
    const db = openDatabaseFile(':memory:', {
      defensive: false,
      enableForeignKeyConstraints: false,
      readBigInts: true,
    });
    db.deserialize(image);
    db.exec('PRAGMA ignore_check_constraints = ON; BEGIN');
    // As on a replica, triggers must not fire, because the records contain their effects.
    suspendTriggers(db);
    db.exec('COMMIT');
    return { db, applier: new OperationApplier(db), dataVersion };
  }

  #dropCopy(): void {
    if (this.#copy !== undefined) {
      clearAuthorizerAndClose(this.#copy.db);
    }
    this.#copy = undefined;
    this.#isLastCommitCompared = true;
  }
}

function applyAll({ db, applier }: Copy, records: readonly CapturedTransaction[]): void {
  db.exec('BEGIN');
  for (const { operations, schemaHash } of records) {
    applier.apply(operations);
    if (!applier.isInsideTransaction && applier.schemaHash !== schemaHash) {
      throw new Error('a record gives another schema');
    }
  }
  db.exec('COMMIT');
}

/** Returns the number of rows. @throws at the first row that differs */
function compareRows(table: TableShape, primary: DatabaseSync, copy: DatabaseSync): number {
  // The session extension treats -0.0 as equal to 0.0, so in shadow tables the sign of zero is not replicated.
  const cellsOf = ({ key, values }: StoredRow): StoredRow => ({
    key,
    values: [...key, ...values].map((value) => (table.kind === 'shadow' && value === 0 ? 0 : value)),
  });
  const stored = [...readRows(primary, table)].map(cellsOf);
  const replayed = [...readRows(copy, table)].map(cellsOf);
  for (let i = 0; i < Math.max(stored.length, replayed.length); i++) {
    if (!isSameRow(stored[i], replayed[i])) {
      throw new Error(`table ${table.name} has ${rowText(stored[i])} where the log gives ${rowText(replayed[i])}`);
    }
  }
  return stored.length;
}

function rowText(row: StoredRow | undefined): string {
  return row === undefined ? 'no row' : `(${row.values.map(sqlLiteral).join(', ').slice(0, 500)})`;
}

/** The rows of sqlite_sequence and the values of the file's header, as text. */
function sequencesAndHeaderText(db: DatabaseSync): string {
  const sequences = hasTable(db, sequenceTable.name) ? [...readRows(db, sequenceTable)].map(rowText).sort() : [];
  const header = ['user_version', 'application_id'].map(
    (name) => `${name} ${db.prepare(`PRAGMA main.${name}`).get()?.[name]}`,
  );
  return [...header, `sequences ${sequences.join(' ')}`].join(', ');
}

function reportToFolder(): DifferenceReporter | undefined {
  const folder = process.env[replayReportsVariable];
  return folder ? (difference) => writeReport(folder, difference) : undefined;
}

function writeReport(folder: string, difference: QuorateError): void {
  nodeFileSystem.replaceFileSync(path.join(folder, `${randomUUID()}.txt`), Buffer.from(`${difference.stack}\n`));
}
