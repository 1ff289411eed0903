import assert from 'node:assert/strict';
import { test } from 'node:test';
import { BlockingWriter } from './blocking-writer.ts';
import { SharedPositions } from './shared-positions.ts';

test('a write ends although its database has closed without releasing the lock, and the next one is not sent', () => {
  const positions = new SharedPositions();
  let nowMs = 0;
  const port = {
    post: () => {
      assert.ok(positions.swapLockSequence(0, 1));
      positions.set('isClosed', 1);
    },
    receive: (limitMs: number) => {
      nowMs += limitMs;
      assert.ok(nowMs < 60_000);
    },
    close: () => {},
  };
  const clock = { nowMs: () => nowMs, monotonicMs: () => nowMs };
  const writer = new BlockingWriter({ port, positions, clock, timeoutMs: () => 0 });
  for (const code of ['COMMIT_IN_DOUBT', 'DATABASE_LOCKED']) {
    assert.throws(() => writer.transact({ sql: 'DELETE FROM t' }, {}), { code });
  }
});
