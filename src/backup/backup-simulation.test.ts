import { test } from 'node:test';
import { seedRange } from '../../test/seeds.ts';
import { simulateBackup } from './testing/backup-simulation.ts';

for (const seed of seedRange(2)) {
  test(`a backup has exactly the committed history, whatever happens to the nodes and the store: seed ${seed}`, async () => {
    await simulateBackup(seed);
  });
}
