import assert from 'node:assert/strict';
import { test } from 'node:test';
import { CoordinatorServer, directCoordinator } from '../../test/simulation/groups/coordinator-server.ts';
import { SimulatedTime, world } from '../../test/simulation/simulated-time.ts';
import { QuorateError } from '../errors/interface.ts';
import { createSeededRandom, nodeFileSystem, nullLogger, type Runtime } from '../runtime/interface.ts';
import type { GroupState } from './group-state.ts';
import { GroupStore } from './group-store.ts';
import { type EpochEntry, NodeStore } from './leases/node-store.ts';
import { Membership, type MembershipOptions } from './membership.ts';
import { NodeCoordination } from './node-coordination.ts';
import { HeartbeatWatch } from './primary-tracker.ts';
import type { GroupConfig, GroupMember, GroupPeers, MemberDatabase } from './types.ts';

function member(nodeId: string): GroupMember {
  return {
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
  };
}

const config: GroupConfig = {
  database: 'db',
  databaseId: '',
  termBase: 0,
  members: [member('anna'), member('bert'), member('cleo')],
  acks: { level: { kind: 'quorum' }, whenShort: 'block', degradeAfterMs: 1_000, timeoutMs: 1_000 },
  failover: { automatic: true, leaseMs: 1_000 },
};

function runtimeOn(time: SimulatedTime): Runtime {
  const clock = { nowMs: () => time.nowMs, monotonicMs: () => time.nowMs };
  const after = (delayMs: number, action: () => void) => time.after(delayMs, world, action);
  const sleep = (delayMs: number) => new Promise<void>((resolve) => void after(delayMs, resolve));
  const random = createSeededRandom(1);
  return { clock, timers: { after, sleep }, random, files: nodeFileSystem, logger: nullLogger };
}

/** A database that notes what is asked of it, and whose disk is full for the first changes of its role. */
class NotingDatabase {
  readonly asked: string[] = [];
  role: 'primary' | 'replica' = 'primary';
  readonly hasDiverged = false;
  isOpen = true;
  isIdle = false;
  #isFullFor: number;

  constructor(isFullFor: number) {
    this.#isFullFor = isFullFor;
  }

  isOfReplacedDatabase(): boolean {
    return false;
  }

  position() {
    return { promisedTerm: 0, durable: { term: 1, txId: 1 }, committedTxId: 1, appliedTxId: 1 };
  }

  lastPrimaryContact(): undefined {}

  setLease(): void {}

  endStreams(): void {}

  async stepDown(): Promise<void> {
    this.asked.push('step down');
    this.#isFullFor -= 1;
    if (this.#isFullFor >= 0) {
      throw new QuorateError('DISK_FULL', 'no room');
    }
    this.role = 'replica';
  }

  writerStalledMs(): number {
    return 0;
  }

  async catchUpWithBucket(): Promise<void> {}

  unusedMs(): number {
    return 0;
  }

  async lead(): Promise<void> {
    this.role = 'primary';
  }

  async promise(): Promise<ReturnType<NotingDatabase['position']>> {
    return this.position();
  }

  async follow({ name }: GroupMember): Promise<void> {
    const following = `follow ${name} as ${this.role}`;
    if (this.asked.at(-1) !== following) {
      this.asked.push(following);
    }
  }
}

/** Anna, a member of a group whose primary is bert, and the time that both live in. */
async function startAnna(
  database: NotingDatabase,
  leaseMs = 1_000,
  peers: Partial<GroupPeers> = {},
  { changes = {}, leadingNodeId }: { changes?: Partial<GroupConfig> } & Pick<MembershipOptions, 'leadingNodeId'> = {},
) {
  const time = new SimulatedTime();
  const coordinator = directCoordinator(new CoordinatorServer(time));
  const store = new GroupStore(coordinator, 'db');
  const failover = { automatic: true, leaseMs };
  const acquiredRevision = (await store.create({ ...config, ...changes, failover }, 'bert')) as number;
  const heartbeat = { nodeId: 'bert', term: acquiredRevision, tipTxId: 1, atMs: 0, count: 1, resigned: false };
  await store.sendHeartbeat(acquiredRevision, heartbeat);
  const node = { nodeId: 'anna', runtime: runtimeOn(time), peers: peers as GroupPeers };
  const coordination = new NodeCoordination({
    ...node,
    coordinator,
    nodeLease: true,
    describeNode: () => member('anna'),
  });
  coordination.start();
  const membership = new Membership({
    ...node,
    database: 'db',
    coordination,
    local: database as unknown as MemberDatabase,
    leadingNodeId,
    onDecision: () => {},
    onPrimary: () => {},
  });
  return { time, coordinator, store, acquiredRevision, heartbeat, membership };
}

/** Anna follows bert, who leads under the lease of his node. `replaceEpoch` changes that lease, and lets anna notice it. */
async function followNodeLease(leaseMs: number) {
  const database = new NotingDatabase(0);
  database.role = 'replica';
  const requestView = () => Promise.reject(new QuorateError('UNAVAILABLE', 'it is busy'));
  const { time, coordinator, store, heartbeat, membership } = await startAnna(database, leaseMs, { requestView });
  const pass = (durationMs: number) => time.run(time.nowMs + durationMs, () => {});
  const nodes = new NodeStore(coordinator);
  const name = { nodeId: 'bert', leaseMs };
  const first: EpochEntry = { state: 'held', host: 'bert', port: 1, incarnation: 'first' };
  const epoch = (await nodes.replaceEpoch(name, undefined, first)) as number;
  await store.attachLease(await store.read(), { ...heartbeat, lease: { leaseMs, epoch } });
  // A node replaces no primary during the first lease after its own start, so that much time has to pass.
  await pass(leaseMs / 2);
  const beatRevision = (await nodes.beat(name, epoch, 1)) as number;
  await pass(leaseMs / 2 + 100);
  const { goneSignal: gone } = membership.primary ?? assert.fail('anna does not follow bert');
  const replaceEpoch = async (entry: EpochEntry) => {
    await nodes.replaceEpoch(name, { ...name, revision: epoch, entry: first, beatRevision }, entry);
    await pass(100);
    assert.equal(membership.primary, undefined);
  };
  return { gone, pass, replaceEpoch };
}

test('a primary that has restarted gets a lease of time to answer the writes that were forwarded to it', async () => {
  const { gone, pass, replaceEpoch } = await followNodeLease(10_000);
  await replaceEpoch({ state: 'held', host: 'bert', port: 1, incarnation: 'second' });
  await pass(9_000);
  assert.equal(gone.aborted, false);
  await pass(1_000);
  assert.equal(gone.aborted, true);
});

test('writes that were forwarded to a silent primary are given up as soon as its lease is ended', async () => {
  const { gone, replaceEpoch } = await followNodeLease(10_000);
  await replaceEpoch({ state: 'ended' });
  assert.equal(gone.aborted, true);
});

test('a former primary whose disk is full steps down when it can, and follows only then', async () => {
  const database = new NotingDatabase(3);
  const { time, membership } = await startAnna(database);
  time.after(0, world, () => {});
  await time.run(
    10_000,
    () => {},
    () => database.asked.some((what) => what.startsWith('follow')),
  );
  assert.deepEqual(database.asked, [...Array.from({ length: 4 }, () => 'step down'), 'follow bert as replica']);
  assert.equal(membership.primary?.member.name, 'bert');
});

test('a member stands by a primary that has asked for it only until that one resigns', async () => {
  const database = new NotingDatabase(0);
  database.role = 'replica';
  const { time, store, acquiredRevision, heartbeat, membership } = await startAnna(database);
  const pass = async (durationMs: number) => {
    for (const endMs = time.nowMs + durationMs; time.nowMs < endMs;) {
      time.after(10, world, () => {});
      await time.run(time.nowMs + 10, () => {});
    }
  };
  await pass(100);
  membership.confirmPrimary(acquiredRevision, 60_000);
  await assert.rejects(membership.promise(acquiredRevision + 1, 'cleo'), { code: 'UNAVAILABLE' });
  await store.resign(acquiredRevision, heartbeat, { from: 'bert', to: 'cleo', txId: 1, untilMs: 60_000 });
  await pass(1_000);
  assert.equal((await membership.promise(acquiredRevision + 1, 'cleo')).promisedTerm, 0);
});

test('an election that failed is repeated soon, also with a long lease', async () => {
  const database = new NotingDatabase(0);
  database.role = 'replica';
  let failures = 4;
  const ask = async ({ nodeId }: GroupMember) => {
    failures -= 1;
    if (failures >= 0) {
      throw new QuorateError('UNAVAILABLE', 'it is busy');
    }
    return {
      nodeId,
      role: 'replica' as const,
      position: database.position(),
      primaryContact: undefined,
      validLeadership: undefined,
    };
  };
  const peers = { requestView: ask, requestPromise: () => database.promise() };
  const { time, store, acquiredRevision, heartbeat, membership } = await startAnna(database, 60_000, peers);
  await store.resign(acquiredRevision, heartbeat);
  const isElected = () => membership.primary?.isSelf === true;
  time.after(0, world, () => {});
  await time.run(time.nowMs + 3_000, () => {}, isElected);
  assert.ok(isElected(), `there is no primary after ${time.nowMs} ms`);
});

test('after the coordinator was restored from an old copy, terms are still above all that were promised', async () => {
  const promisedTerm = 5_000;
  const database = new NotingDatabase(0);
  database.role = 'replica';
  const position = { promisedTerm, durable: { term: 1, txId: 1 }, committedTxId: 1, appliedTxId: 1 };
  const ask = async ({ nodeId }: GroupMember) => ({ nodeId, role: 'replica' as const, position });
  const { time, store, acquiredRevision, heartbeat, membership } = await startAnna(database, 1_000, {
    requestView: ask,
    requestPromise: async () => position,
  });
  await store.resign(acquiredRevision, heartbeat);
  time.after(0, world, () => {});
  await time.run(
    time.nowMs + 10_000,
    () => {},
    () => membership.primary?.isSelf === true,
  );
  const { term = 0 } = membership.primary ?? {};
  assert.ok(term > promisedTerm, `term ${term}`);
  const { config: changed, revisions } = await store.read();
  assert.equal((changed?.termBase ?? 0) + revisions.term, term);
});

const bucketAcks = { ...config.acks, level: { kind: 'bucket' }, hasBucket: true } as const;

/** The role in a group with a bucket is vacant. The other members answer with the log of anna, plus `aheadBy` transactions. */
async function vacantInBucket(
  members: GroupMember[],
  { isIdle = false, aheadBy = 0, leading = { nodeId: 'anna' }, acks = bucketAcks as GroupConfig['acks'] },
) {
  const database = Object.assign(new NotingDatabase(0), { role: 'replica', isIdle, isOpen: !isIdle });
  const position = { ...database.position(), durable: { term: 1, txId: 1 + aheadBy } };
  const questions: string[] = [];
  const requestView: GroupPeers['requestView'] = async ({ nodeId }, _database, purpose) => {
    questions.push(`${nodeId} ${purpose}`);
    return { nodeId, role: 'replica', position };
  };
  const { time, store, acquiredRevision, heartbeat, membership } = await startAnna(
    database,
    5_000,
    { requestView, requestPromise: async () => position },
    { changes: { members, acks }, leadingNodeId: () => leading.nodeId },
  );
  await store.resign(acquiredRevision, heartbeat);
  const isElectedWithin = async (durationMs: number) => {
    const isElected = () => membership.primary?.isSelf === true;
    time.after(0, world, () => {});
    await time.run(time.nowMs + durationMs, () => {}, isElected);
    return isElected();
  };
  const open = () => {
    Object.assign(database, { isIdle: false, isOpen: true });
    membership.onDatabaseOpened();
  };
  return { questions, isElectedWithin, open, membership, store };
}

test('with a bucket, the member that opens an idle group leads it, although another one would win by its id', async () => {
  const { questions, isElectedWithin, open } = await vacantInBucket([member('anna'), member('adam')], { isIdle: true });
  assert.equal(await isElectedWithin(1_000), false);
  open();
  assert.equal(await isElectedWithin(1_000), true);
  assert.deepEqual(questions, ['adam status']);
});

test('that member still defers to a longer log or a higher priority, and wakes the better candidate', async () => {
  for (const [aheadBy, priority] of [
    [1, 0],
    [0, 1],
  ] as const) {
    const members = [member('anna'), { ...member('bert'), priority }];
    const { questions, isElectedWithin, open } = await vacantInBucket(members, { isIdle: true, aheadBy });
    await isElectedWithin(1_000);
    open();
    assert.equal(await isElectedWithin(1_000), false);
    assert.deepEqual(questions.slice(0, 2), ['bert status', 'bert election']);
  }
});

test('a member leaves its idle group to the leading node until a client of its own waits', async () => {
  const options = { isIdle: true, leading: { nodeId: 'cleo' } };
  const { questions, isElectedWithin, open, membership } = await vacantInBucket(
    [member('anna'), member('cleo')],
    options,
  );
  await isElectedWithin(1_000);
  open();
  assert.equal(await isElectedWithin(2_000), false);
  assert.deepEqual(questions, ['cleo election']);
  membership.requestPrimary();
  assert.equal(await isElectedWithin(1_000), true);
});

test('with a bucket, a learner leaves a vacant role to the leading node, but only for a lease', async () => {
  const members = [{ ...member('anna'), learner: true }, member('cleo')];
  const { questions, isElectedWithin } = await vacantInBucket(members, { leading: { nodeId: 'cleo' } });
  assert.equal(await isElectedWithin(4_000), false);
  assert.deepEqual(questions, ['cleo election']);
  assert.equal(await isElectedWithin(4_000), true);
});

test('a learner stops waiting for the leading node when that hands over', async () => {
  const leading = { nodeId: 'cleo' };
  const { isElectedWithin } = await vacantInBucket([{ ...member('anna'), learner: true }, member('cleo')], { leading });
  assert.equal(await isElectedWithin(1_000), false);
  leading.nodeId = 'anna';
  assert.equal(await isElectedWithin(1_000), true);
});

test('at the level async, a learner does not prefer the leading node to the last primary, which may have more', async () => {
  const members = [{ ...member('anna'), learner: true }, member('cleo')];
  const acks = { ...bucketAcks, level: { kind: 'async' } } as const;
  const { isElectedWithin } = await vacantInBucket(members, { acks, leading: { nodeId: 'cleo' } });
  assert.equal(await isElectedWithin(1_000), true);
});

test('a node that keeps winning the role and giving it up is preferred neither as the leading node nor by its id', async () => {
  const members = [{ ...member('anna'), learner: true }, member('adam')];
  const { isElectedWithin, store } = await vacantInBucket(members, { leading: { nodeId: 'adam' } });
  let attemptCount = 0;
  while (!(await isElectedWithin(2_000))) {
    assert.equal(attemptCount, 0, 'anna still waits for adam');
    attemptCount += 1;
    const vacant = await store.read();
    const term = (await store.acquire(vacant, 'adam', vacant.config as GroupConfig)) as number;
    await store.resign(term, { nodeId: 'adam', term, tipTxId: 1, atMs: 0, count: 1, resigned: false });
  }
  assert.equal(attemptCount, 1);
});

function state(term: number, leader: number): GroupState {
  return {
    config: undefined,
    leader: undefined,
    planned: undefined,
    revisions: { config: 1, leader, term, planned: 0 },
  };
}

test('a primary is silent from the last new heartbeat on, whatever the wall clock says', () => {
  let wallMs = 1_000_000;
  let monotonicMs = 100;
  const watch = new HeartbeatWatch({ nowMs: () => wallMs, monotonicMs: () => monotonicMs });
  monotonicMs = 150;
  assert.equal(watch.silentMs, 50);
  watch.observe(state(1, 1));
  assert.equal(watch.silentMs, 0);
  monotonicMs = 400;
  wallMs -= 60_000;
  watch.observe(state(1, 1));
  assert.equal(watch.silentMs, 250);
  watch.observe(state(1, 2));
  assert.equal(watch.silentMs, 0);
});

test('a heartbeat counts from when it was seen, since it may be as young as the answer', () => {
  let monotonicMs = 0;
  const watch = new HeartbeatWatch({ nowMs: () => 0, monotonicMs: () => monotonicMs });
  monotonicMs = 500;
  watch.observe(state(2, 0));
  monotonicMs = 600;
  assert.equal(watch.silentMs, 100);
});

test('without a primary, a candidate stays open if a member of an earlier version could not wake it', async () => {
  const closeRuleWith = async (cleo: GroupMember) => {
    const database = new NotingDatabase(0);
    database.role = 'replica';
    const requestView = () => Promise.reject(new QuorateError('UNAVAILABLE', 'it is busy'));
    const members = [member('anna'), member('bert'), cleo];
    const { time, membership } = await startAnna(database, 1_000, { requestView }, { changes: { members } });
    // Bert sends no further heartbeat. Like earlier versions, cleo has no entry among the nodes in the coordinator.
    await time.run(time.nowMs + 5_000, () => {});
    assert.equal(membership.primary, undefined);
    return membership.closeRule;
  };
  assert.equal(await closeRuleWith(member('cleo')), 'without a primary');
  assert.equal(await closeRuleWith({ ...member('cleo'), nofailover: true }), 'not now');
});
