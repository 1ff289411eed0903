/**
 * Finds the changes of a statement without triggers and in bounded memory: the table is copied to a TEMP table on disk before the statement,
 * and SQLite compares both afterwards. This takes time for every row of the table, changed or not, so it is the last resort of the capture.
 */
import type { DatabaseSync } from 'node:sqlite';
import { foldCase, identifierOf, quoteIdentifier, tokenize } from '../../sql-text/interface.ts';
import { rowItems } from '../encoding/operation-format.ts';
import {
  type ColumnShape,
  collateClause,
  columnNames,
  type TableShape,
  uniqueColumns,
  withKeyCollations,
} from '../tables/table-shape.ts';
import { captureSql, equalColumnSql, unchangedColumnSql } from './capture-triggers.ts';

/** The rows of a table before a statement. A rollback removes the copy, too. */
export class TableCopy {
  readonly #db: DatabaseSync;
  readonly #table: TableShape;
  readonly #name: string;

  private constructor(db: DatabaseSync, table: TableShape) {
    this.#db = db;
    this.#table = table;
    this.#name = `temp._quorate_copy_${table.number}`;
  }

  static create(db: DatabaseSync, table: TableShape): TableCopy {
    const copy = new TableCopy(db, table);
    const keys = table.keyColumns.map(({ name }) => quoteIdentifier(name));
    const values = table.valueColumns.map(({ name }) => quoteIdentifier(name));
    const columns = [...keys, ...values].join(', ');
    // The columns have no types, so that SQLite converts no value.
    const definition = table.keyedByPrimaryKey
      ? `(${columns}, PRIMARY KEY (${keys.join(', ')})) WITHOUT ROWID`
      : `(${[`${keys[0]} INTEGER PRIMARY KEY`, ...values].join(', ')})`;
    db.exec(`CREATE TABLE ${copy.#name} ${definition}`);
    db.exec(`INSERT INTO ${copy.#name} SELECT ${columns} FROM main.${quoteIdentifier(table.name)}`);
    return copy;
  }

  /**
   * Queries that pass the differences to the capture functions, in an order that violates no unique constraint on a replica: deleted rows,
   * changed rows, new rows. If several rows get other unique values, a value may move between them, so they are deleted and inserted.
   */
  differenceQueries(): string[] {
    const table = this.#table;
    const current = `main.${quoteIdentifier(table.name)} AS new`;
    const earlier = `${this.#name} AS old`;
    const sameKey = this.#sameKeySql();
    const pairs = `${current} CROSS JOIN ${earlier} WHERE ${sameKey}`;
    const keepsUnique = this.#keepsUniqueValuesSql(pairs);
    const lacksMatchIn = (rows: string) => `NOT EXISTS (SELECT 1 FROM ${rows} WHERE ${sameKey} AND ${keepsUnique})`;
    const isUnchanged = allOf([...table.keyColumns, ...table.valueColumns].map(unchangedColumnSql));
    return [
      `SELECT (${captureSql(table, rowItems.delete, ['old'])}) FROM ${earlier} WHERE ${lacksMatchIn(current)}`,
      `SELECT (${captureSql(table, rowItems.update, ['old', 'new'])}) FROM ${pairs} AND ${keepsUnique} AND NOT ${isUnchanged}`,
      `SELECT (${captureSql(table, rowItems.insert, ['new'])}) FROM ${current} WHERE ${lacksMatchIn(earlier)}`,
    ];
  }

  drop(): void {
    this.#db.exec(`DROP TABLE ${this.#name}`);
  }

  /** Each key column is compared in two forms, because an index is only used with its own collation and affinity. */
  #sameKeySql(): string {
    const terms = withKeyCollations(this.#db, this.#table, this.#table.keyColumns).flatMap((column) => {
      const name = quoteIdentifier(column.name);
      return [
        `new.${name} = +old.${name}${collateClause(column)}`,
        `old.${name} = +new.${name}`,
        equalColumnSql(column),
      ];
    });
    return terms.join(' AND ');
  }

  /** The condition for a pair of rows that can be logged as an update. A single row can take no value from another changed one. */
  #keepsUniqueValuesSql(pairs: string): string {
    const columns = columnsOfUniqueIndexes(this.#db, this.#table);
    if (columns.length === 0) {
      return '1';
    }
    const condition = allOf(columns.map(equalColumnSql));
    const secondRow = this.#db.prepare(`SELECT 1 FROM ${pairs} AND NOT ${condition} LIMIT 1 OFFSET 1`).get();
    return secondRow === undefined ? '1' : condition;
  }
}

/** A chain of AND would exceed SQLite's limit for the depth of an expression in a table with many columns. */
function allOf(conditions: readonly string[]): string {
  return `CASE ${conditions.map((condition) => `WHEN NOT (${condition}) THEN 0`).join(' ')} ELSE 1 END`;
}

/** The value columns that decide whether two rows conflict, including those in the condition of a partial index. */
function columnsOfUniqueIndexes(db: DatabaseSync, table: TableShape): readonly ColumnShape[] {
  const select = `SELECT s.sql FROM pragma_index_list(?, 'main') l JOIN main.sqlite_schema s ON s.name = l.name
    WHERE l."unique" AND l.partial AND s.type = 'index'`;
  const partialIndexes = db.prepare(select).all(table.name);
  const sql = partialIndexes.map((index) => index.sql).join('\n');
  const mentioned = new Set(tokenize(sql).map((token) => foldCase(identifierOf(sql, token))));
  const stored = new Set([...table.keyColumns, ...table.valueColumns].map(({ name }) => name));
  const mentionsGenerated = columnNames(db, table).some((name) => !stored.has(name) && mentioned.has(foldCase(name)));
  const indexed = uniqueColumns(db, table);
  return table.valueColumns.filter(
    ({ name }, i) => mentionsGenerated || indexed.has(i) || mentioned.has(foldCase(name)),
  );
}
