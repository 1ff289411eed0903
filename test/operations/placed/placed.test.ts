/** The random operations on spread databases of ../README.md. */
import { test } from 'node:test';
import { firstSeed } from '../../seeds.ts';
import { PlacedFleet } from './placed-fleet.ts';
import { PlacedOperations } from './placed-operations.ts';

test(`a database takes everything with it and leaves nothing behind, seed ${firstSeed}`, async (t) => {
  const fleet = await PlacedFleet.open(t);
  await new PlacedOperations(fleet, firstSeed).run().catch((cause: unknown) => {
    throw new Error(`${cause}\n${fleet.report}`, { cause });
  });
});
