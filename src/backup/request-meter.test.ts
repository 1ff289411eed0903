import assert from 'node:assert/strict';
import { test } from 'node:test';
import { RequestMeter } from './request-meter.ts';

const minuteMs = 60_000;

test('requests per day follow from those of the last hour, without those of the start', () => {
  let nowMs = 0;
  const meter = new RequestMeter({ nowMs: () => nowMs, monotonicMs: () => nowMs });
  for (; nowMs < 10 * minuteMs; nowMs += 2_000) {
    meter.count('write');
  }
  assert.deepEqual(meter.rates(), { writesPerDay: 43_200, readsPerDay: 0, windowMs: 9 * minuteMs });
  for (; nowMs < 120 * minuteMs; nowMs += minuteMs) {
    meter.count('read');
  }
  assert.deepEqual(meter.rates(), { writesPerDay: 0, readsPerDay: 1_440, windowMs: 60 * minuteMs });
});
