import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SharedPositions } from './shared-positions.ts';
import { fenceWriter, WriterLock } from './writer-lock.ts';

test('a writer loses its database only between two turns after which nothing is unfinished, and then does nothing any more', () => {
  const positions = new SharedPositions();
  let isFinished = false;
  const lock = new WriterLock(positions, 0, () => isFinished);
  lock.run(() => assert.equal(fenceWriter(positions), undefined));
  assert.equal(fenceWriter(positions), undefined);
  isFinished = true;
  lock.run(() => assert.equal(fenceWriter(positions), undefined));
  assert.equal(lock.isFenced, false);
  const next = new WriterLock(positions, fenceWriter(positions));
  assert.deepEqual([lock.isFenced, next.isFenced], [true, false]);
  const ran: string[] = [];
  lock.run(() => ran.push('old'));
  next.run(() => ran.push('new'));
  assert.deepEqual(ran, ['new']);
});
