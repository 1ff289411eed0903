import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { Quorate } from '../src/embedded/interface.ts';
import { NodeClient } from '../src/grpc-client/interface.ts';
import type { DatabaseStatus } from '../src/proto/interface.ts';
import { fillTemplate, Machines } from './commands/machines.ts';
import { filesIn, listenIn } from './received-bytes.ts';
import { command } from './replica-commands.ts';
import { ServerFixture, adminPassword as serverPassword, shows, streams } from './server-process.ts';
import { until } from './until.ts';

const adminPassword = 'a password of this test';

interface TestNode {
  readonly quorate: Quorate;
  readonly directory: string;
  readonly port: number;
}

async function start(t: TestContext): Promise<TestNode> {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-publication-'));
  t.after(() => rmSync(directory, { recursive: true, force: true }));
  const quorate = await Quorate.open({ directory, listen: { port: 0 }, adminPassword });
  t.after(() => quorate.close());
  return { quorate, directory, port: quorate.address?.port ?? 0 };
}

const upstream = (port: number) => ({ host: '127.0.0.1', port, username: 'admin', password: adminPassword });

test('a subscriber never receives a byte of unpublished data, and its publication survives failovers', async (t) => {
  const [first, second, third] = await Promise.all([start(t), start(t), start(t)]);
  const shop = await first.quorate.createDatabase('shop');
  await shop.exec(`CREATE TABLE customer (id INTEGER PRIMARY KEY, region TEXT, name TEXT, passport TEXT UNIQUE);
    CREATE VIRTUAL TABLE found USING fts5 (text);
    CREATE TABLE agent (id INTEGER PRIMARY KEY);
    CREATE TABLE visit (id INTEGER PRIMARY KEY, agent_id INTEGER REFERENCES agent);
    INSERT INTO found VALUES ('unpublished-7731');
    INSERT INTO customer VALUES (1, 'eu', 'Ada', 'unpublished-7731 1'), (2, 'us', 'unpublished-7731 name', 'unpublished-7731 2')`);
  const copy = await second.quorate.replica('shop', upstream(first.port));
  await copy.waitFor(
    (await shop.run('UPDATE customer SET passport = ? WHERE id = 1', ['unpublished-7731 3'])).position,
  );

  using client = new NodeClient({ host: '127.0.0.1', port: second.port });
  await client.login('admin', adminPassword);
  const table = { name: 'customer', columns: ['id', 'name'], where: "region = 'eu'" };
  const visits = { name: 'visit', columns: [] };
  const publication = { database: 'shop-eu', source: 'shop', tables: [table, visits] };
  await assert.rejects(
    client.publications.create({
      ...publication,
      tables: [{ ...table, where: "region = 'unpublished-7731' OR total > 1" }],
    }),
    { code: 'INVALID_ARGUMENT', message: /no such column: total/ },
  );
  await assert.rejects(client.publications.create({ ...publication, tables: [{ ...table, name: 'found' }] }), {
    message: /found is a virtual table/,
  });
  await client.publications.create(publication);
  const write = client.execute('shop-eu', [{ sql: 'DELETE FROM customer' }]);
  await assert.rejects(write, { code: 'UNSUPPORTED_STATEMENT', message: /publication of shop/ });
  const { databases } = await client.status('shop-eu');
  assert.equal(databases[0]?.loss, undefined, 'nothing is at risk without subscribers: the source has all rows');
  await assert.rejects(client.deleteDatabase('shop'), { code: 'WRONG_ROLE', message: /shop-eu is a publication/ });

  const proxy = await listenIn(t, second.port);
  const subscriber = await third.quorate.replica('shop-eu', upstream(proxy.port));
  const names = async () => (await subscriber.all<{ name: string }>('SELECT * FROM customer')).map(({ name }) => name);
  const published = async (wanted: string) =>
    until(`the subscriber has ${wanted}`, async () => (await names().catch(() => [])).join() === wanted);
  await published('Ada');
  await shop.run(
    "INSERT INTO customer VALUES (3, 'eu', 'Cleo', 'unpublished-7731 4'), (4, 'asia', 'unpublished-7731 name 2', 'unpublished-7731 5')",
  );
  await published('Ada,Cleo');

  await first.quorate.close();
  await second.quorate.updateDatabase('shop', { role: 'primary', force: true });
  const promoted = await second.quorate.database('shop');
  await promoted.run("UPDATE customer SET region = 'us', name = 'unpublished-7731 name 3' WHERE id = 1");
  await published('Cleo');
  assert.deepEqual(await client.publications.verify('shop-eu', 'shop'), { rows: 3, different: 0 });

  const known = Buffer.concat([...filesIn(third.directory), ...proxy.received]);
  assert.ok(known.includes('Cleo'));
  const at = known.indexOf('unpublished-7731');
  assert.equal(at, -1, known.subarray(at - 200, at + 200).toString('latin1'));

  // In a failover group, another node with the source goes on.
  const last = await third.quorate.replica('shop', upstream(second.port));
  await last.waitFor((await promoted.run("INSERT INTO customer (region, name) VALUES ('eu', 'Dan')")).position);
  await published('Cleo,Dan');
  using local = new NodeClient({ host: '127.0.0.1', port: third.port });
  await local.login('admin', adminPassword);
  await assert.rejects(local.publications.change(publication), {
    code: 'WRONG_ROLE',
    hint: /on the primary of shop-eu/,
  });
  await second.quorate.close();
  for (const name of ['shop', 'shop-eu']) {
    await third.quorate.updateDatabase(name, { role: 'primary', force: true });
  }
  await last.run("DELETE FROM customer WHERE name = 'Cleo'");
  await published('Dan');

  await local.multi.leave('shop-eu');
  const ordinary = await third.quorate.database('shop-eu');
  await ordinary.run('INSERT INTO visit VALUES (1, 5)');
  assert.deepEqual(await ordinary.all('SELECT name, agent_id FROM customer, visit'), [{ name: 'Dan', agent_id: 5 }]);
});

test('a publication whose column was renamed says how to change it, and then continues at once', async (t) => {
  const { quorate, port } = await start(t);
  const shop = await quorate.createDatabase('shop');
  await shop.exec('CREATE TABLE customer (id INTEGER PRIMARY KEY, region TEXT)');
  using client = new NodeClient({ host: '127.0.0.1', port });
  await client.login('admin', adminPassword);
  const publish = (where: string) => ({
    database: 'shop-eu',
    source: 'shop',
    tables: [{ name: 'customer', columns: [], where }],
  });
  const problem = async () => (await client.status('shop-eu')).databases[0]?.publication?.lastError;
  await client.publications.create(publish("region = 'eu'"));
  await shop.exec('ALTER TABLE customer RENAME COLUMN region TO area');
  await until('the publication stops', async () => (await problem()) !== undefined);
  assert.match((await problem())?.hint ?? '', /quorate publication change shop eu /);

  await client.publications.change(publish("area = 'eu'"));
  assert.equal(await problem(), undefined);
  await shop.run("INSERT INTO customer VALUES (1, 'eu'), (2, 'us')");
  const copy = await quorate.database('shop-eu');
  await until('the new row is published', async () => (await copy.all('SELECT * FROM customer')).length === 1);

  const other = await start(t);
  const replica = await other.quorate.replica('shop', { ...upstream(port), database: 'shop-eu' });
  await until('it is copied', () =>
    replica.all('SELECT * FROM customer').then(
      (rows) => rows.length === 1,
      () => false,
    ),
  );
  const refused = { code: 'WRONG_ROLE', message: /only a part/, hint: /quorate multi leave shop$/ };
  await assert.rejects(other.quorate.updateDatabase('shop', { role: 'primary', force: true }), refused);
  using subscriber = new NodeClient({ host: '127.0.0.1', port: other.port });
  await subscriber.login('admin', adminPassword);
  await subscriber.multi.leave('shop');
  await replica.run("INSERT INTO customer VALUES (3, 'us')");
  await subscriber.multi.create('shop');
  const { databases } = await subscriber.status('shop');
  assert.deepEqual(
    [databases[0]?.multi?.hub, databases[0]?.publication],
    ['', undefined],
    'a former subscriber is an ordinary database, which can be a hub',
  );
});

test('servers that are killed during the first copy of a publication continue it where it was', async (t) => {
  const servers = new ServerFixture(t);
  // So the copy has many parts.
  const limits = ['--max-transaction-bytes', '1MiB'];
  let source = await servers.start('source', ...limits);
  const client = await source.client();
  await client.createDatabase({ database: 'shop', role: '', replication: undefined });
  await source.execute('shop', 'CREATE TABLE customer (id INTEGER PRIMARY KEY, region TEXT, name TEXT)');
  for (let i = 0; i < 12; i++) {
    const numbers = `WITH RECURSIVE number (i) AS (SELECT ${i * 1500} UNION ALL SELECT i + 1 FROM number LIMIT 1500)`;
    const values = "SELECT i, iif(i % 10, 'eu', 'us'), printf('%0500d', i) FROM number";
    await source.execute('shop', `${numbers} INSERT INTO customer ${values}`);
  }
  const tables = [{ name: 'customer', columns: [], where: "region = 'eu'" }];
  await client.publications.create({ database: 'shop-eu', source: 'shop', tables });

  let copied = 0;
  for (const killed of [1, 2, 3]) {
    const { publication } = await source.until('shop-eu', (status) => (status.publication?.takenTxId ?? 0) > 0);
    if (publication?.progress === undefined && copied > 0) {
      // On a busy machine, the copy can be complete before it is seen.
      break;
    }
    const { rows = 0 } = publication?.progress ?? {};
    assert.ok(rows > copied, `${rows} rows are copied after ${copied}`);
    copied = rows;
    assert.match(await source.metrics(), /quorate_publication_copied_rows{database="shop-eu"} \d/);
    const changes = [
      `UPDATE customer SET region = 'eu' WHERE id = ${killed * 10}`,
      `DELETE FROM customer WHERE id = ${killed}`,
    ];
    await source.execute('shop', ...changes);
    await source.stop('SIGKILL');
    source = await servers.start('source', ...limits, '--port', String(source.port));
  }
  let subscriber = await servers.start('subscriber');
  const { port: primaryPort } = source;
  const replication = {
    primaryHost: '127.0.0.1',
    primaryPort,
    primaryDatabase: 'shop-eu',
    primaryUsername: 'admin',
    primaryPassword: serverPassword,
  };
  const subscription = { database: 'shop-eu', role: 'replica', replication: { enabled: true, ...replication } };
  await (await subscriber.client()).createDatabase(subscription);
  await subscriber.until('shop-eu', ({ durableTxId }) => durableTxId > 0);
  await subscriber.stop('SIGKILL');
  subscriber = await servers.start('subscriber');
  const isCurrent = ({ publication }: DatabaseStatus) =>
    publication?.lagTransactions === 0 && publication.takenTxId > 0 && publication.progress === undefined;
  await source.until('shop-eu', isCurrent);
  assert.match(await source.metrics(), /quorate_publication_lag_transactions{database="shop-eu",source="shop"} 0/);
  const { tipTxId } = await source.database('shop-eu');
  await subscriber.until('shop-eu', (status) => streams(status) && shows(tipTxId)(status));
  const published = await source.query('shop', "SELECT id, name FROM customer WHERE region = 'eu'");
  assert.equal(published.length, 16_200);
  assert.deepEqual(await subscriber.query('shop-eu', 'SELECT id, name FROM customer'), published);
});

test('a publication goes on after a thousand transactions that concern none of its rows', async (t) => {
  const { quorate, port } = await start(t);
  const shop = await quorate.createDatabase('shop');
  await shop.exec('CREATE TABLE customer (id INTEGER PRIMARY KEY); CREATE TABLE visit (id INTEGER PRIMARY KEY)');
  using client = new NodeClient({ host: '127.0.0.1', port });
  await client.login('admin', adminPassword);
  const tables = [{ name: 'customer', columns: [] }];
  await client.publications.create({ database: 'shop-all', source: 'shop', tables });
  await Promise.all(Array.from({ length: 1001 }, () => shop.run('INSERT INTO visit DEFAULT VALUES')));
  await shop.run('INSERT INTO customer VALUES (1)');
  const copy = await quorate.database('shop-all');
  await until('the new row is published', async () => {
    assert.equal((await client.status('shop-all')).databases[0]?.publication?.lastError, undefined);
    return (await copy.all('SELECT * FROM customer')).length === 1;
  });
});

test('an unloaded publication is still shown as one, and still needs its source', async (t) => {
  const { quorate, port } = await start(t);
  const shop = await quorate.createDatabase('shop');
  await shop.exec('CREATE TABLE customer (id INTEGER PRIMARY KEY)');
  using client = new NodeClient({ host: '127.0.0.1', port });
  await client.login('admin', adminPassword);
  const tables = [{ name: 'customer', columns: [] }];
  await client.publications.create({ database: 'shop-all', source: 'shop', tables });
  const { state, publication, multi } = await client.unloadDatabase('shop-all');
  assert.deepEqual([state, publication?.source, multi], ['unloaded', 'shop', undefined]);
  await assert.rejects(client.deleteDatabase('shop'), { code: 'WRONG_ROLE', message: /shop-all is a publication/ });
});

test('a new subscriber has all rows when the command that creates it ends', async (t) => {
  const servers = new ServerFixture(t);
  const [source, subscriber] = await Promise.all([
    // So the log of the publication has many transactions.
    servers.start('source', '--max-transaction-bytes', '1MiB'),
    servers.start('subscriber'),
  ]);
  const client = await source.client();
  await client.createDatabase({ database: 'shop', role: '', replication: undefined });
  await source.execute('shop', 'CREATE TABLE customer (id INTEGER PRIMARY KEY, name TEXT)');
  for (let i = 0; i < 20; i++) {
    const numbers = `WITH RECURSIVE number (i) AS (SELECT ${i * 10_000} UNION ALL SELECT i + 1 FROM number LIMIT 10000)`;
    await source.execute('shop', `${numbers} INSERT INTO customer SELECT i, 'customer ' || i FROM number`);
  }
  const password = path.join(servers.root, 'password.txt');
  writeFileSync(password, serverPassword);
  const published = await command(servers, source, 'publication', 'create', 'shop', 'all', '--table', 'customer');
  assert.equal(published.exitCode, 0, published.stderr);
  const from = ['--from', `127.0.0.1:${source.port}`, '--from-password-file', password];
  const created = await command(servers, subscriber, 'subscription', 'create', 'shop', '--publication', 'all', ...from);
  assert.equal(created.exitCode, 0, created.stderr);
  const rows = await subscriber.query('shop', 'SELECT count(*) FROM customer');
  assert.deepEqual(rows, [[200_000n]]);

  const other = await command(servers, subscriber, 'verify', 'shop', '--with', `127.0.0.1:${source.port}/shop`);
  assert.match(other.stderr, /shop is a copy of 127\.0\.0\.1:\d+\/shop-all\. To compare them: quorate verify shop/);
});

test('a node that has left the group of a database can publish it, and says that no changes arrive', async (t) => {
  using machines = await Machines.start({ fixture: new ServerFixture(t), servers: ['one', 'two'], isCluster: false });
  const run = async (server: string, line: string) =>
    assert.equal((await machines.run(server, line.split(' '))).error, undefined, line);
  await fillTemplate(machines.client('one'));
  await run('one', 'database create shop --from-template defaultdb');
  await run('one', 'group create shop');
  await run('two', 'group join shop');
  const hasJoined = async () => (await machines.observe())['two/shop'] === 'in a group of one two: first';
  await until('two has the rows', () => hasJoined().catch(() => false));
  await run('two', 'group leave shop');
  await run('two', 'publication create shop all --table item');
  assert.equal((await machines.observe())['two/shop-all'], 'publication of shop: first');
  const { databases } = await machines.client('two').status();
  const { publication } = databases.find(({ database }) => database === 'shop-all') ?? {};
  assert.match(publication?.lastError?.message ?? '', /shop receives no changes/);
});
