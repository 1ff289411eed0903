/** What a node shows to a client that reads all of its tables. */
import assert from 'node:assert/strict';
import { keyColumns, type Schema, type Table, type Value } from './tables.ts';

/** Values by the ids of their columns. */
export type Values = Readonly<Record<string, Value>>;

/** The table and the primary key of a row, such as `invoice(1,a)`. Without a key, it has the label: `invoice(label r7)`. */
export type RowName = string;

export interface Row {
  readonly name: RowName;
  /** The id of its table. */
  readonly table: string;
  readonly values: Values;
  /** Only for a row without a key, because a conflict has nothing else to name it. */
  readonly rowid: number | undefined;
}

export type Content = ReadonlyMap<RowName, Row>;

/** The rows that a statement returns. */
export type Result = readonly (readonly Value[])[];

/** A node shows two rows with one name. */
export class RepeatedRowError extends assert.AssertionError {
  readonly row: RowName;

  constructor(row: RowName) {
    super({ message: `a row exists twice: ${row}` });
    this.row = row;
  }
}

/** One query for each table. */
export function contentQueries({ tables }: Schema): string[] {
  return tables.map(({ name, columns, isWithoutRowid }) => {
    return `SELECT ${isWithoutRowid ? 'NULL' : 'rowid'} AS position, ${columns.map((column) => column.name).join(', ')} FROM ${name}`;
  });
}

/** @param results of `contentQueries` */
export function contentOf({ tables }: Schema, results: readonly Result[]): Content {
  const content = new Map<RowName, Row>();
  for (const [i, table] of tables.entries()) {
    for (const [rowid, ...list] of results[i] ?? []) {
      const values = Object.fromEntries(table.columns.map(({ id }, position) => [id, list[position] ?? null]));
      const name = rowName(table, values);
      if (content.has(name)) {
        throw new RepeatedRowError(name);
      }
      content.set(name, { name, table: table.id, values, rowid: hasKey(table, values) ? undefined : Number(rowid) });
    }
  }
  return content;
}

/** Whether a row has a primary key without NULL. */
export function hasKey(table: Table, values: Values): boolean {
  const columns = keyColumns(table);
  return columns.length > 0 && columns.every(({ id }) => (values[id] ?? null) !== null);
}

export function rowName(table: Table, values: Values): RowName {
  if (!hasKey(table, values)) {
    return labelledName(table.id, values);
  }
  const key = keyColumns(table).map(({ id }) => values[id]);
  return `${table.id}(${table.key === 'nocase' ? key.join().toLowerCase() : key.join()})`;
}

/** The name that a row has while it has no key. */
export function labelledName(table: string, values: Values): RowName {
  return `${table}(label ${values['label']})`;
}

/** Rows as a driver returns them, whose integers may be `bigint`. */
export function toResult(rows: readonly (readonly unknown[])[]): Result {
  return rows.map((row) => row.map((value) => (typeof value === 'bigint' ? Number(value) : (value as Value))));
}
