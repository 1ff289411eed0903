/** The histories and the model of `test/random-merges` with real servers. `QUORATE_SEED` runs another history. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type HistoryOptions, randomHistory } from '../random-merges/history.ts';
import { runHistory } from '../random-merges/history-run.ts';
import { firstSeed, hasDefaultSeeds } from '../seeds.ts';
import { ServerCluster } from './server-cluster.ts';

/** With these seeds, the trouble of each run meets writes that it could lose. */
const runs: readonly (HistoryOptions & { readonly seed: number })[] = [
  { seed: 1, steps: 80, keys: ['text', 'pair'], troubles: ['migrations'] },
  { seed: 9, steps: 40, keys: ['nocase', 'nullable', 'none'], troubles: ['migrations', 'restarts'] },
  { seed: 18, steps: 16, keys: ['integer'], troubles: ['slow lines'] },
  { seed: 43, steps: 30, keys: ['autoincrement'], troubles: ['restores'] },
];

for (const { seed, ...options } of runs) {
  test(`servers lose no write silently, and change no other rows, with ${options.troubles?.join(' and ')}`, async (t) => {
    const history = randomHistory(hasDefaultSeeds ? seed : firstSeed, { ...options, contacts: ['exchange'] });
    const failure = await runHistory(history, await ServerCluster.start(t));
    assert.ok(failure === undefined, failure?.report ?? '');
  });
}
