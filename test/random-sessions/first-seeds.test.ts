import assert from 'node:assert/strict';
import { test } from 'node:test';
import { firstSeed } from '../seeds.ts';
import { RandomApplication } from './random-application.ts';
import { assertSeeds } from './run-seeds.ts';
import { Session } from './session.ts';

test('random SQL does the same in SQLite alone, on a primary, on its replica and in a restored backup', async () => {
  await assertSeeds(firstSeed, 12);
});

test('the same seed gives the same steps', () => {
  const stepsOf = (seed: number) => {
    using session = new Session({});
    new RandomApplication(seed, session).run();
    return session.steps;
  };
  // These seeds use different generators.
  for (const seed of [2, 3]) {
    assert.deepEqual(stepsOf(seed), stepsOf(seed));
  }
});
