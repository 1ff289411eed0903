import { base64Of, type CellValue, literalValue, valueText } from './cell-values.ts';
import { escapeFormulas } from './formula-escapes.ts';

/**
 * `csv` is what spreadsheets open as UTF-8 and without formulas. Most CSV files are opened in one, so it has the plain name. `exact-csv`
 * has every text exactly (RFC 4180). `json` is an array of objects. An import reads all three.
 */
export type TableFormat = 'csv' | 'exact-csv' | 'json';

/** The names by which the command line chooses a format. */
export const formatNames = ['csv', 'exact-csv', 'json', 'spreadsheet'] as const;

/** A column of a result. */
export interface WrittenColumn {
  readonly name: string;
  /** Whether the column has no affinity, which is assumed if it is unknown. Only quotes then tell the text `7` from the number. */
  readonly isUntyped?: boolean;
}

/** Writes rows as a file, in parts: `head()`, any number of `rows()`, and `tail()`. */
export class TableWriter {
  readonly #format: TableFormat;
  readonly #columns: readonly WrittenColumn[];
  #hasRows = false;

  constructor(format: (typeof formatNames)[number], columns: readonly WrittenColumn[]) {
    this.#format = format === 'spreadsheet' ? 'csv' : format;
    this.#columns = format === 'json' ? withDistinctNames(columns) : columns;
  }

  head(): string {
    const names = this.#columns.map(({ name }) => name);
    switch (this.#format) {
      case 'json':
        return '[';
      case 'exact-csv':
        return `${names.map(csvText).join(',')}\n`;
      case 'csv':
        // An import recognises this format by the quotes around all names, together with the byte order mark or the line end.
        return `\ufeff${names.map(escapeFormulas).map(quoted).join(',')}\r\n`;
    }
  }

  rows(rows: readonly (readonly CellValue[])[]): string {
    return rows.map((row) => (this.#format === 'json' ? this.#jsonRow(row) : this.#csvRow(row))).join('');
  }

  tail(): string {
    return this.#format === 'json' ? ']\n' : '';
  }

  #csvRow(row: readonly CellValue[]): string {
    const fields = row.map((value, i) => {
      if (typeof value !== 'string') {
        return valueText(value);
      }
      if (this.#format === 'csv') {
        return quoted(escapeFormulas(value));
      }
      return this.#columns[i]?.isUntyped !== false && literalValue(value) !== undefined
        ? quoted(value)
        : csvText(value);
    });
    return fields.join(',') + (this.#format === 'exact-csv' ? '\n' : '\r\n');
  }

  /** The row is not built as an object, because that would drop columns with the same name. */
  #jsonRow(row: readonly CellValue[]): string {
    const members = this.#columns.map(({ name }, i) => `${JSON.stringify(name)}:${jsonText(row[i] ?? null)}`);
    const separator = this.#hasRows ? ',\n' : '';
    this.#hasRows = true;
    return `${separator}{${members.join(',')}}`;
  }
}

/** A blank text has quotes, because NULL is an empty field. */
function csvText(text: string): string {
  return /[",\r\n]/.test(text) || text.trim() === '' ? quoted(text) : text;
}

function quoted(text: string): string {
  return `"${text.replaceAll('"', '""')}"`;
}

function jsonText(value: CellValue): string {
  if (value instanceof Uint8Array) {
    return `{"base64":"${base64Of(value)}"}`;
  }
  if (typeof value === 'number' && !Number.isFinite(value)) {
    return `{"real":"${value}"}`;
  }
  return typeof value === 'bigint' ? String(value) : JSON.stringify(value);
}

/** Readers of JSON keep only one value of a key. A second `id` becomes `id:1`, as in a view of SQLite. */
function withDistinctNames(columns: readonly WrittenColumn[]): WrittenColumn[] {
  const taken = new Set(columns.map(({ name }) => name));
  const seen = new Set<string>();
  return columns.map((column) => {
    let { name } = column;
    for (let number = 1; seen.has(column.name) && taken.has(name); number += 1) {
      name = `${column.name}:${number}`;
    }
    seen.add(column.name);
    taken.add(name);
    return { ...column, name };
  });
}
