import type { DatabaseSync, StatementSync } from 'node:sqlite';
import { quoteIdentifier } from '../../sql-text/interface.ts';
import { StatementCache } from '../driver/sqlite-statement.ts';
import type { SqlValue } from '../driver/types.ts';
import { RawText, type StoredValue } from '../encoding/byte-reader.ts';
import { changeFlags, rowItems } from '../encoding/operation-format.ts';
import { isRekeyed, type RowChange, setLength } from '../operations/row-changes.ts';
import type { StoredRow } from '../tables/stored-rows.ts';
import { type ColumnShape, collateClause, type TableShape, withKeyCollations } from '../tables/table-shape.ts';

/** Maximum number of prepared statements per table. */
const maxStatements = 100;

/**
 * Returns a function that gives the placeholders of one statement, in order. `rawTextPositions`: the positions of texts that are bound as
 * blobs.
 */
function placeholderGenerator(rawTextPositions: readonly number[]): () => string {
  let count = 0;
  return () => {
    count += 1;
    return rawTextPositions.includes(count - 1) ? `CAST(?${count} AS TEXT)` : `?${count}`;
  };
}

/**
 * Applies logged row changes to one table through cached prepared statements. The WHERE clause of an update or delete also compares the old
 * values, so that a row that differs from the primary's is detected instead of overwritten: two copies at the same position
 * must have the same content (invariant I7).
 */
export class TableWriter {
  readonly #db: DatabaseSync;
  readonly #table: TableShape;
  readonly #qualifiedName: string;
  readonly #statements = new StatementCache<{ readonly statement: StatementSync }>(maxStatements);
  readonly #parameters: SqlValue[] = [];
  #parameterCount = 0;
  readonly #rawTextPositions: number[] = [];

  constructor(db: DatabaseSync, table: TableShape) {
    this.#db = db;
    this.#table = table;
    this.#qualifiedName = `main.${quoteIdentifier(table.name)}`;
  }

  /**
   * Applies one change. False if no row has the key and the old values in the change.
   * @throws the error of node:sqlite if a new row conflicts with another one
   */
  apply(change: RowChange): boolean {
    this.#parameterCount = 0;
    setLength(this.#rawTextPositions, 0);
    // Records of earlier versions can flag their old values as outdated. The key alone then identifies the row.
    const checksOldValues = (change.flags & changeFlags.staleOldValues) === 0;
    switch (change.kind) {
      case rowItems.insert:
        this.#bindAll(change.key);
        this.#bindAll(change.after);
        break;
      case rowItems.delete:
        this.#bindAll(change.key);
        if (checksOldValues) {
          this.#bindAll(change.before);
        }
        break;
      default:
        this.#bindAll(change.newKey);
        this.#bindAll(change.after);
        this.#bindAll(change.key);
        if (checksOldValues) {
          this.#bindAll(change.before);
        }
    }
    setLength(this.#parameters, this.#parameterCount);
    return this.#statementFor(change).run(...this.#parameters).changes === 1n;
  }

  close(): void {
    this.#statements.clear();
  }

  #bindAll(values: readonly StoredValue[]): void {
    for (let i = 0; i < values.length; i++) {
      const value = values[i] as StoredValue;
      if (value instanceof RawText) {
        this.#rawTextPositions.push(this.#parameterCount);
        this.#parameters[this.#parameterCount++] = value.bytes;
      } else {
        this.#parameters[this.#parameterCount++] = value;
      }
    }
  }

  #statementFor(change: RowChange): StatementSync {
    const columns = change.kind === rowItems.update ? change.changedColumnsCacheKey : '';
    const shape = String.fromCharCode(change.kind | change.flags) + columns;
    const key = this.#rawTextPositions.length === 0 ? shape : `${shape}.${this.#rawTextPositions.join(',')}`;
    const cached = this.#statements.get(key);
    if (cached !== undefined) {
      return cached.statement;
    }
    const statement = this.#db.prepare(this.#buildSql(change, placeholderGenerator(this.#rawTextPositions)));
    this.#statements.set(key, { statement });
    return statement;
  }

  #buildSql(change: RowChange, nextPlaceholder: () => string): string {
    // This overrides the ON CONFLICT clauses of the table, such as ROLLBACK.
    const resolution = (change.flags & changeFlags.replace) === 0 ? 'ABORT' : 'REPLACE';
    switch (change.kind) {
      case rowItems.insert:
        return this.#insertSql(resolution, nextPlaceholder);
      case rowItems.delete:
        return `DELETE FROM ${this.#qualifiedName} WHERE ${this.#whereSql(change, this.#table.valueColumns, nextPlaceholder)}`;
      default:
        return this.#updateSql(change, resolution, nextPlaceholder);
    }
  }

  #insertSql(resolution: string, nextPlaceholder: () => string): string {
    const columns = [...this.#table.keyColumns, ...this.#table.valueColumns];
    const list = columns.map((column) => quoteIdentifier(column.name)).join(', ');
    return `INSERT OR ${resolution} INTO ${this.#qualifiedName} (${list}) VALUES (${columns.map(() => nextPlaceholder()).join(', ')})`;
  }

  #updateSql(change: RowChange, resolution: string, nextPlaceholder: () => string): string {
    const changed = change.changedColumns.map((i) => this.#table.valueColumns[i] as ColumnShape);
    const rekeyed = isRekeyed(change) ? this.#table.keyColumns : [];
    const assignments = [...rekeyed, ...changed].map(
      (column) => `${quoteIdentifier(column.name)} = ${nextPlaceholder()}`,
    );
    return `UPDATE OR ${resolution} ${this.#qualifiedName} SET ${assignments.join(', ')} WHERE ${this.#whereSql(change, changed, nextPlaceholder)}`;
  }

  #whereSql(change: RowChange, columns: readonly ColumnShape[], nextPlaceholder: () => string): string {
    const keys = withKeyCollations(this.#db, this.#table, this.#table.keyColumns).map((column) => {
      const parameter = nextPlaceholder();
      const keyMatches = `${quoteIdentifier(column.name)} = ${parameter}${collateClause(column)}`;
      return this.#table.keyedByPrimaryKey ? `${keyMatches} AND ${exactMatchSql(column, parameter)}` : keyMatches;
    });
    const checksOldValues = (change.flags & changeFlags.staleOldValues) === 0;
    const values = checksOldValues ? columns.map((column) => exactMatchSql(column, nextPlaceholder())) : [];
    return conjunction([...keys, ...values]);
  }
}

/** The change that inserts or deletes a whole row. */
export function wholeRowChange(
  kind: typeof rowItems.insert | typeof rowItems.delete,
  { key, values }: StoredRow,
): RowChange {
  const image = kind === rowItems.insert ? { before: [], after: values } : { before: values, after: [] };
  return { kind, flags: 0, key, newKey: [], changedColumns: [], changedColumnsCacheKey: '', ...image };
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
function exactMatchSql(column: ColumnShape, parameter: string): string {
  const name = quoteIdentifier(column.name);
  const same = `+${name} COLLATE BINARY IS ${parameter}`;
  // A column without affinity (`untyped`) keeps 1 and 1.0 apart, although they compare as equal.
  return column.untyped ? `${same} AND typeof(${name}) = typeof(${parameter})` : same;
}
