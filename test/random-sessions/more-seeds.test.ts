import { test } from 'node:test';
import { assertSeeds } from './run-seeds.ts';

test('more random SQL does the same in SQLite alone, on a primary, on its replica and in a restored backup', async () => {
  await assertSeeds(13, 68);
});
