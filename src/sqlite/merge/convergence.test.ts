import { test } from 'node:test';
import { seedRange } from '../../../test/seeds.ts';
import { MergeWorld } from './testing/merge-world.ts';
import { runWorlds } from './testing/run-worlds.ts';
import { VersionWorld } from './testing/version-world.ts';

/** `QUORATE_SEEDS` sets their number. The full suite runs more: `convergence-seeds.test.ts`. */
const seeds = seedRange(Number(process.env['QUORATE_SEEDS'] ?? 25), 0);

test('a hub and its members become equal, constraints hold, and every lost write is logged', () => {
  runWorlds(MergeWorld, seeds);
});

test('a member that writes the value which the hub has already is its last writer in later conflicts', () => {
  runWorlds(MergeWorld, [424_979_186]);
});

test('min decides without a conflict in a row that an update has restored', () => {
  runWorlds(MergeWorld, [375_585_212]);
});

test('an insert that its transaction undoes leaves the row of another writer with that key', () => {
  runWorlds(MergeWorld, [375_586_461]);
});

test('a value that another member has written follows its row to a key that the same transaction has freed', () => {
  runWorlds(MergeWorld, [6345]);
});

test('a deletion is logged if its member had received the new row with that key', () => {
  runWorlds(VersionWorld, [278]);
});

test('a later insert wins with the default of a column that its member lacks, and the lost value is logged', () => {
  runWorlds(VersionWorld, [5_396_270]);
});

test('the hub decides as a model that knows who wrote what after having seen what', () => {
  runWorlds(VersionWorld, seeds);
});

test('a member that replaces a default which it has never seen causes an entry in the conflict log', () => {
  runWorlds(VersionWorld, [611_819_514]);
});
