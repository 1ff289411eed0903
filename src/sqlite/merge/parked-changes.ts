/**
 * A row change that violates a constraint on the hub is parked, which means set aside and retried after the rest of its transaction,
 * because that may remove the cause.
 */
import type { QuorateError } from '../../errors/interface.ts';
import { type CapturedRows, changesCapturedSince, type MergeConnection } from '../apply/captured-rows.ts';
import { wholeRowChange } from '../apply/table-writer.ts';
import { rowItems } from '../encoding/operation-format.ts';
import { isSameStoredValue } from '../encoding/row-image.ts';
import { isRekeyed, type RowChange, rowId } from '../operations/row-changes.ts';
import { newIdentityOf, rowIdentityOf, type TableChange } from '../operations/row-identity.ts';
import type { StoredRow } from '../tables/stored-rows.ts';
import type { TableShape } from '../tables/table-shape.ts';

/** A change that violates a constraint now, but may succeed after other changes of its transaction. */
export interface ParkedMergeChange extends TableChange {
  /** Undefined if it only waits for an earlier change of its row. */
  readonly cause: QuorateError | undefined;
}

/** Changes that wait for others of their transaction. Those of the same row stay in order. */
export class ParkedChanges {
  readonly #rows = new Map<string, ParkedMergeChange[]>();
  /** For the new key of a waiting change, the row under which it waits. */
  readonly #rowByNewKey = new Map<string, string>();

  get isEmpty(): boolean {
    return this.#rows.size === 0;
  }

  /** The changes of each row. */
  get rows(): Iterable<readonly ParkedMergeChange[]> {
    return this.#rows.values();
  }

  /** Whether an earlier change of the same row waits. */
  hasRow(table: TableShape, { key }: RowChange): boolean {
    return !this.isEmpty && this.#rows.has(this.#rowOf(rowIdentityOf(table, key)));
  }

  #rowOf(id: string): string {
    return this.#rowByNewKey.get(id) ?? id;
  }

  add(parked: ParkedMergeChange): void {
    const row = this.#rowOf(rowIdentityOf(parked.table, parked.change.key));
    const newId = newIdentityOf(parked.table, parked.change);
    if (newId !== undefined) {
      this.#rowByNewKey.set(newId, row);
    }
    const waiting = this.#rows.get(row);
    if (waiting === undefined) {
      this.#rows.set(row, [parked]);
    } else {
      waiting.push(parked);
    }
  }

  remove(changes: ReadonlySet<ParkedMergeChange>): void {
    for (const [row, waiting] of this.#rows) {
      this.#setWaiting(
        row,
        waiting.filter((parked) => !changes.has(parked)),
      );
    }
  }

  /**
   * Tries all changes again, until none succeeds. Each pass has the opposite direction, so that a long chain of rows that need each
   * other takes two passes.
   * @param apply returns the violated constraint, if any
   */
  retry(apply: (table: TableShape, change: RowChange) => QuorateError | undefined): void {
    let isForward = true;
    for (let hasProgress = !this.isEmpty; hasProgress; isForward = !isForward) {
      hasProgress = false;
      for (const [row, changes] of isForward ? [...this.#rows] : [...this.#rows].reverse()) {
        const firstFailedAt = changes.findIndex(({ table, change }) => apply(table, change) !== undefined);
        if (firstFailedAt !== 0) {
          hasProgress = true;
          this.#setWaiting(row, firstFailedAt < 0 ? [] : changes.slice(firstFailedAt));
        }
      }
    }
  }

  #setWaiting(row: string, changes: ParkedMergeChange[]): void {
    if (changes.length === 0) {
      this.#rows.delete(row);
    } else {
      this.#rows.set(row, changes);
    }
  }
}

/**
 * Splits the changes that wait together into those of single rows. An insert under a key that a waiting update would have freed is of
 * another row, and fails for the same cause.
 */
export function splitAtReusedKeys(changes: readonly ParkedMergeChange[]): ParkedMergeChange[][] {
  const cause = changes[0]?.cause;
  const rows: ParkedMergeChange[][] = [];
  const rowsByKey = new Map<string, ParkedMergeChange[]>();
  for (const { table, change } of changes) {
    const id = rowIdentityOf(table, change.key);
    const row = rowsByKey.get(id) ?? [];
    if (row.length === 0) {
      rows.push(row);
    }
    row.push({ table, change, cause });
    rowsByKey.delete(id);
    rowsByKey.set(newIdentityOf(table, change) ?? id, row);
  }
  return rows;
}

/**
 * Applies updates that swap unique values between rows, for example after an application has deleted and inserted the rows in another
 * order. No single update can succeed, so all rows are deleted and inserted again, and the effects of foreign-key actions on their children
 * are undone. Returns false, and changes nothing, if a constraint or another write prevents this.
 */
export function swapUniqueValues(
  connection: MergeConnection,
  rows: CapturedRows,
  updates: readonly TableChange[],
): boolean {
  const { savepoints, capture, catalogue } = connection;
  const replaced = updates.map(({ table: memberTable, change }) => {
    // The record may have been written when the table had fewer columns.
    const table = catalogue.current.tables.get(memberTable.name) ?? memberTable;
    const changed = change.changedColumns.map((column) => positionIn(table, memberTable, column));
    // This is the key by which the log identifies the row: its hidden rowid, if the change names it by a primary key beside that.
    const key = rows.storedKey(memberTable, change.key);
    return { table, ...rowBeforeAndAfter(key && rows.read(table, key), { ...change, changedColumns: changed }) };
  });
  capture.flush();
  capture.buffer.closeRowsOperation();
  const savepoint = savepoints.push();
  const tryApply = ({ table, change }: TableChange) => rows.tryApply(table, change) === true;
  const cascaded: TableChange[] = [];
  const tryDelete = ({ table, before }: (typeof replaced)[number]) => {
    capture.buffer.closeRowsOperation();
    const fromOffset = capture.buffer.length;
    if (before === undefined || !tryApply({ table, change: wholeRowChange(rowItems.delete, before) })) {
      return false;
    }
    const row = rowId(table.name, before.key);
    for (const each of changesCapturedSince(connection, fromOffset)) {
      if (rowId(each.table.name, each.change.key) !== row) {
        cascaded.push(each);
      }
    }
    return true;
  };
  const isDone =
    replaced.every(tryDelete) &&
    replaced.every(
      ({ table, after }) => after && tryApply({ table, change: wholeRowChange(rowItems.insert, after) }),
    ) &&
    cascaded.toReversed().every(({ table, change }) => tryApply({ table, change: inverseOf(change) }));
  if (!isDone) {
    savepoints.rollbackTo(savepoint);
  }
  savepoints.release(savepoint);
  return isDone;
}

/** The change that undoes an effect of a foreign-key action. A net effect can have a deletion and an insert in place of an update. */
function inverseOf(change: RowChange): RowChange {
  const { kind, key, newKey, before, after } = change;
  if (kind === rowItems.delete) {
    return wholeRowChange(rowItems.insert, { key, values: before });
  }
  if (kind === rowItems.insert) {
    return wholeRowChange(rowItems.delete, { key, values: after });
  }
  const keys = isRekeyed(change) ? { key: newKey, newKey: key } : { key, newKey };
  return { ...change, ...keys, before: after, after: before };
}

/** The position of a column of one table in another version of it. */
function positionIn({ valueColumns }: TableShape, memberTable: TableShape, column: number): number {
  return valueColumns.findIndex(({ name }) => name === memberTable.valueColumns[column]?.name);
}

/** The row before and after an update; empty if the row does not have the old values. */
function rowBeforeAndAfter(
  row: StoredRow | undefined,
  { changedColumns, before, after }: Pick<RowChange, 'changedColumns' | 'before' | 'after'>,
) {
  if (row === undefined || changedColumns.some((column, i) => !isSameStoredValue(row.values[column], before[i]))) {
    return {};
  }
  const values = [...row.values];
  for (const [i, column] of changedColumns.entries()) {
    values[column] = after[i] ?? null;
  }
  return { before: row, after: { key: row.key, values } };
}
