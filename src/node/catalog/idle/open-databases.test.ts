import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Database } from '../../../database/interface.ts';
import { ManualTimers } from '../../../database/testing/manual-timers.ts';
import { createNodeRuntime, type Runtime } from '../../../runtime/interface.ts';
import { type EvictableDatabase, OpenDatabases, openLimits } from './open-databases.ts';

const minuteMs = 60_000;

function simulated(): { readonly runtime: Runtime; pass: (ms: number) => Promise<void> } {
  const runtime = createNodeRuntime();
  const timers = new ManualTimers();
  let nowMs = 0;
  const pass = async (ms: number) => {
    nowMs += ms;
    // Both intervals at which unused databases are closed.
    timers.fire(250);
    timers.fire(minuteMs / 4);
    await new Promise(setImmediate);
  };
  return { runtime: { ...runtime, clock: { ...runtime.clock, monotonicMs: () => nowMs }, timers }, pass };
}

/** A database that nobody needs. */
const specification = { isInGroup: false, sources: [] };
const unused = { openDatabase: undefined, specification, hasHeartbeat: false };

test('databases close soon while too many are open, and others after a minute without use', async () => {
  const { runtime, pass } = simulated();
  using open = new OpenDatabases(runtime, { maxOpen: 6, minOpen: 2, maxOpenInGroups: 6 });
  const add = (index: number, unusedSinceMs: number | undefined) => {
    const database: EvictableDatabase = {
      ...unused,
      name: String(index),
      unusedSinceMs: () => unusedSinceMs,
      closeUnused: async () => open.delete(database),
    };
    open.add(database);
  };
  // The first is in use, and the last for longer than the others.
  for (const [index, sinceMs] of [undefined, 0, 0, 0, 0, 0, 0, 90_000].entries()) {
    add(index, sinceMs);
  }
  await pass(5_000);
  assert.equal(open.size, 6);
  await pass(minuteMs / 2);
  assert.equal(open.size, 6);
  await pass(minuteMs);
  assert.equal(open.size, 2);
  await pass(10 * minuteMs);
  assert.equal(open.size, 2);
});

test('databases whose groups have heartbeats close soon while they are more than half of max-groups', async () => {
  const { runtime, pass } = simulated();
  using open = new OpenDatabases(runtime, { maxOpen: 100, minOpen: 100, maxOpenInGroups: 2 });
  const inGroup = {} as Database;
  for (const [index, opened] of [undefined, inGroup, inGroup, inGroup].entries()) {
    const database: EvictableDatabase = {
      ...unused,
      openDatabase: opened,
      hasHeartbeat: opened !== undefined,
      name: String(index),
      unusedSinceMs: () => index,
      closeUnused: async () => open.delete(database),
    };
    open.add(database);
  }
  await pass(5_000);
  assert.equal(open.size, 3);
  await pass(5_000);
  assert.deepEqual([...open], [inGroup, inGroup]);
});

test('groups with a node lease count only for a max-groups below its default', () => {
  const counts = (maxGroups: number) =>
    openLimits({ maxOpenDatabases: 500, minOpenDatabases: 10, maxGroups }).countsAllGroups;
  assert.deepEqual([8, 250, 900].map(counts), [true, false, false]);
});
