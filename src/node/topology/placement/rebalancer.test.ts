import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { SimulatedRuntime } from '../../../../test/simulation/simulated-runtime.ts';
import type { GroupConfig, GroupState, GroupStore, NodeEntry } from '../../../cluster/interface.ts';
import { ClusterLayout } from './cluster-layout.ts';
import { Rebalancer } from './rebalancer.ts';
import { groupConfig, ledBy } from './testing/groups.ts';

/** Three nodes with one database, for which the first plan has been made. */
async function clusterAtRest(t: TestContext) {
  const time = new SimulatedRuntime();
  const { runtime } = time;
  const systemGroup = groupConfig('abc', { database: 'systemdb', newDatabases: true, clusterPlacement: {} });
  const groups = new Map([['systemdb', ledBy('a', systemGroup)]]);
  const disk = { roomBytes: 1e9, roomDatabases: 100, totalBytes: 4_096, keptCopies: [] };
  const databases = [{ name: 'shop', bytes: 4_096, linked: false }];
  const cluster = new ClusterLayout({
    runtime,
    isAlive: (nodeId) => nodeId !== 'x',
    map: {
      group: (name) => groups.get(name) as GroupState,
      node: () => ({ placement: true, nodeLease: true }) as NodeEntry,
    },
    peers: { requestInventory: async ({ nodeId }) => ({ ...disk, nodeId, databases, hasMore: false }) },
  });
  const storeOf = () => ({ amendConfig: async () => false }) as unknown as GroupStore;
  const rebalancer = new Rebalancer({ cluster, runtime, storeOf });
  const plan = t.mock.method(cluster, 'plan');
  const setGroup = (config: GroupConfig, primary = 'a') => {
    groups.set(config.database, ledBy(primary, config));
    cluster.onGroupsChanged([config.database]);
  };
  const plansIn = async (seconds: number) => {
    plan.mock.resetCalls();
    for (let second = 0; second < seconds; second += 1) {
      cluster.presence.observe(['a', 'b', 'c']);
      await rebalancer.runRound(systemGroup);
      await time.pass(1_000);
    }
    return plan.mock.callCount();
  };
  setGroup(groupConfig('abc'));
  assert.equal(await plansIn(300), 1);
  return { time, disk, systemGroup, setGroup, plansIn };
}

test('a disk causes a plan only when its room has changed noticeably', async (t) => {
  const { disk, plansIn } = await clusterAtRest(t);
  disk.roomBytes -= 6e6;
  assert.equal(await plansIn(100), 0);
  disk.roomBytes -= 6e6;
  assert.equal(await plansIn(31), 1);
  assert.equal(await plansIn(100), 0);
});

test('a pause of failover causes a plan when it begins and when it ends', async (t) => {
  const { time, setGroup, plansIn } = await clusterAtRest(t);
  setGroup(groupConfig('abc', { pausedUntilMs: time.nowMs + 110_000 }));
  assert.equal(await plansIn(100), 1);
  assert.equal(await plansIn(100), 1);
});

test('a new primary of a built-in database causes a plan', async (t) => {
  const { systemGroup, setGroup, plansIn } = await clusterAtRest(t);
  setGroup(systemGroup, 'b');
  assert.equal(await plansIn(100), 1);
});

test('a database whose nodes are all away does not keep the planner busy', async (t) => {
  const { setGroup, plansIn } = await clusterAtRest(t);
  setGroup(groupConfig('x', { database: 'lost' }), 'x');
  assert.equal(await plansIn(100), 1);
});
