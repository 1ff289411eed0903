import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LagMeter } from './lag-meter.ts';

const silenceMs = 2000;

function meterAt(time: { ms: number }): LagMeter {
  return new LagMeter({ nowMs: () => 0, monotonicMs: () => time.ms }, silenceMs);
}

const upstream = (tipTxId: number, commitTxId = tipTxId, unsentBytes = 0) => ({
  tipTxId,
  commitTxId,
  unsentBytes,
  counts: false,
});
const own = (durable: number, applied = durable, unappliedBytes = 0) => ({
  durable,
  commit: applied,
  applied,
  unappliedBytes,
});

test('a replica that shows everything is behind by nothing, however long its upstream is idle', () => {
  const time = { ms: 0 };
  const lag = meterAt(time);
  lag.recordHeartbeat(upstream(5));
  lag.updateLocalPositions(own(5));
  for (time.ms = 500; time.ms < 10_000; time.ms += 500) {
    lag.recordHeartbeat(upstream(5));
    assert.deepEqual([lag.lagMs, lag.lagTransactions, lag.lagBytes], [0, 0, 0]);
  }
});

test('lag grows from the moment the replica last showed everything', () => {
  const time = { ms: 0 };
  const lag = meterAt(time);
  lag.recordHeartbeat(upstream(5));
  lag.updateLocalPositions(own(5));
  time.ms = 100;
  lag.recordHeartbeat(upstream(9, 8));
  time.ms = 350;
  assert.deepEqual([lag.lagMs, lag.lagTransactions, lag.upstreamTipTxId], [350, 3, 9]);
  lag.updateLocalPositions(own(8));
  assert.deepEqual([lag.lagMs, lag.lagTransactions], [0, 0]);
});

test('an upstream is never shown behind what this replica has from it', () => {
  const lag = meterAt({ ms: 0 });
  lag.updateLocalPositions(own(5));
  assert.equal(lag.upstreamTipTxId, 0, 'it is unknown before the upstream was heard');
  lag.recordHeartbeat(upstream(5));
  lag.recordReceived(100, 6);
  assert.equal(lag.upstreamTipTxId, 6);
  lag.updateLocalPositions(own(7));
  assert.equal(lag.upstreamTipTxId, 7);
});

test('in one report, what is applied is as far behind as what is received, although the clock goes on', () => {
  let ms = 0;
  const monotonicMs = () => {
    ms += 1;
    return ms;
  };
  const lag = new LagMeter({ nowMs: () => 0, monotonicMs }, silenceMs);
  lag.updateLocalPositions(own(5));
  lag.recordHeartbeat(upstream(9));
  const { lagMs, receivedLagMs } = lag.report();
  assert.ok(receivedLagMs > 0 && lagMs >= receivedLagMs, `${lagMs} and ${receivedLagMs}`);
});

test('an upstream that has fallen silent makes the replica stale', () => {
  const time = { ms: 0 };
  const lag = meterAt(time);
  lag.recordHeartbeat(upstream(5));
  lag.updateLocalPositions(own(5));
  time.ms = silenceMs + 1;
  assert.equal(lag.lagMs, silenceMs + 1);
});

test('what a delayed replica holds is told apart from what it shows', () => {
  const time = { ms: 0 };
  const lag = meterAt(time);
  lag.updateLocalPositions(own(5));
  lag.recordHeartbeat(upstream(9, 9, 400));
  time.ms = 100;
  assert.deepEqual([lag.receivedLagTransactions, lag.receivedLagBytes, lag.receivedLagMs], [4, 400, 100]);
  lag.recordReceived(400, 9);
  assert.equal(lag.receivedLagBytes, 400, 'what has arrived is not on disk yet');
  lag.recordDurable(400);
  lag.updateLocalPositions(own(9, 5, 400));
  assert.deepEqual([lag.receivedLagTransactions, lag.receivedLagBytes, lag.receivedLagMs], [0, 0, 0]);
  assert.deepEqual([lag.lagTransactions, lag.lagBytes, lag.lagMs], [4, 400, 100]);
});

test('a new stream to an upstream that has cut its log measures by what it has now', () => {
  const lag = meterAt({ ms: 0 });
  lag.updateLocalPositions(own(5));
  lag.recordStreamStart(upstream(9, 5, 400));
  assert.deepEqual([lag.receivedLagTransactions, lag.receivedLagBytes], [4, 400]);
  lag.recordStreamStart(upstream(5));
  assert.deepEqual([lag.receivedLagTransactions, lag.receivedLagBytes], [0, 0]);
});

test('how old what is shown may be is not known before the upstream has spoken, and grows from each of its words', () => {
  const time = { ms: 1_000 };
  const lag = meterAt(time);
  lag.updateLocalPositions(own(5));
  assert.equal(lag.staleMs, Infinity);
  lag.recordHeartbeat(upstream(6));
  assert.equal(lag.staleMs, Infinity);
  lag.updateLocalPositions(own(6));
  time.ms += 300;
  assert.equal(lag.staleMs, 300);
  lag.recordHeartbeat(upstream(6));
  assert.equal(lag.staleMs, 0);
  lag.recordHeartbeat(upstream(7));
  time.ms += 50;
  assert.equal(lag.staleMs, 50);
});
