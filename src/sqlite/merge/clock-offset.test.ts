import assert from 'node:assert/strict';
import { test } from 'node:test';
import { provenClockOffsetMs } from './clock-offset.ts';

test('only the part of a difference between clocks that no delay explains is corrected', () => {
  assert.equal(provenClockOffsetMs({ minMs: -5, maxMs: 4_000 }), 0, 'a slow line to the hub');
  assert.equal(provenClockOffsetMs({ minMs: -4_000, maxMs: 5 }), 0, 'a slow line from the hub');
  assert.equal(provenClockOffsetMs({ minMs: 9_995, maxMs: 14_000 }), 9_995, 'the member is behind');
  assert.equal(provenClockOffsetMs({ minMs: -14_000, maxMs: -9_995 }), -9_995, 'the member is ahead');
  assert.equal(provenClockOffsetMs({ minMs: 60_000, maxMs: 5 }), 5, 'the hub was set back since its last answer');
});

test('the clock of a member of an earlier version is corrected by what exceeds the longest delay', () => {
  assert.equal(provenClockOffsetMs({ maxMs: 4_000 }), 0);
  assert.equal(provenClockOffsetMs({ maxMs: 3_600_000 }), 3_570_000);
  assert.equal(provenClockOffsetMs({ maxMs: -4_000 }), -4_000);
});
