/** Tests moves of databases under a few seeds, and that the simulation notices defects. `npm run simulate -- --placement` runs more. */
import assert from 'node:assert/strict';
import { suite, test } from 'node:test';
import { hasDefaultSeeds, seedRange } from '../../seeds.ts';
import type { Mutation } from '../mutation.ts';
import { SimulationThread } from '../simulation-thread.ts';
import { exchangeWithoutQuorum, noComparison, savedDataDeleted, unlistedCopyDeleted } from './placement-mutations.ts';
import { moveSteps, type PlacementPlan, planPlacement } from './placement-plan.ts';
import { describePlacementFailure } from './placement-report.ts';

const placement = new SimulationThread('placement');

/** Seeds within which a defect put in on purpose must be noticed. */
const seedsPerMutation = 20;

interface PlantedDefect {
  readonly mutation: Mutation;
  /** It is tried first. When a change of the code has made it harmless, the test prints another one. */
  readonly knownSeed: number;
  readonly canHarm: (plan: PlacementPlan) => boolean;
  readonly symptom: RegExp;
}

const isRestore = ({ scenario }: PlacementPlan) => scenario === 'restore';

const plantedDefects: readonly PlantedDefect[] = [
  { mutation: unlistedCopyDeleted, knownSeed: 13, canHarm: isRestore, symptom: /which no listed member has/ },
  { mutation: noComparison, knownSeed: 13, canHarm: isRestore, symptom: /which no listed member has/ },
  { mutation: savedDataDeleted, knownSeed: 8, canHarm: isRestore, symptom: /transactions that it had saved/ },
  {
    mutation: exchangeWithoutQuorum,
    knownSeed: 24,
    canHarm: ({ hasLaggingMembers, kill }) => hasLaggingMembers && kill.role === 'primary' && kill.step === 'exchange',
    symptom: /different prefixes|lost write|which no listed member has/,
  },
];

// Seeds in a row have different steps, and any five have all scenarios.
for (const seed of seedRange(moveSteps.length)) {
  const { scenario, kill } = planPlacement(seed);
  test(`moves lose nothing when the ${kill.role} node is killed at "${kill.step}": seed ${seed}, ${scenario}`, async () => {
    const result = await placement.run(seed);
    const { moves, deleted, answered } = result.counts;
    assert.deepEqual(result.defects, [], describePlacementFailure(result));
    if (hasDefaultSeeds) {
      assert.ok(result.kills.includes(kill.step), 'no move has reached the step');
      assert.ok(
        moves >= 2 && deleted > 0 && answered > 10,
        `too little has happened: ${JSON.stringify(result.counts)}`,
      );
    }
  });
}

test('the same seed gives the same run of moves', async () => {
  const first = await placement.run(2);
  const second = await placement.run(2);
  assert.equal(first.traceDigest, second.traceDigest);
});

test('a released copy keeps the transactions that it has saved after a restore of the coordinator', async () => {
  const result = await placement.run(8);
  assert.deepEqual(result.defects, [], describePlacementFailure(result));
  assert.ok(result.counts.kept > 0);
});

test('a node gets no vote for the open connection of a copy that it has deleted', async () => {
  const result = await placement.run(133);
  assert.deepEqual(result.defects, [], describePlacementFailure(result));
});

suite('the simulation of moves notices', () => {
  for (const defect of plantedDefects) {
    test(defect.mutation.name, async (context) => {
      for (const seed of seedsFor(defect).take(seedsPerMutation)) {
        const { defects } = await placement.run(seed, defect.mutation);
        if (defects.some((found) => defect.symptom.test(found))) {
          return context.diagnostic(`seed ${seed}: ${defects[0]}`);
        }
      }
      assert.fail(`${seedsPerMutation} seeds did not notice it`);
    });
  }
});

function* seedsFor({ knownSeed, canHarm }: PlantedDefect): Generator<number> {
  yield knownSeed;
  for (let seed = 1; ; seed += 1) {
    if (canHarm(planPlacement(seed))) {
      yield seed;
    }
  }
}
