/** The simulations of `convergence.test.ts` with 300 seeds, and with planted defects, which they must notice. */
import assert from 'node:assert/strict';
import { afterEach, test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { seedRange } from '../../../test/seeds.ts';
import { MergeWorld } from './testing/merge-world.ts';
import { decisionDefects, defects } from './testing/planted-defects.ts';
import { runWorlds } from './testing/run-worlds.ts';
import { VersionWorld } from './testing/version-world.ts';

const seedsPerTest = 100;

// These tests are synchronous. Without a turn of the event loop, the runner hears of none until the last, and takes the file for hung.
afterEach(() => nextTurn());

const allSeeds = seedRange(300, 0);

for (let start = 0; start < allSeeds.length; start += seedsPerTest) {
  const seeds = allSeeds.slice(start, start + seedsPerTest);
  const [first] = seeds;
  test(`databases with several primaries become equal with the seeds from ${first}`, () => {
    runWorlds(MergeWorld, seeds);
  });
  test(`the hub decides as a model does with the seeds from ${first}`, () => {
    runWorlds(VersionWorld, seeds);
  });
}

for (const [World, planted] of [[MergeWorld, defects] as const, [VersionWorld, decisionDefects] as const]) {
  for (const [name, plant] of Object.entries(planted)) {
    test(`the simulation notices when ${name}`, () => {
      using _ = plant();
      assert.throws(() => runWorlds(World, Array(200).keys()), /QUORATE_SEED/);
    });
  }
}
