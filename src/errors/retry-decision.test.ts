import assert from 'node:assert/strict';
import { test } from 'node:test';
import { QuorateError } from './quorate-error.ts';
import { decideRetry, endsWithFailover, type FailedAttempt } from './retry-decision.ts';

const earlier = new QuorateError('COMMIT_IN_DOUBT', 'the first answer was lost');
const unknown = new QuorateError('COMMIT_IN_DOUBT', 'the connection broke');
const refusal = new QuorateError('CONSTRAINT_VIOLATION', 'this name is taken');

const both = [false, true];

const attempts: FailedAttempt[] = (['no-effect', 'own-key', 'caller-key', 'none'] as const).flatMap((idempotency) =>
  [unknown, refusal].flatMap((error) =>
    (idempotency === 'no-effect' ? [undefined] : [undefined, earlier]).flatMap((doubt) =>
      both.flatMap((isAnswerLost) =>
        both.flatMap((isTransient) =>
          both.map((hasTime) => ({ idempotency, error, doubt, isAnswerLost, isTransient, hasTime })),
        ),
      ),
    ),
  ),
);

function mayHaveCommitted({ idempotency, error, doubt, isAnswerLost }: FailedAttempt): boolean {
  return idempotency !== 'no-effect' && (doubt !== undefined || isAnswerLost === true || error === unknown);
}

test('a write that may have committed is never reported as failed, and keeps its first doubt', () => {
  for (const attempt of attempts.filter(mayHaveCommitted)) {
    const { action, doubt } = decideRetry(attempt);
    assert.notEqual(action, 'fail');
    assert.equal(doubt, attempt.doubt ?? attempt.error);
  }
});

test('a write without a key is not sent again if it may have committed', () => {
  for (const attempt of attempts.filter(mayHaveCommitted).filter(({ idempotency }) => idempotency === 'none')) {
    assert.equal(decideRetry(attempt).action, 'in-doubt');
  }
});

test('a request that has not committed is repeated while that can help, and then fails without doubt', () => {
  for (const attempt of attempts.filter((each) => !mayHaveCommitted(each))) {
    const action = attempt.isTransient && attempt.hasTime ? 'repeat' : 'fail';
    assert.deepEqual(decideRetry(attempt), { action, doubt: undefined });
  }
});

test('nothing is sent after the time limit', () => {
  for (const attempt of attempts.filter(({ hasTime }) => !hasTime)) {
    assert.match(decideRetry(attempt).action, /^(fail|in-doubt)$/);
  }
});

test('a refusal after a lost answer claims a key of the loop, but never one of the caller', () => {
  const attempt = { error: refusal, doubt: earlier, isTransient: false, hasTime: true };
  assert.equal(decideRetry({ ...attempt, idempotency: 'own-key' }).action, 'claim-key');
  assert.equal(decideRetry({ ...attempt, idempotency: 'caller-key' }).action, 'in-doubt');
  assert.equal(decideRetry({ ...attempt, idempotency: 'caller-key', isTransient: true }).action, 'repeat');
});

test('a failover helps a write whose primary is gone, but not one whose hub is', () => {
  assert.ok(endsWithFailover(new QuorateError('STEPPED_DOWN', 'it is a replica now')));
  assert.ok(endsWithFailover(new QuorateError('UNAVAILABLE', 'the primary is gone')));
  assert.ok(!endsWithFailover(new QuorateError('UNAVAILABLE', 'the hub is gone', { details: { hub: true } })));
  assert.ok(!endsWithFailover(refusal));
});
