/** Finds out what an import would do, by trying it in a transaction that is rolled back. */
import type { QuorateError } from '../errors/interface.ts';
import { ImportReport } from './import-report.ts';
import { type RowBatch, readBatches } from './row-batches.ts';
import { RowCounts, RowStore } from './row-store.ts';
import type { ImportJob } from './table-file.ts';
import type { RunStatements } from './target-table.ts';

/** Maximum number of reasons that are kept. It also ends the trial, because finding one takes up to 50 requests while other writes wait. */
const maxReasons = 20;

/** What an import would do. */
export interface ImportPreview {
  readonly report: ImportReport;
  /** Of the rows that were tried. */
  readonly counts: RowCounts;
  /** The number of rows that do not fit the columns. All rows are checked for that. */
  readonly invalidRows: number;
  /** The number of refusals by constraints, among the rows that were tried. */
  readonly violations: number;
  /** The first reasons of both kinds, by line. */
  readonly reasons: readonly QuorateError[];
  /** Whether each row was tried, and is in the counts. */
  readonly isComplete: boolean;
}

/** How an import is tried. */
export interface Trial {
  /** After this many rows, no further batch is tried. */
  readonly maxRows: number;
  /** Calls `work` in a transaction, and rolls that back. */
  readonly withRollback: (work: (run: RunStatements) => Promise<void>) => Promise<void>;
}

/**
 * Reads the whole file first, so that other writes do not wait for that. It keeps `maxRows` rows in memory.
 * @throws QuorateError INVALID_ARGUMENT if the file as a whole does not fit the table; what the trial throws, except refusals of rows
 */
export async function previewImport(job: ImportJob, { maxRows, withRollback }: Trial): Promise<ImportPreview> {
  const report = new ImportReport();
  const invalid = new Refusals();
  const batches: RowBatch[] = [];
  let keptRows = 0;
  for await (const batch of readBatches(job, report, (reason) => invalid.add(reason))) {
    if (keptRows < maxRows) {
      batches.push(batch);
      keptRows += batch.rows.length;
    }
  }
  const violations = new Refusals();
  let counts = new RowCounts();
  await withRollback(async (run) => {
    const store = new RowStore(job, run, (reason) => violations.addOrThrow(reason));
    counts = store.counts;
    try {
      for (const batch of batches) {
        await store.store(batch);
      }
    } catch (error) {
      if (error !== violations.reasons.at(-1)) {
        throw error;
      }
    }
  });
  const isComplete = counts.total + violations.count === report.rows;
  const lineOf = ({ details }: QuorateError) => Number(details?.['line'] ?? 0);
  const reasons = [...invalid.reasons, ...violations.reasons].sort((a, b) => lineOf(a) - lineOf(b));
  return { report, counts, invalidRows: invalid.count, violations: violations.count, reasons, isComplete };
}

class Refusals {
  count = 0;
  readonly reasons: QuorateError[] = [];

  add(reason: QuorateError): void {
    this.count += 1;
    if (this.reasons.length < maxReasons) {
      this.reasons.push(reason);
    }
  }

  /** Throws the last reason that is kept. */
  addOrThrow(reason: QuorateError): void {
    this.add(reason);
    if (this.count === maxReasons) {
      throw reason;
    }
  }
}
