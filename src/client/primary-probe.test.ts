import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ManualTimers } from '../database/testing/manual-timers.ts';
import { createNodeRuntime } from '../runtime/interface.ts';
import { PrimaryProbe } from './primary-probe.ts';

test('one node is asked in each interval, and only while operations wait for the primary', () => {
  const timers = new ManualTimers();
  let nowMs = 0;
  let asked = 0;
  const ask = () => {
    asked += 1;
  };
  const real = createNodeRuntime();
  const runtime = { ...real, clock: { ...real.clock, monotonicMs: () => nowMs }, timers };
  using probe = new PrimaryProbe({ runtime, intervalMs: 100, primaryUrl: () => 'primary', ask });
  const pass = (intervals: number) => {
    for (let passed = 0; passed < intervals; passed += 1) {
      nowMs += 100;
      timers.fire(100);
    }
  };
  const askedWhile = (urls: readonly (string | undefined)[], intervals: number) => {
    const before = asked;
    const waits = urls.map((url) => probe.begin(url));
    pass(intervals);
    for (const wait of waits) {
      probe.end(wait);
    }
    pass(10);
    return asked - before;
  };
  assert.equal(askedWhile(['primary'], 0), 0);
  assert.equal(askedWhile(['replica'], 10), 0);
  assert.equal(askedWhile(Array(1_000).fill('primary'), 10), 10);
  assert.equal(askedWhile([undefined, undefined], 10), 10);
});
