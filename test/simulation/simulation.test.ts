import assert from 'node:assert/strict';
import { suite, test } from 'node:test';
import { firstSeed, hasDefaultSeeds } from '../seeds.ts';
import { describeFailure } from './failure-report.ts';
import { mutations } from './mutations.ts';
import { SimulationThread } from './simulation-thread.ts';

const clusters = new SimulationThread('cluster');

/** The number of seeds in a run of the tests. `npm run simulate` runs more. */
const seeds = 80;

/** Seeds in one test. The time limit of a test must be enough for all of them, also on a slow machine. */
const seedsPerTest = 20;

/** Seeds within which a defect put in on purpose must be noticed. */
const seedsPerMutation = 40;

/** Tried before all others, since those before them take long, or have no publication. */
const knownSeeds: Readonly<Record<string, number>> = {
  'a snapshot that is not installed at once': 22,
  'a publication that keeps rows that no longer match': 27,
  'a publication with columns that are not published': 27,
};

const total = {
  acknowledged: 0,
  observations: 0,
  unknown: 0,
  cuts: 0,
  installs: 0,
  failovers: 0,
  ackChanges: 0,
  published: 0,
};

for (let first = firstSeed; first < firstSeed + seeds; first += seedsPerTest) {
  const last = first + seedsPerTest - 1;
  test(`clusters lose nothing, show nothing early, and end equal: seeds ${first} to ${last}`, async () => {
    for (let seed = first; seed <= last; seed += 1) {
      const result = await clusters.run(seed);
      assert.deepEqual(result.defects, [], describeFailure(result));
      for (const name of Object.keys(total) as (keyof typeof total)[]) {
        total[name] += result.counts[name];
      }
    }
  });
}

/** Seeds with rare sequences of events. */
const rareSeeds = {
  'a process may stop in the failing fsync of a received snapshot': 375_585_201,
  'an asynchronous replica that is promoted with only the first chunk of a transaction shows none of it': 210_615_683,
  'a primary may drop records in the event in which it has written them': 320_000_253,
  'a replica that has opened on a full disk has its whole log when there is room': 320_000_371,
  'a lower level that a full disk has delayed releases the writes that wait by then': 350_000_194,
  'a congested stream continues although a small message has passed meanwhile': 360_000_469,
  'a former primary whose log is as long as that of its successor rejoins': 173_646_465,
  'a replica whose writer stops right after it has reported a write shows that write': 173_646_504,
  'an answer counts a replica that a change of the members excludes while it is on its way': 850_388_917,
};

for (const [name, seed] of Object.entries(rareSeeds)) {
  test(name, async () => {
    const result = await clusters.run(seed);
    assert.deepEqual(result.defects, [], describeFailure(result));
  });
}

test('enough has happened under these seeds', { skip: !hasDefaultSeeds }, () => {
  assert.ok(total.acknowledged > seeds * 50, `only ${total.acknowledged} writes were acknowledged`);
  assert.ok(total.observations > seeds * 30, `only ${total.observations} reads were made`);
  assert.ok(total.cuts > 5, `only ${total.cuts} times a replica had what its upstream lost`);
  assert.ok(total.installs > 10, `only ${total.installs} snapshots were installed`);
  assert.ok(total.failovers > 10, `only ${total.failovers} replicas were promoted`);
  assert.ok(total.ackChanges > 50, `only ${total.ackChanges} times the ack level was changed`);
  assert.ok(total.published > 30, `publications had only ${total.published} transactions`);
  assert.ok(total.unknown > seeds, `only ${total.unknown} writes were in doubt`);
});

test('the same seed gives the same run, another one another run', async () => {
  const digests: string[] = [];
  for (const seed of [7, 7, 8]) {
    digests.push((await clusters.run(seed)).traceDigest);
  }
  assert.equal(digests[0], digests[1]);
  assert.notEqual(digests[0], digests[2]);
});

suite('the simulation notices', () => {
  for (const mutation of mutations) {
    test(mutation.name, async () => {
      const seeds = Array.from({ length: seedsPerMutation }, (_, index) => index + 1);
      for (const seed of [knownSeeds[mutation.name] ?? [], seeds].flat()) {
        const { defects } = await clusters.run(seed, mutation);
        if (defects.length > 0) {
          return;
        }
      }
      assert.fail(`${seedsPerMutation} seeds did not notice it`);
    });
  }
});
