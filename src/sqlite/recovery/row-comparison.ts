import type { DifferentRow } from '../../admin/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import { foldCase, quoteIdentifier } from '../../sql-text/interface.ts';
import { isSameStoredValue } from '../apply/row-repair.ts';
import { withErrorsOf } from '../driver/sqlite-errors.ts';
import type { StoredValue } from '../encoding/byte-reader.ts';
import { chunkOf } from '../encoding/chunks.ts';
import { readableValue } from '../encoding/row-image.ts';
import {
  changesRows,
  RowChangeReader,
  rowChanges,
  type SourceRecord,
  schemaStatements,
  type TableReference,
} from '../operations/row-changes.ts';
import { checkRowCondition } from '../sql/row-condition.ts';
import { parseDrop } from '../tables/schema-statements.ts';
import { addChildRows } from './children.ts';
import { type ChosenRow, ChosenRows, type Difference, type RowGroup } from './chosen-rows.ts';
import { ComparedTables } from './compared-tables.ts';
import { LaterChanges } from './later-changes.ts';
import { addMovedReferences, type ComparedValues } from './moved-references.ts';
import { type PresentNames, TableNameTracker } from './present-names.ts';
import { copyRowAlias, liveRowAlias, type PairedColumn, type TablePair } from './table-pair.ts';

/** Differences from a restored copy: `missing` rows are only in the copy, `new` ones only in the live database. */
export const rowKinds = ['changed', 'missing', 'new'] as const;

export type RowKind = (typeof rowKinds)[number];

/** The rows to compare. */
export interface RowChoice {
  /** Empty for all. */
  readonly tables: readonly string[];
  /** SQL condition that a row meets in the live database or in the copy. */
  readonly where?: string | undefined;
  /** Whether to refuse conditions that read more than the row, which could use unlimited time and memory. Default false. */
  readonly requiresRowOnlyCondition?: boolean | undefined;
  /** Compare only these columns of rows that both sides have. Empty for all. */
  readonly columns: readonly string[];
  /** The kinds of differences to choose. */
  readonly kinds: readonly RowKind[];
}

export interface TableDifferences extends Readonly<Record<RowKind, number>> {
  readonly table: string;
  /** Only the copy has this table. */
  readonly isDropped: boolean;
  /** Columns that only the copy has. */
  readonly lostColumns: string[];
  /** Rows that stay as they are, because they have the key of a missing row, or belong to another parent than in the copy. */
  readonly kept: number;
  /** Rows that stay as they are, because a later transaction has changed them. */
  readonly conflicts: number;
}

/**
 * Compares a restored copy of a database with the live one, and chooses rows to copy back, for example after a mistaken DELETE. The caller
 * first passes it the log records since the copy was made, so that it can tell a changed row from a new one with the same key, and can
 * leave rows alone that were changed later. Maps are keyed by folded (lower-case) table names.
 */
export class RowComparison implements Disposable {
  readonly tables: ComparedTables;
  /** By folded name. */
  readonly chosenByTable: ReadonlyMap<string, ChosenRows>;
  /** Folded names of the dropped tables that are created again. */
  readonly recreatedTables = new Set<string>();
  /** Folded names of the tables in the choice, without those of children. */
  readonly #selectedTables = new Set<string>();
  /** The reader is reused because it caches the last table, which most records have in common. */
  readonly #reader = new RowChangeReader({ keysOnly: true });
  #recordCount = 0;
  readonly #presentNames: PresentNames;
  readonly #historyNames: TableNameTracker;
  #conflictNames = new TableNameTracker([]);
  /** By folded name. */
  readonly #laterChanges = new Map<string, LaterChanges>();
  /** Folded names of the tables that the undone transaction has changed or dropped; undefined if there is no such transaction. */
  #undoneTables: Set<string> | undefined;

  private constructor(tables: ComparedTables, names: PresentNames) {
    this.tables = tables;
    this.#presentNames = names;
    this.#historyNames = new TableNameTracker(names);
    this.chosenByTable = new Map(
      [...tables.pairs].map(([name, pair], i) => [name, new ChosenRows(tables.db, pair, i)]),
    );
  }

  /**
   * Opens two SQLite files, without comparing them.
   * @param names the renames that were applied to the tables of the copy, if any
   * @throws QuorateError IO_ERROR, DATABASE_CORRUPT
   */
  static open(livePath: string, copyPath: string, names: PresentNames = []): RowComparison {
    const tables = ComparedTables.open(livePath, copyPath);
    return withErrorsOf(tables.paths, () => new RowComparison(tables, names));
  }

  /**
   * Reads the next record of the log since the copy, so that rows are recognized by more than their keys.
   * @returns false if rows cannot be traced beyond this record, because it is a chunk, or may have rebuilt a table with other rowids
   */
  traceRowIdentities(operations: Uint8Array): boolean {
    if (chunkOf(operations) !== undefined) {
      return false;
    }
    this.#recordCount += 1;
    const context = { record: this.#recordCount, content: () => this.#reader.contentHash() };
    withErrorsOf(this.tables.paths, () => {
      for (const { table, change } of rowChanges(operations, this.#reader)) {
        const { history, pair } = this.#chosenRowsFor(this.#historyNames, table) ?? {};
        history?.add(change, { ...context, isNet: this.#isLoggedAsNetEffect(pair) });
      }
    });
    return this.#historyNames.applyRenames(schemaStatements(operations), { changesRows: changesRows(operations) });
  }

  /**
   * Reads the next record after the state that the user has seen. The rows that a `later` record changes become conflicts, and are not
   * overwritten. If the first record is the `undone` one, only rows that it has changed can be chosen.
   * @returns false as `traceRowIdentities` does
   */
  trackConflicts({ txId, operations }: Pick<SourceRecord, 'txId' | 'operations'>, role: 'undone' | 'later'): boolean {
    if (chunkOf(operations) !== undefined) {
      return false;
    }
    const isUndone = role === 'undone';
    const statements = schemaStatements(operations);
    if (isUndone) {
      this.#undoneTables = new Set(statements.flatMap((sql) => this.#tablesDroppedBy(sql)));
      this.#conflictNames = new TableNameTracker(this.#presentNames);
    }
    withErrorsOf(this.tables.paths, () => {
      for (const { table, change } of rowChanges(operations, this.#reader)) {
        const pair = this.#chosenRowsFor(this.#conflictNames, table)?.pair;
        const name = foldCase(pair?.name ?? '');
        if (pair === undefined || pair.isDropped || !(isUndone || (this.#undoneTables?.has(name) ?? true))) {
          continue;
        }
        const isUndo = this.#undoneTables !== undefined;
        const later =
          this.#laterChanges.get(name) ??
          new LaterChanges(this.tables.db, pair, { number: this.#laterChanges.size, isUndo });
        this.#laterChanges.set(name, later);
        if (isUndone) {
          this.#undoneTables?.add(name);
        }
        const content = () => this.#reader.contentHash();
        later.trackChange(table, change, {
          txId,
          isUndone,
          isNetEffect: this.#isLoggedAsNetEffect(pair),
          contentHash: content,
        });
      }
    });
    return this.#conflictNames.applyRenames(statements, { changesRows: changesRows(operations) });
  }

  /** The table that a record names. */
  #chosenRowsFor(names: TableNameTracker, { name }: TableReference): ChosenRows | undefined {
    return this.chosenByTable.get(names.presentNameOf(name) ?? '');
  }

  /** Whether the log has the net effect of each statement for this table, in which an update can appear as a deletion and an insertion. */
  #isLoggedAsNetEffect(pair: TablePair | undefined): boolean {
    return pair !== undefined && this.tables.netEffectTables.has(pair.name);
  }

  #tablesDroppedBy(sql: string): string[] {
    const dropped = /^\s*DROP\s+TABLE\b/i.test(sql) ? foldCase(parseDrop(sql).name) : '';
    return this.chosenByTable.get(dropped)?.pair.isDropped ? [dropped] : [];
  }

  /**
   * Chooses the differing rows, and the children that foreign-key actions have deleted or changed with them.
   * @throws QuorateError INVALID_ARGUMENT for unknown tables and columns; SQL_ERROR for the condition
   */
  chooseRows(choice: RowChoice): void {
    withErrorsOf(this.tables.paths, () => this.#choose(choice));
  }

  #choose({ tables, where, requiresRowOnlyCondition = false, columns, kinds }: RowChoice): void {
    for (const { history } of this.chosenByTable.values()) {
      history.finish();
    }
    const comparedValues = new Map<ChosenRows, ComparedValues>();
    for (const name of this.#candidateTables(tables)) {
      this.#selectedTables.add(name);
      const rows = this.chosenByTable.get(name) as ChosenRows;
      if (requiresRowOnlyCondition) {
        requireRowOnlyCondition(rows.pair, where);
      }
      if (rows.pair.isDropped && kinds.includes('missing')) {
        this.recreatedTables.add(name);
      }
      const condition = (row: string) => (where === undefined ? 'true' : conditionSql(rows.pair, where, row));
      if (kinds.includes('changed')) {
        const wanted = columnsOf(rows.pair, columns);
        const compared = new Set(
          [...wanted].filter(({ sql }) => this.#laterChanges.get(name)?.hasUpdated(sql) ?? true),
        );
        rows.addChanged(compared, condition(copyRowAlias));
        const underEitherKey = `(${condition(copyRowAlias)} OR ${condition(liveRowAlias)})`;
        rows.addRekeyed(compared, underEitherKey);
        comparedValues.set(rows, { columns: compared, where: underEitherKey });
      }
      const replaced = replacedKind(rows.pair, kinds);
      if (replaced !== undefined) {
        rows.addReplaced(condition(copyRowAlias), replaced);
      }
      if (kinds.includes('missing')) {
        rows.addRowsOnOneSide('missing', condition(copyRowAlias));
      }
      if (kinds.includes('new')) {
        rows.addRowsOnOneSide('new', condition(liveRowAlias));
      }
    }
    this.#resolveChoice(comparedValues);
  }

  /** Marks the conflicts among the differing rows, and extends the choice along foreign keys from the others. */
  #resolveChoice(comparedValues: ReadonlyMap<ChosenRows, ComparedValues>): void {
    const isUndo = this.#undoneTables !== undefined;
    this.#applyLaterChanges({ isUndo });
    if (addMovedReferences(this.chosenByTable, comparedValues)) {
      this.#applyLaterChanges({ isUndo });
    }
    addChildRows(this.chosenByTable);
    this.#applyLaterChanges({ isUndo: false });
  }

  #candidateTables(tables: RowChoice['tables']): string[] {
    const names = tables.length === 0 ? this.chosenByTable.keys() : tables.map((name) => this.tables.requirePair(name));
    return [...names].filter((candidate) => this.#undoneTables?.has(candidate) ?? true);
  }

  #applyLaterChanges({ isUndo }: { readonly isUndo: boolean }): void {
    for (const [name, later] of this.#laterChanges) {
      this.chosenByTable.get(name)?.applyLaterChanges(later, { isUndo });
    }
  }

  /** Tables with differences. */
  differences(): TableDifferences[] {
    return [...this.chosenByTable].flatMap(([folded, rows]) => {
      const { name, isDropped, droppedColumns } = rows.pair;
      const groups = rows.allGroups();
      const count = (...kinds: Difference[]) =>
        countRows(groups, (candidate) => !candidate.isConflict && kinds.includes(candidate.kind));
      // `unlinked` rows have lost their reference by ON DELETE SET NULL or SET DEFAULT. A `replaced` row is new, with a missing row's key.
      const counts = {
        changed: count('changed', 'unlinked'),
        missing: count('missing', 'replaced'),
        new: count('new', 'replaced'),
        kept: countRows(groups, ({ kind }) => kind === 'kept'),
        conflicts: countRows(groups, ({ kind, isConflict }) => isConflict && kind !== 'kept'),
      };
      const isChanged = this.#selectedTables.has(folded) && (isDropped || droppedColumns.length > 0);
      return groups.length > 0 || isChanged
        ? [{ table: name, ...counts, isDropped, lostColumns: [...droppedColumns] }]
        : [];
    });
  }

  /** The differing rows, table by table, with conflicts at the end of each. */
  rows(limit: number, skipped = 0): Iterable<DifferentRow> {
    return this.#allRows().drop(skipped).take(limit);
  }

  *#allRows(): Generator<DifferentRow> {
    for (const rows of this.chosenByTable.values()) {
      for (const group of rows.allGroups().filter(({ kind }) => kind !== 'kept')) {
        for (const row of rows.read(group)) {
          const sides =
            group.kind === 'replaced'
              ? [
                  { ...row, live: [] },
                  { ...row, copy: [] },
                ]
              : [row];
          yield* sides.map((side) => toDifferentRow(rows.pair, group, side));
        }
      }
    }
  }

  [Symbol.dispose](): void {
    this.tables[Symbol.dispose]();
  }
}

/** How to restore rows whose key another row has now. Without their key, they can be added beside it. */
function replacedKind({ rowid, keyNames }: TablePair, kinds: readonly RowKind[]): Difference | undefined {
  if (!kinds.includes('missing')) {
    return kinds.find((kind) => kind === 'new');
  }
  return kinds.includes('new') ? 'replaced' : keyNames[0] === rowid ? 'missing' : 'kept';
}

/** @throws QuorateError INVALID_ARGUMENT */
function requireRowOnlyCondition({ name, keyNames, columns }: TablePair, where: string | undefined): void {
  if (where !== undefined) {
    checkRowCondition(where, { name, columns: [...new Set([...keyNames, ...columns.map((column) => column.name)])] });
  }
}

/**
 * SQL for whether a row meets the user's condition in the live database or in the copy.
 * @param row the row that must meet it on one of the sides
 */
function conditionSql({ name, live, copy, liveKey, copyKey }: TablePair, where: string, row: string): string {
  const table = quoteIdentifier(name);
  const rowKey = row === liveRowAlias ? liveKey : copyKey;
  const isMetIn = (qualifiedTable: string, key: readonly string[]) => {
    const match = key.map((column, i) => `${table}.${column} = ${row}.${rowKey[i]}`).join(' AND ');
    // A comment at the end of the condition must not hide the brackets.
    return `EXISTS (SELECT 1 FROM ${qualifiedTable} AS ${table} WHERE ${match} AND (${where}\n))`;
  };
  return `(${isMetIn(live, liveKey)} OR ${isMetIn(copy, copyKey)})`;
}

/** @throws QuorateError INVALID_ARGUMENT */
function columnsOf({ name, columns }: TablePair, wanted: readonly string[]): ReadonlySet<PairedColumn> {
  const found = wanted.map((candidate) => {
    const column = columns.find((paired) => foldCase(paired.name) === foldCase(candidate));
    if (column === undefined) {
      throw new QuorateError('INVALID_ARGUMENT', `no column ${candidate} in ${name}, or only on one side`, {
        hint: `Columns that can be compared: ${columns.map((paired) => paired.name).join(', ')}`,
      });
    }
    return column;
  });
  return new Set(wanted.length === 0 ? columns : found);
}

function toDifferentRow(
  { name, keyNames }: TablePair,
  { columns }: RowGroup,
  { key, live, copy, changedBy }: ChosenRow,
): DifferentRow {
  const isDifferent = (i: number) => live.length === 0 || copy.length === 0 || !isSameStoredValue(live[i], copy[i]);
  // A moved reference has the same value on both sides, and is shown if nothing else explains the row.
  const showsAll = !columns.some((_, i) => isDifferent(i));
  const differing = columns.flatMap((column, i) => (showsAll || isDifferent(i) ? [[column.name, i] as const] : []));
  const side = (values: readonly StoredValue[]) =>
    values.length === 0
      ? null
      : Object.fromEntries(differing.map(([column, i]) => [column, readableValue(values[i] as StoredValue)]));
  return {
    table: name,
    kind: live.length === 0 ? 'missing' : copy.length === 0 ? 'new' : 'changed',
    key: Object.fromEntries(key.map((value, i) => [keyNames[i], readableValue(value)])),
    live: side(live),
    copy: side(copy),
    ...(changedBy !== undefined && { changedBy }),
  };
}

function countRows(groups: readonly RowGroup[], isCounted: (group: RowGroup) => boolean): number {
  return groups.reduce((sum, group) => sum + (isCounted(group) ? group.rowCount : 0), 0);
}
