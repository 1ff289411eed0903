import assert from 'node:assert/strict';
import { test } from 'node:test';
import { createNodeRuntime } from './node-runtime.ts';
import { newOrderedId } from './ordered-ids.ts';

const { random } = createNodeRuntime();
const idAt = (timeMs: number) => newOrderedId({ random, clock: { nowMs: () => timeMs, monotonicMs: () => 0 } });

test('ids sort by their time, also when it gets another digit', () => {
  const ids = [0, 35, 36, 36.5 + 1, 36 ** 8 - 1, 36 ** 8, Date.UTC(3000, 0)].map(idAt);
  assert.deepEqual(ids.toSorted(), ids);
});

test('ids of the same millisecond differ', () => {
  assert.equal(new Set(Array.from({ length: 10_000 }, () => idAt(1))).size, 10_000);
});
