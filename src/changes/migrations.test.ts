/** Consumers that keep a copy of tables while migrations change these. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fc } from '../../test/fast-check.ts';
import { RandomSource } from '../../test/random-source.ts';
import { primarySettings, TestFolder } from '../../test/test-database.ts';
import { type Database, encodePosition } from '../database/interface.ts';
import { openOnThisThread } from '../database/testing/on-this-thread.ts';
import { isQuorateError, type QuorateError } from '../errors/interface.ts';
import { newCursor } from './testing/consumed-tables.ts';
import { MigratedTables, type Row } from './testing/migrated-tables.ts';
import type { ChangeRequest } from './types.ts';

interface Change {
  readonly reason?: string;
  readonly before: Row | null;
  readonly after: Row | null;
  readonly source: { readonly table: string };
}

/** A copy that is kept as errors and docs/change-streams.md say. */
class Copy {
  readonly #database: Database;
  #request: ChangeRequest = {};
  #cursor: ReturnType<typeof newCursor> | undefined;
  #tables = new Map<string, Map<unknown, Row>>();
  /** What has ended its streams. */
  readonly errors: string[] = [];

  constructor(database: Database) {
    this.#database = database;
  }

  /** Starts again with all rows. */
  start(tables: readonly string[] | undefined): void {
    this.stop();
    this.#tables.clear();
    this.#request = { tables, rows: true };
  }

  /** It continues with its token. */
  stop(): void {
    this.#cursor?.[Symbol.dispose]();
    this.#cursor = undefined;
  }

  /** Takes the next messages. @returns false if the stream cannot continue */
  async read(): Promise<boolean> {
    this.#cursor ??= newCursor(this.#database, this.#request, { rowsBytes: 40, rangeBytes: 500 });
    try {
      do {
        for (const { text, token } of await this.#cursor.next()) {
          for (const change of JSON.parse(text).changes as Change[]) {
            this.#apply(change);
          }
          // Only the token says that it keeps a copy.
          this.#request = { tables: this.#request.tables, after: token };
        }
      } while (!this.#cursor.isAtEnd);
      return true;
    } catch (error) {
      this.stop();
      assert.ok(isQuorateError(error) && error.hint !== undefined, String(error));
      this.errors.push(error.code);
      return this.#follow(error) && (await this.read());
    }
  }

  #apply({ before, after, source }: Change): void {
    const rows = this.#tables.get(source.table) ?? new Map<unknown, Row>();
    this.#tables.set(source.table, rows);
    if (before !== null) {
      rows.delete(before['id']);
    }
    if (after !== null) {
      rows.set(after['id'], after);
    }
  }

  /** Renames a table if the error says so. */
  #follow({ code, message }: QuorateError): boolean {
    const [, from = '', to = ''] = /^table (\w+) was renamed to (\w+)$/.exec(message) ?? [];
    if (code !== 'INVALID_ARGUMENT' || to === '') {
      return false;
    }
    const rows = this.#tables.get(from);
    this.#tables.delete(from);
    this.#tables.set(to, new Map([...(this.#tables.get(to) ?? []), ...(rows ?? [])]));
    this.#request = { ...this.#request, tables: this.#request.tables?.map((name) => (name === from ? to : name)) };
    return true;
  }

  get tables(): readonly string[] | undefined {
    return this.#request.tables;
  }

  rows(table: string): Row[] {
    return [...(this.#tables.get(table)?.values() ?? [])].sort((a, b) => Number(a['id']) - Number(b['id']));
  }
}

test('copies that follow a database through migrations equal it, or hear what to do', async () => {
  const seen = new Set<string>();
  await fc.assert(
    fc.property(fc.nat(1_000_000), async (seed) => {
      using folder = new TestFolder();
      await using database = await openOnThisThread(folder.context('shop'), primarySettings);
      const random = new RandomSource(seed);
      const source = new MigratedTables(database, random);
      const copies = [new Copy(database), new Copy(database), new Copy(database)];
      const choose = () => [...source.tables.keys()].filter(() => random.chance(0.6));
      const restart = (copy: Copy) => {
        const tables = choose();
        copy.start(copy === copies[0] || tables.length === 0 ? undefined : tables);
      };
      copies.forEach(restart);
      const check = async (copy: Copy) => {
        while (!(await copy.read())) {
          restart(copy);
        }
        for (const table of copy.tables ?? source.tables.keys()) {
          const rows = copy.rows(table).map((row) => source.migrated(table, row));
          assert.deepEqual(
            rows,
            source.rows(table).map((row) => ({ ...row })),
            `${table} in the copy of seed ${seed}`,
          );
        }
        for (const code of copy.errors) {
          seen.add(code);
        }
      };
      for (let i = 0; i < 120; i++) {
        for (const transaction of source.next()) {
          await transaction;
          for (const copy of copies.filter(() => random.chance(0.2))) {
            random.chance(0.3) && copy.stop();
            (await copy.read()) || restart(copy);
          }
        }
        if (i % 20 === 19) {
          await check(random.pick(copies));
        }
      }
      for (const copy of copies) {
        await check(copy);
        copy.stop();
      }
    }),
    { numRuns: 6, endOnFailure: true },
  );
  assert.deepEqual([...seen].sort(), ['DIVERGED', 'INVALID_ARGUMENT']);
});

/** The changes after a token, as `table id`. */
async function changesAfter(database: Database, after: string, request: ChangeRequest): Promise<string[]> {
  using cursor = newCursor(database, { ...request, after });
  const changes: Change[] = [];
  do {
    changes.push(...(await cursor.next()).flatMap(({ text }) => JSON.parse(text).changes as Change[]));
  } while (!cursor.isAtEnd);
  return changes.map(
    ({ reason, before, after: row, source }) => `${source.table} ${reason ?? (row ?? before)?.['id']}`,
  );
}

test('a request has the names of today, also if its token is older than a table, a column or a name', async () => {
  using folder = new TestFolder();
  await using database = await openOnThisThread(folder.context('shop'), primarySettings);
  const run = (...statements: string[]) => database.writer.transact(statements.map((sql) => ({ sql })));
  await run('CREATE TABLE a (id INTEGER PRIMARY KEY, region)', 'CREATE TABLE other (id INTEGER PRIMARY KEY)');
  const token = encodePosition(database.visiblePosition());
  const changes = (request: ChangeRequest) => changesAfter(database, token, { ...request, ignoreDrops: false });
  await run("INSERT INTO a VALUES (1, 'eu')", 'INSERT INTO other VALUES (1)');
  await run('CREATE TABLE invoice (id INTEGER PRIMARY KEY)', 'INSERT INTO invoice VALUES (1)');
  await run('ALTER TABLE a ADD COLUMN vip DEFAULT 0', "INSERT INTO a VALUES (2, 'eu', 1), (3, 'eu', 0)");
  assert.deepEqual(await changes({ tables: ['a', 'invoice'] }), ['a 1', 'invoice 1', 'a 2', 'a 3']);
  // Whether a row matches is not known before the column exists.
  assert.deepEqual(await changes({ tables: ['a'], where: 'vip = 1' }), ['a 1', 'a 2']);
  assert.deepEqual(await changes({ where: { a: 'vip = 1', invoice: 'id > 1' } }), ['a 1', 'other 1', 'a 2']);
  await assert.rejects(changes({ tables: ['a', 'bill'] }), {
    code: 'INVALID_ARGUMENT',
    message: /no such table: bill/,
  });
  await assert.rejects(changes({ tables: ['a'], where: 'vips = 1' }), { code: 'INVALID_ARGUMENT', message: /vips/ });

  await run('ALTER TABLE a RENAME TO Client', 'ALTER TABLE Client RENAME COLUMN region TO area');
  await run("INSERT INTO client VALUES (4, 'eu', 1), (5, 'us', 1)");
  const renamed = { code: 'INVALID_ARGUMENT', message: 'table a was renamed to Client', hint: /continue/ };
  await assert.rejects(changes({ tables: ['a', 'invoice'] }), renamed);
  const names = ['Client 1', 'Client 2', 'Client 3', 'Client 4', 'Client 5'];
  assert.deepEqual(await changes({ tables: ['Client'] }), names);
  assert.deepEqual(await changes({ tables: ['Client'], where: "area = 'eu'" }), names.slice(0, 4));
  await assert.rejects(changes({}), { code: 'DIVERGED', message: /renamed to Client/, hint: /ignoreDrops/ });
});

test('consumers without a copy continue when tables are rebuilt, renamed and dropped', async () => {
  using folder = new TestFolder();
  await using database = await openOnThisThread(folder.context('shop'), primarySettings);
  const run = (...statements: string[]) => database.writer.transact(statements.map((sql) => ({ sql })));
  await run(
    'CREATE TABLE a (id INTEGER PRIMARY KEY)',
    'CREATE TABLE b (id INTEGER PRIMARY KEY)',
    'INSERT INTO a VALUES (1)',
  );
  const token = encodePosition(database.visiblePosition());
  const changes = (request: ChangeRequest) => changesAfter(database, token, request);
  await run('CREATE TABLE new_a (id INTEGER PRIMARY KEY, v)', 'INSERT INTO new_a SELECT id, 0 FROM a');
  await run('DROP TABLE a', 'ALTER TABLE new_a RENAME TO a');
  await run('INSERT INTO a VALUES (2, 0)', 'INSERT INTO b VALUES (1)');
  // The rows that the migration has copied are no news.
  assert.deepEqual(await changes({ tables: ['a'] }), ['a dropped', 'a 2']);
  await run('ALTER TABLE b RENAME TO c', 'INSERT INTO c VALUES (2)');
  assert.deepEqual(await changes({ tables: ['b'] }), ['b 1', 'b renamed', 'b 2']);
  assert.deepEqual(await changes({ tables: ['c'] }), ['c 1', 'c 2']);
  await run('DROP TABLE c');
  assert.deepEqual(await changes({ tables: ['b'] }), ['b 1', 'b renamed', 'b 2', 'c dropped']);
  assert.deepEqual(await changes({ ignoreDrops: true }), ['new_a 1', 'a 2', 'b 1', 'c 2']);
});

test('the messages of a copy have other tokens than those of other consumers, but the same ids', async () => {
  using folder = new TestFolder();
  await using database = await openOnThisThread(folder.context('shop'), primarySettings);
  await database.writer.transact([{ sql: 'CREATE TABLE a (id INTEGER PRIMARY KEY)' }]);
  const after = encodePosition(database.visiblePosition());
  await database.writer.transact([{ sql: 'INSERT INTO a VALUES (1)' }]);
  using plainCursor = newCursor(database, { after });
  using copyCursor = newCursor(database, { after, rows: true });
  const [plain] = await plainCursor.next();
  const [copy] = await copyCursor.next();
  assert.notEqual(copy?.token, plain?.token);
  assert.equal(copy?.id, plain?.id);
});
