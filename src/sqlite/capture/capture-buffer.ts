/**
 * Encodes the changes that a primary's triggers capture as the *operations* of a log record (`docs/internals/operations-format.md`); consecutive row
 * changes are the *items* of one rows operation. `CaptureBuffer` holds the bytes of a transaction and can rewind to a mark; `RowEncoder`
 * writes one change into it directly from the arguments of a capture trigger. Full chunks of a large transaction move to a `ChunkSpool`.
 */

import { assertInvariant } from '../../errors/interface.ts';
import type { EarlierChunks, SqlValue } from '../driver/types.ts';
import { RawText, type StoredValue } from '../encoding/byte-reader.ts';
import { ByteWriter } from '../encoding/byte-writer.ts';
import { chunkOperation } from '../encoding/chunks.ts';
import { changeFlags, operationKinds, rowItems, tableFlags } from '../encoding/operation-format.ts';
import type { ChangedValue } from '../operations/row-changes.ts';
import type { ColumnShape, TableShape } from '../tables/table-shape.ts';
import type { ValueForm } from './capture-triggers.ts';
import { type ChunkLayout, type ChunkLimits, ChunkSpool, openHeaderBytes, schemaOperationsOf } from './chunk-spool.ts';
import type { BatchRoom } from './native-encoder.ts';

/** A state of the buffer to rewind to. */
export interface CaptureMark {
  /** Number of full chunks. The other fields are about the one after them. */
  readonly chunkCount: number;
  readonly length: number;
  readonly rowsStart: number;
  readonly tableCount: number;
  readonly currentTable: number;
  readonly unfinishedItems: number;
}

const noRows = -1;
const noTable = -1;

/** What a record says about a table. */
interface CapturedTable extends Pick<TableShape, 'number' | 'name' | 'keyedByPrimaryKey' | 'kind'> {
  readonly keyColumns: { readonly length: number };
  readonly valueColumns: { readonly length: number };
}

/** What the buffer needs to continue with a chunk. */
interface BufferLayout extends ChunkLayout {
  readonly tables: readonly CapturedTable[];
}

export interface BufferOptions {
  /** Default: a transaction is always one record. */
  readonly chunks?: ChunkLimits | undefined;
  /** What to do when a record is too large. */
  readonly limitHint?: string | undefined;
}

/** A transaction in chunks. */
interface FinishedChunks {
  readonly earlier: EarlierChunks;
  readonly last: Uint8Array;
  /** Those of all chunks. */
  readonly schemaOperations: Uint8Array;
}

/**
 * Collects the operations of one transaction, in order.
 *
 * Writing an item can fail halfway, for example at the size limit. The buffer counts the items that were begun and not finished, and
 * `finishOperations` refuses its content until `rewind` has dropped them: replicas could not read such a record.
 */
export class CaptureBuffer {
  readonly writer: ByteWriter;
  /** Names of the tables whose updates contain the whole row, not only the changed values. */
  fullRowTables: ReadonlySet<string> = new Set();
  /** Whether updates contain the primary key even if the rowid identifies the row. Multi-primary replication merges rows by that key. */
  logsPrimaryKeys = false;
  /** Start of the open rows operation. */
  #rowsStartOffset = noRows;
  /** The tables named in the open rows operation. */
  #tables: CapturedTable[] = [];
  #currentTable = noTable;
  #unfinishedItems = 0;
  readonly #chunkLimits: ChunkLimits | undefined;
  #spool: ChunkSpool<BufferLayout> | undefined;
  /** See `ChunkLayout`. */
  #repeatedBytes = 0;

  /** @param limitBytes maximum size of one record */
  constructor(limitBytes: number, { chunks, limitHint }: BufferOptions = {}) {
    this.writer = new ByteWriter(limitBytes, limitHint);
    this.#chunkLimits = chunks;
    this.#spool = chunks && new ChunkSpool(chunks);
  }

  /** Size of the present chunk, which without `chunks` is the whole transaction. */
  get length(): number {
    return this.writer.length;
  }

  /** Size of all changes so far, in bytes. */
  get sizeBytes(): number {
    return (this.#spool?.sizeBytes ?? 0) + this.writer.length;
  }

  clear(): void {
    this.#spool?.[Symbol.dispose]();
    this.#repeatedBytes = 0;
    this.writer.truncate(0);
    this.#rowsStartOffset = noRows;
    this.#currentTable = noTable;
    this.#tables.length = 0;
    this.#unfinishedItems = 0;
  }

  mark(): CaptureMark {
    return {
      chunkCount: this.#spool?.count ?? 0,
      length: this.writer.length,
      rowsStart: this.#rowsStartOffset,
      tableCount: this.#tables.length,
      currentTable: this.#currentTable,
      unfinishedItems: this.#unfinishedItems,
    };
  }

  /** Drops everything since `mark`. */
  rewind(mark: CaptureMark): void {
    if (this.#spool !== undefined && mark.chunkCount < this.#spool.count) {
      const { bytes, layout } = this.#spool.removeFrom(mark.chunkCount);
      this.writer.truncate(0);
      this.writer.raw(bytes);
      this.#rowsStartOffset = layout.openRowsOffset ?? noRows;
      this.#repeatedBytes = layout.repeatedBytes;
      this.#tables = [...layout.tables];
    }
    // Closing a rows operation moves its bytes, so an earlier mark inside it would now cut an item.
    const cutsItem = mark.rowsStart !== noRows && mark.rowsStart !== this.#rowsStartOffset;
    this.writer.truncate(mark.length);
    this.#rowsStartOffset = mark.rowsStart;
    this.#tables.length = mark.tableCount;
    this.#currentTable = mark.currentTable;
    this.#unfinishedItems = mark.unfinishedItems + Number(cutsItem);
  }

  /**
   * Call this between two changes. If the chunk is full, it begins the next one, in which the open rows operation continues.
   * @throws QuorateError TRANSACTION_TOO_LARGE, or an error of SQLite; the buffer is unchanged then
   */
  endChunkIfFull(): void {
    const spool = this.#spool;
    if (spool === undefined || this.writer.length - this.#repeatedBytes < spool.chunkBytes) {
      return;
    }
    const isOpen = this.#rowsStartOffset !== noRows;
    const tables = [...this.#tables];
    const layout = {
      openRowsOffset: isOpen ? this.#rowsStartOffset : undefined,
      repeatedBytes: this.#repeatedBytes,
      tables,
    };
    spool.add(this.writer.bytes.subarray(0, this.writer.length), layout);
    this.writer.truncate(0);
    this.#repeatedBytes = 0;
    if (isOpen) {
      // The tables keep their indexes, so that the chunks can be joined again by leaving out these items.
      this.#openRowsOperation();
      this.#tables = [];
      for (const table of tables) {
        this.#defineTable(table);
      }
      this.#switchTable(tables.findIndex(({ number }) => number === this.#currentTable));
      this.#repeatedBytes = this.writer.length - openHeaderBytes;
    }
  }

  /** Begins a change of a row in this table. The caller writes its bytes and then calls `endChange`. */
  beginChange(table: CapturedTable): void {
    this.#unfinishedItems++;
    this.#selectTable(table);
  }

  endChange(): void {
    this.#unfinishedItems--;
  }

  /** Makes a table the current one of the rows operation, and opens one if necessary. */
  #selectTable(table: CapturedTable): void {
    if (table.number === this.#currentTable) {
      return;
    }
    if (this.#rowsStartOffset === noRows) {
      this.#openRowsOperation();
    }
    const index = this.#tables.findIndex(({ number }) => number === table.number);
    if (index >= 0) {
      this.#switchTable(index);
    } else {
      this.#defineTable(table);
    }
    this.#currentTable = table.number;
  }

  /** `closeRowsOperation` makes room for a length of more than one byte. */
  #openRowsOperation(): void {
    this.#rowsStartOffset = this.writer.length;
    this.writer.byte(operationKinds.rows);
    this.writer.byte(0);
  }

  #switchTable(index: number): void {
    this.writer.byte(rowItems.switchTable);
    this.writer.varint(index);
  }

  /** How much `addEncoded` can take without failing. Half of what a record has left is kept for the items that name tables. */
  get room(): BatchRoom {
    const limitBytes = Math.floor((this.writer.limitBytes - this.length) / 2);
    const restOfChunk = this.#spool && this.#spool.chunkBytes - (this.length - this.#repeatedBytes);
    return { wantedBytes: restOfChunk ?? limitBytes, limitBytes };
  }

  /** Records a change that is already an item, and adds flags to it. It stays in the present chunk. */
  addEncoded(table: CapturedTable, item: Uint8Array, flags: number): void {
    this.beginChange(table);
    const start = this.writer.length;
    this.writer.raw(item);
    this.writer.bytes[start] = (item[0] as number) | flags;
    this.endChange();
  }

  /** Records an inserted or deleted row. */
  addRow(
    table: CapturedTable,
    item: typeof rowItems.insert | typeof rowItems.delete,
    { key, values }: { readonly key: readonly StoredValue[]; readonly values: readonly StoredValue[] },
  ): void {
    this.endChunkIfFull();
    this.beginChange(table);
    this.writer.byte(item);
    this.#writeValues(key);
    this.#writeValues(values);
    this.endChange();
  }

  /**
   * Records changed values of a row, in the order of the columns.
   * @param newKey empty if the key stays the same
   */
  addUpdate(
    table: CapturedTable,
    key: readonly StoredValue[],
    changes: readonly ChangedValue[],
    newKey: readonly StoredValue[] = [],
  ): void {
    this.endChunkIfFull();
    this.beginChange(table);
    this.writer.byte(rowItems.update | (newKey.length > 0 ? changeFlags.keyChanged : 0));
    this.#writeValues(key);
    this.#writeValues(newKey);
    const bitmap = new Uint8Array((table.valueColumns.length + 7) >> 3);
    for (const { column } of changes) {
      bitmap[column >> 3] = (bitmap[column >> 3] ?? 0) | (1 << (column & 7));
    }
    this.writer.raw(bitmap);
    this.#writeValues(changes.flatMap(({ before, after }) => [before, after]));
    this.endChange();
  }

  /** Ends the open rows operation by writing its length. Marks taken while it was open are no longer valid. */
  closeRowsOperation(): void {
    const start = this.#rowsStartOffset;
    if (start === noRows) {
      return;
    }
    const payloadStart = start + openHeaderBytes;
    const payloadLength = this.writer.length - payloadStart;
    if (payloadLength > 127) {
      this.#insertLength(payloadStart, payloadLength);
    } else {
      this.writer.bytes[start + 1] = payloadLength;
    }
    this.#rowsStartOffset = noRows;
    this.#currentTable = noTable;
    this.#tables.length = 0;
  }

  /** Appends an operation other than a rows operation. */
  append(kind: number, payload: Uint8Array): void {
    this.closeRowsOperation();
    this.#unfinishedItems++;
    this.writer.byte(kind);
    this.writer.sizedBytes(payload);
    this.#unfinishedItems--;
  }

  /**
   * The number of records before the last one if the transaction ends now; 0 if it fits into one.
   * @throws QuorateError TRANSACTION_TOO_LARGE
   */
  countEarlierChunks(): number {
    const spool = this.#spool;
    return spool !== undefined && spool.count > 0 && spool.needsChunks(this.writer.length - this.#repeatedBytes)
      ? spool.count
      : 0;
  }

  /** Returns all operations as one record, and clears the buffer. @throws QuorateError INTERNAL if one of them is incomplete */
  finishOperations(): Uint8Array {
    const last = this.#finishChunk();
    if (this.#spool === undefined || this.#spool.count === 0) {
      return last;
    }
    const operations = this.#spool.joinedWith(last, { openRowsOffset: undefined, repeatedBytes: this.#repeatedBytes });
    this.clear();
    return operations;
  }

  /** Like `finishOperations`, if `countEarlierChunks` is not 0. */
  finishChunks(): FinishedChunks {
    const earlier = this.#spool;
    assertInvariant(earlier !== undefined && this.#chunkLimits !== undefined, 'only a buffer with a spool has chunks');
    const operations = this.#finishChunk();
    this.#spool = new ChunkSpool(this.#chunkLimits);
    this.#repeatedBytes = 0;
    return {
      earlier,
      last: Buffer.concat([chunkOperation({ index: earlier.count, count: earlier.count + 1 }), operations]),
      schemaOperations: Buffer.concat([earlier.schemaOperations, schemaOperationsOf(operations)]),
    };
  }

  #finishChunk(): Uint8Array {
    assertInvariant(this.#unfinishedItems === 0, 'the record of a transaction is complete');
    this.closeRowsOperation();
    return this.writer.finish();
  }

  #writeValues(values: readonly StoredValue[]): void {
    for (const value of values) {
      this.writer.stored(value);
    }
  }

  #defineTable(table: CapturedTable): void {
    const keyed = table.keyedByPrimaryKey ? tableFlags.keyedByPrimaryKey : 0;
    this.writer.byte(rowItems.table);
    this.writer.name(table.name);
    this.writer.byte(keyed | (table.kind === 'shadow' ? tableFlags.shadow : 0));
    this.writer.varint(table.keyColumns.length);
    this.writer.varint(table.valueColumns.length);
    this.#tables.push(table);
  }

  #insertLength(payloadStart: number, payloadLength: number): void {
    const end = this.writer.length;
    let lengthBytes = 1;
    for (let rest = payloadLength; rest > 127; rest = Math.floor(rest / 128)) {
      lengthBytes++;
    }
    this.writer.reserve(lengthBytes - 1);
    this.writer.bytes.copyWithin(payloadStart + lengthBytes - 1, payloadStart, end);
    this.writer.length = payloadStart - 1;
    this.writer.varint(payloadLength);
    this.writer.length = end + lengthBytes - 1;
  }
}

/** Whether a string represents exactly the `textBytes` bytes in SQLite (see `ByteWriter.exactText`). */
function isExactString(text: string, textBytes: number): boolean {
  return (text.length === textBytes || Buffer.byteLength(text) === textBytes) && !text.includes('\uFFFD');
}

/** Whether values are equal in type and in every byte. Compare strings only if both are exact. */
function isIdentical(a: StoredValue, b: StoredValue): boolean {
  if (a === null || typeof a !== 'object') {
    return Object.is(a, b);
  }
  if (a instanceof RawText) {
    return b instanceof RawText && Buffer.compare(a.bytes, b.bytes) === 0;
  }
  return b instanceof Uint8Array && Buffer.compare(a, b) === 0;
}

/** The first two arguments are the table's number and the kind of change. */
const firstValueIndex = 2;

/**
 * Encodes one change from the arguments of a capture trigger; `capture-triggers.ts` defines their order.
 *
 * In the *plain* form, text is a string, and for textual columns its length in bytes comes first. If a text is not exact, nothing
 * is written and false is returned; the trigger then calls again with the *raw* form, where every text is a blob with a mark
 * before it.
 */
export class RowEncoder {
  readonly #buffer: CaptureBuffer;
  readonly #oldKey: StoredValue[] = [];
  readonly #newKey: StoredValue[] = [];
  readonly #oldKeyTextBytes: number[] = [];
  readonly #newKeyTextBytes: number[] = [];
  #arguments: readonly SqlValue[] = [];
  #form: ValueForm = 'plain';
  #nextArgument = firstValueIndex;
  /** Length of the last text in bytes; NaN if unknown. */
  #lastTextBytes = Number.NaN;
  /** Whether the last change could not be encoded because a string may differ from the bytes that SQLite has stored. */
  #needsRawForm = false;

  constructor(buffer: CaptureBuffer) {
    this.#buffer = buffer;
  }

  /** Encodes a change; `kind` is one of `rowItems`. Returns false if the raw form is needed. */
  encode(table: TableShape, kind: number, values: readonly SqlValue[], form: ValueForm, flags: number): boolean {
    this.#arguments = values;
    this.#form = form;
    this.#nextArgument = firstValueIndex;
    this.#buffer.endChunkIfFull();
    const mark = this.#buffer.mark();
    this.#buffer.beginChange(table);
    const written =
      kind === rowItems.update ? this.#encodeUpdate(table, flags) : this.#encodeWholeRow(table, kind | flags);
    if (!written) {
      this.#buffer.rewind(mark);
      return !this.#needsRawForm;
    }
    this.#buffer.endChange();
    return true;
  }

  #encodeWholeRow(table: TableShape, item: number): boolean {
    this.#needsRawForm = true;
    this.#buffer.writer.byte(item);
    for (const column of table.keyColumns) {
      if (!this.#writeValue(this.#readKeyValue(table, column), this.#lastTextBytes)) {
        return false;
      }
    }
    for (const column of table.valueColumns) {
      if (!this.#writeValue(this.#readValue(column), this.#lastTextBytes)) {
        return false;
      }
    }
    return true;
  }

  /** Returns false if the update must not be kept: it needs the raw form (`#needsRawForm` is then set), or it has changed nothing. */
  #encodeUpdate(table: TableShape, flags: number): boolean {
    this.#needsRawForm = true;
    const rekeyed = this.#readKeys(table);
    if (rekeyed === undefined) {
      return false;
    }
    this.#buffer.writer.byte(rowItems.update | flags | (rekeyed ? changeFlags.keyChanged : 0));
    if (
      !this.#writeKey(this.#oldKey, this.#oldKeyTextBytes) ||
      (rekeyed && !this.#writeKey(this.#newKey, this.#newKeyTextBytes))
    ) {
      return false;
    }
    // `staleOldValues` marks an update whose old values may be outdated, so comparing them does not show which columns change.
    const needsAllColumns = rekeyed || (flags & changeFlags.staleOldValues) !== 0;
    const selection = needsAllColumns || this.#buffer.fullRowTables.has(table.name) ? 'all' : 'changed';
    const changed = this.#writeChangedColumns(table.valueColumns, selection);
    this.#needsRawForm = changed === undefined;
    // With stale old values, an update that seems to change nothing may still do so, but it needs a column to set.
    const hasColumnToSet = rekeyed || table.valueColumns.length > 0;
    return changed === true || (needsAllColumns && hasColumnToSet && changed !== undefined);
  }

  /** Reads the old and the new key; returns whether they differ, or undefined if a text is not exact. */
  #readKeys(table: TableShape): boolean | undefined {
    let rekeyed = false;
    for (let i = 0; i < table.keyColumns.length; i++) {
      const column = table.keyColumns[i] as ColumnShape;
      this.#oldKey[i] = this.#readKeyValue(table, column);
      this.#oldKeyTextBytes[i] = this.#lastTextBytes;
      this.#newKey[i] = this.#readKeyValue(table, column);
      this.#newKeyTextBytes[i] = this.#lastTextBytes;
      const same = this.#isSameValue(
        this.#oldKey[i] as StoredValue,
        this.#oldKeyTextBytes[i] as number,
        this.#newKey[i] as StoredValue,
      );
      if (same === undefined) {
        return undefined;
      }
      rekeyed ||= !same;
    }
    this.#oldKey.length = table.keyColumns.length;
    this.#newKey.length = table.keyColumns.length;
    return rekeyed;
  }

  #writeKey(key: readonly StoredValue[], textBytes: readonly number[]): boolean {
    for (let i = 0; i < key.length; i++) {
      if (!this.#writeValue(key[i] as StoredValue, textBytes[i] as number)) {
        return false;
      }
    }
    return true;
  }

  /** Writes the bitmap and both values of each changed column. Returns whether any changed, undefined if not exact. */
  #writeChangedColumns(columns: readonly ColumnShape[], selection: 'all' | 'changed'): boolean | undefined {
    const writer = this.#buffer.writer;
    const bitmapAt = writer.length;
    for (let i = 0; i < columns.length; i += 8) {
      writer.byte(0);
    }
    let anyChanged = false;
    for (let i = 0; i < columns.length; i++) {
      const column = columns[i] as ColumnShape;
      const before = this.#readValue(column);
      const beforeTextBytes = this.#lastTextBytes;
      const after = this.#readValue(column);
      const same = this.#isSameValue(before, beforeTextBytes, after);
      if (same === undefined) {
        return undefined;
      }
      anyChanged ||= !same;
      if (selection === 'all' || !same || (column.inPrimaryKey && this.#buffer.logsPrimaryKeys)) {
        const at = bitmapAt + (i >> 3);
        writer.bytes[at] = (writer.bytes[at] as number) | (1 << (i & 7));
        if (!this.#writeValue(before, beforeTextBytes) || !this.#writeValue(after, this.#lastTextBytes)) {
          return undefined;
        }
      }
    }
    return anyChanged;
  }

  /** Compares an old value with the new one, which must be the last that was read. Undefined if equal strings may hide different bytes. */
  #isSameValue(before: StoredValue, beforeTextBytes: number, after: StoredValue): boolean | undefined {
    if (typeof before !== 'string' || typeof after !== 'string') {
      return isIdentical(before, after);
    }
    if (before !== after || beforeTextBytes !== this.#lastTextBytes) {
      return false;
    }
    return isExactString(before, beforeTextBytes) ? true : undefined;
  }

  /** A rowid is never a text, so it is one argument in both forms. */
  #readKeyValue(table: TableShape, column: ColumnShape): StoredValue {
    return table.keyedByPrimaryKey ? this.#readValue(column) : (this.#arguments[this.#nextArgument++] as SqlValue);
  }

  #readValue(column: ColumnShape): StoredValue {
    if (this.#form === 'raw') {
      const isText = this.#arguments[this.#nextArgument++] === 1n;
      const value = this.#arguments[this.#nextArgument++] as SqlValue;
      return isText ? new RawText(value as Uint8Array) : value;
    }
    // A `textual` column usually contains text, so the trigger passes the length in bytes before its value.
    this.#lastTextBytes = column.textual ? Number(this.#arguments[this.#nextArgument++]) : Number.NaN;
    return this.#arguments[this.#nextArgument++] as SqlValue;
  }

  #writeValue(value: StoredValue, textBytes: number): boolean {
    if (typeof value === 'string') {
      return !Number.isNaN(textBytes) && this.#buffer.writer.exactText(value, textBytes);
    }
    this.#buffer.writer.stored(value);
    return true;
  }
}
