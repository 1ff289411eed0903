import assert from 'node:assert/strict';
import { test } from 'node:test';
import { firstSeed } from '../seeds.ts';
import { firstGatedSeed } from './cluster-plan.ts';
import { gateMutations } from './gate-mutations.ts';
import { SimulationThread } from './simulation-thread.ts';

const gatedSeeds = (count: number, first = firstGatedSeed) =>
  Array.from({ length: count }, (_, index) => first + index);

const clusters = new SimulationThread('cluster');
const runs = [
  { name: 'clusters', thread: clusters, count: 14 },
  { name: 'groups', thread: new SimulationThread('group'), count: 3 },
  { name: 'machines with a bucket', thread: new SimulationThread('bucket'), count: 2 },
];

for (const { name, thread, count } of runs) {
  test(`${name} with the output gate lose nothing that anybody has seen`, async () => {
    for (const seed of gatedSeeds(count, firstGatedSeed + 200 * ((firstSeed - 1) % 1_000_000))) {
      assert.deepEqual((await thread.run(seed)).defects, [], `seed ${seed}`);
    }
  });
}

test('a replica with committed transactions loses none when it installs a provisional snapshot', async () => {
  assert.deepEqual((await clusters.run(30_315_208)).defects, []);
});

test('a read during the installation of a snapshot sees only committed transactions', async () => {
  assert.deepEqual((await clusters.run(494_658_228)).defects, []);
});

for (const mutation of gateMutations) {
  test(`the simulation notices ${mutation.name}`, async () => {
    for (const seed of gatedSeeds(40)) {
      if ((await clusters.run(seed, mutation)).defects.length > 0) {
        return;
      }
    }
    assert.fail('no seed has noticed it');
  });
}
