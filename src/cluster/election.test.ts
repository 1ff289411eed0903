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

const unreachable = () => Promise.reject(new QuorateError('UNAVAILABLE', 'nobody is there'));

/** What all elections of these tests have in common. */
const contextOfAnna = {
  self: members[0] as GroupMember,
  silentMs: 1_500,
  hasConfirmedPrimary: false,
  hasLostLease: () => false,
  askPurpose: undefined,
  slackMs: 0,
  lease: () => undefined,
  onAcquired: () => {},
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
    const revisions = { config: 1, leader: 0, term: 0, planned: 0 };
    return await this.#candidacy.run({
      ...contextOfAnna,
      kind,
      dryRun: leader === undefined,
      state: { config, leader, planned: undefined, revisions },
      local: { position: () => ({ promisedTerm: 0, durable: { term: 1, txId: 1 } }) } as unknown as MemberDatabase,
      store: {} as GroupStore,
      peers: { requestView: unreachable } as unknown as GroupPeers,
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
  // An attempt that has begun to lead leaves only the position of its own log.
  const ofAttempt = { nodeId: 'anna', term: 2, tipTxId: 1, atMs: 0, count: 0, resigned: true };
  const second = await anna.run('failover', ofAttempt);
  assert.deepEqual([second.previousLeader, second.mayLose], ['bert', 2]);
});

/** The term and the number of the last transaction of a log. */
type LogEnd = readonly [term: number, txId: number];

const at = ([term, txId]: LogEnd) => ({ promisedTerm: term, durable: { term, txId } });

const withMaxLag: GroupConfig = {
  ...config,
  acks: { ...config.acks, level: { kind: 'async' } },
  failover: { ...config.failover, maxLag: 5 },
};

/** The log of bert had 100 transactions when his term began. */
const ofBert = { nodeId: 'bert', term: 2, tipTxId: 200, startTxId: 100, atMs: 0, count: 1, resigned: false };

interface Attempt {
  readonly kind?: ElectionKind;
  readonly own: LogEnd;
  /** The other members that answer. */
  readonly answers?: Record<string, LogEnd>;
  readonly arePromisesLost?: boolean;
  readonly isFetchFailing?: boolean;
}

/** The elections of anna in a group whose writes wait for no replica. */
class AsyncGroup {
  leader: LeaderEntry | undefined;
  config = withMaxLag;
  readonly #candidacy = new Candidacy(createNodeRuntime(nullLogger), () => {});

  constructor(leader: LeaderEntry | undefined) {
    this.leader = leader;
  }

  /** Returns the outcome, followed by the number of lost transactions and a plus if more may be lost. */
  async elect({ kind = 'failover', own, answers = {}, arePromisesLost, isFetchFailing }: Attempt): Promise<string> {
    const positionOf = async ({ nodeId }: GroupMember) => (answers[nodeId] ? at(answers[nodeId]) : await unreachable());
    let position = at(own);
    const nothing = async () => {};
    const local = {
      position: () => position,
      promise: async () => position,
      follow: async (member: GroupMember) => {
        position = await (isFetchFailing ? unreachable() : positionOf(member));
      },
      unfollow: nothing,
      lead: nothing,
      catchUpWithBucket: nothing,
    };
    const resign = async (_revision: number, entry: LeaderEntry) => {
      this.leader = entry;
    };
    const revisions = { config: 1, leader: 1, term: 1, planned: 0 };
    const { refusal, mayLose, isLossUnknown } = await this.#candidacy.run({
      ...contextOfAnna,
      kind,
      dryRun: false,
      state: { config: this.config, leader: this.leader, planned: undefined, revisions },
      local: local as unknown as MemberDatabase,
      store: { acquire: async () => 9, resign } as unknown as GroupStore,
      peers: {
        requestView: async (member: GroupMember) => ({ position: await positionOf(member) }),
        requestPromise: arePromisesLost ? unreachable : positionOf,
      } as unknown as GroupPeers,
    });
    return `${refusal?.rule ?? 'elected'} ${mayLose}${isLossUnknown ? '+' : ''}`;
  }
}

test('max-lag also holds if the member with the newest records answers, but then gives no promise', async () => {
  const group = new AsyncGroup({ ...ofBert, resigned: true });
  const attempt = { own: [2, 101], answers: { cleo: [2, 200] } } as const;
  assert.equal(await group.elect({ ...attempt, arePromisesLost: true }), 'max-lag 99');
  assert.equal(group.leader?.nodeId, 'anna');
  assert.equal(await group.elect({ own: attempt.own }), 'max-lag 99', 'the failed attempt has not hidden the loss');
  assert.equal(await group.elect(attempt), 'elected 0');
});

test('max-lag also holds if the primary has resigned', async () => {
  const elect = (attempt: Attempt) => new AsyncGroup({ ...ofBert, resigned: true }).elect(attempt);
  assert.equal(await elect({ kind: 'automatic', own: [2, 101], answers: { cleo: [2, 101] } }), 'max-lag 99');
  assert.equal(await elect({ kind: 'forced', own: [2, 101] }), 'elected 99');
  assert.equal(await elect({ own: [2, 195] }), 'elected 5');
  assert.equal(await elect({ own: [2, 200] }), 'elected 0');
});

test('the log of a failed candidate that has diverged neither hides a loss nor causes one', async () => {
  const short = new AsyncGroup(ofBert);
  assert.equal(
    await short.elect({ own: [1, 198], answers: { cleo: [2, 200] }, arePromisesLost: true }),
    'max-lag 100+',
  );
  assert.equal(await short.elect({ own: [1, 198] }), 'max-lag 100+');
  const long = new AsyncGroup(ofBert);
  assert.equal(await long.elect({ own: [1, 250], answers: { cleo: [2, 200] }, isFetchFailing: true }), 'failed 0+');
  assert.equal(await long.elect({ own: [2, 200] }), 'elected 0+');
});

test('a primary that has resigned to restore an earlier state loses nothing by continuing', async () => {
  const group = new AsyncGroup({ ...ofBert, nodeId: 'anna', resigned: true });
  assert.equal(await group.elect({ own: [2, 50] }), 'elected 0');
});

test('an election does not rule out a loss that nobody can know of', async () => {
  const own = [2, 200] as const;
  assert.equal(await new AsyncGroup(ofBert).elect({ own, answers: { cleo: own } }), 'elected 0+');
  assert.equal(await new AsyncGroup(ofBert).elect({ own, answers: { bert: own, cleo: own } }), 'elected 0');
  assert.equal(await new AsyncGroup(undefined).elect({ own }), 'elected 0+');
  const predecessor = { nodeId: 'anna', term: 2, tipTxId: 200, isFinal: true };
  const soonAfterSwitchover = new AsyncGroup({ ...ofBert, term: 3, startTxId: 200, predecessor });
  assert.equal(await soonAfterSwitchover.elect({ own }), 'elected 0+');
  for (const [kind, resigned, expected] of [
    ['async', false, 'elected 0+'],
    ['async', true, 'elected 0'],
    ['bucket', false, 'elected 0'],
  ] as const) {
    const group = new AsyncGroup({ ...ofBert, resigned, lease: { leaseMs: 1_000, epoch: 1 } });
    group.config = { ...config, acks: { ...config.acks, level: { kind }, hasBucket: true } };
    assert.equal(await group.elect({ own }), expected, `${kind}, resigned: ${resigned}`);
  }
});
