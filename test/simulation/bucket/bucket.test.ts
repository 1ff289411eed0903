/** Tests machines with a bucket under a few seeds, and that the simulation notices defects. `npm run simulate -- --bucket` runs more. */
import assert from 'node:assert/strict';
import { suite, test } from 'node:test';
import { hasDefaultSeeds, seedRange } from '../../seeds.ts';
import { SimulationThread } from '../simulation-thread.ts';
import { trustedLease, unconditionalCommit, unconditionalUpload } from './bucket-mutations.ts';
import { planBucket } from './bucket-plan.ts';
import { describeBucketFailure } from './bucket-simulation.ts';

const simulation = new SimulationThread('bucket');
const seeds = 8;

/** Seeds within which a defect put in on purpose must be noticed. */
const seedsPerMutation = 60;

for (const seed of seedRange(seeds)) {
  const { machines, level } = planBucket(seed);
  test(`nothing is lost when disks and the bucket fail: seed ${seed}, ${machines} at the level ${level}`, async () => {
    const result = await simulation.run(seed);
    const { answered, destroyed } = result.counts;
    assert.deepEqual(result.defects, [], describeBucketFailure(result));
    if (hasDefaultSeeds) {
      assert.ok(answered > 20 && destroyed > 0, `too little has happened: ${JSON.stringify(result.counts)}`);
    }
  });
}

test('a server that is replaced during its start waits without blocking its thread', async () => {
  const result = await simulation.run(97);
  assert.deepEqual(result.defects, [], describeBucketFailure(result));
});

test('the same seed gives the same run with a bucket', async () => {
  const first = await simulation.run(2);
  const second = await simulation.run(2);
  assert.equal(first.traceDigest, second.traceDigest);
});

const plantedDefects = [
  { mutation: unconditionalCommit, symptom: /both have a lease/ },
  { mutation: unconditionalUpload, symptom: /continues from the bucket alone|lost write|different prefixes/ },
  { mutation: trustedLease, symptom: /answer of a former primary/ },
];

suite('the simulation of a bucket notices', () => {
  for (const { mutation, symptom } of plantedDefects) {
    test(mutation.name, async (context) => {
      for (let seed = 1; seed <= seedsPerMutation; seed += 1) {
        const { defects } = await simulation.run(seed, mutation);
        if (defects.some((found) => symptom.test(found))) {
          assert.deepEqual((await simulation.run(seed)).defects, [], 'the seed passes without the defect');
          return context.diagnostic(`seed ${seed}: ${defects[0]}`);
        }
      }
      assert.fail(`${seedsPerMutation} seeds did not notice it`);
    });
  }
});
