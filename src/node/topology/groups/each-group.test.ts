import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { ManualTimers } from '../../../database/testing/manual-timers.ts';
import { createNodeRuntime, nullLogger } from '../../../runtime/interface.ts';
import { forEachGroup } from './each-group.ts';

const databases = ['systemdb', ...Array.from({ length: 5_000 }, (_, index) => `tenant-${index}`)];

test('thousands of groups are changed a few at a time, that of the users last, with progress in the log', async () => {
  const timers = new ManualTimers();
  const lines: unknown[] = [];
  const logger = { ...nullLogger, info: (fields: object) => void lines.push(fields) };
  const options = { runtime: { ...createNodeRuntime(), timers, logger }, activity: 'joining' };
  const running = new Set<string>();
  const changed = new Set<string>();
  let most = 0;
  await forEachGroup(options, databases, async (database) => {
    most = Math.max(most, running.add(database).size);
    await setImmediate();
    if (database === 'systemdb') {
      assert.equal(changed.size, 5_000);
      timers.fire(5_000);
    }
    running.delete(database);
    changed.add(database);
  });
  assert.deepEqual([most, changed.size, lines], [4, 5_001, [{ done: 5_000, total: 5_001 }]]);
});

test('after a failure or a signal, no further change starts and the running ones end first', async () => {
  for (const isAborted of [false, true]) {
    const stop = new AbortController();
    const options = { runtime: createNodeRuntime(), activity: 'joining', signal: stop.signal };
    const error = new Error('stopped');
    const ended: string[] = [];
    const changing = forEachGroup(options, databases, async (database) => {
      if (database !== 'tenant-3') {
        await setImmediate();
        ended.push(database);
      } else if (isAborted) {
        stop.abort(error);
      } else {
        throw error;
      }
    });
    await assert.rejects(changing, error);
    assert.deepEqual(ended, ['tenant-0', 'tenant-1', 'tenant-2']);
  }
});
