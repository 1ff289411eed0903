import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { until } from '../../../../test/until.ts';
import { createNodeRuntime, nullLogger } from '../../../runtime/interface.ts';
import { joinCluster } from './cluster-joining.ts';

/** A node that joins 200 groups, in each of which it stays a learner until the test promotes it. */
function joiningNode(maxDatabases: number) {
  const names = ['systemdb', ...Array.from({ length: 199 }, (_, index) => `tenant-${index}`)];
  const joined = new Map<string, { nodeId: string; learner: boolean }>();
  const warnings: string[] = [];
  const groupOf = (database: string) => ({ database, members: [joined.get(database) ?? { nodeId: 'other' }] });
  const groups = {
    listAll: async () => names.map(groupOf),
    belongsOnThisNode: () => true,
    find: (database: string) => ({ config: groupOf(database) }),
    join: async ({ database }: { database: string }) => {
      await setImmediate();
      joined.set(database, { nodeId: 'self', learner: true });
    },
  };
  const logger = { ...nullLogger, warn: (_: object, message: string) => void warnings.push(message) };
  const node = {
    databases: { list: () => [], has: () => false },
    identity: { nodeId: 'self', nodeName: 'self' },
    options: { limits: { maxDatabases } },
    runtime: { ...createNodeRuntime(), logger },
    requireGroups: () => groups,
  };
  const stop = new AbortController();
  const joining = joinCluster(node as unknown as Parameters<typeof joinCluster>[0], stop.signal);
  const cancel = async () => {
    stop.abort();
    await assert.rejects(joining, { code: 'CANCELLED' });
  };
  return { joined, warnings, cancel };
}

test('a node that joins copies a few databases at a time, and can be stopped meanwhile', async () => {
  const { joined, cancel } = joiningNode(200);
  const learners = () => [...joined.values()].filter(({ learner }) => learner);
  for (let round = 0; round < 3; round += 1) {
    await until('copies run', () => learners().length >= 8);
    for (let turn = 0; turn < 100; turn += 1) {
      await setImmediate();
    }
    assert.ok(learners().length < 12, `${learners().length} copies run`);
    for (const member of learners()) {
      member.learner = false;
    }
  }
  await cancel();
  assert.ok(!joined.has('systemdb'));
});

test('a node whose limit of databases is too low says so before it joins any group', async () => {
  const { joined, warnings, cancel } = joiningNode(199);
  await until('it warns', () => warnings.length > 0);
  await cancel();
  assert.match(warnings[0] ?? '', /needs 200 databases, but its limit is 199/);
  assert.equal(joined.size, 0);
});
