import { createHash } from 'node:crypto';
import type { DatabaseSync } from 'node:sqlite';
import { firstKeyword } from '../../sql-text/interface.ts';
import { hasTable, isInternalName, suspendedTriggersTable } from './internal-schema.ts';
import { canonicalRow, compareSchemaRows, isUserDeclared, type SchemaRow } from './schema-hash.ts';
import { isDroppedWith, parseDrop } from './schema-statements.ts';

/** A schema row with derived values. */
interface SchemaEntry extends SchemaRow {
  /** The rowid; for a suspended trigger its position, as a negative number. */
  readonly id: number;
  /** The row as one text, for comparing and hashing it. */
  readonly canonical: string;
}

/** Changes since the schema was last read. A rewritten row is removed and added. */
export interface SchemaChange {
  readonly rows: SchemaRows;
  readonly removed: readonly SchemaRow[];
  readonly added: readonly SchemaRow[];
}

const selectSql = 'SELECT rowid AS id, type, name, tbl_name, sql FROM main.sqlite_schema WHERE rowid > ?';
const selectSuspendedSql = `
  SELECT -position AS id, 'trigger' AS type, name, tbl_name, sql FROM main.${suspendedTriggersTable} WHERE position > ?`;

const countSql = `
  SELECT (SELECT count(*) FROM main.sqlite_schema) + (SELECT count(*) FROM main.${suspendedTriggersTable}) AS count`;

/**
 * An immutable copy of the rows of `sqlite_schema` and of the suspended triggers, with their hash. Suspended triggers are those that a
 * replica has moved from `sqlite_schema` to an internal table, so that they do not fire when it applies the log.
 *
 * After a statement, only the rows that it may have changed are read, because reading thousands of rows takes longer than the statement
 * itself.
 */
export class SchemaRows {
  readonly #all: readonly SchemaEntry[];
  /** Rows declared by users, in the order of the hash. */
  readonly #userRows: readonly SchemaEntry[];
  #hash: bigint | undefined;

  private constructor(all: readonly SchemaEntry[], userRows: readonly SchemaEntry[]) {
    this.#all = all;
    this.#userRows = userRows;
  }

  static read(db: DatabaseSync): SchemaRows {
    const rows = [
      ...selectEntries(db, selectSql, 0),
      ...(hasTable(db, suspendedTriggersTable) ? selectEntries(db, selectSuspendedSql, 0) : []),
    ];
    return new SchemaRows(rows, rows.filter(isUserDeclared).sort(compareSchemaRows));
  }

  /** The changes of a schema statement: CREATE adds rows at the end, DROP removes rows, others may rewrite any. */
  readChangeAfter(db: DatabaseSync, sql: string): SchemaChange {
    const keyword = firstKeyword(sql);
    const change =
      keyword === 'CREATE' ? this.#changeAfterCreate(db) : keyword === 'DROP' ? this.#changeAfterDrop(sql) : undefined;
    const count = db.prepare(countSql, { readBigInts: false }).get()?.count;
    return change !== undefined && change.rows.#all.length === count ? change : SchemaRows.read(db).changeSince(this);
  }

  changeSince(before: SchemaRows | undefined): SchemaChange {
    const all = before === undefined ? [] : before.#all;
    const oldRows = new Set(all.map((row) => row.canonical));
    const newRows = new Set(this.#all.map((row) => row.canonical));
    return {
      rows: this,
      removed: all.filter((row) => !newRows.has(row.canonical)),
      added: this.#all.filter((row) => !oldRows.has(row.canonical)),
    };
  }

  /** In the order of their creation, with suspended triggers. */
  get all(): readonly SchemaRow[] {
    return this.#all;
  }

  /** First 8 bytes of the SHA-256 of the rows that users have declared, as an unsigned number: see `docs/internals/operations-format.md`. */
  get hash(): bigint {
    this.#hash ??= createHash('sha256')
      .update(this.#userRows.map((row) => row.canonical).join(''), 'utf8')
      .digest()
      .readBigUInt64BE(0);
    return this.#hash;
  }

  /** Names of tables, views, indexes and triggers with the internal prefix. */
  get internalNames(): string[] {
    return this.#all.flatMap(({ name }) => (isInternalName(name) ? [name] : []));
  }

  /** Whether the declarations of users are the same. */
  equals(other: SchemaRows): boolean {
    const otherRows = other.#userRows;
    return (
      this.#userRows.length === otherRows.length &&
      this.#userRows.every((row, i) => row.canonical === otherRows[i]?.canonical)
    );
  }

  /** Triggers declared by users. */
  get triggers(): readonly SchemaRow[] {
    return this.#userRows.filter((row) => row.type === 'trigger');
  }

  /** The SQL of the indexes of each of these tables. */
  indexSqlByTable(tables: ReadonlySet<string>): Map<string, string> {
    const indexes = this.#userRows.filter((row) => row.type === 'index' && tables.has(row.tbl_name));
    const byTable = Map.groupBy(indexes, (row) => row.tbl_name);
    return new Map([...tables].map((name) => [name, (byTable.get(name) ?? []).map((row) => row.sql).join(';')]));
  }

  #changeAfterCreate(db: DatabaseSync): SchemaChange {
    const ids = this.#all.map((row) => row.id);
    const lastRowid = ids.reduce((a, b) => Math.max(a, b), 0);
    const lastSuspendedPosition = ids.reduce((a, b) => Math.max(a, -b), 0);
    const rows = [
      ...selectEntries(db, selectSql, lastRowid),
      ...selectEntries(db, selectSuspendedSql, lastSuspendedPosition),
    ];
    const userRows = [...this.#userRows];
    for (const row of rows.filter(isUserDeclared)) {
      userRows.splice(insertionIndex(row, userRows), 0, row);
    }
    return { rows: new SchemaRows([...this.#all, ...rows], userRows), removed: [], added: rows };
  }

  #changeAfterDrop(sql: string): SchemaChange {
    const dropped = parseDrop(sql);
    const removed = new Set<SchemaRow>(this.#all.filter((row) => isDroppedWith(dropped, row)));
    const stays = (row: SchemaEntry) => !removed.has(row);
    return {
      rows: new SchemaRows(this.#all.filter(stays), this.#userRows.filter(stays)),
      removed: [...removed],
      added: [],
    };
  }
}

/** Position for inserting a row into rows in the order of the hash. */
function insertionIndex(row: SchemaRow, sorted: readonly SchemaRow[]): number {
  let low = 0;
  let high = sorted.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (compareSchemaRows(sorted[middle] as SchemaRow, row) < 0) {
      low = middle + 1;
    } else {
      high = middle;
    }
  }
  return low;
}

function selectEntries(db: DatabaseSync, sql: string, afterId: number): SchemaEntry[] {
  const rows: unknown = db.prepare(sql, { readBigInts: false, returnArrays: true }).all(afterId);
  return (rows as [number, string, string, string, string | null][]).map(([id, type, name, tbl_name, sql]) => {
    const canonical = canonicalRow({ type, name, tbl_name, sql });
    return { id, type, name, tbl_name, sql, canonical };
  });
}
