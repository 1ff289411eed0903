import assert from 'node:assert/strict';
import fs from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { createNodeRuntime, nullLogger, type Runtime } from '../../../runtime/interface.ts';
import { ReleasedFolders } from './released-folders.ts';

const dayMs = 24 * 60 * 60_000;

/** A data folder with a clock and timers that the test controls. */
function createSurroundings(context: TestContext) {
  const root = fs.mkdtempSync(path.join(os.tmpdir(), 'quorate-released-'));
  context.after(() => fs.rmSync(root, { recursive: true }));
  const directory = path.join(root, 'released');
  const state = { nowMs: 10 * dayMs, isDiskShort: false, undeletable: 'none' };
  const waiting = new Set<() => void>();
  const real = createNodeRuntime();
  const after = (_delayMs: number, action: () => void) => {
    waiting.add(action);
    return { cancel: () => void waiting.delete(action) };
  };
  const removeSync = (folder: string) =>
    path.basename(folder).startsWith(state.undeletable) ? assert.fail('not permitted') : real.files.removeSync(folder);
  const runtime: Runtime = {
    ...real,
    clock: { ...real.clock, nowMs: () => state.nowMs },
    timers: { ...real.timers, after },
    files: { ...real.files, removeSync },
    logger: nullLogger,
  };
  /** Runs one check, and returns the databases that have a folder after it. */
  const purge = () => {
    for (const action of [...waiting]) {
      waiting.delete(action);
      action();
    }
    return fs
      .readdirSync(directory)
      .map((name) => name.split('.')[0])
      .sort();
  };
  const open = () => new ReleasedFolders({ directory, runtime, isDiskShort: () => state.isDiskShort });
  return { directory, state, waiting, purge, open };
}

function release(folders: ReleasedFolders, database: string, { isKept = false } = {}): void {
  fs.mkdirSync(folders.reserve(database, { bytes: 100, isKept }));
}

test('a released copy stays for a day, also across a restart', (context) => {
  const { state, waiting, purge, open } = createSurroundings(context);
  {
    using before = open();
    release(before, 'old');
    state.nowMs += 1;
    release(before, 'new');
  }
  assert.equal(waiting.size, 0);
  using folders = open();
  state.nowMs += dayMs - 2;
  assert.deepEqual([purge(), folders.reclaimableBytes], [['new', 'old'], 200]);
  state.nowMs += 1;
  assert.deepEqual([purge(), folders.reclaimableBytes], [['new'], 100]);
  state.nowMs += 1;
  assert.deepEqual([purge(), waiting.size], [[], 0]);
});

test('a disk that is short of room loses released copies a few at a time, but never kept or foreign folders', (context) => {
  const { directory, state, purge, open } = createSurroundings(context);
  {
    using before = open();
    release(before, 'diverged', { isKept: true });
  }
  fs.mkdirSync(path.join(directory, 'foreign'));
  using folders = open();
  release(folders, 'recent', { isKept: true });
  for (let index = 0; index < 25; index++) {
    release(folders, `db${index}`);
  }
  state.isDiskShort = true;
  assert.equal(purge().length, 8);
  assert.deepEqual(purge(), ['diverged', 'foreign', 'recent']);
});

test('no folder is forgotten after the clock has gone back', (context) => {
  const { state, purge, open } = createSurroundings(context);
  using folders = open();
  release(folders, 'first');
  state.nowMs -= dayMs;
  release(folders, 'second');
  state.nowMs += dayMs;
  assert.deepEqual(purge(), ['first']);
  state.nowMs += dayMs;
  assert.deepEqual(purge(), []);
});

test('a folder that cannot be deleted does not hold up the others, and does not count as room', (context) => {
  const { state, purge, open } = createSurroundings(context);
  using folders = open();
  release(folders, 'stuck');
  release(folders, 'next');
  state.undeletable = 'stuck';
  state.isDiskShort = true;
  purge();
  assert.deepEqual([purge(), folders.reclaimableBytes], [['stuck'], 0]);
});
