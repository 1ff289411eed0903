/**
 * Identifies rows by their declared primary key when a multi-primary hub merges the transactions of its members.
 *
 * The log identifies the rows of most tables by their rowid. With a text key or a key of several columns, that rowid is hidden: two members
 * give the same row different ones, `INSERT OR REPLACE` changes it, and a migration that rebuilds the table renumbers all of them. Merging
 * by it would change other rows. So the hub sees such a table as if it were WITHOUT ROWID (`primaryKeyShape`), and converts each change to
 * that form. Only rows without a key, or with NULL in it, keep the rowid as their identity.
 */

import type { StoredValue } from '../encoding/byte-reader.ts';
import { changeFlags, rowItems } from '../encoding/operation-format.ts';
import { isSameStoredValue } from '../encoding/row-image.ts';
import type { StoredRow } from '../tables/stored-rows.ts';
import type { TableShape } from '../tables/table-shape.ts';
import { buildUpdate, type ChangedValue, isRekeyed, type RowChange, rowId } from './row-changes.ts';

/** A table as the hub merges it. */
export interface MergeTableShape extends TableShape {
  /** Set only for a table that is seen by its primary key, although the log identifies its rows by a hidden rowid. */
  readonly stored?: StoredLayout;
}

/** Where the columns of a primary-key shape are in the table that it stands for. */
export interface StoredLayout {
  /** The same table as the log has it. */
  readonly table: TableShape;
  /** For each key column and each value column, its position among the value columns of `table`. */
  readonly keyPositions: readonly number[];
  readonly valuePositions: readonly number[];
}

/** A row change of a member, with what the hub has found out about it while converting it. */
export interface MergedChange extends RowChange {
  /**
   * The hidden rowid that the member has given to the row. The hub uses it if it is free, because members apply the hub's rows by their
   * rowids.
   */
  readonly rowid?: StoredValue | undefined;
  /** An update that the member has made by deleting the row and inserting it again. It has all columns, and writes all of them. */
  readonly isReinserted?: boolean;
  /** Only if the record lacks the key: the rowid in the record. The key was read from the row that has it on the hub. */
  readonly keyLookupRowid?: StoredValue | undefined;
  /** The key in the record differs from the hub's in its bytes, but is equal under the collation. */
  readonly isCollationMatch?: boolean;
  /** Only if an update puts NULL into the key: the rowid that identifies the row from then on. */
  readonly rowidAsKey?: StoredValue | undefined;
  /** The table was or may have been rebuilt since, which may have given the rowid to another row. */
  readonly rowidMayHaveChanged?: boolean;
  /** Only for deletions: the table was or may have been rebuilt since, which may have given the row another key. */
  readonly keyMayHaveChanged?: boolean;
}

/** A change of a row of a current table. */
export interface TableChange {
  readonly table: MergeTableShape;
  readonly change: MergedChange;
}

const primaryKeyShapes = new WeakMap<TableShape, MergeTableShape | undefined>();

/** A table with a hidden rowid as if it were WITHOUT ROWID. Undefined for other tables, and if it lacks a column of its key. */
export function primaryKeyShape(table: TableShape): MergeTableShape | undefined {
  if (!primaryKeyShapes.has(table)) {
    primaryKeyShapes.set(table, derivePrimaryKeyShape(table));
  }
  return primaryKeyShapes.get(table);
}

/** A table as the hub merges its rows that have a key. */
export function shapeForMerging(table: TableShape): MergeTableShape {
  return primaryKeyShape(table) ?? table;
}

function derivePrimaryKeyShape(table: TableShape): MergeTableShape | undefined {
  const { primaryKey, valueColumns: columns } = table;
  const keyPositions = primaryKey.map((name) => columns.findIndex((column) => column.name === name));
  if (keyPositions.length === 0 || keyPositions.includes(-1)) {
    return undefined;
  }
  const valuePositions = [...columns.keys()].filter((position) => !keyPositions.includes(position));
  return {
    ...table,
    keyedByPrimaryKey: true,
    keyColumns: keyPositions.flatMap((position) => columns[position] ?? []),
    valueColumns: valuePositions.flatMap((position) => columns[position] ?? []),
    stored: { table, keyPositions, valuePositions },
  };
}

/** A primary-key shape whose only value is the rowid, for finding it by the key. */
export function rowidLookupShape(keyed: MergeTableShape): TableShape {
  return { ...keyed, valueColumns: keyed.stored?.table.keyColumns ?? [] };
}

/** Whether a table identifies its rows by a rowid that is no column, so that a rebuild renumbers them. */
export function hasHiddenRowid({ keyedByPrimaryKey, keyColumns, primaryKey }: TableShape): boolean {
  return !keyedByPrimaryKey && keyColumns[0]?.name !== primaryKey[0];
}

/** Identifies a row among all rows of the hub. The rowid of a row with NULL in its key must not be mistaken for the key of another row. */
export function rowIdentityOf(table: TableShape, key: readonly StoredValue[]): string {
  return rowId(table.name, table.primaryKey.length > 0 && hasHiddenRowid(table) ? [null, ...key] : key);
}

/** The identity that an update gives to its row; undefined if it stays the same. A row gets one when the NULL in its key is replaced. */
export function newIdentityOf(table: MergeTableShape, change: MergedChange): string | undefined {
  if (table.stored !== undefined && change.rowidAsKey !== undefined) {
    return rowIdentityOf(table.stored.table, [change.rowidAsKey]);
  }
  const keyed = change.kind === rowItems.update ? primaryKeyShape(table) : undefined;
  const key = keyed?.stored?.keyPositions.map(
    (position) => change.after[change.changedColumns.indexOf(position)] ?? null,
  );
  if (keyed !== undefined && key !== undefined && !key.includes(null)) {
    return rowIdentityOf(keyed, key);
  }
  return isRekeyed(change) ? rowIdentityOf(table, change.newKey) : undefined;
}

/** The key of a stored row; undefined if the table has no primary-key shape, or the key has NULL. */
export function declaredKeyOf(table: TableShape, { values }: Pick<StoredRow, 'values'>): StoredValue[] | undefined {
  const key = primaryKeyShape(table)?.stored?.keyPositions.map((position) => values[position] ?? null);
  return key?.includes(null) ? undefined : key;
}

/** Returns the key of the row with a rowid, if it is known. */
export type KeyLookup = (table: TableShape, rowid: StoredValue) => readonly StoredValue[] | undefined;

/**
 * Converts a change of the log to the primary-key shape of its table. It stays as it is if its row has no key.
 * @param lookUp for updates that lack the key, as those of earlier versions do
 */
export function toPrimaryKeyChange(table: TableShape, change: RowChange, lookUp?: KeyLookup): TableChange {
  const keyed = primaryKeyShape(table);
  const layout = keyed?.stored;
  const converted =
    layout && (change.kind === rowItems.update ? convertUpdate : convertInsertOrDelete)(layout, change, lookUp);
  return keyed === undefined || converted === undefined ? { table, change } : { table: keyed, change: converted };
}

function convertInsertOrDelete({ table, valuePositions }: StoredLayout, change: RowChange): MergedChange | undefined {
  const isInsert = change.kind === rowItems.insert;
  const row = isInsert ? change.after : change.before;
  const key = declaredKeyOf(table, { values: row });
  const values = valuePositions.map((position) => row[position] ?? null);
  return key && { ...change, key, before: isInsert ? [] : values, after: isInsert ? values : [], rowid: change.key[0] };
}

function convertUpdate(layout: StoredLayout, change: RowChange, lookUp?: KeyLookup): MergedChange | undefined {
  const logged = (position: number, column: number): ChangedValue | undefined => {
    const at = change.changedColumns.indexOf(position);
    return at < 0 ? undefined : { column, before: change.before[at] ?? null, after: change.after[at] ?? null };
  };
  const keyValues = layout.keyPositions.map(logged);
  const hasInferredKey = keyValues.includes(undefined);
  const found = hasInferredKey ? lookUp?.(layout.table, change.key[0] ?? null) : undefined;
  const key = keyValues.map((part, i) => (part === undefined ? (found?.[i] ?? null) : part.before));
  if (key.includes(null)) {
    return undefined;
  }
  const newKey = keyValues.map((part, i) => (part === undefined ? (key[i] ?? null) : part.after));
  const hasNewKey = !isSameKey(key, newKey);
  const update = buildUpdate(
    { flags: hasNewKey ? changeFlags.keyChanged : 0, key, newKey: hasNewKey ? newKey : [] },
    layout.valuePositions.flatMap((position, column) => logged(position, column) ?? []),
  );
  const [rowid] = change.newKey;
  const rowidAsKey = newKey.includes(null) ? (rowid ?? change.key[0]) : undefined;
  return {
    ...update,
    rowid: rowid ?? rowidAsKey,
    rowidAsKey,
    keyLookupRowid: hasInferredKey ? change.key[0] : undefined,
  };
}

/** Finds keys by rowids in the middle of a transaction that is not applied yet. */
export class TransactionKeyTracker {
  readonly #lookUpStoredKey: KeyLookup;
  /** The keys that its earlier changes have given to rowids, by the name of the table. */
  readonly #keys = new Map<string, Map<StoredValue | undefined, readonly StoredValue[]>>();

  /** @param stored finds the keys before the transaction */
  constructor(stored: KeyLookup) {
    this.#lookUpStoredKey = stored;
  }

  readonly lookUp: KeyLookup = (table, rowid) =>
    this.#keys.get(table.name)?.get(rowid) ?? this.#lookUpStoredKey(table, rowid);

  /** Call this for each change in order, with the result of `toPrimaryKeyChange`. */
  add({ table, change }: TableChange, logged: RowChange): void {
    if (table.stored !== undefined) {
      const keys = this.#keys.get(table.name) ?? new Map();
      keys.set(change.rowid ?? logged.key[0], isRekeyed(change) ? change.newKey : change.key);
      this.#keys.set(table.name, keys);
    }
  }
}

export function isSameKey(one: readonly StoredValue[], other: readonly StoredValue[]): boolean {
  return one.every((value, i) => isSameStoredValue(value, other[i]));
}

/** Converts an insert back to the table as the log has it. */
export function toRowidInsert(layout: StoredLayout, change: RowChange, rowid: StoredValue): RowChange {
  const after: StoredValue[] = [];
  for (const [i, position] of layout.keyPositions.entries()) {
    after[position] = change.key[i] ?? null;
  }
  for (const [i, position] of layout.valuePositions.entries()) {
    after[position] = change.after[i] ?? null;
  }
  return { ...change, key: [rowid], after };
}

/** Converts an update back to the table as the log has it, and lets it move its row to another rowid. */
export function toRowidUpdate(
  { keyPositions, valuePositions }: StoredLayout,
  change: RowChange,
  rowids: { readonly from: StoredValue; readonly to: StoredValue },
): RowChange {
  const { key, newKey, changedColumns, before, after } = change;
  const keyChanges = (isRekeyed(change) ? keyPositions : []).map((column, i) => {
    return { column, before: key[i] ?? null, after: newKey[i] ?? null };
  });
  const valueChanges = changedColumns.map((column, i) => {
    return { column: valuePositions[column] ?? -1, before: before[i] ?? null, after: after[i] ?? null };
  });
  return buildUpdate({ flags: changeFlags.keyChanged, key: [rowids.from], newKey: [rowids.to] }, [
    ...keyChanges,
    ...valueChanges,
  ]);
}
