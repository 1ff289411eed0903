/** A manual promotion loses no write and leaves one primary, unless it is forced. */
import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { Quorate } from '../../src/embedded/interface.ts';
import type { UpdateDatabaseRequest } from '../../src/proto/interface.ts';
import { command, update } from '../replica-commands.ts';
import { adminPassword, follow, ServerFixture, type ServerProcess, shows } from '../server-process.ts';
import { until } from '../until.ts';

const createOrders = 'CREATE TABLE orders (id INTEGER PRIMARY KEY)';
const addOrder = 'INSERT INTO orders DEFAULT VALUES';

async function change(server: ServerProcess, changes: Partial<UpdateDatabaseRequest>): Promise<void> {
  await (await server.client()).updateDatabase(update(changes));
}

async function countOrders(server: ServerProcess): Promise<number> {
  return Number((await server.query('defaultdb', 'SELECT count(*) FROM orders'))[0]?.[0]);
}

async function startPair(fixture: ServerFixture): Promise<{ primary: ServerProcess; replica: ServerProcess }> {
  const primary = await fixture.start('primary');
  const replica = await fixture.start('replica', ...follow(primary));
  await replica.until('defaultdb', shows(await primary.execute('defaultdb', createOrders)));
  return { primary, replica };
}

const refusal = (message: RegExp): object => ({ code: 'WRONG_ROLE', message, hint: /--force/ });

for (const [kind, setting] of Object.entries<Partial<UpdateDatabaseRequest>>({
  streaming: { replicationEnabled: true },
  stopped: { replicationEnabled: false },
  scheduled: { replicationSnapshotSchedule: 'every 1h' },
})) {
  test(`a ${kind} replica that is promoted under load has every acknowledged write, and its upstream takes no more`, async (t) => {
    const { primary, replica } = await startPair(new ServerFixture(t));
    await change(replica, setting);
    let acknowledged = 0;
    const writers = Array.from({ length: 4 }, async () => {
      for (;;) {
        await primary.execute('defaultdb', addOrder);
        acknowledged += 1;
      }
    });
    const ended = Promise.allSettled(writers);
    await until('some writes are acknowledged', () => acknowledged > 20);
    await change(replica, { role: 'primary' });
    await assert.rejects(primary.execute('defaultdb', addOrder), { code: 'READ_ONLY_REPLICA' });
    await ended;
    assert.ok((await countOrders(replica)) >= acknowledged);
    await replica.execute('defaultdb', addOrder);
  });
}

test('a promotion that would end the backups needs a location for them, and the former primary says how it follows', async (t) => {
  const fixture = new ServerFixture(t);
  const backupTo = pathToFileURL(path.join(fixture.root, 'backups')).href;
  const primary = await fixture.start('primary', `--backup-to=${backupTo}`);
  const replica = await fixture.start('replica', ...follow(primary));
  await replica.until('defaultdb', shows(await primary.execute('defaultdb', createOrders)));
  await assert.rejects(change(replica, { role: 'primary' }), { message: /makes no backup/, hint: /--backup-to/ });
  await primary.execute('defaultdb', addOrder);
  await change(replica, { role: 'primary', backupTo });
  const added = await replica.execute('defaultdb', addOrder);
  await replica.until('defaultdb', ({ backups }) => backups[0]?.state === 'current');
  const { stdout } = await command(fixture, primary, 'status');
  assert.match(stdout, /NOT FOLLOWING.*database update defaultdb --replication-enabled --replication-primary-username/);
  await change(primary, { replicationEnabled: true, primaryUsername: 'admin', primaryPassword: adminPassword });
  await primary.until('defaultdb', shows(added));
});

test('only one of several replicas is promoted, and none through another replica', async (t) => {
  const fixture = new ServerFixture(t);
  const { primary, replica } = await startPair(fixture);
  const sibling = await fixture.start('sibling', ...follow(primary));
  const leaf = await fixture.start('leaf', ...follow(replica));
  await assert.rejects(change(leaf, { role: 'primary' }), refusal(/its upstream is a replica/));
  await change(replica, { role: 'primary' });
  await assert.rejects(change(sibling, { role: 'primary' }), refusal(/its upstream is a replica/));
});

test('of two replicas that are promoted at once, one wins, and the other leaves the upstream read-only', async (t) => {
  const fixture = new ServerFixture(t);
  const primary = await fixture.start('primary');
  await primary.execute('defaultdb', createOrders);
  const login = { username: 'admin', password: adminPassword };
  await using one = await Quorate.open({ directory: path.join(fixture.root, 'one') });
  await using two = await Quorate.open({ directory: path.join(fixture.root, 'two') });
  for (const node of [one, two]) {
    await node.replica('shop', { host: '127.0.0.1', port: primary.port, database: 'defaultdb', ...login });
    // Both have to connect again after they have seen that their upstream is a primary.
    await node.updateDatabase('shop', { replicationEnabled: false });
  }
  const results = await Promise.allSettled([one, two].map((node) => node.updateDatabase('shop', { role: 'primary' })));
  assert.deepEqual(results.map((result) => (result.status === 'rejected' ? result.reason.code : 'promoted')).sort(), [
    'WRONG_ROLE',
    'promoted',
  ]);
  await assert.rejects(primary.execute('defaultdb', addOrder), { code: 'READ_ONLY_REPLICA' });
});

test('only the successor of a former primary can give it its writes back', async (t) => {
  const primary = await new ServerFixture(t).start('primary');
  const successor = { primaryHost: 'winner', primaryPort: 3322, primaryDatabase: 'defaultdb' };
  await change(primary, { role: 'replica', ...successor, successor });
  const undo = { role: 'primary', force: true };
  const loser = { ...successor, primaryHost: 'loser' };
  await assert.rejects(change(primary, { ...undo, successor: loser }), { code: 'WRONG_ROLE' });
  await change(primary, { ...undo, successor });
  await primary.execute('defaultdb', createOrders);
});

test('a promotion that was interrupted after its upstream became read-only can be repeated', async (t) => {
  const { primary, replica } = await startPair(new ServerFixture(t));
  const successor = { primaryHost: '127.0.0.1', primaryPort: replica.port, primaryDatabase: 'defaultdb' };
  await change(primary, { role: 'replica', ...successor });
  await change(replica, { role: 'primary' });
  await replica.execute('defaultdb', addOrder);
});

test('a replica whose upstream is away is promoted only by force', async (t) => {
  const fixture = new ServerFixture(t);
  const { primary, replica } = await startPair(fixture);
  await primary.stop();
  const promote = ['database', 'update', 'defaultdb', '--role', 'primary'];
  assert.match((await command(fixture, replica, ...promote)).stderr, /its upstream cannot be asked/);
  assert.equal((await replica.database('defaultdb')).role, 'replica');
  assert.equal((await command(fixture, replica, ...promote, '--force')).exitCode, 0);
  await replica.execute('defaultdb', addOrder);
});

test('a promotion does not apply what a delayed replica holds back, unless it ends the delay', async (t) => {
  const { primary, replica } = await startPair(new ServerFixture(t));
  await replica.until('defaultdb', shows(await primary.execute('defaultdb', addOrder)));
  await change(replica, { replicationDelayMs: 3_600_000 });
  await primary.execute('defaultdb', 'DELETE FROM orders');
  await assert.rejects(change(replica, { role: 'primary' }), refusal(/it is delayed/));
  assert.equal(await countOrders(replica), 1);
  await change(replica, { role: 'primary', replicationDelayMs: 0 });
  assert.equal(await countOrders(replica), 0);
});

test('a refused promotion leaves both databases as they were', async (t) => {
  const fixture = new ServerFixture(t);
  const { primary, replica } = await startPair(fixture);
  await assert.rejects(change(replica, { role: 'primary', replicationEnabled: true }), { code: 'INVALID_ARGUMENT' });
  await change(replica, { role: 'primary', force: true });
  await primary.execute('defaultdb', addOrder, addOrder);
  const upstream = { primaryHost: '127.0.0.1', primaryPort: primary.port, primaryUsername: 'admin' };
  await change(replica, { role: 'replica', ...upstream, primaryPassword: adminPassword });
  await assert.rejects(change(replica, { role: 'primary' }), refusal(/has not caught up/));
  assert.equal((await replica.database('defaultdb')).replication?.enabled, false);
  await primary.execute('defaultdb', addOrder);
});

test('a promotion in the library catches up and ends the writes of its upstream, or needs force', async (t) => {
  const fixture = new ServerFixture(t);
  const primary = await fixture.start('primary');
  await primary.execute('defaultdb', createOrders);
  await using node = await Quorate.open({ directory: path.join(fixture.root, 'app') });
  const upstream = { host: '127.0.0.1', port: primary.port, database: 'defaultdb' };
  const login = { username: 'admin', password: adminPassword };
  const shop = await node.replica('shop', { ...upstream, ...login });
  await node.replica('other', { ...upstream, ...login });
  await node.updateDatabase('shop', { replicationEnabled: false });
  await primary.execute('defaultdb', addOrder);
  await node.updateDatabase('shop', { role: 'primary' });
  assert.equal((await shop.all('SELECT * FROM orders')).length, 1);
  await assert.rejects(primary.execute('defaultdb', addOrder), { code: 'READ_ONLY_REPLICA' });
  await assert.rejects(node.updateDatabase('other', { role: 'primary' }), { code: 'WRONG_ROLE' });
  await node.updateDatabase('other', { role: 'primary', force: true });
});
