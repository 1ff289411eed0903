/** What a program sets on its connection is kept, or the statement that would lose or misread it fails. */
import assert from 'node:assert/strict';
import path from 'node:path';
import { describe, type TestContext, test } from 'node:test';
import { createClient } from '@libsql/client';
import { connect } from '@tursodatabase/serverless';
import { sql } from 'drizzle-orm';
import { drizzle } from 'drizzle-orm/libsql';
import Libsql from 'libsql';
import { Quorate } from 'quorate';
import { libsqlClient } from 'quorate/libsql';
import { createDatabase, startHranaServer, transports } from '../hrana-server.ts';
import { clientKinds, openClient } from './client-kinds.ts';

const idleTimeoutMs = 1_500;
const hrana = await startHranaServer();

const schema = `
  CREATE TABLE orders (id INTEGER PRIMARY KEY);
  CREATE TABLE line (order_id DEFAULT (last_insert_rowid()));
  CREATE TABLE payment (order_id REFERENCES orders ON DELETE CASCADE);
  CREATE VIEW last_write AS SELECT changes() AS n`;
const off = 'PRAGMA foreign_keys = OFF';
const unknown = /\(\) is unknown here.*(batch or transaction|Add up)/;
const lost = /PRAGMA (\w+ )?(would be lost|affects only one)/;

for (const kind of clientKinds) {
  test(`${kind}: a counter of an earlier call fails, and one of the same transaction is read`, async (t) => {
    const client = await openClient(hrana, kind, `counters-${kind}`, t);
    await client.executeMultiple(schema);
    await client.execute('INSERT INTO orders VALUES (7)');
    for (const read of ['INSERT INTO line DEFAULT VALUES', 'SELECT * FROM last_write', 'SELECT total_changes()']) {
      await assert.rejects(client.execute(read), unknown);
      await assert.rejects(client.batch([read], 'write'), unknown);
      const tx = await client.transaction('write');
      await assert.rejects(tx.execute(read), unknown);
      await tx.rollback();
    }
    await client.batch(['INSERT INTO orders VALUES (8)', 'INSERT INTO line DEFAULT VALUES'], 'write');
    assert.equal((await client.execute('SELECT group_concat(order_id) FROM line')).rows[0]?.[0], '8');
  });

  test(`${kind}: a transaction that would end with its call is refused`, async (t) => {
    const client = await openClient(hrana, kind, `begin-${kind}`, t);
    for (const begin of ['BEGIN', 'BEGIN IMMEDIATE', 'SAVEPOINT a']) {
      await assert.rejects(client.execute(begin), /transaction/);
    }
  });
}

for (const kind of [...transports, 'following'] as const) {
  test(`${kind}: a pragma that would be lost is refused, also among concurrent calls`, async (t) => {
    const client = await openClient(hrana, kind, `pragmas-${kind}`, t);
    const pragmas = [off, 'PRAGMA legacy_alter_table = ON', 'PRAGMA defer_foreign_keys = ON'];
    const calls = pragmas.flatMap((pragma) => [
      () => assert.rejects(client.execute(pragma), lost),
      () => assert.rejects(client.executeMultiple(`CREATE TABLE never (a); ${pragma}`), lost),
      () => client.execute('PRAGMA foreign_keys = ON'),
    ]);
    for (const call of calls) {
      await call();
    }
    await Promise.all(calls.map((call) => call()));
    await client.executeMultiple(`${off}; ${schema}; INSERT INTO payment VALUES (1); PRAGMA foreign_keys = ON`);
    await assert.rejects(client.execute('SELECT * FROM never'), /no such table/);
  });
}

for (const kind of clientKinds) {
  test(`${kind}: a program that tunes its existing database at every start keeps running`, async (t) => {
    const client = await openClient(hrana, kind, `tuned-${kind}`, t);
    const mode = async () => (await client.execute('PRAGMA auto_vacuum')).rows[0]?.[0];
    await client.executeMultiple(schema);
    await client.execute('PRAGMA journal_size_limit = 6144000');
    await client.execute('PRAGMA auto_vacuum = INCREMENTAL');
    await client.executeMultiple('PRAGMA journal_size_limit = 6144000; PRAGMA auto_vacuum = INCREMENTAL');
    assert.equal(await mode(), 0);
    await client.execute('VACUUM');
    assert.equal(await mode(), 2);
  });
}

test('a client that may only read can set the mode of auto-vacuum, which has no effect', async (t) => {
  const writer = await openClient(hrana, 'http', 'read-only', t);
  await writer.executeMultiple(schema);
  const { users } = await hrana.server.client();
  const scope = [{ permission: 'read', database: 'read-only' }];
  const { token } = await users.createToken({ user: 'admin', scope, ttlMs: 0 });
  const reader = createClient({ url: hrana.url('http', 'read-only'), authToken: token });
  t.after(() => reader.close());
  await reader.execute('PRAGMA auto_vacuum = FULL');
  await writer.execute('VACUUM');
  assert.equal((await reader.execute('PRAGMA auto_vacuum')).rows[0]?.[0], 0);
});

test('quorate/client: a pragma of a transaction does not reach the next user of its stream', async (t) => {
  const client = await openClient(hrana, 'following', 'pooled', t);
  const tx = await client.transaction('write');
  await tx.execute('PRAGMA legacy_alter_table = ON');
  assert.equal((await tx.execute('PRAGMA legacy_alter_table')).rows[0]?.[0], 1);
  await tx.commit();
  await client.executeMultiple('CREATE TABLE a (x); CREATE VIEW v AS SELECT x FROM a; ALTER TABLE a RENAME TO b');
  assert.deepEqual((await client.execute('SELECT * FROM v')).rows, []);
});

test('a handle of the library that has not written has 0', async (t) => {
  const client = await openClient(hrana, 'embedded', 'fresh', t);
  await client.executeMultiple(schema);
  assert.equal((await client.execute('SELECT changes() + total_changes() + last_insert_rowid()')).rows[0]?.[0], 0);
  await client.execute('INSERT INTO line DEFAULT VALUES');
});

test('libsql closes its stream after each write, so it is refused what would lose or misread its state', async () => {
  const url = hrana.url('http', await createDatabase(hrana, 'native'));
  const db = new Libsql(url, { authToken: hrana.token } as Libsql.Options);
  db.exec(`${schema}; INSERT INTO orders VALUES (7); INSERT INTO payment VALUES (last_insert_rowid())`);
  assert.throws(() => db.prepare('INSERT INTO line DEFAULT VALUES').run(), unknown);
  assert.throws(() => db.prepare('SELECT last_insert_rowid()').all(), unknown);
  assert.throws(() => db.exec(off), lost);
  db.pragma('foreign_keys = OFF');
  assert.throws(() => db.exec('CREATE TABLE new_orders (id)'), lost);
  db.pragma('foreign_keys = OFF');
  db.transaction(() => db.exec('DROP TABLE orders'))();
  assert.deepEqual(db.prepare('SELECT order_id FROM payment').raw().all(), [[7]]);
  db.close();
});

test('the serverless driver starts at 0, and fails to read what a cursor has set', async () => {
  const db = connect({ url: hrana.url('http', await createDatabase(hrana, 'serverless')), authToken: hrana.token });
  const rowid = async () => (await db.prepare('SELECT last_insert_rowid() AS id')).get();
  assert.equal((await rowid()).id, 0);
  await db.exec(`${schema}; INSERT INTO orders VALUES (7)`);
  assert.equal((await rowid()).id, 7);
  await (await db.prepare('INSERT INTO orders VALUES (8)')).run();
  await assert.rejects(rowid(), unknown);
  await db.close();
});

describe('a write through db inside a transaction of Drizzle', { concurrency: true }, async () => {
  const impatient = await startHranaServer('--transaction-idle-timeout', `${idleTimeoutMs}ms`);
  const insert = (id: number) => sql`INSERT INTO orders VALUES (${id})`;
  const namesSlip = (error: Error) => /write with tx/.test(`${error.message} ${(error.cause as Error)?.message}`);

  for (const kind of clientKinds) {
    test(kind, async (t) => {
      const client = kind === 'embedded' ? await openImpatient(t) : await openClient(impatient, kind, kind, t);
      const db = drizzle(client as never);
      await client.executeMultiple(schema);
      const slip = db.transaction(async (tx) => {
        await tx.run(insert(1));
        await db.run(insert(2));
      });
      await assert.rejects(slip, namesSlip);
      if (kind === 'embedded' || kind === 'following') {
        assert.deepEqual((await client.execute('SELECT id FROM orders')).rows, []);
      }
    });
  }
});

for (const kind of ['embedded', 'following'] as const) {
  test(`${kind}: writes beside a transaction of Drizzle, and those that it does not await, succeed`, async (t) => {
    const client = await openClient(hrana, kind, `beside-${kind}`, t);
    const db = drizzle(client as never);
    await client.executeMultiple(schema);
    const insert = (id: number) => client.execute(`INSERT INTO orders VALUES (${id})`);
    const begun = Promise.withResolvers<void>();
    let unawaited: Promise<unknown> | undefined;
    const transaction = db.transaction(async (tx) => {
      begun.resolve();
      unawaited = insert(1);
      await tx.run(sql`INSERT INTO orders VALUES (2)`);
    });
    await Promise.all([transaction, begun.promise.then(() => insert(3))]);
    await unawaited;
    assert.equal((await client.execute('SELECT count(*) FROM orders')).rows[0]?.[0], 3);
  });
}

async function openImpatient(t: TestContext) {
  const directory = path.join(hrana.server.directory, 'impatient');
  const node = await Quorate.open({ directory, limits: { transactionIdleTimeoutMs: idleTimeoutMs } });
  t.after(() => node.close());
  return libsqlClient(await node.openOrCreate('shop'));
}
