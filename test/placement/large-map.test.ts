/**
 * A node answers about placement, and keeps its primaries, while the coordinator has many groups of other nodes. The groups are written
 * directly, so their databases do not exist. `QUORATE_DATABASES` sets their number, and the test prints how long each answer took:
 *
 *     QUORATE_DATABASES=100000 node_modules/.bin/node --conditions=quorate-source test/placement/large-map.test.ts
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  type CoordinatorSettings,
  type GroupConfig,
  GroupStore,
  openCoordinator,
} from '../../src/cluster/interface.ts';
import { databasesPerBatch } from '../../src/node/topology/placement/planner/threaded-planner.ts';
import { createNodeRuntime, mapConcurrently } from '../../src/runtime/interface.ts';
import { eventually } from '../until.ts';
import { PlacedCluster } from './placed-cluster.ts';

/** By default, just so many that the plan is made on a thread. */
const count = Number(process.env['QUORATE_DATABASES'] ?? databasesPerBatch);
const absentNodes = 20;

async function storeGroups(coordinatorDir: string): Promise<void> {
  const settings = { coordinator: 'local', coordinatorDir, coordinatorTimeoutMs: 60_000 } as CoordinatorSettings;
  await using coordinator = (await openCoordinator(settings, createNodeRuntime())) ?? assert.fail('no coordinator');
  const { acks, failover, members } = (await new GroupStore(coordinator, 'systemdb').read()).config as GroupConfig;
  const absent = (index: number) => {
    const name = `absent-${index % absentNodes}`;
    return { ...(members[0] as GroupConfig['members'][number]), nodeId: name, name, port: 1 };
  };
  await mapConcurrently([...Array(count).keys()], 64, async (index) => {
    const database = `tenant-${index}`;
    const databaseId = index.toString(16).padStart(32, '0');
    const own = [index, index + 1 + (index % 7), index + 8 + (index % 11)].map(absent);
    const config = { database, databaseId, termBase: 0, members: own, acks, failover };
    await new GroupStore(coordinator, database).create(config, '');
  });
}

async function timed<T>(name: string, request: () => Promise<T>): Promise<T> {
  const startMs = performance.now();
  const answer = await request();
  console.log(`${name}: ${Math.round(performance.now() - startMs)} ms`);
  return answer;
}

test(`status and plans cover ${count} databases, and cost the node no primary`, async (t) => {
  const cluster = await PlacedCluster.start(t, { one: [] }, { copies: 3 });
  await cluster.stop('one', 'SIGTERM');
  await timed('storing the groups', () => storeGroups(cluster.coordinatorPath));
  const client = await (await cluster.add('one')).client();
  const placement = (plan: boolean) => client.nodes.placement({ plan });
  const system = async () => (await client.groups.list('systemdb'))[0];
  await timed('loading the map', () =>
    eventually(
      () => placement(false).catch(() => undefined),
      (status) => status?.databases === count && status.nodes[0]?.presence === 'up',
    ),
  );
  const before = await eventually(system, (group) => group?.leader !== '');

  await timed('table of nodes', () => placement(false));
  const { survey } = await timed('status', () => client.groups.survey(''));
  const kinds = survey?.placement?.remoteGroups ?? [];
  assert.equal(
    kinds.reduce((sum, kind) => sum + kind.count, 0),
    count,
  );
  const { plan } = await timed('plan', () => placement(true));
  assert.equal(plan?.obstacleCount, count);
  const after = await system();
  assert.deepEqual([after?.leader, after?.term], [before?.leader, before?.term]);
});
