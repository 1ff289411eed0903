import type { DatabaseSync } from 'node:sqlite';
import type { SqlValue } from '../driver/types.ts';
import { ByteReader, type StoredValue } from '../encoding/byte-reader.ts';
import { changeFlags, rowItems } from '../encoding/operation-format.ts';
import { encodeValues } from '../encoding/row-image.ts';
import { type ChangedValue, isRekeyed, RowChangeReader, valueChanges } from '../operations/row-changes.ts';
import { RowReader } from '../tables/stored-rows.ts';
import type { SchemaSnapshot, TableCatalogue } from '../tables/table-catalogue.ts';
import { type TableShape, uniqueColumns } from '../tables/table-shape.ts';
import { CaptureBuffer, RowEncoder } from './capture-buffer.ts';
import type { ValueForm } from './capture-triggers.ts';
import { MissingParentCheck } from './foreign-keys.ts';
import type { BeforeImage } from './replaced-rows.ts';

/** A row that the running statement may have changed. */
interface TouchedRow {
  readonly key: readonly StoredValue[];
  /** All values except the key, before the statement; undefined if the row did not exist. */
  readonly before: readonly StoredValue[] | undefined;
}

/**
 * Captures for the log the *net effect* of a statement: the difference between its rows before and after it. Intermediate changes and their
 * order do not matter then. This is for tables whose AFTER triggers would not see what SQLite finally stores.
 *
 * Triggers report each row before it changes (`capture-triggers.ts`); `writeNetEffect` reads it again when the statement has ended.
 */
export class NetEffectCapture {
  readonly #db: DatabaseSync;
  /** Changes reported by triggers, with their old values. */
  readonly #reportedChanges: CaptureBuffer;
  readonly #encoder: RowEncoder;
  #reportedRows = 0;
  /** The schema that `#tables` belongs to. */
  #schema: SchemaSnapshot | undefined;
  readonly #tables = new Map<TableShape, TableAccess>();
  readonly #catalogue: TableCatalogue;

  constructor(db: DatabaseSync, catalogue: TableCatalogue, limitBytes: number) {
    this.#db = db;
    this.#catalogue = catalogue;
    this.#reportedChanges = new CaptureBuffer(limitBytes);
    this.#encoder = new RowEncoder(this.#reportedChanges);
  }

  /** Records the arguments of a trigger's call. Returns false if a string was not exact, so that the trigger must pass texts as blobs. */
  report(table: TableShape, changeKind: number, values: readonly SqlValue[], form: ValueForm): boolean {
    // The flag `staleOldValues` makes the encoder write all columns of an update, including unchanged ones.
    const flags = changeKind === rowItems.update ? changeFlags.staleOldValues : 0;
    const encoded = this.#encoder.encode(table, changeKind, values, form, flags);
    this.#reportedRows += Number(encoded);
    return encoded;
  }

  /** Number of rows reported for the current statement; some may be counted more than once. */
  get reportedRows(): number {
    return this.#reportedRows;
  }

  /**
   * Writes the net effect of the last statement to `target`, and returns the number of rows that differ.
   * @param beforeImages rows that triggers may have missed, or taken for new ones
   */
  writeNetEffect(target: CaptureBuffer, beforeImages: Iterable<BeforeImage> = []): number {
    if (this.#reportedChanges.length === 0) {
      // An update of a table without value columns is counted, but not stored, if it keeps the key.
      this.#reportedRows = 0;
      return 0;
    }
    const touched = this.#collectTouchedRows();
    for (const row of beforeImages) {
      this.#addBeforeImage(touched, row);
    }
    let differingRows = 0;
    for (const [table, rows] of touched) {
      const { reader, uniqueColumns: unique, missingParents } = this.#accessTo(table);
      const differences = differencesOf(reader, rows.values());
      for (const { key, before, after, changes } of differences) {
        if (after !== undefined) {
          // With capture triggers, SQLite can miss a violated foreign key of a written row. This check throws the error instead.
          missingParents.check(key, before && changes.map(({ column }) => column));
        }
      }
      writeDifferences(target, table, unique, differences);
      differingRows += differences.length;
    }
    this.clear();
    return differingRows;
  }

  /** Adds the old content of a row unless a trigger has reported it. Columns that the image lacks are unchanged, so they are read now. */
  #addBeforeImage(touched: Map<TableShape, Map<string, TouchedRow>>, { table, key, values }: BeforeImage): void {
    const rows = touched.get(table) ?? new Map<string, TouchedRow>();
    touched.set(table, rows);
    if (rows.get(keyText(key))?.before === undefined) {
      const currentValues = this.#accessTo(table).reader.read(key)?.values;
      rows.set(keyText(key), {
        key,
        before: values.map((value, i) => (value === undefined ? (currentValues?.[i] ?? null) : value)),
      });
    }
  }

  /** Drops the reported rows, once they are written or their statement is undone. */
  clear(): void {
    this.#reportedRows = 0;
    this.#reportedChanges.clear();
  }

  /** The touched rows by key. The first report of a row has its values before the statement. */
  #collectTouchedRows(): Map<TableShape, Map<string, TouchedRow>> {
    const tables = new Map<TableShape, Map<string, TouchedRow>>();
    const change = new RowChangeReader();
    this.#reportedChanges.closeRowsOperation();
    const reader = new ByteReader(this.#reportedChanges.writer.bytes.subarray(0, this.#reportedChanges.length));
    // The buffer has one operation. Its kind and length are skipped.
    reader.byte();
    reader.varint();
    change.open(reader);
    while (change.next()) {
      const table = this.#catalogue.current.tables.get(change.table?.name ?? '') as TableShape;
      const rows = tables.get(table) ?? new Map<string, TouchedRow>();
      tables.set(table, rows);
      const add = (key: readonly StoredValue[], before: readonly StoredValue[] | undefined) => {
        const id = keyText(key);
        if (!rows.has(id)) {
          rows.set(id, { key: [...key], before: before === undefined ? undefined : [...before] });
        }
      };
      add(change.key, change.kind === rowItems.insert ? undefined : change.before);
      if (isRekeyed(change)) {
        add(change.newKey, undefined);
      }
    }
    return tables;
  }

  #closeTables(): void {
    for (const { reader } of this.#tables.values()) {
      reader.close();
    }
    this.#tables.clear();
    this.#schema = this.#catalogue.current;
  }

  #accessTo(table: TableShape): TableAccess {
    if (this.#schema !== this.#catalogue.current) {
      this.#closeTables();
    }
    let access = this.#tables.get(table);
    if (access === undefined) {
      access = {
        reader: new RowReader(this.#db, table),
        uniqueColumns: uniqueColumns(this.#db, table),
        missingParents: new MissingParentCheck(this.#db, table, this.#catalogue.current),
      };
      this.#tables.set(table, access);
    }
    return access;
  }
}

interface TableAccess {
  readonly reader: RowReader;
  /** Positions of the value columns that a unique index may depend on. */
  readonly uniqueColumns: ReadonlySet<number>;
  readonly missingParents: MissingParentCheck;
}

function keyText(key: readonly StoredValue[]): string {
  return encodeValues(key).toString('latin1');
}

function differencesOf(reader: RowReader, rows: Iterable<TouchedRow>): RowDifference[] {
  const differences: RowDifference[] = [];
  for (const { key, before } of rows) {
    const after = reader.read(key)?.values;
    const changes = before === undefined || after === undefined ? [] : valueChanges(before, after);
    if ((before === undefined) !== (after === undefined) || changes.length > 0) {
      differences.push({ key, before, after, changes });
    }
  }
  return differences;
}

interface RowDifference extends TouchedRow {
  readonly after: readonly StoredValue[] | undefined;
  /** Empty if the row was inserted or deleted. */
  readonly changes: readonly ChangedValue[];
}

/** The values that the log gets for an update. */
function loggedValues(target: CaptureBuffer, table: TableShape, row: RowDifference): readonly ChangedValue[] {
  const { before = [], after = [], changes } = row;
  // Besides the changed values, the log may need the whole row, or the primary key, by which multi-primary replication merges rows.
  const logsAllColumns = target.fullRowTables.has(table.name);
  if (!logsAllColumns && !target.logsPrimaryKeys) {
    return changes;
  }
  const all = after.map((value, column) => ({ column, before: before[column] ?? null, after: value }));
  const changed = new Set(changes.map(({ column }) => column));
  return all.filter(({ column }) => logsAllColumns || changed.has(column) || table.valueColumns[column]?.inPrimaryKey);
}

/**
 * Writes deleted rows first, then changed ones, then new ones. If several rows change, a unique value may move between them; then
 * these rows are deleted and inserted instead.
 */
function writeDifferences(
  target: CaptureBuffer,
  table: TableShape,
  unique: ReadonlySet<number>,
  rows: readonly RowDifference[],
): void {
  const updatedRows = rows.filter(({ changes }) => changes.length > 0);
  const asDeleteAndInsert =
    updatedRows.length > 1 && updatedRows.some(({ changes }) => changes.some(({ column }) => unique.has(column)));
  for (const { key, before, changes } of rows) {
    if (before !== undefined && (changes.length === 0 || asDeleteAndInsert)) {
      target.addRow(table, rowItems.delete, { key, values: before });
    }
  }
  for (const row of asDeleteAndInsert ? [] : updatedRows) {
    target.addUpdate(table, row.key, loggedValues(target, table, row));
  }
  for (const { key, after, changes } of rows) {
    if (after !== undefined && (changes.length === 0 || asDeleteAndInsert)) {
      target.addRow(table, rowItems.insert, { key, values: after });
    }
  }
}
