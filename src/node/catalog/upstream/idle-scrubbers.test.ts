import assert from 'node:assert/strict';
import { test } from 'node:test';
import { FakeReplica, ScrubbedNode } from './testing/scrubbed-node.ts';

/** Returns the times and names of the comparisons in ten minutes, with replicas that are new, changed and unchanged. */
async function comparisons({ areIdle }: { readonly areIdle: boolean }): Promise<string[]> {
  using node = new ScrubbedNode();
  const compared: string[] = [];
  for (let index = 0; index < 20; index += 1) {
    const replica = new FakeReplica();
    replica.name = `tenant-${index}`;
    replica.onEqual = () => void compared.push(`${node.time.nowMs} ${replica.name}`);
    const lastScrub = { txId: index % 2, finishedAtMs: -((index * 7) % 20) * 1_001, durationMs: 0 };
    node.add(replica, index % 5 === 0 ? undefined : lastScrub);
    if (areIdle) {
      node.scheduler.idle.set(replica.name, node.scrubbers.pop());
    }
  }
  await node.time.pass(300_000);
  node.scheduler.idle.set('tenant-19', undefined);
  node.scrubbers.pop();
  await node.time.pass(300_000);
  return compared;
}

test('idle replicas get the same turns as when all are examined for each step', async () => {
  const expected = await comparisons({ areIdle: false });
  assert.ok(expected.length > 40);
  assert.deepEqual(await comparisons({ areIdle: true }), expected);
});
