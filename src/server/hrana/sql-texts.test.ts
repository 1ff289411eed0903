import assert from 'node:assert/strict';
import { test } from 'node:test';
import { longText, retainedHeapMb } from '../../../test/retained-heap.ts';
import { CooperativeScheduler } from '../../node/interface.ts';
import { createNodeRuntime } from '../../runtime/interface.ts';
import { SqlTexts } from './sql-texts.ts';

test('a cached statement does not keep the rest of its script in memory', async () => {
  const texts = new SqlTexts(2_000_000, new CooperativeScheduler(createNodeRuntime().timers));
  const cached = new Set<string | undefined>();
  const retainedMb = await retainedHeapMb(async (id) => {
    const [first] = await texts.all(longText(`DELETE FROM document WHERE id = ${id}; SELECT '`, "'"), 2);
    cached.add(first?.sql);
  });
  assert.ok(retainedMb < 20, `${retainedMb} MB`);
  assert.equal(cached.size, 100);
});
