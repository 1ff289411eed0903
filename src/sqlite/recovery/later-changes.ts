/**
 * When rows are copied back from a restored copy, or one transaction is undone, later writes must not be overwritten unnoticed. This file
 * tracks from the log which rows later transactions have changed, and marks them as conflicts.
 */
import type { DatabaseSync, StatementSync } from 'node:sqlite';
import { changeFlags, rowItems } from '../operations/operation-format.ts';
import { isRekeyed, type RowChange, type TableReference } from '../operations/row-changes.ts';
import type { SqlValue } from '../types.ts';
import { keyParameter, keyParameters, numbered } from './row-history.ts';
import { copyRow, equal, hasKey, liveRow, type TablePair } from './table-pair.ts';

/** What a record means for the rows that it changes. */
export interface ChangeMeaning {
  readonly txId: number;
  /** It is the transaction that is undone. Otherwise it is a later one, whose changes must stay. */
  readonly isUndone: boolean;
  /** Whether a deletion and an insertion can be a part of an update: see `netTables`. */
  readonly isNet: boolean;
  /** Returns the hash of the values that were inserted or deleted. */
  readonly content: () => Uint8Array;
}

/**
 * The columns that hold a transaction number for each key. `undone`: the undone transaction has changed the row. `later`: the last
 * transaction that has changed it since. `clash`: the same for columns that would be copied back. `gone`: the one that has deleted it.
 * `added`: the one that has put another row there.
 */
const marks = ['undone', 'later', 'clash', 'gone', 'added'] as const;

type Mark = (typeof marks)[number];

/** The alias of the TEMP table in SQL conditions. */
const marksAlias = '_quorate_noted';

/** What some transactions have done to the rows of one table, as a TEMP table with keys of the log. */
export class LaterChanges {
  readonly #db: DatabaseSync;
  readonly #pair: TablePair;
  readonly #name: string;
  readonly #add: Readonly<Record<Mark, StatementSync>>;
  /** Stores the hash of a deleted row's values, by which `#undelete` recognizes the row if it is inserted again. */
  readonly #storeHash: StatementSync;
  readonly #undelete: StatementSync;
  #hasDeleted = false;
  /** The columns that the undone transaction has updated, in SQL; undefined for all. */
  #columns: Set<string> | undefined;

  constructor(db: DatabaseSync, pair: TablePair, { number, isUndo }: { number: number; isUndo: boolean }) {
    this.#db = db;
    this.#pair = pair;
    this.#name = `temp._quorate_later_${number}`;
    this.#columns = isUndo ? new Set() : undefined;
    const { live } = pair.logKey;
    const keys = numbered('k', live);
    db.exec(`CREATE TABLE ${this.#name} (${keys}, ${marks}, content, PRIMARY KEY (${keys}))`);
    const txId = `?${2 * live.length + 1}`;
    const insert = (mark: Mark, then: string) =>
      db.prepare(`INSERT INTO ${this.#name} (${keys}, ${mark}) VALUES (${live.map((_, i) => keyParameter(i))}, ${txId})
        ON CONFLICT (${keys}) DO UPDATE SET ${then}`);
    this.#add = {
      undone: insert('undone', 'undone = excluded.undone'),
      // Once another row has this key, further changes concern that row and are ignored.
      later: insert('later', 'later = excluded.later WHERE added IS NULL'),
      clash: insert('clash', 'clash = excluded.clash WHERE added IS NULL'),
      gone: insert('gone', 'gone = excluded.gone WHERE added IS NULL'),
      added: insert('added', 'added = coalesce(added, excluded.added)'),
    };
    const isRow = `(${keys}) = (${live.map((_, i) => keyParameter(i))}) AND gone > 0`;
    this.#storeHash = db.prepare(`UPDATE ${this.#name} SET content = ${txId} WHERE ${isRow}`);
    this.#undelete = db.prepare(`UPDATE ${this.#name} SET gone = NULL WHERE ${isRow} AND content = ${txId}`);
  }

  /** Whether the undone transaction has updated a column; true without such a transaction. */
  hasUpdated(column: string): boolean {
    return this.#columns?.has(column) ?? true;
  }

  track(table: TableReference, change: RowChange, { txId, isUndone, isNet, content }: ChangeMeaning): void {
    const { kind, flags, key, newKey } = change;
    if (key.length !== this.#pair.logKey.live.length) {
      return;
    }
    const add = (mark: Mark, one: RowChange['key']) =>
      this.#add[mark].run(...one.flatMap((value): SqlValue[] => keyParameters(value)), txId);
    // An update can be written as a deletion and an insertion.
    const isNew = kind === rowItems.insert && !isNet && (flags & changeFlags.replace) === 0;
    const columns = kind === rowItems.update && !isRekeyed(change) ? this.#changedColumns(table, change) : undefined;
    if (isUndone) {
      add('undone', key);
      isRekeyed(change) && add('undone', newKey);
      this.#trackColumns(columns, isNew || kind === rowItems.delete);
    } else if (kind === rowItems.delete) {
      add('gone', key);
      this.#storeHash.run(...key.flatMap(keyParameters), content());
      this.#hasDeleted = true;
    } else if (kind === rowItems.insert && this.#hasDeleted && this.#isReinserted(key, content())) {
      return;
    } else if (isNew) {
      add('added', key);
    } else {
      add('later', key);
      (columns?.some((name) => this.hasUpdated(name)) ?? true) && add('clash', key);
      isRekeyed(change) && add('added', newKey);
    }
  }

  /** Whether a deleted row was inserted again with the same values, such as by a restore. */
  #isReinserted(key: RowChange['key'], content: Uint8Array): boolean {
    return this.#undelete.run(...key.flatMap(keyParameters), content).changes > 0;
  }

  #trackColumns(columns: readonly string[] | undefined, isWholeRow: boolean): void {
    if (columns === undefined && !isWholeRow) {
      this.#columns = undefined;
    }
    for (const name of columns ?? []) {
      this.#columns?.add(name);
    }
  }

  /** Undefined if the table had other columns at that time. */
  #changedColumns({ valueCount }: TableReference, { changed }: RowChange): readonly string[] | undefined {
    const { live, copy } = this.#pair.logValues;
    const names = [copy, live].find(({ length }) => length === valueCount);
    return names && changed.map((i) => names[i] as string);
  }

  /** Keeps only those chosen rows that the undone transaction has changed. @param chosen TEMP table of `ChosenRows` */
  keepUndone(chosen: string): void {
    const isUndone = (['live', 'copy'] as const).map(
      (side) => `EXISTS (${this.#of(side, '1')} AND ${marksAlias}.undone IS NOT NULL)`,
    );
    this.#db.exec(`DELETE FROM ${chosen} AS chosen WHERE NOT (${isUndone.join(' OR ')})`);
  }

  /** Marks the chosen rows that a later transaction has changed. */
  markConflicts(chosen: string): void {
    const changed = `iif(chosen.kind IN ('changed', 'unlinked'), ${marksAlias}.clash, ${marksAlias}.later)`;
    const own = `nullif(max(coalesce(${changed}, 0), coalesce(${marksAlias}.gone, 0)), 0)`;
    const live = this.#of('live', `max(coalesce(${own}, 0), coalesce(${marksAlias}.added, 0))`);
    const found = [
      `iif(chosen.kind = 'missing', 0, coalesce((${live}), 0))`,
      `iif(chosen.kind = 'new', 0, coalesce((${this.#of('copy', own)}), 0))`,
    ];
    this.#db.exec(`UPDATE ${chosen} AS chosen SET later = nullif(max(${found.join(', ')}), 0)`);
  }

  /** The query for the marks of a chosen row, found by its key on one side. */
  #of(side: 'live' | 'copy', value: string): string {
    const { live, copy, liveKey, copyKey, logKey } = this.#pair;
    const [table, row, key, prefix] =
      side === 'live' ? ([live, liveRow, liveKey, 'k'] as const) : ([copy, copyRow, copyKey, 'o'] as const);
    return `SELECT ${value} FROM ${table} AS ${row} CROSS JOIN ${this.#name} AS ${marksAlias}
      ON ${hasKey(marksAlias, numbered('k', logKey[side]), row, logKey[side])} WHERE ${equal(row, key, 'chosen', numbered(prefix, key))}`;
  }
}
