import type { DatabaseSync } from 'node:sqlite';
import { foldCase, quoteIdentifier, quoteString } from '../../sql-text/interface.ts';
import { RawText, type StoredValue } from '../encoding/byte-reader.ts';
import { batchByLength, maxInsertLength, valuesTupleSql } from '../import/dump.ts';
import type { ChosenRow, ChosenRows, RowGroup } from './chosen-rows.ts';
import { copyRowAlias, copySchema, type PairedColumn, type PairedIndex } from './table-pair.ts';
import { hasUniqueCollision } from './unique-collisions.ts';

/** A statement for the live database. */
export interface RowWrite {
  readonly sql: string;
  /** Number of rows that it changes. If it changes fewer, the others have changed since the comparison. */
  readonly rows?: number;
  /** Whether the transaction must not end with this statement, because it leaves temporary values. */
  readonly unfinished: boolean;
}

type Write = Omit<RowWrite, 'unfinished'>;

/** The columns of a table that take part in foreign keys, in SQL. */
interface LinkedColumns {
  /** Foreign keys refer to these columns, whose names are in lower case. */
  readonly referenced: ReadonlySet<string>;
  /** ON UPDATE actions can cause collisions in these columns while their parents are restored. */
  readonly cascaded: ReadonlySet<string>;
}

/**
 * Generates the statements that copy the chosen rows of one table back from a restored copy into the live database. Each public generator
 * is one phase, which the caller runs for all tables before the next. The statements override the conflict clauses of the table.
 */
export class TableWrites {
  /** The unique indexes that need temporary values. */
  readonly #collidingIndexes: readonly PairedIndex[];
  readonly #db: DatabaseSync;
  readonly #chosenRows: ChosenRows;
  readonly #linkedColumns: LinkedColumns;
  /** In the live database. */
  readonly #quotedTable: string;
  /** Columns whose old values were already compared. */
  readonly #verifiedColumns = new Set<string>();

  constructor(db: DatabaseSync, rows: ChosenRows, linkedColumns: LinkedColumns) {
    this.#linkedColumns = linkedColumns;
    this.#db = db;
    this.#chosenRows = rows;
    this.#quotedTable = quoteIdentifier(rows.pair.name);
    this.#collidingIndexes = rows.pair.uniqueIndexes.filter(
      (index) =>
        index.sourceColumns.some((name) => linkedColumns.cascaded.has(name)) || hasUniqueCollision(db, rows, index),
    );
  }

  /** The columns that may get temporary values. */
  get collidingColumns(): string[] {
    return this.#collidingIndexes.flatMap(({ sourceColumns }) => sourceColumns);
  }

  /**
   * Checks with no-op updates that the foreign-key columns still have their compared values. This runs first, because updating the parents
   * cascades into these columns.
   */
  *check(): Generator<Write> {
    const cascadingColumns = new Set(
      this.#chosenRows.pair.foreignKeys.flatMap((rule) => (rule.changesOnParentUpdate ? rule.columns : [])),
    );
    // Both sides have the rows of these kinds: `changed`, `replaced` (another row has the key) and `unlinked` (reset by ON DELETE SET …).
    yield* this.#setInterimValues(
      [...cascadingColumns],
      ({ sql }) => `${this.#quotedTable}.${sql}`,
      'changed',
      'replaced',
      'unlinked',
    );
  }

  /**
   * Gives chosen rows other unique values for a moment, if one of them has the value that another one gets back. SQLite checks each row
   * at once, so two rows could not exchange their values. A cascade can cause such a collision during the restore.
   */
  *free(): Generator<Write> {
    yield* this.#setInterimValues(
      this.collidingColumns.filter((name) => !this.#isKey(name)),
      (column, group) =>
        this.#freedColumns(group).includes(column.sql)
          ? this.#placeholder(column)
          : `${this.#quotedTable}.${column.sql}`,
      'changed',
      'replaced',
      'unlinked',
      'new',
    );
  }

  /** Prefers the plain columns of each index, because an expression may refuse a temporary value. */
  #freedColumns(group: RowGroup): string[] {
    const writable = group.columns.map(({ sql }) => sql).filter((name) => !this.#isKey(name));
    return this.#collidingIndexes.flatMap(({ columns, sourceColumns }) => {
      const plain = writable.filter((name) => columns.some(({ expression }) => expression === name));
      return plain.length > 0 ? plain : sourceColumns;
    });
  }

  /**
   * A temporary value for a unique column. It is never NULL in a referenced column, because children that cascade to NULL would not cascade
   * back.
   */
  #placeholder({ sql, isNullable, freshValue }: PairedColumn): string {
    return isNullable && !this.#linkedColumns.referenced.has(foldCase(sql)) ? 'NULL' : freshValue;
  }

  /** Sets columns to interim values. These updates also verify the compared values, so later ones need not. */
  *#setInterimValues(
    names: readonly string[],
    newValue: (column: PairedColumn, group: RowGroup) => string,
    ...kinds: readonly RowGroup['kind'][]
  ): Generator<Write> {
    for (const group of this.#groups(...kinds)) {
      const columns = group.columns.filter(({ sql }) => names.includes(sql));
      yield* this.#updates(group, columns, (column) => newValue(column, group));
    }
    for (const name of names) {
      this.#verifiedColumns.add(name);
    }
  }

  /** Restores the columns outside the key, in the rows that both sides have. */
  *update(): Generator<Write> {
    for (const group of this.#groups('changed', 'replaced', 'unlinked')) {
      yield* this.#updates(
        group,
        group.columns.filter(({ sql }) => !this.#isKey(sql)),
      );
    }
  }

  /** Gives changed rows their old keys. Until then, all statements find them by their current ones. */
  *rename(): Generator<Write> {
    for (const group of this.#groups('changed')) {
      yield* this.#updates(
        group,
        group.columns.filter(({ sql }) => this.#isKey(sql)),
      );
    }
  }

  #isKey(column: string): boolean {
    return this.#chosenRows.pair.liveKey.includes(column);
  }

  get restoresKeys(): boolean {
    return this.#groups('changed').some(({ columns }) => columns.some(({ sql }) => this.#isKey(sql)));
  }

  /** @param newValue SQL for the new value; default: that of the copy */
  *#updates(
    group: RowGroup,
    columns: readonly PairedColumn[],
    newValue?: (column: PairedColumn) => string,
  ): Generator<Write> {
    if (columns.length === 0) {
      return;
    }
    const { liveKey } = this.#chosenRows.pair;
    const { length: keys } = liveKey;
    const compared = columns.filter((column) => !this.#verifiedColumns.has(column.sql));
    const value = (i: number) => `quorate_values.column${i + 1}`;
    const conditions = [
      ...liveKey.map((name, i) => `${this.#quotedTable}.${name} = ${value(i)}`),
      ...compared.map(
        ({ sql }, i) => `${valueOrLengthSql(`${this.#quotedTable}.${sql}`)} IS ${value(keys + i)} COLLATE BINARY`,
      ),
    ];
    const changes = columns.map((column, i) => {
      return `${column.sql} = ${newValue?.(column) ?? value(keys + compared.length + i)}`;
    });
    const indexes = [compared, columns].map((columnList) => columnList.map((column) => group.columns.indexOf(column)));
    const cells = ({ key, live, copy }: ChosenRow) => [
      ...key,
      ...(indexes[0] ?? []).map((i) => valueOrLength(live[i] as StoredValue)),
      ...(newValue === undefined ? (indexes[1] ?? []).map((i) => copy[i] as StoredValue) : []),
    ];
    const head = `UPDATE OR ABORT ${this.#quotedTable} SET ${changes.join(', ')} FROM (VALUES`;
    yield* this.#batches(
      group,
      cells,
      (lines) => `${head}\n${lines}) AS quorate_values WHERE ${conditions.join(' AND ')}`,
    );
  }

  /** Inserts the rows that only the copy has. */
  *insert(): Generator<Write> {
    const { pair } = this.#chosenRows;
    const { columns, rowid, live } = pair;
    const names = columns.map(({ sql }) => sql);
    for (const group of this.#groups('missing')) {
      const insert = (extraColumns: readonly string[], where?: string) => {
        const head = `INSERT OR ABORT INTO ${this.#quotedTable} (${[...names, ...extraColumns].join(', ')}) VALUES`;
        return this.#batches(
          group,
          ({ copy }) => copy,
          (lines) => `${head}\n${lines}`,
          where,
          extraColumns,
        );
      };
      if (rowid === undefined) {
        yield* insert([]);
        continue;
      }
      // Another row may have got the rowid since. Such rows come last, because they get the next free one.
      const isOccupied = `EXISTS (SELECT 1 FROM ${live} AS taken WHERE taken.${rowid} = ${copyRowAlias}.${rowid})`;
      yield* insert([rowid], `NOT ${isOccupied}`);
      yield* insert([], isOccupied);
    }
    yield* this.#restoreSequence();
  }

  /** The counter of a dropped table, so that the keys of rows that were deleted earlier are not used again. */
  *#restoreSequence(): Generator<Write> {
    const { isDropped, autoincrement, name } = this.#chosenRows.pair;
    if (isDropped && autoincrement) {
      const select = `SELECT CAST(seq AS TEXT) AS seq FROM ${copySchema}.sqlite_sequence WHERE name = ? COLLATE NOCASE`;
      const seq = this.#db.prepare(select).get(name)?.['seq'] ?? 0;
      const sequenceRow = `sqlite_sequence WHERE name = ${quoteString(name)}`;
      yield { sql: `DELETE FROM ${sequenceRow}` };
      yield { sql: `INSERT INTO sqlite_sequence (name, seq) VALUES (${quoteString(name)}, ${seq})` };
    }
  }

  /** Deletes the rows that only the live database has. */
  *delete(): Generator<Write> {
    const { liveKey } = this.#chosenRows.pair;
    const key = liveKey.length === 1 ? liveKey[0] : `(${liveKey.join(', ')})`;
    for (const group of this.#groups('new')) {
      const sql = (lines: string) => `DELETE FROM ${this.#quotedTable} WHERE ${key} IN (VALUES ${lines})`;
      for (const write of this.#batches(group, (row) => row.key, sql)) {
        // The write has no expected row count, because some rows may already have been deleted with their parents.
        yield { sql: write.sql };
      }
    }
  }

  *#batches(
    group: RowGroup,
    cells: (row: ChosenRow) => readonly StoredValue[],
    sql: (lines: string) => string,
    where?: string,
    extraColumns?: readonly string[],
  ): Generator<Write> {
    const rows = this.#chosenRows.read(group, where, extraColumns);
    function* lines(): Generator<string> {
      for (const row of rows) {
        yield valuesTupleSql(cells(row));
      }
    }
    for (const batch of batchByLength(lines(), maxInsertLength)) {
      yield { sql: sql(batch.join(',\n')), rows: batch.length };
    }
  }

  #groups(...kinds: readonly RowGroup['kind'][]): RowGroup[] {
    return this.#chosenRows.restorableGroups().filter(({ kind }) => kinds.includes(kind));
  }
}

/** Longer values are compared by their length, because a statement that repeats them could exceed the size of a message. */
const maxComparedBytes = 64 * 1024;

function valueOrLengthSql(cell: string): string {
  return `iif(octet_length(${cell}) > ${maxComparedBytes}, octet_length(${cell}), ${cell})`;
}

function valueOrLength(value: StoredValue): StoredValue {
  const bytes = value instanceof RawText ? value.bytes : value;
  return bytes instanceof Uint8Array && bytes.length > maxComparedBytes ? BigInt(bytes.length) : value;
}
