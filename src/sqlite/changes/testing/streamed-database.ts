/**
 * Test helpers for change streams: a primary that remembers its content after each transaction, and a consumer that checks the streamed
 * changes against it.
 */
import assert from 'node:assert/strict';
import fs from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import type { RandomStatement } from '../../../../test/random-sql.ts';
import { PrimaryConnection } from '../../connections/primary-connection.ts';
import type { CapturedTransaction } from '../../driver/types.ts';
import { openDatabaseFile } from '../../files/database-file.ts';
import type { PrimaryOptions } from '../../files/primary-options.ts';
import { readRows } from '../../tables/stored-rows.ts';
import { TableCatalogue } from '../../tables/table-catalogue.ts';
import { ChangeReader } from '../change-reader.ts';
import { imagesJson, type RowEvent, rowJson } from '../row-event.ts';
import { isStreamed } from '../streamed-tables.ts';

/** The rows of each table as JSON, sorted. */
type Content = ReadonlyMap<string, readonly string[]>;

interface LoggedTransaction extends CapturedTransaction {
  readonly txId: number;
  /** The content after it. */
  readonly content: Content;
}

/** A primary whose log is in memory, with its content after each transaction. */
export class StreamedDatabase implements Disposable {
  readonly #directory = fs.mkdtempSync(path.join(os.tmpdir(), 'quorate-changes-'));
  readonly file = path.join(this.#directory, 'data.sqlite');
  readonly connection: PrimaryConnection;
  readonly log: LoggedTransaction[] = [];

  constructor(options: PrimaryOptions = {}) {
    this.connection = PrimaryConnection.open(this.file, options);
  }

  /** Runs a transaction; statements that fail are left out. Returns whether it was committed. */
  attempt(statements: readonly RandomStatement[]): boolean {
    this.connection.begin();
    this.connection.beginClient();
    for (const { sql, succeeded } of statements) {
      try {
        this.connection.run({ sql });
        succeeded();
      } catch {
        // Also rolls back what the statement has done.
      }
    }
    try {
      this.#commit(this.connection.endClient());
      return true;
    } catch {
      this.connection.abortClient();
      this.connection.rollback();
      return false;
    }
  }

  run(...statements: string[]): void {
    this.connection.begin();
    this.connection.beginClient();
    for (const sql of statements) {
      this.connection.run({ sql });
    }
    this.#commit(this.connection.endClient());
  }

  /** The current columns of all tables, as `table.column`. */
  columns(): Set<string> {
    using db = openDatabaseFile(this.file, { readOnly: true });
    // SQLite cannot list the columns of a view whose table was dropped.
    const select = `SELECT t.name || '.' || c.name AS name FROM pragma_table_list t, pragma_table_xinfo(t.name) c
      WHERE t.type <> 'view'`;
    return new Set(
      db
        .prepare(select)
        .all()
        .map(({ name }) => name as string),
    );
  }

  #commit(captured: CapturedTransaction): void {
    const txId = this.log.length + 1;
    this.connection.writePosition({ txId, term: 1, hash: new Uint8Array(32) });
    this.connection.commit();
    this.log.push({ ...captured, txId, content: contentOf(this.file) });
  }

  [Symbol.dispose](): void {
    this.connection.close();
    fs.rmSync(this.#directory, { recursive: true });
  }
}

function contentOf(file: string): Content {
  using db = openDatabaseFile(file, { readOnly: true });
  const { current } = new TableCatalogue(db);
  const streamed = [...current.tables.values()].filter(isStreamed);
  return new Map(
    streamed.map((shape) => {
      const table = { id: 0, shape, places: [], width: 0 };
      return [shape.name, [...readRows(db, shape)].map((row) => rowJson(table, row)).sort()];
    }),
  );
}

/** Reads the changes of a database from its position at the start on, and replays them. */
export class CheckingConsumer implements Disposable {
  readonly #database: StreamedDatabase;
  readonly #reader: ChangeReader;
  position: number;

  /** @param memoryBytes see `ChangeReader.open` */
  constructor(database: StreamedDatabase, memoryBytes?: number) {
    const after = database.log.length;
    this.#database = database;
    this.#reader = ChangeReader.open(database.file, { ignoreDrops: true }, memoryBytes);
    this.position = after;
    this.#reader.pin();
    this.#reader.start(database.log[after - 1]?.schemaHash);
    this.#reader.unpin();
  }

  /** Reads up to the end of the log, and checks each transaction. Returns its changes. */
  read(): RowEvent[] {
    const { log } = this.#database;
    const range = log.slice(this.position, this.#reader.pin().txId);
    // Long ranges are decoded a second time.
    const readsAgain = range.length > 10;
    const decoded = range.map((record) => this.#reader.lookAhead(record, { keeps: !readsAgain }));
    while (!this.#reader.fillMissingValues()) {}
    this.#reader.unpin();
    const events = range.map((record, i) => {
      const changes = readsAgain ? this.#reader.readAgain(record) : (decoded[i] ?? []);
      return [...this.#reader.events(changes)];
    });
    this.#reader.endRange();
    for (const [i, changes] of events.entries()) {
      this.#check(range[i] as LoggedTransaction, changes);
    }
    this.position += range.length;
    return events.flat();
  }

  #check({ txId, content, schemaHash }: LoggedTransaction, events: readonly RowEvent[]): void {
    const previous = this.#database.log[txId - 2];
    if (previous === undefined || previous.schemaHash !== schemaHash) {
      return;
    }
    const comparable = withoutAmbiguousColumns(events);
    const replayed = new Map(
      [...previous.content].map(([name, rows]) => [name, rows.map((row) => comparable(name, row))]),
    );
    for (const event of events) {
      const { table, before, after } = event;
      const [oldJson, newJson] = [before, after].map((row) => (row ? rowJson(table, row) : null));
      assert.equal(imagesJson(event), `"before":${oldJson},"after":${newJson}`);
      for (const [column, { name }] of table.shape.valueColumns.entries()) {
        const isKnown = [before, after].every((row) => row === undefined || row.values[column] !== undefined);
        assert.ok(isKnown || this.#isDropped(table.shape.name, name), `transaction ${txId}: ${name} is missing`);
      }
      const rows = replayed.get(table.shape.name) ?? [];
      const old = before && comparable(table.shape.name, rowJson(table, before));
      const at = old === undefined ? rows.length : rows.findIndex((row) => row === old || matchesKnownValues(old, row));
      assert.ok(at >= 0, `transaction ${txId}: ${table.shape.name} has no row ${old}, but ${rows.join(' ')}`);
      const [found = '{}'] = rows.splice(at, 1);
      if (after !== undefined) {
        const row = comparable(table.shape.name, rowJson(table, after));
        rows.push(after.values.includes(undefined) ? mergeRowJson(found, row) : row);
      }
    }
    for (const [name, rows] of replayed) {
      const expected = content.get(name)?.map((row) => comparable(name, row));
      assert.deepEqual(rows.sort(), expected?.sort(), `transaction ${txId}: ${name}`);
    }
  }

  /** Whether a schema change after the position has dropped or renamed a column or its table. */
  #isDropped(table: string, column: string): boolean {
    const now = this.#database.columns();
    return !now.has(`${table}.${column}`);
  }

  [Symbol.dispose](): void {
    this.#reader[Symbol.dispose]();
  }
}

/**
 * In a table without a primary key, a change that lacks a dropped column fits all rows that differ only in that column. Returns a function
 * that removes such columns from a row.
 */
function withoutAmbiguousColumns(events: readonly RowEvent[]): (table: string, row: string) => string {
  const ambiguous = new Set<string>();
  for (const { table, before } of events.filter((event) => event.table.shape.primaryKey.length === 0)) {
    for (const [column, { name }] of table.shape.valueColumns.entries()) {
      if (before !== undefined && before.values[column] === undefined) {
        ambiguous.add(`${table.shape.name}.${name}`);
      }
    }
  }
  return (table, row) => {
    if (ambiguous.size === 0) {
      return row;
    }
    const values = Object.entries(parseExactJson(row)).filter(([name]) => !ambiguous.has(`${table}.${name}`));
    return JSON.stringify(Object.fromEntries(values));
  };
}

/** Whether a row has the known values of another one, which lacks columns that were dropped since. */
function matchesKnownValues(known: string, row: string): boolean {
  const all = parseExactJson(row);
  return Object.entries(parseExactJson(known)).every(([name, value]) => isDeepStrictEqual(all[name], value));
}

function mergeRowJson(before: string, after: string): string {
  return JSON.stringify({ ...parseExactJson(before), ...parseExactJson(after) });
}

/** Parses JSON so that 1.0 stays different from 1. */
function parseExactJson(text: string): Record<string, unknown> {
  return exactJson.parse(text, (_, value, { source }) =>
    typeof value === 'number' ? exactJson.rawJSON(source) : value,
  );
}

/** TypeScript does not know these parts of https://tc39.es/proposal-json-parse-with-source/ yet. */
const exactJson = JSON as unknown as {
  parse(
    text: string,
    reviver: (key: string, value: unknown, context: { source: string }) => unknown,
  ): Record<string, unknown>;
  rawJSON(text: string): unknown;
};
