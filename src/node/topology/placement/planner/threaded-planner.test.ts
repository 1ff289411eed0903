import assert from 'node:assert/strict';
import { test } from 'node:test';
import { createNodeRuntime, createSeededRandom } from '../../../../runtime/interface.ts';
import { equalNodes, plannedDatabase } from '../testing/model-cluster.ts';
import { planPlacement } from './placement-plan.ts';
import { databasesPerBatch, planWithoutBlocking } from './threaded-planner.ts';

/** Six nodes, of which the first four have all databases, with random sizes, zones and priorities. */
function randomCluster(count: number) {
  const random = createSeededRandom(count);
  const below = (limit: number) => (random.bytes(1)[0] ?? 0) % limit;
  const nodes = equalNodes(6, 3).map((node, index) => (index === 0 ? { ...node, drain: 'copies' as const } : node));
  const databases = Array.from({ length: count }, (_, index) => {
    const members = [0, 1, 2].map((offset) => `n${(index + offset) % 4}`);
    return plannedDatabase(`d${index}`, members, {
      bytes: 1_000 * below(200),
      zones: below(10) === 0 ? ['z0'] : undefined,
      priorities: below(5) === 0 ? new Map(members.map((id) => [id, below(3) || undefined])) : undefined,
    });
  });
  return { nodes, databases };
}

for (const count of [databasesPerBatch - 1, databasesPerBatch, 3 * databasesPerBatch + 1]) {
  test(`the plan for ${count} databases is the same on any thread, and only a small one blocks the caller`, async () => {
    const { nodes, databases } = randomCluster(count);
    let hasOtherWorkRun = false;
    setImmediate(() => {
      hasOtherWorkRun = true;
    });
    const plan = await planWithoutBlocking(nodes, databases.values(), createNodeRuntime().timers);
    assert.equal(hasOtherWorkRun, count >= databasesPerBatch);
    assert.ok(plan.moves.length > 0 && plan.obstacles.length > 0);
    assert.deepEqual(plan, planPlacement(nodes, databases));
  });
}
