import assert from 'node:assert/strict';
import { test } from 'node:test';
import { QuorateError } from '../errors/interface.ts';
import { createNodeRuntime, nullLogger } from '../runtime/interface.ts';
import type { GroupState } from './group-state.ts';
import type { GroupStore } from './group-store.ts';
import { PrimaryLease } from './leases/primary-lease.ts';
import { PrimaryTerm } from './primary-term.ts';
import type { GroupConfig, GroupMember, GroupPeers, LeaderEntry, MemberDatabase, MemberPosition } from './types.ts';

test('heartbeats say where the log ended before the term, also when it has grown since', async () => {
  const sent: LeaderEntry[] = [];
  const store = {
    sendHeartbeat: async (_revision: number, heartbeat: LeaderEntry) => void sent.push(heartbeat),
    flushHeartbeats: () => {},
    resign: async (_revision: number, last: LeaderEntry) => void sent.push(last),
  };
  let position: object | undefined = { durable: { term: 1, txId: 60 } };
  const predecessor = { nodeId: 'bert', term: 1, tipTxId: 70, isFinal: false };
  const local = { position: () => position, setLease: () => {}, writerStalledMs: () => 0 };
  const runtime = createNodeRuntime(nullLogger);
  const lease = new PrimaryLease({
    store: store as unknown as GroupStore,
    local: local as unknown as MemberDatabase,
    peers: {} as GroupPeers,
    runtime,
    nodeId: 'anna',
    database: 'db',
    acquiredRevision: 2,
    predecessor,
    term: 2,
    sinceMs: runtime.clock.monotonicMs(),
    leaseMs: 60_000,
    config: () => undefined,
    slackMs: () => 0,
    onStateChanged: () => {},
  });
  lease.useHeartbeat();
  position = { durable: { term: 2, txId: 75 } };
  await lease.resign();
  // A database that has failed reports no position.
  position = undefined;
  await lease.resign();
  const ends = sent.map((entry) => [entry.tipTxId, entry.startTxId, entry.predecessor]);
  assert.deepEqual(ends, [
    [60, 60, predecessor],
    [75, 60, undefined],
    [75, 60, undefined],
  ]);
});

test('after a long silence, no heartbeat overwrites a later term that a restored coordinator has given the same revision', async () => {
  const sent: LeaderEntry[] = [];
  const store = {
    read: async () => ({ leader: { nodeId: 'bert', term: 1_000_002 }, revisions: { term: 2, leader: 3 } }),
    sendHeartbeat: async (_revision: number, heartbeat: LeaderEntry) => void sent.push(heartbeat),
    flushHeartbeats: () => {},
  };
  const local = { position: () => undefined, setLease: () => {}, writerStalledMs: () => 0 };
  const runtime = createNodeRuntime(nullLogger);
  const lost = Promise.withResolvers<void>();
  const lease = new PrimaryLease({
    store: store as unknown as GroupStore,
    local: local as unknown as MemberDatabase,
    peers: {} as GroupPeers,
    runtime,
    nodeId: 'anna',
    database: 'db',
    acquiredRevision: 2,
    term: 2,
    sinceMs: runtime.clock.monotonicMs() - 180_000,
    leaseMs: 60_000,
    config: () => undefined,
    slackMs: () => 0,
    onStateChanged: lost.resolve,
  });
  lease.useHeartbeat();
  await lost.promise;
  assert.deepEqual([sent, lease.isValid], [[], false]);
});

const marks = { priority: 0, nofailover: false, nosync: false, witness: false, learner: false };
const members = ['anna', 'bert'].map(
  (nodeId): GroupMember => ({ nodeId, name: nodeId, host: nodeId, port: 1, httpUrl: '', zone: '', ...marks }),
);

function position(txId: number): MemberPosition {
  return { promisedTerm: 1, durable: { term: 1, txId }, committedTxId: txId, appliedTxId: txId };
}

/** What a dry run says that the target lacks. */
async function lagOf(own: number, ofTarget: number): Promise<number> {
  const local = { position: () => position(own), replicaDurableTxId: () => ofTarget, setLease: () => {} };
  const view = { nodeId: 'bert', role: 'replica', position: position(ofTarget) } as const;
  const peers = { requestView: () => Promise.resolve(view) } as unknown as GroupPeers;
  const config = { database: 'shop', members, acks: { level: { kind: 'quorum' } } } as unknown as GroupConfig;
  const term = new PrimaryTerm(
    {
      store: {} as GroupStore,
      local: local as unknown as MemberDatabase,
      peers,
      runtime: createNodeRuntime(nullLogger),
      nodeId: 'anna',
      lease: {} as PrimaryLease,
      config: () => config,
      hasLostLease: () => false,
    },
    config,
  );
  const state = { config } as GroupState;
  return (await term.switchOver(state, { to: 'bert', dryRun: true })).lag;
}

test('a target that has a record on disk before its primary lacks nothing', async () => {
  assert.equal(await lagOf(7, 5), 2);
  assert.equal(await lagOf(7, 8), 0);
});

test('a primary that leaves its group does not count as a holder, and resigns before writes continue', async () => {
  const all = [...members, { ...members[0], nodeId: 'cleo', name: 'cleo' }];
  const rules = { acks: { level: { kind: 'quorum' } }, failover: { leaseMs: 1_500 } };
  const config = { database: 'shop', members: all, ...rules } as unknown as GroupConfig;
  const steps: string[] = [];
  const note = (step: string) => async () => void steps.push(step);
  // The third member catches up after the first look at it.
  let looks = 0;
  const heldBy = (nodeId: string) => {
    looks += Number(nodeId === 'cleo');
    return nodeId === 'cleo' && looks === 1 ? 6 : 7;
  };
  const local = {
    replicaDurableTxId: heldBy,
    pauseWrites: async () => 7,
    configureAcks: note('acks'),
    resumeWrites: note('resume'),
  };
  const term = new PrimaryTerm(
    {
      store: { configureAsPrimary: note('configure') } as unknown as GroupStore,
      local: local as unknown as MemberDatabase,
      peers: {} as GroupPeers,
      runtime: createNodeRuntime(nullLogger),
      nodeId: 'anna',
      lease: { changeDuration: () => {}, resign: note('resign') } as unknown as PrimaryLease,
      config: () => config,
      hasLostLease: () => false,
    },
    config,
  );
  await term.reconfigure({ config } as GroupState, (before) => ({ ...before, members: before.members.slice(1) }));
  assert.ok(looks > 1, 'it has not waited for the third member');
  assert.deepEqual(steps, ['configure', 'resign', 'resume']);
});

test('in a bucket, a new voter pauses writes unless each of them waits for its upload', async () => {
  const stepsOfPromotion = async (level: string, nextLevel = level) => {
    const steps: string[] = [];
    const note = (step: string) => async () => steps.push(step);
    const config = {
      database: 'shop',
      members: [members[0], { ...members[1], learner: true }],
      acks: { level: { kind: level }, whenShort: 'block', hasBucket: true },
      failover: { automatic: true, leaseMs: 1_500 },
    } as unknown as GroupConfig;
    const local = {
      replicaDurableTxId: () => 7,
      pauseWrites: note('pause'),
      uploadLog: note('upload'),
      configureAcks: note('acks'),
      resumeWrites: note('resume'),
    };
    const term = new PrimaryTerm(
      {
        store: { configureAsPrimary: note('configure') } as unknown as GroupStore,
        local: local as unknown as MemberDatabase,
        peers: {} as GroupPeers,
        runtime: createNodeRuntime(nullLogger),
        nodeId: 'anna',
        lease: { changeDuration: () => {}, setReplaceableByAnyNode: () => {} } as unknown as PrimaryLease,
        config: () => config,
        hasLostLease: () => false,
      },
      config,
    );
    const acks = { ...config.acks, level: { kind: nextLevel } } as GroupConfig['acks'];
    await term.reconfigure({ config } as GroupState, (before) => ({ ...before, members, acks }));
    return steps.join(', ');
  };
  assert.equal(await stepsOfPromotion('bucket'), 'configure, acks');
  // A write can ask for members itself. When the group changes, it waits for them no longer, so the bucket must have it.
  assert.equal(await stepsOfPromotion('async'), 'pause, upload, configure, acks, resume');
  assert.equal(await stepsOfPromotion('quorum'), 'pause, configure, acks, resume');
  assert.equal(await stepsOfPromotion('quorum', 'bucket'), 'pause, upload, configure, acks, resume');
});

interface Failures {
  /** The errors with which the first commits fail. */
  readonly commits?: readonly QuorateError[];
  readonly isPausedByAnother?: boolean;
  /** The number of the first read that shows the change. */
  readonly visibleFromRead?: number;
  /** Whether that read shows the change of another member instead. */
  readonly isOvertaken?: boolean;
  readonly hasLeaseExpired?: boolean;
  readonly isDiskFull?: boolean;
}

/** Removes the third member of a group, and returns the steps of the primary, followed by the code of its error. */
async function stepsOfRemoval(third: Partial<GroupMember>, failures: Failures = {}): Promise<string> {
  const { commits = [], visibleFromRead = Infinity, hasLeaseExpired = false, isDiskFull = false } = failures;
  const config = {
    database: 'shop',
    members: [...members, { ...members[0], nodeId: 'cleo', name: 'cleo', ...third }],
    acks: { level: { kind: 'quorum' } },
    failover: { leaseMs: 1_500 },
  } as unknown as GroupConfig;
  const next = { ...config, members };
  const steps: string[] = [];
  const note = (step: string) => async () => steps.push(step);
  const count = (step: string) => steps.filter((each) => each === step).length;
  const state = { config, revisions: { config: 1 } } as GroupState;
  const store = {
    configureAsPrimary: async () => {
      const error = commits[count('configure')];
      steps.push('configure');
      if (error !== undefined) {
        throw error;
      }
    },
    read: async () => {
      steps.push('read');
      const changed = { config: failures.isOvertaken ? config : next, revisions: { config: 2 } };
      return count('read') < visibleFromRead ? state : changed;
    },
  };
  const local = {
    replicaDurableTxId: () => 7,
    pauseWrites: async () => {
      steps.push('pause');
      if (failures.isPausedByAnother) {
        throw new QuorateError('OVERLOADED', 'writes are already paused');
      }
      return 7;
    },
    configureAcks: async () => {
      steps.push('acks');
      if (isDiskFull) {
        throw new QuorateError('DISK_FULL', 'the disk is full');
      }
    },
    resumeWrites: note('resume'),
  };
  const lease = {
    isValid: !hasLeaseExpired,
    changeDuration: () => {},
    setReplaceableByAnyNode: () => {},
    resign: note('resign'),
  };
  const term = new PrimaryTerm(
    {
      store: store as unknown as GroupStore,
      local: local as unknown as MemberDatabase,
      peers: {} as GroupPeers,
      runtime: createNodeRuntime(nullLogger),
      nodeId: 'anna',
      lease: lease as unknown as PrimaryLease,
      config: () => config,
      hasLostLease: () => false,
    },
    config,
  );
  await term.reconfigure(state, () => next).catch(({ code }: QuorateError) => steps.push(code));
  return steps.join(', ');
}

test('removing a member with an old disk pauses writes, because elections need fewer answers afterwards', async () => {
  assert.equal(await stepsOfRemoval({ learner: true }), 'configure');
  assert.equal(await stepsOfRemoval({ learner: true, hasForgotten: true }), 'pause, configure, acks, resume');
});

test('a primary that cannot apply a stored change resigns before writes continue', async () => {
  assert.equal(await stepsOfRemoval({}, { isDiskFull: true }), 'pause, configure, acks, resign, resume, DISK_FULL');
});

test('a change does not end the pause of a handover or a repair', async () => {
  assert.equal(await stepsOfRemoval({}, { isPausedByAnother: true }), 'pause, OVERLOADED');
});

test('a primary keeps its role if the coordinator refuses a change', async () => {
  const full = new QuorateError('COORDINATOR_UNAVAILABLE', 'etcd is full', { details: { inDoubt: false } });
  for (const error of [full, new QuorateError('OVERLOADED', 'too many calls')]) {
    assert.equal(await stepsOfRemoval({}, { commits: [error] }), `pause, configure, resume, ${error.code}`);
  }
});

const timeout = new QuorateError('COORDINATOR_UNAVAILABLE', 'no answer in time');
const unansweredCommits: Record<string, readonly [Failures, string]> = {
  'is applied if a read shows it': [{ commits: [timeout], visibleFromRead: 1 }, 'read, acks, resume'],
  'fails if a read shows another change': [
    { commits: [timeout], visibleFromRead: 1, isOvertaken: true },
    'read, acks, resume, LEASE_LOST',
  ],
  'is repeated if a read does not show it': [{ commits: [timeout] }, 'read, configure, acks, resume'],
  'is applied if it arrives after the read': [
    { commits: [timeout, new QuorateError('LEASE_LOST', 'the group has changed')], visibleFromRead: 2 },
    'read, configure, read, acks, resume',
  ],
  'ends the term if its repetition has none either': [
    { commits: [timeout, timeout] },
    `read, configure, read, resign, resume, ${timeout.code}`,
  ],
  'ends the term if the lease expires first': [
    { commits: [timeout], hasLeaseExpired: true },
    `resign, resume, ${timeout.code}`,
  ],
};

for (const [outcome, [failures, steps]] of Object.entries(unansweredCommits)) {
  test(`a change whose commit has no answer ${outcome}`, async () => {
    assert.equal(await stepsOfRemoval({}, failures), `pause, configure, ${steps}`);
  });
}
