import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type History, randomHistory } from './history.ts';
import { type PlantedFault, plantedFaults } from './planted-faults.ts';
import { runLocally } from './run-seeds.ts';

const maxSeed = 300;

async function hasSymptom(history: History, { plant, symptom }: PlantedFault): Promise<boolean> {
  using _ = plant();
  return symptom.test((await runLocally(history))?.kind ?? '');
}

for (const [name, fault] of Object.entries(plantedFaults)) {
  test(`the model notices when ${name}`, async (t) => {
    for (let seed = 1; seed <= maxSeed; seed++) {
      const history = randomHistory(seed, fault.options);
      // Only a history that passes without the fault proves something.
      if ((await hasSymptom(history, fault)) && (await runLocally(history)) === undefined) {
        t.diagnostic(`seed ${seed}`);
        return;
      }
    }
    assert.fail('no seed has noticed it');
  });
}
