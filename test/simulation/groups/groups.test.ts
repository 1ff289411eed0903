import assert from 'node:assert/strict';
import { suite, type TestContext, test } from 'node:test';
import type { Mutation } from '../mutation.ts';
import { SimulationThread } from '../simulation-thread.ts';
import {
  forgetful,
  groupMutations,
  lateNodeLease,
  lateRenewal,
  noTermCheck,
  returningEpoch,
  termAfterRestart,
  tooFewAnswers,
  trustedRefusal,
  wallClockLease,
} from './group-mutations.ts';
import { type DatabasePlan, type GroupPlan, planGroups } from './group-plan.ts';

const groups = new SimulationThread('group');

/** Seeds within which a defect put in on purpose must be noticed. */
const seedsPerMutation = 150;

/** Seeds that notice a defect. They are tried before all others, since a search can take a minute. */
const knownSeeds: Readonly<Record<string, number>> = {
  'a replica that does not look at terms': 349,
  'a lease by the wall clock': 131,
  'an election with one answer too few': 3_960,
  'a primary that goes on when its lease has ended': 467,
  'a node lease that ends too late': 467,
  'a term that is kept after a restart': 28,
  'an election that trusts a refused connection': 654,
  'a log that is cut before SQLite has on disk that it went back': 851,
  'a lease of an old epoch that returns when the node beats again': 483,
  'a term that is kept after an unclean close': 12,
  'an acknowledgement before the fsync': 12,
  'a linearizable read without a look at the lease': 11,
  'a replica that keeps a tail its upstream has lost': 6,
};

test('the same seed gives the same run of groups, another one another run', async () => {
  const digests: string[] = [];
  for (const seed of [13, 18, 21]) {
    const first = await groups.run(seed);
    const second = await groups.run(seed);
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

test('a former primary that follows a failed candidate does not block elections', async () => {
  assert.deepEqual((await groups.run(210_615_712)).defects, []);
});

test('a full disk that is reported during a change of the role is forgotten when there is room again', async () => {
  assert.deepEqual((await groups.run(310_000_003)).defects, []);
});

test('a replica that reconnects while its writer is stalled does not take its waiting records for a divergence', async () => {
  assert.deepEqual((await groups.run(380_000_104)).defects, []);
});

suite('the simulation of groups notices', () => {
  for (const mutation of groupMutations) {
    test(mutation.name, async (context) => void (await firstToNotice(mutation, context)));
  }
});

async function firstToNotice(mutation: Mutation, context: TestContext) {
  for (const seed of seedsFor(mutation).take(seedsPerMutation)) {
    const result = await groups.run(seed, mutation);
    if (result.defects.length > 0) {
      context.diagnostic(`seed ${seed}: ${result.defects[0]}`);
      return result;
    }
  }
  assert.fail(`${seedsPerMutation} seeds did not notice it`);
}

function* seedsFor(mutation: Mutation): Generator<number> {
  yield* [knownSeeds[mutation.name] ?? []].flat();
  for (let seed = 1; ; seed += 1) {
    if (canHarm(mutation, planGroups(seed))) {
      yield seed;
    }
  }
}

/** Some defects do harm only after particular faults. */
function canHarm(
  mutation: Mutation,
  { databases, mainFault, faultIntervalMs, nodeLeaseShare, hasCompanions }: GroupPlan,
): boolean {
  const areFaultsApart = faultIntervalMs > 1_000;
  switch (mutation) {
    case noTermCheck:
      return mainFault === 'silence with open streams' && areFaultsApart;
    case wallClockLease:
      return mainFault === 'isolation with a clock that goes back' && areFaultsApart;
    case termAfterRestart:
      return mainFault === 'kill' && nodeLeaseShare === 1;
    case lateRenewal:
    case lateNodeLease:
    case returningEpoch:
      return mainFault === 'isolation' && areFaultsApart && nodeLeaseShare === 1;
    case trustedRefusal:
      return hasCompanions && mainFault === 'isolation' && areFaultsApart && nodeLeaseShare === 1;
    case tooFewAnswers:
      return mainFault === 'split' && areFaultsApart && databases.some(isWide);
    case forgetful:
      return mainFault === 'isolation' && areFaultsApart && databases.some(({ mayLose }) => mayLose);
    default:
      return nodeLeaseShare === 1;
  }
}

/** Whether two members that alone hold a write can be away at once. */
function isWide({ members, acks, isRarelyUsed }: DatabasePlan): boolean {
  return !isRarelyUsed && members.length === 5 && acks.level === 'sync' && acks.acks === 1;
}
