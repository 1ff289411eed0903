import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { allocateBuffer } from './large-buffers.ts';

const sizeBytes = 64 * 1024 * 1024;

/** A new `WeakRef` keeps its target until the next turn of the event loop. */
async function unusedBuffer(): Promise<WeakRef<ArrayBuffer>> {
  const reference = new WeakRef(allocateBuffer(sizeBytes).buffer);
  await setImmediate();
  return reference;
}

test('large buffers are freed after their last use, although the thread is idle', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const first = await unusedBuffer();
  const inUse = [allocateBuffer(sizeBytes).buffer];
  assert.equal(first.deref(), undefined, 'a buffer is freed before the next one is allocated');

  const second = new WeakRef(inUse[0] as ArrayBuffer);
  t.mock.timers.tick(1_000);
  await setImmediate();
  inUse.length = 0;
  t.mock.timers.tick(1_000);
  assert.equal(second.deref(), undefined);
});
