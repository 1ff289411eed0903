import assert from 'node:assert/strict';
import { test } from 'node:test';
import { firstSeed } from '../../seeds.ts';
import { SimulationThread } from '../simulation-thread.ts';
import { falsePredictions } from './false-predictions.ts';
import type { PredictionCounts } from './prediction-simulation.ts';

const simulations = new SimulationThread('prediction');

const seeds = Number(process.env['QUORATE_PREDICTION_SEEDS'] ?? 100);

/** Seeds in one test. The time limit of a test must be enough for all of them, also on a slow machine. */
const seedsPerTest = 25;

/** Seeds within which a false prediction that is put in on purpose must be noticed. */
const seedsPerMutation = 150;

/** Seeds that notice one. They are tried before all others, since a search can take a minute. */
const knownSeeds: Readonly<Record<string, number>> = {
  'members of idle groups that count as reachable': 15,
  'a pause of failover that is overlooked': 37,
  'writes that are taken to be on two members': 93,
};

const counts: PredictionCounts[] = [];

for (let first = firstSeed; first < firstSeed + seeds; first += seedsPerTest) {
  const last = Math.min(first + seedsPerTest, firstSeed + seeds) - 1;
  test(`what status predicts happens, and what it advises helps: seeds ${first} to ${last}`, async () => {
    for (let seed = first; seed <= last; seed += 1) {
      const { defects, traceTail, counts: counted } = await simulations.run(seed);
      assert.deepEqual(defects, [], [`seed ${seed}`, ...traceTail].join('\n'));
      counts.push(counted);
    }
  });
}

test('status commits itself, and each kind of prediction was tried', { skip: seeds < 100 }, () => {
  const total = (name: keyof PredictionCounts) => counts.reduce((sum, ofSeed) => sum + ofSeed[name], 0);
  const perSeed = { yes: 0.5, no: 0.5, idle: 0.5, nothingLost: 1, lost: 0.03, advice: 0.3 };
  for (const [name, least] of Object.entries(perSeed) as [keyof PredictionCounts, number][]) {
    assert.ok(total(name) > least * seeds, `${name}: only ${total(name)} in ${seeds} seeds`);
  }
  assert.ok(total('unknown') < (total('yes') + total('no')) / 5, `${total('unknown')} predictions are unknown`);
});

test('status advises to end the pause of an idle group without a primary before it advises more members', async () => {
  const { defects, traceTail } = await simulations.run(424_979_000);
  assert.deepEqual(defects, [], traceTail.join('\n'));
});

test('status on an open copy does not rule out writes while the idle last primary may continue', async () => {
  const { defects, traceTail } = await simulations.run(375_585_152);
  assert.deepEqual(defects, [], traceTail.join('\n'));
});

test('an advised failover succeeds if the idle last primary continues because the command opens it', async () => {
  const { defects, traceTail } = await simulations.run(336_340_970);
  assert.deepEqual(defects, [], traceTail.join('\n'));
});

for (const mutation of falsePredictions) {
  test(`the comparison notices ${mutation.name}`, async (context) => {
    const others = Array.from({ length: seedsPerMutation }, (_, index) => index + 1);
    for (const seed of [knownSeeds[mutation.name] ?? [], others].flat()) {
      const [defect = ''] = (await simulations.run(seed, mutation)).defects;
      if (/ said ".*, but /.test(defect)) {
        return context.diagnostic(`seed ${seed}: ${defect}`);
      }
    }
    assert.fail(`${seedsPerMutation} seeds did not notice it`);
  });
}
