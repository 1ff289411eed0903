import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { GroupMember } from '../../../cluster/interface.ts';
import type { Runtime } from '../../../runtime/interface.ts';
import { awaitPromotion, requireVotingMember } from './group-joining.ts';

const place = { host: 'anna', port: 1, httpUrl: '', zone: '' };
const marks = { priority: 0, nofailover: false, nosync: false, witness: false, learner: false };
const voter: GroupMember = { nodeId: 'a', name: 'anna', ...place, ...marks };
const learner = { ...voter, learner: true };

/** Asks for the member, whose entry depends on the milliseconds that have passed. */
async function awaitMember(memberAt: (elapsedMs: number) => GroupMember) {
  let nowMs = 0;
  const sleep = async (delayMs: number) => {
    nowMs += delayMs;
  };
  const runtime = { clock: { monotonicMs: () => nowMs }, timers: { sleep } } as unknown as Runtime;
  await awaitPromotion(runtime, () => memberAt(nowMs));
  requireVotingMember(memberAt(nowMs));
  return memberAt(nowMs);
}

test('a node that has just joined creates a database as soon as it is promoted', async () => {
  assert.deepEqual(await awaitMember((elapsedMs) => (elapsedMs < 3_000 ? learner : voter)), voter);
});

test('a node that stays a learner says that it is catching up', async () => {
  await assert.rejects(
    awaitMember(() => learner),
    { code: 'WRONG_ROLE', message: /still catching up/ },
  );
});

test('a node that never becomes primary is refused without a wait', async () => {
  for (const mark of [{ witness: true }, { nosync: true }, { nosync: true, learner: true }]) {
    const refusal = awaitMember((elapsedMs) => (elapsedMs === 0 ? { ...voter, ...mark } : voter));
    await assert.rejects(refusal, { code: 'WRONG_ROLE', message: /never becomes primary/ });
  }
});
