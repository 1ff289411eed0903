/**
 * The schema in relation to the log: the history of table definitions by which old records are read, a past schema rebuilt in memory, and
 * the restricted execution of logged SQL.
 */
import { type DatabaseSync, constants as sqlite } from 'node:sqlite';
import { QuorateError } from '../../errors/interface.ts';
import { foldCase, tokenize } from '../../sql-text/interface.ts';
import { clearAuthorizerAndClose, openDatabaseFile } from '../files/database-file.ts';
import { changesSchema, type TableReference } from '../operations/row-changes.ts';
import { pragmaRefusal } from '../sql/pragmas.ts';
import { createInternalTables, schemaHistoryTable } from '../tables/internal-schema.ts';
import type { ColumnRename } from '../tables/schema-statements.ts';
import { type SchemaSnapshot, TableCatalogue } from '../tables/table-catalogue.ts';
import type { TableShape } from '../tables/table-shape.ts';
import { type TableSuccessor, tableSuccessors } from './table-successors.ts';

/** Number of schema changes that are kept. */
const maxStoredChanges = 1000;

/** CREATE statements by the names of the tables. Creating a virtual table also creates its shadow tables. */
export type TableDefinitions = ReadonlyMap<string, string>;

/**
 * One table in a stored schema change. Earlier versions of Quorate store and read fewer fields.
 *
 * - `sql`: its definition before the change; null if the change has created it.
 * - `renames`: the columns that the change has renamed or dropped.
 * - `next`: its new name, if that differs; '' if it was dropped. A created table with its own name here continues a dropped one.
 * - `isRebuilt`: whether the change has copied its rows into a new table.
 */
type ReplacedTable = readonly [
  name: string,
  sql: string | null,
  renames?: readonly ColumnRename[],
  next?: string,
  isRebuilt?: boolean,
];

/**
 * The tables that older records of the log refer to, found by the schema hash in a record.
 *
 * Each schema change stores the definitions that it replaced, in its own transaction. Replicas do the same when they apply it, and
 * snapshots contain the result. Going back from the current schema, change by change, gives all earlier ones.
 */
export class SchemaHistory {
  readonly #db: DatabaseSync;

  constructor(db: DatabaseSync) {
    this.#db = db;
  }

  /**
   * Call this inside the transaction that changed the schema.
   * @param operations those of the transaction
   */
  recordChange(before: SchemaSnapshot, after: SchemaSnapshot, operations: Uint8Array): void {
    if (before === after || (before.rows.hash === after.rows.hash && !replacesTables(operations))) {
      return;
    }
    const last = this.#db
      .prepare(`SELECT number, next_hash FROM main.${schemaHistoryTable} ORDER BY number DESC LIMIT 1`)
      .get();
    if (last !== undefined && last.next_hash !== toSignedInt64(before.rows.hash)) {
      // Quorate 0.1.0 has changed the schema meanwhile, without storing it.
      this.#db.exec(`DELETE FROM main.${schemaHistoryTable}`);
    }
    const number = Number(last?.number ?? 0) + 1;
    const tables = replacedTables(before, after, this.#withMultiTransactionRebuilds(tableSuccessors(operations)));
    this.#db
      .prepare(`INSERT INTO main.${schemaHistoryTable} VALUES (?, ?, ?, ?)`)
      .run(number, toSignedInt64(before.rows.hash), toSignedInt64(after.rows.hash), JSON.stringify(tables));
    this.#db.prepare(`DELETE FROM main.${schemaHistoryTable} WHERE number <= ?`).run(number - maxStoredChanges);
  }

  /**
   * Recognizes a rebuild of a table that is spread over several transactions: a migration creates a new table, drops the old one, and gives
   * the new one its name. The old table then counts as rebuilt instead of dropped.
   */
  #withMultiTransactionRebuilds(successors: ReadonlyMap<string, TableSuccessor>): ReadonlyMap<string, TableSuccessor> {
    const renamed = [...successors].filter(([before, { name = before }]) => foldCase(name) !== before);
    const sql = `SELECT tables FROM main.${schemaHistoryTable} WHERE tables <> '[]' ORDER BY number DESC LIMIT 2`;
    const rows = renamed.length === 0 ? [] : this.#db.prepare(sql).all();
    const [last = [], secondLastChange = []] = rows.map(({ tables }) => JSON.parse(String(tables)) as ReplacedTable[]);
    const hasTableIn = (change: readonly ReplacedTable[], name: string, isSame: (table: ReplacedTable) => boolean) =>
      change.some((table) => foldCase(table[0]) === name && isSame(table));
    const result = new Map(successors);
    for (const [name, { name: next = '' }] of renamed) {
      const target = foldCase(next);
      const wasCreatedIn = (change: readonly ReplacedTable[]) =>
        hasTableIn(change, name, ([, definition]) => definition === null);
      const isDroppedNow = successors.get(target)?.name === undefined && successors.has(target);
      const wasDropped = hasTableIn(last, target, ([, , , successor]) => successor === '');
      if (
        (isDroppedNow && wasCreatedIn(last)) ||
        (wasDropped && (wasCreatedIn(last) || wasCreatedIn(secondLastChange)))
      ) {
        result.set(name, { name: undefined, renames: [] });
        result.set(target, { name: next, renames: [], isRebuilt: true });
      }
    }
    return result;
  }

  /** The tables when the schema had this hash; undefined if that is not known. */
  tablesAt(hash: bigint, current: SchemaSnapshot): TableDefinitions | undefined {
    const tables = new Map(definitions(current));
    let reachedHash = current.rows.hash;
    const changes = this.#db.prepare(
      `SELECT hash, next_hash, tables FROM main.${schemaHistoryTable} ORDER BY number DESC`,
    );
    for (const change of reachedHash === hash ? [] : changes.iterate()) {
      if (change.next_hash !== toSignedInt64(reachedHash)) {
        return undefined;
      }
      reachedHash = BigInt.asUintN(64, change.hash as bigint);
      for (const [name, sql] of JSON.parse(change.tables as string) as ReplacedTable[]) {
        if (sql === null) {
          tables.delete(name);
        } else {
          tables.set(name, sql);
        }
      }
      if (reachedHash === hash) {
        break;
      }
    }
    return reachedHash === hash ? tables : undefined;
  }

  /** The hash of the schema before the oldest stored change that resulted in `hash`. */
  hashBefore(hash: bigint): bigint | undefined {
    const select = `SELECT hash FROM main.${schemaHistoryTable} WHERE next_hash = ? ORDER BY number LIMIT 1`;
    const row = this.#db.prepare(select, { readBigInts: true }).get(toSignedInt64(hash));
    return row && BigInt.asUintN(64, row.hash as bigint);
  }

  /** How many changes ago the schema had this hash, the latest time first. It can have had it several times. */
  changeCountsSince(hash: bigint, current: SchemaSnapshot): number[] {
    const changes = this.#db.prepare(`SELECT hash FROM main.${schemaHistoryTable} ORDER BY number DESC`).all();
    const hashes = [toSignedInt64(current.rows.hash), ...changes.map((change) => BigInt(change.hash as bigint))];
    return hashes.flatMap((candidate, age) => (candidate === toSignedInt64(hash) ? [age] : []));
  }

  /** What became of a table in the last `age` schema changes. */
  successorOf(age: number, table: string): TableSuccessor {
    const sql = `SELECT tables FROM main.${schemaHistoryTable} ORDER BY number DESC LIMIT ?`;
    const changes = this.#db.prepare(sql).all(age);
    const replaced = changes.map(({ tables }) => JSON.parse(String(tables)) as ReplacedTable[]);
    return replaced.reduceRight(successorAfter, { name: table, renames: [] });
  }

  /** Whether any known change has rebuilt a table with this name. */
  hasRebuilt(table: string): boolean {
    const changes = this.#db.prepare(`SELECT tables FROM main.${schemaHistoryTable}`).all();
    return changes
      .flatMap(({ tables }) => JSON.parse(String(tables)) as ReplacedTable[])
      .some((replaced) => {
        const [, , , next, isRebuilt] = replaced;
        return foldCase(next ?? '') === foldCase(table) && (isRebuilt || recreatesDroppedTable(replaced));
      });
  }
}

interface TrackedSuccessor extends TableSuccessor {
  /** Its name if the last change has dropped it. */
  readonly droppedName?: string;
}

/** What became of a table after one more change. */
function successorAfter(succession: TrackedSuccessor, change: readonly ReplacedTable[]): TrackedSuccessor {
  const { name, renames, droppedName, isRebuilt = false } = succession;
  if (name === undefined) {
    const recreated = change.find(
      (table) => recreatesDroppedTable(table) && foldCase(table[0]) === foldCase(droppedName ?? ''),
    );
    return { name: recreated?.[0], renames, isRebuilt: true };
  }
  const replaced = change.find(([before]) => foldCase(before) === foldCase(name));
  const [, , newRenames = [], next = name, isRebuiltNow = false] = replaced ?? [name, ''];
  return next === ''
    ? { name: undefined, renames, droppedName: name }
    : { name: next, renames: [...renames, ...newRenames], isRebuilt: isRebuilt || isRebuiltNow };
}

function recreatesDroppedTable([name, sql, , next]: ReplacedTable): boolean {
  return sql === null && next === name;
}

/** A hash as it is stored, because SQLite has only signed integers. */
function toSignedInt64(hash: bigint): bigint {
  return BigInt.asIntN(64, hash);
}

function definitions({ tables }: SchemaSnapshot): [string, string][] {
  return [...tables.values()].flatMap(({ kind, name, sql }) => (kind === 'shadow' ? [] : [[name, sql]]));
}

/** The tables that a change has dropped, altered or created. */
function replacedTables(
  before: SchemaSnapshot,
  after: SchemaSnapshot,
  successors: ReadonlyMap<string, TableSuccessor>,
): ReplacedTable[] {
  const replaced = definitions(before).flatMap(([name, sql]): ReplacedTable[] => {
    const successor = successors.get(foldCase(name));
    const isSame = after.tables.get(name)?.sql === sql;
    if (successor === undefined) {
      return isSame ? [] : [[name, sql]];
    }
    const { name: next = '', renames, isRebuilt } = successor;
    if (isRebuilt) {
      return [[name, sql, renames, next, isRebuilt]];
    }
    return [foldCase(next) === foldCase(name) ? [name, sql, renames] : [name, sql, renames, next]];
  });
  const created = definitions(after).filter(([name]) => !before.tables.has(name));
  const added = created.map(([name]): ReplacedTable => {
    return successors.get(foldCase(name))?.name === undefined ? [name, null] : [name, null, [], name];
  });
  return [...replaced, ...added].sort(([a], [b]) => (a < b ? -1 : 1));
}

/** Whether a transaction has dropped, renamed or rebuilt tables or columns, also if the schema is the same again. */
export function replacesTables(operations: Uint8Array): boolean {
  return changesSchema(operations) && tableSuccessors(operations).size > 0;
}

/** The tables at some record of the log, in memory and without rows. Schema statements of later records bring it up to date. */
export class PastSchema implements Disposable {
  readonly #db: DatabaseSync;
  readonly #statements: LoggedStatementRunner;
  readonly #catalogue: TableCatalogue;

  constructor(definitions: TableDefinitions) {
    this.#db = openDatabaseFile(':memory:', {
      defensive: false,
      enableForeignKeyConstraints: false,
      readBigInts: true,
    });
    createInternalTables(this.#db);
    this.#statements = new LoggedStatementRunner(this.#db);
    const isVirtual = (sql: string) => Number(sql.startsWith('CREATE VIRTUAL'));
    // The index of a full-text table may refer to an ordinary table.
    for (const sql of [...definitions.values()].sort((a, b) => isVirtual(a) - isVirtual(b))) {
      this.#runIgnoringErrors(sql);
    }
    this.#catalogue = new TableCatalogue(this.#db);
  }

  get tables(): ReadonlyMap<string, TableShape> {
    return this.#catalogue.current.tables;
  }

  /** The table that a change refers to; undefined if it is not known. */
  findTable({ name, keyCount, valueCount }: TableReference): TableShape | undefined {
    const shape = this.#catalogue.current.tables.get(name);
    const hasSameColumnCounts = shape?.keyColumns.length === keyCount && shape.valueColumns.length === valueCount;
    return hasSameColumnCounts ? shape : undefined;
  }

  /** Runs a schema statement of the log, unless it only concerns indexes, triggers or views. */
  applySchemaStatement(sql: string): void {
    const [first, second] = tokenize(sql);
    const createsOrDrops = first?.text === 'CREATE' || first?.text === 'DROP';
    if (!createsOrDrops || second?.text === 'TABLE' || second?.text === 'VIRTUAL') {
      this.#runIgnoringErrors(sql);
      this.#catalogue.refresh(sql);
    }
  }

  /** Runs a statement and ignores errors. A table that is missing as a result is only shown with numbers instead of column names. */
  #runIgnoringErrors(sql: string): void {
    try {
      this.#statements.run(sql);
    } catch {
      // The history did not have the table that the statement refers to, or already had the one that it creates. Or the log is
      // not that of a primary.
    }
  }

  [Symbol.dispose](): void {
    clearAuthorizerAndClose(this.#db);
  }
}

/** Pragmas in the log besides those of clients: for ALTER TABLE, and to make virtual tables read their tables again. */
const loggedPragmas = new Set(['legacy_alter_table', 'writable_schema']);

/**
 * Runs the SQL statements of a log. Its sender may only change this database. So the statements cannot open other files, learn
 * paths, end the transaction that they run in, or change settings of the process.
 */
export class LoggedStatementRunner {
  readonly #db: DatabaseSync;
  #isRunning = false;
  #refusal: QuorateError | undefined;

  /** Uses the authorizer of the connection. */
  constructor(db: DatabaseSync) {
    this.#db = db;
    db.setAuthorizer((code, first, second) => {
      if (!this.#isRunning || isAllowedInLog(code, first ?? '', second)) {
        return sqlite.SQLITE_OK;
      }
      this.#refusal ??= new QuorateError('UNSUPPORTED_STATEMENT', 'the log contains a statement that is not allowed', {
        hint: 'No primary writes such a log. Check the upstream of this database.',
      });
      return sqlite.SQLITE_DENY;
    });
  }

  /** @throws QuorateError UNSUPPORTED_STATEMENT, or an error of SQLite */
  run(sql: string): void {
    this.#isRunning = true;
    this.#refusal = undefined;
    try {
      this.#db.exec(sql);
    } catch (error) {
      throw this.#refusal ?? error;
    } finally {
      this.#isRunning = false;
    }
  }
}

function isAllowedInLog(code: number, first: string, second: string | null): boolean {
  switch (code) {
    case sqlite.SQLITE_ATTACH:
    case sqlite.SQLITE_DETACH:
    case sqlite.SQLITE_TRANSACTION:
    case sqlite.SQLITE_SAVEPOINT:
      return false;
    case sqlite.SQLITE_FUNCTION:
      return second !== 'load_extension';
    case sqlite.SQLITE_PRAGMA: {
      const name = first.toLowerCase();
      const isAllowedForClients = name !== 'database_list' && pragmaRefusal({ name, argument: second }) === undefined;
      return isAllowedForClients || loggedPragmas.has(name);
    }
    default:
      return true;
  }
}
