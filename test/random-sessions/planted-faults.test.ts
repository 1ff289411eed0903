import assert from 'node:assert/strict';
import { test } from 'node:test';
import { faults, type PlantedFault, withoutAudit } from './planted-faults.ts';
import { describeFailure, type Failure, runSeed, shrink } from './run-seeds.ts';

/** Each fault shows in at least one of about 30 sessions. */
const maxSessions = 100;

async function findFault({ seed: first, symptom }: PlantedFault): Promise<{ seed: number; failure: Failure }> {
  for (let seed = first; seed < first + maxSessions; seed++) {
    const { failure } = await runSeed(seed);
    if (failure !== undefined && symptom.test(failure.difference.message)) {
      return { seed, failure };
    }
  }
  return assert.fail(`none of ${maxSessions} sessions has noticed the fault`);
}

for (const fault of faults) {
  test(`random sessions notice that ${fault.name}`, async (t) => {
    using _audit = withoutAudit();
    using _fault = fault.plant();
    const { seed } = await findFault(fault);
    if (seed !== fault.seed) {
      t.diagnostic(`The test is faster with the seed ${seed} in planted-faults.ts.`);
    }
  });
}

test('a failure is reported with its seed and the few statements that cause it', async () => {
  const fault = faults.find(({ name }) => name.startsWith('REPLACE')) as PlantedFault;
  using _fault = fault.plant();
  const { seed, failure } = await findFault(fault);
  const shrunk = await shrink(failure);
  const report = describeFailure(seed, shrunk);
  assert.ok(shrunk.steps.length <= 8, report);
  assert.match(report, new RegExp(`--seed ${seed}\\n.*CREATE TABLE.*REPLACE INTO`, 's'));
});
