/** Decides which value of a file goes into which column. */
import { isNumber } from './field-conversion.ts';
import { type FileRecord, invalidAt, type Place, shown } from './file-record.ts';
import type { ImportReport } from './import-report.ts';
import { affinityOf, foldCase, maxColumns } from './sqlite-rules.ts';
import type { ImportJob } from './table-file.ts';
import type { TargetColumn } from './target-table.ts';

/** The column for each field of a record; undefined for a field that is left out. */
export type Targets = readonly (TargetColumn | undefined)[];

/** See the top of this file. */
export class ColumnMapping {
  readonly #job: ImportJob;
  readonly #report: ImportReport;
  readonly #isNewTable: boolean;
  /** The columns that can be written, in the order of the table. Those of a new table are added as the file names them. */
  readonly columns: TargetColumn[];
  /** The lengths of the names in the table and in the first line; 0 is that of a field after the last name. */
  readonly #nameLengths = new Set([0]);
  /** The names in the first line; undefined if it has values. */
  #header: readonly string[] | undefined;
  readonly #byName = new Map<string, TargetColumn>();

  constructor(job: ImportJob, report: ImportReport) {
    this.#job = job;
    this.#report = report;
    this.#isNewTable = job.table.columns.length === 0;
    this.columns = job.table.columns.filter(({ isGenerated }) => !isGenerated);
    // An exact name comes last, so that it wins over one that differs in case only.
    for (const nameOf of [comparable, String]) {
      for (const column of job.table.columns) {
        this.#byName.set(nameOf(column.name), column);
      }
    }
  }

  /**
   * The first row of a new table has the names of its columns. That of an existing table may have them, too; otherwise, the values are in
   * the order of the columns. `report.firstLine` says which it is.
   * @throws QuorateError INVALID_ARGUMENT if the names do not fit the table
   */
  ofFirstLine(record: FileRecord): Targets {
    const names = namesOf(record);
    for (const name of [...names, ...this.#byName.keys()]) {
      this.#nameLengths.add(name.trim().length);
    }
    const isHeader = this.#isNewTable || names.some((name) => this.#find(name) !== undefined);
    // Columns are rarely named like numbers.
    const hasNumber = names.some(isNumber);
    const isUnclear = isHeader ? this.#isNewTable && hasNumber : !hasNumber;
    this.#report.firstLine = { line: record.line, content: isHeader ? 'names' : 'row', isUnclear };
    if (isHeader) {
      this.#header = names;
      return this.ofNames(record, names);
    }
    for (const column of this.columns) {
      this.#report.addColumn(column.name, column);
    }
    return this.columns;
  }

  /** Generated columns are left out, because exported files have them. @throws QuorateError INVALID_ARGUMENT */
  ofNames(record: FileRecord, names: readonly string[]): Targets {
    const targets = new Set<TargetColumn>();
    return names.map((name) => {
      const column = this.#find(name) ?? this.#unknownColumn(record, name);
      if (column !== undefined && targets.size === targets.add(column).size) {
        throw invalidAt(record, `column ${shown(name)} is named twice`, 'Rename or remove one of the two.');
      }
      const target = column?.isGenerated === true ? undefined : column;
      this.#report.addColumn(name, target);
      return target;
    });
  }

  /** Whether a row has only names of columns, as below a title, or where two files were joined. */
  isHeader(record: FileRecord): boolean {
    // This runs for every row, and comparing lengths is much cheaper than comparing names.
    if (record.fields.some(({ text }) => !this.#nameLengths.has(text.trim().length))) {
      return false;
    }
    const names = namesOf(record);
    const header = this.#header?.map(comparable);
    const isName = (name: string, i: number) =>
      header === undefined ? this.#find(name) !== undefined : comparable(name) === header[i];
    return new Set(names).size > 1 && names.every(isName);
  }

  #find(name: string): TargetColumn | undefined {
    return this.#isNewTable
      ? this.#byName.get(foldCase(name.trim()))
      : (this.#byName.get(name) ?? this.#byName.get(comparable(name)));
  }

  #unknownColumn(record: FileRecord, name: string): TargetColumn | undefined {
    const { table, options, remedies } = this.#job;
    if (this.#isNewTable) {
      return this.#addColumn(record, name.trim());
    }
    if (options.ignoresExtraColumns === true) {
      return undefined;
    }
    const forCsv = ` To import the values in the order of the columns, leave the first line out with ${remedies.skip(1)}. If it has values, add a line with the names before it.`;
    throw invalidAt(
      record,
      `table ${table.name} has no column ${shown(name)}`,
      `Use the names of the columns, or leave other columns out with ${remedies.extraColumns}.${record.keys === undefined ? forCsv : ''}`,
    );
  }

  /** CSV has only texts. For JSON, a column without a type keeps numbers and texts as they are. */
  #addColumn(place: Place, name: string): TargetColumn {
    if (this.columns.length >= maxColumns) {
      throw invalidAt(place, `the file has more than ${maxColumns} columns`, 'Split it into several tables.');
    }
    const type = this.#report.layout?.format === 'json' ? '' : 'TEXT';
    const affinity = affinityOf(type, false);
    const column = { name, type, affinity, isRequired: false, defaultSql: undefined, isGenerated: false };
    this.columns.push(column);
    this.#byName.set(foldCase(name), column);
    return column;
  }
}

/** Files differ from tables in case, in spaces and brackets around a name, and on macOS in how accents are encoded. */
function comparable(name: string): string {
  const bare = name.trim().replace(/^\[(.*)\]$|^`(.*)`$/, '$1$2');
  return bare.normalize().toLowerCase();
}

/** Some programs end each line with separators. */
function namesOf({ fields }: FileRecord): readonly string[] {
  const names = fields.map(({ text }) => text);
  return names.slice(0, names.findLastIndex((name) => name.trim() !== '') + 1);
}
