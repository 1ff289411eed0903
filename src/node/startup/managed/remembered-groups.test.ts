import assert from 'node:assert/strict';
import { existsSync, mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { until } from '../../../../test/until.ts';
import { createNodeRuntime, type Runtime } from '../../../runtime/interface.ts';
import { groupConfig } from '../../topology/placement/testing/groups.ts';
import { RememberedGroups, readRememberedGroups } from './remembered-groups.ts';

/** A folder whose groups are saved without the usual delay. */
function rememberIn(t: TestContext) {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-groups-'));
  const real = createNodeRuntime();
  const runtime: Runtime = { ...real, timers: { ...real.timers, after: (_, action) => real.timers.after(0, action) } };
  const groups = new RememberedGroups(directory, runtime);
  t.after(() => {
    groups[Symbol.dispose]();
    rmSync(directory, { recursive: true });
  });
  const saved = () => [...readRememberedGroups(directory, runtime).keys()];
  return { directory, groups, saved };
}

test('thousands of groups are saved whole, and so is the end of all of them', async (t) => {
  const { groups, saved } = rememberIn(t);
  const names = Array.from({ length: 2_500 }, (_, index) => `tenant-${index}`);
  for (const database of names) {
    groups.set(database, groupConfig('abc', { database }));
  }
  await until('the groups are saved', () => saved().length > 0);
  assert.deepEqual(saved(), names);
  for (const database of names) {
    groups.set(database, undefined);
  }
  await until('no group is saved', () => saved().length === 0);
});

test('a change during a save is saved, too', async (t) => {
  const { directory, groups, saved } = rememberIn(t);
  const set = (database: string) => groups.set(database, groupConfig('abc', { database }));
  set('first');
  await new Promise((resolve) => setTimeout(resolve, 0));
  assert.ok(existsSync(path.join(directory, 'groups.json.partial')));
  set('second');
  await until('both groups are saved', () => saved().length === 2);
});
