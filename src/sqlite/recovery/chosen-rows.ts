/**
 * Finds the rows of one table that differ between the live database and a restored copy; those that are to be copied back are called
 * chosen. SQLite does the comparison, on a connection to which both files are attached.
 */
import type { DatabaseSync } from 'node:sqlite';
import type { StoredValue } from '../encoding/byte-reader.ts';
import { readCells } from '../tables/stored-rows.ts';
import type { LaterChanges } from './later-changes.ts';
import { keyColumnNames, RowHistory } from './row-history.ts';
import {
  columnsEqualSql,
  copyRowAlias,
  liveRowAlias,
  type PairedColumn,
  sameKeySql,
  type TablePair,
} from './table-pair.ts';

/**
 * How a row differs from the restored copy: `missing` is only in the copy, `new` only in the live database. `replaced` is a new row with
 * the key of a missing one. `unlinked` rows lost the reference to a missing parent (`ON DELETE SET NULL`), and only that is compared.
 * `kept` rows have the key of a missing one, or belong to another parent than the child of a missing one; they are only counted.
 */
export type Difference = 'changed' | 'missing' | 'new' | 'replaced' | 'unlinked' | 'kept';

/** Rows that differ in the same way, in the same columns. */
export interface RowGroup {
  readonly kind: Difference;
  readonly rowCount: number;
  /** The columns that differ in some row. All columns, unless both sides have the row. */
  readonly columns: readonly PairedColumn[];
  /** One character for each column of the table, '1' if it differs. Empty for missing and new rows. */
  readonly columnMask: string;
  /** A later transaction has changed these rows, so they stay as they are. */
  readonly isConflict: boolean;
}

export interface ChosenRow {
  /** In the live database, unless the row is missing there. */
  readonly key: readonly StoredValue[];
  /** Values of the group's columns; empty if the row is missing. */
  readonly live: readonly StoredValue[];
  /** Empty for new rows. */
  readonly copy: readonly StoredValue[];
  /** The later transaction that has changed it, in a conflict. */
  readonly changedBy: number | undefined;
}

/** With more combinations of differing columns than this, the groups of changed rows are merged. */
const maxGroups = 20;

/** Flags are concatenated in chunks, because SQLite limits the number of arguments of a function. */
const maxConcatArguments = 100;

/** The differing rows of one table, as a TEMP table of their keys. SQLite moves it to disk when it is large. */
export class ChosenRows {
  readonly pair: TablePair;
  /** Tells from the log which rows of both sides are the same, although keys can change or be used again. */
  readonly history: RowHistory;
  /**
   * The TEMP table. Its columns `k0`, `k1` … are the key, `o0`, `o1` … the key in the copy; `later` is the number of a later transaction
   * that has changed the row, which makes it a conflict.
   */
  readonly tempTable: string;
  readonly #db: DatabaseSync;
  readonly #keys: readonly string[];
  #groups: readonly RowGroup[] | undefined;

  constructor(db: DatabaseSync, pair: TablePair, number: number) {
    this.#db = db;
    this.pair = pair;
    this.tempTable = `temp._quorate_chosen_${number}`;
    this.history = new RowHistory(db, pair, number);
    this.#keys = keyColumnNames('k', pair.liveKey);
    const oldKeys = keyColumnNames('o', pair.copyKey);
    // The key has no type and the collation BINARY, so it is stored as it is.
    db.exec(
      `CREATE TABLE ${this.tempTable} (${this.#keys}, ${oldKeys}, kind, mask, later, PRIMARY KEY (${this.#keys})) WITHOUT ROWID`,
    );
  }

  /**
   * Adds the rows that both sides have, with different values in these columns.
   * @param where condition for `liveRowAlias` and `copyRowAlias`
   */
  addChanged(columns: ReadonlySet<PairedColumn>, where = 'true', kind: Difference = 'changed'): number {
    return this.#addRowsOnBothSides(
      columns,
      `${this.#joinOnKeySql} WHERE NOT ${this.history.isDifferentRowSql} AND (${where})`,
      kind,
    );
  }

  /** Adds changed rows that have another key now. */
  addRekeyed(columns: ReadonlySet<PairedColumn>, where: string): number {
    return this.#addRowsOnBothSides(columns, `${this.#joinRekeyedSql} WHERE ${where}`, 'changed');
  }

  /**
   * Treats a column as changed in rows that both sides have, even if its values are equal.
   * @param where condition for `liveRowAlias` and `copyRowAlias`
   * @returns the number of rows in which the column was not chosen before
   */
  addColumn(column: PairedColumn, where: string): number {
    const { liveKey, copyKey, columns } = this.pair;
    const keys = [
      ...liveKey.map((name) => `${liveRowAlias}.${name}`),
      ...copyKey.map((name) => `${copyRowAlias}.${name}`),
    ];
    const mask = columns.map((other) => (other === column ? '1' : '0')).join('');
    const index = columns.indexOf(column);
    const select = `SELECT ${keys}, 'changed', '${mask}', NULL`;
    return this.#add(`${select} FROM ${this.#joinOnKeySql} WHERE NOT ${this.history.isDifferentRowSql} AND ${where}
      UNION ALL ${select} FROM ${this.#joinRekeyedSql} WHERE ${where}
      ON CONFLICT DO UPDATE SET mask = substr(mask, 1, ${index}) || '1' || substr(mask, ${index + 2})
      WHERE kind = 'changed' AND substr(mask, ${index + 1}, 1) = '0'`);
  }

  /** Adds the rows that have the key of another row in the copy. */
  addReplaced(where: string, kind: Difference): number {
    return this.#addRowsOnBothSides(
      new Set(this.pair.columns),
      `${this.#joinOnKeySql} WHERE ${this.history.isDifferentRowSql} AND ${where}`,
      kind,
    );
  }

  get #joinOnKeySql(): string {
    const { pair } = this;
    return `${pair.copy} AS ${copyRowAlias} CROSS JOIN ${pair.live} AS ${liveRowAlias} ON ${sameKeySql(pair)}`;
  }

  get #joinRekeyedSql(): string {
    const { pair, history } = this;
    return `${history.rekeyedRowsSql('renamed')} ${joinSideSql(pair, 'copy', 'renamed')} ${joinSideSql(pair, 'live', 'renamed')}`;
  }

  #addRowsOnBothSides(columns: ReadonlySet<PairedColumn>, from: string, kind: Difference): number {
    const { liveKey, copyKey, columns: all } = this.pair;
    const flags = all.map((column) => (columns.has(column) ? `iif(${differsSql(column)}, 1, 0)` : '0'));
    const keys = keyColumnNames('k', liveKey);
    const oldKeys = keyColumnNames('o', copyKey);
    const cells = [
      ...aliasedColumnsSql(liveRowAlias, liveKey, keys),
      ...aliasedColumnsSql(copyRowAlias, copyKey, oldKeys),
    ];
    const mask = { missing: "''", new: "''", replaced: `'${'1'.repeat(all.length)}'` }[kind as string] ?? 'mask';
    const masked = `SELECT ${cells}, ${concatSql(flags)} AS mask FROM ${from}`;
    return this.#add(
      `SELECT ${[...keys, ...oldKeys]}, '${kind}', ${mask}, NULL FROM (${masked}) WHERE mask GLOB '*1*'`,
    );
  }

  /** Adds the rows that only one side has. */
  addRowsOnOneSide(kind: 'missing' | 'new', where = 'true'): number {
    const { pair, history } = this;
    const copySide = { table: pair.copy, alias: copyRowAlias, key: pair.copyKey } as const;
    const liveSide = { table: pair.live, alias: liveRowAlias, key: pair.liveKey } as const;
    const [sideWithRow, sideWithoutRow] = kind === 'missing' ? [copySide, liveSide] : [liveSide, copySide];
    const cells = sideWithRow.key.map((name) => `${sideWithRow.alias}.${name}`);
    const exists = `SELECT 1 FROM ${sideWithoutRow.table} AS ${sideWithoutRow.alias} WHERE ${sameKeySql(pair)}`;
    return this.#add(`SELECT ${[...cells, ...cells]}, '${kind}', '', NULL FROM ${sideWithRow.table} AS ${sideWithRow.alias}
      WHERE NOT EXISTS (${exists}) AND NOT ${history.isRekeyedSql(sideWithRow.alias)} AND ${where}`);
  }

  #add(select: string): number {
    this.#groups = undefined;
    return Number(this.#db.prepare(`INSERT OR IGNORE INTO ${this.tempTable} ${select}`).run().changes);
  }

  /** Condition that this row was chosen as missing or new. @param key its key columns, in SQL */
  isChosenSql(kind: 'missing' | 'new', alias: string, key: readonly string[]): string {
    return `EXISTS (SELECT 1 FROM ${this.tempTable} WHERE ${this.#keyMatchesSql(alias, key)} AND kind IN ('${kind}', 'replaced') AND later IS NULL)`;
  }

  /** Whether there are live rows that were not chosen. @param where condition for `liveRowAlias` */
  hasUnchosen(where: string): boolean {
    const { live, liveKey } = this.pair;
    const isChosen = `SELECT 1 FROM ${this.tempTable} WHERE ${this.#keyMatchesSql(liveRowAlias, liveKey)} AND kind <> 'kept' AND later IS NULL`;
    const select = `SELECT 1 FROM ${live} AS ${liveRowAlias} WHERE NOT EXISTS (${isChosen}) AND ${where} LIMIT 1`;
    return this.#db.prepare(select).get() !== undefined;
  }

  #keyMatchesSql(alias: string, key: readonly string[]): string {
    return key.map((name, i) => `k${i} = +${alias}.${name}`).join(' AND ');
  }

  /**
   * Marks the rows that later transactions have changed as conflicts. With `isUndo`, first removes those that the undone transaction has
   * not changed.
   */
  applyLaterChanges(changes: LaterChanges, { isUndo }: { readonly isUndo: boolean }): void {
    this.#groups = undefined;
    if (isUndo) {
      changes.keepOnlyUndoneRows(this.tempTable);
    }
    changes.markConflicts(this.tempTable);
  }

  /** The groups of rows to copy back, without conflicts. */
  restorableGroups(): readonly RowGroup[] {
    return this.allGroups().filter(({ isConflict }) => !isConflict);
  }

  /** All groups, including conflicts. */
  allGroups(): readonly RowGroup[] {
    this.#groups ??= this.#readGroups();
    return this.#groups;
  }

  #readGroups(): RowGroup[] {
    const { columns } = this.pair;
    this.#mergeGroupsIfTooMany();
    const select = `SELECT kind, mask, later IS NOT NULL AS conflict, count(*) AS rows FROM ${this.tempTable}
      GROUP BY kind, mask, conflict ORDER BY conflict, kind, mask`;
    return this.#db
      .prepare(select)
      .all()
      .map((row) => {
        const mask = row['mask'] as string;
        return {
          kind: row['kind'] as Difference,
          columnMask: mask,
          rowCount: Number(row['rows']),
          isConflict: Number(row['conflict']) === 1,
          columns: mask === '' ? columns : columns.filter((_, i) => mask[i] === '1'),
        };
      });
  }

  /**
   * Merges the groups of changed rows if there are more than `maxGroups`. Each row keeps its own flags for unique columns, because a
   * temporary value in an unchanged one would run the ON UPDATE actions of its children.
   */
  #mergeGroupsIfTooMany(): void {
    const masks = this.#db.prepare(`SELECT DISTINCT mask FROM ${this.tempTable} WHERE kind = 'changed'`);
    const all = this.pair.columns.map(() => '0');
    let count = 0;
    for (const { mask } of masks.iterate() as Iterable<{ mask: string }>) {
      count += 1;
      for (let i = mask.indexOf('1'); i >= 0; i = mask.indexOf('1', i + 1)) {
        all[i] = '1';
      }
    }
    if (count > maxGroups) {
      const unique = new Set(this.pair.uniqueIndexes.flatMap(({ sourceColumns }) => sourceColumns));
      const flags = this.pair.columns.map(({ sql }, i) =>
        unique.has(sql) ? `substr(mask, ${i + 1}, 1)` : `${all[i]}`,
      );
      this.#db.exec(`UPDATE ${this.tempTable} SET mask = ${concatSql(flags)} WHERE kind = 'changed'`);
    }
  }

  /** Reads the rows of a group in the order of their keys. @param where condition for `liveRowAlias` and `copyRowAlias` */
  *read(
    { kind, columnMask, columns, isConflict }: RowGroup,
    where = 'true',
    extraColumns: readonly string[] = [],
  ): Generator<ChosenRow> {
    const { pair } = this;
    const hasLive = kind !== 'missing';
    const hasCopy = kind !== 'new';
    const [keyRow, keyNames] = hasLive ? [liveRowAlias, pair.liveKey] : [copyRowAlias, pair.copyKey];
    const names = [...columns.map(({ sql }) => sql), ...extraColumns];
    const cells = [
      'chosen.later',
      ...keyNames.map((name) => `${keyRow}.${name}`),
      ...(hasLive ? names.map((name) => `${liveRowAlias}.${name}`) : []),
      ...(hasCopy ? names.map((name) => `${copyRowAlias}.${name}`) : []),
    ];
    const joins = [
      ...(hasLive ? [joinSideSql(pair, 'live', 'chosen')] : []),
      ...(hasCopy ? [joinSideSql(pair, 'copy', 'chosen')] : []),
    ];
    const from = `${this.tempTable} AS chosen ${joins.join(' ')} WHERE chosen.kind = '${kind}' AND chosen.mask = '${columnMask}'
      AND chosen.later IS ${isConflict ? 'NOT NULL' : 'NULL'} AND ${where}`;
    const keyEnd = keyNames.length;
    const liveEnd = keyNames.length + (hasLive ? names.length : 0);
    for (const [later, ...values] of readCells(this.#db, cells, from)) {
      const changedBy = isConflict ? Number(later) : undefined;
      yield {
        key: values.slice(0, keyEnd),
        live: values.slice(keyEnd, liveEnd),
        copy: values.slice(liveEnd),
        changedBy,
      };
    }
  }
}

function aliasedColumnsSql(alias: string, names: readonly string[], newNames: readonly string[]): string[] {
  return names.map((name, i) => `${alias}.${name} AS ${newNames[i]}`);
}

/** The SQL join from a TEMP table that has the keys of both sides to the row on one side. */
export function joinSideSql({ live, copy, liveKey, copyKey }: TablePair, side: 'live' | 'copy', keys: string): string {
  return side === 'live'
    ? `CROSS JOIN ${live} AS ${liveRowAlias} ON ${columnsEqualSql(liveRowAlias, liveKey, keys, keyColumnNames('k', liveKey))}`
    : `CROSS JOIN ${copy} AS ${copyRowAlias} ON ${columnsEqualSql(copyRowAlias, copyKey, keys, keyColumnNames('o', copyKey))}`;
}

/** Whether a value differs in its type or bytes. A migration may have changed the type of all values. */
export function differsSql({ sql, hasSameAffinity }: PairedColumn): string {
  const live = `${liveRowAlias}.${sql}`;
  const copy = `${copyRowAlias}.${sql}`;
  const value = `${live} IS NOT ${copy} COLLATE BINARY`;
  return hasSameAffinity ? `typeof(${live}) <> typeof(${copy}) OR ${value}` : value;
}

function concatSql(flags: readonly string[]): string {
  const parts: string[] = [];
  for (let i = 0; i < flags.length; i += maxConcatArguments) {
    parts.push(`concat(${flags.slice(i, i + maxConcatArguments).join(', ')})`);
  }
  return `concat(${parts.join(', ')})`;
}
