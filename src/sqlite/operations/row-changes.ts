/**
 * Decodes log records (`docs/internals/operations-format.md`), with helpers to identify, copy and compare the row changes in them. A record is a
 * list of *operations*, such as row changes or a schema statement. A row consists of its key, which is the rowid or the primary key, and
 * its *value columns*, which are all others.
 */
import { hash } from 'node:crypto';
import { ByteReader, malformedRecordError, type StoredValue } from '../encoding/byte-reader.ts';
import { changeFlags, operationKinds, rowItemKindMask, rowItems, tableFlags } from '../encoding/operation-format.ts';
import { encodeValuesAsText, isSameStoredValue } from '../encoding/row-image.ts';
import { compactionSql } from '../files/compaction.ts';
import { isSequencesSql, isStatisticsSql } from '../tables/sqlite-tables.ts';
import type { ColumnShape, TableShape } from '../tables/table-shape.ts';
import type { ChangeTime } from './merge-positions.ts';

/** A table definition in a rows payload. */
export interface TableReference {
  readonly name: string;
  readonly keyedByPrimaryKey: boolean;
  readonly shadow: boolean;
  readonly keyCount: number;
  readonly valueCount: number;
}

/** One change of a row. */
export interface RowChange {
  /** One of `rowItems`. */
  readonly kind: number;
  readonly flags: number;
  readonly key: readonly StoredValue[];
  /** The key after the change; empty unless the `keyChanged` flag is set. */
  readonly newKey: readonly StoredValue[];
  /** Positions of the value columns that an update contains. */
  readonly changedColumns: readonly number[];
  /** Identifies `changedColumns` as text, for looking up a prepared statement. */
  readonly changedColumnsCacheKey: string;
  /** Old values of a delete (all columns) or an update (the changed ones). */
  readonly before: readonly StoredValue[];
  /** New values of an insert (all columns) or an update (the changed ones). */
  readonly after: readonly StoredValue[];
}

const knownFlags = changeFlags.replace | changeFlags.staleOldValues | changeFlags.keyChanged;

/**
 * Reads the changes of a rows payload one by one into its own fields, which the next change overwrites, because applying changes
 * is a hot path.
 */
export class RowChangeReader implements RowChange {
  /** Whether only the keys are read, and which columns have changed, which takes half as long. */
  readonly #keysOnly: boolean;
  #reader: ByteReader = new ByteReader(new Uint8Array());
  /** The reader that `withValues` uses, which skips nothing. */
  #readerWithValues: RowChangeReader | undefined;
  /** Offset of the values after the key. */
  #valuesOffset = 0;
  readonly #tables: TableReference[] = [];
  /** The last table that a payload has named, and the bytes that name it. */
  #lastTable: TableReference | undefined;
  #lastTableBytes = new Uint8Array();
  /** Whether `next` skips the values of an inserted or deleted row. */
  skipsWholeRows: boolean;
  /** The table of the current change. */
  table: TableReference | undefined;
  /** Offset of the current change. */
  changeOffset = 0;
  kind: number = rowItems.insert;
  flags = 0;
  readonly key: StoredValue[] = [];
  readonly newKey: StoredValue[] = [];
  readonly changedColumns: number[] = [];
  changedColumnsCacheKey = '';
  readonly before: StoredValue[] = [];
  readonly after: StoredValue[] = [];

  constructor({ keysOnly = false }: { readonly keysOnly?: boolean } = {}) {
    this.#keysOnly = keysOnly;
    this.skipsWholeRows = keysOnly;
  }

  /** Starts a rows payload, which `reader` has from its offset to its end. */
  open(reader: ByteReader): void {
    this.#reader = reader;
    this.#tables.length = 0;
    this.table = undefined;
  }

  /** Reads the next change; false at the end. @throws QuorateError PROTOCOL_ERROR */
  next(): boolean {
    while (!this.#reader.isAtEnd) {
      this.changeOffset = this.#reader.offset;
      const item = this.#reader.byte();
      if (item === rowItems.table) {
        this.#readTableDefinition();
      } else if (item === rowItems.switchTable) {
        this.table = this.#tables[this.#reader.varint()];
      } else {
        this.#readChange(item);
        return true;
      }
    }
    return false;
  }

  /** Reads an earlier change again. */
  rereadAt(table: TableReference, start: number): void {
    const { offset } = this.#reader;
    const current = this.table;
    this.#reader.offset = start;
    this.table = table;
    this.changeOffset = start;
    this.#readChange(this.#reader.byte());
    this.#reader.offset = offset;
    this.table = current;
  }

  /** The current change with its values, also if this reader skips them. The next call overwrites it. */
  withValues(): RowChange {
    this.#readerWithValues ??= new RowChangeReader();
    this.#readerWithValues.open(this.#reader);
    this.#readerWithValues.rereadAt(this.table as TableReference, this.changeOffset);
    return this.#readerWithValues;
  }

  #readTableDefinition(): void {
    const reader = this.#reader;
    // Most transactions change the same table as the one before.
    if (this.#lastTable === undefined || !reader.skipIfEqual(this.#lastTableBytes)) {
      const start = reader.offset;
      const name = reader.name();
      const flags = reader.byte();
      this.#lastTable = {
        name,
        keyedByPrimaryKey: (flags & tableFlags.keyedByPrimaryKey) !== 0,
        shadow: (flags & tableFlags.shadow) !== 0,
        keyCount: reader.varint(),
        valueCount: reader.varint(),
      };
      this.#lastTableBytes = Uint8Array.from(reader.bytes.subarray(start, reader.offset));
    }
    this.table = this.#lastTable;
    this.#tables.push(this.table);
  }

  #readChange(item: number): void {
    const { table } = this;
    this.kind = item & rowItemKindMask;
    this.flags = item & ~rowItemKindMask;
    if (table === undefined || (this.flags & ~knownFlags) !== 0) {
      throw malformedRecordError(
        table === undefined ? 'a change has no table' : `unknown item ${item} among row changes`,
      );
    }
    this.#readValues(this.key, table.keyCount);
    setLength(this.newKey, 0);
    this.#valuesOffset = this.#reader.offset;
    switch (this.kind) {
      case rowItems.insert:
        return this.#readOrSkipValues(this.after, table.valueCount);
      case rowItems.delete:
        return this.#readOrSkipValues(this.before, table.valueCount);
      case rowItems.update:
        return this.#readUpdate(table);
      default:
        throw malformedRecordError(`unknown item ${item} among row changes`);
    }
  }

  /** SHA-256 of the values of the current inserted or deleted row, without its key. */
  contentHash(): Uint8Array {
    return hash('sha256', this.#reader.bytes.subarray(this.#valuesOffset, this.#reader.offset), 'buffer');
  }

  #readUpdate(table: TableReference): void {
    this.#readValues(this.newKey, (this.flags & changeFlags.keyChanged) === 0 ? 0 : table.keyCount);
    let bitmap = '';
    for (let i = 0; i < table.valueCount; i += 8) {
      bitmap += String.fromCharCode(this.#reader.byte());
    }
    this.changedColumnsCacheKey = bitmap;
    let count = 0;
    for (let i = 0; i < table.valueCount; i++) {
      if ((bitmap.charCodeAt(i >> 3) & (1 << (i & 7))) === 0) {
        continue;
      }
      if (!this.#keysOnly) {
        this.before[count] = this.#reader.value();
        this.after[count] = this.#reader.value();
        this.changedColumns[count++] = i;
      } else if (this.#skipValuePair()) {
        this.changedColumns[count++] = i;
      }
    }
    setLength(this.changedColumns, count);
    setLength(this.before, this.#keysOnly ? 0 : count);
    setLength(this.after, this.#keysOnly ? 0 : count);
  }

  /** Skips an old and a new value. Returns whether they differ, because an update in the log may also contain unchanged columns. */
  #skipValuePair(): boolean {
    const { bytes, offset } = this.#reader;
    this.#reader.skipValue();
    const middle = this.#reader.offset;
    this.#reader.skipValue();
    const end = this.#reader.offset;
    return middle - offset !== end - middle || bytes.compare(bytes, middle, end, offset, middle) !== 0;
  }

  #readOrSkipValues(target: StoredValue[], count: number): void {
    if (!this.skipsWholeRows) {
      return this.#readValues(target, count);
    }
    for (let i = 0; i < count; i++) {
      this.#reader.skipValue();
    }
  }

  #readValues(target: StoredValue[], count: number): void {
    for (let i = 0; i < count; i++) {
      target[i] = this.#reader.value();
    }
    setLength(target, count);
  }
}

/** Shortens a reused array. An assignment to `length` is a slow call in V8, even if it changes nothing. */
export function setLength(values: unknown[], length: number): void {
  if (values.length !== length) {
    values.length = length;
  }
}

interface Operation {
  /** One of `operationKinds`. */
  readonly kind: number;
  /** A view into the operations. */
  readonly payload: Uint8Array;
}

/** The operations of a record, one by one. @throws QuorateError PROTOCOL_ERROR */
export function* listOperations(operations: Uint8Array): Generator<Operation> {
  const reader = new ByteReader(operations);
  while (!reader.isAtEnd) {
    const kind = reader.byte();
    yield { kind, payload: reader.sizedView() };
  }
}

/** Whether one of the operations is a marker with this id. */
export function hasMarker(operations: Uint8Array, id: Uint8Array): boolean {
  const payload = payloadOf(operations, operationKinds.marker);
  return payload !== undefined && Buffer.compare(payload, id) === 0;
}

/** The payload of the first operation of a kind. Merging asks this several times for each record. */
export function payloadOf(operations: Uint8Array, kind: number): Uint8Array | undefined {
  const reader = new ByteReader(operations);
  while (!reader.isAtEnd) {
    const isWanted = reader.byte() === kind;
    const length = reader.varint();
    if (isWanted) {
      return reader.view(length);
    }
    reader.offset += length;
  }
  return undefined;
}

/** The schema statements of a record, in order. */
export function schemaStatements(operations: Uint8Array): string[] {
  if (payloadOf(operations, operationKinds.schema) === undefined) {
    return [];
  }
  const statements = [...listOperations(operations)].filter(({ kind }) => kind === operationKinds.schema);
  return statements.map(({ payload }) => Buffer.from(payload).toString());
}

/** The fields of a log record that are needed to merge it into another primary, in multi-primary replication. */
export interface SourceRecord extends ChangeTime {
  readonly txId: number;
  readonly term: number;
  /** Hash of the schema after the transaction. */
  readonly schemaHash: bigint;
  readonly operations: Uint8Array;
  /** Its hash in the chain of its log. */
  readonly hash?: Uint8Array;
}

/** The log of this database, including the transactions that wait for their shared commit. */
export interface RecordHistory {
  /** The oldest record kept. */
  readonly firstTxId: number;
  readonly lastTxId: number;
  /** The records from this one on, in order. */
  records(fromTxId: number): Iterable<SourceRecord>;
}

/** One record of a log; undefined if the log does not have it. */
export function recordAt(history: RecordHistory, txId: number): SourceRecord | undefined {
  const [record] = txId >= Math.max(1, history.firstTxId) && txId <= history.lastTxId ? history.records(txId) : [];
  return record;
}

/** Identifies a row among all rows of a database. */
export function rowId(table: string, key: readonly StoredValue[]): string {
  return `${table}\0${encodeValuesAsText(key)}`;
}

/** The table of a row id. */
export function tableOfRowId(id: string): string {
  return id.slice(0, id.indexOf('\0'));
}

/** The key of a row id, encoded. */
export function keyBytesOfRowId(id: string): Uint8Array {
  return Buffer.from(id.slice(id.indexOf('\0') + 1), 'latin1');
}

/** The key of a row id. Undefined if the table cannot have this row: the id may be older than a rebuild that has changed the key. */
export function keyOfRowId(table: TableShape, id: string): StoredValue[] | undefined {
  const key = decodeAllValues(keyBytesOfRowId(id));
  return key.length === table.keyColumns.length && (table.keyedByPrimaryKey || typeof key[0] === 'bigint')
    ? key
    : undefined;
}

/** All values in the encoding of a key. */
export function decodeAllValues(bytes: Uint8Array): StoredValue[] {
  const reader = new ByteReader(bytes);
  const values: StoredValue[] = [];
  while (!reader.isAtEnd) {
    values.push(reader.value());
  }
  return values;
}

/** A change and the table that it names. The next one overwrites the change. */
interface ChangeWithTable {
  readonly table: TableReference;
  readonly change: RowChange;
}

/**
 * The row changes in the operations of a record, except those of virtual tables.
 * @param change for many records, the same reader is faster; it gives the same object for the same table
 */
export function* rowChanges(
  operations: Uint8Array,
  change = new RowChangeReader(),
): Generator<ChangeWithTable, void, undefined> {
  for (const { kind, payload } of listOperations(operations)) {
    if (kind === operationKinds.rows) {
      change.open(new ByteReader(payload));
      while (change.next()) {
        const table = change.table as TableReference;
        if (!table.shadow) {
          yield { table, change };
        }
      }
    }
  }
}

/** One changed value. `column` is its position among the value columns. */
export interface ChangedValue {
  readonly column: number;
  readonly before: StoredValue;
  readonly after: StoredValue;
}

/** An update of these values. */
export function buildUpdate(
  { flags, key, newKey }: Pick<RowChange, 'flags' | 'key' | 'newKey'>,
  values: readonly ChangedValue[],
): RowChange {
  const changed = values.map(({ column }) => column);
  const before = values.map((value) => value.before);
  const after = values.map((value) => value.after);
  // `changedColumnsCacheKey` is normally a bitmap in Latin-1. The prefix is outside Latin-1, so that a list such as `0` never
  // finds the cached statement of a bitmap with the same bytes.
  const changedKey = `\u0100${changed.join()}`;
  return {
    kind: rowItems.update,
    flags,
    key,
    newKey,
    changedColumns: changed,
    changedColumnsCacheKey: changedKey,
    before,
    after,
  };
}

/** A copy of a change that stays valid when its reader advances. It has no flag but `keyChanged`, so it replaces no other rows. */
export function copyRowChange({
  kind,
  flags,
  key,
  newKey,
  changedColumns,
  changedColumnsCacheKey,
  before,
  after,
}: RowChange): RowChange {
  const isUpdate = kind === rowItems.update;
  return {
    kind,
    flags: flags & changeFlags.keyChanged,
    key: [...key],
    newKey: [...newKey],
    changedColumns: isUpdate ? [...changedColumns] : [],
    changedColumnsCacheKey: isUpdate ? changedColumnsCacheKey : '',
    before: kind === rowItems.insert ? [] : [...before],
    after: kind === rowItems.delete ? [] : [...after],
  };
}

/** The positions of all value columns. */
export function allColumns({ valueColumns }: { readonly valueColumns: readonly ColumnShape[] }): number[] {
  return [...valueColumns.keys()];
}

/** Whether an update gives the row a new key. */
export function isRekeyed({ flags }: Pick<RowChange, 'flags'>): boolean {
  return (flags & changeFlags.keyChanged) !== 0;
}

/** The values that differ between two contents of a row. */
export function valueChanges(before: readonly StoredValue[], after: readonly StoredValue[]): ChangedValue[] {
  return after.flatMap((value, column) => {
    const old = before[column] ?? null;
    return isSameStoredValue(old, value) ? [] : [{ column, before: old, after: value }];
  });
}

/** The values that an update has really changed, without the unchanged columns that the log may contain. */
export function changedValues({ changedColumns, before, after }: RowChange): ChangedValue[] {
  return changedColumns.flatMap((column, i) => {
    const value = { column, before: before[i] ?? null, after: after[i] ?? null };
    return isSameStoredValue(value.before, value.after) ? [] : [value];
  });
}

/** The keys that a change names: two if it gives the row a new one. */
export function keysOfChange({ flags, key, newKey }: RowChange): (readonly StoredValue[])[] {
  return isRekeyed({ flags }) ? [key, newKey] : [key];
}

/** Whether a record has row changes of this database's own clients, as opposed to changes that were merged from another primary. */
export function hasLocalChanges(operations: Uint8Array): boolean {
  return changesRows(operations) && mergePayload(operations) === undefined;
}

export function changesRows(operations: Uint8Array): boolean {
  return payloadOf(operations, operationKinds.rows) !== undefined;
}

/** Whether a record changes the schema, and not only statistics, sqlite_sequence or the layout of the file. */
export function changesSchema(operations: Uint8Array): boolean {
  return schemaStatements(operations).some(
    (sql) => sql !== compactionSql && !isStatisticsSql(sql) && !isSequencesSql(sql),
  );
}

/** The payload that says how far a record merges the log of another primary; undefined if the record is no merge. */
export function mergePayload(operations: Uint8Array): Uint8Array | undefined {
  return payloadOf(operations, operationKinds.merge);
}
