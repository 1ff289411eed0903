import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { defaultReplicationLimits } from '../config/interface.ts';
import type { ConnectedReplicas, ReplicationSource, ReplicaUser } from '../database/interface.ts';
import { QuorateError } from '../errors/interface.ts';
import type { ExportTxRequest, ExportTxResponse } from '../proto/interface.ts';
import { createNodeRuntime } from '../runtime/interface.ts';
import { CoalescedHeartbeats } from './coalesced-heartbeats.ts';
import { Exporter, type ExporterOptions } from './exporter.ts';
import type { AttachedReplica } from './types.ts';

const hash = Buffer.alloc(32);
const position = { txId: 7, term: 1, hash };

/** An exporter over a log of seven records. Two replicas hold them all. @param scheduled those with a schedule */
async function exporterWithReplicas(scheduled: readonly string[] = []) {
  const counted: (readonly number[])[] = [];
  const connected: ConnectedReplicas[] = [];
  const sent: ExportTxResponse[] = [];
  const state = {
    members: [] as string[],
    nodesOnly: false,
    cuts: 0,
    path: ['me/shop'] as readonly string[],
    tip: 7,
    waiting: [] as AttachedReplica[],
    isLeaseExpired: false,
  };
  const source: ReplicationSource = {
    databaseId: new Uint8Array(16),
    role: 'primary',
    positions: () => ({ tip: state.tip, durable: state.tip, commit: state.tip, applied: state.tip, term: 1 }),
    exportableTxId: () => state.tip,
    positionOf: () => Promise.resolve(position),
    read: async (firstTxId) => ({ bytes: Buffer.from('records'), firstTxId, lastTxId: state.tip }),
    subscribe: () => () => {},
    acknowledge: (durable) => counted.push(durable),
    awaitedAcks: () => undefined,
    awaitedCount: () => 0,
    ackMembers: () => state.members,
    countsNodesOnly: () => state.nodesOnly,
    traces: () => [],
    requiresAcks: () => true,
    isLeaseExpired: () => state.isLeaseExpired,
    truncationCount: () => state.cuts,
    firstTxId: () => 1,
    logBytes: () => 0,
    tipBytes: () => 0,
    bytesAt: () => Promise.resolve(0),
    databaseBytes: () => 0,
    isPartial: () => false,
    retainLogForReplica: () => {},
    keep: () => {},
    connected: (replicas) => connected.push(replicas),
  };
  const runtime = createNodeRuntime();
  const callbacks: Partial<ExporterOptions> = { path: () => state.path, idleReplicas: () => state.waiting };
  const exporter = new Exporter({ source, limits: defaultReplicationLimits, runtime, maxReplicas: 2, ...callbacks });
  for (const name of ['berlin', 'paris']) {
    const peer = { send: (message: ExportTxResponse) => sent.push(message) > 0, end: () => {} };
    exporter.accept(peer, 'somewhere', userOf(name)).onMessage(startOf(name, scheduled.includes(name)));
  }
  await new Promise((resolve) => setImmediate(resolve));
  return { source, exporter, counted, connected, sent, state };
}

/** In berlin is a node of the cluster. */
function userOf(name: string): ReplicaUser {
  return { name, isNode: name === 'berlin', mayReplace: () => false };
}

function startOf(name: string, refreshes: boolean): ExportTxRequest {
  const value = {
    protocolMin: 1,
    protocolMax: 1,
    database: 'shop',
    databaseId: Buffer.alloc(16),
    promisedTerm: 1,
    acceptsSnapshot: false,

    durable: position,
    committed: position,
    between: [],
    replicaId: `${name}/shop`,
    replicaName: name,
    httpUrl: '',
    refreshes,
    indirectReplicas: [],
  };
  return { message: { $case: 'start', value } };
}

test('one replica more than the option allows is refused', async () => {
  const { exporter } = await exporterWithReplicas();
  const peer = { send: () => true, end: () => {} };
  exporter.accept(peer, 'somewhere', userOf('rome'));
  assert.throws(() => exporter.accept(peer, 'somewhere', userOf('oslo')), { code: 'OVERLOADED', hint: /max-replicas/ });
  // A member of a group finds its place all the same.
  exporter.accept(peer, 'somewhere', userOf('berlin'));
});

test('who counts is asked anew when the members change, though no replica has anything new', async () => {
  const { exporter, counted, state } = await exporterWithReplicas();
  assert.deepEqual(counted.at(-1), [7, 7]);
  exporter.suspendCountingAcks();
  assert.deepEqual(counted.at(-1), []);
  state.members = ['paris', 'rome'];
  exporter.resumeCountingAcks();
  assert.deepEqual(counted.at(-1), [7, 0]);
});

test('in a group only nodes of the cluster count, whatever ids and names others have', async () => {
  const { exporter, counted, state } = await exporterWithReplicas();
  state.members = ['berlin/shop', 'paris/shop'];
  exporter.resumeCountingAcks();
  assert.deepEqual(counted.at(-1), [7, 7]);
  state.nodesOnly = true;
  exporter.resumeCountingAcks();
  assert.deepEqual(counted.at(-1), [7, 0]);
});

test('the database knows how many of the replicas that count are connected, and who is missing', async () => {
  const { exporter, connected, state } = await exporterWithReplicas();
  assert.deepEqual(connected.at(-1), { count: 2, missing: [] });
  state.members = ['paris', 'rome'];
  exporter.resumeCountingAcks();
  assert.deepEqual(connected.at(-1), { count: 1, missing: ['rome'] });
  exporter.close(new QuorateError('UNAVAILABLE', 'the test ends'));
  assert.deepEqual(connected.at(-1), { count: 0, missing: ['paris', 'rome'] });
  // One that waits for changes without a stream connects when a write needs it.
  const identity = { replicaId: 'paris/shop', replicaName: 'paris', address: '', httpUrl: '', isNode: false };
  state.waiting = [{ ...identity, sentTxId: 7, durableTxId: 7, appliedTxId: 7, acknowledgedAtMs: 0 }];
  exporter.resumeCountingAcks();
  assert.deepEqual(connected.at(-1), { count: 1, missing: ['rome'] });
});

test('a replica with a schedule never counts, and is told so', async () => {
  const { counted, connected, sent } = await exporterWithReplicas(['paris']);
  assert.deepEqual(counted.at(-1), [7]);
  assert.deepEqual(connected.at(-1), { count: 1, missing: [] });
  const told = sent.flatMap(({ message }) => (message?.$case === 'started' ? [message.value.heartbeat?.counts] : []));
  assert.deepEqual(told, [true, false]);
});

test('what replicas held counts no more when records were cut from the log', async () => {
  const { exporter, counted, state } = await exporterWithReplicas();
  state.cuts += 1;
  exporter.resumeCountingAcks();
  assert.deepEqual(counted.at(-1), []);
});

test('every replica is told first of all whom its upstream follows, and again when that changes', async () => {
  const { exporter, sent, state } = await exporterWithReplicas();
  const paths = () =>
    sent.flatMap(({ message }) => (message?.$case === 'path' ? [message.value.replicaIds.join(' ')] : []));
  assert.equal(sent[0]?.message?.$case, 'path');
  assert.deepEqual(paths(), ['me/shop', 'me/shop']);
  state.path = ['me/shop', 'up/shop'];
  exporter.broadcastUpstreamPath();
  assert.deepEqual(paths().slice(2), ['me/shop up/shop', 'me/shop up/shop']);
});

/** A replica that accepts coalesced heartbeats. `beat` returns what it gets in the next interval. */
async function coalescingReplica(t: TestContext) {
  const { source, state } = await exporterWithReplicas();
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const runtime = createNodeRuntime();
  const limits = defaultReplicationLimits;
  const heartbeats = new CoalescedHeartbeats(runtime.timers, limits.heartbeatIntervalMs);
  const heard: string[] = [];
  const peer = { send: ({ message }: ExportTxResponse) => heard.push(`own ${message?.$case}`) > 0, end: () => {} };
  const exporter = new Exporter({ source, limits, runtime, maxReplicas: 1, heartbeats });
  const session = exporter.accept(peer, 'somewhere', userOf('rome'));
  const { message } = startOf('rome', false);
  assert.ok(message?.$case === 'start');
  const coalescing = { streamId: 'stream', number: 3 };
  session.onMessage({ message: { $case: 'start', value: { ...message.value, coalescing } } });
  await new Promise(setImmediate);
  return {
    state,
    session,
    acknowledge: (appliedTxId: number) =>
      session.onMessage({ message: { $case: 'acknowledgement', value: { durableTxId: 7, appliedTxId } } }),
    connect: (user: string) =>
      heartbeats.registerReceiver(
        { user, streamId: 'stream' },
        (quiet) => heard.push(`${user} ${JSON.stringify(quiet)}`) > 0,
      ),
    beat: () => {
      heard.length = 0;
      t.mock.timers.tick(limits.heartbeatIntervalMs);
      return [...heard];
    },
  };
}

const ownHeartbeat = ['own heartbeat'];
const coalescedHeartbeat = ['rome [{"number":3,"txId":7}]'];

test('a heartbeat is coalesced only while it says nothing new, and only on a stream of the same user', async (t) => {
  const { state, session, acknowledge, connect, beat } = await coalescingReplica(t);
  acknowledge(7);
  connect('paris');
  assert.deepEqual(beat(), ownHeartbeat);
  const disconnect = connect('rome');
  assert.deepEqual(beat(), coalescedHeartbeat);
  state.members = ['paris'];
  assert.deepEqual([beat(), beat()], [ownHeartbeat, coalescedHeartbeat]);
  acknowledge(6);
  assert.deepEqual(beat(), ownHeartbeat);
  acknowledge(7);
  disconnect();
  assert.deepEqual(beat(), ownHeartbeat);
  connect('rome');
  session.onEnd(undefined);
  assert.deepEqual(beat(), []);
});

test('a primary whose lease has expired sends no heartbeats until the lease is renewed', async (t) => {
  const { state, acknowledge, connect, beat } = await coalescingReplica(t);
  acknowledge(7);
  state.isLeaseExpired = true;
  assert.deepEqual(beat(), []);
  connect('rome');
  assert.deepEqual(beat(), []);
  state.isLeaseExpired = false;
  assert.deepEqual(beat(), coalescedHeartbeat);
});
