/** Publications, subscribers and collections answer no read with a part of their rows. */
import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { Quorate } from '../../src/embedded/interface.ts';
import { command } from '../replica-commands.ts';
import { adminPassword, ServerFixture, type ServerProcess } from '../server-process.ts';
import { eventually } from '../until.ts';

/** Makes a copy take many transactions. */
const smallTransactions = '--max-transaction-bytes=1MiB';
const rowCount = 36_000;
const countRows = 'SELECT count(*) AS count FROM customer';
const incomplete = { code: 'UNAVAILABLE', message: /still copying its rows/ };

async function startShop(fixture: ServerFixture): Promise<ServerProcess> {
  const server = await fixture.start('source', smallTransactions, '--replication-backoff-max=100ms');
  await (await server.client()).createDatabase({ database: 'shop', role: '' });
  await server.execute('shop', 'CREATE TABLE customer (id INTEGER PRIMARY KEY, name TEXT)');
  for (let first = 0; first < rowCount; first += 1_500) {
    const numbers = `WITH RECURSIVE number (i) AS (SELECT ${first} UNION ALL SELECT i + 1 FROM number LIMIT 1500)`;
    await server.execute('shop', `${numbers} INSERT INTO customer SELECT i, printf('%0500d', i) FROM number`);
  }
  return server;
}

function replicationOf({ port }: ServerProcess, primaryDatabase: string) {
  const login = { primaryUsername: 'admin', primaryPassword: adminPassword };
  return { enabled: true, primaryHost: '127.0.0.1', primaryPort: port, primaryDatabase, ...login };
}

test('a publication and its subscribers refuse reads until the first copy is complete, but not during a later verification', async (t) => {
  const fixture = new ServerFixture(t);
  const [source, subscriber] = await Promise.all([startShop(fixture), fixture.start('subscriber')]);
  const client = await source.client();
  await client.publications.create({
    database: 'shop-eu',
    source: 'shop',
    tables: [{ name: 'customer', columns: [] }],
  });
  // Without its source, the publication stays in the middle of its copy.
  await client.unloadDatabase('shop');
  await assert.rejects(source.query('shop-eu', countRows), incomplete);
  await client.unloadDatabase('shop-eu');
  await client.loadDatabase('shop-eu');
  await assert.rejects(source.query('shop-eu', countRows), incomplete);
  const listed = await command(fixture, source, 'publication', 'list', 'shop');
  assert.deepEqual([listed.exitCode, /shop-eu .* still copying/.test(listed.stderr)], [0, true]);
  const replication = replicationOf(source, 'shop-eu');
  await (await subscriber.client()).createDatabase({ database: 'shop', role: 'replica', replication });
  await subscriber.until('shop', ({ publication }) => publication?.isIncomplete === true);
  await assert.rejects(subscriber.query('shop', countRows), incomplete);
  const exported = await command(fixture, subscriber, 'database', 'export', 'shop', path.join(fixture.root, 'shop.db'));
  assert.match(exported.stderr, incomplete.message);

  await using node = await Quorate.open({ directory: path.join(fixture.root, 'app') });
  const upstream = { host: '127.0.0.1', port: source.port, database: 'shop-eu' };
  const shop = await node.replica('shop', { ...upstream, username: 'admin', password: adminPassword });
  const { commitTxId } = await source.database('shop-eu');
  await source.until(
    'shop-eu',
    ({ replicas }) => replicas.filter(({ appliedTxId }) => appliedTxId >= commitTxId).length === 2,
  );
  assert.throws(() => shop.getSync(countRows), incomplete);
  await assert.rejects(shop.get(countRows), incomplete);

  await client.loadDatabase('shop');
  await subscriber.until('shop', ({ publication }) => publication?.isIncomplete === false);
  let isVerified = false;
  const verification = command(fixture, source, 'verify', 'shop-eu').finally(() => {
    isVerified = true;
  });
  while (!isVerified) {
    assert.equal(Number((await subscriber.query('shop', countRows))[0]?.[0]), rowCount);
    assert.equal(Number((await source.query('shop-eu', countRows))[0]?.[0]), rowCount);
  }
  assert.equal((await verification).exitCode, 0);
});

test('a collection shows all rows of a source or none', async (t) => {
  const fixture = new ServerFixture(t);
  const server = await startShop(fixture);
  const client = await server.client();
  await client.createDatabase({ database: 'all-eu', role: 'replica', replication: replicationOf(server, 'shop') });
  const { commitTxId } = await server.database('shop');
  await server.until('all-eu', ({ appliedTxId }) => appliedTxId >= commitTxId);
  await client.publications.addSource('all', 'eu');
  const count = await eventually(
    () =>
      server.query('all', countRows).then(
        (rows) => Number(rows[0]?.[0]),
        () => 0,
      ),
    (found) => found > 0,
  );
  assert.equal(count, rowCount);
});
