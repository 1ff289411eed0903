import assert from 'node:assert/strict';
import { test } from 'node:test';
import { RecentTraces, type RecordTrace, ReplicaTraces } from '../writer/write-trace.ts';

function traces(count: number): RecordTrace[] {
  return Array.from({ length: count }, (_, i) => [i + 1, `trace ${i + 1}`]);
}

test('traces that a message has no room for are counted', () => {
  const recent = new RecentTraces();
  recent.add(traces(10));
  assert.deepEqual(recent.tracesInRange(2, 6, 3), traces(4).slice(1));
  assert.equal(recent.unreportedCount, 2);
  assert.equal(recent.tracesInRange(1, 10, 10).length, 10);
  assert.equal(recent.unreportedCount, 2);
});

test('traced transactions that a replica does not follow until they are applied are counted', () => {
  let notFollowed = 0;
  const clock = { nowMs: () => 0, monotonicMs: () => 0 };
  const replica = new ReplicaTraces(
    'shop',
    clock,
    () => {},
    () => {
      notFollowed += 1;
    },
  );
  replica.recordLogged({ traces: traces(1030), atMs: 0 });
  assert.equal(notFollowed, 6);
});
