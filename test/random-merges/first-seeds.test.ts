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

/** Seeds with rare sequences of writes. */
const rareSeeds = {
  'a member shows a row twice only until its NULL key is merged': 841_227_742,
  'a NULL key is merged after another member has replaced its row': 841_224_301,
  'a key that becomes NULL after a rebuild causes no conflict in another row': 841_227_336,
  'a deletion under a key that a rebuild has refused is logged too': 841_226_095,
  'a member may replace its own value in a row whose new key was refused': 841_227_842,
  'an insert that equals a newer row still counts against earlier writes': 921_416,
  'a row that is inserted again with its old values counts against earlier writes': 920_790,
  'a row that gets the key of a newer one loses as a whole': 922_219,
  'a row of the hub yields to a pending row that has its unique value': 942_199,
  'the deletion of a row that was joined under another spelling of its key is logged': 942_876,
};

for (const [name, seed] of Object.entries(rareSeeds)) {
  test(name, async () => {
    assert.equal(await firstFailure([seed]), undefined);
  });
}
