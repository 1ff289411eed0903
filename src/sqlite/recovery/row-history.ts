import type { DatabaseSync, StatementSync } from 'node:sqlite';
import { RawText, type StoredValue } from '../operations/byte-reader.ts';
import { changeFlags, rowItems } from '../operations/operation-format.ts';
import type { RowChange } from '../operations/row-changes.ts';
import type { SqlValue } from '../types.ts';
import { copyRow, equal, hasKey, liveRow, type TablePair } from './table-pair.ts';

/** Aliases in SQL conditions: for a row of the TEMP tables, and for another row of the compared table. */
const moved = '_quorate_moved';
const other = '_quorate_other';

/** Number of rows that one row can replace: one for each unique index. */
const maxReplaced = 10;

/**
 * What has happened to the rows of one table since the copy was made, according to the log. The keys alone do not tell: a later row can
 * have the key of a deleted one, and a row can have got another key.
 */
export class RowHistory {
  readonly #db: DatabaseSync;
  readonly #pair: TablePair;
  /**
   * TEMP table with keys of the log, which are often rowids: the row at `k0`, `k1` … was at `o0`, `o1` … in the copy, or is a later one
   * (NULL). `gone` is the record that has deleted it, `content` the hash of its values. All other rows are where they were.
   */
  readonly #origins: string;
  /**
   * TEMP table of the rows with another primary key: `k0`, `k1` … now, `o0`, `o1` … in the copy. `free` if no other row has one of
   * these keys on the other side.
   */
  readonly #renamed: string;
  #statements: OriginStatements | undefined;
  /** Keys of the rows that the log has as deleted directly before the next change, which may have replaced them. */
  #deleted: (readonly SqlValue[])[] = [];
  #hasDeleted = false;

  constructor(db: DatabaseSync, pair: TablePair, number: number) {
    this.#db = db;
    this.#pair = pair;
    this.#origins = `temp._quorate_origins_${number}`;
    this.#renamed = `temp._quorate_renamed_${number}`;
    this.#createTable(this.#renamed, pair.copyKey, 'free');
  }

  #createTable(name: string, key: readonly string[], more: string): void {
    const keys = numbered('k', key);
    const old = numbered('o', key);
    this.#db.exec(`CREATE TABLE ${name} (${keys}, ${old}, ${more}, PRIMARY KEY (${keys}), UNIQUE (${old}))`);
  }

  /**
   * Adds the next change in the log.
   * @param record number of its record
   * @param isNet whether it can be a part of an update: see `netTables`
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
    const { same, later, vacate, move, remove, undelete } = this.#statements;
    const old = key.flatMap(keyParameters);
    if ((flags & changeFlags.rekeyed) !== 0) {
      const next = newKey.flatMap(keyParameters);
      same.run(...old);
      vacate.run(...next);
      move.run(...old, ...next);
      later.run(...old);
      later.run(...next);
    } else if (kind === rowItems.delete) {
      same.run(...old);
      remove.run(...old, record, content());
      this.#hasDeleted = true;
      this.#deleted = [...this.#deleted.slice(1 - maxReplaced), old];
      return;
    } else if (kind === rowItems.insert && !(this.#hasDeleted && undelete.run(...old, content()).changes > 0)) {
      const isUpdate = this.#hasPrimaryKey && (isNet || (flags & changeFlags.replace) !== 0);
      this.#insert(this.#statements, old, isUpdate ? record : undefined);
    }
    this.#deleted = [];
  }

  /** @param record the one that may have deleted the row in order to update it */
  #insert({ mark, vacate, later }: OriginStatements, key: readonly SqlValue[], record: number | undefined): void {
    const isUpdated = (one: readonly SqlValue[]) => record !== undefined && mark.run(...one, null, record).changes > 0;
    if (!isUpdated(key)) {
      vacate.run(...key);
      later.run(...key);
      // A replaced row has another rowid, but its primary key.
      (this.#pair.rowid === undefined ? [] : this.#deleted).forEach(isUpdated);
    }
  }

  /** Whether the table has a primary key. Without one, only the rowid identifies a row. */
  get #hasPrimaryKey(): boolean {
    return this.#pair.keyNames[0] !== this.#pair.rowid;
  }

  #prepare(): OriginStatements {
    const { copy, logKey } = this.#pair;
    const { length } = logKey.copy;
    const keys = numbered('k', logKey.copy);
    const given = (first = 0) => logKey.copy.map((_, i) => keyParameter(first + i)).join(', ');
    this.#createTable(this.#origins, logKey.copy, 'gone, content');
    const isCopied = `EXISTS (SELECT 1 FROM ${copy} AS ${copyRow} WHERE (${logKey.copy.map((name) => `${copyRow}.${name}`)}) = (${given()}))`;
    const add = (origin: string) =>
      this.#db.prepare(
        `INSERT OR IGNORE INTO ${this.#origins} SELECT ${given()}, ${origin}, NULL, NULL WHERE ${isCopied}`,
      );
    const change = (sql: string) => this.#db.prepare(`${sql} WHERE (${keys}) = (${given()})`);
    return {
      same: add(given()),
      later: add(logKey.copy.map(() => 'NULL').join(', ')),
      vacate: change(`DELETE FROM ${this.#origins}`),
      move: change(`UPDATE ${this.#origins} SET (${keys}) = (${given(length)})`),
      remove: this.#db.prepare(
        `UPDATE ${this.#origins} SET (gone, content) = (?${2 * length + 1}, ?${2 * length + 2})
          WHERE (${keys}) = (${given()}) AND gone IS NULL`,
      ),
      undelete: this.#db.prepare(
        `UPDATE ${this.#origins} SET gone = NULL WHERE (${keys}) = (${given()}) AND gone > 0 AND content = ?${2 * length + 1}`,
      ),
      mark: this.#db.prepare(
        `UPDATE ${this.#origins} SET gone = ?${2 * length + 1} WHERE (${keys}) = (${given()}) AND gone IS ?${2 * length + 2}`,
      ),
    };
  }

  /** Call this after the last change. */
  finish(): void {
    if (this.#statements === undefined) {
      return;
    }
    const { live, copy, liveKey, copyKey, logKey } = this.#pair;
    const keys = numbered('k', logKey.copy);
    const old = numbered('o', logKey.copy);
    const isLogKey = liveKey.join() === logKey.live.join();
    const pairs = isLogKey
      ? `${this.#origins} AS ${moved} CROSS JOIN ${live} AS ${liveRow} ON ${equal(liveRow, logKey.live, moved, keys)}
          CROSS JOIN ${copy} AS ${copyRow} ON ${equal(copyRow, logKey.copy, moved, old)} WHERE ${moved}.gone IS NULL`
      : `${copy} AS ${copyRow} CROSS JOIN ${live} AS ${liveRow} ON ${equal(liveRow, logKey.live, copyRow, logKey.copy)}
          WHERE NOT ${this.#hasLeft}`;
    const isFree = [
      `NOT EXISTS (SELECT 1 FROM ${live} AS ${other} WHERE ${equal(other, liveKey, copyRow, copyKey)})`,
      `NOT EXISTS (SELECT 1 FROM ${copy} AS ${other} WHERE ${equal(other, copyKey, liveRow, liveKey)})`,
    ];
    const cells = [...liveKey.map((name) => `${liveRow}.${name}`), ...copyKey.map((name) => `${copyRow}.${name}`)];
    this.#db.exec(`INSERT INTO ${this.#renamed} SELECT ${cells}, ${isFree.join(' AND ')}
      FROM ${pairs} AND NOT (${equal(liveRow, liveKey, copyRow, copyKey)})`);
  }

  /** Condition that the row of the copy is no longer where it was. */
  get #hasLeft(): string {
    const keys = numbered('k', this.#pair.logKey.copy);
    const old = numbered('o', this.#pair.logKey.copy);
    const isSame = `${moved}.gone IS NULL AND ${equal(moved, keys, moved, old)}`;
    return `EXISTS (SELECT 1 FROM ${this.#origins} AS ${moved}
      WHERE ${hasKey(moved, keys, copyRow, this.#pair.logKey.copy)} AND (${isSame}) IS NOT true)`;
  }

  /** Condition that the live row is another one than the row of the copy with the same key. */
  get isOther(): string {
    if (this.#statements === undefined) {
      return 'false';
    }
    return `(${this.#hasLeft} OR ${this.#isIn(this.#renamed, copyRow)})`;
  }

  /** Condition that a row, `liveRow` or `copyRow`, is on the other side with another key. */
  isRenamed(row: string): string {
    return this.#isIn(this.renamed('free'), row);
  }

  #isIn(renamed: string, row: string): string {
    const { liveKey, copyKey } = this.#pair;
    const [key, names] = row === liveRow ? [liveKey, numbered('k', liveKey)] : [copyKey, numbered('o', copyKey)];
    return `EXISTS (SELECT 1 FROM ${renamed} WHERE (${names}) = (${key.map((name) => `+${row}.${name}`)}))`;
  }

  /** Selects the rows that can get their old key back. @param name alias, with both keys as in `#renamed` */
  renamed(name: string): string {
    return `(SELECT * FROM ${this.#renamed} WHERE free) AS ${name}`;
  }
}

/** The prepared statements that maintain `#origins`. */
interface OriginStatements {
  /** Adds a row that still has its key from the copy. */
  readonly same: StatementSync;
  /** Adds a row that was created after the copy. */
  readonly later: StatementSync;
  readonly vacate: StatementSync;
  readonly move: StatementSync;
  readonly remove: StatementSync;
  /** Marks that a deleted row was inserted again with the same values, such as by a restore. */
  readonly undelete: StatementSync;
  readonly mark: StatementSync;
}

/** Names of the columns of a key in TEMP tables. */
export function numbered(prefix: 'k' | 'o', key: readonly string[]): string[] {
  return key.map((_, i) => `${prefix}${i}`);
}

/** SQL for a value of a key that `keyParameters` passes. node:sqlite alters text that has a NUL or invalid UTF-8, so text is passed as bytes. */
export function keyParameter(i: number): string {
  return `iif(?${2 * i + 1}, CAST(?${2 * i + 2} AS TEXT), ?${2 * i + 2})`;
}

export function keyParameters(value: StoredValue): SqlValue[] {
  return value instanceof RawText ? [1, value.bytes] : [0, value];
}
