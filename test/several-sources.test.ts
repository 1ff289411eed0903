import assert from 'node:assert/strict';
import { globSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { Quorate } from '../src/embedded/interface.ts';
import { loggedIn } from './command-line.ts';
import { attempt, command } from './failover/group-fixture.ts';
import { adminPassword, ServerFixture, type ServerProcess } from './server-process.ts';
import { until } from './until.ts';

async function shows(server: ServerProcess, expected: string): Promise<void> {
  const sql = "SELECT source || id || ' ' || name FROM customer ORDER BY source, id";
  const shown = async () => (await server.query('all-shops', sql)).join(', ');
  let last = '';
  await until(
    () => `${last} becomes ${expected}`,
    async () => {
      last = await shown();
      return last === expected;
    },
  );
}

test('a server collects the rows of two others, also after kill -9, and while one of them is gone', async (t) => {
  const fixture = new ServerFixture(t);
  const [collector, ...shops] = await Promise.all(['all', 'berlin', 'paris'].map((name) => fixture.start(name)));
  const [berlin, paris] = shops as [ServerProcess, ServerProcess];
  assert.ok(collector);
  for (const shop of shops) {
    await (await shop.client()).createDatabase({ database: 'shop', role: 'primary' });
    const table = 'CREATE TABLE customer (id INTEGER PRIMARY KEY, name TEXT UNIQUE)';
    await shop.execute('shop', table, "INSERT INTO customer VALUES (1, 'Ada')");
  }
  const { run } = await loggedIn(fixture.root, collector.port, adminPassword);
  const create = async (source: string, { port }: ServerProcess, database = 'shop') =>
    run(['subscription', 'create', 'all-shops', '--source', source, '--from', `127.0.0.1:${port}/${database}`], {
      env: { QUORATE_FROM_PASSWORD: adminPassword },
    });
  const missing = await create('rome', berlin, 'nothing');
  assert.match(missing.stderr, /nothing.*DATABASE_NOT_FOUND/s);
  assert.match((await create('berlin', berlin)).stdout, /^all-shops +collection +open .* all-shops-berlin *$/m);
  assert.equal((await create('paris', paris)).stderr, '');
  await shows(collector, 'berlin1 Ada, paris1 Ada');
  const writable = ['--from', 'localhost/shop', '--source', 'rome', '--writable'];
  assert.match((await run(['subscription', 'create', 'all-shops', ...writable])).stderr, /cannot be writable/);
  const { multi } = await collector.client();
  const subscriber = { database: 'all-shops', databaseId: Buffer.alloc(16, 1), member: 'rome' };
  await assert.rejects(multi.subscribe(subscriber), { code: 'WRONG_ROLE', message: /nobody can write to it/ });
  await assert.rejects(multi.create('all-shops'), { code: 'WRONG_ROLE', message: /read-only copy/ });

  await collector.stop('SIGKILL');
  await berlin.execute('shop', "UPDATE customer SET name = 'Eve'");
  await paris.execute('shop', "INSERT INTO customer VALUES (2, 'Bob')");
  const again = await fixture.start('all', '--port', String(collector.port));
  await shows(again, 'berlin1 Eve, paris1 Ada, paris2 Bob');

  await berlin.stop('SIGKILL');
  await paris.execute('shop', 'DELETE FROM customer WHERE id = 1');
  await shows(again, 'berlin1 Eve, paris2 Bob');
  const { publication } = await again.until('all-shops', (status) => status.publication?.lastError !== undefined);
  assert.match(publication?.lastError?.message ?? '', /^all-shops-berlin /);
  assert.match((await run(['verify', 'all-shops'])).stdout, / 0 differences/);
  await assert.rejects((await again.client()).deleteDatabase('all-shops-berlin'), { code: 'WRONG_ROLE' });
  assert.equal((await run(['subscription', 'delete', 'all-shops', '--source', 'berlin'])).stderr, '');
  await shows(again, 'paris2 Bob');
});

test('a source whose replica was left by an interrupted command can be added', async (t) => {
  const server = await new ServerFixture(t).start('all');
  await server.execute('defaultdb', 'CREATE TABLE customer (id INTEGER PRIMARY KEY, name TEXT)');
  const client = await server.client();
  const upstream = { primaryHost: '127.0.0.1', primaryPort: server.port, primaryDatabase: 'defaultdb' };
  const replication = { enabled: true, ...upstream, primaryUsername: 'admin', primaryPassword: adminPassword };
  await client.createDatabase({ database: 'all-shops-berlin', role: 'replica', replication });
  const from = ['--from', `127.0.0.1:${server.port}/defaultdb`, '--from-password', adminPassword];
  await command(server, 'subscription', 'create', 'all-shops', '--source', 'berlin', ...from);
  const again = await attempt(server, 'subscription', 'create', 'all-shops', '--source', 'berlin', ...from);
  assert.match(again.stderr, /DATABASE_EXISTS/);
});

test('a database that cannot take a source is refused before a replica exists, which a crash would leave behind', async (t) => {
  const server = await new ServerFixture(t).start('all');
  const client = await server.client();
  await client.createDatabase({ database: 'shop', role: 'primary' });
  const from = ['--from', `127.0.0.1:${server.port}/defaultdb`, '--from-password', adminPassword];
  const add = () => attempt(server, 'subscription', 'create', 'shop', '--source', 'berlin', ...from);
  assert.match((await add()).stderr, /does not collect several sources.*WRONG_ROLE/s);
  await client.unloadDatabase('shop');
  assert.match((await add()).stderr, /DATABASE_UNLOADED/);
  await server.stop('SIGTERM');
  const files = globSync(path.join(server.directory, 'audit', '*.jsonl'));
  const audit = files.map((file) => readFileSync(file, 'utf8')).join('');
  assert.match(audit, /database\.create/);
  assert.doesNotMatch(audit, /shop-berlin/);
});

test('the library collects sources, also after a restart, and keeps no replica of one that it refuses', async (t) => {
  const fixture = new ServerFixture(t);
  const server = await fixture.start('berlin');
  const table = 'CREATE TABLE customer (id INTEGER PRIMARY KEY, name TEXT)';
  await server.execute('defaultdb', table, "INSERT INTO customer VALUES (1, 'Ada')");
  const credentials = { username: 'admin', password: adminPassword };
  const upstream = { host: '127.0.0.1', port: server.port, database: 'defaultdb', ...credentials };
  for (const sources of [['berlin'], ['berlin', 'paris']]) {
    await using node = await Quorate.open({ directory: path.join(fixture.root, 'library') });
    for (const source of sources) {
      const all = await node.replica('all', { ...upstream, source });
      const rows = () => all.all('SELECT name FROM customer WHERE source = ?', [source]).catch(() => []);
      await until(`the row of ${source} arrives`, async () => (await rows()).length === 1);
    }
    await node.openOrCreate('shop');
    await assert.rejects(node.replica('shop', { ...upstream, source: 'berlin' }), { code: 'WRONG_ROLE' });
    await assert.rejects(node.database('shop-berlin'), { code: 'DATABASE_NOT_FOUND' });
  }
});
