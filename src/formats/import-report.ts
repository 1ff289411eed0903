import type { CellValue } from './cell-values.ts';
import { type Place, placeText, shown } from './file-record.ts';
import type { FirstLine } from './import-options.ts';
import { maxColumns } from './sqlite-rules.ts';
import type { FileLayout } from './table-file.ts';
import type { TargetColumn } from './target-table.ts';

/** Maximum numbers of first rows, and of places for each alteration, that a report keeps. */
const maxFirstRows = 5;
const maxPlaces = 5;

/** A row of a file with the values that are stored. */
export interface ImportRow extends Place {
  readonly columns: readonly TargetColumn[];
  readonly values: readonly CellValue[];
}

/** A value that will read differently than it was written. */
interface AlteredValue {
  readonly place: Place;
  readonly column: string;
  /** Values of one column and kind are reported together. */
  readonly kind: string;
  readonly written: string;
  readonly stored: string;
}

interface Alterations {
  readonly first: AlteredValue;
  readonly laterPlaces: Place[];
  laterCount: number;
}

/** What reading a file has found. */
export class ImportReport {
  layout: FileLayout | undefined;
  firstLine: FirstLine | undefined;
  /** The number of rows that can be sent to the database. */
  rows = 0;
  readonly firstRows: ImportRow[] = [];
  /** The column of the table for each name in the file; undefined if the name is left out. */
  readonly columns = new Map<string, TargetColumn | undefined>();
  readonly #alterations = new Map<string, Alterations>();

  addRow(row: ImportRow): void {
    this.rows += 1;
    if (this.firstRows.length < maxFirstRows) {
      this.firstRows.push(row);
    }
  }

  addColumn(name: string, column: TargetColumn | undefined): void {
    if (this.columns.size < maxColumns) {
      this.columns.set(name, column);
    }
  }

  addAltered(value: AlteredValue): void {
    const key = `${value.kind} ${value.column}`;
    const known = this.#alterations.get(key);
    if (known === undefined) {
      this.#alterations.set(key, { first: value, laterPlaces: [], laterCount: 0 });
      return;
    }
    known.laterCount += 1;
    if (known.laterPlaces.length < maxPlaces) {
      known.laterPlaces.push(value.place);
    }
  }

  /** One sentence for each column and kind of alteration. */
  alterationTexts(): string[] {
    return [...this.#alterations.values()].map(({ first, laterPlaces, laterCount }) => {
      const { place, column, written, stored } = first;
      const text = `${placeText(place)}, column ${column}: ${shown(written)} is stored as ${stored}`;
      const places = [...laterPlaces.map(placeText), ...(laterCount > laterPlaces.length ? ['…'] : [])].join('; ');
      return laterCount === 0 ? text : `${text}; likewise ${laterCount} more (${places})`;
    });
  }

  /** The first rows as one table. A value is undefined where a row does not set its column. */
  firstRowsTable(): { readonly names: readonly string[]; readonly rows: readonly (CellValue | undefined)[][] } {
    const columns = [...new Set(this.firstRows.flatMap((row) => row.columns))];
    return {
      names: columns.map(({ name }) => name),
      rows: this.firstRows.map((row) => columns.map((column) => row.values[row.columns.indexOf(column)])),
    };
  }

  /** Such as `CSV in utf-8, separated by ";"`. */
  layoutText(): string {
    const { format = 'csv', encoding, separator, wrapperKey } = this.layout ?? {};
    const parts = [
      `${format.toUpperCase()} in ${encoding}`,
      separator === undefined ? '' : `separated by ${separator === '\t' ? 'tabs' : shown(separator)}`,
      wrapperKey === undefined ? '' : `rows from ${shown(wrapperKey)}`,
    ];
    return parts.filter((part) => part !== '').join(', ');
  }

  /** Such as `id, Name → name`, and the names that are left out. */
  columnTexts(): { readonly used: readonly string[]; readonly leftOut: readonly string[] } {
    const entries = [...this.columns];
    return {
      used: entries.flatMap(([name, column]) => {
        return column === undefined ? [] : [name === column.name ? name : `${shown(name)} → ${column.name}`];
      }),
      leftOut: entries.flatMap(([name, column]) => (column === undefined ? [shown(name)] : [])),
    };
  }
}
