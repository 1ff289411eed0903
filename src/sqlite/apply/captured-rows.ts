/**
 * Row-level reads and writes for multi-primary replication, on the connection of a primary. The hub uses them to merge the transactions of
 * its members, and members use them to apply the hub's rows. Each write is captured, which means recorded for the log, so replicas get it
 * like the write of a client.
 */
import type { DatabaseSync } from 'node:sqlite';
import type { QuorateError } from '../../errors/interface.ts';
import { foldCase } from '../../sql-text/interface.ts';
import { internalWriteSet, type WriteSet } from '../capture/capture-strategy.ts';
import type { ChangeCapture, WriteResult } from '../capture/change-capture.ts';
import type { SavepointStack } from '../capture/savepoint-stack.ts';
import { mapSqliteError } from '../driver/sqlite-errors.ts';
import type { Statement, StatementResult } from '../driver/types.ts';
import type { StoredValue } from '../encoding/byte-reader.ts';
import { rowItems } from '../encoding/operation-format.ts';
import { publicationTable } from '../files/multi-part.ts';
import { copyRowChange, isRekeyed, type RowChange, rowChanges } from '../operations/row-changes.ts';
import {
  type MergedChange,
  type MergeTableShape,
  rowidLookupShape,
  type StoredLayout,
  type TableChange,
  toRowidInsert,
  toRowidUpdate,
} from '../operations/row-identity.ts';
import { RowReader, type StoredRow } from '../tables/stored-rows.ts';
import type { SchemaSnapshot, TableCatalogue } from '../tables/table-catalogue.ts';
import type { TableShape } from '../tables/table-shape.ts';
import { TableWriter } from './table-writer.ts';

/** What merging and importing need from the connection of a primary. */
export interface MergeConnection {
  readonly db: DatabaseSync;
  readonly catalogue: TableCatalogue;
  readonly capture: ChangeCapture;
  readonly savepoints: SavepointStack;
  /** Number of commit batches that were rolled back. */
  readonly rollbacks: number;
  /** Whether a known replica runs an old release of Quorate, one that does not report its versions. */
  hasEarlierReplicas(): boolean;
  /** Runs a statement in the open client transaction, even one that changes the schema of a member. */
  run(statement: Statement): StatementResult;
  /** Runs a prepared statement of Quorate that changes rows. It is captured and audited, and undone if it fails. */
  write<Result extends WriteResult>(writes: WriteSet, statement: () => Result): Result;
  /** Runs an action without the triggers of the schema. */
  asReplication<Result>(action: () => Result): Result;
  /** Logs the value of an AUTOINCREMENT table at the end of the client transaction. */
  markSequenceChanged(table: string): unknown;
}

interface ApplyContext {
  readonly connection: MergeConnection;
  /** The hub's snapshot. It has `published` if this database is a publication. */
  readonly snapshot: { readonly published?: unknown };
}

/** Keeps a subscriber from reusing the key of a row that it no longer sees, because the row may still exist on the hub. */
export function retireKey(
  { connection, snapshot }: ApplyContext,
  table: TableShape,
  [key]: readonly StoredValue[],
): void {
  // A subscriber has the definition of its publication (`publicationTable`), but is no publication itself.
  const isSubscriber = connection.catalogue.current.tables.has(publicationTable) && snapshot.published === undefined;
  if (isSubscriber && connection.capture.keyBlocks?.retireKey(table, key)) {
    connection.markSequenceChanged(table.name);
  }
}

/** Copies of the changes that were captured after an offset of the buffer. No rows operation may have been open there. */
export function changesCapturedSince({ capture, catalogue }: MergeConnection, offset: number): TableChange[] {
  const { buffer } = capture;
  buffer.closeRowsOperation();
  const found: TableChange[] = [];
  // The bytes are copied, because the decoded values are views of them and the capture buffer is reused.
  for (const { table: reference, change } of rowChanges(
    Buffer.from(buffer.writer.bytes.subarray(offset, buffer.length)),
  )) {
    const table = catalogue.current.tables.get(reference.name);
    if (table !== undefined) {
      found.push({ table, change: copyRowChange(change) });
    }
  }
  return found;
}

interface PreparedTable {
  readonly writer: TableWriter;
  readonly reader: RowReader;
  readonly writes: WriteSet;
  readonly hasDependents: boolean;
  /** Looks up the hidden rowid of a row by its primary key; prepared when needed. */
  rowids?: RowReader;
}

/** Reads and writes single rows of a primary in its open client transaction. Changes are captured like those of clients. */
export class CapturedRows {
  readonly #connection: MergeConnection;
  readonly #tables = new Map<TableShape, PreparedTable>();
  #schema: SchemaSnapshot | undefined;

  constructor(connection: MergeConnection) {
    this.#connection = connection;
  }

  /** The row with exactly this key. */
  read(table: TableShape, key: readonly StoredValue[]): StoredRow | undefined {
    return this.#prepareTable(table).reader.read(key);
  }

  /**
   * The key by which the log identifies a row. If `table.stored` is set, `key` is the primary key and the result is the hidden rowid, or
   * undefined if there is no such row.
   */
  storedKey(table: MergeTableShape, key: readonly StoredValue[]): readonly StoredValue[] | undefined {
    if (table.stored === undefined) {
      return key;
    }
    const prepared = this.#prepareTable(table);
    prepared.rowids ??= new RowReader(this.#connection.db, rowidLookupShape(table));
    return prepared.rowids.read(key)?.values;
  }

  /** Whether foreign-key actions of a table can change other rows. */
  hasDependents(table: TableShape): boolean {
    return this.#prepareTable(table).hasDependents;
  }

  /** Applies a change: false if no row has its key and old values, the error if it violates a constraint. */
  tryApply(table: MergeTableShape, change: MergedChange): boolean | QuorateError {
    const { stored } = table;
    if (stored !== undefined && change.kind === rowItems.insert) {
      return this.#insert(stored, change);
    }
    if (change.kind !== rowItems.update) {
      return this.#apply(table, change);
    }
    const to = stored && this.#newRowidOf(table, stored, change);
    if (stored !== undefined && to !== undefined) {
      const [from] = this.storedKey(table, change.key) ?? [];
      return from !== undefined && this.#apply(stored.table, toRowidUpdate(stored, change, { from, to }));
    }
    const isEmpty = change.changedColumns.length === 0 && !isRekeyed(change);
    return isEmpty ? this.read(table, change.key) !== undefined : this.#apply(table, change);
  }

  /**
   * Inserts a row under the member's rowid, or under a new one if that is in use. It is nearly always free, so it is tried without a
   * lookup.
   */
  #insert(stored: StoredLayout, change: MergedChange): boolean | QuorateError {
    const { table } = stored;
    if (typeof change.rowid === 'bigint') {
      const outcome = this.#apply(table, toRowidInsert(stored, change, change.rowid));
      if (outcome === true || this.#requestedRowidIfFree(stored, change) !== undefined) {
        return outcome;
      }
    }
    return this.#apply(
      table,
      toRowidInsert(stored, change, this.#connection.capture.keyBlocks?.allocateRowid(table) ?? null),
    );
  }

  /**
   * The rowid to which an update moves its row, if any. A row whose key becomes NULL needs the member's rowid, by which later changes name
   * it. If another row has that rowid, the update therefore violates a constraint.
   */
  #newRowidOf(table: MergeTableShape, stored: StoredLayout, change: MergedChange): StoredValue | undefined {
    const { key, rowidAsKey } = change;
    if (rowidAsKey === undefined) {
      return this.#requestedRowidIfFree(stored, change);
    }
    return this.storedKey(table, key)?.[0] === rowidAsKey ? undefined : rowidAsKey;
  }

  #requestedRowidIfFree({ table }: StoredLayout, { rowid }: MergedChange): bigint | undefined {
    return typeof rowid === 'bigint' && this.read(table, [rowid]) === undefined ? rowid : undefined;
  }

  #apply(table: TableShape, change: RowChange): boolean | QuorateError {
    const connection = this.#connection;
    const { writer, writes } = this.#prepareTable(table);
    connection.capture.triggers.install(writes.tables);
    if (table.autoincrement) {
      connection.markSequenceChanged(table.name);
    }
    const apply = () => ({ changes: Number(writer.apply(change)), lastInsertRowid: 0n });
    try {
      return connection.asReplication(() => connection.write(writes, apply)).changes > 0;
    } catch (thrown) {
      const error = mapSqliteError(thrown);
      if (error.code === 'CONSTRAINT_VIOLATION') {
        return error;
      }
      throw error;
    }
  }

  #prepareTable(table: TableShape): PreparedTable {
    const { db, catalogue } = this.#connection;
    if (this.#schema !== catalogue.current) {
      this.#schema = catalogue.current;
      this.close();
    }
    let prepared = this.#tables.get(table);
    if (prepared === undefined) {
      prepared = {
        writer: new TableWriter(db, table),
        reader: new RowReader(db, table),
        // The tables that a write to this one can change, including by foreign-key actions. Their changes must all be captured.
        writes: internalWriteSet(catalogue.current, table, allDependentsOf(table, catalogue.current)),
        hasDependents: dependentsOf(table, catalogue.current).length > 0,
      };
      this.#tables.set(table, prepared);
    }
    return prepared;
  }

  /** Closes the prepared statements. */
  close(): void {
    for (const { writer, reader, rowids } of this.#tables.values()) {
      writer.close();
      reader.close();
      rowids?.close();
    }
    this.#tables.clear();
  }
}

/** The tables that the foreign-key actions of a table can change, directly or through others. */
function allDependentsOf(table: TableShape, schema: SchemaSnapshot): TableShape[] {
  const found = new Set(dependentsOf(table, schema));
  for (const parent of found) {
    for (const child of dependentsOf(parent, schema)) {
      found.add(child);
    }
  }
  return [...found];
}

/** The tables whose rows foreign-key actions of a table can change. */
function dependentsOf({ foldedName }: TableShape, { tables }: SchemaSnapshot): TableShape[] {
  return [...tables.values()].filter((child) =>
    child.foreignKeys.some((key) => key.hasChildChangingAction && foldCase(key.parent) === foldedName),
  );
}
