import assert from 'node:assert/strict';
import { test } from 'node:test';
import { createNodeRuntime, nullLogger, type Timers } from '../../../runtime/interface.ts';
import { NodeSeries } from './node-series.ts';

test('the last hour is kept in bounded memory, with rates instead of counts', () => {
  let nowMs = 0;
  let due = () => {};
  const timers: Timers = {
    after(delayMs, action) {
      due = () => {
        nowMs += delayMs;
        action();
      };
      return { cancel: () => {} };
    },
    sleep: () => Promise.reject(new Error('not used')),
  };
  const clock = { nowMs: () => 1_000_000 + nowMs, monotonicMs: () => nowMs };
  let looks = 0;
  using series = new NodeSeries({ clock, timers, logger: nullLogger }, () => {
    looks += 1;
    return { writes: looks * looks * 10, reads: 50, lagMs: looks, freeDiskBytes: 7 };
  });
  assert.deepEqual(series.read().writesPerSecond, []);
  for (let i = 0; i < 1_000; i += 1) {
    due();
  }
  const { untilMs, intervalMs, writesPerSecond, readsPerSecond, lagMs, cpuPercent } = series.read();
  assert.deepEqual([untilMs, intervalMs], [11_000_000, 10_000]);
  assert.deepEqual([writesPerSecond.length, cpuPercent.length], [360, 360]);
  assert.deepEqual([writesPerSecond.at(-1), readsPerSecond.at(-1), lagMs[0], lagMs.at(-1)], [1_999, 0, 641, 1_000]);
});

test('a measurement that fails is left out, and the next one is taken', (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const look = t.mock.fn(() => ({ writes: 0, reads: 0, lagMs: 0, freeDiskBytes: 7 }));
  look.mock.mockImplementationOnce(() => {
    throw new Error('the data folder is gone');
  });
  using series = new NodeSeries(createNodeRuntime(), look);
  t.mock.timers.tick(10_000);
  t.mock.timers.tick(10_000);
  assert.deepEqual(series.read().freeDiskBytes, [7]);
});
