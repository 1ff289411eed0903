/**
 * `npm run random-merges`: random histories of a hub and its members, checked by a model; README.md beside this file tells how.
 * Ends with exit code 1 when a history violates the rule.
 */
import { parseArgs } from 'node:util';
import { type HistoryOptions, randomHistory, type Trouble } from './history.ts';
import { runLocally, shrink } from './run-seeds.ts';
import type { KeyKind } from './tables.ts';

const { values } = parseArgs({
  options: {
    seeds: { type: 'string', default: '1000' },
    from: { type: 'string', default: '1' },
    seed: { type: 'string' },
    keys: { type: 'string' },
    troubles: { type: 'string' },
    examples: { type: 'string', default: '1' },
  },
});

function numberOf(name: keyof typeof values): number {
  const number = Number(values[name]);
  if (!Number.isSafeInteger(number) || number < 0) {
    throw new Error(`--${name} takes an integer, not ${values[name]}`);
  }
  return number;
}

const first = numberOf(values.seed === undefined ? 'from' : 'seed');
const count = values.seed === undefined ? numberOf('seeds') : 1;
const options: HistoryOptions = {
  keys: values.keys?.split(',') as KeyKind[] | undefined,
  troubles: values.troubles?.split(',') as Trouble[] | undefined,
};
const seedsByKind = new Map<string, number[]>();

for (let seed = first; seed < first + count; seed++) {
  const history = randomHistory(seed, options);
  const failure = await runLocally(history);
  if (failure !== undefined) {
    const earlier = seedsByKind.get(failure.kind) ?? [];
    seedsByKind.set(failure.kind, [...earlier, seed]);
    if (earlier.length < numberOf('examples')) {
      console.log(`Seed ${seed}: ${(await shrink(history, failure)).report}\n`);
    }
  }
}
for (const [kind, seeds] of seedsByKind) {
  console.log(`${kind}: seeds ${seeds.join(' ')}`);
}
const failed = [...seedsByKind.values()].flat().length;
console.log(`${count - failed} of ${count} seeds have passed in ${process.uptime().toFixed(0)} s`);
process.exitCode = failed === 0 ? 0 : 1;
