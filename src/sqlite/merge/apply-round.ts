/**
 * Writes the hub's rows into a member, publication or collection during one transaction of `HubChangeApplier`: either rows that the hub's
 * log names, or those that a comparison of whole tables finds. It orders the writes so that unique constraints and foreign keys hold.
 */
import type { DatabaseSync, StatementSync } from 'node:sqlite';
import { assertInvariant, type QuorateError } from '../../errors/interface.ts';
import { laterPosition, type Position } from '../../position/interface.ts';
import { conflictingRow } from '../apply/row-applier.ts';
import { wholeRow } from '../apply/table-writer.ts';
import { orphanSql } from '../capture/foreign-keys.ts';
import {
  bound,
  isSameRow,
  type KeyInterval,
  RowReader,
  readPlainRows,
  readRows,
  readRowWith,
  type StoredRow,
} from '../digest/stored-rows.ts';
import { ByteReader, RawText, type StoredValue } from '../operations/byte-reader.ts';
import { rowItems } from '../operations/operation-format.ts';
import {
  keyBytesOf,
  keyIn,
  type RowChange,
  rowId,
  tableOf,
  updateOf,
  valueChanges,
} from '../operations/row-changes.ts';
import { type ForeignKeyShape, type TableShape, uniqueColumns } from '../schema/table-shape.ts';
import { foldCase } from '../sql/tokenizer.ts';
import { type CapturedRows, type MergeConnection, retireKey } from './captured-rows.ts';
import type { PendingRows } from './hub-changes.ts';
import type { HubSnapshot } from './hub-file.ts';
import type { MergePosition } from './merge-positions.ts';
import { SameKeyRows } from './same-key-rows.ts';

interface RoundParts {
  readonly connection: MergeConnection;
  readonly rows: CapturedRows;
  readonly pending: PendingRows;
  readonly snapshot: HubSnapshot;
  /** Size of the changes after which the transaction is full. Each row adds a fixed cost, see `rowCostFraction`. */
  readonly maxBytes: number;
  /** Whether to apply everything in this transaction, however large it becomes. */
  readonly isAtomic: boolean;
}

/** The fixed cost of writing a row, as a fraction of `maxBytes`. It limits the duration of a transaction with many small rows. */
export const rowCostFraction = 1 / 16_384;

/** Maximum number of rows that one transaction compares, because clients wait while it runs. */
const maxCompared = 50_000;

/** The limit for an atomic round. It needs one because the source cannot reset its WAL while its snapshot is read. */
const maxComparedAtomic = 10_000_000;

/** The rows and keys that are no longer pending, because the hub has merged their changes. */
export interface Released {
  /** See `PendingRows.release`. */
  readonly rows: readonly string[];
  /** See `PendingRows.releaseKeys`. */
  readonly keys: readonly string[];
}

/** A row of this database, by its table and key. */
interface RowLocation {
  readonly table: TableShape;
  readonly key: readonly StoredValue[];
}

/** Writes that wait until the deletions of the same set of rows are done. */
interface DeferredWrites {
  readonly updates: (() => void)[];
  readonly inserts: (() => void)[];
}

/**
 * Gives rows of a member the content that they have on the hub.
 *
 * Pending rows keep their local content, unless a constraint is violated: then they show the hub's content until the hub has merged
 * them.
 */
export class ApplyRound {
  readonly #parts: RoundParts;
  readonly #sameKey: SameKeyRows;
  /** Rows that this transaction has overwritten with the hub's content. */
  readonly #applied = new Set<string>();
  /** Rows with foreign keys that were inserted or updated, in this order. */
  readonly #writtenChildren: string[] = [];
  /** Tables that have lost a row or a unique value, by their folded names. */
  readonly #tablesWithDeletions = new Set<string>();
  #deletionCount = 0;
  readonly #readers = new Map<TableShape, RowReader>();
  readonly #unique = new Map<TableShape, ReadonlySet<number>>();
  readonly #orphanStatements = new Map<string, StatementSync>();
  /** Number of rows that have changed. */
  changes = 0;
  /** Number of rows that were compared. */
  compared = 0;
  /** The size of the written rows, including their fixed cost. */
  #writtenBytes = 0;

  constructor(parts: RoundParts) {
    this.#parts = parts;
    this.#sameKey = new SameKeyRows(parts);
  }

  /**
   * The rows of the hub that may have been skipped while these rows and keys were pending (see `SameKeyRows`). Apply them before the
   * released rows.
   * @param replaced tables whose rows are all compared, and whose keys may have other columns now
   */
  skippedRowsFor({ rows, keys }: Released, replaced: ReadonlySet<string>): string[] {
    const kept = keys.filter((key) => !replaced.has(tableOf(key)));
    return [...rows.flatMap((row) => this.#sameKey.ofRow(row)), ...kept.flatMap((key) => this.#sameKey.ofKey(key))];
  }

  /**
   * Gives these rows the hub's content, except pending ones, until the transaction is full. Returns whether it has applied all.
   * @param inserted the content of new rows, which need not be the latest
   */
  apply(rows: Iterable<string>, inserted: ReadonlyMap<string, StoredRow> = new Map()): boolean {
    const wanted = this.#insertNewRows(this.#withChildren(rows), inserted);
    if (this.#parts.isAtomic) {
      this.#overwriteAll(wanted);
      return true;
    }
    return this.#overwrite(wanted) === wanted.length;
  }

  /** Inserts the rows whose content is known, as a fast path. Returns the rows that must be read from the hub, without pending ones. */
  #insertNewRows(rows: Iterable<string>, inserted: ReadonlyMap<string, StoredRow>): string[] {
    const others: string[] = [];
    for (const id of rows) {
      const row = inserted.get(id);
      if (this.#parts.pending.postpone(id)) {
        continue;
      }
      if (this.#sameKey.isPending(id, () => row ?? this.#readHubRow(id))) {
        this.#skip(id);
      } else if (row === undefined || !this.#insertNew(id, row)) {
        others.push(id);
      }
    }
    return others;
  }

  /** Skips a row of the hub whose key is pending here. A local row with the same rowid is deleted, because the hub no longer has it. */
  #skip(id: string): void {
    const location = this.#locationOf(id);
    const local = location && this.#parts.rows.read(location.table, location.key);
    if (location !== undefined && local !== undefined) {
      this.changes++;
      this.#delete(location.table, local);
    }
  }

  #delete(table: TableShape, row: StoredRow): void {
    this.#tablesWithDeletions.add(table.foldedName);
    this.#deletionCount += 1;
    this.#write(table, wholeRow(rowItems.delete, row));
  }

  /** Inserts a row without reading it from the hub. Returns false if that violates a constraint. */
  #insertNew(id: string, row: StoredRow): boolean {
    const table = this.#parts.connection.catalogue.current.tables.get(tableOf(id));
    if (table?.kind !== 'ordinary' || this.#parts.rows.attempt(table, wholeRow(rowItems.insert, row)) !== true) {
      return false;
    }
    this.changes++;
    this.#trackWrittenChild(id, table);
    return true;
  }

  #trackWrittenChild(id: string, { foreignKeys }: TableShape): void {
    if (foreignKeys.length > 0) {
      this.#writtenChildren.push(id);
    }
  }

  /** Continues a comparison until the transaction is full. Returns what remains to be compared. */
  compare({ tables, after }: Comparison): Comparison | undefined {
    const [name, ...others] = tables;
    if (name === undefined) {
      return undefined;
    }
    const table = this.#parts.connection.catalogue.current.tables.get(name);
    let last = after;
    do {
      if (this.#isFull) {
        return { tables, after: last };
      }
      last = table?.kind === 'ordinary' ? this.#compareChunk(table, last, others) : undefined;
    } while (last !== undefined);
    return this.compare(comparisonOf(others));
  }

  /**
   * Compares the next chunk of rows, and overwrites those that differ. Returns the last compared key; undefined at the end of the table.
   * @param later tables whose rows are all compared later
   */
  #compareChunk(table: TableShape, after: Comparison['after'], later: readonly string[]): Comparison['after'] {
    const { connection, snapshot, maxBytes } = this.#parts;
    const hub = { db: snapshot.db, table: this.#hubTable(table) };
    const part = new ComparedChunk({ db: connection.db, table: this.#rowsOfHub(table) }, hub, after, maxBytes);
    const { missing, changed } = part;
    this.compared += part.count;
    const different = this.#withChildren([...part.extra(), ...changed, ...missing.keys()], later);
    this.#overwriteAll(this.#insertNewRows(different, missing));
    for (const row of missing.values()) {
      this.#writtenBytes += sizeOf(row) + rowCostFraction * maxBytes;
    }
    return part.last;
  }

  /** Whether the other rows must wait for the next transaction. */
  get #isFull(): boolean {
    const { isAtomic, maxBytes } = this.#parts;
    return isAtomic
      ? this.compared >= maxComparedAtomic
      : this.compared >= maxCompared || this.#writtenBytes >= maxBytes;
  }

  /** Overwrites all pending rows of a table with the hub's content. */
  overwritePending(table: string): void {
    this.#overwriteAll(this.#withChildren([...this.#parts.pending].filter((row) => tableOf(row) === table)));
  }

  /**
   * Call this for a table whose pending rows may disappear here. The hub will still get them, so new rows must not get their automatic
   * keys. The table may have had another name when they were written.
   */
  retirePendingKeys(name: string): void {
    const { pending, connection } = this.#parts;
    const { tables } = connection.catalogue.current;
    const table = tables.get(name);
    const rows = [...pending].filter((row) => tableOf(row) === name || !tables.has(tableOf(row)));
    for (const key of rows.map((row) => new ByteReader(keyBytesOf(row)).value())) {
      if (table !== undefined && typeof key === 'bigint' && connection.capture.keys?.retire(table, key)) {
        connection.markSequenceChanged(name);
      }
    }
  }

  /**
   * Repairs foreign keys: overwrites rows with the hub's content until no applied or pending row lacks its parent.
   * @param isComplete whether all rows of the hub were applied; then only pending rows can cause a violation
   */
  restoreParents(isComplete: boolean): void {
    const { pending, connection } = this.#parts;
    if (this.#parts.snapshot.published !== undefined || (isComplete && pending.size === 0)) {
      return;
    }
    for (let next = 0, known = -1; next < this.#writtenChildren.length || known < this.#deletionCount; ) {
      for (; next < this.#writtenChildren.length; next++) {
        this.#restoreParentsOf(this.#writtenChildren[next] as string);
      }
      known = this.#deletionCount;
      const isChild = ({ foreignKeys }: TableShape) =>
        foreignKeys.some((key) => this.#tablesWithDeletions.has(foldCase(key.parent)));
      const children = [...connection.catalogue.current.tables.values()].filter(isChild).map(({ name }) => name);
      for (const row of children.length === 0 ? [] : pending) {
        if (children.includes(tableOf(row))) {
          this.#restoreParentsOf(row);
        }
      }
    }
  }

  close(): void {
    this.#sameKey.close();
    for (const reader of this.#readers.values()) {
      reader.close();
    }
  }

  #locationOf(row: string): RowLocation | undefined {
    const table = this.#parts.connection.catalogue.current.tables.get(tableOf(row));
    const key = table?.kind === 'ordinary' ? keyIn(table, row) : undefined;
    return table && key && { table, key };
  }

  #readHubRow(id: string): StoredRow | undefined {
    const location = this.#locationOf(id);
    return location && this.#reader(location.table).read(location.key);
  }

  #reader(table: TableShape): RowReader {
    const reader = this.#readers.get(table) ?? new RowReader(this.#parts.snapshot.db, this.#hubTable(table));
    this.#readers.set(table, reader);
    return reader;
  }

  /** Where the hub's rows of a table are read. */
  #hubTable(table: TableShape): Parameters<typeof readRows>[1] {
    return { ...this.#rowsOfHub(table), schema: this.#parts.snapshot.published === undefined ? 'main' : 'temp' };
  }

  /** The local rows of a table that come from this hub: all of them, unless this database collects several sources. */
  #rowsOfHub(table: TableShape): Parameters<typeof readRows>[1] {
    const { published } = this.#parts.snapshot;
    return published?.collected === undefined ? table : { ...table, source: published.source };
  }

  /** Adds the children that a publication contains through these rows, except in tables that a comparison will read anyway. */
  #withChildren(rows: Iterable<string>, compared: readonly string[] = []): Iterable<string> {
    return this.#parts.snapshot.published?.withChildren(rows, new Set(compared)) ?? rows;
  }

  /** Overwrites these rows regardless of the size limit, except those that another call has overwritten or is about to insert. */
  #overwriteAll(rows: Iterable<string>): void {
    const all = [...rows];
    for (let next = 0; next < all.length; ) {
      const some = all.slice(next, next + 1 / rowCostFraction);
      next += this.#overwrite(some, this.#writtenBytes + this.#parts.maxBytes);
    }
  }

  /**
   * Gives rows the hub's content until the transaction has this size, at least one. Returns their number. Deletes come first and
   * inserts last, so that unique values can move between rows.
   */
  #overwrite(rows: readonly string[], maxBytes = this.#parts.maxBytes): number {
    const later: DeferredWrites = { updates: [], inserts: [] };
    const skipped: string[] = [];
    let count = 0;
    for (const id of rows) {
      if (count > 0 && this.#writtenBytes >= maxBytes) {
        break;
      }
      count += 1;
      const location = this.#applied.has(id) ? undefined : this.#locationOf(id);
      this.#applied.add(id);
      skipped.push(...(location !== undefined && this.#parts.pending.has(id) ? this.#sameKey.ofRow(id) : []));
      this.#parts.pending.displace(id);
      if (location !== undefined) {
        this.#replace(id, location, later);
      }
    }
    for (const write of [...later.updates, ...later.inserts]) {
      write();
    }
    this.#overwriteAll(
      this.#insertNewRows(
        skipped.filter((id) => !this.#applied.has(id)),
        new Map(),
      ),
    );
    return count;
  }

  /** Deletes a row if it cannot be updated, and adds the write that gives it the hub's content. */
  #replace(id: string, { table, key }: RowLocation, later: DeferredWrites): void {
    const local = this.#parts.rows.read(table, key);
    const row = this.#reader(table).read(key);
    if (isSameRow(local, row)) {
      return;
    }
    this.changes++;
    this.#writtenBytes += sizeOf(local) + sizeOf(row) + rowCostFraction * this.#parts.maxBytes;
    const update = local && row && this.#updateOf(table, local, row);
    if (local !== undefined && update === undefined) {
      this.#delete(table, local);
    }
    if (row === undefined) {
      retireKey(this.#parts, table, key);
    } else {
      this.#trackWrittenChild(id, table);
      if (update === undefined) {
        later.inserts.push(() => this.#insert(table, row));
      } else {
        later.updates.push(() => this.#write(table, update));
      }
    }
  }

  /** The update from one content to another; undefined if it changes a unique value. */
  #updateOf(table: TableShape, { key, values }: StoredRow, row: StoredRow): RowChange | undefined {
    const unique = this.#unique.get(table) ?? uniqueColumns(this.#parts.connection.db, table);
    this.#unique.set(table, unique);
    const changes = valueChanges(values, row.values);
    return changes.some(({ column }) => unique.has(column))
      ? undefined
      : updateOf({ flags: 0, key, newKey: [] }, changes);
  }

  #write(table: TableShape, change: RowChange): void {
    const outcome = this.#parts.rows.attempt(table, change);
    if (typeof outcome === 'object') {
      throw outcome;
    }
    assertInvariant(outcome, 'a row has not changed since it was read');
  }

  /**
   * Inserts a row of the hub. If a local row has the same unique value, that row is first overwritten with the hub's content, which frees
   * the value.
   */
  #insert(table: TableShape, row: StoredRow): void {
    for (;;) {
      const outcome = this.#parts.rows.attempt(table, wholeRow(rowItems.insert, row));
      if (typeof outcome !== 'object') {
        return;
      }
      this.#displace(table, row, outcome);
    }
  }

  #displace(table: TableShape, row: StoredRow, cause: QuorateError): void {
    const clashing = conflictingRow(this.#parts.connection.db, table, row, cause.message);
    const before = this.#applied.size;
    // SQLite does not say which row clashes in an index of an expression.
    const rows = clashing === undefined ? this.#differentRows(table) : [rowId(table.name, clashing.key)];
    this.#overwriteAll(this.#withChildren(rows.filter((id) => !this.#applied.has(id))));
    if (this.#applied.size === before) {
      throw cause;
    }
  }

  /** The rows of this database that differ from the hub's. */
  #differentRows(table: TableShape): string[] {
    return [...readRows(this.#parts.connection.db, this.#rowsOfHub(table))].flatMap((row) =>
      isSameRow(this.#reader(table).read(row.key), row) ? [] : [rowId(table.name, row.key)],
    );
  }

  /** Fetches the missing parents of an applied row from the hub. A pending row that lacks a parent is overwritten instead. */
  #restoreParentsOf(row: string): void {
    for (;;) {
      const location = this.#locationOf(row);
      const missing = location?.table.foreignKeys.find((key) => this.#isOrphan(location, key));
      if (location === undefined || missing === undefined) {
        return;
      }
      // A row of the hub has its parent there, so the parent was deleted here, or is not applied yet.
      const wanted = this.#applied.has(row) ? this.#parentOnHub(location, missing) : row;
      if (wanted === undefined || this.#applied.has(wanted)) {
        return;
      }
      this.#overwrite([wanted]);
    }
  }

  #isOrphan({ table, key }: RowLocation, foreignKey: ForeignKeyShape): boolean {
    const { db } = this.#parts.connection;
    const { condition, parameters } = bound(table.keyColumns, '=', key);
    const sql = `${orphanSql(table, foreignKey, this.#parentOf(foreignKey))} AND ${condition}`;
    const statement = this.#orphanStatements.get(sql) ?? db.prepare(sql);
    this.#orphanStatements.set(sql, statement);
    return statement.get(...parameters) !== undefined;
  }

  #parentOf({ parent }: ForeignKeyShape): TableShape | undefined {
    const { tables } = this.#parts.connection.catalogue.current;
    return [...tables.values()].find(({ foldedName }) => foldedName === foldCase(parent));
  }

  #parentOnHub({ table, key }: RowLocation, foreignKey: ForeignKeyShape): string | undefined {
    const parent = this.#parentOf(foreignKey);
    const child = this.#parts.rows.read(table, key);
    if (parent === undefined || child === undefined) {
      return undefined;
    }
    const names = foreignKey.parentColumns.length > 0 ? foreignKey.parentColumns : parent.primaryKey;
    const where = names.flatMap((name) => columnNamed(parent, name)?.column ?? []);
    const values = foreignKey.columns.map((name) => valueNamed(table, child, name));
    const found = readRowWith(this.#parts.snapshot.db, parent, where, values);
    return found && rowId(parent.name, found.key);
  }
}

function columnNamed({ keyColumns, valueColumns }: TableShape, name: string) {
  const columns = [...keyColumns, ...valueColumns];
  const position = columns.findIndex((column) => foldCase(column.name) === foldCase(name));
  const column = columns[position];
  return column && { column, position };
}

function valueNamed(table: TableShape, { key, values }: StoredRow, name: string): StoredValue {
  return [...key, ...values][columnNamed(table, name)?.position ?? -1] ?? null;
}

/** What a comparison of whole tables must still read. */
export interface Comparison {
  /** Names of the tables; the first one is being compared. */
  readonly tables: readonly string[];
  /** The last compared key. */
  readonly after: readonly StoredValue[] | undefined;
}

export interface ComparedRows {
  readonly rows: number;
  readonly different: number;
}

/**
 * Where a round that needs several transactions continues. After an interruption, a publication resumes its comparison, and a member starts
 * it again.
 */
export interface ApplyContinuation {
  /** Position of the hub whose later changes must still be applied. */
  readonly reached: Position;
  readonly comparison: Comparison | undefined;
  readonly compared: ComparedRows;
}

/** Resumes a round, from the stored position if another round has advanced that further in between. */
export function continued(rest: ApplyContinuation, stored: MergePosition | undefined): ApplyContinuation {
  return stored === undefined ? rest : { ...rest, reached: laterPosition(rest.reached, stored.merged) };
}

/** Whether nothing is left to apply from a snapshot. */
export function isCaughtUp({ reached, comparison }: ApplyContinuation, snapshot: HubSnapshot): boolean {
  return comparison === undefined && reached.txId === snapshot.position.txId;
}

/** A comparison of these tables. */
export function comparisonOf(tables: Iterable<string>): Comparison {
  return { tables: [...tables], after: undefined };
}

/** A comparison of everything that the hub has. */
export function fullComparison({ catalogue }: HubSnapshot): Comparison {
  return comparisonOf(catalogue.current.tables.keys());
}

/** Adds changed tables to a comparison. If there are any, the table that was being compared starts again. */
export function extended(comparison: Comparison | undefined, changed: ReadonlySet<string>): Comparison | undefined {
  return changed.size === 0 ? comparison : comparisonOf(new Set([...(comparison?.tables ?? []), ...changed]));
}

/** Where one side has the rows of a table. */
interface TableLocation {
  readonly db: DatabaseSync;
  readonly table: Parameters<typeof readRows>[1];
}

/** Number of rows of this database that are compared before the different ones are written. */
const comparisonChunkRows = 1000;

/** Compares the next range of keys of a table between this database and the hub. */
export class ComparedChunk {
  /** Rows that only the hub has. */
  readonly missing = new Map<string, StoredRow>();
  /** Rows with another content on the hub. */
  readonly changed: string[] = [];
  readonly #extra: Map<string, StoredRow>;
  /** The last compared key; undefined at the end of the table. */
  readonly last: readonly StoredValue[] | undefined;
  /** Number of compared rows. */
  readonly count: number;

  /** @param maxBytes size of the local rows after which the chunk ends */
  constructor(own: TableLocation, hub: TableLocation, after: Comparison['after'], maxBytes: number) {
    const ownRows = readChunk(own, { after }, comparisonChunkRows, maxBytes);
    // If both sides are equal, this ends with the same row.
    const hubRows = readChunk(hub, { after, through: ownRows.last }, 2 * comparisonChunkRows, 2 * maxBytes);
    const { name } = own.table;
    const isShorter = hubRows.last !== undefined && ownRows.rows.length > 0;
    const { rows } = isShorter ? readChunk(own, { after, through: hubRows.last }) : ownRows;
    this.last = hubRows.last ?? ownRows.last;
    this.#extra = new Map(rows.map((row) => [rowId(name, row.key), row]));
    for (const row of hubRows.rows) {
      const id = rowId(name, row.key);
      const found = this.#extra.get(id);
      if (found === undefined) {
        this.missing.set(id, row);
      } else if (!isSameRow(found, row)) {
        this.changed.push(id);
      }
      this.#extra.delete(id);
    }
    this.count = hubRows.rows.length + this.#extra.size;
  }

  /** Rows that only this database has. */
  extra(): string[] {
    return [...this.#extra.keys()];
  }
}

interface RowChunk {
  readonly rows: readonly StoredRow[];
  /** Key of the last one, if there may be more. */
  readonly last?: StoredRow['key'];
}

/** Reads rows up to a limit, at least one. */
function readChunk(
  { db, table }: TableLocation,
  interval: KeyInterval,
  maxRows = Number.POSITIVE_INFINITY,
  maxBytes = Number.POSITIVE_INFINITY,
): RowChunk {
  const plain = firstOf(readPlainRows(db, table, interval), maxRows, maxBytes);
  return plain ?? (firstOf(readRows(db, table, interval), maxRows, maxBytes) as RowChunk);
}

/** Collects rows up to a limit. Returns undefined if `readPlainRows` could not read one of them exactly. */
function firstOf(all: Iterable<StoredRow | undefined>, maxRows: number, maxBytes: number): RowChunk | undefined {
  const rows: StoredRow[] = [];
  let bytes = 0;
  for (const row of all) {
    if (row === undefined) {
      return undefined;
    }
    rows.push(row);
    bytes += sizeOf(row);
    if (rows.length >= maxRows || bytes >= maxBytes) {
      return { rows, last: row.key };
    }
  }
  return { rows };
}

/** The approximate size of a row in the log, in bytes. */
function sizeOf(row: StoredRow | undefined): number {
  let bytes = 0;
  for (const values of row === undefined ? [] : [row.key, row.values]) {
    for (const value of values) {
      const { length = 8 } = value instanceof RawText ? value.bytes : ((value ?? {}) as { length?: number });
      bytes += length;
    }
  }
  return bytes;
}
