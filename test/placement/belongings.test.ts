/** A database that moves takes its log and its links along, and leaves no copy that could be served. */
import assert from 'node:assert/strict';
import { existsSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { runHere } from '../command-in-process.ts';
import { shortLease } from '../failover/group-fixture.ts';
import { adminPassword, type ServerProcess } from '../server-process.ts';
import { eventually, until } from '../until.ts';
import { PlacedCluster } from './placed-cluster.ts';

async function attempt(server: ServerProcess, line: string) {
  const { token } = await (await server.client()).login('admin', adminPassword);
  return await runHere([...line.split(' '), '--port', String(server.port), '--token', token]);
}

async function run(server: ServerProcess, line: string): Promise<string> {
  const { exitCode, stdout, stderr } = await attempt(server, line);
  assert.equal(exitCode, 0, stderr);
  return stdout;
}

function statusUntil(server: ServerProcess, pattern: RegExp): Promise<string> {
  return eventually(
    async () => (await attempt(server, 'status')).stdout,
    (text) => pattern.test(text),
  );
}

function untilOn(cluster: PlacedCluster, database: string, names: string): Promise<unknown> {
  return eventually(
    () => cluster.group(database),
    ({ members }) =>
      members
        .map(({ name, learner }) => (learner ? '' : name))
        .sort()
        .join() === names,
  );
}

const zones = { one: ['--zone=a'], two: ['--zone=b'], three: ['--zone=c'], four: ['--zone=d'] };

test('a copy that begins with a snapshot gets the whole log, also records that exceed a message', async (t) => {
  const flags = ['--snapshot-seed-bytes=1MiB', '--log-segment-bytes=1MiB'];
  const cluster = await PlacedCluster.start(
    t,
    { one: [...flags, ...zones.one], two: [...flags, ...zones.two] },
    { copies: 1 },
  );
  const one = cluster.server('one');
  const two = cluster.server('two');
  await run(one, 'database create shop --zones a');
  await one.execute('shop', 'CREATE TABLE cache (id INTEGER PRIMARY KEY, content)');
  for (const bytes of [10, 5_000_000, 10, 5_000_000, 100_000, 100_000, 10]) {
    await one.execute('shop', `REPLACE INTO cache VALUES (1, randomblob(${bytes}))`);
  }
  const before = await run(one, 'transactions shop --json');
  await run(one, 'database placement shop --zones b');
  await untilOn(cluster, 'shop', 'two');
  assert.ok(existsSync(path.join(two.directory, 'databases/shop/content-2')), 'it has copied a snapshot');
  assert.equal((await two.database('shop')).storage?.firstTxId, 1);
  assert.deepEqual(
    JSON.parse(await run(two, 'transactions shop --json')).transactions,
    JSON.parse(before).transactions,
  );
});

test('a node that was away keeps the source of its publication, and serves no replaced or deleted copy', async (t) => {
  const backups = mkdtempSync(path.join(tmpdir(), 'quorate-backups-'));
  const place = () => ({ args: ['--group-write-wait=2m', `--backup-to=${pathToFileURL(backups)}`] });
  const cluster = await PlacedCluster.start(t, zones, { copies: 3 }, { ...shortLease, place });
  t.after(() => rmSync(backups, { recursive: true }));
  const one = cluster.server('one');
  for (const name of ['restored', 'deleted', 'left', 'source']) {
    await run(one, `database create ${name} --zones a,b,c`);
    await one.execute(name, 'CREATE TABLE t (id INTEGER PRIMARY KEY)', 'INSERT INTO t VALUES (1)');
    await untilOn(cluster, name, 'one,three,two');
  }
  const untilRestorable = (txId: number) =>
    eventually(
      () => Promise.all(cluster.running.map((server) => server.database('restored'))),
      (all) => all.some(({ backups: [backup] }) => (backup?.restorable?.lastTxId ?? 0) >= txId),
    );
  const good = await one.execute('restored', 'INSERT INTO t VALUES (2)');
  // A backup begins with its first snapshot, which must not contain the next write.
  await untilRestorable(good);
  await untilRestorable(await one.execute('restored', 'INSERT INTO t VALUES (3)'));
  await run(cluster.server('three'), 'publication create source all --table t');
  await cluster.stop('three', 'SIGTERM');
  for (const name of ['restored', 'left']) {
    await one.execute(name, 'INSERT INTO t VALUES (4)');
  }
  await run(one, `restore restored --to-tx ${good} --as restored --yes`);
  await run(one, 'group leave left --member three');
  await run(one, 'database delete left --yes');
  await run(one, 'database delete deleted --yes');
  await run(one, 'database placement source --zones any');
  await run(one, 'database placement restored --zones any');
  await cluster.change({ repairAfterMs: 1_000 });
  await untilOn(cluster, 'restored', 'four,one,two');
  await cluster.untilStill();
  assert.deepEqual(await cluster.holders('source'), ['one', 'three', 'two']);

  const three = await cluster.add('three', ...zones.three);
  await assert.rejects(three.query('deleted', 'SELECT * FROM t'), { code: 'DATABASE_NOT_FOUND' });
  await assert.rejects(three.query('left', 'SELECT * FROM t'), { hint: /database discard left/ });
  assert.equal(String(await three.query('restored', 'SELECT id FROM t')), '1,2');
  await statusUntil(one, /run on three: quorate database discard restored.*three +c +up, restored set aside/s);
  await run(three, 'database discard restored --yes');
  await statusUntil(three, /quorate database discard left/);
  await run(three, 'database discard left --yes');
  assert.deepEqual(readdirSync(path.join(three.directory, 'released')), []);
  await assert.rejects(three.query('left', 'SELECT * FROM t'), { code: 'DATABASE_NOT_FOUND' });
  for (const used of ['source', 'source-all']) {
    assert.match((await attempt(three, `database discard ${used} --yes`)).stderr, /no unused copy/);
  }
  await one.execute('source', 'INSERT INTO t VALUES (2)');
  await until(
    'the publication follows',
    async () => String(await three.query('source-all', 'SELECT id FROM t')) === '1,2',
  );
});

test('a copy that has left its group is not served after a deletion that its node has missed', async (t) => {
  const cluster = await PlacedCluster.start(t, { one: [], two: [], three: [] }, { copies: 3 }, shortLease);
  const one = cluster.server('one');
  await run(one, 'database create shop');
  await one.execute('shop', 'CREATE TABLE t AS SELECT 1');
  await untilOn(cluster, 'shop', 'one,three,two');
  await cluster.change({ paused: true });
  const { members, leader } = await cluster.group('shop');
  const name = members.find((member) => member.name !== 'one' && member.nodeId !== leader)?.name as string;
  await run(cluster.server(name), 'group leave shop');
  await cluster.stop(name, 'SIGTERM');
  await run(one, 'database delete shop --yes');
  const returned = await cluster.add(name);
  await assert.rejects(returned.query('shop', 'SELECT * FROM t'), { hint: /database discard shop/ });
  await run(returned, 'database discard shop --yes');
});

test('a new machine takes the places of a lost one, and status names a database that was lost with it', async (t) => {
  const cluster = await PlacedCluster.start(t, zones, { copies: 3 }, shortLease);
  const one = cluster.server('one');
  await run(one, 'database create shop --zones a,b,c');
  await run(one, 'database create cache --copies 1 --zones c');
  await one.execute('shop', 'CREATE TABLE t (id INTEGER PRIMARY KEY)', 'INSERT INTO t VALUES (1)');
  await run(one, 'publication create shop all --table t');
  await untilOn(cluster, 'shop', 'one,three,two');
  const { directory } = cluster.server('three');
  await cluster.stop('three', 'SIGKILL');
  rmSync(directory, { recursive: true });
  await cluster.add('three', ...zones.three);
  await until('the copy has begun', () => existsSync(path.join(directory, 'databases/shop')));
  await untilOn(cluster, 'shop', 'one,three,two');
  const status = await statusUntil(one, /last copy of cache was lost.*quorate database delete cache/);
  assert.doesNotMatch(status, /Start three|remove three/);
  await run(one, 'database delete cache --yes');
  await run(one, 'database create cache');
  await statusUntil(one, /writes work/);
});
