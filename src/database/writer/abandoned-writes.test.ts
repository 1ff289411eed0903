import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ManualTimers } from '../testing/manual-timers.ts';
import { SharedPositions } from './shared-positions.ts';
import { WriterClient } from './writer-client.ts';

test('an abandoned write continues while its repetition waits, and is then interrupted without counting as stalled', () => {
  const timers = new ManualTimers();
  const positions = new SharedPositions();
  const port = { post: () => {}, onMessage: () => {}, onClose: () => {}, close: () => {} };
  const client = new WriterClient(port, { writerQueueLimit: 10, writerQueueBytes: 1000 }, 'shop', positions);
  client.interruptAbandonedWrites(timers);
  const attempt = () => {
    const patience = new AbortController();
    void client.transact([{ sql: 'DELETE FROM t' }], { key: 'k', signal: patience.signal });
    return patience;
  };
  const abandonedAfter = (durationMs: number) => {
    for (let passedMs = 0; passedMs < durationMs; passedMs += 100) {
      timers.fire(100);
    }
    return positions.get('abandonedRequest');
  };
  attempt().abort();
  positions.set('request', 1);
  positions.set('isInterruptible', 1);
  assert.equal(abandonedAfter(2_000), 0);
  const repetition = attempt();
  assert.equal(abandonedAfter(10_000), 0);
  repetition.abort();
  assert.deepEqual([abandonedAfter(2_000), abandonedAfter(2_000), positions.mustEndWrite(0)], [0, 1, false]);
});
