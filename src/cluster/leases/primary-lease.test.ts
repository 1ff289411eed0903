import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PrimaryLease, type PrimaryLeaseOptions } from './primary-lease.ts';

test('the database sees the end of an epoch as an expiry that never moves, until the term is withdrawn', () => {
  let nowMs = 1_500;
  const ends: number[] = [];
  const lease = new PrimaryLease({
    sinceMs: 1_000,
    leaseMs: 1_000,
    runtime: { clock: { monotonicMs: () => nowMs } },
    local: { isOpen: true, setLease: (untilMs: number) => ends.push(untilMs) },
    onStateChanged: () => {},
  } as unknown as PrimaryLeaseOptions);
  lease.onEpochEnded();
  assert.equal(lease.isValid, false);
  nowMs = 1_600;
  lease.onDatabaseOpened();
  lease.withdraw();
  assert.deepEqual(ends, [1_900, 1_500, 1_500, -Infinity]);
});
