/**
 * Decodes log records for change streams, and replays their schema statements so that each change has the columns that its table had at
 * that time.
 */

import { QuorateError } from '../../errors/interface.ts';
import { foldCase } from '../../sql-text/interface.ts';
import { ByteReader, RawText, type StoredValue } from '../encoding/byte-reader.ts';
import { chunkOf } from '../encoding/chunks.ts';
import { changeFlags, operationKinds, repairMarker, rowItems } from '../encoding/operation-format.ts';
import { encodeValues } from '../encoding/row-image.ts';
import {
  hasMarker,
  listOperations,
  RowChangeReader,
  rowChanges,
  schemaStatements,
  type TableReference,
} from '../operations/row-changes.ts';
import { PastSchema, type TableDefinitions } from '../schema/schema-history.ts';
import { dropsTable } from '../schema/table-successors.ts';
import { isInternalName } from '../tables/internal-schema.ts';
import { applyColumnRenames, parseRename, type Rename } from '../tables/schema-statements.ts';
import type { TableShape } from '../tables/table-shape.ts';

/** A table at one record of the log. */
export interface StreamedTable {
  /** Identifies the table also after it was altered or renamed. */
  readonly id: number;
  readonly shape: TableShape;
  /** For each value column, its *place*: an index that stays the same when other columns are added or dropped, and is never reused. */
  readonly places: readonly number[];
  /** Number of places that were ever assigned, including those of dropped columns. */
  readonly width: number;
}

/** The tables at one record by name. */
export type StreamedTables = ReadonlyMap<string, StreamedTable>;

/** Whether the changes of a table are streamed: not those of Quorate, SQLite and virtual tables. */
export function isStreamed({ name, kind }: Pick<TableShape, 'name' | 'kind'>): boolean {
  return kind === 'ordinary' && !isInternalName(name) && !/^(sqlite|quorate)_/i.test(name);
}

/**
 * The table that changes in the log refer to; undefined if they are not streamed.
 * @throws QuorateError DIVERGED if its columns are unknown
 */
function findTable(tables: StreamedTables, reference: TableReference): StreamedTable | undefined {
  const { name, shadow, keyCount, valueCount } = reference;
  const table = tables.get(name);
  if (table?.shape.keyColumns.length === keyCount && table.shape.valueColumns.length === valueCount) {
    return table;
  }
  if (isStreamed({ name, kind: shadow ? 'shadow' : 'ordinary' })) {
    throw new QuorateError('DIVERGED', `the columns that table ${name} had at that time are no longer known`, {
      hint: restartStreamHint,
    });
  }
  return undefined;
}

/**
 * What a consumer can do if the log lacks what it needs. Errors in the middle of a stream are DIVERGED: after CHANGES_EXPIRED, clients look
 * for a node with a longer log.
 */
export const restartStreamHint =
  'Start again with all existing rows (rows) and without the token. Remove rows from your copy that do not come again.';

/** Follows the tables through the schema statements of the log. */
export class StreamedTableTracker implements Disposable {
  readonly #schema: PastSchema;
  #nextId = 0;
  #shapes: ReadonlyMap<string, TableShape> = new Map();
  #current: StreamedTables = new Map();

  /** @param definitions the tables before the first record */
  constructor(definitions: TableDefinitions) {
    this.#schema = new PastSchema(definitions);
    this.#refreshTables(undefined);
  }

  /** An immutable map; each change makes a new one. */
  get current(): StreamedTables {
    return this.#current;
  }

  /** Runs a schema statement of the log. */
  applySchemaStatement(sql: string): void {
    this.#schema.applySchemaStatement(sql);
    this.#refreshTables(parseRename(sql));
  }

  #refreshTables(rename: Rename | undefined): void {
    if (this.#schema.tables === this.#shapes) {
      return;
    }
    this.#shapes = this.#schema.tables;
    const before = this.#current;
    const tables = new Map<string, StreamedTable>();
    for (const [name, shape] of this.#schema.tables) {
      const isRenamed = rename?.column === undefined && foldCase(rename?.to ?? '') === shape.foldedName;
      const old = before.get(name) ?? (isRenamed ? findTableIgnoringCase(before, rename?.table ?? '') : undefined);
      if (isStreamed(shape)) {
        tables.set(name, old?.shape === shape ? old : this.#trackTable(shape, old, rename));
      }
    }
    this.#current = tables;
  }

  #trackTable(shape: TableShape, old: StreamedTable | undefined, rename: Rename | undefined): StreamedTable {
    if (old === undefined) {
      this.#nextId += 1;
      return { id: this.#nextId, shape, places: shape.valueColumns.map((_, i) => i), width: shape.valueColumns.length };
    }
    const renamesOwnColumn = rename?.column !== undefined && foldCase(rename.table) === shape.foldedName;
    const names = old.shape.valueColumns.map(({ name }) => name);
    const currentNames = renamesOwnColumn ? applyColumnRenames(names, [[rename.column as string, rename.to]]) : names;
    let { width } = old;
    const places = shape.valueColumns.map(({ name }) => {
      const place = old.places[currentNames.findIndex((one) => foldCase(one) === foldCase(name))];
      return place ?? width++;
    });
    return { id: old.id, shape, places, width };
  }

  [Symbol.dispose](): void {
    this.#schema[Symbol.dispose]();
  }
}

/** The table with a name in any case. */
export function findTableIgnoringCase(tables: StreamedTables, name: string): StreamedTable | undefined {
  return [...tables.values()].find(({ shape }) => shape.foldedName === foldCase(name));
}

/** Why the rows of a table have changed although the log has no changes of them. A rebuild drops its table. */
export type TableReset =
  { readonly reason: 'dropped' | 'repaired' } | { readonly reason: 'renamed'; readonly renamedTo: string };

/** What a stream reports of a record. */
export type RecordChange = LoggedRowChange | TableChange;

interface TableChange extends Pick<LoggedRowChange, 'table' | 'order' | 'tableOrder'> {
  readonly reset: TableReset;
}

/** One change of a row as the log has it. */
export interface LoggedRowChange {
  readonly table: StreamedTable;
  /** One of `rowItems`. */
  readonly kind: number;
  /** Identifies the row among all tables; `newId` is that after the change, if it has another key then. */
  readonly id: string;
  readonly newId: string | undefined;
  readonly key: readonly StoredValue[];
  readonly newKey: readonly StoredValue[];
  /** Positions of the value columns that `before` and `after` of an update have; undefined for all. */
  readonly changed: readonly number[] | undefined;
  readonly before: readonly StoredValue[];
  readonly after: readonly StoredValue[];
  /** Its number among all streamed changes of the transaction, and among those of the same table, from 1. */
  readonly order: number;
  readonly tableOrder: number;
}

/** The tables while a record is read. */
export interface TablesAtRecord {
  readonly current: StreamedTables;
  /** Runs a schema statement. */
  change(sql: string): void;
}

/** Whether a record has changes that can be streamed. */
export function hasStreamedChanges(operations: Uint8Array): boolean {
  for (const { table } of rowChanges(operations)) {
    if (isStreamed({ name: table.name, kind: 'ordinary' })) {
      return true;
    }
  }
  return false;
}

/** Whether a stream can have events for a record: changes of rows, or of whole tables. */
export function hasStreamEvents(operations: Uint8Array): boolean {
  const removesName = (sql: string) => {
    const rename = parseRename(sql);
    return rename === undefined ? dropsTable(sql) : rename.column === undefined;
  };
  return (
    hasStreamedChanges(operations) ||
    hasMarker(operations, repairMarker) ||
    schemaStatements(operations).some(removesName)
  );
}

/** Decodes the changes of some tables in records. */
export class RecordDecoder {
  /** The reader is reused because it caches the last table, which most records have in common. */
  readonly #reader = new RowChangeReader();
  readonly #isWanted: (table: StreamedTable) => boolean;
  #order = 0;
  /** By `StreamedTable.id`. */
  readonly #tableOrders = new Map<number, number>();

  constructor(isWanted: (table: StreamedTable) => boolean) {
    this.#isWanted = isWanted;
  }

  /**
   * The changes of one record, which must all be read before those of the next one. Blobs are views into the record.
   * @param needsOnlyUpdates whether the next change may be left out if it inserts or deletes a row
   * @throws QuorateError PROTOCOL_ERROR, DIVERGED
   */
  *changes(operations: Uint8Array, tables: TablesAtRecord, needsOnlyUpdates?: () => boolean): Generator<RecordChange> {
    if ((chunkOf(operations)?.index ?? 0) === 0) {
      this.#order = 0;
      this.#tableOrders.clear();
    }
    for (const { kind, payload } of listOperations(operations)) {
      if (kind === operationKinds.schema) {
        const before = tables.current;
        tables.change(Buffer.from(payload).toString());
        yield* this.#dropsAndRenames(before, tables.current);
      } else if (kind === operationKinds.marker && Buffer.compare(payload, repairMarker) === 0) {
        // The tables are sorted, so that each event has the same number on every node.
        for (const name of [...tables.current.keys()].sort()) {
          yield* this.#tableChange(tables.current.get(name) as StreamedTable, { reason: 'repaired' });
        }
      } else if (kind === operationKinds.rows) {
        this.#reader.open(new ByteReader(payload));
        yield* this.#decodeRows(tables.current, needsOnlyUpdates);
      }
    }
  }

  *#dropsAndRenames(before: StreamedTables, after: StreamedTables): Generator<TableChange> {
    for (const [name, table] of before) {
      if (!after.has(name)) {
        const renamedTo = after.values().find(({ id }) => id === table.id)?.shape.name;
        yield* this.#tableChange(
          table,
          renamedTo === undefined ? { reason: 'dropped' } : { reason: 'renamed', renamedTo },
        );
      }
    }
  }

  *#tableChange(table: StreamedTable, reset: TableReset): Generator<TableChange> {
    const tableOrder = this.#count(table);
    if (this.#isWanted(table)) {
      yield { table, reset, order: this.#order, tableOrder };
    }
  }

  /** Counts a change, wanted or not, so that its numbers are the same for all streams. Returns its number in its table. */
  #count({ id }: StreamedTable): number {
    const tableOrder = (this.#tableOrders.get(id) ?? 0) + 1;
    this.#tableOrders.set(id, tableOrder);
    this.#order += 1;
    return tableOrder;
  }

  *#decodeRows(tables: StreamedTables, needsOnlyUpdates: (() => boolean) | undefined): Generator<RecordChange> {
    const reader = this.#reader;
    let reference: TableReference | undefined;
    let table: StreamedTable | undefined;
    reader.skipsWholeRows = needsOnlyUpdates?.() ?? false;
    while (reader.next()) {
      if (reader.table !== reference) {
        reference = reader.table as TableReference;
        table = findTable(tables, reference);
      }
      if (table !== undefined) {
        const tableOrder = this.#count(table);
        if ((reader.kind === rowItems.update || !reader.skipsWholeRows) && this.#isWanted(table)) {
          yield toRecordChange(table, reader, { order: this.#order, tableOrder });
          reader.skipsWholeRows = needsOnlyUpdates?.() ?? false;
        }
      }
    }
  }
}

function toRecordChange(
  table: StreamedTable,
  change: RowChangeReader,
  { order, tableOrder }: Pick<LoggedRowChange, 'order' | 'tableOrder'>,
): LoggedRowChange {
  const { kind, flags, key, newKey, changedColumns, before, after } = change;
  const isPartial = kind === rowItems.update && changedColumns.length < table.shape.valueColumns.length;
  const isRekeyed = (flags & changeFlags.keyChanged) !== 0;
  return {
    table,
    kind,
    id: rowId(table, key),
    newId: isRekeyed ? rowId(table, newKey) : undefined,
    key: [...key],
    newKey: isRekeyed ? [...newKey] : [],
    changed: isPartial ? [...changedColumns] : undefined,
    before: kind === rowItems.insert ? [] : [...before],
    after: kind === rowItems.delete ? [] : [...after],
    order,
    tableOrder,
  };
}

function rowId({ id }: StreamedTable, key: readonly StoredValue[]): string {
  const [only] = key;
  const text = key.length === 1 && typeof only === 'bigint' ? String(only) : encodeValues(key).toString('latin1');
  return `${id}:${text}`;
}

/** Copies a value that is a view into a record, so that it stays valid and does not retain the record. */
export function copyOutOfRecord(value: StoredValue): StoredValue {
  if (value instanceof RawText) {
    return new RawText(new Uint8Array(value.bytes));
  }
  return value instanceof Uint8Array ? new Uint8Array(value) : value;
}
