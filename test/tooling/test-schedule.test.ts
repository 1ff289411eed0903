import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import { longestFirst } from '../../scripts/testing/durations.ts';
import { runSideBySide } from '../../scripts/testing/schedule.ts';

test('the longest file starts first, and a new one counts as a usual one of its folder', () => {
  const durations = { 'test/long': 100, 'test/short': 5, 'src/tiny': 1 };
  const order = ['test/long', 'test/new', 'test/short', 'src/new', 'src/tiny'];
  assert.deepEqual(longestFirst(order.toReversed(), durations), order);
});

test('tests that compute start while those with servers leave cores idle, up to a limit, and each file runs once', async (t) => {
  t.mock.timers.enable({ apis: ['setInterval'] });
  const names = ['test/a', 'test/b', 'test/c', 'test/d', 'src/a', 'src/b', 'src/c', 'src/d'];
  const started: string[] = [];
  const end = Promise.withResolvers<void>();
  let idleCores = 0;
  const run = async (name: string) => {
    started.push(name);
    await end.promise;
    return name;
  };
  const outcomes = runSideBySide(names, run, () => idleCores);
  t.mock.timers.tick(10_000);
  assert.deepEqual(started, ['test/a', 'test/b', 'test/c']);
  idleCores = 1;
  t.mock.timers.tick(10_000);
  await turn();
  assert.deepEqual(started.slice(3), ['src/a', 'src/b', 'src/c']);
  end.resolve();
  assert.deepEqual((await outcomes).sort(), names.toSorted());
});
