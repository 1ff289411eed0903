/** Three members under node leases, on a simulated coordinator and with databases that only remember their role. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { CoordinatorServer, directCoordinator } from '../../test/simulation/groups/coordinator-server.ts';
import { SimulatedTime, world } from '../../test/simulation/simulated-time.ts';
import { QuorateError } from '../errors/interface.ts';
import { createSeededRandom, nodeFileSystem, nullLogger, type Runtime } from '../runtime/interface.ts';
import type { Coordinator, CoordinatorChange } from './coordinator.ts';
import { GroupStore } from './group-store.ts';
import { Membership } from './membership.ts';
import { NodeCoordination } from './node-coordination.ts';
import type { GroupConfig, GroupMember, GroupPeers, MemberDatabase } from './types.ts';

const marks = { priority: 0, nofailover: false, nosync: false, witness: false, learner: false };

function member(nodeId: string): GroupMember {
  return { nodeId, name: nodeId, host: nodeId, port: 1, httpUrl: '', zone: '', ...marks };
}

class RoleOnlyDatabase {
  role = 'replica';
  isOpen = true;
  onOpened = () => {};
  #promisedTerm = 0;

  get isIdle(): boolean {
    return !this.isOpen;
  }

  async wake() {
    if (!this.isOpen) {
      this.isOpen = true;
      this.onOpened();
    }
  }

  position() {
    return { promisedTerm: this.#promisedTerm, durable: { term: 1, txId: 1 }, committedTxId: 1, appliedTxId: 1 };
  }

  async promise(term: number) {
    this.#promisedTerm = term;
    return this.position();
  }

  async lead() {
    this.role = 'primary';
  }

  async stepDown() {
    this.role = 'replica';
  }

  isOfReplacedDatabase = () => false;
  writerStalledMs = () => 0;
  unusedMs = () => 0;
  replicaDurableTxId = () => 1;
  pauseWrites = async () => 1;
  lastPrimaryContact() {}
  setLease() {}
  endStreams() {}
  async follow() {}
  async resumeWrites() {}
  async configureAcks() {}
}

interface RunningNode {
  readonly coordination: NodeCoordination;
  readonly membership: Membership;
  readonly database: RoleOnlyDatabase;
}

class Cluster {
  readonly time = new SimulatedTime();
  readonly coordinator = directCoordinator(new CoordinatorServer(this.time));
  readonly config: GroupConfig;
  /** By host. */
  readonly #nodes = new Map<string, RunningNode>();
  refusesPromises = false;
  beforeTakeOver = async (_host: string) => {};
  refusesCommit = (_changes: readonly CoordinatorChange[]) => false;

  private constructor(automatic: boolean) {
    this.config = {
      database: 'shop',
      databaseId: '',
      termBase: 0,
      members: ['anna', 'bert', 'cleo'].map(member),
      acks: { level: { kind: 'quorum' }, whenShort: 'block', degradeAfterMs: 1_000, timeoutMs: 1_000 },
      failover: { automatic, leaseMs: 1_500 },
    };
  }

  /** A group whose primary is anna. */
  static async start({ automatic }: { readonly automatic: boolean }): Promise<Cluster> {
    const cluster = new Cluster(automatic);
    const revision = await new GroupStore(cluster.coordinator, 'shop').create(cluster.config, 'anna');
    for (const { nodeId } of cluster.config.members) {
      cluster.run(nodeId);
    }
    const begun = cluster.node('anna').membership.startAsFirstPrimary(revision as number, cluster.time.nowMs);
    await cluster.pass(3_000);
    await begun;
    assert.ok(cluster.node('bert').membership.hasNodeLease);
    return cluster;
  }

  node(host: string): RunningNode {
    return this.#nodes.get(host) as RunningNode;
  }

  readonly #peers = {
    requestView: async ({ host }, _database, purpose) => {
      const { membership, database } = this.node(host);
      await (purpose === 'status' ? undefined : database.wake());
      purpose === 'election' && membership.onAskedByCandidate();
      return await membership.view();
    },
    requestPromise: async ({ host }, _database, term, candidate) => {
      if (this.refusesPromises) {
        throw new QuorateError('UNAVAILABLE', 'it is busy');
      }
      return await this.node(host).membership.promise(term, candidate);
    },
    takeOver: async ({ host }) => {
      await this.beforeTakeOver(host);
      const { refusal } = await this.node(host).membership.takeOver('switchover');
      if (refusal !== undefined) {
        throw new QuorateError('WRONG_ROLE', refusal.message);
      }
    },
    probe: async () => {},
    confirmPrimary: async () => {},
    confirmLease: async () => {},
  } satisfies GroupPeers;

  #runtime(): Runtime {
    const { time } = this;
    const after = (delayMs: number, action: () => void) => time.after(delayMs, world, action);
    return {
      clock: { nowMs: () => time.nowMs, monotonicMs: () => time.nowMs },
      timers: { after, sleep: (delayMs) => new Promise((resolve) => void after(delayMs, resolve)) },
      random: createSeededRandom(time.nowMs + this.#nodes.size),
      files: nodeFileSystem,
      logger: nullLogger,
    };
  }

  run(nodeId: string, { host = nodeId, isOpen = true } = {}): RunningNode {
    const commit: Coordinator['commit'] = async (conditions, changes) => {
      if (this.refusesCommit(changes)) {
        throw new QuorateError('COORDINATOR_UNAVAILABLE', 'it is busy');
      }
      return await this.coordinator.commit(conditions, changes);
    };
    const shared = { nodeId, runtime: this.#runtime(), peers: this.#peers };
    const coordination = new NodeCoordination({
      ...shared,
      coordinator: { ...this.coordinator, commit, renew: commit },
      nodeLease: true,
      describeNode: () => ({ name: nodeId, host, port: 1, httpUrl: '', zone: '' }),
    });
    coordination.start();
    const database = new RoleOnlyDatabase();
    database.isOpen = isOpen;
    const membership: Membership = new Membership({
      ...shared,
      database: 'shop',
      coordination,
      local: database as unknown as MemberDatabase,
      onDecision: () => {},
      onPrimary: () => {},
      onRemoved: () => void membership[Symbol.asyncDispose](),
    });
    database.onOpened = () => membership.onDatabaseOpened();
    this.#nodes.set(host, { coordination, membership, database });
    return this.node(host);
  }

  async stop(host: string): Promise<void> {
    const { coordination, membership } = this.node(host);
    await coordination.release();
    await membership[Symbol.asyncDispose]();
    await coordination[Symbol.asyncDispose]();
  }

  async pass(durationMs: number): Promise<void> {
    this.time.after(durationMs, world, () => {});
    await this.time.run(this.time.nowMs + durationMs, () => nextTurn());
  }
}

test('a primary that has left its group resigns although its first attempts fail', async () => {
  const cluster = await Cluster.start({ automatic: true });
  let failures = 4;
  cluster.refusesCommit = (changes) =>
    changes.some(({ value }) => value?.includes('"resigned":true')) && failures-- > 0;
  const withoutAnna = (config: GroupConfig) => ({ ...config, members: config.members.slice(1) });
  await cluster
    .node('anna')
    .membership.asPrimary((term, state) => term.reconfigure(state, withoutAnna))
    .catch(() => {});
  await cluster.pass(10_000);
  assert.equal(cluster.node('cleo').membership.primary?.member.name, 'bert');
});

test('a copy of a node that is kept out does not take the lease while that node restarts', async () => {
  const cluster = await Cluster.start({ automatic: false });
  const copy = cluster.run('anna', { host: 'copy' });
  await cluster.pass(100);
  assert.equal(copy.coordination.nodeLeaseFor(cluster.config)?.validEpoch, undefined);
  await copy.membership[Symbol.asyncDispose]();
  copy.coordination.abandonLeases();
  await cluster.stop('anna');
  await cluster.pass(1_000);
  const { coordination } = cluster.run('anna');
  await cluster.pass(3_000);
  assert.ok(coordination.nodeLeaseFor(cluster.config)?.validEpoch);
});

test('without automatic failover, an idle primary continues after a restart, also if its first attempt fails', async () => {
  const cluster = await Cluster.start({ automatic: false });
  for (const host of ['bert', 'cleo']) {
    cluster.node(host).database.isOpen = false;
  }
  await cluster.stop('anna');
  const anna = cluster.run('anna', { isOpen: false });
  await cluster.pass(1_000);
  assert.equal(anna.database.isOpen, false, 'an idle group elects only on first use');
  cluster.refusesPromises = true;
  await anna.database.wake();
  await cluster.pass(50);
  assert.equal(anna.membership.primary, undefined);
  cluster.refusesPromises = false;
  await cluster.pass(5_000);
  assert.ok(anna.membership.isLeading);
});

test('the target of a switchover keeps its role if its renewals are late at that moment, and the coordinator fails soon after', async () => {
  const cluster = await Cluster.start({ automatic: true });
  const { membership, coordination } = cluster.node('bert');
  const isBeat = ({ key }: CoordinatorChange) => key.includes('beats/');
  cluster.refusesCommit = (changes) => changes.some(isBeat);
  await cluster.pass(1_400);
  assert.ok(!coordination.holdsLease(1_500));
  const switching = cluster.node('anna').membership.switchOver({ to: 'bert', dryRun: false });
  await cluster.pass(20);
  await switching;
  const { term } = membership;
  cluster.refusesCommit = (changes) => !changes.some(isBeat);
  await cluster.pass(4_000);
  assert.ok(term?.isValid, 'the renewals of its node suffice');
  cluster.refusesCommit = () => false;
  await cluster.pass(4_000);
  assert.equal(membership.term, term);
});

test('a primary reports its switchover until it knows its successor, or until the switchover has failed', async () => {
  const cluster = await Cluster.start({ automatic: true });
  const { membership } = cluster.node('anna');
  await assert.rejects(membership.switchOver({ to: 'nobody', dryRun: false }), { code: 'INVALID_ARGUMENT' });
  await cluster.pass(20);
  assert.equal(membership.isSwitchingOver, false);
  const known = () => ({ primary: membership.primary?.member.name, isSwitchingOver: membership.isSwitchingOver });
  const atReturn = membership.switchOver({ to: 'bert', dryRun: false }).then(known);
  assert.deepEqual(known(), { primary: 'anna', isSwitchingOver: true });
  await cluster.pass(20);
  assert.deepEqual(await atReturn, { primary: undefined, isSwitchingOver: true });
  assert.deepEqual(known(), { primary: 'bert', isSwitchingOver: false });
});

test('the role is reserved for the target of a switchover only while its node holds a lease', async () => {
  for (const stops of [false, true]) {
    const cluster = await Cluster.start({ automatic: true });
    const target = cluster.node('cleo');
    // The target cannot stand for election while its database is closed.
    target.database.wake = async () => {};
    target.database.isOpen = false;
    cluster.beforeTakeOver = async (host) => {
      await (stops ? cluster.stop(host) : undefined);
      throw new QuorateError('UNAVAILABLE', 'it does not answer');
    };
    const switching = cluster.node('anna').membership.switchOver({ to: 'cleo', dryRun: false });
    const failed = assert.rejects(switching, { code: 'UNAVAILABLE' });
    await cluster.pass(1_000);
    await failed;
    const hasPrimary = () => ['anna', 'bert'].some((host) => cluster.node(host).membership.isLeading);
    assert.equal(hasPrimary(), stops);
    await cluster.pass(6_000);
    assert.ok(hasPrimary());
  }
});

test('a primary stops waiting for a silent target of its switchover when the lease of that node ends', async () => {
  const cluster = await Cluster.start({ automatic: true });
  cluster.beforeTakeOver = async (host) => {
    await cluster.stop(host);
    await new Promise(() => {});
  };
  const { membership } = cluster.node('anna');
  let failure: QuorateError | undefined;
  membership.switchOver({ to: 'cleo', dryRun: false }).catch((error: QuorateError) => {
    failure = error;
  });
  await cluster.pass(1_000);
  assert.equal(failure?.code, 'UNAVAILABLE');
  assert.match(membership.primary?.member.name ?? '', /^(anna|bert)$/);
});

test('a node that resigns from a group which it has left does not claim to know the end of its log', async () => {
  const cluster = await Cluster.start({ automatic: false });
  const store = new GroupStore(cluster.coordinator, 'left');
  const withLease = { lease: { leaseMs: 1_500, epoch: 1 }, tipTxId: 7, atMs: 0 };
  const term = await store.create({ ...cluster.config, database: 'left' }, 'anna', undefined, withLease);
  await cluster.node('anna').coordination.resignFrom('left');
  const { leader } = await store.read();
  assert.equal(leader?.resigned, true);
  assert.deepEqual(leader.predecessor, { nodeId: 'anna', term, tipTxId: 7, isFinal: false });
});
