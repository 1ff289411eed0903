import { test } from 'node:test';
import { firstSeed } from '../seeds.ts';
import { assertSeeds } from './run-seeds.ts';

test('more random SQL does the same in SQLite alone, on a primary, on its replica and in a restored backup', async () => {
  await assertSeeds(firstSeed + 12, 68);
});
