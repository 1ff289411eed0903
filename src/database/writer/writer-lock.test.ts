import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SharedPositions } from './shared-positions.ts';
import { fenceWriter, runExemptFromWatchdog, WriterLock, WriterWatchdog } from './writer-lock.ts';

test('a writer is silent from when it was first seen at a thing until it is done with it, also with what that began', () => {
  let nowMs = 1_000;
  const positions = new SharedPositions();
  const lock = new WriterLock(positions);
  const watchdog = new WriterWatchdog(new SharedPositions(positions.buffer), {
    nowMs: () => nowMs,
    monotonicMs: () => nowMs,
  });
  assert.equal(watchdog.stalledMs(), 0);
  nowMs = 2_000;
  assert.equal(watchdog.stalledMs(), 0);
  lock.run(() => {
    assert.equal(watchdog.stalledMs(), 0);
    lock.run(() => {});
    nowMs = 5_000;
    assert.equal(watchdog.stalledMs(), 3_000);
  });
  assert.equal(watchdog.stalledMs(), 0);
  assert.throws(() =>
    lock.run(() => {
      throw new Error('of a statement');
    }),
  );
  nowMs = 9_000;
  assert.equal(watchdog.stalledMs(), 0);
  lock.run(() => assert.equal(watchdog.stalledMs(), 0));

  const fired: number[] = [];
  const timers = lock.guardTimers({
    after: (_delayMs, action) => {
      action();
      return { cancel: () => {} };
    },
    sleep: () => Promise.resolve(),
  });
  timers.after(0, () => {
    watchdog.stalledMs();
    nowMs = 12_000;
    fired.push(watchdog.stalledMs());
  });
  assert.deepEqual(fired, [3_000]);
});

test('a writer that compacts its file is busy and not silent, and what it does next counts from there', () => {
  let nowMs = 1_000;
  const positions = new SharedPositions();
  const watchdog = new WriterWatchdog(positions, { nowMs: () => nowMs, monotonicMs: () => nowMs });
  const seen = () => [watchdog.stalledMs(), watchdog.stalledMs({ countsLongWork: true })];
  new WriterLock(positions).run(() => {
    assert.deepEqual(seen(), [0, 0]);
    runExemptFromWatchdog(positions, () => {
      nowMs = 90_000;
      assert.deepEqual(seen(), [0, 89_000]);
    });
    assert.deepEqual(seen(), [0, 0]);
    nowMs = 95_000;
    assert.deepEqual(seen(), [5_000, 5_000]);
  });
  assert.deepEqual(seen(), [0, 0]);
});

test('a writer loses its database only between two turns after which nothing is unfinished, and then does nothing any more', () => {
  const positions = new SharedPositions();
  let isFinished = false;
  const lock = new WriterLock(positions, 0, () => isFinished);
  lock.run(() => assert.equal(fenceWriter(positions), undefined));
  assert.equal(fenceWriter(positions), undefined);
  isFinished = true;
  lock.run(() => assert.equal(fenceWriter(positions), undefined));
  assert.equal(lock.isFenced, false);
  const next = new WriterLock(positions, fenceWriter(positions));
  assert.deepEqual([lock.isFenced, next.isFenced], [true, false]);
  const ran: string[] = [];
  lock.run(() => ran.push('old'));
  next.run(() => ran.push('new'));
  assert.deepEqual(ran, ['new']);
});
