/** The formats that no other test of this directory covers. The release that wrote each format first stores data; this version continues. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { existsSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { s3ServerMissing } from '../backup/s3-server.ts';
import { BucketFixture, destroy, insertItem, itemIds } from '../bucket/bucket-fixture.ts';
import { Machines } from '../cluster/machines.ts';
import { etcdMissing } from '../coordinators/etcd-cluster.ts';
import { command, createItems, database, patientWrites } from '../failover/group-fixture.ts';
import { PlacedCluster } from '../placement/placed-cluster.ts';
import { adapter } from '../program.ts';
import { adminPassword, ServerFixture, type ServerProcess, serverCommand } from '../server-process.ts';
import { eventually } from '../until.ts';
import { releaseMissing, releases, unpackRelease } from './released-version.ts';

const [, commit17e947ba, e90763ca, commit6bb5e4a3] = releases;

test('a publication of 17e947ba and its subscriber continue, with the same condition', {
  skip: releaseMissing,
}, async (t) => {
  const fixture = new ServerFixture(t);
  const released = unpackRelease(path.join(fixture.root, 'release'), commit17e947ba);
  const startReleased = (name: string) => fixture.startWith(name, { command: released });
  const [office, branch] = await Promise.all([startReleased('office'), startReleased('branch')]);
  await createItems(office);
  await office.execute(database, "INSERT INTO items VALUES (1, 'public'), (2, 'private')");
  const tables = [{ name: 'items', columns: [], where: "name = 'public'" }];
  await (await office.client()).publications.create({ database: 'part', source: database, tables });
  const upstream = { primaryHost: '127.0.0.1', primaryPort: office.port, primaryDatabase: 'part' };
  const replication = { enabled: true, ...upstream, primaryUsername: 'admin', primaryPassword: adminPassword };
  await (await branch.client()).createDatabase({ database, role: '', replication });
  const untilItems = (server: ServerProcess, ids: string) =>
    eventually(
      () => itemIds(server).catch(String),
      (found) => String(found) === ids,
    );
  await untilItems(branch, '1');
  await Promise.all([office.stop(), branch.stop()]);

  const publisher = await fixture.start('office', `--port=${office.port}`);
  const subscriber = await fixture.start('branch');
  assert.deepEqual(await itemIds(subscriber), [1]);
  await publisher.execute(database, "INSERT INTO items VALUES (3, 'private'), (4, 'public')");
  await untilItems(subscriber, '1,4');
});

test('app.db-quorate of e90763ca opens with all commits, although its program was killed', {
  skip: releaseMissing,
}, (t) => {
  const { root } = new ServerFixture(t);
  const released = unpackRelease(path.join(root, 'release'), e90763ca);
  const releasedAdapter = new URL('../dist/better-sqlite3.js', pathToFileURL(released.at(-1) as string)).href;
  const run = (node: readonly string[], from: string, code: string) => {
    writeFileSync(
      path.join(root, 'app.mjs'),
      `import Database from '${from}'; const db = new Database('app.db'); ${code}`,
    );
    const [program = '', ...args] = node;
    return execFileSync(program, [...args, 'app.mjs'], { cwd: root, encoding: 'utf8' });
  };
  const killed = `db.exec("CREATE TABLE note (text); INSERT INTO note VALUES ('before')"); process.kill(process.pid, 'SIGKILL');`;
  assert.throws(() => run(released.slice(0, -1), releasedAdapter, killed), { signal: 'SIGKILL' });
  assert.ok(existsSync(path.join(root, 'app.db-quorate')));

  const continued = `db.exec("INSERT INTO note VALUES ('after')");
    console.log(db.prepare('SELECT text FROM note').pluck().all().join()); db.close();`;
  assert.equal(run([process.execPath], adapter, continued), 'before,after\n');
});

test('a managed cluster of e90763ca is upgraded node by node', {
  skip: releaseMissing || (process.platform === 'linux' ? etcdMissing : 'it needs the loopback addresses of Linux'),
}, async (t) => {
  const machines = await Machines.onLoopback(t);
  machines.env['QUORATE_GROUP_WRITE_WAIT'] = '2m';
  machines.serverCommand = unpackRelease(path.join(machines.root, 'release'), e90763ca);
  const [second = '', third = ''] = await machines.create('one');
  await machines.logIn('one');
  await machines.run('one', 'group', 'update', 'systemdb', '--lease=20s');
  await machines.join('two', 'one', second);
  await machines.join('three', 'one', third);
  await machines.logIn('three');
  await machines.run('one', 'database', 'create', 'shop');
  await machines.query('one', "CREATE TABLE step (node); INSERT INTO step VALUES ('released')");

  machines.serverCommand = serverCommand;
  for (const name of ['three', 'two', 'one'] as const) {
    await machines.untilComplete('one', 3);
    await machines.stop(name);
    await machines.start(name);
    await machines.query('three', `INSERT INTO step VALUES ('${name}')`);
  }
  await machines.untilComplete('one', 3);
  assert.equal(await machines.query('three', 'SELECT group_concat(node) FROM step'), 'released,three,two,one');
});

test('a cluster that 6bb5e4a3 has placed keeps its rules and copies, and moves them after the upgrade', {
  skip: releaseMissing,
}, async (t) => {
  let program = unpackRelease(path.join(new ServerFixture(t).root, 'release'), commit6bb5e4a3);
  const place = () => ({ ...patientWrites(), command: program });
  const cluster = await PlacedCluster.start(t, { one: [], two: [], three: [] }, { copies: 2 }, { place });
  await createItems(cluster.server('one'));
  await insertItem(cluster.server('one'), 1);
  await cluster.untilStill();
  const holders = await cluster.holders(database);
  assert.equal(holders.length, 2);

  program = serverCommand;
  for (const name of ['one', 'two', 'three']) {
    const { port } = cluster.server(name);
    await cluster.stop(name, 'SIGTERM');
    await cluster.add(name, `--port=${port}`);
  }
  assert.equal((await cluster.untilStill()).copies, 2);
  assert.deepEqual(await cluster.holders(database), holders);
  await insertItem(cluster.server('two'), 2);
  await cluster.change({ copies: 3 });
  await eventually(
    () => cluster.holders(database),
    (names) => names.length === 3,
  );
  await cluster.untilStill();
  for (const server of cluster.running) {
    assert.deepEqual(await itemIds(server), [1, 2]);
  }
});

test('a new machine continues from the bucket of 6bb5e4a3, whose machine was killed', {
  skip: releaseMissing || s3ServerMissing,
}, async (t) => {
  const fixture = await BucketFixture.open(t);
  const first = await fixture.startWith('first', unpackRelease(path.join(fixture.root, 'release'), commit6bb5e4a3));
  await createItems(first);
  await insertItem(first, 1);
  const { databaseId } = await first.database(database);
  await destroy(first);

  const second = await fixture.start('second', '--group-write-wait=2m');
  await insertItem(second, 2);
  assert.deepEqual(await itemIds(second), [1, 2]);
  assert.deepEqual((await second.database(database)).databaseId, databaseId);
  await command(second, 'backup', 'verify', database);
});
