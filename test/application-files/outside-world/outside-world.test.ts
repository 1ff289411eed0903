/**
 * Plays the outside world against an application file, and compares the file, its backup and its replica with a model. Each run does every
 * act once, in a random order and state. `QUORATE_FILE_SEEDS` sets the number of runs for each setup.
 */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { test } from 'node:test';
import { createSeededRandom } from '../../../src/runtime/simulation.ts';
import { seedRange } from '../../seeds.ts';
import { insert, usePlain } from '../workplace.ts';
import { type Act, acts, type Change } from './acts.ts';
import { type FileState, fileStates, setups, World, withNote } from './world.ts';

const skip = spawnSync('sqlite3', ['-version']).status !== 0 && 'no sqlite3 here';

/** Follows the advice of the errors: tries again, and then opens the file again. Returns the last error if all that fails. */
async function writePatiently(world: World, state: FileState): Promise<unknown> {
  let failure: unknown;
  for (const preparation of state === 'open' ? ['0', '0', 'db.close(); 0'] : ['0']) {
    await world.app.run(preparation);
    failure = await world.write().catch((error: unknown) => error);
    if (failure === undefined) {
      break;
    }
  }
  return failure;
}

async function checkWarnings(world: World, change: Change | undefined, formerNotes: string): Promise<void> {
  const printed = world.app.takePrinted();
  const points = [...printed.matchAll(/quorate restore .* --to-tx (\d+)/g)].map(([, txId]) => Number(txId));
  assert.equal(points.length, change?.continues === false ? 1 : 0, `warnings: ${printed}`);
  for (const txId of points) {
    assert.equal(await world.restore(txId), formerNotes, printed);
  }
}

async function checkEarlierStates(world: World): Promise<void> {
  for (const [txId, notes] of world.backedUp) {
    assert.equal(await world.restore(txId), notes, `transaction ${txId}`);
  }
  world.backedUp.clear();
}

async function play(world: World, act: Act, state: FileState): Promise<void> {
  await world.leaveFile(state);
  using held = new DisposableStack();
  const left = await act.run(world, held);
  // With a bucket, the bucket counts.
  let change = world.setup === 'bucket' ? undefined : left;
  const formerNotes = world.notes;
  world.notes = change?.notes ?? formerNotes;
  const failure = await writePatiently(world, state);
  held.dispose();
  const isUnclosed = state.startsWith('killed') || (state === 'open' && act.bypassesSqlite);
  if (failure !== undefined) {
    assert.ok(isUnclosed && change?.continues === false, `${failure}`);
    assert.match(`${failure}`, /DIVERGED.*restore a backup/s);
    world.notes = formerNotes;
    return await recover(world);
  }
  if (isUnclosed && change?.isLastCheckpoint && usePlain(world.file).startsWith(`${formerNotes},`)) {
    assert.ok(act.bypassesSqlite || /were applied from its log/.test(world.app.takePrinted()));
    world.notes = formerNotes + world.notes.slice(change.notes.length);
    change = undefined;
  }
  await world.checkCopies();
  await checkWarnings(world, change, formerNotes);
  if (change !== undefined && world.setup === 'replica') {
    await world.checkReplicaKeeps(formerNotes);
  }
}

/** A restore begins a new history, so the states of the present one are checked first. */
async function recover(world: World): Promise<void> {
  await checkEarlierStates(world);
  await world.restoreInPlace();
  await world.write();
  if (world.setup === 'replica') {
    await world.replaceReplica();
  }
}

async function moveChangedFileToBucket(world: World): Promise<void> {
  await world.leaveFile('exited');
  usePlain(world.file, insert('migrated'));
  world.notes = withNote(world.notes, 'migrated');
  world.setup = 'bucket';
  world.writeSettings();
  await world.write();
  await world.checkCopies();
}

for (const seed of seedRange(Number(process.env['QUORATE_FILE_SEEDS'] ?? 1))) {
  for (const [index, setup] of setups.entries()) {
    test(`seed ${seed}, ${setup}: no act of another program loses or forks data silently`, { skip }, async (t) => {
      const random = createSeededRandom(seed * setups.length + index);
      const draw = <Item>(items: Item[]) => items.splice(Math.floor(random.next() * items.length), 1)[0];
      const world = new World(t, setup, {
        isWal: (seed + index) % 4 !== 0,
        fastPathsOff: (seed + index) % 3 === 0 ? 'held-files' : '',
      });
      await world.start();
      const steps: string[] = [];
      const remaining = Object.entries(acts);
      for (let next = draw(remaining); next !== undefined; next = draw(remaining)) {
        const [name, act] = next;
        const states: FileState[] = ['open', 'open', ...fileStates];
        const state = act.fixedStates?.[setup] ?? draw(states.filter((one) => act.isPossible?.(world, one) ?? true));
        if (state !== undefined) {
          steps.push(`${state}: ${name}`);
          await play(world, act, state).catch((cause: unknown) => {
            throw new Error(`${cause}\nSteps, the last one first: ${steps.toReversed().join('; ')}`, { cause });
          });
        }
      }
      if (setup === 'alone' || setup === 'root') {
        await moveChangedFileToBucket(world);
      }
      await checkEarlierStates(world);
    });
  }
}
