import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fc } from '../../test/fast-check.ts';
import { RandomSource } from '../../test/random-source.ts';
import { primarySettings, TestFolder } from '../../test/test-database.ts';
import { encodePosition, startNewHistory } from '../database/interface.ts';
import { openOnThisThread } from '../database/testing/on-this-thread.ts';
import type { LogPosition } from '../log/interface.ts';
import type { TextMessage } from './change-messages.ts';
import { ConsumedTables, newCursor, RandomWriter } from './testing/consumed-tables.ts';

/** So small that every path is taken. */
const smallLimits = {
  batchBytes: 2000,
  rangeBytes: 4000,
  messageBytes: 500,
  rowsBytes: 300,
  pinnedRecords: 3,
  unreadBytes: 4000,
};

test('existing rows and then the changes give the tables, while a writer continues and consumers fail', async () => {
  await fc.assert(
    fc.property(fc.nat(1_000_000), async (seed) => {
      using folder = new TestFolder();
      await using database = await openOnThisThread(folder.context('shop'), primarySettings);
      const random = new RandomSource(seed);
      const writer = new RandomWriter(database, random);
      await writer.start();
      const consumer = new ConsumedTables();
      // Half of the consumers never fail, and so must never see anything twice.
      const fails = seed % 2 === 0;
      let cursor = newCursor(database, { rows: true }, smallLimits);
      for (let i = 0; i < 150; i++) {
        if (i < 100) {
          await writer.write();
        }
        if (random.chance(0.5)) {
          consumer.take(await cursor.next(), fails);
        }
        if (fails && random.chance(0.1)) {
          cursor[Symbol.dispose]();
          cursor = newCursor(database, { after: consumer.fail(random), rows: true }, smallLimits);
        }
      }
      do {
        consumer.take(await cursor.next(), fails);
      } while (!cursor.isAtEnd);
      cursor[Symbol.dispose]();
      assert.deepEqual(consumer.content(), writer.content());
    }),
    { numRuns: 10, endOnFailure: true },
  );
});

test('after a restore, tokens continue if nothing is missing, and others say what to do', async () => {
  using folder = new TestFolder();
  const context = folder.context('shop');
  let after: LogPosition | undefined;
  {
    await using database = await openOnThisThread(context, primarySettings);
    for (const sql of [
      'CREATE TABLE t (id INTEGER PRIMARY KEY)',
      'INSERT INTO t VALUES (1)',
      'INSERT INTO t VALUES (2)',
    ]) {
      await database.writer.transact([{ sql }]);
    }
    after = await database.source.positionOf(3);
  }
  startNewHistory(context, { databaseId: new Uint8Array(16).fill(7), after: after as LogPosition, term: 5 });
  await using restored = await openOnThisThread(context, primarySettings);
  await restored.writer.transact([
    { sql: 'ALTER TABLE t ADD COLUMN v DEFAULT 5' },
    { sql: 'UPDATE t SET v = 6 WHERE id = 2' },
  ]);
  using cursor = newCursor(restored, { after: 'q1-1-3' });
  const [message] = await cursor.next();
  const [change] = JSON.parse(message?.text ?? '{}').changes;
  assert.deepEqual(
    [change.before, change.after],
    [
      { id: 2, v: 5 },
      { id: 2, v: 6 },
    ],
  );
  const refused = { 'q1-1-2': 'CHANGES_EXPIRED', 'q1-1-4': 'DIVERGED' };
  for (const [token, code] of Object.entries(refused)) {
    using refusing = newCursor(restored, { after: token });
    await assert.rejects(refusing.open(), { code, hint: /existing rows/ });
  }
});

test('a stream waits until a replica that lags has reached its token', async () => {
  using folder = new TestFolder();
  await using database = await openOnThisThread(folder.context('shop'), primarySettings);
  await database.writer.transact([{ sql: 'CREATE TABLE t (id INTEGER PRIMARY KEY)' }]);
  using cursor = newCursor(database, { after: 'q1-1-2' });
  await cursor.open();
  assert.deepEqual([await cursor.next(), cursor.isAtEnd, cursor.token], [[], true, 'q1-1-2']);
  await database.writer.transact([{ sql: 'INSERT INTO t VALUES (1)' }]);
  await database.writer.transact([{ sql: 'INSERT INTO t VALUES (2)' }]);
  const tokens = (await cursor.next()).map(({ token }) => token);
  assert.deepEqual(tokens, ['q1-1-3']);
});

test('a large transaction continues where it was after its memory was freed', async () => {
  using folder = new TestFolder();
  await using database = await openOnThisThread(folder.context('shop'), primarySettings);
  const rows = Array.from({ length: 50 }, (_, i) => `(${i}, 0, 'text')`).join(', ');
  await database.writer.transact([
    { sql: 'CREATE TABLE t (id INTEGER PRIMARY KEY, n, v)' },
    { sql: `INSERT INTO t VALUES ${rows}` },
  ]);
  const token = encodePosition(database.visiblePosition());
  await database.writer.transact([{ sql: 'UPDATE t SET n = n + 1' }, { sql: 'UPDATE t SET n = n + 1, v = n' }]);
  const read = async (releases: boolean) => {
    using cursor = newCursor(database, { after: token }, { ...smallLimits, unreadBytes: 1 });
    const changes: unknown[] = [];
    const parts: number[] = [];
    do {
      for (const { text } of await cursor.next()) {
        const message = JSON.parse(text);
        parts.push(message.part);
        changes.push(...message.changes.map(({ before, after }: Record<string, unknown>) => [before, after]));
      }
      releases && cursor.release();
    } while (cursor.isInTransaction);
    return { parts, changes };
  };
  const expected = await read(false);
  assert.ok(expected.parts.length > 5 && expected.changes.length === 100);
  assert.deepEqual(await read(true), expected);
});

test('existing rows continue when a column that cannot be NULL was dropped', async () => {
  using folder = new TestFolder();
  await using database = await openOnThisThread(folder.context('shop'), primarySettings);
  const run = (...statements: string[]) => database.writer.transact(statements.map((sql) => ({ sql })));
  await run(
    'CREATE TABLE t (id INTEGER PRIMARY KEY, v INT, a TEXT NOT NULL, b BLOB NOT NULL) STRICT',
    "INSERT INTO t VALUES (1, 1, '', x''), (2, 1, '', x'')",
  );
  using cursor = newCursor(database, { rows: true }, { rowsBytes: 1 });
  await cursor.next();
  await run('UPDATE t SET v = 2');
  await run('ALTER TABLE t DROP COLUMN a', 'ALTER TABLE t DROP COLUMN b');
  const messages: TextMessage[] = [];
  do {
    messages.push(...(await cursor.next()));
  } while (!cursor.isAtEnd);
  const events = messages.flatMap(({ text }) => JSON.parse(text).changes);
  assert.deepEqual(
    events.map(({ op, after }) => [op, after]),
    [
      ['u', { id: 1, v: 2 }],
      ['r', { id: 2, v: 2 }],
    ],
  );
});

test('conditions work for rows with large ids', async () => {
  using folder = new TestFolder();
  await using database = await openOnThisThread(folder.context('shop'), primarySettings);
  await database.writer.transact([{ sql: 'CREATE TABLE t (id INTEGER PRIMARY KEY)' }]);
  using cursor = newCursor(database, { after: 'q1-1-1', where: 'id > 5' });
  await database.writer.transact([{ sql: 'INSERT INTO t VALUES (1), (9007199254740993)' }]);
  const [message] = await cursor.next();
  const { changes } = JSON.parse(message?.text ?? '');
  assert.deepEqual(
    changes.map(({ after }: { after: unknown }) => after),
    [{ id: { integer: '9007199254740993' } }],
  );
});

test('a row for which the condition fails does not match, and does not end the stream', async () => {
  using folder = new TestFolder();
  await using database = await openOnThisThread(folder.context('shop'), primarySettings);
  await database.writer.transact([{ sql: 'CREATE TABLE t (id INTEGER PRIMARY KEY, j)' }]);
  using cursor = newCursor(database, { after: 'q1-1-1', where: "j ->> 'a' = 1" });
  await database.writer.transact([{ sql: `INSERT INTO t VALUES (1, '{"a":1}'), (2, 'not json'), (3, '{"a":1}')` }]);
  const [message] = await cursor.next();
  const { changes } = JSON.parse(message?.text ?? '');
  assert.deepEqual(
    changes.map(({ after }: { after: { id: number } }) => after.id),
    [1, 3],
  );
});
