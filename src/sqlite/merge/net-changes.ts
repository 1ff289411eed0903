/** Finds the changes of one transaction that belong together: a row that is deleted and inserted again, or inserted and deleted again. */
import { rowItems } from '../operations/operation-format.ts';
import { changedValues, isRekeyed, type RowChange, updateOf, valueChanges } from '../operations/row-changes.ts';
import { isSame } from '../operations/row-image.ts';
import type { TableShape } from '../schema/table-shape.ts';
import { identityOf, type MergedChange, type TableChange } from './row-identity.ts';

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
 * Leaves out updates that change nothing.
 * @param uniqueColumnsOf positions of the value columns that a unique index may depend on
 */
export function withJoinedUpdates(
  changes: readonly TableChange[],
  uniqueColumnsOf: (table: TableShape) => ReadonlySet<number>,
): TableChange[] {
  const result: (TableChange | undefined)[] = [...changes];
  for (const [table, rows] of Map.groupBy(reinsertionsIn(changes), (row) => row.table)) {
    // The capture logs an UPDATE in this way if unique values may move between its rows. Then only the differences were written.
    const areUpdates = rows.length > 1 && rows.some((row) => movesUniqueValue(row, uniqueColumnsOf(table)));
    for (const { deleted, inserted, deletedAt, insertedAt } of rows) {
      result[deletedAt] = undefined;
      result[insertedAt] = { table, change: areUpdates ? difference(deleted, inserted) : rewrite(deleted, inserted) };
    }
  }
  return result.filter((each) => each !== undefined && !isEmpty(each.change)) as TableChange[];
}

function reinsertionsIn(changes: readonly TableChange[]): Reinsertion[] {
  const found: Reinsertion[] = [];
  const deletions = new Map<string, { readonly deleted: MergedChange; readonly deletedAt: number }>();
  for (const [at, { table, change }] of changes.entries()) {
    if (change.kind !== rowItems.delete && deletions.size === 0) {
      continue;
    }
    const row = identityOf(table, change.key);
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
  return isSame(deleted.rowid, inserted.rowid) && changes.some(({ column }) => unique.has(column));
}

function difference(deleted: MergedChange, inserted: MergedChange): MergedChange {
  return { ...inserted, ...updateOf(inserted, valueChanges(deleted.before, inserted.after)) };
}

function rewrite(deleted: MergedChange, inserted: MergedChange): MergedChange {
  const values = inserted.after.map((after, column) => ({ column, before: deleted.before[column] ?? null, after }));
  return { ...inserted, ...updateOf(inserted, values), isReinserted: true };
}

function isEmpty(change: MergedChange): boolean {
  const isPlainUpdate = change.kind === rowItems.update && !isRekeyed(change) && change.isReinserted !== true;
  return isPlainUpdate && change.rowid === undefined && changedValues(change).length === 0;
}

/** For each insert of a row that the same transaction deletes again, the later changes of that row. */
export function temporaryRows(changes: readonly TableChange[]): ReadonlyMap<RowChange, readonly RowChange[]> {
  const found = new Map<RowChange, readonly RowChange[]>();
  const open = new Map<string, { readonly insert: RowChange; readonly later: RowChange[] }>();
  for (const { table, change } of changes) {
    const row = identityOf(table, change.key);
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
