/**
 * Translates the row changes of a record from the schema under which it was written to the current one, across renames, dropped columns and
 * table rebuilds. A member can be offline during a migration, so its records may be several schema versions old. What no longer fits
 * becomes a conflict.
 *
 * The age of a schema is the number of schema changes since it was current.
 */
import { isDeepStrictEqual } from 'node:util';
import type { Affinity, ReadableRow } from '../../formats/interface.ts';
import { foldCase } from '../../sql-text/interface.ts';
import { CapturedRows, type MergeConnection } from '../apply/captured-rows.ts';
import type { StoredValue } from '../encoding/byte-reader.ts';
import { rowItems } from '../encoding/operation-format.ts';
import type { RecordHistory } from '../operations/row-changes.ts';
import {
  buildUpdate,
  copyRowChange,
  keysOfChange,
  type RowChange,
  RowChangeReader,
  rowChanges,
  type SourceRecord,
  type TableReference,
} from '../operations/row-changes.ts';
import {
  declaredKeyOf,
  hasHiddenRowid,
  type KeyLookup,
  shapeForMerging,
  type TableChange,
  TransactionKeyTracker,
  toPrimaryKeyChange,
} from '../operations/row-identity.ts';
import { PastSchema, replacesTables, SchemaHistory } from '../schema/schema-history.ts';
import { applyColumnRenames, type ColumnRename } from '../tables/schema-statements.ts';
import type { SchemaSnapshot } from '../tables/table-catalogue.ts';
import { type ColumnShape, type TableShape, uniqueColumns } from '../tables/table-shape.ts';
import { type Conflict, droppedColumnConflicts, renumberedRowConflict, unknownTableConflict } from './conflict-log.ts';
import { FormerRows } from './former-rows.ts';
import { coalesceReinserts } from './net-changes.ts';

/** A table that a record refers to, as it is now. */
export interface TranslatedTable {
  /** The current table, without the columns that the record does not know. Undefined if the table no longer exists, or has another key. */
  readonly table?: TableShape;
  /** The table as it was, if it has changed and that is known. */
  readonly before?: TableShape | undefined;
  /**
   * Only if a rebuild has moved the same primary key to another place: beside a hidden rowid, into the rowid, or WITHOUT ROWID. Then this
   * is `before`.
   */
  readonly formerLayout?: TableShape;
  /** For each of its value columns the position among those of the record, or -1 for its key; undefined if all are the same. */
  readonly positions?: readonly number[];
  /** The columns of the record that no longer exist, if there are any. */
  readonly dropped?: DroppedColumns;
  /** Whether a rebuild has changed the columns or types of the primary key, so that the record no longer finds its rows. */
  readonly hasOtherKey?: boolean;
  /** Whether the table was rebuilt after the record; `perhaps` if it was rebuilt, and the age of the record is not known. */
  readonly rebuilt?: 'yes' | 'perhaps' | undefined;
}

type DroppedColumns = Required<Pick<TranslatedTable, 'table' | 'positions'>>;

/** The tables of subscribers, which have only some of the columns. */
export interface PublishedTables {
  /** A table of this database with only its published columns. */
  table(name: string): TableShape | undefined;
  /** The CREATE statement of a subscriber whose schema had this hash, if it is known. */
  definition(name: string, hash: bigint): string | undefined;
}

/** The schema of a record. */
interface SchemaReference {
  readonly schemaHash: bigint;
  /** The last transaction of the hub that the member had applied; undefined if that is not known. */
  readonly seenTxId?: number | undefined;
}

type ConflictSink = (...conflicts: readonly Conflict[]) => void;

type VersionedOperations = Pick<SourceRecord, 'operations'> & SchemaReference;

/** Finds the tables of records that were written under an older schema. */
export class SchemaTranslator {
  readonly #connection: MergeConnection;
  readonly #log: RecordHistory | undefined;
  readonly #publishedTables: PublishedTables | undefined;
  readonly #schemaHistory: SchemaHistory;
  readonly #rows: CapturedRows;
  /** Undefined for subscribers, whose tables have other columns, and who must not learn of unpublished values. */
  readonly #formerRows: FormerRows | undefined;
  readonly #reader = new RowChangeReader();
  /** The last table that was found. */
  #lastLookup: (SchemaReference & { readonly reference: TableReference; readonly found: TranslatedTable }) | undefined;
  #cachedSchema: SchemaSnapshot | undefined;
  readonly #tables = new Map<string, TranslatedTable>();
  /** For each schema hash, the ages at which the schema had that hash. */
  readonly #ages = new Map<bigint, readonly number[]>();
  readonly #uniqueColumns = new Map<TableShape, ReadonlySet<number>>();
  /** The schema has not changed after this transaction. */
  #stableSinceTxId = Number.POSITIVE_INFINITY;

  /**
   * @param log of this database
   * @param published for records of subscribers
   */
  constructor(connection: MergeConnection, log?: RecordHistory, published?: PublishedTables) {
    this.#connection = connection;
    this.#log = log;
    this.#publishedTables = published;
    this.#rows = new CapturedRows(connection);
    this.#formerRows = log && published === undefined ? new FormerRows(log) : undefined;
    this.#schemaHistory = new SchemaHistory(connection.db);
  }

  #currentSchema(): SchemaSnapshot {
    const { current } = this.#connection.catalogue;
    if (this.#cachedSchema !== current) {
      this.#cachedSchema = current;
      this.#lastLookup = undefined;
      this.#tables.clear();
      this.#ages.clear();
      this.#uniqueColumns.clear();
      this.#stableSinceTxId = Number.POSITIVE_INFINITY;
    }
    return current;
  }

  /** The table that a record refers to, as it is now. */
  find(reference: TableReference, { schemaHash, seenTxId }: SchemaReference): TranslatedTable {
    const current = this.#currentSchema();
    const last = this.#lastLookup;
    if (last?.reference === reference && last.schemaHash === schemaHash && last.seenTxId === seenTxId) {
      return last.found;
    }
    const age = this.#ageOf({ schemaHash, seenTxId }, current);
    const isAgeCertain = this.#isAgeCertain({ schemaHash, seenTxId }, current);
    const id = `${schemaHash} ${age} ${isAgeCertain} ${reference.name}`;
    const found = this.#tables.get(id) ?? this.#translate(reference, { hash: schemaHash, age, isAgeCertain }, current);
    this.#tables.set(id, found);
    this.#lastLookup = { reference, schemaHash, seenTxId, found };
    return found;
  }

  /** How many changes ago the schema was that of a record; undefined if that is not known. */
  #ageOf({ schemaHash, seenTxId }: SchemaReference, current: SchemaSnapshot): number | undefined {
    const known = this.#ages.get(schemaHash);
    const ages =
      known ?? (this.#publishedTables === undefined ? this.#schemaHistory.changeCountsSince(schemaHash, current) : []);
    this.#ages.set(schemaHash, ages);
    // One hash can match several ages, for example when a table is dropped and created again. What the member had seen then decides.
    const changes = ages.length < 2 || seenTxId === undefined ? 0 : this.#schemaChangesSince(seenTxId, schemaHash);
    return ages.findLast((age) => age <= changes) ?? ages[0];
  }

  /** Whether the result of `#ageOf` is certain. For a subscriber: whether no table was replaced after what it had seen. */
  #isAgeCertain({ schemaHash, seenTxId }: SchemaReference, current: SchemaSnapshot): boolean {
    const { length } = this.#ages.get(schemaHash) ?? [];
    const isInLog = seenTxId !== undefined && seenTxId + 1 >= (this.#log?.firstTxId ?? Number.POSITIVE_INFINITY);
    if (this.#publishedTables !== undefined) {
      return isInLog && this.#schemaChangesSince(seenTxId, current.rows.hash) === 0;
    }
    return length === 1 || (length > 1 && isInLog);
  }

  /** Number of schema changes after a transaction of this database, when the schema had this hash. */
  #schemaChangesSince(txId: number, schemaHash: bigint): number {
    const { firstTxId = Number.POSITIVE_INFINITY, lastTxId = 0 } = this.#log ?? {};
    const mustReadLog = txId < Math.min(this.#stableSinceTxId, lastTxId) && txId + 1 >= firstTxId;
    let count = 0;
    let hash = schemaHash;
    for (const record of mustReadLog ? (this.#log?.records(txId + 1) ?? []) : []) {
      count += Number(record.schemaHash !== hash || replacesTables(record.operations));
      hash = record.schemaHash;
    }
    this.#stableSinceTxId = count === 0 ? Math.min(txId, this.#stableSinceTxId) : this.#stableSinceTxId;
    return count;
  }

  /**
   * The changes of a record, for the current tables and by primary keys. See `coalesceReinserts` for rows that it has inserted again.
   * @param onConflict called with the conflicts of changes whose table, column or row can no longer be found
   */
  changesOf(record: VersionedOperations, onConflict: ConflictSink): TableChange[] {
    return coalesceReinserts(this.loggedChangesOf(record, onConflict), (table) => {
      const unique = this.#uniqueColumns.get(table) ?? uniqueColumns(this.#connection.db, table);
      this.#uniqueColumns.set(table, unique);
      return unique;
    });
  }

  /** Like `changesOf`, but without joining deletions and inserts to updates. */
  loggedChangesOf(record: VersionedOperations, onConflict: ConflictSink): TableChange[] {
    const changes: TableChange[] = [];
    const keys = new TransactionKeyTracker(this.#storedKey);
    const { seenTxId } = record;
    const formerValues: FormerValues = (table, update) =>
      seenTxId === undefined ? undefined : this.#formerRows?.valuesOf(table, update, seenTxId);
    this.#formerRows?.evictIdleTables();
    for (const { table: reference, change: logged } of rowChanges(record.operations, this.#reader)) {
      const translated = this.find(reference, record);
      if (translated.table === undefined || (logged.kind !== rowItems.insert && translated.hasOtherKey)) {
        onConflict(unknownTableConflict(reference.name, logged, translated.before));
        continue;
      }
      const found = this.identify(translated, logged, keys.lookUp);
      keys.add(found, logged);
      const change = mergeablePartOf({ translated, logged, found }, onConflict, formerValues);
      if (change !== undefined) {
        changes.push(change);
      }
    }
    return changes;
  }

  /**
   * A copy of a change for the current table, by its primary key if that is known. After a rebuild, the rowid cannot tell the key.
   * Subscribers always log it, and must not learn the keys of unpublished rows by naming their rowids.
   * @param translated must have a table
   */
  identify(translated: TranslatedTable, logged: RowChange, lookUp: KeyLookup = this.#storedKey): TableChange {
    if (translated.formerLayout !== undefined) {
      return inCurrentLayout(translated, translated.formerLayout, logged);
    }
    const change = translateChange(translated, logged);
    const mayLookUpKey = translated.rebuilt === undefined && this.#publishedTables === undefined;
    return toPrimaryKeyChange(translated.table as TableShape, change, mayLookUpKey ? lookUp : undefined);
  }

  readonly #storedKey: KeyLookup = (table, rowid) => {
    const row = this.#rows.read(table, [rowid]);
    return row && declaredKeyOf(table, row);
  };

  #translate(reference: TableReference, version: PastVersion, current: SchemaSnapshot): TranslatedTable {
    const { table, sql, renames, isRebuilt } = this.#successorOf(reference.name, version, current);
    const mayBeRebuilt = !version.isAgeCertain && this.#schemaHistory.hasRebuilt(table?.name ?? reference.name);
    const rebuilt = isRebuilt ? 'yes' : mayBeRebuilt ? 'perhaps' : undefined;
    return { ...translatedTable(reference, table, { sql, renames }), rebuilt };
  }

  #successorOf(name: string, { hash, age }: PastVersion, current: SchemaSnapshot): CurrentTable {
    if (this.#publishedTables !== undefined) {
      return {
        table: this.#publishedTables.table(name),
        sql: this.#publishedTables.definition(name, hash),
        renames: [],
      };
    }
    if (age === undefined) {
      return { table: current.tables.get(name), sql: undefined, renames: [] };
    }
    // The successor says what became of the table in the last `age` schema changes; it has no name if the table was dropped.
    const { name: next, renames, isRebuilt } = this.#schemaHistory.successorOf(age, name);
    const table = [...current.tables.values()].find(({ foldedName }) => foldedName === foldCase(next ?? ''));
    return { table, sql: this.#schemaHistory.tablesAt(hash, current)?.get(name), renames, isRebuilt };
  }
}

/** A schema that the database had. */
interface PastVersion {
  readonly hash: bigint;
  /** How many changes ago; undefined if that is not known. */
  readonly age: number | undefined;
  /** Whether that age is certain. */
  readonly isAgeCertain: boolean;
}

interface PastTable {
  /** Its definition, if that is known. */
  readonly sql: string | undefined;
  readonly renames: readonly ColumnRename[];
}

interface CurrentTable extends PastTable {
  /** Undefined if it no longer exists. */
  readonly table: TableShape | undefined;
  readonly isRebuilt?: boolean | undefined;
}

/** Finds in the hub's log the values that the row of an update had before a rebuild renumbered it. */
type FormerValues = (table: TableShape, update: RowChange) => ReadableRow | undefined;

interface IdentifiedChange {
  readonly translated: TranslatedTable;
  readonly logged: RowChange;
  readonly found: TableChange;
}

/** What can be merged of a change after migrations; undefined if its row can no longer be found. `onConflict` gets the rest. */
function mergeablePartOf(
  { translated, logged, found }: IdentifiedChange,
  onConflict: ConflictSink,
  formerValues: FormerValues,
): TableChange | undefined {
  const { before, dropped, rebuilt, formerLayout } = translated;
  const { table } = found;
  const hasStaleRowid = rebuilt !== undefined && hasHiddenRowid(table);
  const isRenumbered = hasStaleRowid && rebuilt === 'yes' && logged.kind !== rowItems.insert;
  if (isRenumbered || (formerLayout !== undefined && !hasUsableKey(found))) {
    const known = logged.kind === rowItems.update && hasStaleRowid ? formerValues(before ?? table, logged) : undefined;
    onConflict(
      renumberedRowConflict(table.name, before === undefined ? found : toPrimaryKeyChange(before, logged), known),
    );
    return undefined;
  }
  if (dropped !== undefined) {
    onConflict(...droppedColumnConflicts(dropped.table, translateChange(dropped, logged), found));
  }
  return rebuilt === undefined ? found : afterRebuild(found);
}

/** Marks what a rebuild of its table may have made invalid in a change. */
function afterRebuild({ table, change }: TableChange): TableChange {
  if (hasHiddenRowid(table)) {
    return { table, change: { ...change, rowidMayHaveChanged: true } };
  }
  if (change.kind === rowItems.delete) {
    return { table, change: { ...change, keyMayHaveChanged: true } };
  }
  // The member's rowid may belong to another row now, so it cannot identify a row whose key becomes NULL.
  return { table, change: { ...change, rowidAsKey: undefined } };
}

/** Whether a change names its row by a primary key that its table can have. An INTEGER PRIMARY KEY has only integers. */
function hasUsableKey({ table, change }: TableChange): boolean {
  return (
    table.keyedByPrimaryKey ||
    (!hasHiddenRowid(table) && keysOfChange(change).every(([key]) => typeof key === 'bigint'))
  );
}

function translatedTable(
  reference: TableReference,
  table: TableShape | undefined,
  { sql, renames }: PastTable,
): TranslatedTable {
  const stillExists = table?.kind === 'ordinary';
  if (stillExists && renames.length === 0 && (sql === undefined || sql === table.sql)) {
    return hasSameLayout(reference, table) ? { table } : {};
  }
  using schema = new PastSchema(new Map(sql === undefined ? [] : [[reference.name, sql]]));
  const before = schema.findTable(reference);
  return { before, ...(before && stillExists && commonColumns(before, table, renames)) };
}

function hasSameLayout(reference: TableReference, table: TableShape): boolean {
  return (
    table.keyedByPrimaryKey === reference.keyedByPrimaryKey &&
    table.keyColumns.length === reference.keyCount &&
    table.valueColumns.length === reference.valueCount
  );
}

/** Maps the columns of an earlier version of a table to the current one. Empty if the table has another key now. */
function commonColumns(before: TableShape, table: TableShape, renames: readonly ColumnRename[]): TranslatedTable {
  const namesOf = (columns: readonly ColumnShape[]) => columns.map(({ name }) => name);
  const keyCount = before.keyColumns.length;
  const all = applyColumnRenames(namesOf([...before.keyColumns, ...before.valueColumns]), renames);
  const keys = all.slice(0, keyCount);
  const names = all.slice(keyCount);
  if (before.keyedByPrimaryKey !== table.keyedByPrimaryKey || !isDeepStrictEqual(keys, namesOf(table.keyColumns))) {
    return withMovedKey(before, table, renames);
  }
  const valueColumns = table.valueColumns.filter(({ name }) => names.includes(name));
  const hasSameKey = isDeepStrictEqual(
    applyColumnRenames(before.primaryKey, renames).toSorted(),
    table.primaryKey.toSorted(),
  );
  const isConverted = ({ name, affinity, inPrimaryKey }: ColumnShape) => {
    const was = [...before.keyColumns, ...before.valueColumns][all.indexOf(name)]?.affinity ?? affinity;
    return inPrimaryKey === true && storageAffinity(was) !== storageAffinity(affinity);
  };
  const common = {
    table: { ...table, valueColumns },
    positions: valueColumns.map(({ name }) => names.indexOf(name)),
    hasOtherKey: !hasSameKey || [...table.keyColumns, ...valueColumns].some(isConverted),
  };
  return { ...common, ...findDroppedColumns(before, table, common.positions) };
}

/**
 * Like `commonColumns`, for a table whose rows the log identifies in another way now. Empty unless the primary key has the same columns,
 * order and types.
 */
function withMovedKey(before: TableShape, table: TableShape, renames: readonly ColumnRename[]): TranslatedTable {
  const names = applyColumnRenames(
    before.valueColumns.map(({ name }) => name),
    renames,
  );
  const valueColumns = table.valueColumns.filter(({ name }) => names.includes(name) || table.primaryKey.includes(name));
  const formerShape = shapeForMerging(before);
  const currentShape = shapeForMerging(table);
  const typesOf = ({ keyColumns }: TableShape) => keyColumns.map(({ affinity }) => storageAffinity(affinity));
  const hasSameKey =
    isDeepStrictEqual(applyColumnRenames(before.primaryKey, renames), table.primaryKey) &&
    isDeepStrictEqual(typesOf(formerShape), typesOf(currentShape));
  if (!hasSameKey || hasHiddenRowid(formerShape) || hasHiddenRowid(currentShape)) {
    return {};
  }
  const positions = valueColumns.map(({ name }) => names.indexOf(name));
  // `stored` is set if the table has a hidden rowid. The log then has its primary key among the value columns, at `keyPositions`.
  const kept = [...positions, ...(formerShape.stored?.keyPositions ?? [])];
  return {
    table: { ...table, valueColumns },
    formerLayout: before,
    positions,
    ...findDroppedColumns(before, table, kept),
  };
}

/** @param kept positions of the value columns that still exist */
function findDroppedColumns(before: TableShape, table: TableShape, kept: readonly number[]): TranslatedTable {
  const positions = [...before.valueColumns.keys()].filter((position) => !kept.includes(position));
  const valueColumns = positions.flatMap((position) => before.valueColumns[position] ?? []);
  return positions.length === 0 ? {} : { dropped: { table: { ...table, valueColumns }, positions } };
}

/** NUMERIC stores the same values as INTEGER. */
function storageAffinity(affinity: Affinity): Affinity {
  return affinity === 'NUMERIC' ? 'INTEGER' : affinity;
}

/** A copy of a change for a table whose key has moved. It keeps its former layout if it has only a hidden rowid. */
function inCurrentLayout(translated: TranslatedTable, former: TableShape, logged: RowChange): TableChange {
  const { table: current = former, positions: all = [] } = translated;
  const found = toPrimaryKeyChange(former, copyRowChange(logged));
  if (hasHiddenRowid(found.table)) {
    return { ...found, table: { ...former, name: current.name } };
  }
  const table = shapeForMerging(current);
  const positions = table.stored?.valuePositions.map((position) => all[position] ?? -1) ?? all;
  const { flags, key, newKey } = found.change;
  // The table has no place for the rowid, but it shows which deletions and inserts were one update.
  const rowid = logged.kind === rowItems.update ? undefined : found.change.rowid;
  return { table, change: { ...translateChange({ positions }, logged), flags, key, newKey, rowid } };
}

/** A copy of a change for the translated table. Conflicts are resolved by merging, so it replaces no other rows. */
function translateChange({ positions }: TranslatedTable, logged: RowChange): RowChange {
  const change = copyRowChange(logged);
  if (positions === undefined) {
    return change;
  }
  const pick = (values: readonly StoredValue[]) => positions.map((i) => values[i] ?? null);
  if (change.kind !== rowItems.update) {
    return change.kind === rowItems.insert
      ? { ...change, after: pick(change.after) }
      : { ...change, before: pick(change.before) };
  }
  const kept = positions.flatMap((position, column) => {
    const at = change.changedColumns.indexOf(position);
    return at < 0 ? [] : [{ column, before: change.before[at] ?? null, after: change.after[at] ?? null }];
  });
  return buildUpdate(change, kept);
}
