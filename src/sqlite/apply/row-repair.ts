/**
 * Repairs a diverged replica: overwrites the rows that a comparison has found to be wrong, without logging. The replica keeps applying
 * records meanwhile, so a value is only replaced if it is still the wrong one that was found.
 */
import type { DatabaseSync } from 'node:sqlite';
import { QuorateError } from '../../errors/interface.ts';
import type { ReadableValue } from '../../formats/interface.ts';
import type { StoredValue } from '../encoding/byte-reader.ts';
import { rowItems } from '../encoding/operation-format.ts';
import { decodeValues, isSameStoredValue, readableValues } from '../encoding/row-image.ts';
import { isSameRow, RowReader, type StoredRow } from '../tables/stored-rows.ts';
import type { TableCatalogue } from '../tables/table-catalogue.ts';
import type { TableShape } from '../tables/table-shape.ts';
import { TableWriter, wholeRowChange } from './table-writer.ts';

export { isSameStoredValue } from '../encoding/row-image.ts';

/** The intended content of a row. Encoded as in docs/internals/operations-format.md. */
export interface RowCorrection {
  readonly key: Uint8Array;
  /** The whole wrong row that the comparison found; empty if the row was missing. */
  readonly found: Uint8Array;
  /** The whole correct row; empty if the row must be deleted. */
  readonly row: Uint8Array;
}

/** A repaired row by column. */
export interface RepairedRow {
  readonly key: Readonly<Record<string, ReadableValue>>;
  /** All values except the key; null if the row did not exist. */
  readonly before: Readonly<Record<string, ReadableValue>> | null;
  /** All values except the key after the repair; null if the row was deleted. */
  readonly after: Readonly<Record<string, ReadableValue>> | null;
}

export function describeRepairedRow(
  { keyColumns, valueColumns }: TableShape,
  key: readonly StoredValue[],
  before: StoredRow | undefined,
  after: StoredRow | undefined,
): RepairedRow {
  const image = (row: StoredRow | undefined) => (row === undefined ? null : readableValues(valueColumns, row.values));
  return { key: readableValues(keyColumns, key), before: image(before), after: image(after) };
}

export interface RepairOutcome {
  readonly repaired: readonly RepairedRow[];
  /** Rows that have changed since the comparison; they are left alone. */
  readonly skipped: number;
}

/**
 * Overwrites rows of one table inside the open transaction. All wrong rows are deleted before the correct ones are inserted, so
 * that values of UNIQUE columns can move between rows.
 * @throws QuorateError SCHEMA_MISMATCH if the table is missing; errors of SQLite, such as CONSTRAINT_VIOLATION
 */
export function repairRows(
  db: DatabaseSync,
  catalogue: TableCatalogue,
  name: string,
  requested: readonly RowCorrection[],
): RepairOutcome {
  const table = catalogue.current.tables.get(name);
  if (table === undefined || table.kind === 'virtual') {
    throw new QuorateError('SCHEMA_MISMATCH', `table ${name} is missing`);
  }
  const writer = new TableWriter(db, table);
  try {
    return repairTable(db, table, writer, requested);
  } finally {
    writer.close();
  }
}

function repairTable(
  db: DatabaseSync,
  table: TableShape,
  writer: TableWriter,
  requested: readonly RowCorrection[],
): RepairOutcome {
  const corrections: Correction[] = [];
  for (const row of requested) {
    const correction = correctionOf(db, table, row);
    if (correction !== undefined) {
      corrections.push(correction);
    }
  }
  for (const { before } of corrections) {
    if (before !== undefined) {
      writer.apply(wholeRowChange(rowItems.delete, before));
    }
  }
  const repaired = corrections.map(({ key, before, after }) => {
    if (after !== undefined) {
      writer.apply(wholeRowChange(rowItems.insert, after));
    }
    return describeRepairedRow(table, decodeValues(key, table.keyColumns.length), before, after);
  });
  return { repaired, skipped: requested.length - corrections.length };
}

/** The current and the intended content of a row. */
interface Correction {
  readonly key: Uint8Array;
  readonly before: StoredRow | undefined;
  readonly after: StoredRow | undefined;
}

/**
 * Corrects columns only if they still have the wrong value that was found, and keeps later writes to other columns. Undefined if
 * the row must be left alone.
 */
function correctionOf(db: DatabaseSync, table: TableShape, { key, found, row }: RowCorrection): Correction | undefined {
  const before = new RowReader(db, table).read(decodeValues(key, table.keyColumns.length));
  const wrong = found.length === 0 ? undefined : decodeRow(found, table);
  const right = row.length === 0 ? undefined : decodeRow(row, table);
  if (before === undefined || wrong === undefined || right === undefined) {
    return isSameRow(before, wrong) ? { key, before, after: right } : undefined;
  }
  const values: StoredValue[] = [...before.values];
  for (const [i, value] of right.values.entries()) {
    if (!isSameStoredValue(value, wrong.values[i])) {
      if (!isSameStoredValue(before.values[i], wrong.values[i])) {
        return undefined;
      }
      values[i] = value;
    }
  }
  return { key, before, after: { key: before.key, values } };
}

/** A whole row: the values of its key, then all others. */
function decodeRow(bytes: Uint8Array, table: TableShape): StoredRow {
  const keyCount = table.keyColumns.length;
  const values = decodeValues(bytes, keyCount + table.valueColumns.length);
  return { key: values.slice(0, keyCount), values: values.slice(keyCount) };
}
