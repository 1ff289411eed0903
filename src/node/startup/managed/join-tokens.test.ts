import assert from 'node:assert/strict';
import { test } from 'node:test';
import { CoordinatorServer, directCoordinator } from '../../../../test/simulation/groups/coordinator-server.ts';
import { SimulatedTime } from '../../../../test/simulation/simulated-time.ts';
import type { CoordinatorClient } from '../../../cluster/interface.ts';
import { createNodeRuntime } from '../../../runtime/interface.ts';
import { JoinTokens } from './join-tokens.ts';

const refused = { code: 'UNAUTHENTICATED' };

function newTokens() {
  const time = { nowMs: 1_000_000 };
  const coordinator = directCoordinator(new CoordinatorServer(new SimulatedTime()));
  const clock = { nowMs: () => time.nowMs, monotonicMs: () => 0 };
  const { random } = createNodeRuntime();
  return { time, tokens: new JoinTokens(coordinator as unknown as CoordinatorClient, { clock, random }) };
}

test('a token works once, also if two nodes use it at the same time, and again if the first could not join', async () => {
  const { tokens } = newTokens();
  const secret = await tokens.create(1_000);
  const outcomes = await Promise.allSettled([tokens.redeem(secret), tokens.redeem(secret)]);
  const [taken, ...more] = outcomes.filter((outcome) => outcome.status === 'fulfilled');
  assert.equal(more.length, 0);
  await assert.rejects(tokens.redeem(secret), refused);
  await taken?.value();
  await tokens.redeem(secret);
  await assert.rejects(tokens.redeem(secret), refused);
});

test('an old token is refused, and makes room for a new one', async () => {
  const { tokens, time } = newTokens();
  const secret = await tokens.create(1_000);
  for (let others = 1; others < 100; others += 1) {
    await tokens.create(1_000);
  }
  await assert.rejects(tokens.create(1_000), { code: 'OVERLOADED' });
  time.nowMs += 1_000;
  await assert.rejects(tokens.redeem(secret), { ...refused, message: /expired/ });
  await tokens.create(1_000);
  assert.equal(await tokens.revokeAll(), 1);
});

test('a reusable token lets any number of nodes join until it is revoked', async () => {
  const { tokens, time } = newTokens();
  const secret = await tokens.create(0);
  time.nowMs += 1e12;
  await tokens.redeem(secret);
  await tokens.redeem(secret);
  assert.equal(await tokens.revokeAll(), 1);
  await assert.rejects(tokens.redeem(secret), refused);
});
