import assert from 'node:assert/strict';
import { test } from 'node:test';
import { firstSeed } from '../seeds.ts';
import { randomHistory } from './history.ts';
import { firstFailure, shrink } from './run-seeds.ts';

const seedsPerTest = 25;

for (let first = firstSeed; first < firstSeed + 100; first += seedsPerTest) {
  test(`no write is lost silently, and no row changes that nobody wrote, with the seeds from ${first}`, async () => {
    const failure = await firstFailure(Array.from({ length: seedsPerTest }, (_, i) => first + i));
    if (failure !== undefined) {
      const { report } = await shrink(randomHistory(failure.seed), failure);
      assert.fail(`npm run random-merges -- --seed ${failure.seed}\n${report}`);
    }
  });
}
