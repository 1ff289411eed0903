/**
 * Random commands on all kinds of databases, while servers are killed: each database ends as it should, or the command fails with an
 * error that says what to do.
 *
 * `QUORATE_SEED=N` begins with another seed, and `QUORATE_COMMAND_SEEDS=N` tries so many.
 */
import { test } from 'node:test';
import { seedRange } from '../seeds.ts';
import { runHistory } from './history.ts';

const { QUORATE_COMMAND_SEEDS: count = '3' } = process.env;

for (const seed of seedRange(Number(count))) {
  test(`after random commands and crashes, each database is what the commands have said (seed ${seed})`, async (t) => {
    await runHistory(t, { seed, isCluster: seed % 3 === 0, steps: 12, killedShare: 0.4, limitMs: 60_000 });
  });
}
