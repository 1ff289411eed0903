/**
 * When rows are copied back from a restored copy, or one transaction is undone, later writes must not be overwritten unnoticed. This file
 * tracks from the log which rows later transactions have changed, and marks them as conflicts.
 *
 * The chosen rows are those that are to be copied back. Their TEMP table has the key in the live database as `k0`, `k1` … and the key in
 * the copy as `o0`, `o1` ….
 */
import type { DatabaseSync, StatementSync } from 'node:sqlite';
import type { SqlValue } from '../driver/types.ts';
import { changeFlags, rowItems } from '../encoding/operation-format.ts';
import { isRekeyed, type RowChange, type TableReference } from '../operations/row-changes.ts';
import { keyColumnNames, keyParameterSql, keyParameterValues } from './row-history.ts';
import { columnsEqualSql, copyRowAlias, keyMatchesSql, liveRowAlias, type TablePair } from './table-pair.ts';

/** What a record means for the rows that it changes. */
export interface TrackedChangeContext {
  readonly txId: number;
  /** It is the transaction that is undone. Otherwise it is a later one, whose changes must stay. */
  readonly isUndone: boolean;
  /** Whether the log has the net effect of each statement for this table, in which an update can appear as a deletion and an insertion. */
  readonly isNetEffect: boolean;
  /** Returns the hash of the values that were inserted or deleted. */
  readonly contentHash: () => Uint8Array;
}

/**
 * The columns that hold a transaction number for each key. `undone`: the undone transaction has changed the row. `later`: the last
 * transaction that has changed it since. `clash`: the same for columns that would be copied back. `gone`: the one that has deleted it.
 * `added`: the one that has put another row there.
 */
const markColumns = ['undone', 'later', 'clash', 'gone', 'added'] as const;

type Mark = (typeof markColumns)[number];

/** The alias of the TEMP table in SQL conditions. */
const marksAlias = '_quorate_noted';

/** What the tracked transactions have done to the rows of one table, as a TEMP table with the keys by which the log identifies rows. */
export class LaterChanges {
  readonly #db: DatabaseSync;
  readonly #pair: TablePair;
  readonly #tempTable: string;
  readonly #markStatements: Readonly<Record<Mark, StatementSync>>;
  /** Stores the hash of a deleted row's values, by which `#undelete` recognizes the row if it is inserted again. */
  readonly #storeHash: StatementSync;
  readonly #undelete: StatementSync;
  #hasSeenDeletion = false;
  /** The columns that the undone transaction has updated, in SQL; undefined for all. */
  #undoneColumns: Set<string> | undefined;

  constructor(db: DatabaseSync, pair: TablePair, { number, isUndo }: { number: number; isUndo: boolean }) {
    this.#db = db;
    this.#pair = pair;
    this.#tempTable = `temp._quorate_later_${number}`;
    this.#undoneColumns = isUndo ? new Set() : undefined;
    const { live } = pair.logKey;
    const keys = keyColumnNames('k', live);
    db.exec(`CREATE TABLE ${this.#tempTable} (${keys}, ${markColumns}, content, PRIMARY KEY (${keys}))`);
    const txId = `?${2 * live.length + 1}`;
    const insert = (mark: Mark, onConflictSql: string) =>
      db.prepare(`INSERT INTO ${this.#tempTable} (${keys}, ${mark}) VALUES (${live.map((_, i) => keyParameterSql(i))}, ${txId})
        ON CONFLICT (${keys}) DO UPDATE SET ${onConflictSql}`);
    this.#markStatements = {
      undone: insert('undone', 'undone = excluded.undone'),
      // Once another row has this key, further changes concern that row and are ignored.
      later: insert('later', 'later = excluded.later WHERE added IS NULL'),
      clash: insert('clash', 'clash = excluded.clash WHERE added IS NULL'),
      gone: insert('gone', 'gone = excluded.gone WHERE added IS NULL'),
      added: insert('added', 'added = coalesce(added, excluded.added)'),
    };
    const isRow = `(${keys}) = (${live.map((_, i) => keyParameterSql(i))}) AND gone > 0`;
    this.#storeHash = db.prepare(`UPDATE ${this.#tempTable} SET content = ${txId} WHERE ${isRow}`);
    this.#undelete = db.prepare(`UPDATE ${this.#tempTable} SET gone = NULL WHERE ${isRow} AND content = ${txId}`);
  }

  /** Whether the undone transaction has updated a column; true without such a transaction. */
  hasUpdated(column: string): boolean {
    return this.#undoneColumns?.has(column) ?? true;
  }

  trackChange(
    table: TableReference,
    change: RowChange,
    { txId, isUndone, isNetEffect, contentHash }: TrackedChangeContext,
  ): void {
    const { kind, key, newKey } = change;
    if (key.length !== this.#pair.logKey.live.length) {
      return;
    }
    const addMark = (mark: Mark, rowKey: RowChange['key']) =>
      this.#markStatements[mark].run(...rowKey.flatMap((value): SqlValue[] => keyParameterValues(value)), txId);
    const isNew = insertsNewRow(change, { isNetEffect });
    const columns = this.#changedColumns(table, change);
    if (isUndone) {
      addMark('undone', key);
      if (isRekeyed(change)) {
        addMark('undone', newKey);
      }
      this.#trackColumns(columns, isNew || kind === rowItems.delete);
    } else if (kind === rowItems.delete) {
      addMark('gone', key);
      this.#storeHash.run(...key.flatMap(keyParameterValues), contentHash());
      this.#hasSeenDeletion = true;
    } else if (kind === rowItems.insert && this.#hasSeenDeletion && this.#isReinserted(key, contentHash())) {
      return;
    } else if (isNew) {
      addMark('added', key);
    } else {
      addMark('later', key);
      if (columns?.some((name) => this.hasUpdated(name)) ?? true) {
        addMark('clash', key);
      }
      if (isRekeyed(change)) {
        addMark('added', newKey);
      }
    }
  }

  /** Whether a deleted row was inserted again with the same values, such as by a restore. */
  #isReinserted(key: RowChange['key'], content: Uint8Array): boolean {
    return this.#undelete.run(...key.flatMap(keyParameterValues), content).changes > 0;
  }

  #trackColumns(columns: readonly string[] | undefined, isWholeRow: boolean): void {
    if (columns === undefined && !isWholeRow) {
      this.#undoneColumns = undefined;
    }
    for (const name of columns ?? []) {
      this.#undoneColumns?.add(name);
    }
  }

  /** Undefined unless this is an update that keeps its key, or if the table had other columns at that time. */
  #changedColumns({ valueCount }: TableReference, change: RowChange): readonly string[] | undefined {
    if (change.kind !== rowItems.update || isRekeyed(change)) {
      return undefined;
    }
    const { live, copy } = this.#pair.logValues;
    const names = [copy, live].find(({ length }) => length === valueCount);
    return names && change.changedColumns.map((i) => names[i] as string);
  }

  /** Keeps only those chosen rows that the undone transaction has changed. @param chosen TEMP table of `ChosenRows` */
  keepOnlyUndoneRows(chosen: string): void {
    const isUndone = (['live', 'copy'] as const).map(
      (side) => `EXISTS (${this.#selectMarksSql(side, '1')} AND ${marksAlias}.undone IS NOT NULL)`,
    );
    this.#db.exec(`DELETE FROM ${chosen} AS chosen WHERE NOT (${isUndone.join(' OR ')})`);
  }

  /** Marks the chosen rows that a later transaction has changed. */
  markConflicts(chosen: string): void {
    // Rows that are `changed`, or `unlinked` (reset by ON DELETE SET …), get back only some columns, so only a `clash` is a conflict.
    const changed = `iif(chosen.kind IN ('changed', 'unlinked'), ${marksAlias}.clash, ${marksAlias}.later)`;
    const rowConflict = `nullif(max(coalesce(${changed}, 0), coalesce(${marksAlias}.gone, 0)), 0)`;
    const live = this.#selectMarksSql('live', `max(coalesce(${rowConflict}, 0), coalesce(${marksAlias}.added, 0))`);
    const found = [
      `iif(chosen.kind = 'missing', 0, coalesce((${live}), 0))`,
      `iif(chosen.kind = 'new', 0, coalesce((${this.#selectMarksSql('copy', rowConflict)}), 0))`,
    ];
    this.#db.exec(`UPDATE ${chosen} AS chosen SET later = nullif(max(${found.join(', ')}), 0)`);
  }

  /** The query for the marks of a chosen row, found by its key on one side. */
  #selectMarksSql(side: 'live' | 'copy', value: string): string {
    const { live, copy, liveKey, copyKey, logKey } = this.#pair;
    const [table, row, key, prefix] =
      side === 'live' ? ([live, liveRowAlias, liveKey, 'k'] as const) : ([copy, copyRowAlias, copyKey, 'o'] as const);
    return `SELECT ${value} FROM ${table} AS ${row} CROSS JOIN ${this.#tempTable} AS ${marksAlias}
      ON ${keyMatchesSql(marksAlias, keyColumnNames('k', logKey[side]), row, logKey[side])} WHERE ${columnsEqualSql(row, key, 'chosen', keyColumnNames(prefix, key))}`;
  }
}

/** An update can be written as a deletion and an insertion. */
function insertsNewRow(
  { kind, flags }: RowChange,
  { isNetEffect }: Pick<TrackedChangeContext, 'isNetEffect'>,
): boolean {
  return kind === rowItems.insert && !isNetEffect && (flags & changeFlags.replace) === 0;
}
