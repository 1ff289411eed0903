/** Clients of a replica whose upstream has the database under another name, and has another database with the replica's name. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { type ConnectOptions, connect, type FollowingClient } from 'quorate/client';
import { update } from '../replica-commands.ts';
import { adminPassword, ServerFixture, type ServerProcess, streams } from '../server-process.ts';

const schema = 'CREATE TABLE customer (id INTEGER PRIMARY KEY, region TEXT, name TEXT, passport TEXT)';
const rows = "INSERT INTO customer VALUES (1, 'eu', 'Ada', 'secret'), (2, 'us', 'Bob', 'secret')";
const rename = "UPDATE customer SET name = 'changed' WHERE id = 1";

/** A server with the database `shop`, and with a part of it as `shop-eu`. */
async function startOffice(fixture: ServerFixture): Promise<ServerProcess> {
  const office = await fixture.start('office');
  const client = await office.client();
  await client.createDatabase({ database: 'shop', role: '' });
  await office.execute('shop', schema, rows);
  const table = { name: 'customer', columns: ['id', 'region', 'name'], where: "region = 'eu'" };
  await client.publications.create({ database: 'shop-eu', source: 'shop', tables: [table] });
  return office;
}

/** Makes a database of a server the replica of one on another server. */
async function replicate(server: ServerProcess, database: string, upstream: ServerProcess, primaryDatabase: string) {
  const replication = {
    enabled: true,
    primaryHost: '127.0.0.1',
    primaryPort: upstream.port,
    primaryDatabase,
    primaryUsername: 'admin',
    primaryPassword: adminPassword,
  };
  await (await server.client()).createDatabase({ database, role: '', replication });
  await server.until(database, streams);
}

async function clientOf(
  t: TestContext,
  server: ServerProcess,
  database: string,
  options: Partial<ConnectOptions> = {},
): Promise<FollowingClient> {
  const db = await connect({ nodes: [server.httpUrl], database, user: 'admin', password: adminPassword, ...options });
  t.after(() => db.close());
  return db;
}

const urls = (db: FollowingClient) => db.status().nodes.map(({ url }) => url);

test('a client of a subscriber sees and changes nothing of the database with the same name on the publisher', async (t) => {
  const fixture = new ServerFixture(t);
  const [office, berlin, last] = await Promise.all([
    startOffice(fixture),
    fixture.start('berlin'),
    fixture.start('last'),
  ]);
  await replicate(berlin, 'shop', office, 'shop-eu');
  await replicate(last, 'shop', berlin, 'shop');

  for (const server of [berlin, last]) {
    const db = await clientOf(t, server, 'shop');
    const published = [{ id: 1, region: 'eu', name: 'Ada' }];
    for (const consistency of ['any', 'session', { maxLagTransactions: 1_000 }] as const) {
      assert.deepEqual(await db.all('SELECT * FROM customer', [], { consistency }), published);
    }
    const refused = { code: 'READ_ONLY_REPLICA', message: /replica of 127\.0\.0\.1:\d+\/shop-eu$/ };
    await assert.rejects(db.run(rename), refused);
    await assert.rejects(db.batch([rename]), refused);
    await assert.rejects(db.exec(rename), refused);
    await assert.rejects(
      db.transaction((tx) => tx.run(rename)),
      refused,
    );
    await assert.rejects(
      db.transaction((tx) => tx.run(rename), { deferred: true }),
      { code: 'READ_ONLY_REPLICA' },
    );
    await assert.rejects(db.all('SELECT 1', [], { consistency: 'linearizable' }), { code: 'WRONG_ROLE' });
    for await (const { changes } of db.changes({ rows: true })) {
      assert.deepEqual(
        changes.map(({ after }) => after),
        published,
      );
      break;
    }
    assert.ok(!urls(db).includes(office.httpUrl));
    assert.equal(db.topology.primary, null);
  }
  const publication = await clientOf(t, office, 'shop-eu');
  await assert.rejects(publication.run(rename), { code: 'UNSUPPORTED_STATEMENT' });
  assert.deepEqual(urls(publication), [office.httpUrl], 'shop-eu can be another database on the subscriber');

  // Forwarded writes arrive in the publication, too, and not in the other database.
  const forwarding = update({ database: 'shop', replicationForwardWrites: true });
  await (await berlin.client()).updateDatabase(forwarding);
  const forwarded = await clientOf(t, berlin, 'shop');
  await assert.rejects(forwarded.run(rename), { code: 'UNSUPPORTED_STATEMENT', message: /publication of shop/ });
  assert.deepEqual(await office.query('shop', 'SELECT name FROM customer ORDER BY id'), [['Ada'], ['Bob']]);
});

test('a client of a replica with another name than its primary writes through the replica if that forwards writes', async (t) => {
  const fixture = new ServerFixture(t);
  const [office, berlin] = await Promise.all([fixture.start('office'), fixture.start('berlin')]);
  const client = await office.client();
  for (const database of ['shop', 'copy']) {
    await client.createDatabase({ database, role: '' });
    await office.execute(database, schema);
  }
  await office.execute('shop', rows);
  await replicate(berlin, 'copy', office, 'shop');
  // This one follows a database on its own server.
  await replicate(office, 'near', office, 'shop');

  for (const [server, database] of [
    [berlin, 'copy'],
    [office, 'near'],
  ] as const) {
    const db = await clientOf(t, server, database);
    await assert.rejects(db.run(rename), { code: 'READ_ONLY_REPLICA' });
    await (await server.client()).updateDatabase(update({ database, replicationForwardWrites: true }));
    await db.run('UPDATE customer SET name = ? WHERE id = 1', [database]);
    assert.deepEqual(await db.get('SELECT name FROM customer WHERE id = 1'), { name: database });
    assert.deepEqual(urls(db), [server.httpUrl]);
  }
  assert.deepEqual(await office.query('copy', 'SELECT * FROM customer'), []);
  const direct = await clientOf(t, office, 'shop');
  await direct.run(rename);
  assert.deepEqual(urls(direct), [office.httpUrl]);
});

test('clients of a publication do not learn the addresses of its subscribers, which could collect their passwords', async (t) => {
  const fixture = new ServerFixture(t);
  const [office, partner] = await Promise.all([startOffice(fixture), fixture.start('partner')]);
  await replicate(partner, 'shop-eu', office, 'shop-eu');
  const db = await clientOf(t, office, 'shop-eu');
  assert.deepEqual(await db.all('SELECT name FROM customer'), [{ name: 'Ada' }]);
  assert.deepEqual(urls(db), [office.httpUrl]);
});
