import assert from 'node:assert/strict';
import { test } from 'node:test';
import { CommitDelay } from './commit-delay.ts';

test('an upload waits until the released clients have written again, and not long after a slow one', () => {
  const delay = new CommitDelay();
  delay.onUploaded({ transactions: 8, durationMs: 60 }, 100, 0);
  assert.deepEqual([delay.remainingMs(107, 10), delay.remainingMs(108, 11)], [20, 0]);
  delay.onUploaded({ transactions: 8, durationMs: 5_000 }, 108, 6_000);
  assert.equal(delay.remainingMs(109, 6_000), 50);
});

test('writes that arrive at a steady rate are rarely delayed', () => {
  const delay = new CommitDelay();
  // One transaction arrives in each millisecond.
  let nowMs = 0;
  const delays = Array.from({ length: 110 }, () => {
    nowMs += 60;
    delay.onUploaded({ transactions: 60, durationMs: 60 }, nowMs, nowMs);
    const delayMs = delay.remainingMs(nowMs, nowMs);
    nowMs += delayMs;
    assert.equal(delay.remainingMs(nowMs, nowMs), 0);
    return delayMs;
  });
  assert.equal(delays.filter((delayMs) => delayMs > 0).length, 10);
});
