/** Reads a file as batches of rows, each small enough for one request. */
import { QuorateError } from '../errors/interface.ts';
import type { CellValue } from './cell-values.ts';
import { invalidAt } from './file-record.ts';
import type { ImportReport, ImportRow } from './import-report.ts';
import { RowConverter } from './row-converter.ts';
import { type RowStatement, rowStatements, schemaStatements } from './row-statements.ts';
import { type ImportJob, readRecords } from './table-file.ts';

/** Maximum number of values in a batch. SQLite allows 32,766 parameters. */
const maxValues = 10_000;

/** Maximum number of rows in a batch if each may need statements of its own: in JSON, and in an update. */
const maxVaryingRows = 2_500;

/** The length of its values from which on a batch is full. */
const maxLength = 1024 * 1024;

/** What each value takes in a request besides its content. */
const valueOverhead = 8;

/** Rows that are stored together. */
export interface RowBatch {
  readonly rows: readonly ImportRow[];
  /** The statements that store them, after those that create their columns. */
  readonly statements: readonly RowStatement[];
}

/** Gets the reason why a row cannot be stored. If it returns, the import continues without that row. */
export type OnRefusal = (reason: QuorateError) => void;

/** Ends an import at its first refused row. */
export function throwRefusal(reason: QuorateError): never {
  throw reason;
}

/** @throws QuorateError INVALID_ARGUMENT with the line of an error; what reading the file throws, or `onRefusal` */
export async function* readBatches(
  job: ImportJob,
  report: ImportReport,
  onRefusal: OnRefusal = throwRefusal,
): AsyncGenerator<RowBatch> {
  const converter = new RowConverter(job, report);
  const builder = new BatchBuilder(job, converter, report);
  const chunks = readRecords(job, (layout) => {
    report.layout = layout;
  });
  for await (const records of chunks) {
    for (const record of records) {
      const row = converter.convert(record);
      if (row instanceof QuorateError) {
        onRefusal(row);
      } else if (row !== undefined && builder.add(row)) {
        yield builder.take();
      }
    }
  }
  if (converter.columns.length === 0) {
    const hint = 'Check the program that wrote the file.';
    throw invalidAt({ line: 1 }, 'the file is empty, so it has no names for columns', hint);
  }
  const last = builder.take();
  if (last.statements.length > 0) {
    yield last;
  }
}

class BatchBuilder {
  readonly #job: ImportJob;
  readonly #converter: RowConverter;
  readonly #report: ImportReport;
  /** The number of columns that the table has after the earlier batches. */
  #createdColumns: number;
  #rows: ImportRow[] = [];
  #values = 0;
  #length = 0;

  constructor(job: ImportJob, converter: RowConverter, report: ImportReport) {
    this.#report = report;
    this.#job = job;
    this.#converter = converter;
    this.#createdColumns = converter.columns.length;
  }

  /** Returns whether the batch is full. */
  add(row: ImportRow): boolean {
    this.#report.addRow(row);
    this.#rows.push(row);
    this.#values += row.values.length;
    for (const value of row.values) {
      this.#length += lengthOf(value);
    }
    const mayVary = this.#report.layout?.format === 'json' || this.#job.options.onConflict === 'update';
    return this.#values >= maxValues || this.#length >= maxLength || (mayVary && this.#rows.length >= maxVaryingRows);
  }

  take(): RowBatch {
    const { columns } = this.#converter;
    const rows = this.#rows;
    const schema = schemaStatements(this.#job.table.name, columns, this.#createdColumns);
    const statements = [...schema, ...rowStatements(this.#job, rows)];
    this.#createdColumns = columns.length;
    this.#rows = [];
    this.#values = 0;
    this.#length = 0;
    return { rows, statements };
  }
}

function lengthOf(value: CellValue): number {
  return valueOverhead + (typeof value === 'string' || value instanceof Uint8Array ? value.length : 0);
}
