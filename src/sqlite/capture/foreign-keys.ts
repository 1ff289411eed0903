/**
 * Foreign-key checks that replication needs besides those of SQLite. Deferred keys must be checked for each client transaction of a batch,
 * which shares one COMMIT. And the TEMP triggers that capture changed rows for the log change which statements SQLite accepts.
 */
import type { DatabaseSync, StatementSync } from 'node:sqlite';
import { foldCase, quoteIdentifier, tokenize, verbOf } from '../../sql-text/interface.ts';
import { foreignKeyViolationError } from '../driver/sqlite-errors.ts';
import type { StoredValue } from '../encoding/byte-reader.ts';
import { deferredProbeFunctionName } from '../statements/internal-functions.ts';
import { hasTable } from '../tables/internal-schema.ts';
import { convertsParentKey } from '../tables/net-tables.ts';
import { keyCondition } from '../tables/stored-rows.ts';
import type { SchemaSnapshot } from '../tables/table-catalogue.ts';
import type { ForeignKeyShape, TableShape } from '../tables/table-shape.ts';

const parentTable = 'temp._quorate_parent';
const childTable = 'temp._quorate_child';

/**
 * The probe tables. When the key of a row changes, SQLite always searches for children of the old key. For children of the new key it
 * searches only while it has counted violations. Each search evaluates the generated column, whose function counts the calls.
 */
const createProbeTablesSql = `
  CREATE TABLE ${parentTable} (id INTEGER PRIMARY KEY);
  CREATE TABLE ${childTable} (
    p REFERENCES _quorate_parent DEFERRABLE INITIALLY DEFERRED,
    seen AS (${deferredProbeFunctionName}(p)) REFERENCES _quorate_parent DEFERRABLE INITIALLY DEFERRED
  );
  INSERT INTO ${parentTable} VALUES (1);
  INSERT INTO ${childTable} VALUES (NULL);`;

/**
 * Detects violated deferred foreign keys at the end of a client transaction. SQLite itself would only refuse the COMMIT of the whole batch,
 * when the transaction is already in the log.
 *
 * node:sqlite does not expose SQLite's count of violations. But only if the count is not zero does SQLite search for children that gain a
 * parent through a changed key. So this changes a key in two small TEMP tables, and counts the searches.
 */
export class DeferredForeignKeys {
  readonly #changeKey: StatementSync;
  #searchCount = 0;

  constructor(db: DatabaseSync) {
    db.function(deferredProbeFunctionName, { deterministic: true, varargs: true }, () => {
      this.#searchCount++;
      return null;
    });
    db.exec(createProbeTablesSql);
    this.#changeKey = db.prepare(`UPDATE ${parentTable} SET id = -id`);
  }

  /**
   * SQLite refuses a COMMIT unless the count is zero. The count can be negative, too: once there is a violation, SQLite also
   * subtracts rows that lacked a parent before the transaction and get one.
   * @throws QuorateError CONSTRAINT_VIOLATION
   */
  check(): void {
    this.#searchCount = 0;
    this.#changeKey.run();
    if (this.#searchCount > 1) {
      throw foreignKeyViolationError(
        'A row has no parent at the end of the transaction. To list such rows, run PRAGMA foreign_key_check in the transaction.',
      );
    }
  }
}

const isEnforcedImmediatelySql =
  'SELECT 1 FROM pragma_foreign_keys, pragma_defer_foreign_keys WHERE foreign_keys AND NOT defer_foreign_keys';

/**
 * Finds new rows without a parent that SQLite accepts, in tables whose keys it converts to the type of their children.
 *
 * Without triggers, SQLite refuses the first violation. With triggers it counts them, and a new row whose converted key another row
 * already has counts as the parent that a child seemed to lack.
 */
export class MissingParentCheck {
  readonly #db: DatabaseSync;
  readonly #table: TableShape;
  readonly #checkedForeignKeys: readonly CheckedForeignKey[];
  /** Statements by their SQL. Prepared when needed: without enforcement, the parent key may not exist. */
  readonly #statements = new Map<string, StatementSync>();

  constructor(db: DatabaseSync, table: TableShape, { tables }: SchemaSnapshot) {
    this.#db = db;
    this.#table = table;
    const all = [...tables.values()];
    const isConverted = all.some((child) =>
      child.foreignKeys.some(
        (key) => foldCase(key.parent) === table.foldedName && convertsParentKey(child, key, table),
      ),
    );
    this.#checkedForeignKeys = (isConverted && !table.hasDeferredForeignKeys ? table.foreignKeys : []).map((key) => {
      const parent = all.find(({ foldedName }) => foldedName === foldCase(key.parent));
      return {
        parent: parent?.name ?? key.parent,
        columns: key.columns.map(foldCase),
        orphanSql: orphanSql(table, key, parent),
      };
    });
  }

  /**
   * @param key of a row that the last statement has written
   * @param changed positions of its changed value columns; undefined for a new row
   * @throws QuorateError CONSTRAINT_VIOLATION
   */
  check(key: readonly StoredValue[], changed: readonly number[] | undefined): void {
    const names = changed?.map((position) => foldCase(this.#table.valueColumns[position]?.name ?? ''));
    const affected = this.#checkedForeignKeys.filter(
      ({ columns }) => names === undefined || columns.some((column) => names.includes(column)),
    );
    if (affected.length === 0 || this.#prepareCached(isEnforcedImmediatelySql).get() === undefined) {
      return;
    }
    if (affected.some((foreignKey) => this.#isOrphan(foreignKey, key))) {
      throw foreignKeyViolationError();
    }
  }

  #isOrphan(foreignKey: CheckedForeignKey, key: readonly StoredValue[]): boolean {
    const { condition, parameters } = keyCondition(this.#table.keyColumns, '=', key);
    try {
      return this.#prepareCached(`${foreignKey.orphanSql} AND ${condition}`).get(...parameters) !== undefined;
    } catch (error) {
      if (hasTable(this.#db, foreignKey.parent)) {
        throw error;
      }
      // The statement was DROP TABLE of the parent, whose foreign-key actions have changed this row. SQLite has checked those.
      return false;
    }
  }

  #prepareCached(sql: string): StatementSync {
    const statement = this.#statements.get(sql) ?? this.#db.prepare(sql);
    this.#statements.set(sql, statement);
    return statement;
  }
}

interface CheckedForeignKey {
  readonly parent: string;
  /** In lower case. */
  readonly columns: readonly string[];
  /** Selects the rows without a parent. */
  readonly orphanSql: string;
}

/** Selects the rows `c` of a table that lack the parent of a foreign key; a condition can follow. */
export function orphanSql(
  { name }: TableShape,
  { parent, columns, parentColumns }: ForeignKeyShape,
  shape: TableShape | undefined,
): string {
  const parents = parentColumns.length > 0 ? parentColumns : (shape?.primaryKey ?? []);
  const pairs = columns.map((column, i) => [quoteIdentifier(column), quoteIdentifier(parents[i] ?? '')] as const);
  const isSet = pairs.map(([child]) => `c.${child} IS NOT NULL`).join(' AND ');
  const isParent = pairs.map(([child, key]) => `p.${key} = +c.${child}`).join(' AND ');
  return (
    `SELECT 1 FROM main.${quoteIdentifier(name)} AS c WHERE ${isSet} ` +
    `AND NOT EXISTS (SELECT 1 FROM main.${quoteIdentifier(parent)} AS p WHERE ${isParent})`
  );
}

const mismatchErrorPattern = /^foreign key mismatch - ".*" referencing "(.*)"$/s;

/**
 * The table of an INSERT that failed only because of its capture triggers.
 *
 * A foreign key may refer to columns that are not unique yet. SQLite then still inserts single rows into the parent, but not if a
 * trigger could write more of them.
 */
export function parentWithoutUniqueKey(
  error: unknown,
  sql: string,
  { tables }: SchemaSnapshot,
): TableShape | undefined {
  const [, quoted] = mismatchErrorPattern.exec(error instanceof Error ? error.message : '') ?? [];
  if (quoted === undefined || !['INSERT', 'REPLACE'].includes(verbOf(sql))) {
    return undefined;
  }
  const name = foldCase(quoted.replaceAll('""', '"'));
  return [...tables.values()].find((table) => table.foldedName === name);
}

/** Whether the row that an INSERT writes has the last rowid afterwards. An upsert may change another row. */
export function setsLastRowid(table: TableShape, sql: string): boolean {
  return !table.keyedByPrimaryKey && !tokenize(sql).some(({ text }) => text === 'DO');
}
