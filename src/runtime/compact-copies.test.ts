import assert from 'node:assert/strict';
import { test } from 'node:test';
import { longText, retainedHeapMb } from '../../test/retained-heap.ts';
import { unslicedCopy } from './compact-copies.ts';

test('the copy of a slice does not keep the whole text in memory', async () => {
  const copies: string[] = [];
  const retainedMb = await retainedHeapMb((index) => copies.push(unslicedCopy(longText(`${index}`).slice(0, 64))));
  assert.ok(retainedMb < 20, `${retainedMb} MB`);
  assert.equal(copies[7], '7'.padEnd(64, 'x'));
});
