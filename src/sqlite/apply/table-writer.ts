import type { DatabaseSync, StatementSync } from 'node:sqlite';
import type { StoredRow } from '../digest/stored-rows.ts';
import { RawText, type StoredValue } from '../operations/byte-reader.ts';
import { changeFlags, rowItems } from '../operations/operation-format.ts';
import { isRekeyed, type RowChange } from '../operations/row-changes.ts';
import { type ColumnShape, collateClause, type TableShape } from '../schema/table-shape.ts';
import { quoteIdentifier } from '../sql/tokenizer.ts';
import { StatementCache } from '../statements/sqlite-statement.ts';
import type { SqlValue } from '../types.ts';

/** Maximum number of prepared statements per table. */
const maxStatements = 100;

/** Generates the parameters of one statement, in order; some are texts bound as blobs. */
function parametersWith(rawAt: ReadonlySet<number>): () => string {
  let count = 0;
  return () => {
    count += 1;
    return rawAt.has(count - 1) ? `CAST(?${count} AS TEXT)` : `?${count}`;
  };
}

/**
 * Applies row changes to one table through cached prepared statements. The WHERE clause of an update or delete also compares the old
 * values, so that a row that differs from the primary's is detected instead of overwritten (invariant I7).
 */
export class TableWriter {
  readonly #db: DatabaseSync;
  readonly #table: TableShape;
  readonly #name: string;
  readonly #statements = new StatementCache<{ readonly statement: StatementSync }>(maxStatements);
  readonly #parameters: SqlValue[] = [];
  readonly #rawAt = new Set<number>();

  constructor(db: DatabaseSync, table: TableShape) {
    this.#db = db;
    this.#table = table;
    this.#name = `main.${quoteIdentifier(table.name)}`;
  }

  /**
   * Applies one change. False if no row has the key and the old values in the change.
   * @throws the error of node:sqlite if a new row conflicts with another one
   */
  apply(change: RowChange): boolean {
    this.#parameters.length = 0;
    this.#rawAt.clear();
    const verified = (change.flags & changeFlags.unverified) === 0;
    switch (change.kind) {
      case rowItems.insert:
        this.#bindAll(change.key);
        this.#bindAll(change.after);
        break;
      case rowItems.delete:
        this.#bindAll(change.key);
        if (verified) {
          this.#bindAll(change.before);
        }
        break;
      default:
        this.#bindAll(change.newKey);
        this.#bindAll(change.after);
        this.#bindAll(change.key);
        if (verified) {
          this.#bindAll(change.before);
        }
    }
    return this.#statement(change).run(...this.#parameters).changes === 1n;
  }

  close(): void {
    this.#statements.clear();
  }

  #bindAll(values: readonly StoredValue[]): void {
    for (let i = 0; i < values.length; i++) {
      const value = values[i] as StoredValue;
      if (value instanceof RawText) {
        this.#rawAt.add(this.#parameters.length);
        this.#parameters.push(value.bytes);
      } else {
        this.#parameters.push(value);
      }
    }
  }

  #statement(change: RowChange): StatementSync {
    const columns = change.kind === rowItems.update ? change.changedKey : '';
    const shape = `${change.kind}.${change.flags}.${columns}`;
    const key = this.#rawAt.size === 0 ? shape : `${shape}.${[...this.#rawAt].join(',')}`;
    const known = this.#statements.get(key);
    if (known !== undefined) {
      return known.statement;
    }
    const statement = this.#db.prepare(this.#sql(change, parametersWith(this.#rawAt)));
    this.#statements.set(key, { statement });
    return statement;
  }

  #sql(change: RowChange, next: () => string): string {
    // This overrides the ON CONFLICT clauses of the table, such as ROLLBACK.
    const resolution = (change.flags & changeFlags.replace) === 0 ? 'ABORT' : 'REPLACE';
    switch (change.kind) {
      case rowItems.insert:
        return this.#insertSql(resolution, next);
      case rowItems.delete:
        return `DELETE FROM ${this.#name} WHERE ${this.#condition(change, this.#table.valueColumns, next)}`;
      default:
        return this.#updateSql(change, resolution, next);
    }
  }

  #insertSql(resolution: string, next: () => string): string {
    const columns = [...this.#table.keyColumns, ...this.#table.valueColumns];
    const list = columns.map((column) => quoteIdentifier(column.name)).join(', ');
    return `INSERT OR ${resolution} INTO ${this.#name} (${list}) VALUES (${columns.map(() => next()).join(', ')})`;
  }

  #updateSql(change: RowChange, resolution: string, next: () => string): string {
    const changed = change.changed.map((i) => this.#table.valueColumns[i] as ColumnShape);
    const rekeyed = isRekeyed(change) ? this.#table.keyColumns : [];
    const assignments = [...rekeyed, ...changed].map((column) => `${quoteIdentifier(column.name)} = ${next()}`);
    return `UPDATE OR ${resolution} ${this.#name} SET ${assignments.join(', ')} WHERE ${this.#condition(change, changed, next)}`;
  }

  #condition(change: RowChange, columns: readonly ColumnShape[], next: () => string): string {
    const keys = this.#table.keyColumns.map((column) => {
      const parameter = next();
      const found = `${quoteIdentifier(column.name)} = ${parameter}${collateClause(column)}`;
      return this.#table.keyedByPrimaryKey ? `${found} AND ${sameAs(column, parameter)}` : found;
    });
    const verified = (change.flags & changeFlags.unverified) === 0;
    const values = verified ? columns.map((column) => sameAs(column, next())) : [];
    return conjunction([...keys, ...values]);
  }
}

/** The change that inserts or deletes a whole row. */
export function wholeRow(kind: typeof rowItems.insert | typeof rowItems.delete, { key, values }: StoredRow): RowChange {
  const image = kind === rowItems.insert ? { before: [], after: values } : { before: values, after: [] };
  return { kind, flags: 0, key, newKey: [], changed: [], changedKey: '', ...image };
}

/** Maximum number of terms in a chain: SQLite's expression depth is limited to 1000, and each AND adds one level. */
const maxTerms = 200;

function conjunction(terms: readonly string[]): string {
  const groups: string[] = [];
  for (let start = 0; start < terms.length; start += maxTerms) {
    groups.push(terms.slice(start, start + maxTerms).join(' AND '));
  }
  return groups.length === 1 ? (groups[0] as string) : groups.map((group) => `(${group})`).join(' AND ');
}

/** True if the column has exactly this value: without collation and affinity, and with the same type where types matter. */
function sameAs(column: ColumnShape, parameter: string): string {
  const name = quoteIdentifier(column.name);
  const same = `+${name} COLLATE BINARY IS ${parameter}`;
  return column.untyped ? `${same} AND typeof(${name}) = typeof(${parameter})` : same;
}
