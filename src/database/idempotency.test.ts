import assert from 'node:assert/strict';
import { test } from 'node:test';
import { catchUp, primarySettings, replicaSettings, scalar, TestFolder } from '../../test/test-database.ts';
import { keyWithOwner } from '../sqlite/interface.ts';
import { Database } from './database.ts';

const insert = [{ sql: "INSERT INTO t (v) VALUES ('x')" }];

async function open(folder: TestFolder): Promise<Database> {
  const database = await Database.create(folder.context('shop'), primarySettings);
  await database.writer.transact([{ sql: 'CREATE TABLE t (id INTEGER PRIMARY KEY, v TEXT)' }]);
  return database;
}

test('of transactions with the same key one takes effect, also within a group and after a restart', async () => {
  using folder = new TestFolder();
  {
    await using database = await open(folder);
    const answers = await Promise.all(
      Array.from({ length: 5 }, () => database.writer.transact(insert, { key: 'order-1' })),
    );
    assert.deepEqual(new Set(answers.map(({ position }) => position.txId)), new Set([2]));
    assert.deepEqual(
      answers.map(({ results }) => results.length),
      [1, 0, 0, 0, 0],
    );
  }
  await using database = await Database.open(folder.context('shop'));
  assert.equal((await database.writer.transact(insert, { key: 'order-1' })).position.txId, 2);
  assert.equal((await database.writer.transact(insert, { key: 'order-2' })).position.txId, 3);
  assert.equal(await scalar(database, 'SELECT count(*) FROM t'), 2);
});

test('a replica that has become primary knows the keys', async () => {
  using folder = new TestFolder();
  await using primary = await open(folder);
  await using replica = await Database.create(folder.context('replica'), replicaSettings);
  await primary.writer.transact(insert, { key: 'order-1' });
  await catchUp(primary, replica);
  await replica.updateSettings(primarySettings);
  const { position } = await replica.writer.transact(insert, { key: 'order-1' });
  assert.deepEqual(position, { term: 1, txId: 2 });
  assert.equal(await scalar(replica, 'SELECT count(*) FROM t'), 1);
});

test('users have their own keys, also on a replica that has become primary', async () => {
  using folder = new TestFolder();
  await using primary = await open(folder);
  await using replica = await Database.create(folder.context('replica'), replicaSettings);
  const write = async ({ writer }: Database, key: string | undefined) =>
    (await writer.transact(insert, { key })).position.txId;
  assert.equal(await write(primary, keyWithOwner('order-1', 'ada')), 2);
  assert.equal(await write(primary, keyWithOwner('order-1', 'bob')), 3);
  // A node of version 0.1.0 does not name the user.
  assert.equal(await write(primary, 'order-2'), 4);
  await catchUp(primary, replica);
  await replica.updateSettings(primarySettings);
  for (const database of [primary, replica]) {
    assert.equal(await write(database, keyWithOwner('order-1', 'ada')), 2);
    assert.equal(await write(database, keyWithOwner('order-1', 'bob')), 3);
    assert.equal(await write(database, keyWithOwner('order-2', 'ada')), 4);
    assert.ok([2, 3].includes(await write(database, 'order-1')));
    assert.ok((await write(database, keyWithOwner('order-1', 'eve'))) > 4);
  }
});

test('a transaction that failed does not take its key, and one that changes nothing does', async () => {
  using folder = new TestFolder();
  await using database = await open(folder);
  await assert.rejects(database.writer.transact([...insert, { sql: 'INSERT INTO nowhere VALUES (1)' }], { key: 'a' }));
  assert.equal((await database.writer.transact(insert, { key: 'a' })).position.txId, 2);
  const nothing = [{ sql: 'DELETE FROM t WHERE id = 99' }];
  assert.equal((await database.writer.transact(nothing, { key: 'b' })).position.txId, 3);
  assert.equal((await database.writer.transact(insert, { key: 'b' })).position.txId, 3);
  assert.equal(await scalar(database, 'SELECT count(*) FROM t'), 1);
});

test('a key that is too long or empty, or could be that of another user, is refused', async () => {
  using folder = new TestFolder();
  await using database = await open(folder);
  for (const key of ['', 'x'.repeat(201)]) {
    await assert.rejects(database.writer.transact(insert, { key }), { code: 'INVALID_ARGUMENT' });
    await assert.rejects(database.writer.transact(insert, { key: keyWithOwner(key, 'ada') }), {
      code: 'INVALID_ARGUMENT',
    });
  }
  assert.throws(() => keyWithOwner('order-1\0ada', ''), { code: 'INVALID_ARGUMENT' });
});
