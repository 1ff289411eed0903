import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Timers } from '../../runtime/interface.ts';
import { SharedPositions } from '../writer/shared-positions.ts';
import { AnswerLease } from './answer-lease.ts';
import { Lease, maxRenewalGraceMs, renewalGraceMs } from './terms.ts';

/** An answer that waits because the lease has expired 100 ms ago. */
function waitingAnswer({ replayUntilMs = 0 } = {}) {
  let nowMs = 1_100;
  let due: { atMs: number; action: () => void } | undefined;
  const after = (delayMs: number, action: () => void) => {
    due = { atMs: nowMs + delayMs, action };
    return { cancel: () => (due = undefined) };
  };
  const positions = new SharedPositions();
  positions.set('slowestReplayUntilMs', replayUntilMs);
  const lease = new Lease(positions, { nowMs: () => nowMs, monotonicMs: () => nowMs });
  const answers = new AnswerLease(lease, { after } as unknown as Timers);
  const given: boolean[] = [];
  const setLease = (untilMs: number) => {
    lease.set(untilMs);
    answers.checkRenewal();
  };
  const advanceTo = (atMs: number) => {
    nowMs = atMs;
    if (due !== undefined && due.atMs <= atMs) {
      due.action();
    }
  };
  setLease(1_000);
  answers.afterRenewal((isRenewed) => given.push(isRenewed));
  return { answers, given, setLease, advanceTo };
}

test('an answer waits for a renewal that makes the lease valid', () => {
  const { given, setLease } = waitingAnswer();
  setLease(1_050);
  assert.deepEqual(given, []);
  setLease(2_000);
  assert.deepEqual(given, [true]);
});

test('an answer fails at the end of the grace period', () => {
  const { given, advanceTo } = waitingAnswer();
  advanceTo(999 + renewalGraceMs);
  assert.deepEqual(given, []);
  advanceTo(1_000 + renewalGraceMs);
  assert.deepEqual(given, [false]);
});

test('after a long transaction, an answer waits as long as the replicas may need, up to a limit', () => {
  for (const replayUntilMs of [20_000, 600_000]) {
    const endMs = Math.min(replayUntilMs, 1_000 + maxRenewalGraceMs);
    const { given, advanceTo } = waitingAnswer({ replayUntilMs });
    advanceTo(endMs - 1);
    assert.deepEqual(given, []);
    advanceTo(endMs);
    assert.deepEqual(given, [false]);
  }
});

test('an answer fails at once when the lease is withdrawn', () => {
  const { given, setLease } = waitingAnswer();
  setLease(-Infinity);
  assert.deepEqual(given, [false]);
});

test('the lease of a later term confirms no write of an earlier one', () => {
  const { answers, given, setLease } = waitingAnswer();
  answers.failWaitingAnswers();
  setLease(2_000);
  assert.deepEqual(given, [false]);
});
