import assert from 'node:assert/strict';
import { test } from 'node:test';
import { RunningWrite } from '../primary/running-write.ts';
import { SharedPositions } from './shared-positions.ts';
import { WriterLock } from './writer-lock.ts';
import { WriterWatchdog } from './writer-watchdog.ts';

test('a writer is silent from when it was first seen at a thing until it is done with it, also with what that began', () => {
  let nowMs = 1_000;
  const positions = new SharedPositions();
  const lock = new WriterLock(positions);
  const watchdog = new WriterWatchdog(
    new SharedPositions(positions.buffer),
    {
      nowMs: () => nowMs,
      monotonicMs: () => nowMs,
    },
    () => ({ isRunnable: false, workCount: 0 }),
  );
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

/** A writer whose thread and time the test controls. */
function watchedWriter() {
  let nowMs = 1_000;
  const clock = { nowMs: () => nowMs, monotonicMs: () => nowMs };
  const thread = { isRunnable: false, workCount: 0 };
  const positions = new SharedPositions();
  const watchdog = new WriterWatchdog(positions, clock, () => ({ ...thread }));
  const stalledAfter = (delayMs: number) => {
    nowMs += delayMs;
    return watchdog.stalledMs();
  };
  return { clock, thread, positions, watchdog, lock: new WriterLock(positions), stalledAfter };
}

test('a writer that works, or waits for a processor, is busy and not stalled', () => {
  const { thread, watchdog, lock, stalledAfter } = watchedWriter();
  lock.run(() => {
    assert.equal(stalledAfter(0), 0);
    thread.workCount += 1;
    assert.equal(stalledAfter(100_000), 0);
    thread.isRunnable = true;
    assert.equal(stalledAfter(100_000), 0);
    assert.equal(watchdog.busyMs(), 200_000);
  });
});

test('a writer may wait for its disk as long as it has worked, also in its next commit, but at most for 30 s', () => {
  for (const { workMs, excusedMs } of [
    { workMs: 4_000, excusedMs: 4_000 },
    { workMs: 600_000, excusedMs: 30_000 },
  ]) {
    const { thread, lock, stalledAfter } = watchedWriter();
    lock.run(() => {
      stalledAfter(0);
      thread.workCount += 1;
      stalledAfter(workMs);
    });
    lock.run(() => assert.deepEqual([stalledAfter(0), stalledAfter(excusedMs), stalledAfter(700)], [0, 0, 700]));
  }
});

test('a statement that goes on after it was stopped or has exceeded its limit is a stall, but its rollback is not', () => {
  for (const code of ['QUERY_STOPPED', 'QUERY_TIMEOUT']) {
    const { clock, thread, positions, lock, stalledAfter } = watchedWriter();
    const running = new RunningWrite(positions, clock, code === 'QUERY_TIMEOUT' ? 60_000 : 0);
    thread.isRunnable = true;
    const statement = () => {
      positions.stopRequest(8);
      assert.equal(stalledAfter(59_000), 0);
      positions.stopRequest(code === 'QUERY_STOPPED' ? 7 : 9);
      assert.deepEqual([stalledAfter(1_001), stalledAfter(2_000), stalledAfter(900)], [0, 0, 900]);
      assert.throws(() => running.onProgress({ rows: 64, bytes: 1_000 }), { code });
      assert.equal(stalledAfter(60_000), 0);
      seen.push('rolled back');
    };
    const seen: string[] = [];
    lock.run(() => assert.throws(() => running.run(7, statement), { code }));
    assert.deepEqual(seen, ['rolled back']);
  }
});

test('a thread that waits for a core is not occupied by its statement, but one that runs or is blocked is', () => {
  let nowMs = 0;
  const times = { runningMs: 500, starvedMs: 500, isRunnable: true };
  const positions = new SharedPositions();
  const clock = { nowMs: () => nowMs, monotonicMs: () => nowMs };
  const watchdog = new WriterWatchdog(positions, clock, undefined, () => ({ ...times }));
  const occupiedAfter = (ms: number, change: Partial<typeof times>) => {
    nowMs += ms;
    Object.assign(times, change);
    return watchdog.occupiedMs(25);
  };
  new WriterLock(positions).run(() => {
    assert.equal(occupiedAfter(0, {}), 0);
    assert.equal(occupiedAfter(200, {}), 25, 'the node itself was late');
    assert.equal(occupiedAfter(300, {}), 25, 'a wait that has not ended');
    assert.equal(occupiedAfter(100, { runningMs: 510, starvedMs: 890 }), 35);
    assert.equal(occupiedAfter(100, { isRunnable: false }), 135);
  });
  assert.equal(occupiedAfter(100, {}), 0);
});

test('a writer may wait for its disk, for a limited time, while replicas apply a long transaction', () => {
  const { positions, lock, stalledAfter } = watchedWriter();
  positions.set('slowestReplayUntilMs', 600_000);
  lock.run(() => assert.deepEqual([0, 30_000, 1_000].map(stalledAfter), [0, 0, 1_000]));
  stalledAfter(600_000);
  lock.run(() => assert.deepEqual([0, 1_000].map(stalledAfter), [0, 1_000]));
});

test('a writer that waits for the renewal of its lease is not stalled', () => {
  const { positions, lock, stalledAfter } = watchedWriter();
  positions.set('awaitsRenewal', 1);
  lock.run(() => assert.deepEqual([0, 5_000].map(stalledAfter), [0, 0]));
});
