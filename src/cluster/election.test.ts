import assert from 'node:assert/strict';
import { test } from 'node:test';
import { QuorateError } from '../errors/interface.ts';
import { createNodeRuntime, nullLogger } from '../runtime/interface.ts';
import { Candidacy, flappingThreshold } from './election.ts';
import type { GroupStore } from './group-store.ts';
import type { Decision, ElectionKind } from './promotion-rules.ts';
import type { GroupConfig, GroupMember, GroupPeers, LeaderEntry, MemberDatabase } from './types.ts';

const members = ['anna', 'bert', 'cleo'].map(
  (nodeId): GroupMember => ({
    nodeId,
    name: nodeId,
    host: nodeId,
    port: 1,
    httpUrl: '',
    zone: '',
    priority: 0,
    nofailover: false,
    nosync: false,
    witness: false,
    learner: false,
  }),
);

const config: GroupConfig = {
  database: 'db',
  databaseId: '',
  termBase: 0,
  members,
  acks: { level: { kind: 'quorum' }, whenShort: 'block', degradeAfterMs: 1_000, timeoutMs: 1_000 },
  failover: { automatic: true, leaseMs: 1_000 },
};

/** The elections of anna, whom nobody answers, by a clock that the test moves. */
class Anna {
  nowMs = 0;
  readonly #candidacy: Candidacy;

  constructor() {
    const clock = { nowMs: () => this.nowMs, monotonicMs: () => this.nowMs };
    this.#candidacy = new Candidacy({ ...createNodeRuntime(nullLogger), clock }, () => {});
  }

  /** Primaries of the terms from one on, each a second after the other. */
  see(fromTerm: number, count: number): void {
    for (let term = fromTerm; term < fromTerm + count; term += 1) {
      this.nowMs += 1_000;
      this.#candidacy.recordPrimary(term);
      this.#candidacy.recordPrimary(term);
    }
  }

  async refusal(kind: ElectionKind): Promise<string | undefined> {
    return (await this.run(kind)).refusal?.rule;
  }

  /** @param leader the last primary; then it is no dry run */
  async run(kind: ElectionKind, leader?: LeaderEntry): Promise<Decision> {
    const unreachable = () => Promise.reject(new QuorateError('UNAVAILABLE', 'nobody is there'));
    const revisions = { config: 1, leader: 0, term: 0, planned: 0 };
    return await this.#candidacy.run({
      kind,
      dryRun: leader === undefined,
      state: { config, leader, planned: undefined, revisions },
      self: members[0] as GroupMember,
      local: { position: () => ({ promisedTerm: 0, durable: { term: 1, txId: 1 } }) } as unknown as MemberDatabase,
      store: {} as GroupStore,
      peers: { requestView: unreachable } as unknown as GroupPeers,
      silentMs: 1_500,
      hasConfirmedPrimary: false,
      hasLostLease: () => false,
      askPurpose: undefined,
      slackMs: 0,
      lease: () => undefined,
      onAcquired: () => {},
    });
  }
}

test('after too many primaries in a short time nobody is elected by itself, until some time has gone by', async () => {
  const anna = new Anna();
  anna.see(1, flappingThreshold.primaries - 1);
  assert.equal(await anna.refusal('automatic'), 'votes');
  anna.see(flappingThreshold.primaries, 1);
  assert.equal(await anna.refusal('automatic'), 'flapping');
  assert.equal(await anna.refusal('failover'), 'answers');
  anna.nowMs = 1_000 + flappingThreshold.withinMs;
  assert.equal(await anna.refusal('automatic'), 'votes');
});

test('an attempt after a failed one still tells whom it replaces, and what may be lost', async () => {
  const anna = new Anna();
  const heartbeat = { term: 1, tipTxId: 3, startTxId: 0, atMs: 0, count: 1, resigned: false };
  const first = await anna.run('failover', { ...heartbeat, nodeId: 'bert' });
  assert.deepEqual([first.previousLeader, first.mayLose], ['bert', 2]);
  // An attempt that ends without releasing the role leaves only the log position of its candidate.
  const ofAttempt = { nodeId: 'anna', term: 2, tipTxId: 1, atMs: 0, count: 0, resigned: true };
  const second = await anna.run('failover', ofAttempt);
  assert.deepEqual([second.previousLeader, second.mayLose], ['bert', 2]);
});

const at = (txId: number) => ({ promisedTerm: 1, durable: { term: 1, txId } });

const lastEntryOfBert = { nodeId: 'bert', term: 1, tipTxId: 100, startTxId: 0, atMs: 0, count: 1, resigned: false };

/**
 * Runs an election of anna, who has one transaction, in an `async` group with a max-lag of 5. Nobody gives a promise.
 * @param logEnds the last transaction of each member that answers
 */
async function electLagging(kind: ElectionKind, leader: LeaderEntry, logEnds: Record<string, number>) {
  const unreachable = () => Promise.reject(new QuorateError('UNAVAILABLE', 'nobody is there'));
  const ask = async ({ nodeId }: GroupMember) => {
    const txId = logEnds[nodeId];
    return txId === undefined ? await unreachable() : { position: at(txId) };
  };
  let leaderAfterwards = leader;
  const resign = async (_revision: number, entry: LeaderEntry) => {
    leaderAfterwards = entry;
  };
  const { refusal, mayLose } = await new Candidacy(createNodeRuntime(nullLogger), () => {}).run({
    kind,
    dryRun: false,
    state: {
      config: {
        ...config,
        acks: { ...config.acks, level: { kind: 'async' } },
        failover: { ...config.failover, maxLag: 5 },
      },
      leader,
      planned: undefined,
      revisions: { config: 1, leader: 1, term: 1, planned: 0 },
    },
    self: members[0] as GroupMember,
    local: { position: () => at(1), promise: async () => at(1), lead: async () => {} } as unknown as MemberDatabase,
    store: { acquire: async () => 2, resign } as unknown as GroupStore,
    peers: { requestView: ask, requestPromise: unreachable } as unknown as GroupPeers,
    silentMs: 1_500,
    hasConfirmedPrimary: false,
    hasLostLease: () => false,
    askPurpose: undefined,
    slackMs: 0,
    lease: () => undefined,
    onAcquired: () => {},
  });
  return { outcome: [refusal?.rule ?? 'elected', mayLose], leaderAfterwards };
}

test('max-lag also holds if the member with the newest records answers, but then gives no promise', async () => {
  const first = await electLagging('failover', lastEntryOfBert, { cleo: 100 });
  assert.deepEqual(first.outcome, ['max-lag', 99]);
  assert.equal(first.leaderAfterwards.nodeId, 'anna');
  const second = await electLagging('failover', first.leaderAfterwards, {});
  assert.deepEqual(second.outcome, ['max-lag', 99], 'the failed attempt has not hidden the loss');
});

test('max-lag also holds if the primary has resigned', async () => {
  const resigned = { ...lastEntryOfBert, resigned: true };
  assert.deepEqual((await electLagging('automatic', resigned, { cleo: 1 })).outcome, ['max-lag', 99]);
  assert.deepEqual((await electLagging('forced', resigned, {})).outcome, ['elected', 99]);
  assert.deepEqual((await electLagging('automatic', { ...resigned, tipTxId: 6 }, { cleo: 1 })).outcome, ['elected', 5]);
  assert.deepEqual((await electLagging('automatic', { ...resigned, tipTxId: 1 }, { cleo: 1 })).outcome, ['elected', 0]);
});
