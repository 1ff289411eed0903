import assert from 'node:assert/strict';
import type { RandomSource } from '../../../test/random-source.ts';
import type { Database } from '../../database/interface.ts';
import { createNodeRuntime } from '../../runtime/interface.ts';
import { ReadConnection } from '../../sqlite/interface.ts';
import { ChangeCursor } from '../change-cursor.ts';
import type { TextMessage } from '../change-messages.ts';
import { type ChangeLimits, defaultChangeLimits } from '../limits.ts';
import type { ChangeRequest } from '../types.ts';

export function newCursor(
  database: Database,
  request: ChangeRequest,
  limits: Partial<ChangeLimits> = {},
): ChangeCursor {
  const { name, directory, sharedPositions: positions } = database;
  return new ChangeCursor({
    runtime: createNodeRuntime(),
    limits: { ...defaultChangeLimits, ...limits },
    version: '1.2.3',
    database: { name, directory, positions },
    request,
  });
}

/** The primary keys of the tables that `RandomWriter` writes to. */
const keys: Readonly<Record<string, readonly string[]>> = { numbered: ['id'], named: ['name'], paired: ['a', 'b'] };

type Row = Readonly<Record<string, unknown>>;

interface ParsedEvent {
  readonly op: string;
  readonly before: Row | null;
  readonly after: Row | null;
  readonly source: { readonly table: string };
}

/** A consumer that keeps a copy of the tables. */
export class ConsumedTables {
  readonly #rows = new Map<string, Row>();
  readonly #tokens: string[] = [];

  /** `mayRepeat`: the consumer has failed before, so it can get the same again. */
  take(messages: readonly TextMessage[], mayRepeat: boolean): void {
    for (const { text } of messages) {
      const { token, changes } = JSON.parse(text) as { token: string; changes: ParsedEvent[] };
      for (const change of changes) {
        this.#apply(change, mayRepeat);
      }
      this.#tokens.push(token);
    }
  }

  #apply({ op, before, after, source: { table } }: ParsedEvent, mayRepeat: boolean): void {
    const id = (row: Row) => JSON.stringify([table, ...(keys[table] ?? []).map((name) => row[name])]);
    if (before !== null) {
      assert.ok(mayRepeat || this.#rows.has(id(before)), `${op} of ${id(before)}, which the consumer does not have`);
      if (!mayRepeat) {
        assert.deepEqual(before, this.#rows.get(id(before)), 'the row before the change is that of the consumer');
      }
      this.#rows.delete(id(before));
    }
    if (after !== null) {
      assert.ok(mayRepeat || !this.#rows.has(id(after)), `${op} of ${id(after)}, which the consumer already has`);
      this.#rows.set(id(after), after);
    }
  }

  /**
   * Fails and returns one of the last tokens, because the consumer may not have stored the last one. Without a token, it has to
   * start with empty tables.
   */
  fail(random: RandomSource): string | undefined {
    // The later tokens are lost. Resuming with one of them after another failure would skip the rest of a repeated transaction.
    this.#tokens.length -= random.int(1, Math.min(5, this.#tokens.length + 1)) - 1;
    const token = this.#tokens.at(-1);
    if (token === undefined) {
      this.#rows.clear();
    }
    return token;
  }

  content(): string[] {
    return [...this.#rows].map(([id, row]) => `${id} ${JSON.stringify(row)}`).sort();
  }
}

/** Writes random rows to tables with different kinds of keys. */
export class RandomWriter {
  readonly #database: Database;
  readonly #random: RandomSource;

  constructor(database: Database, random: RandomSource) {
    this.#database = database;
    this.#random = random;
  }

  async start(): Promise<void> {
    await this.#run([
      'CREATE TABLE numbered (id INTEGER PRIMARY KEY, v, w)',
      'CREATE TABLE named (name TEXT PRIMARY KEY COLLATE NOCASE, v, w) WITHOUT ROWID',
      'CREATE TABLE paired (a INT, b TEXT, v, w, PRIMARY KEY (a, b))',
    ]);
    for (let i = 0; i < 20; i++) {
      await this.write();
    }
  }

  write(): Promise<void> {
    return this.#run(Array.from({ length: this.#random.int(1, 4) }, () => this.#statement()));
  }

  #statement(): string {
    const id = () => this.#random.int(1, 60);
    const text = () => `'${this.#random.pick(['a', 'B', 'c', 'D', 'é'])}${this.#random.int(1, 12)}'`;
    const keyOf = { numbered: () => [`${id()}`], named: () => [text()], paired: () => [`${id() % 9}`, text()] };
    const table = this.#random.pick(['numbered', 'named', 'paired'] as const);
    const columns = keys[table] as readonly string[];
    const where = columns.map((name, i) => `${name} = ${keyOf[table]()[i]}`).join(' AND ');
    const value = this.#random.pick(['1', '2.0', "'x'", "x'00ff'", 'NULL', "'long enough to fill pages' || id"]);
    const v = value.replace('id', `${id()}`);
    return this.#random.pick([
      `INSERT OR IGNORE INTO ${table} VALUES (${keyOf[table]().join(', ')}, ${v}, ${id()})`,
      `INSERT OR IGNORE INTO ${table} VALUES (${keyOf[table]().join(', ')}, ${v}, ${id()})`,
      `UPDATE ${table} SET v = ${v} WHERE w % 5 = ${id() % 5}`,
      `UPDATE OR IGNORE ${table} SET ${columns[0]} = ${keyOf[table]()[0]} WHERE ${where}`,
      `UPDATE ${table} SET w = w + 1 WHERE ${where}`,
      `DELETE FROM ${table} WHERE ${where}`,
      `DELETE FROM ${table} WHERE w % 7 = ${id() % 7}`,
    ]);
  }

  async #run(statements: readonly string[]): Promise<void> {
    await this.#database.writer.transact(statements.map((sql) => ({ sql })));
  }

  /** In the form of `ConsumedTables.content`. */
  content(): string[] {
    using connection = ReadConnection.open(this.#database.filePath);
    return Object.entries(keys)
      .flatMap(([table, names]) =>
        connection.all(`SELECT * FROM ${table}`).map((row) => {
          const plain = Object.entries(row).map(([name, value]) => [
            name,
            value instanceof Uint8Array ? { blob: Buffer.from(value).toString('hex') } : value,
          ]);
          const readable = Object.fromEntries(plain);
          return `${JSON.stringify([table, ...names.map((name) => readable[name])])} ${JSON.stringify(readable)}`;
        }),
      )
      .sort();
  }
}
