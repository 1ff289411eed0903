import type { DatabaseSync, StatementSync } from 'node:sqlite';
import type { SqlValue } from '../driver/types.ts';
import { RawText, type StoredValue } from '../encoding/byte-reader.ts';
import { changeFlags, rowItems } from '../encoding/operation-format.ts';
import type { RowChange } from '../operations/row-changes.ts';
import { columnsEqualSql, copyRowAlias, keyMatchesSql, liveRowAlias, type TablePair } from './table-pair.ts';

/** Aliases in SQL conditions: for a row of the TEMP tables, and for another row of the compared table. */
const originAlias = '_quorate_moved';
const otherRowAlias = '_quorate_other';

/** Number of rows that one row can replace: one for each unique index. */
const maxReplacedRows = 10;

/**
 * Traces the identity of the rows of one table through the log, from a restored copy to the live database. The keys alone do not tell which
 * rows are the same: a later row can have the key of a deleted one, and a row can have got another key.
 */
export class RowHistory {
  readonly #db: DatabaseSync;
  readonly #pair: TablePair;
  /**
   * TEMP table with keys of the log, which are often rowids: the row at `k0`, `k1` … was at `o0`, `o1` … in the copy, or is a later one
   * (NULL). `gone` is the record that has deleted it, `content` the hash of its values. All other rows are where they were.
   */
  readonly #originsTable: string;
  /**
   * TEMP table of the rows with another primary key: `k0`, `k1` … now, `o0`, `o1` … in the copy. `free` if no other row has one of
   * these keys on the other side.
   */
  readonly #rekeyedTable: string;
  #statements: OriginStatements | undefined;
  /** Keys of the rows that the log has as deleted directly before the next change, which may have replaced them. */
  #justDeletedKeys: (readonly SqlValue[])[] = [];
  #hasSeenDeletion = false;

  constructor(db: DatabaseSync, pair: TablePair, number: number) {
    this.#db = db;
    this.#pair = pair;
    this.#originsTable = `temp._quorate_origins_${number}`;
    this.#rekeyedTable = `temp._quorate_renamed_${number}`;
    this.#createTable(this.#rekeyedTable, pair.copyKey, 'free');
  }

  #createTable(name: string, key: readonly string[], extraColumns: string): void {
    const keys = keyColumnNames('k', key);
    const oldKey = keyColumnNames('o', key);
    this.#db.exec(
      `CREATE TABLE ${name} (${keys}, ${oldKey}, ${extraColumns}, PRIMARY KEY (${keys}), UNIQUE (${oldKey}))`,
    );
  }

  /**
   * Adds the next change in the log.
   * @param record number of its record
   * @param isNet whether the log has the net effect of each statement, in which an update can appear as a deletion and an insertion
   * @param content returns the hash of the values that were inserted or deleted
   */
  add(
    { kind, flags, key, newKey }: RowChange,
    { record, isNet, content }: { record: number; isNet: boolean; content: () => Uint8Array },
  ): void {
    const { isDropped, logKey } = this.#pair;
    if (isDropped || key.length !== logKey.copy.length) {
      return;
    }
    this.#statements ??= this.#prepare();
    const { addOriginalRow, addNewRow, deleteEntry, changeKey, markDeleted, undelete } = this.#statements;
    const oldKey = key.flatMap(keyParameterValues);
    if ((flags & changeFlags.keyChanged) !== 0) {
      const nextKey = newKey.flatMap(keyParameterValues);
      addOriginalRow.run(...oldKey);
      deleteEntry.run(...nextKey);
      changeKey.run(...oldKey, ...nextKey);
      addNewRow.run(...oldKey);
      addNewRow.run(...nextKey);
    } else if (kind === rowItems.delete) {
      addOriginalRow.run(...oldKey);
      markDeleted.run(...oldKey, record, content());
      this.#hasSeenDeletion = true;
      this.#justDeletedKeys = [...this.#justDeletedKeys.slice(1 - maxReplacedRows), oldKey];
      return;
    } else if (kind === rowItems.insert && !(this.#hasSeenDeletion && undelete.run(...oldKey, content()).changes > 0)) {
      const isUpdate = this.#hasPrimaryKey && (isNet || (flags & changeFlags.replace) !== 0);
      this.#trackInsertion(this.#statements, oldKey, isUpdate ? record : undefined);
    }
    this.#justDeletedKeys = [];
  }

  /** Tracks an insertion. @param record the number of the record that may have deleted the row only in order to update it */
  #trackInsertion(
    { replaceDeletionMark, deleteEntry, addNewRow }: OriginStatements,
    key: readonly SqlValue[],
    record: number | undefined,
  ): void {
    const isUpdated = (rowKey: readonly SqlValue[]) =>
      record !== undefined && replaceDeletionMark.run(...rowKey, null, record).changes > 0;
    if (!isUpdated(key)) {
      deleteEntry.run(...key);
      addNewRow.run(...key);
      // A replaced row has another rowid, but its primary key.
      (this.#pair.rowid === undefined ? [] : this.#justDeletedKeys).forEach(isUpdated);
    }
  }

  /** Whether the table has a primary key. Without one, only the rowid identifies a row. */
  get #hasPrimaryKey(): boolean {
    return this.#pair.keyNames[0] !== this.#pair.rowid;
  }

  #prepare(): OriginStatements {
    const { copy, logKey } = this.#pair;
    const { length } = logKey.copy;
    const keys = keyColumnNames('k', logKey.copy);
    const keyParametersSql = (first = 0) => logKey.copy.map((_, i) => keyParameterSql(first + i)).join(', ');
    this.#createTable(this.#originsTable, logKey.copy, 'gone, content');
    const isCopied = `EXISTS (SELECT 1 FROM ${copy} AS ${copyRowAlias} WHERE (${logKey.copy.map((name) => `${copyRowAlias}.${name}`)}) = (${keyParametersSql()}))`;
    const add = (origin: string) =>
      this.#db.prepare(
        `INSERT OR IGNORE INTO ${this.#originsTable} SELECT ${keyParametersSql()}, ${origin}, NULL, NULL WHERE ${isCopied}`,
      );
    const change = (sql: string) => this.#db.prepare(`${sql} WHERE (${keys}) = (${keyParametersSql()})`);
    return {
      addOriginalRow: add(keyParametersSql()),
      addNewRow: add(logKey.copy.map(() => 'NULL').join(', ')),
      deleteEntry: change(`DELETE FROM ${this.#originsTable}`),
      changeKey: change(`UPDATE ${this.#originsTable} SET (${keys}) = (${keyParametersSql(length)})`),
      markDeleted: this.#db.prepare(
        `UPDATE ${this.#originsTable} SET (gone, content) = (?${2 * length + 1}, ?${2 * length + 2})
          WHERE (${keys}) = (${keyParametersSql()}) AND gone IS NULL`,
      ),
      undelete: this.#db.prepare(
        `UPDATE ${this.#originsTable} SET gone = NULL WHERE (${keys}) = (${keyParametersSql()}) AND gone > 0 AND content = ?${2 * length + 1}`,
      ),
      replaceDeletionMark: this.#db.prepare(
        `UPDATE ${this.#originsTable} SET gone = ?${2 * length + 1} WHERE (${keys}) = (${keyParametersSql()}) AND gone IS ?${2 * length + 2}`,
      ),
    };
  }

  /** Call this after the last change. */
  finish(): void {
    if (this.#statements === undefined) {
      return;
    }
    const { live, copy, liveKey, copyKey, logKey } = this.#pair;
    const keys = keyColumnNames('k', logKey.copy);
    const oldKey = keyColumnNames('o', logKey.copy);
    const isLogKey = liveKey.join() === logKey.live.join();
    const pairs = isLogKey
      ? `${this.#originsTable} AS ${originAlias} CROSS JOIN ${live} AS ${liveRowAlias} ON ${columnsEqualSql(liveRowAlias, logKey.live, originAlias, keys)}
          CROSS JOIN ${copy} AS ${copyRowAlias} ON ${columnsEqualSql(copyRowAlias, logKey.copy, originAlias, oldKey)} WHERE ${originAlias}.gone IS NULL`
      : `${copy} AS ${copyRowAlias} CROSS JOIN ${live} AS ${liveRowAlias} ON ${columnsEqualSql(liveRowAlias, logKey.live, copyRowAlias, logKey.copy)}
          WHERE NOT ${this.#hasMovedSql}`;
    const isFree = [
      `NOT EXISTS (SELECT 1 FROM ${live} AS ${otherRowAlias} WHERE ${columnsEqualSql(otherRowAlias, liveKey, copyRowAlias, copyKey)})`,
      `NOT EXISTS (SELECT 1 FROM ${copy} AS ${otherRowAlias} WHERE ${columnsEqualSql(otherRowAlias, copyKey, liveRowAlias, liveKey)})`,
    ];
    const cells = [
      ...liveKey.map((name) => `${liveRowAlias}.${name}`),
      ...copyKey.map((name) => `${copyRowAlias}.${name}`),
    ];
    this.#db.exec(`INSERT INTO ${this.#rekeyedTable} SELECT ${cells}, ${isFree.join(' AND ')}
      FROM ${pairs} AND NOT (${columnsEqualSql(liveRowAlias, liveKey, copyRowAlias, copyKey)})`);
  }

  /** Condition that the row of the copy is no longer where it was. */
  get #hasMovedSql(): string {
    const keys = keyColumnNames('k', this.#pair.logKey.copy);
    const oldKey = keyColumnNames('o', this.#pair.logKey.copy);
    const isSame = `${originAlias}.gone IS NULL AND ${columnsEqualSql(originAlias, keys, originAlias, oldKey)}`;
    return `EXISTS (SELECT 1 FROM ${this.#originsTable} AS ${originAlias}
      WHERE ${keyMatchesSql(originAlias, keys, copyRowAlias, this.#pair.logKey.copy)} AND (${isSame}) IS NOT true)`;
  }

  /** Condition that the live row is another one than the row of the copy with the same key. */
  get isDifferentRowSql(): string {
    if (this.#statements === undefined) {
      return 'false';
    }
    return `(${this.#hasMovedSql} OR ${this.#isInTableSql(this.#rekeyedTable, copyRowAlias)})`;
  }

  /** Condition that a row, `liveRowAlias` or `copyRowAlias`, is on the other side with another key. */
  isRekeyedSql(row: string): string {
    return this.#isInTableSql(this.rekeyedRowsSql('free'), row);
  }

  #isInTableSql(renamed: string, row: string): string {
    const { liveKey, copyKey } = this.#pair;
    const [key, names] =
      row === liveRowAlias ? [liveKey, keyColumnNames('k', liveKey)] : [copyKey, keyColumnNames('o', copyKey)];
    return `EXISTS (SELECT 1 FROM ${renamed} WHERE (${names}) = (${key.map((name) => `+${row}.${name}`)}))`;
  }

  /** Selects the rows that can get their old key back. @param name alias, with both keys as in `#rekeyedTable` */
  rekeyedRowsSql(name: string): string {
    return `(SELECT * FROM ${this.#rekeyedTable} WHERE free) AS ${name}`;
  }
}

/** The prepared statements that maintain `#originsTable`. */
interface OriginStatements {
  /** Adds a row that still has its key from the copy. */
  readonly addOriginalRow: StatementSync;
  /** Adds a row that was created after the copy. */
  readonly addNewRow: StatementSync;
  /** Removes the entry for a key. */
  readonly deleteEntry: StatementSync;
  /** Gives an entry another current key. */
  readonly changeKey: StatementSync;
  /** Marks a row as deleted, with the number of the record and the hash of its values. */
  readonly markDeleted: StatementSync;
  /** Marks that a deleted row was inserted again with the same values, such as by a restore. */
  readonly undelete: StatementSync;
  /** Sets `gone` of an entry to a new value if it has the expected one. */
  readonly replaceDeletionMark: StatementSync;
}

/** Names of the columns of a key in TEMP tables: `k0`, `k1` … for the current key, `o0`, `o1` … for the old key in the copy. */
export function keyColumnNames(prefix: 'k' | 'o', key: readonly string[]): string[] {
  return key.map((_, i) => `${prefix}${i}`);
}

/** SQL for a value of a key that `keyParameterValues` passes. node:sqlite alters text that has a NUL or invalid UTF-8, so text is passed as bytes. */
export function keyParameterSql(i: number): string {
  return `iif(?${2 * i + 1}, CAST(?${2 * i + 2} AS TEXT), ?${2 * i + 2})`;
}

export function keyParameterValues(value: StoredValue): SqlValue[] {
  return value instanceof RawText ? [1, value.bytes] : [0, value];
}
