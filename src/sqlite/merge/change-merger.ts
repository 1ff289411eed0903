/**
 * The merge on the hub of multi-primary replication. Its members accept writes also while they are disconnected, and send their
 * transactions later. The hub decides each conflict once, in the order of its log, and the members then copy its result
 * (hub-change-applier.ts).
 *
 * The obvious approach is to replay each row change if the row still has the old values that the member logged. That fails in three ways.
 * Equal values do not prove that nobody has written in between, because a value can change and change back. The log names most rows by
 * their rowid, which differs between members. And a change can violate a constraint here that held on the member.
 *
 * Instead, a member reports the last transaction of the hub that it had seen, and the hub's own log shows who has written each value since
 * (last-changes.ts). Rows are matched by their declared primary key (row-identity.ts). Then, for each change:
 * 1. If there is no unseen write of the same values and the old values match, the change is applied as it is.
 * 2. Otherwise the rules of the table decide (row-resolver.ts). By default, the later write of each column wins, and a deletion wins over
 *    an update.
 * 3. A change that violates a constraint is parked, and retried after the other changes of its transaction. If it still fails, it is lost.
 *
 * Only old values are compared if the member does not report what it had seen, or the log no longer reaches back that far.
 *
 * Writes that lose become conflicts, including rows that a foreign-key action changes only on the hub, so that nothing is dropped silently
 * (I6). record-merger.ts stores the conflicts and the member's new position in the same transaction as the rows, so that no transaction is
 * merged twice.
 *
 * Two rows are joined when the member and another writer have inserted the same key, and the hub makes one row of them.
 */
import type { QuorateError } from '../../errors/interface.ts';
import type { ReadableRow } from '../../formats/interface.ts';
import { type CapturedRows, changesCapturedSince, type MergeConnection } from '../apply/captured-rows.ts';
import { wholeRowChange } from '../apply/table-writer.ts';
import { changeFlags, rowItems } from '../encoding/operation-format.ts';
import { isSameStoredValue, readableValues } from '../encoding/row-image.ts';
import { buildUpdate, isRekeyed, type RowChange } from '../operations/row-changes.ts';
import {
  declaredKeyOf,
  isSameKey,
  type MergedChange,
  type MergeTableShape,
  primaryKeyShape,
  type TableChange,
  toPrimaryKeyChange,
} from '../operations/row-identity.ts';
import { readRow, type StoredRow } from '../tables/stored-rows.ts';
import type { TableShape } from '../tables/table-shape.ts';
import { CascadeTracker, isPartOf } from './cascades.ts';
import {
  type Conflict,
  readableRowValues,
  renumberedRowConflict,
  withPrimaryKeyValues,
  writtenValuesOf,
} from './conflict-log.ts';
import type { UnseenChanges } from './last-changes.ts';
import { findTemporaryRows } from './net-changes.ts';
import { ParkedChanges, type ParkedMergeChange, splitAtReusedKeys, swapUniqueValues } from './parked-changes.ts';
import type { RowResolver } from './row-resolver.ts';
import type { SubscriberLimits } from './subscriber-limits.ts';

/** The dependencies that the mergers of all transactions share. */
export interface MergeDependencies {
  readonly connection: MergeConnection;
  readonly rows: CapturedRows;
  readonly resolver: RowResolver;
}

interface MemberChanges {
  readonly changes: readonly TableChange[];
  /** The changes as the record has them, before deletions and inserts are joined to updates. See `SchemaTranslator.loggedChangesOf`. */
  readonly logged: () => readonly TableChange[];
  /** Only for subscribers of a publication. */
  readonly limits: SubscriberLimits | undefined;
}

/** Applies the row changes of one transaction of a member to the hub, and collects its conflicts. */
export class ChangeMerger {
  /** The writes that have lost, whether the member or another writer has made them. */
  readonly conflicts: Conflict[] = [];
  readonly #connection: MergeConnection;
  readonly #rows: CapturedRows;
  readonly #resolver: RowResolver;
  readonly #changes: readonly TableChange[];
  readonly #subscriberLimits: SubscriberLimits | undefined;
  readonly #cascades: CascadeTracker;
  readonly #parked = new ParkedChanges();
  /** The rows that the transaction inserts and deletes again, computed on first use. See `findTemporaryRows`. */
  #temporaryRows: ReadonlyMap<RowChange, readonly RowChange[]> | undefined;
  /** Changes of temporary rows whose keys the hub has given to other rows. */
  readonly #skippedChanges = new Set<RowChange>();

  constructor({ connection, rows, resolver }: MergeDependencies, { changes, logged, limits }: MemberChanges) {
    this.#connection = connection;
    this.#rows = rows;
    this.#resolver = resolver;
    this.#changes = changes;
    this.#subscriberLimits = limits;
    this.#cascades = new CascadeTracker(
      () => [...logged(), ...changes],
      ({ table, change }) => resolver.unseenIn(table, change) !== undefined,
    );
  }

  merge(): void {
    for (const { table, change } of this.#changes) {
      this.#applyOrPark(table, change);
    }
    this.#parked.retry((table, change) => this.#apply(table, change));
    this.#applyParkedSwaps();
    this.#refuseParked();
  }

  /** Applies nothing, and makes a conflict of each row. */
  refuseAll(cause: QuorateError): void {
    for (const change of this.#changes) {
      this.#parked.add({ ...change, cause });
    }
    this.#refuseParked();
  }

  /** Applies a change. Parks it instead if it violates a constraint, or if an earlier change of the same row is parked. */
  #applyOrPark(table: TableShape, change: RowChange): void {
    const isBehindParked = this.#parked.hasRow(table, change);
    const cause = isBehindParked ? undefined : this.#apply(table, change);
    if (isBehindParked || cause !== undefined) {
      this.#parked.add({ table, change, cause });
    }
  }

  /** Applies a change and resolves its conflicts. Returns the violated constraint, if any; then nothing has changed. */
  #apply(table: TableShape, change: MergedChange): QuorateError | undefined {
    if (this.#skippedChanges.has(change) || this.#cascades.consumeAppliedUpdate({ table, change })) {
      return undefined;
    }
    // The table may have been rebuilt since the member wrote this, so the rowid may belong to another row now.
    if (change.rowidMayHaveChanged) {
      return this.#applyWithoutMerging(table, change);
    }
    // A deletion also removes the values of columns that the member does not know.
    const affected = change.kind === rowItems.delete ? this.#withAllColumns(table) : table;
    const unseen = change.kind === rowItems.insert ? undefined : this.#resolver.unseenIn(affected, change);
    const outcome = unseen === undefined && this.#write(table, change);
    if (outcome === true) {
      return undefined;
    }
    const collationMatch = change.kind === rowItems.insert ? undefined : this.#retargetToCollationMatch(table, change);
    if (collationMatch !== undefined) {
      return this.#apply(table, collationMatch);
    }
    switch (change.kind) {
      case rowItems.insert:
        return this.#mergeInsert(table, change, outcome);
      case rowItems.delete:
        return this.#mergeDelete(table, change, unseen);
      default:
        return this.#mergeUpdate(table, change, unseen);
    }
  }

  /** The table with all its current columns. For a subscriber it stays as it is, so that conflicts do not reveal unpublished columns. */
  #withAllColumns(table: MergeTableShape): TableShape {
    const current =
      this.#subscriberLimits === undefined ? this.#connection.catalogue.current.tables.get(table.name) : undefined;
    return (current && table.stored ? primaryKeyShape(current) : current) ?? table;
  }

  /** Redirects a change to the hub's row whose key is equal under its collation, such as NOCASE, if no row has exactly its key. */
  #retargetToCollationMatch(table: TableShape, change: MergedChange): MergedChange | undefined {
    const isMissing = table.keyedByPrimaryKey && this.#hubRow(table, change) === undefined;
    const found = isMissing ? this.#findByCollation(table, change) : undefined;
    return found && { ...change, key: found.key, isCollationMatch: true };
  }

  /** Applies a change whose rowid may belong to another row only if it fits without merging. */
  #applyWithoutMerging(table: TableShape, change: MergedChange): QuorateError | undefined {
    const isOccupied = change.kind === rowItems.insert && this.#rows.read(table, change.key) !== undefined;
    const outcome = !isOccupied && this.#write(table, change);
    if (outcome === false) {
      this.conflicts.push(renumberedRowConflict(table.name, { table, change }));
    }
    return typeof outcome === 'object' ? outcome : undefined;
  }

  /** Returns true if the change was written, false if no row has its key and old values, or the error of a violated constraint. */
  #write(table: TableShape, change: MergedChange): boolean | QuorateError {
    const { buffer } = this.#connection.capture;
    const mayCascade = change.kind !== rowItems.insert && this.#rows.hasDependents(table);
    if (mayCascade) {
      buffer.closeRowsOperation();
    }
    const fromOffset = buffer.length;
    const outcome = this.#rows.tryApply(table, change);
    if (outcome === true && change.kind === rowItems.insert) {
      this.#resolver.trackInsert(table, change);
    }
    if (outcome === true && change.kind === rowItems.update) {
      this.#resolver.trackUpdate(table, change);
    }
    if (outcome === true && mayCascade) {
      this.#logCascadeConflicts({ table, change }, fromOffset);
    }
    return outcome;
  }

  /** Writes the outcome of a conflict. The losing writes are logged only if no constraint refuses it, because the change may be retried. */
  #writeResolved(table: TableShape, change: MergedChange, lost: readonly Conflict[]): QuorateError | undefined {
    const outcome = this.#write(table, change);
    if (typeof outcome === 'object') {
      return outcome;
    }
    this.conflicts.push(...lost);
    return undefined;
  }

  /**
   * The hub's row that a change targets. A row that has a primary key is never matched by its hidden rowid, which differs between members.
   */
  #hubRow(table: TableShape, { key }: RowChange): StoredRow | undefined {
    const row = this.#rows.read(table, key);
    return row && declaredKeyOf(table, row) === undefined ? row : undefined;
  }

  #mergeUpdate(table: TableShape, change: MergedChange, unseen: UnseenChanges | undefined): QuorateError | undefined {
    const current = this.#hubRow(table, change);
    const { key, rowid, isReinserted: isRewritten } = change;
    // `isRewritten`: the member has deleted the row and inserted it again. `isReplaced`: others have, so the key names another row now.
    if (isRewritten && current === undefined) {
      return this.#apply(table, { ...wholeRowChange(rowItems.insert, { key, values: change.after }), rowid });
    }
    if (isRewritten && unseen?.isReplaced) {
      this.#resolver.trackJoin({ table, key });
    } else if (keyLeadsToOtherRow(change, unseen) || (unseen?.isReplaced && !this.#resolver.updateWins(table))) {
      return this.#mergeUpdateOfDeletedRow(table, change, { isRestored: false });
    }
    if (current === undefined) {
      const hasAllColumns = change.changedColumns.length === table.valueColumns.length;
      return this.#mergeUpdateOfDeletedRow(table, change, {
        isRestored: hasAllColumns && this.#resolver.updateWins(table),
      });
    }
    const values = change.changedColumns.map((column, i) => {
      const before = change.before[i] ?? null;
      const after = change.after[i] ?? null;
      const isUnseen = unseen?.hasColumn(column) === true;
      return { column, found: current.values[column] ?? null, before, after, isUnseen, isRewritten };
    });
    const { written, conflicts, trackApplied } = this.#resolver.resolve({ table, key }, values);
    // Changing the key removes the row that another writer has created under the old key, so that write is lost.
    const removed = isRekeyed(change) && unseen?.isKeyCreated ? this.#keyRemovalConflicts(table, change) : [];
    return (
      this.#writeResolved(table, { ...change, ...buildUpdate(change, written) }, [...removed, ...conflicts]) ??
      trackApplied()
    );
  }

  /** The conflict of the hub's row whose key the member changes. It has all columns, including those that the member does not know. */
  #keyRemovalConflicts(memberTable: TableShape, change: RowChange): Conflict[] {
    const table = this.#withAllColumns(memberTable);
    const row = this.#hubRow(table, change);
    return row === undefined ? [] : [this.#deletionConflict(table, row)];
  }

  /** Handles an update of a row that the hub has deleted: either the update is lost, or it inserts the row again (`isRestored`). */
  #mergeUpdateOfDeletedRow(
    table: MergeTableShape,
    change: MergedChange,
    { isRestored }: { isRestored: boolean },
  ): QuorateError | undefined {
    const writers = this.#resolver.writersOf({ table, key: change.key }, { isMemberKept: isRestored });
    // A key that was looked up by rowid belongs to another row now, so the conflict names the rowid instead.
    const key =
      table.stored !== undefined && change.keyLookupRowid !== undefined
        ? readableValues(table.stored.table.keyColumns, [change.keyLookupRowid])
        : readableValues(table.keyColumns, change.key);
    const conflict = { table: table.name, key, writers };
    if (!isRestored) {
      this.conflicts.push({ ...conflict, rule: 'deleted', kept: null, lost: writtenValuesOf(table, change) });
      this.#resolver.trackRefusal({ table, change });
      return undefined;
    }
    const row = { key: isRekeyed(change) ? change.newKey : change.key, values: change.after };
    const kept = readableRowValues(table, row);
    // A row whose key becomes NULL is identified by the member's rowid.
    return this.#writeResolved(table, { ...wholeRowChange(rowItems.insert, row), rowid: change.rowidAsKey }, [
      { ...conflict, rule: 'update-wins', kept, lost: null },
    ]);
  }

  #mergeDelete(
    memberTable: TableShape,
    change: MergedChange,
    unseen: UnseenChanges | undefined,
  ): QuorateError | undefined {
    const table = this.#withAllColumns(memberTable);
    const current = this.#hubRow(table, change);
    if (unseen?.isReplaced || keyLeadsToOtherRow(change, unseen)) {
      // The hub cannot tell which of the two rows the member showed, so it keeps the new one and logs the deletion.
      if (unseen?.isRowReceived && current !== undefined) {
        this.conflicts.push(this.#lostDeletionConflict(table, current, 'deleted'));
      }
      return undefined;
    }
    if (current === undefined) {
      return this.#mergeDeleteOfMissingRow(memberTable, change);
    }
    const row = { table, key: current.key };
    const isChanged = this.#hubRow(memberTable, change)?.values.some(
      (value, i) => !isSameStoredValue(value, change.before[i]),
    );
    const isChangedByOthers = isChanged || unseen !== undefined;
    // The member has deleted its own new row, and has never seen the one that it was merged with.
    const isHubRowNewer = unseen?.isJoined && !unseen.hasOwnValues && this.#resolver.isOlderThanRow(row);
    if (isHubRowNewer || (isChangedByOthers && this.#resolver.updateWins(table))) {
      this.conflicts.push(this.#lostDeletionConflict(table, current, isHubRowNewer ? 'later' : 'update-wins'));
      return undefined;
    }
    return this.#writeResolved(
      table,
      wholeRowChange(rowItems.delete, current),
      isChangedByOthers ? [this.#deletionConflict(table, current)] : [],
    );
  }

  /**
   * Handles a deletion that finds no row. A table rebuild may have given the row another key, which the log does not show. Then the row
   * would survive unnoticed, so this is a conflict unless a foreign-key action or the log explains why the row is missing.
   */
  #mergeDeleteOfMissingRow(table: TableShape, change: MergedChange): undefined {
    const mayHaveSurvived = change.keyMayHaveChanged && !this.#cascades.hasRemovedRowOf({ table, change });
    if (mayHaveSurvived && !this.#resolver.explainsMissingRow({ table, key: change.key })) {
      const conflict = renumberedRowConflict(table.name, { table, change });
      // Subscribers do not see the rule `schema`. It would tell them which keys belong to no hidden row.
      this.conflicts.push(this.#subscriberLimits === undefined ? conflict : { ...conflict, rule: 'schema' });
    }
    return undefined;
  }

  /** The conflict of a row that the member has deleted, and the hub keeps. */
  #lostDeletionConflict(table: TableShape, row: StoredRow, rule: Conflict['rule']): Conflict {
    return {
      table: table.name,
      key: readableValues(table.keyColumns, row.key),
      rule,
      kept: readableRowValues(table, row),
      lost: null,
      writers: this.#resolver.writersOf({ table, key: row.key }, { isMemberKept: false }),
    };
  }

  /** The conflict of a row that others have written, and the member removes. */
  #deletionConflict(table: TableShape, { key, values }: StoredRow): Conflict {
    return {
      table: table.name,
      key: readableValues(table.keyColumns, key),
      rule: 'deleted',
      kept: null,
      lost: readableRowValues(table, { key, values }),
      writers: this.#resolver.writersOf({ table, key }, { isMemberKept: true }),
    };
  }

  /** Handles an insert that could not be applied as it is. */
  #mergeInsert(table: TableShape, change: MergedChange, outcome: false | QuorateError): QuorateError | undefined {
    const current = this.#hubRow(table, change) ?? this.#findByCollation(table, change);
    if (current === undefined) {
      return outcome === false ? undefined : outcome;
    }
    return this.#skipIfTemporaryRow(change) ? undefined : this.#join(table, change, current);
  }

  /** Merges an insert with the hub's row that has the same key. Without other rules, the later row wins as a whole. */
  #join(table: TableShape, change: MergedChange, current: StoredRow): QuorateError | undefined {
    const row = { table, key: current.key };
    const isLatest = this.#resolver.isLatest(row);
    this.#resolver.trackJoin(row);
    const values = change.after.map((after, column) => {
      return { column, found: current.values[column] ?? null, before: undefined, after, isUnseen: true };
    });
    const { written, conflicts, trackApplied } = this.#resolver.resolve(row, values);
    const hasIdenticalKey = isSameKey(change.key, current.key);
    const newKey = isLatest && !hasIdenticalKey ? change.key : [];
    const update = buildUpdate(
      { flags: newKey.length > 0 ? changeFlags.keyChanged : 0, key: current.key, newKey },
      written,
    );
    const keptKey = isLatest ? change.key : current.key;
    const key = readableValues(table.keyColumns, keptKey);
    const withKeyIfWholeRow = (rowValues: ReadableRow | null, { rule }: Conflict) =>
      rowValues && rule === 'later' ? withPrimaryKeyValues(table, keptKey, rowValues) : rowValues;
    const lost = conflicts.map(
      (one): Conflict => ({
        ...one,
        key,
        kept: withKeyIfWholeRow(one.kept, one),
        lost: withKeyIfWholeRow(one.lost, one),
      }),
    );
    if (!hasIdenticalKey) {
      const spelling = readableValues(table.keyColumns, isLatest ? current.key : change.key);
      const writers = this.#resolver.writersOf(row, { isMemberKept: isLatest });
      lost.push({ table: table.name, key, rule: 'later', kept: key, lost: spelling, writers });
    }
    // The row gets the member's rowid if its insert is the latest, because members of earlier versions name only that rowid in later
    // updates.
    const violation =
      this.#writeResolved(table, { ...update, rowid: isLatest ? change.rowid : undefined }, lost) ?? trackApplied();
    if (violation === undefined && isRekeyed(update)) {
      this.#resolver.trackJoinUnderNewKey(table, update);
    }
    return violation;
  }

  /** The row whose key is the same for the collations of its columns, such as NOCASE. */
  #findByCollation(table: TableShape, { key }: RowChange): StoredRow | undefined {
    const found = table.keyedByPrimaryKey ? readRow(this.#connection.db, table, key) : undefined;
    return found && this.#subscriberLimits?.refusalOf(table, found.key) === undefined ? found : undefined;
  }

  /**
   * If the transaction deletes this inserted row again, skips all its changes, which would otherwise update and delete the hub's row with
   * the same key. Returns whether it has.
   */
  #skipIfTemporaryRow(insert: RowChange): boolean {
    this.#temporaryRows ??= findTemporaryRows(this.#changes);
    const later = this.#temporaryRows.get(insert);
    for (const change of later ?? []) {
      this.#skippedChanges.add(change);
    }
    return later !== undefined;
  }

  /** Applies the parked updates together, in case they only block each other by swapping unique values. */
  #applyParkedSwaps(): void {
    const isUpdate = ({ change }: ParkedMergeChange) => change.kind === rowItems.update && !isRekeyed(change);
    const updates = [...this.#parked.rows].flat().filter(isUpdate);
    if (updates.length > 1 && swapUniqueValues(this.#connection, this.#rows, updates)) {
      for (const { table, change } of updates) {
        this.#resolver.trackUpdate(table, change);
      }
      this.#parked.remove(new Set(updates));
      this.#parked.retry((table, change) => this.#apply(table, change));
    }
  }

  #refuseParked(): void {
    for (const changes of this.#parked.rows) {
      for (const ofOneRow of splitAtReusedKeys(changes)) {
        this.#logRefusedChanges(ofOneRow);
      }
      for (const { table, change } of changes) {
        if (change.kind !== rowItems.insert || this.#hubRow(table, change) === undefined) {
          this.#resolver.trackRefusal({ table, change });
        }
      }
    }
  }

  /** Logs the changes of one row that a constraint has refused. */
  #logRefusedChanges(changes: readonly ParkedMergeChange[]): void {
    const [first] = changes;
    const last = changes.at(-1);
    if (first === undefined || last === undefined) {
      return;
    }
    const { table, change } = first;
    if (change.rowidMayHaveChanged && change.kind !== rowItems.insert) {
      this.conflicts.push(...changes.map((each) => renumberedRowConflict(table.name, each)));
      return;
    }
    const current = this.#hubRow(table, change);
    const isDeletion = last.change.kind === rowItems.delete;
    if (isDeletion && current === undefined) {
      return;
    }
    // For columns with the rule `sum`, the conflict stores the amount that was added instead of the absolute value.
    const differences =
      current &&
      this.#resolver.sumDeltas(
        table,
        changes.filter((each) => each.table === table),
      );
    const lost: ReadableRow = Object.assign(
      {},
      ...changes.map((each) => writtenValuesOf(each.table, each.change)),
      differences,
    );
    this.conflicts.push({
      table: table.name,
      key: readableValues(table.keyColumns, change.key),
      rule: first.cause?.message ?? 'constraint',
      kept: current === undefined ? null : readableRowValues(table, current),
      lost: isDeletion ? null : lost,
    });
  }

  /**
   * Logs a conflict for each row that a foreign-key action has changed after the change `parent`, unless the member's transaction has
   * changed that row in the same way.
   */
  #logCascadeConflicts(parent: TableChange, fromOffset: number): void {
    const effects = changesCapturedSince(this.#connection, fromOffset)
      .map(({ table, change }) => toPrimaryKeyChange(table, change))
      .filter((captured) => !isPartOf(parent, captured));
    for (const cascaded of this.#cascades.recoverUpdates(effects)) {
      const conflict = this.#cascades.conflictOf(cascaded);
      if (conflict !== undefined) {
        const writers = this.#resolver.writersOf(
          { table: cascaded.table, key: cascaded.change.key },
          { isMemberKept: true },
        );
        this.conflicts.push({ ...conflict, writers });
      }
    }
  }
}

/** Whether a key that was looked up on the hub leads to a different row that others have created since, for example with a reused rowid. */
function keyLeadsToOtherRow(
  { keyLookupRowid, isCollationMatch }: MergedChange,
  unseen: UnseenChanges | undefined,
): boolean {
  const isCreated = (keyLookupRowid !== undefined && unseen?.isKeyCreated) || (isCollationMatch && unseen?.isInserted);
  return isCreated === true && unseen?.isJoined !== true;
}
