import { createHash } from 'node:crypto';
import type { DatabaseSync } from 'node:sqlite';
import { firstKeyword } from '../sql/tokenizer.ts';
import { hasTable, isInternalName, suspendedTriggersTable } from './internal-schema.ts';
import { canonicalRow, compareRows, isLogical, type SchemaRow } from './schema-hash.ts';
import { droppedObject, isDroppedWith } from './schema-statements.ts';

/** A schema row with derived values. */
interface SchemaEntry extends SchemaRow {
  /** The rowid; for a suspended trigger its position, as a negative number. */
  readonly id: number;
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
 * All rows of the schema, including suspended triggers. After a statement, only the rows that it may have changed are read,
 * because reading thousands of rows takes longer than the statement itself.
 */
export class SchemaRows {
  readonly #all: readonly SchemaEntry[];
  /** Rows declared by users, in the order of the hash. */
  readonly #logical: readonly SchemaEntry[];
  #hash: bigint | undefined;

  private constructor(all: readonly SchemaEntry[], logical: readonly SchemaEntry[]) {
    this.#all = all;
    this.#logical = logical;
  }

  static read(db: DatabaseSync): SchemaRows {
    const rows = [
      ...select(db, selectSql, 0),
      ...(hasTable(db, suspendedTriggersTable) ? select(db, selectSuspendedSql, 0) : []),
    ];
    return new SchemaRows(rows, rows.filter(isLogical).sort(compareRows));
  }

  /** The changes of a schema statement: CREATE adds rows at the end, DROP removes rows, others may rewrite any. */
  changeBy(db: DatabaseSync, sql: string): SchemaChange {
    const keyword = firstKeyword(sql);
    const change = keyword === 'CREATE' ? this.#withAdded(db) : keyword === 'DROP' ? this.#without(sql) : undefined;
    const count = db.prepare(countSql, { readBigInts: false }).get()?.count;
    return change !== undefined && change.rows.#all.length === count ? change : SchemaRows.read(db).changeSince(this);
  }

  changeSince(before: SchemaRows | undefined): SchemaChange {
    const all = before === undefined ? [] : before.#all;
    const had = new Set(all.map((row) => row.canonical));
    const has = new Set(this.#all.map((row) => row.canonical));
    return {
      rows: this,
      removed: all.filter((row) => !has.has(row.canonical)),
      added: this.#all.filter((row) => !had.has(row.canonical)),
    };
  }

  /** In the order of their creation, with suspended triggers. */
  get all(): readonly SchemaRow[] {
    return this.#all;
  }

  /** First 8 bytes of the SHA-256 of the logical rows, as an unsigned number: see `docs/operations-format.md`. */
  get hash(): bigint {
    this.#hash ??= createHash('sha256')
      .update(this.#logical.map((row) => row.canonical).join(''), 'utf8')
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
    const theirs = other.#logical;
    return (
      this.#logical.length === theirs.length && this.#logical.every((row, i) => row.canonical === theirs[i]?.canonical)
    );
  }

  /** Triggers declared by users. */
  get triggers(): readonly SchemaRow[] {
    return this.#logical.filter((row) => row.type === 'trigger');
  }

  /** The SQL of the indexes of each of these tables. */
  indexSql(tables: ReadonlySet<string>): Map<string, string> {
    const indexes = this.#logical.filter((row) => row.type === 'index' && tables.has(row.tbl_name));
    const byTable = Map.groupBy(indexes, (row) => row.tbl_name);
    return new Map([...tables].map((name) => [name, (byTable.get(name) ?? []).map((row) => row.sql).join(';')]));
  }

  #withAdded(db: DatabaseSync): SchemaChange {
    const ids = this.#all.map((row) => row.id);
    const last = ids.reduce((a, b) => Math.max(a, b), 0);
    const lastSuspended = ids.reduce((a, b) => Math.max(a, -b), 0);
    const rows = [...select(db, selectSql, last), ...select(db, selectSuspendedSql, lastSuspended)];
    const logical = [...this.#logical];
    for (const row of rows.filter(isLogical)) {
      logical.splice(insertionIndex(row, logical), 0, row);
    }
    return { rows: new SchemaRows([...this.#all, ...rows], logical), removed: [], added: rows };
  }

  #without(sql: string): SchemaChange {
    const dropped = droppedObject(sql);
    const removed = new Set<SchemaRow>(this.#all.filter((row) => isDroppedWith(dropped, row)));
    const stays = (row: SchemaEntry) => !removed.has(row);
    return {
      rows: new SchemaRows(this.#all.filter(stays), this.#logical.filter(stays)),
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
    if (compareRows(sorted[middle] as SchemaRow, row) < 0) {
      low = middle + 1;
    } else {
      high = middle;
    }
  }
  return low;
}

function select(db: DatabaseSync, sql: string, after: number): SchemaEntry[] {
  const rows = db.prepare(sql, { readBigInts: false }).all(after) as unknown as (SchemaRow & { id: number })[];
  return rows.map((row) => ({ ...row, canonical: canonicalRow(row) }));
}
