/** The random operations of `test/operations`, on simulated machines. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { hasDefaultSeeds, seedRange } from '../../seeds.ts';
import { SimulationThread } from '../simulation-thread.ts';
import { operationMutations } from './operation-mutations.ts';

const simulations = new SimulationThread('operations');

/** Together, the default seeds have every operation, and need every kind of advice that is not rare. */
const seeds = seedRange(20);

/** Seeds within which a fault that is put in on purpose must be noticed. */
const seedsPerMutation = 100;

/** Seeds that notice one. They are tried before all others, since a search can take minutes. */
const knownSeeds: Readonly<Record<string, number>> = {
  'a removed machine that saves nothing': 12,
  'a forced removal that changes nothing': 14,
};

test('status predicts truly, and its advice repairs the cluster', async () => {
  const seen = new Set<string>();
  for (const seed of seeds) {
    const { defects, traceTail, counts } = await simulations.run(seed);
    assert.deepEqual(defects, [], [`seed ${seed}`, ...traceTail].join('\n'));
    const named = { ...counts.predictions, ...counts.operations, saved: counts.savedRows };
    const advised = Object.entries(counts.steps).map(([kind, count]) => [`advice to ${kind}`, count] as const);
    for (const [name] of [...Object.entries(named), ...advised].filter(([, count]) => count > 0)) {
      seen.add(name);
    }
  }
  const expected = [
    ...['join', 'remove', 'move', 'restart', 'stop', 'old image', 'lost disk', 'damaged etcd', 'recover'],
    ...['writes', 'continues', 'stops', 'nothingLost', 'saved'],
    ...['start', 'join', 'remove', 'recover', 'rejoin'].map((kind) => `advice to ${kind}`),
  ];
  if (hasDefaultSeeds) {
    assert.deepEqual(
      expected.filter((name) => !seen.has(name)),
      [],
    );
  }
});

/** Seeds with rare sequences of operations. */
const rareSeeds = {
  'a primary that has just been killed is removed from all of its groups': 51_230_154,
  'an old disk image finds the others, which have all moved since': 71_230_012,
  'so does an image from the first seconds of its node': 71_230_480,
  'so does an image from before a recovery': 330_000_119,
  'a node that cannot join does not say that writes work': 71_230_268,
  'an idle database does not lag behind a primary that a recovery has removed': 71_230_460,
};

for (const [name, seed] of Object.entries(rareSeeds)) {
  test(name, async () => assert.deepEqual((await simulations.run(seed)).defects, []));
}

for (const mutation of operationMutations) {
  test(`the random operations notice ${mutation.name}`, async (context) => {
    const others = Array.from({ length: seedsPerMutation }, (_, index) => index + 1);
    for (const seed of [knownSeeds[mutation.name] ?? [], others].flat()) {
      const [defect] = (await simulations.run(seed, mutation)).defects;
      if (defect !== undefined) {
        return context.diagnostic(`seed ${seed}: ${defect.split('\n')[0]}`);
      }
    }
    assert.fail(`${seedsPerMutation} seeds did not notice it`);
  });
}
