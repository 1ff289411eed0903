/**
 * Writes the hub's rows into a member, publication or collection during one transaction of `HubChangeApplier`: either rows that the hub's
 * log names, or those that a comparison of whole tables finds. It orders the writes so that unique constraints and foreign keys hold.
 *
 * For a publication or a collection, "hub" means its source. Rows are named by strings made of table name and key (`rowId`).
 */
import type { DatabaseSync, StatementSync } from 'node:sqlite';
import { assertInvariant, type QuorateError } from '../../errors/interface.ts';
import { laterPosition, type Position } from '../../position/interface.ts';
import { foldCase } from '../../sql-text/interface.ts';
import { type CapturedRows, type MergeConnection, retireKey } from '../apply/captured-rows.ts';
import { conflictingRow } from '../apply/row-applier.ts';
import { wholeRowChange } from '../apply/table-writer.ts';
import { orphanSql } from '../capture/foreign-keys.ts';
import { ByteReader, RawText, type StoredValue } from '../encoding/byte-reader.ts';
import { rowItems } from '../encoding/operation-format.ts';
import type { MergePosition } from '../operations/merge-positions.ts';
import {
  buildUpdate,
  keyBytesOfRowId,
  keyOfRowId,
  type RowChange,
  rowId,
  tableOfRowId,
  valueChanges,
} from '../operations/row-changes.ts';
import type { HubSnapshot } from '../publications/hub-file.ts';
import {
  isSameRow,
  type KeyInterval,
  keyCondition,
  RowReader,
  readRows,
  readRowsWithStrings,
  readRowWhere,
  type StoredRow,
} from '../tables/stored-rows.ts';
import { type ForeignKeyShape, type TableShape, uniqueColumns } from '../tables/table-shape.ts';
import type { PendingRows } from './hub-changes.ts';
import { SameKeyRows } from './same-key-rows.ts';

interface RoundContext {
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
const maxComparedRows = 50_000;

/** The limit for an atomic round. It needs one because the source cannot reset its WAL while its snapshot is read. */
const maxComparedRowsAtomic = 10_000_000;

/** The rows and keys that are no longer pending, because the hub has merged their changes. */
export interface ReleasedPending {
  /** Formerly pending rows that may differ from the hub's, and must be fetched again. */
  readonly rows: readonly string[];
  /** Primary keys that merged local transactions had deleted or changed. */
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
  readonly #context: RoundContext;
  readonly #sameKeyRows: SameKeyRows;
  /** Rows that this transaction has overwritten with the hub's content. */
  readonly #overwrittenRows = new Set<string>();
  /** Rows with foreign keys that were inserted or updated, in this order. */
  readonly #writtenChildren: string[] = [];
  /** Tables that have lost a row or a unique value, by their folded names. */
  readonly #tablesWithDeletions = new Set<string>();
  #deletionCount = 0;
  readonly #hubReaders = new Map<TableShape, RowReader>();
  readonly #uniqueColumns = new Map<TableShape, ReadonlySet<number>>();
  readonly #orphanStatements = new Map<string, StatementSync>();
  /** Number of rows that have changed. */
  changedRowCount = 0;
  /** Number of rows that were compared. */
  comparedRowCount = 0;
  /** The size of the written rows, including their fixed cost. */
  #writtenBytes = 0;

  constructor(context: RoundContext) {
    this.#context = context;
    this.#sameKeyRows = new SameKeyRows(context);
  }

  /**
   * The rows of the hub that may have been skipped while these rows and keys were pending (see `SameKeyRows`). Apply them before the
   * rows that are no longer pending.
   * @param replaced tables whose rows are all compared, and whose keys may have other columns now
   */
  skippedRowsFor({ rows, keys }: ReleasedPending, replaced: ReadonlySet<string>): string[] {
    const kept = keys.filter((key) => !replaced.has(tableOfRowId(key)));
    return [
      ...rows.flatMap((row) => this.#sameKeyRows.hubRowsForLocalRow(row)),
      ...kept.flatMap((key) => this.#sameKeyRows.hubRowsForRemovedKey(key)),
    ];
  }

  /**
   * Gives these rows the hub's content, except pending ones, until the transaction is full. Returns whether it has applied all.
   * @param inserted the content of new rows, which need not be the latest
   */
  apply(rows: Iterable<string>, inserted: ReadonlyMap<string, StoredRow> = new Map()): boolean {
    const wanted = this.#insertNewRows(this.#addPublishedChildren(rows), inserted);
    if (this.#context.isAtomic) {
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
      // A pending row keeps its local content, and is overwritten once the hub has merged its write.
      if (this.#context.pending.postponeIfPending(id)) {
        continue;
      }
      if (this.#sameKeyRows.isKeyPending(id, () => row ?? this.#readHubRow(id))) {
        this.#skipHubRow(id);
      } else if (row === undefined || !this.#tryInsertNew(id, row)) {
        others.push(id);
      }
    }
    return others;
  }

  /** Skips a row of the hub whose key is pending here. A local row with the same rowid is deleted, because the hub no longer has it. */
  #skipHubRow(id: string): void {
    const location = this.#locationOf(id);
    const local = location && this.#context.rows.read(location.table, location.key);
    if (location !== undefined && local !== undefined) {
      this.changedRowCount++;
      this.#delete(location.table, local);
    }
  }

  #delete(table: TableShape, row: StoredRow): void {
    this.#tablesWithDeletions.add(table.foldedName);
    this.#deletionCount += 1;
    this.#write(table, wholeRowChange(rowItems.delete, row));
  }

  /** Inserts a row without reading it from the hub. Returns false if that violates a constraint. */
  #tryInsertNew(id: string, row: StoredRow): boolean {
    const table = this.#context.connection.catalogue.current.tables.get(tableOfRowId(id));
    if (
      table?.kind !== 'ordinary' ||
      this.#context.rows.tryApply(table, wholeRowChange(rowItems.insert, row)) !== true
    ) {
      return false;
    }
    this.changedRowCount++;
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
    const table = this.#context.connection.catalogue.current.tables.get(name);
    let last = after;
    do {
      if (this.#isTransactionFull) {
        return { tables, after: last };
      }
      last = table?.kind === 'ordinary' ? this.#compareChunk(table, last, others) : undefined;
    } while (last !== undefined);
    return this.compare(comparisonOf(others));
  }

  /**
   * Compares the next chunk of rows, and overwrites those that differ. Returns the last compared key; undefined at the end of the table.
   * @param laterTables tables whose rows are all compared later
   */
  #compareChunk(table: TableShape, after: Comparison['after'], laterTables: readonly string[]): Comparison['after'] {
    const { connection, snapshot, maxBytes } = this.#context;
    const hub = { db: snapshot.db, table: this.#hubTable(table) };
    const chunk = new ComparedChunk({ db: connection.db, table: this.#localRowsFromHub(table) }, hub, after, maxBytes);
    const { missing, changed } = chunk;
    this.comparedRowCount += chunk.rowCount;
    const different = this.#addPublishedChildren(
      [...chunk.localOnlyRows(), ...changed, ...missing.keys()],
      laterTables,
    );
    this.#overwriteAll(this.#insertNewRows(different, missing));
    for (const row of missing.values()) {
      this.#writtenBytes += rowSizeBytes(row) + rowCostFraction * maxBytes;
    }
    return chunk.lastKey;
  }

  /** Whether the other rows must wait for the next transaction. */
  get #isTransactionFull(): boolean {
    const { isAtomic, maxBytes } = this.#context;
    return isAtomic
      ? this.comparedRowCount >= maxComparedRowsAtomic
      : this.comparedRowCount >= maxComparedRows || this.#writtenBytes >= maxBytes;
  }

  /** Overwrites all pending rows of a table with the hub's content. */
  overwritePending(table: string): void {
    this.#overwriteAll(
      this.#addPublishedChildren([...this.#context.pending].filter((row) => tableOfRowId(row) === table)),
    );
  }

  /**
   * Call this for a table whose pending rows may disappear here. The hub will still get them, so new rows must not get their automatic
   * keys. The table may have had another name when they were written.
   */
  retirePendingKeys(name: string): void {
    const { pending, connection } = this.#context;
    const { tables } = connection.catalogue.current;
    const table = tables.get(name);
    const rows = [...pending].filter((row) => tableOfRowId(row) === name || !tables.has(tableOfRowId(row)));
    for (const key of rows.map((row) => new ByteReader(keyBytesOfRowId(row)).value())) {
      if (table !== undefined && typeof key === 'bigint' && connection.capture.keyBlocks?.retireKey(table, key)) {
        connection.markSequenceChanged(name);
      }
    }
  }

  /**
   * Repairs foreign keys: overwrites rows with the hub's content until no applied or pending row lacks its parent.
   * @param options.isComplete whether all rows of the hub were applied; then only pending rows can cause a violation
   */
  restoreParents({ isComplete }: { readonly isComplete: boolean }): void {
    const { pending, connection } = this.#context;
    if (this.#context.snapshot.published !== undefined || (isComplete && pending.size === 0)) {
      return;
    }
    for (
      let next = 0, checkedDeletionCount = -1;
      next < this.#writtenChildren.length || checkedDeletionCount < this.#deletionCount;
    ) {
      for (; next < this.#writtenChildren.length; next++) {
        this.#restoreParentsOf(this.#writtenChildren[next] as string);
      }
      checkedDeletionCount = this.#deletionCount;
      const isChild = ({ foreignKeys }: TableShape) =>
        foreignKeys.some((key) => this.#tablesWithDeletions.has(foldCase(key.parent)));
      const children = [...connection.catalogue.current.tables.values()].filter(isChild).map(({ name }) => name);
      for (const row of children.length === 0 ? [] : pending) {
        if (children.includes(tableOfRowId(row))) {
          this.#restoreParentsOf(row);
        }
      }
    }
  }

  close(): void {
    this.#sameKeyRows.close();
    for (const reader of this.#hubReaders.values()) {
      reader.close();
    }
  }

  #locationOf(row: string): RowLocation | undefined {
    const table = this.#context.connection.catalogue.current.tables.get(tableOfRowId(row));
    const key = table?.kind === 'ordinary' ? keyOfRowId(table, row) : undefined;
    return table && key && { table, key };
  }

  #readHubRow(id: string): StoredRow | undefined {
    const location = this.#locationOf(id);
    return location && this.#hubReader(location.table).read(location.key);
  }

  #hubReader(table: TableShape): RowReader {
    const reader = this.#hubReaders.get(table) ?? new RowReader(this.#context.snapshot.db, this.#hubTable(table));
    this.#hubReaders.set(table, reader);
    return reader;
  }

  /** Where the hub's rows of a table are read. */
  #hubTable(table: TableShape): Parameters<typeof readRows>[1] {
    return {
      ...this.#localRowsFromHub(table),
      // A publication or collection (`published`) reads its source through TEMP views, which show only what it should contain.
      schema: this.#context.snapshot.published === undefined ? 'main' : 'temp',
    };
  }

  /** The local rows of a table that come from this hub: all of them, unless this database collects several sources. */
  #localRowsFromHub(table: TableShape): Parameters<typeof readRows>[1] {
    const { published } = this.#context.snapshot;
    return published?.collected === undefined ? table : { ...table, source: published.source };
  }

  /**
   * In a publication, a child row can be published because its foreign-key parent is. Adds such children of these rows, except in tables
   * that a comparison will read anyway.
   */
  #addPublishedChildren(rows: Iterable<string>, compared: readonly string[] = []): Iterable<string> {
    return this.#context.snapshot.published?.addPublishedChildren(rows, new Set(compared)) ?? rows;
  }

  /** Overwrites these rows regardless of the size limit, except those that another call has overwritten or is about to insert. */
  #overwriteAll(rows: Iterable<string>): void {
    const all = [...rows];
    for (let next = 0; next < all.length;) {
      const some = all.slice(next, next + 1 / rowCostFraction);
      next += this.#overwrite(some, this.#writtenBytes + this.#context.maxBytes);
    }
  }

  /**
   * Gives rows the hub's content until the transaction has this size, at least one. Returns their number. Deletes come first and
   * inserts last, so that unique values can move between rows.
   */
  #overwrite(rows: readonly string[], maxBytes = this.#context.maxBytes): number {
    const deferred: DeferredWrites = { updates: [], inserts: [] };
    const skipped: string[] = [];
    const substitutes: string[] = [];
    let count = 0;
    for (const id of rows) {
      if (count > 0 && this.#writtenBytes >= maxBytes) {
        break;
      }
      count += 1;
      const location = this.#overwrittenRows.has(id) ? undefined : this.#locationOf(id);
      this.#overwrittenRows.add(id);
      if (location !== undefined && this.#context.pending.has(id)) {
        const losesLocalContent = this.#context.pending.postponeIfPending(id);
        (losesLocalContent ? substitutes : skipped).push(...this.#sameKeyRows.hubRowsForLocalRow(id));
      }
      // If the row is pending, it follows the hub from now on, until a client changes it again.
      this.#context.pending.markDisplaced(id);
      if (location !== undefined) {
        this.#planOverwrite(id, location, deferred);
      }
    }
    for (const write of [...deferred.updates, ...deferred.inserts]) {
      write();
    }
    this.#insertSubstitutes(substitutes);
    this.#overwriteAll(
      this.#insertNewRows(
        [...substitutes, ...skipped].filter((id) => !this.#overwrittenRows.has(id)),
        new Map(),
      ),
    );
    return count;
  }

  /**
   * Inserts the hub's row with the key of each displaced row, even if an earlier pending write has removed that key or rowid. Otherwise a
   * row that both sides have would be missing here. It yields to a row with its rowid or a unique value, which may be a valid pending write.
   */
  #insertSubstitutes(rows: readonly string[]): void {
    for (const id of rows) {
      const row = this.#overwrittenRows.has(id) ? undefined : this.#readHubRow(id);
      if (row !== undefined && this.#tryInsertNew(id, row)) {
        this.#writtenBytes += rowSizeBytes(row) + rowCostFraction * this.#context.maxBytes;
        this.#overwrittenRows.add(id);
        this.#context.pending.markDisplaced(id);
      }
    }
  }

  /** Deletes a row if it cannot be updated, and adds the write that gives it the hub's content. */
  #planOverwrite(id: string, { table, key }: RowLocation, deferred: DeferredWrites): void {
    const local = this.#context.rows.read(table, key);
    const row = this.#hubReader(table).read(key);
    if (isSameRow(local, row)) {
      return;
    }
    this.changedRowCount++;
    this.#writtenBytes += rowSizeBytes(local) + rowSizeBytes(row) + rowCostFraction * this.#context.maxBytes;
    const update = local && row && this.#updateOf(table, local, row);
    if (local !== undefined && update === undefined) {
      this.#delete(table, local);
    }
    if (row === undefined) {
      // On a subscriber, which has only a subset of the hub, the row may still exist on the hub, so its key must not be assigned again.
      retireKey(this.#context, table, key);
    } else {
      this.#trackWrittenChild(id, table);
      if (update === undefined) {
        deferred.inserts.push(() => this.#insert(table, row));
      } else {
        deferred.updates.push(() => this.#write(table, update));
      }
    }
  }

  /** The update from one content to another; undefined if it changes a unique value. */
  #updateOf(table: TableShape, { key, values }: StoredRow, row: StoredRow): RowChange | undefined {
    const unique = this.#uniqueColumns.get(table) ?? uniqueColumns(this.#context.connection.db, table);
    this.#uniqueColumns.set(table, unique);
    const changes = valueChanges(values, row.values);
    return changes.some(({ column }) => unique.has(column))
      ? undefined
      : buildUpdate({ flags: 0, key, newKey: [] }, changes);
  }

  #write(table: TableShape, change: RowChange): void {
    const outcome = this.#context.rows.tryApply(table, change);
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
      const outcome = this.#context.rows.tryApply(table, wholeRowChange(rowItems.insert, row));
      if (typeof outcome !== 'object') {
        return;
      }
      this.#overwriteClashingRows(table, row, outcome);
    }
  }

  #overwriteClashingRows(table: TableShape, row: StoredRow, cause: QuorateError): void {
    const clashing = conflictingRow(this.#context.connection.db, table, row, cause.message);
    const before = this.#overwrittenRows.size;
    // SQLite does not say which row clashes in an index of an expression.
    const rows = clashing === undefined ? this.#differentRows(table) : [rowId(table.name, clashing.key)];
    this.#overwriteAll(this.#addPublishedChildren(rows.filter((id) => !this.#overwrittenRows.has(id))));
    if (this.#overwrittenRows.size === before) {
      throw cause;
    }
  }

  /** The rows of this database that differ from the hub's. */
  #differentRows(table: TableShape): string[] {
    return [...readRows(this.#context.connection.db, this.#localRowsFromHub(table))].flatMap((row) =>
      isSameRow(this.#hubReader(table).read(row.key), row) ? [] : [rowId(table.name, row.key)],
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
      const wanted = this.#overwrittenRows.has(row) ? this.#parentOnHub(location, missing) : row;
      if (wanted === undefined || this.#overwrittenRows.has(wanted)) {
        return;
      }
      this.#overwrite([wanted]);
    }
  }

  #isOrphan({ table, key }: RowLocation, foreignKey: ForeignKeyShape): boolean {
    const { db } = this.#context.connection;
    const { condition, parameters } = keyCondition(table.keyColumns, '=', key);
    const sql = `${orphanSql(table, foreignKey, this.#parentOf(foreignKey))} AND ${condition}`;
    const statement = this.#orphanStatements.get(sql) ?? db.prepare(sql);
    this.#orphanStatements.set(sql, statement);
    return statement.get(...parameters) !== undefined;
  }

  #parentOf({ parent }: ForeignKeyShape): TableShape | undefined {
    const { tables } = this.#context.connection.catalogue.current;
    return [...tables.values()].find(({ foldedName }) => foldedName === foldCase(parent));
  }

  #parentOnHub({ table, key }: RowLocation, foreignKey: ForeignKeyShape): string | undefined {
    const parent = this.#parentOf(foreignKey);
    const child = this.#context.rows.read(table, key);
    if (parent === undefined || child === undefined) {
      return undefined;
    }
    const names = foreignKey.parentColumns.length > 0 ? foreignKey.parentColumns : parent.primaryKey;
    const where = names.flatMap((name) => columnNamed(parent, name)?.column ?? []);
    const values = foreignKey.columns.map((name) => valueNamed(table, child, name));
    const found = readRowWhere(this.#context.snapshot.db, parent, where, values);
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

/** The number of rows that a comparison has read, and how many of them differed. */
export interface ComparedRows {
  readonly rows: number;
  readonly different: number;
}

/**
 * Where a round that needs several transactions continues. After an interruption, a publication resumes its comparison, and a member starts
 * it again.
 */
export interface ApplyContinuation {
  /** The position of the hub that the round has reached. The changes after it must still be applied. */
  readonly reached: Position;
  readonly comparison: Comparison | undefined;
  readonly compared: ComparedRows;
}

/** Resumes a round, from the stored position if another round has advanced that further in between. */
export function resumeRound(continuation: ApplyContinuation, stored: MergePosition | undefined): ApplyContinuation {
  return stored === undefined
    ? continuation
    : { ...continuation, reached: laterPosition(continuation.reached, stored.merged) };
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
export function extendComparison(
  comparison: Comparison | undefined,
  changed: ReadonlySet<string>,
): Comparison | undefined {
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
  readonly lastKey: readonly StoredValue[] | undefined;
  /** Number of compared rows. */
  readonly rowCount: number;

  /** @param maxBytes size of the local rows after which the chunk ends */
  constructor(local: TableLocation, hub: TableLocation, after: Comparison['after'], maxBytes: number) {
    const localRows = readChunk(local, { after }, comparisonChunkRows, maxBytes);
    // If both sides are equal, this ends with the same row.
    const hubRows = readChunk(hub, { after, through: localRows.last }, 2 * comparisonChunkRows, 2 * maxBytes);
    const { name } = local.table;
    const hubChunkEndsFirst = hubRows.last !== undefined && localRows.rows.length > 0;
    const { rows } = hubChunkEndsFirst ? readChunk(local, { after, through: hubRows.last }) : localRows;
    this.lastKey = hubRows.last ?? localRows.last;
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
    this.rowCount = hubRows.rows.length + this.#extra.size;
  }

  /** Rows that only this database has. */
  localOnlyRows(): string[] {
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
  const plain = collectChunk(readRowsWithStrings(db, table, interval), maxRows, maxBytes);
  return plain ?? (collectChunk(readRows(db, table, interval), maxRows, maxBytes) as RowChunk);
}

/** Collects rows up to a limit. Returns undefined if `readRowsWithStrings` could not read one of them exactly. */
function collectChunk(all: Iterable<StoredRow | undefined>, maxRows: number, maxBytes: number): RowChunk | undefined {
  const rows: StoredRow[] = [];
  let bytes = 0;
  for (const row of all) {
    if (row === undefined) {
      return undefined;
    }
    rows.push(row);
    bytes += rowSizeBytes(row);
    if (rows.length >= maxRows || bytes >= maxBytes) {
      return { rows, last: row.key };
    }
  }
  return { rows };
}

/** The approximate size of a row in the log, in bytes. */
function rowSizeBytes(row: StoredRow | undefined): number {
  let bytes = 0;
  for (const values of row === undefined ? [] : [row.key, row.values]) {
    for (const value of values) {
      const { length = 8 } = value instanceof RawText ? value.bytes : ((value ?? {}) as { length?: number });
      bytes += length;
    }
  }
  return bytes;
}
