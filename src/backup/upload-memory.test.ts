import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { freeUnusedMemory } from '../runtime/interface.ts';
import { BackupNode, BackupWorld } from './testing/backup-node.ts';

/** Uses up the present buffer of Node's pool, as other work does between two uploads, and returns the next one. */
function nextPoolBuffer(): WeakRef<ArrayBuffer> {
  const used = Buffer.allocUnsafe(1).buffer;
  let next = used;
  while (next === used) {
    next = Buffer.allocUnsafe(1024).buffer;
  }
  return new WeakRef(next);
}

test('what a node remembers of its uploads does not keep a buffer of the pool alive for each one', async () => {
  const world = new BackupWorld();
  const node = new BackupNode(world);
  const uploader = node.start();
  node.write();
  await world.advance(1000);
  const poolBuffers: WeakRef<ArrayBuffer>[] = [];
  for (let upload = 0; upload < 20; upload += 1) {
    node.write();
    poolBuffers.push(nextPoolBuffer());
    await world.advance(1000);
    nextPoolBuffer();
  }
  assert.equal(uploader.status().exposureTransactions, 0);
  // The objects of a real store are not in the node's memory.
  world.bucket.clear();
  await setImmediate();
  freeUnusedMemory();
  assert.equal(poolBuffers.filter((buffer) => buffer.deref() !== undefined).length, 0);
});
