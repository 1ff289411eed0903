import { QuorateError } from '../errors/interface.ts';
import { type CellValue, valueText } from './cell-values.ts';
import { ColumnMapping, type Targets } from './column-mapping.ts';
import type { ColumnSpellings } from './column-spellings.ts';
import { convertField, type Flaw, flawText, type ValueRules } from './field-conversion.ts';
import { type Field, type FileRecord, invalidAt, shown } from './file-record.ts';
import { unescapeFormulas } from './formula-escapes.ts';
import type { Remedies } from './import-options.ts';
import type { ImportReport, ImportRow } from './import-report.ts';
import { KeyCheck } from './row-keys.ts';
import type { ImportJob } from './table-file.ts';
import type { TargetColumn } from './target-table.ts';

/** The columns that a row sets, and the position of each among the fields of its record; -1 stands for NULL. */
interface RowShape {
  readonly columns: readonly TargetColumn[];
  readonly positions: readonly number[];
  /** The number of fields that the record must have. */
  readonly width: number;
}

/** Turns the records of a file into the rows of a table, and writes what it finds into a report. */
export class RowConverter {
  readonly #job: ImportJob;
  readonly #report: ImportReport;
  readonly #mapping: ColumnMapping;
  readonly #keys: KeyCheck;
  /** The shape of all records without keys. */
  #positional: RowShape | undefined;
  #rules: ValueRules | undefined;
  /** Most JSON objects have the keys of the one before them. */
  #lastKeyed: { readonly keys: readonly string[]; readonly shape: RowShape } | undefined;

  constructor(job: ImportJob, report: ImportReport) {
    this.#job = job;
    this.#report = report;
    this.#mapping = new ColumnMapping(job, report);
    this.#keys = new KeyCheck(job);
  }

  /** The columns of the table. Those of a new table grow as the file names them. */
  get columns(): readonly TargetColumn[] {
    return this.#mapping.columns;
  }

  /**
   * Returns the row, or the reason why this record is refused; undefined for the header.
   * @throws QuorateError INVALID_ARGUMENT if the file as a whole does not fit the table
   */
  convert(record: FileRecord): ImportRow | QuorateError | undefined {
    const shape = this.#shapeOfRecord(record);
    if (shape === undefined) {
      return undefined;
    }
    return (record.keys === undefined ? this.#checkRecord(record, shape) : undefined) ?? this.#rowOf(record, shape);
  }

  /** Adds the values of a record to `spellings`, instead of converting them. @throws QuorateError as `convert` does */
  survey(record: FileRecord, spellings: ColumnSpellings): void {
    const { columns = [], positions = [] } = this.#shapeOfRecord(record) ?? {};
    for (const [i, column] of columns.entries()) {
      spellings.add(column, record.fields[positions[i] ?? -1]?.text ?? '');
    }
  }

  /** Undefined for the header. */
  #shapeOfRecord(record: FileRecord): RowShape | undefined {
    if (record.keys !== undefined) {
      return this.#shapeOfKeys(record, record.keys);
    }
    if (this.#positional === undefined) {
      const fields = record.fields.map((field) => this.#unescaped(field));
      this.#positional = this.#shapeOf(this.#mapping.ofFirstLine({ ...record, fields }), { fillsNull: false });
      if (this.#report.firstLine?.content === 'names') {
        return undefined;
      }
    }
    return this.#positional;
  }

  #shapeOfKeys(record: FileRecord, keys: readonly string[]): RowShape {
    const last = this.#lastKeyed;
    if (last !== undefined && last.keys.length === keys.length && last.keys.every((key, i) => key === keys[i])) {
      return last.shape;
    }
    // A missing key must not empty the column of an existing row.
    const fillsNull = this.#job.options.onConflict !== 'update';
    const shape = this.#shapeOf(this.#mapping.ofNames(record, keys), { fillsNull });
    this.#lastKeyed = { keys, shape };
    return shape;
  }

  /** @param fillsNull whether columns without a default are set to NULL, so that objects with different keys fit into one INSERT */
  #shapeOf(targets: Targets, { fillsNull }: { readonly fillsNull: boolean }): RowShape {
    const positions = new Map(targets.map((column, position) => [column, position]));
    const columns = this.columns.filter(
      (column) => positions.has(column) || (fillsNull && column.defaultSql === undefined),
    );
    return { columns, positions: columns.map((column) => positions.get(column) ?? -1), width: targets.length };
  }

  #checkRecord(record: FileRecord, { width }: RowShape): QuorateError | undefined {
    const { options, remedies } = this.#job;
    const { fields, line } = record;
    if (options.skip === undefined && this.#mapping.isHeader(record)) {
      if (this.#report.firstLine?.content === 'row') {
        const hint = `Leave out the lines above it with ${remedies.skip(line - 1)}.`;
        throw invalidAt(record, 'it names the columns, but is not the first line', hint);
      }
      return invalidAt(
        record,
        'it names the columns again',
        `Remove it, or import it as a row with ${remedies.skip(0)}.`,
      );
    }
    if (fields.length < width || fields.some(({ text }, i) => i >= width && text !== '')) {
      return invalidAt(
        record,
        `number of values: ${fields.length}, of columns: ${width}`,
        `Check the quotes and separators: a value such as 1,234.50 needs quotes. If there is a title above the names of the columns, leave it out with ${remedies.skip(1)}. Name the separator with ${remedies.separator}.`,
      );
    }
    return undefined;
  }

  #rowOf(record: FileRecord, { columns, positions }: RowShape): ImportRow | QuorateError {
    if (positions.every((position) => position < 0)) {
      const names = this.columns.map(({ name }) => name).join(', ');
      const hint = names === '' ? 'Remove the empty row.' : `Its columns are ${names}.`;
      return invalidAt(record, `the row names no column of ${this.#job.table.name}`, hint);
    }
    const values: CellValue[] = [];
    for (const [i, column] of columns.entries()) {
      const field = record.fields[positions[i] ?? -1];
      const value = field === undefined ? null : this.#valueOf(record, field, column);
      if (value instanceof QuorateError) {
        return value;
      }
      values.push(value);
    }
    const row = { line: record.line, ordinal: record.ordinal, columns, values };
    return this.#keys.refusalOf(row) ?? row;
  }

  #valueOf(place: FileRecord, written: Field, column: TargetColumn): CellValue | QuorateError {
    const { options, remedies } = this.#job;
    const field = this.#unescaped(written);
    this.#rules ??= this.#valueRules();
    const conversion = convertField(field, column, this.#rules);
    if ('problem' in conversion) {
      return invalidAt(
        place,
        conversion.problem,
        `Write numbers like 1234.5, or read those like 1.234,5 with ${remedies.decimalComma}. Remove lines that are no rows; ${remedies.skip(1)} leaves out the first one. Or import into a table whose columns are text, and convert the values with SQL.`,
      );
    }
    const { value, flaw, isRespelled = field.text !== written.text } = conversion;
    if (flaw !== undefined && options.isLenient !== true) {
      return invalidAt(place, flawText(flaw, field.text, column, value), flawHint(flaw, remedies));
    }
    if (flaw !== undefined || isRespelled) {
      const stored = typeof value === 'string' ? shown(value) : valueText(value) || 'NULL';
      this.#report.addAltered({ place, column: column.name, kind: flaw ?? 'respelled', written: written.text, stored });
    }
    return value;
  }

  #valueRules(): ValueRules {
    const { options, spellings } = this.#job;
    const { isTyped = false, tellsNullApart = false, mayGroupWithDots = false } = this.#report.layout ?? {};
    return { isTyped, tellsNullApart, mayGroupWithDots, hasDecimalComma: options.hasDecimalComma === true, spellings };
  }

  #unescaped(field: Field): Field {
    const isEscaped = field.syntax === 'quoted' && this.#report.layout?.escapesFormulas === true;
    return isEscaped ? { text: unescapeFormulas(field.text), syntax: 'quoted' } : field;
  }
}

function flawHint(flaw: Flaw, { lenient, decimalComma }: Remedies): string {
  switch (flaw) {
    case 'changed':
      return `To keep it, import into a table whose column is TEXT. Or accept the change with ${lenient}.`;
    case 'thousands':
      return `If it separates thousands, use ${decimalComma}; otherwise ${lenient}.`;
    default:
      return `Write dates like 2026-11-23 or 2026-11-23 14:05:00; in a spreadsheet, give the column the format YYYY-MM-DD. Or store them as they are with ${lenient}.`;
  }
}
