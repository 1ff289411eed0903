/** Public interface of the `formats` layer: text files, and tables as CSV and JSON. It also runs in the dashboard, so it uses nothing of Node.js. */
export {
  base64Of,
  bytesOfBase64,
  bytesOfHex,
  type CellValue,
  hexOf,
  type ReadableRow,
  type ReadableValue,
  valueText,
} from './cell-values.ts';
export { surveyColumns } from './column-survey.ts';
export { type Conversion, convertField, flawText } from './field-conversion.ts';
export {
  type ConflictRule,
  conflictRules,
  type FirstLine,
  type ImportOptions,
  type Remedies,
  valueModes,
} from './import-options.ts';
export { type ImportPreview, previewImport } from './import-preview.ts';
export { ImportReport } from './import-report.ts';
export { type RowBatch, readBatches } from './row-batches.ts';
export { RowCounts, RowStore } from './row-store.ts';
export { shellWord } from './shell-word.ts';
export { type Affinity, affinityOf, foldCase, quoteIdentifier, quoteString, rowidNames } from './sqlite-rules.ts';
export type { ImportJob } from './table-file.ts';
export { formatNames, type TableFormat, TableWriter } from './table-writer.ts';
export { type ColumnType, describeTarget, type RunStatements, type SqlResult } from './target-table.ts';
export { decodeText, textOf } from './text-decoder.ts';
