/** Tests groups under many seeds, all of which must be well, and in which enough must have happened. `npm run simulate` runs more. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { firstSeed } from '../../seeds.ts';
import { SimulationThread } from '../simulation-thread.ts';
import { describeGroupFailure } from './group-report.ts';
import type { GroupResult } from './group-simulation.ts';

/** Seeds in one test. The time limit of a test must be enough for all of them, also on a slow machine. */
const seedsPerTest = 25;

const count = 100;

const groups = new SimulationThread('group');
const counts: GroupResult['counts'][] = [];
for (let first = firstSeed; first < firstSeed + count; first += seedsPerTest) {
  const last = first + seedsPerTest - 1;
  test(`groups lose nothing, have one primary in a term, and find one when all is well: seeds ${first} to ${last}`, async () => {
    for (let seed = first; seed <= last; seed += 1) {
      const result = await groups.run(seed);
      assert.deepEqual(result.defects, [], describeGroupFailure(result));
      counts.push(result.counts);
    }
  });
}

test('enough has happened under these seeds', () => {
  const expectMore = (name: keyof GroupResult['counts'], perSeed: number) => {
    const total = counts.reduce((sum, ofSeed) => sum + ofSeed[name], 0);
    assert.ok(total > count * perSeed, `${name}: only ${total} in ${count} seeds`);
  };
  expectMore('answered', 50);
  expectMore('unknown', 1);
  expectMore('terms', 4);
  expectMore('switchovers', 0.1);
  expectMore('changes', 0.1);
  expectMore('closings', 1);
  expectMore('keptTerms', 0.5);
  expectMore('lateDatabases', 0.05);
  expectMore('saved', 0.02);
});
