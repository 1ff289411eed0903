import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DatabaseCatalog } from '../../../src/node/catalog/databases/database-catalog.ts';
import { ManagedDatabase } from '../../../src/node/catalog/databases/managed-database.ts';
import { ClusterLayout } from '../../../src/node/topology/placement/cluster-layout.ts';
import { Testbed } from '../testbed.ts';
import { buildCluster } from './group-cluster.ts';
import { planGroups, planSystemDatabase } from './group-plan.ts';
import { sleep, until } from './group-world.ts';
import { MemberNode } from './member-node.ts';
import { OpenReaders } from './open-readers.ts';
import { SimulatedGroup } from './simulated-group.ts';

test('a cluster at rest makes no plan, and does not look at its idle databases', async (t) => {
  const names = ['anna', 'bert', 'cleo'];
  const system = planSystemDatabase(names, 6_000);
  const lateDatabase = { ...system, name: 'late' };
  const plan = {
    ...planGroups(1),
    nodes: names,
    databases: [system],
    lateDatabase,
    nodeLeaseShare: 1,
    maxOpenDatabases: 1,
    hasPlacement: true,
  };
  const testbed = new Testbed('rest', { seed: 1 }, 1);
  using readers = new OpenReaders();
  const { groupWorld, nodes } = buildCluster(testbed, 1, plan, readers);
  using _watched = MemberNode.watchDatabases(nodes);
  t.after(() => testbed.end(nodes));
  const plans = t.mock.method(ClusterLayout.prototype, 'plan');
  const late = new SimulatedGroup(groupWorld, lateDatabase);
  const watch = async () => {};

  await testbed.complete({ what: 'the database is idle', limitMs: 200_000, watch, describe: () => [] }, async () => {
    for (const node of nodes) {
      node.heal();
      node.start();
    }
    await until(groupWorld, () => nodes.every(({ isHealthy }) => isHealthy));
    await new SimulatedGroup(groupWorld, system).operator.createGroup();
    const groups = groupWorld.node('anna').requireServer().node.requireGroups();
    await groups.storeOf(system.name).amendConfig((config) => ({ ...config, clusterPlacement: {} }));
    await late.operator.createInCluster('anna');
    await until(groupWorld, () => late.copies.every(({ managed }) => managed?.state === 'idle'));
    await sleep(groupWorld, 70_000);
  });
  assert.deepEqual(testbed.result().defects, []);
  assert.ok(plans.mock.callCount() > 0);

  plans.mock.resetCalls();
  const lists = t.mock.method(DatabaseCatalog.prototype, 'list');
  const settings = t.mock.getter(ManagedDatabase.prototype, 'settings');
  await testbed.advance(70_000, watch, () => false);
  assert.equal(plans.mock.callCount(), 0);
  assert.equal(lists.mock.callCount(), 0);
  assert.deepEqual(
    new Set(settings.mock.calls.map((call) => (call.this as ManagedDatabase).name)),
    new Set([system.name]),
  );
});
