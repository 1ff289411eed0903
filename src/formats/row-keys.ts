/** The key by which a row of a file is compared with the rows of a table, and the rows for which that would go wrong. */
import type { QuorateError } from '../errors/interface.ts';
import type { CellValue } from './cell-values.ts';
import { invalidAt, placeText } from './file-record.ts';
import type { ImportRow } from './import-report.ts';
import type { ImportJob } from './table-file.ts';
import type { TargetTable, UniqueKey } from './target-table.ts';

/** The first key whose columns the row sets. @throws QuorateError INVALID_ARGUMENT if there is none */
export function keyOf({ name, keys }: TargetTable, row: ImportRow): UniqueKey {
  const key = keys.find((parts) => parts.every((part) => positionOf(row, part.name) >= 0));
  if (key === undefined) {
    const names = keys.map((parts) => parts.map((part) => part.name).join(' and ')).join(', or ');
    const hint = names === '' ? 'Give the table a primary key or a unique index.' : `Add ${names} to the file.`;
    throw invalidAt(row, `the row has no key by which to find the old row in ${name}`, hint);
  }
  return key;
}

/** The position of a column among the values of a row; -1 if the row does not set it. */
export function positionOf({ columns }: ImportRow, name: string): number {
  return columns.findIndex((column) => column.name === name);
}

/** The value that a row sets in a column; undefined if it sets none. */
export function valueIn(row: ImportRow, name: string): CellValue | undefined {
  return row.values[positionOf(row, name)];
}

/** Refuses the rows that would be taken for another new row of the same file, and so overwrite it or be dropped. */
export class KeyCheck {
  readonly #job: ImportJob;
  /** The largest rowid before the first row without one. SQLite gives that row a larger one. */
  #largestRowid: bigint;
  #firstWithoutRowid: ImportRow | undefined;

  constructor(job: ImportJob) {
    this.#job = job;
    this.#largestRowid = job.table.rowid?.largest ?? 0n;
  }

  /** Returns why the row is refused. @throws QuorateError INVALID_ARGUMENT if a row is to be updated, but has no key */
  refusalOf(row: ImportRow): QuorateError | undefined {
    const { table, options } = this.#job;
    if (table.columns.length === 0 || (options.onConflict ?? 'fail') === 'fail') {
      return undefined;
    }
    const key = options.onConflict === 'update' ? keyOf(table, row) : [];
    if (key.length > 0 && key.every(({ name }) => valueIn(row, name) === '')) {
      const names = key.map(({ name }) => name).join(' and ');
      return invalidAt(
        row,
        `${names} is empty`,
        'Fill it in, or import new rows from a file without it, and without updating.',
      );
    }
    return table.rowid === undefined ? undefined : this.#checkRowid(row, table.rowid.column);
  }

  #checkRowid(row: ImportRow, column: string): QuorateError | undefined {
    const rowid = valueIn(row, column) ?? null;
    if (rowid === null) {
      this.#firstWithoutRowid ??= row;
    }
    if (typeof rowid !== 'bigint' || rowid <= this.#largestRowid) {
      return undefined;
    }
    if (this.#firstWithoutRowid === undefined) {
      this.#largestRowid = rowid;
      return undefined;
    }
    return invalidAt(
      row,
      `${column} ${rowid} is new, and ${placeText(this.#firstWithoutRowid)}, which has none, may get the same`,
      `Move the rows without ${column} to the end of the file.`,
    );
  }
}
