/** Databases move between real servers: to new nodes, away from drained ones, and in place of lost ones. */
import assert from 'node:assert/strict';
import { cpSync, readdirSync, rmSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { createClient } from '@libsql/client';
import { shortLease } from '../failover/group-fixture.ts';
import { adminPassword, type ServerProcess } from '../server-process.ts';
import { eventually, until } from '../until.ts';
import { PlacedCluster } from './placed-cluster.ts';

const tenants = Array.from({ length: 6 }, (_, index) => `tenant-${index}`);
const closesUnused = ['--max-open-databases=2', '--min-open-databases=1'];

function storedTenants({ directory }: ServerProcess): string[] {
  return readdirSync(path.join(directory, 'databases')).filter((name) => name.startsWith('tenant-'));
}

/** Each database is exactly on the nodes that its group lists, with its row. */
async function assertPlaced(cluster: PlacedCluster, names: readonly string[], copies: number): Promise<void> {
  for (const tenant of tenants) {
    const holders = await cluster.holders(tenant);
    assert.equal(holders.length, copies, tenant);
    assert.deepEqual(names.filter((name) => storedTenants(cluster.server(name)).includes(tenant)).sort(), holders);
    for (const holder of holders) {
      assert.deepEqual(await cluster.server(holder).query(tenant, 'SELECT name FROM notes'), [[tenant]]);
    }
  }
}

test('idle databases move to a new node, away from a drained one, and in place of a lost one', async (t) => {
  const cluster = await PlacedCluster.start(
    t,
    { one: closesUnused, two: closesUnused, three: closesUnused },
    {},
    shortLease,
  );
  const one = cluster.server('one');
  for (const tenant of tenants) {
    await (await one.client()).createDatabase({ database: tenant, role: '' });
    await one.execute(tenant, 'CREATE TABLE notes (name)', `INSERT INTO notes VALUES ('${tenant}')`);
  }
  await cluster.change({ copies: 2 });
  await cluster.add('four', ...closesUnused);
  const grown = await cluster.untilStill(({ nodes }) => nodes.every(({ copies }) => copies === 3));
  assert.ok(grown.nodes.every(({ primaries }) => primaries <= 3));
  await assertPlaced(cluster, ['one', 'two', 'three', 'four'], 2);

  const { plan } = await cluster.change({ drain: { node: 'one', scope: 'copies' }, dryRun: true });
  assert.equal(plan?.moves.filter(({ leaving }) => leaving.includes('one')).length, 3);
  assert.ok(plan.bytes > 0);
  assert.equal((await cluster.status()).plan?.moveCount, 0);
  await cluster.change({ drain: { node: 'one', scope: 'copies' } });
  const { nodes } = await cluster.untilStill();
  const drained = nodes.find(({ name }) => name === 'one');
  assert.deepEqual([drained?.copies, drained?.primaries, drained?.builtInPrimaries], [0, 0, 0]);
  assert.ok(readdirSync(path.join(one.directory, 'released')).length >= 3);
  await assertPlaced(cluster, ['one', 'two', 'three', 'four'], 2);

  await cluster.change({ repairAfterMs: 1_000 });
  await cluster.stop('four', 'SIGKILL');
  await cluster.untilStill((status) =>
    status.nodes.some(({ presence, copies }) => presence === 'lost' && copies === 0),
  );
  await assertPlaced(cluster, ['one', 'two', 'three'], 2);

  // The node returns with copies that were released while it was away. It deletes them, and gets its share again.
  await cluster.add('four', ...closesUnused);
  await cluster.untilStill((status) => status.nodes.every(({ name, copies }) => copies === (name === 'one' ? 0 : 4)));
  await eventually(
    async () => storedTenants(cluster.server('four')).length,
    (count) => count === 4,
  );
  await assertPlaced(cluster, ['one', 'two', 'three', 'four'], 2);
});

test('one database on four nodes', async (t) => {
  const flagsOf = (name: string) => [
    `--zone=${name}`,
    '--log-level=info',
    '--transaction-idle-timeout=2m',
    '--transaction-total-timeout=2m',
  ];
  const names = ['one', 'two', 'three', 'four'];
  const cluster = await PlacedCluster.start(
    t,
    Object.fromEntries(names.map((name) => [name, flagsOf(name)])),
    {
      copies: 3,
    },
    shortLease,
  );
  const moveTo = async (...zones: string[]) => {
    await cluster.change({ database: { database: 'shop', zones: { names: zones } } });
    await cluster.untilStill();
    assert.deepEqual(await cluster.holders('shop'), zones.toSorted());
  };
  const restartAll = async (whileStopped: () => void) => {
    await Promise.all(names.map((name) => cluster.stop(name, 'SIGTERM')));
    whileStopped();
    await Promise.all(names.map((name) => cluster.add(name, ...flagsOf(name))));
  };
  await (await cluster.server('one').client()).createDatabase({ database: 'shop', role: '' });
  await cluster.server('one').execute('shop', 'CREATE TABLE notes (text)');
  await moveTo('one', 'two', 'three');

  await t.test('a drain waits for a transaction that outlasts an attempt at the switchover', async (t) => {
    const { leader, members } = await cluster.group('shop');
    const name = members.find(({ nodeId }) => nodeId === leader)?.name ?? '';
    const primary = cluster.server(name);
    const { token } = await (await primary.client()).login('admin', adminPassword);
    const client = createClient({ url: `${primary.httpUrl}/shop/`, authToken: token });
    t.after(() => client.close());
    const transaction = await client.transaction('write');
    await transaction.execute("INSERT INTO notes VALUES ('slow')");
    await cluster.change({ drain: { node: name, scope: 'primaries' } });
    await until('the switchover has given up once', () => primary.log.includes('a step of a move is repeated'));
    await transaction.commit();
    await cluster.untilStill();
    assert.notEqual((await cluster.group('shop')).leader, leader);
    await cluster.change({ drain: { node: name, scope: '' } });
  });

  await t.test('a member that a restored coordinator lists again gets a new copy, and no copy is deleted', async () => {
    const backup = `${cluster.coordinatorPath}-backup`;
    await restartAll(() => cpSync(cluster.coordinatorPath, backup, { recursive: true }));
    await eventually(
      () => cluster.status().catch(() => undefined),
      (status) => status?.pauseReason === '',
    );
    await moveTo('two', 'three', 'four');
    await cluster.server('two').execute('shop', "INSERT INTO notes VALUES ('after the backup')");
    await restartAll(() => {
      rmSync(cluster.coordinatorPath, { recursive: true });
      cpSync(backup, cluster.coordinatorPath, { recursive: true });
    });
    await until('one has given up its vote', () => cluster.server('one').log.includes('which has no copy'));
    await eventually(
      () => cluster.group('shop'),
      ({ members }) => members.every(({ learner }) => !learner),
    );
    assert.deepEqual(await cluster.holders('shop'), ['one', 'three', 'two']);
    await cluster.server('one').execute('shop', "INSERT INTO notes VALUES ('after the restore')");
    const notes = await cluster.server('one').query('shop', 'SELECT text FROM notes');
    assert.deepEqual(notes.flat(), ['slow', 'after the backup', 'after the restore']);
    assert.ok(readdirSync(path.join(cluster.server('four').directory, 'databases')).includes('shop'));
  });

  await t.test(
    'neither a join by hand nor a machine that replaces a member breaks a restriction to zones',
    async () => {
      const join = { database: 'shop', self: undefined, replace: false };
      await assert.rejects((await cluster.server('four').client()).groups.join(join), {
        message: 'database shop is restricted to the zones one, two, three, and four is in zone four',
      });
      const { directory } = cluster.server('three');
      await cluster.stop('three', 'SIGKILL');
      rmSync(directory, { recursive: true });
      await cluster.add('three', '--zone=elsewhere');
      const { plan } = await cluster.untilStill(({ nodes }) => nodes.some(({ zone }) => zone === 'elsewhere'));
      assert.deepEqual(plan?.obstacles, [{ database: 'shop', cause: 'no-node' }]);
      assert.deepEqual(readdirSync(path.join(directory, 'databases')).sort(), ['defaultdb', 'systemdb']);
    },
  );
});
