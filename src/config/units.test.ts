import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fc } from '../../test/fast-check.ts';
import { formatBytes, formatDuration, parseBytes, parseDurationMs } from './units.ts';

test('a size or a duration that is shown reads back as the same number', async () => {
  const amount = fc.integer({ min: 0, max: Number.MAX_SAFE_INTEGER });
  await fc.assert(fc.property(amount, (bytes) => parseBytes(formatBytes(bytes)) === bytes));
  await fc.assert(fc.property(amount, (ms) => parseDurationMs(formatDuration(ms)) === ms));
});

test('units are read in any case, and decimal ones are not binary ones', () => {
  assert.equal(parseBytes('1mib'), 1_048_576);
  assert.equal(parseBytes('1 MB'), 1_000_000);
  assert.equal(parseDurationMs('1.5H'), 5_400_000);
});

test('minutes and milliseconds are not mixed up', () => {
  assert.equal(parseDurationMs('5m'), 300_000);
  assert.equal(parseDurationMs('5ms'), 5);
});

test('durations are read as people write them', () => {
  const durations = {
    '1h30m': 5_400_000,
    '1h 30 min': 5_400_000,
    '5 minutes': 300_000,
    '1 Hour': 3_600_000,
    '2 days 1 hr': 176_400_000,
    '1 week': 604_800_000,
    '10secs': 10_000,
    '250 milliseconds': 250,
  };
  for (const [text, ms] of Object.entries(durations)) {
    assert.equal(parseDurationMs(text), ms, text);
  }
});

test('what has no unit, a sign or an unknown unit is no duration; 0 needs none', () => {
  for (const text of [
    '',
    '5',
    '-5s',
    '5 parsecs',
    's',
    '1e3s',
    'Infinity',
    '1h30',
    '30m1h',
    '5m 5m',
    '1:30',
    '2 months',
    '1,5h',
  ]) {
    assert.equal(parseDurationMs(text), undefined, text);
  }
  assert.equal(parseDurationMs('0'), 0);
});

test('the shortest exact form is shown', () => {
  assert.deepEqual([formatBytes(16_777_216), formatBytes(1500), formatBytes(0)], ['16MiB', '1500B', '0B']);
  assert.deepEqual([formatDuration(60_000), formatDuration(90_000), formatDuration(1)], ['1m', '90s', '1ms']);
});
