import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type RowState, RowStates } from './row-states.ts';

test('rows that grow when their missing values are read leave the memory, too', () => {
  using states = new RowStates(100_000);
  const body = (key: unknown) => String(key).padEnd(10_000);
  const added = Array.from({ length: 100 }, (_, i): RowState => {
    return states.add(`row ${i}`, {
      table: 1,
      key: [BigInt(i)],
      values: [undefined],
      isComplete: false,
      pendingUpdates: 1,
    });
  });
  let completions = 0;
  const addValues = (state: RowState) => {
    state.values[0] = body(state.key[0]);
    completions += 1;
  };
  while (!states.completeSome(addValues)) {
    assert.ok(completions <= added.length);
  }
  assert.equal(completions, added.length);
  assert.ok(added.filter(({ isComplete }) => isComplete).length <= 10);
  for (const i of added.keys()) {
    assert.deepEqual(states.get(`row ${i}`)?.values, [body(i)]);
  }
});
