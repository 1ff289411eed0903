/**
 * Finds the changes of one transaction that belong together: a row that is deleted and inserted again, or inserted and deleted again. A
 * multi-primary hub needs their net effect when it merges the transaction of a member.
 */
import { changeFlags, rowItems } from '../encoding/operation-format.ts';
import { isSameStoredValue } from '../encoding/row-image.ts';
import { buildUpdate, changedValues, isRekeyed, type RowChange, valueChanges } from '../operations/row-changes.ts';
import { isSameKey, type MergedChange, rowIdentityOf, type TableChange } from '../operations/row-identity.ts';
import type { TableShape } from '../tables/table-shape.ts';

/** A row that a transaction has deleted and inserted again, with the positions of both changes. */
interface Reinsertion {
  readonly table: TableShape;
  readonly deleted: MergedChange;
  readonly inserted: MergedChange;
  readonly deletedAt: number;
  readonly insertedAt: number;
}

/**
 * Joins the deletion and the insert of a row to an update, because a deletion would also affect children that the member has never seen.
 * @param uniqueColumnsOf positions of the value columns that a unique index may depend on
 */
export function coalesceReinserts(
  changes: readonly TableChange[],
  uniqueColumnsOf: (table: TableShape) => ReadonlySet<number>,
): TableChange[] {
  const rekeyed = changes.some(({ change }) => change.kind === rowItems.delete) ? recoverKeyUpdates(changes) : changes;
  const result: (TableChange | undefined)[] = [...rekeyed];
  for (const [table, rows] of Map.groupBy(reinsertionsIn(rekeyed), (row) => row.table)) {
    // The capture logs an UPDATE as deletions and inserts if unique values may move between its rows. In that case, only the columns that
    // differ count as written.
    const areUpdates = rows.length > 1 && rows.some((row) => movesUniqueValue(row, uniqueColumnsOf(table)));
    for (const { deleted, inserted, deletedAt, insertedAt } of rows) {
      result[deletedAt] = undefined;
      result[insertedAt] = {
        table,
        change: areUpdates ? updateOfChangedColumns(deleted, inserted) : updateOfAllColumns(deleted, inserted),
      };
    }
  }
  return result.filter((each) => each !== undefined);
}

/**
 * Finds the updates of several keys that the capture has logged as their net effect: deletions, directly followed by inserts with the same
 * rowids. Keys that were swapped in a cycle cannot come from one UPDATE, because SQLite checks uniqueness row by row.
 */
function recoverKeyUpdates(changes: readonly TableChange[]): readonly TableChange[] {
  const result: TableChange[] = [];
  for (let at = 0; at < changes.length;) {
    const deletions = consecutiveChanges(changes, at, rowItems.delete);
    const inserts = deletions.length > 1 ? consecutiveChanges(changes, at + deletions.length, rowItems.insert) : [];
    const run = changes.slice(at, at + Math.max(1, deletions.length + inserts.length));
    for (const change of changedKeysIn(deletions, inserts) ?? run) {
      result.push(change);
    }
    at += run.length;
  }
  return result;
}

/** The consecutive changes of one kind and one table from a position on, if the record has hidden rowids beside their keys. */
function consecutiveChanges(changes: readonly TableChange[], from: number, kind: number): readonly TableChange[] {
  const { table } = changes[from] ?? {};
  let end = from;
  const belongs = (each?: TableChange) =>
    each?.change.rowid !== undefined && each.table === table && each.change.kind === kind;
  while (belongs(changes[end])) {
    end += 1;
  }
  return changes.slice(from, end);
}

/** The same changes with updates for the rows that have kept their rowid and got another key; undefined if there are none. */
function changedKeysIn(deletions: readonly TableChange[], inserts: readonly TableChange[]): TableChange[] | undefined {
  const table = inserts[0]?.table;
  if (table === undefined || table !== deletions[0]?.table) {
    return undefined;
  }
  const byRowid = new Map(inserts.map(({ change }) => [change.rowid, change]));
  const moves = new Map<string, KeyMove>();
  for (const { change: deleted } of deletions) {
    const inserted = byRowid.get(deleted.rowid);
    if (inserted !== undefined && !isSameKey(deleted.key, inserted.key)) {
      moves.set(rowIdentityOf(table, deleted.key), { deleted, inserted, target: rowIdentityOf(table, inserted.key) });
    }
  }
  const ordered = orderKeyMoves(moves);
  if (ordered === undefined || ordered.length === 0) {
    return undefined;
  }
  const paired = new Set(ordered.flatMap(({ deleted, inserted }) => [deleted, inserted]));
  const updates = ordered.map(({ deleted, inserted }) => ({ table, change: updateBetween(deleted, inserted) }));
  const isUnpaired = ({ change }: TableChange) => !paired.has(change);
  return [...deletions.filter(isUnpaired), ...updates, ...inserts.filter(isUnpaired)];
}

/** The update that turns a deleted row into an inserted one, which may have another key. */
export function updateBetween(deleted: RowChange, inserted: RowChange): RowChange {
  const keys = isSameKey(deleted.key, inserted.key)
    ? { flags: 0, key: deleted.key, newKey: [] }
    : { flags: changeFlags.keyChanged, key: deleted.key, newKey: inserted.key };
  return buildUpdate(keys, valueChanges(deleted.before, inserted.after));
}

interface KeyMove {
  readonly deleted: MergedChange;
  readonly inserted: MergedChange;
  /** The identity that the row gets. */
  readonly target: string;
}

/** Orders moves, given by the identities that they leave, so that each finds its target free. Undefined if they form a cycle. */
function orderKeyMoves(moves: ReadonlyMap<string, KeyMove>): KeyMove[] | undefined {
  const byTarget = new Map(Array.from(moves, ([source, { target }]) => [target, source]));
  const ordered: KeyMove[] = [];
  for (const [first, { target }] of moves) {
    for (let source = moves.has(target) ? undefined : first; source !== undefined; source = byTarget.get(source)) {
      ordered.push(moves.get(source) as KeyMove);
    }
  }
  return ordered.length === moves.size ? ordered : undefined;
}

function reinsertionsIn(changes: readonly TableChange[]): Reinsertion[] {
  const found: Reinsertion[] = [];
  const deletions = new Map<string, { readonly deleted: MergedChange; readonly deletedAt: number }>();
  for (const [at, { table, change }] of changes.entries()) {
    if (change.kind !== rowItems.delete && deletions.size === 0) {
      continue;
    }
    const row = rowIdentityOf(table, change.key);
    const deletion = deletions.get(row);
    deletions.delete(row);
    if (change.kind === rowItems.delete) {
      deletions.set(row, { deleted: change, deletedAt: at });
    } else if (change.kind === rowItems.insert && deletion !== undefined) {
      found.push({ table, ...deletion, inserted: change, insertedAt: at });
    }
  }
  return found;
}

function movesUniqueValue({ deleted, inserted }: Reinsertion, unique: ReadonlySet<number>): boolean {
  const changes = valueChanges(deleted.before, inserted.after);
  return isSameStoredValue(deleted.rowid, inserted.rowid) && changes.some(({ column }) => unique.has(column));
}

function updateOfChangedColumns(deleted: MergedChange, inserted: MergedChange): MergedChange {
  return { ...inserted, ...buildUpdate(inserted, valueChanges(deleted.before, inserted.after)) };
}

function updateOfAllColumns(deleted: MergedChange, inserted: MergedChange): MergedChange {
  const values = inserted.after.map((after, column) => ({ column, before: deleted.before[column] ?? null, after }));
  return { ...inserted, ...buildUpdate(inserted, values), isReinserted: true };
}

/** Whether an update changes nothing, for example because its only column was dropped. */
export function isNoOpUpdate(change: MergedChange): boolean {
  const isPlainUpdate = change.kind === rowItems.update && !isRekeyed(change) && change.isReinserted !== true;
  return isPlainUpdate && change.rowid === undefined && changedValues(change).length === 0;
}

/** For each insert of a row that the same transaction deletes again, the later changes of that row. */
export function findTemporaryRows(changes: readonly TableChange[]): ReadonlyMap<RowChange, readonly RowChange[]> {
  const found = new Map<RowChange, readonly RowChange[]>();
  const open = new Map<string, { readonly insert: RowChange; readonly later: RowChange[] }>();
  for (const { table, change } of changes) {
    const row = rowIdentityOf(table, change.key);
    const inserted = open.get(row);
    inserted?.later.push(change);
    if (change.kind === rowItems.insert) {
      open.set(row, { insert: change, later: [] });
    } else if (change.kind === rowItems.delete && inserted !== undefined) {
      found.set(inserted.insert, inserted.later);
      open.delete(row);
    } else if (isRekeyed(change)) {
      open.delete(row);
    }
  }
  return found;
}
