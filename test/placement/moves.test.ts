/** Databases move between real servers: to new nodes, away from drained ones, and in place of lost ones. */
import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import type { ServerProcess } from '../server-process.ts';
import { eventually } from '../until.ts';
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
  const cluster = await PlacedCluster.start(t, { one: closesUnused, two: closesUnused, three: closesUnused }, {});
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
