import assert from 'node:assert/strict';
import { test } from 'node:test';
import { isUndated } from '../../log/interface.ts';
import { HybridClock } from './hybrid-clock.ts';

function clockAt(times: number[]): HybridClock {
  return new HybridClock({ nowMs: () => times.shift() ?? 0, monotonicMs: () => 0 });
}

test('times never repeat and never go back, even when the wall clock does', () => {
  const clock = clockAt([1000, 1000, 900, 1001]);
  const times = Array.from({ length: 4 }, () => clock.next());
  assert.deepEqual(times, [
    { timeMs: 1000, timeCounter: 0 },
    { timeMs: 1000, timeCounter: 1 },
    { timeMs: 1000, timeCounter: 2 },
    { timeMs: 1001, timeCounter: 0 },
  ]);
});

test('times are later than any that was observed', () => {
  const clock = clockAt([1000]);
  clock.observe({ timeMs: 5000, timeCounter: 0xffff });
  assert.deepEqual(clock.next(), { timeMs: 5001, timeCounter: 0 });
});

test('after a clock was far ahead and has been corrected, times are right again', () => {
  const day = 86_400_000;
  const clock = clockAt([day, 2000, 2000]);
  clock.next();
  assert.deepEqual(
    [clock.next(), clock.next()],
    [
      { timeMs: 2000, timeCounter: 0 },
      { timeMs: 2000, timeCounter: 1 },
    ],
  );
});

test('after a start with the clock at 1970, times go on from the log and are undated until the clock is set', () => {
  const last = { timeMs: Date.UTC(2026, 0), timeCounter: 3 };
  const setMs = last.timeMs + 5_000;
  const clock = clockAt([...Array.from({ length: 1_000 }, (_, index) => index), setMs]);
  clock.observe(last);
  let before = last;
  for (let count = 0; count < 1_000; count += 1) {
    const time = clock.next();
    assert.ok((time.timeMs - before.timeMs || time.timeCounter - before.timeCounter) > 0);
    assert.ok(isUndated(time, setMs));
    before = time;
  }
  assert.deepEqual(clock.next(), { timeMs: setMs, timeCounter: 0 });
});
