/** Reads a whole file ahead of its import, because `01/02/2026` and `1.234` can only be understood from the other values of their column. */
import { ColumnSpellings } from './column-spellings.ts';
import { isDateType } from './date-spellings.ts';
import { ImportReport } from './import-report.ts';
import { RowConverter } from './row-converter.ts';
import { type ImportJob, readRecords } from './table-file.ts';

/**
 * Returns the job with the spellings of its columns. Call it before the transaction begins, which would be idle meanwhile.
 * @throws QuorateError INVALID_ARGUMENT if the file as a whole does not fit the table; what reading it throws
 */
export async function surveyColumns(job: ImportJob): Promise<ImportJob> {
  const spellings = new ColumnSpellings();
  const report = new ImportReport();
  const converter = new RowConverter(job, report);
  const hasDates = job.table.columns.some(({ type }) => isDateType(type));
  const chunks = readRecords(job, (layout) => {
    report.layout = layout;
  });
  for await (const records of chunks) {
    if (!hasDates && report.layout?.mayGroupWithDots !== true) {
      break;
    }
    for (const record of records) {
      converter.survey(record, spellings);
    }
  }
  return { ...job, spellings };
}
