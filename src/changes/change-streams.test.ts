import assert from 'node:assert/strict';
import { test } from 'node:test';
import { primarySettings, TestFolder } from '../../test/test-database.ts';
import { Database, encodePosition } from '../database/interface.ts';
import { createNodeRuntime } from '../runtime/interface.ts';
import { ChangeStreams } from './change-streams.ts';
import type { ChangeLimits } from './limits.ts';
import type { ChangeMessage, ChangeStream } from './types.ts';

function newStreams(limits: Partial<ChangeLimits> = {}): ChangeStreams {
  return new ChangeStreams({ runtime: createNodeRuntime(), version: '1.2.3', limits });
}

async function newDatabase(folder: TestFolder, ...statements: string[]): Promise<Database> {
  const database = await Database.create(folder.context('shop'), primarySettings);
  await write(database, ...statements);
  return database;
}

async function write(database: Database, ...statements: string[]): Promise<void> {
  await database.writer.transact(statements.map((sql) => ({ sql })));
}

interface ParsedMessage {
  readonly token: string;
  readonly part?: number;
  readonly isLast?: boolean;
  readonly changes: readonly Change[];
}

interface Change extends Record<string, unknown> {
  readonly op: string;
  readonly before: unknown;
  readonly after: unknown;
  readonly source: Record<string, unknown>;
  readonly ts_ms: number;
}

function parsed({ json }: ChangeMessage): ParsedMessage {
  return JSON.parse(Buffer.from(json).toString());
}

/** The changes of the next messages, at least `count`. */
async function take(stream: ChangeStream, count: number): Promise<Change[]> {
  const changes: Change[] = [];
  while (changes.length < count) {
    for (const message of await stream.next()) {
      changes.push(...parsed(message).changes);
    }
  }
  return changes;
}

test('a stream has the committed changes in the format of Debezium', async () => {
  using folder = new TestFolder();
  await using database = await newDatabase(
    folder,
    'CREATE TABLE customer (id INTEGER PRIMARY KEY, name, region)',
    "INSERT INTO customer VALUES (1, 'Ada', 'eu')",
  );
  await using streams = newStreams();
  await using stream = await streams.open(database, {});
  await write(database, "UPDATE customer SET region = 'us'", "INSERT INTO customer VALUES (2, 'Bob', NULL)");
  await write(database, 'DELETE FROM customer WHERE id = 1');
  const [update, insert, removal] = (await take(stream, 3)) as [Change, Change, Change];
  const { ts_ms: at, source, ...rest } = update;
  assert.deepEqual(rest, {
    op: 'u',
    before: { id: 1, name: 'Ada', region: 'eu' },
    after: { id: 1, name: 'Ada', region: 'us' },
    transaction: { id: 'q1-1-2', total_order: 1, data_collection_order: 1 },
  });
  assert.ok(at >= Number(source.ts_ms) && Number(source.ts_ms) > 1_600_000_000_000);
  const { ts_ms: _, ...origin } = source;
  const expected = { connector: 'quorate', name: 'shop', db: 'shop', table: 'customer', snapshot: false, txId: 2 };
  assert.deepEqual(origin, { version: '1.2.3', ...expected });
  assert.deepEqual([insert.op, insert.before, insert.after], ['c', null, { id: 2, name: 'Bob', region: null }]);
  assert.deepEqual([removal.op, removal.before, removal.after], ['d', { id: 1, name: 'Ada', region: 'us' }, null]);
});

test('streams with the same filter share their messages, and a slow consumer delays no other', async () => {
  using folder = new TestFolder();
  await using database = await newDatabase(folder, 'CREATE TABLE t (id INTEGER PRIMARY KEY, v)');
  await using streams = newStreams({ unreadBytes: 2000 });
  const [slow, ...fast] = await Promise.all(Array.from({ length: 4 }, () => streams.open(database, { tables: ['t'] })));
  const ids = async (stream: ChangeStream | undefined, count: number) =>
    (await take(stream as ChangeStream, count)).map(({ after }) => (after as { id: number }).id);
  const expected = Array.from({ length: 100 }, (_, i) => i + 1);
  const reading = fast.map((stream) => ids(stream, 100));
  let late: Promise<number[]> | undefined;
  for (const id of expected) {
    await write(database, `INSERT INTO t VALUES (${id}, 'some text')`);
    if (id === 50) {
      const after = encodePosition(database.visiblePosition());
      late = streams.open(database, { tables: ['t'], after }).then((stream) => ids(stream, 50));
    }
  }
  assert.deepEqual(await late, expected.slice(50));
  assert.deepEqual(await Promise.all(reading), [expected, expected, expected]);
  assert.deepEqual(await ids(slow, 100), expected);
  await write(database, "INSERT INTO t VALUES (101, 'all again')");
  assert.deepEqual(await Promise.all([slow, ...fast].map((stream) => ids(stream, 1))), [[101], [101], [101], [101]]);
});

test('a large transaction comes in parts, and a consumer that fails in the middle gets all of it again', async () => {
  using folder = new TestFolder();
  await using database = await newDatabase(folder, 'CREATE TABLE t (id INTEGER PRIMARY KEY, v)');
  await using streams = newStreams({ messageBytes: 10_000, batchBytes: 20_000 });
  const count = 500;
  await using stream = await streams.open(database, {});
  const numbers = `WITH n (id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM n LIMIT ${count})`;
  await write(database, `${numbers} INSERT INTO t SELECT id, 'text' FROM n`);
  const messages: ChangeMessage[] = [];
  while (messages.length === 0 || parsed(messages.at(-1) as ChangeMessage).isLast !== true) {
    messages.push(...(await stream.next()));
  }
  const parts = messages.map(parsed);
  assert.deepEqual(
    parts.map(({ part }) => part),
    parts.map((_, i) => i + 1),
  );
  assert.ok(parts.length > 5);
  assert.deepEqual(new Set(parts.slice(0, -1).map(({ token }) => token)), new Set(['q1-1-1']));
  assert.equal(parts.at(-1)?.token, 'q1-1-2');
  await using again = await streams.open(database, { after: parts[2]?.token });
  assert.equal((await take(again, count)).length, count);
});

test('a quiet stream gets heartbeats with the newest token, also when all changes are filtered out', async () => {
  using folder = new TestFolder();
  await using database = await newDatabase(folder, 'CREATE TABLE t (id INTEGER PRIMARY KEY)', 'CREATE TABLE other (a)');
  await using streams = newStreams({ heartbeatMs: 5 });
  await using stream = await streams.open(database, { tables: ['t'] });
  await write(database, 'INSERT INTO other VALUES (1)');
  let message: ChangeMessage | undefined;
  while (message?.token !== 'q1-1-2') {
    message = (await stream.next()).at(-1);
    assert.equal(message?.kind, 'heartbeat');
  }
  assert.deepEqual(parsed(message), { token: 'q1-1-2', changes: [] });
});

test('a request that cannot be served is refused, and other streams continue', async () => {
  using folder = new TestFolder();
  await using database = await newDatabase(folder, 'CREATE TABLE t (id INTEGER PRIMARY KEY, v)');
  await using streams = newStreams();
  await using stream = await streams.open(database, {});
  const refused = [
    [{ after: 'yesterday' }, 'INVALID_ARGUMENT'],
    [{ after: 'q1-1-1.e30' }, 'INVALID_ARGUMENT'],
    [{ tables: ['missing'] }, 'INVALID_ARGUMENT'],
    [{ where: 'missing = 1' }, 'INVALID_ARGUMENT'],
    [{ where: { t: 'v IN (SELECT 1)' } }, 'INVALID_ARGUMENT'],
  ] as const;
  for (const [request, code] of refused) {
    await assert.rejects(streams.open(database, request), { code }, JSON.stringify(request));
  }
  await write(database, 'INSERT INTO t VALUES (1, 1)');
  assert.equal((await take(stream, 1)).length, 1);
  const pending = stream.next();
  const closing = stream[Symbol.asyncDispose]();
  await assert.rejects(pending, { code: 'CANCELLED' });
  await closing;
});
