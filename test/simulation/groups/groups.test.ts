import assert from 'node:assert/strict';
import { suite, type TestContext, test } from 'node:test';
import type { Mutation } from '../mutation.ts';
import { SimulationThread } from '../simulation-thread.ts';
import { forgetful, groupMutations, tooFewAnswers } from './group-mutations.ts';
import { type GroupPlan, planGroups } from './group-plan.ts';

const groups = new SimulationThread('group');

/** Seeds within which a defect put in on purpose must be noticed. */
const seedsPerMutation = 150;

/** Seeds that notice a defect. They are tried before all others, since a search can take a minute. */
const knownSeeds: Readonly<Record<string, number>> = {
  'a lease by the wall clock': 5,
  'an acknowledgement before the fsync': 4,
  'a linearizable read without a look at the lease': 227,
  'a replica that keeps a tail its upstream has lost': 6,
  'a log that is cut before SQLite has on disk that it went back': 227,
};

test('the same seed gives the same run of groups, another one another run', async () => {
  const digests: string[] = [];
  for (const seed of [13, 18, 21]) {
    const [first, second] = [await groups.run(seed), await groups.run(seed)];
    assert.equal(first.traceDigest, second.traceDigest);
    digests.push(first.traceDigest);
  }
  assert.equal(new Set(digests).size, digests.length);
});

test('what a member went back to is on its disk before its log is cut', async (context) => {
  const { seed, defects } = await firstToNotice(forgetful, context);
  assert.match(String(defects[0]), /does not match its log/);
  assert.deepEqual((await groups.run(seed)).defects, []);
});

suite('the simulation of groups notices', () => {
  for (const mutation of groupMutations) {
    test(mutation.name, async (context) => void (await firstToNotice(mutation, context)));
  }
});

async function firstToNotice(mutation: Mutation, context: TestContext) {
  const seeds = Array.from({ length: 5_000 }, (_, index) => index + 1);
  const suitable = seeds.filter((seed) => canHarm(mutation, planGroups(seed))).slice(0, seedsPerMutation);
  for (const seed of [knownSeeds[mutation.name] ?? [], suitable].flat()) {
    const result = await groups.run(seed, mutation);
    if (result.defects.length > 0) {
      context.diagnostic(`seed ${seed}: ${result.defects[0]}`);
      return result;
    }
  }
  assert.fail(`${seedsPerMutation} seeds did not notice it`);
}

function canHarm(mutation: Mutation, { databases, faultIntervalMs }: GroupPlan): boolean {
  if (faultIntervalMs > 1_000) {
    return false;
  }
  if (mutation === tooFewAnswers) {
    // Two members that alone hold something must be away at once.
    return databases.some(({ members, acks }) => members.length === 5 && acks.level === 'sync' && acks.acks === 1);
  }
  return mutation !== forgetful || databases.some(({ mayLose }) => mayLose);
}
