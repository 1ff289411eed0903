/** A node that is given a backup location, or whose cluster has one, backs up its databases or is unhealthy. */
import assert from 'node:assert/strict';
import { existsSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { BackupReader, DeletionRecords, openObjectStore } from '../../src/backup/interface.ts';
import { Quorate } from '../../src/embedded/interface.ts';
import { createNodeRuntime } from '../../src/runtime/interface.ts';
import { Database, insert, Workplace } from '../application-files/workplace.ts';
import { createItems, GroupFixture } from '../failover/group-fixture.ts';
import { command } from '../replica-commands.ts';
import { adminPassword, follow, ServerFixture, type ServerProcess, shows } from '../server-process.ts';
import { eventually, until } from '../until.ts';

const urlIn = ({ root }: { readonly root: string }, name: string): string => pathToFileURL(path.join(root, name)).href;
const addItem = 'INSERT INTO items DEFAULT VALUES';
const backupCheck = async ({ httpUrl }: ServerProcess): Promise<number> => (await fetch(`${httpUrl}/backup`)).status;

async function createShop(server: ServerProcess): Promise<number> {
  await (await server.client()).createDatabase({ database: 'shop', role: '' });
  return await server.execute('shop', 'CREATE TABLE items (id INTEGER PRIMARY KEY)', addItem);
}

async function succeed(fixture: ServerFixture, server: ServerProcess, ...args: string[]): Promise<string> {
  const { exitCode, stdout, stderr } = await command(fixture, server, ...args);
  assert.equal(exitCode, 0, stderr);
  return stdout;
}

for (const isShared of [false, true]) {
  test(`a replica backs up to ${isShared ? 'the location of its primary' : 'a location of its own'}`, async (t) => {
    const fixture = new ServerFixture(t);
    const url = urlIn(fixture, 'backups');
    const backup = [`--backup-to=${url}`, '--backup-interval=10ms'];
    const primary = await fixture.start('primary', ...(isShared ? backup : []));
    let txId = await createShop(primary);
    const replica = await fixture.start('replica', ...follow(primary, ...backup));
    await until('the replica has the database', () => existsSync(path.join(replica.directory, 'databases', 'shop')));
    for (let row = 1; row < 200; row += 1) {
      txId = await primary.execute('shop', addItem);
    }
    await replica.until('shop', shows(txId));
    for (const server of [replica, primary]) {
      await succeed(fixture, server, 'backup', 'status', '--wait');
      assert.equal(await backupCheck(server), 200);
    }
    assert.equal((await replica.database('shop')).backups.length, 1);
    await succeed(fixture, replica, 'restore', 'shop', '--as', 'restored');
    assert.equal(Number((await replica.query('restored', 'SELECT count(*) FROM items'))[0]?.[0]), 200);
  });
}

test('the backup that a follower has made expires after the deletion of its database', async (t) => {
  const fixture = new ServerFixture(t);
  const primary = await fixture.start('primary');
  await createShop(primary);
  const flags = [
    `--backup-to=${urlIn(fixture, 'backups')}`,
    '--backup-retention=1s',
    '--replication-discovery-interval=50ms',
  ];
  const replica = await fixture.start('replica', ...follow(primary, ...flags));
  const folder = path.join(fixture.root, 'backups', 'shop');
  await until('the backup has begun', () => existsSync(folder));
  await succeed(fixture, replica, 'backup', 'status', 'shop', '--wait');
  await (await primary.client()).deleteDatabase('shop');
  await until('the backup has expired', () => !existsSync(folder));
});

/** Starts a primary, and then a follower with the same location and a retention of one second. */
async function startSharingPair(fixture: ServerFixture): Promise<{ primary: ServerProcess; replica: ServerProcess }> {
  const backup = [`--backup-to=${urlIn(fixture, 'backups')}`, '--backup-interval=10ms'];
  const primary = await fixture.start('primary', ...backup);
  await createShop(primary);
  await succeed(fixture, primary, 'backup', 'status', '--wait');
  const hasty = ['--backup-retention=1s', '--backup-snapshot-interval=1s', '--replication-discovery-interval=50ms'];
  const replica = await fixture.start('replica', ...follow(primary, ...backup, ...hasty));
  await until('the replica has the database', () => existsSync(path.join(replica.directory, 'databases', 'shop')));
  await replica.until('shop', shows(await primary.execute('shop', addItem)));
  return { primary, replica };
}

test('a follower that shares the location of its primary leaves the expiry of a deleted database to it', async (t) => {
  const fixture = new ServerFixture(t);
  const { primary, replica } = await startSharingPair(fixture);
  await (await primary.client()).deleteDatabase('shop');
  await until('the follower has deleted it', () => replica.log.includes('deleted on the followed server'));
  await using store = await openObjectStore(urlIn(fixture, 'backups'), createNodeRuntime());
  const records = await new DeletionRecords(store, {}).list();
  assert.deepEqual(
    records.map(({ deletedAtMs, expiresAtMs }) => (expiresAtMs - deletedAtMs) / 86_400_000),
    [30],
  );
});

test('a follower that shares the location of its primary does not shorten the history there', async (t) => {
  const fixture = new ServerFixture(t);
  const { primary } = await startSharingPair(fixture);
  await using store = await openObjectStore(urlIn(fixture, 'backups'), createNodeRuntime());
  const snapshotIds = async (): Promise<string[]> =>
    (await BackupReader.open(store, 'shop')).content.snapshots.map(({ id }) => id);
  const [oldest] = await snapshotIds();
  const seen = new Set<string | undefined>();
  await until('the follower has added several snapshots', async () => {
    await primary.execute('shop', addItem);
    return seen.add((await snapshotIds()).at(-1)).size > 4;
  });
  assert.equal((await snapshotIds())[0], oldest);
});

test('a replica in the library is backed up, and a new disk does not make a primary of it', async (t) => {
  const fixture = new ServerFixture(t);
  const primary = await fixture.start('primary');
  const txId = await createShop(primary);
  const upstream = { host: '127.0.0.1', port: primary.port, username: 'admin', password: adminPassword };
  const options = { directory: path.join(fixture.root, 'app'), backup: { to: urlIn(fixture, 'backups') } };
  const runWithNewDisk = async (action: (node: Quorate) => Promise<unknown>): Promise<void> => {
    rmSync(options.directory, { recursive: true, force: true });
    await using node = await Quorate.open(options);
    await action(node);
  };
  const replicate = async (node: Quorate): Promise<void> => {
    await node.replica('shop', upstream);
    await primary.until('shop', ({ replicas }) => replicas.some(({ appliedTxId }) => appliedTxId >= txId));
  };
  await runWithNewDisk(replicate);
  assert.equal(readdirSync(path.join(fixture.root, 'backups', 'shop')).length, 1);
  await runWithNewDisk(async (node) => {
    await replicate(node);
    await node.updateDatabase('shop', { role: 'primary' });
    await (await node.database('shop')).run(addItem);
  });
  await runWithNewDisk(async (node) => {
    assert.equal((await (await node.database('shop')).all('SELECT * FROM items')).length, 2);
  });
});

test('an application file that is a replica is backed up', async (t) => {
  const primary = await new ServerFixture(t).start('primary');
  await primary.execute('defaultdb', ...insert('first').split('; '));
  const place = new Workplace(t);
  const replica = new Database(
    place.file('app.db', {
      'backup-to': place.backupUrl,
      'replication-primary-host': '127.0.0.1',
      'replication-primary-port': primary.port,
      'replication-primary-database': 'defaultdb',
      'replication-primary-username': 'admin',
      'replication-primary-password': adminPassword,
    }),
  );
  replica.exec("INSERT INTO note VALUES ('second')");
  assert.deepEqual(replica.health().problems, []);
  replica.close();
  using restored = new DatabaseSync(await place.restore(), { readOnly: true });
  assert.equal(restored.prepare('SELECT * FROM note').all().length, 2);
});

test('a program whose backup location refuses its uploads is unhealthy', async (t) => {
  const { root } = new ServerFixture(t);
  const folder = path.join(root, 'backups');
  await using node = await Quorate.open({
    directory: path.join(root, 'app'),
    backup: { to: pathToFileURL(folder).href },
  });
  const shop = await node.createDatabase('shop');
  await until('the location exists', () => existsSync(folder));
  writeFileSync(path.join(folder, 'shop'), '');
  await shop.exec('CREATE TABLE items (id INTEGER PRIMARY KEY)');
  await eventually(
    () => node.health(),
    ({ isHealthy }) => !isHealthy,
  );
});

test('a node that joins a cluster with backups is unhealthy until it has settings for them', async (t) => {
  const fixture = new GroupFixture(t);
  const logins = new ServerFixture(t);
  const backup = `--backup-to=${urlIn(fixture, 'backups')}`;
  const one = await fixture.startCluster('one', [backup]);
  await createItems(one, 'shop');
  const two = await fixture.start('two', '--join');
  await eventually(
    () => backupCheck(two),
    (status) => status === 503,
  );
  assert.match((await command(logins, two, 'backup', 'status', '--wait')).stderr, /this node has no backup-to/);
  assert.equal(await backupCheck(one), 200);
  await succeed(logins, one, 'backup', 'status', '--wait');

  await two.stop();
  for (const setting of [backup, '--backup-to=none']) {
    const restarted = await fixture.start('two', `--port=${two.port}`, setting);
    await succeed(logins, restarted, 'backup', 'status', '--wait');
    assert.equal(await backupCheck(restarted), 200);
    await restarted.stop();
  }
});
