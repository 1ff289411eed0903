import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defaultReplicationLimits } from '../../../config/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import type { AwaitChangesRequest, AwaitChangesResponse } from '../../../proto/interface.ts';
import type { ChannelListener } from '../../../replication/interface.ts';
import { createNodeRuntime, Slots } from '../../../runtime/interface.ts';
import { ClosedReplica } from '../idle/closed-replica.ts';
import { maxConcurrentReconnects } from './shared-streams.ts';
import { maxCatchUps, UpstreamChanges } from './upstream-changes.ts';

const limits = { ...defaultReplicationLimits, backoffInitialMs: 1 };
const upstream = { host: 'one', port: 3322, database: '', username: 'admin', password: '' };

/** An upstream that notes which replicas are named on each of its streams. */
function followedNode(backoffMaxMs = 1) {
  const streams: string[][] = [];
  let listener: ChannelListener<AwaitChangesResponse> | undefined;
  const openChanges = (_upstream: unknown, to: ChannelListener<AwaitChangesResponse>) => {
    const named: string[] = [];
    streams.push(named);
    listener = to;
    const send = ({ replicas }: AwaitChangesRequest) => named.push(...replicas.map(({ database }) => database)) > 0;
    return { send, end: () => {} };
  };
  const changes = new UpstreamChanges(upstream, {
    transport: { openChanges },
    runtime: createNodeRuntime(),
    limits: { ...limits, backoffMaxMs },
  });
  return { streams, changes, peer: () => listener as ChannelListener<AwaitChangesResponse> };
}

function replica(database: string) {
  const identity = { replicaId: `two/${database}`, replicaName: 'two' };
  return { database, databaseId: undefined, position: { txId: 1, term: 1 }, identity };
}

test('each waiting replica is called once, and the others are named again after a lost connection', async () => {
  const { streams, changes, peer } = followedNode();
  using _ = changes;
  const called: string[] = [];
  const add = (name: string) => changes.register(replica(name), () => called.push(name));
  add('shop');
  const end = add('blog');
  add('wiki');
  while (streams[0]?.length !== 3) {
    await new Promise(setImmediate);
  }
  peer().onMessage({ changed: [1], outdated: [], quiet: [] });
  peer().onMessage({ changed: [1], outdated: [], quiet: [] });
  end();
  assert.equal(changes.isConnected, true);
  peer().onEnd(new QuorateError('UNAVAILABLE', 'connection reset'));
  assert.deepEqual([changes.isConnected, changes.status({ txId: 1, term: 1 }).reason], [false, 'connection reset']);
  while (streams[1]?.length !== 1) {
    await new Promise(setImmediate);
  }
  assert.deepEqual([streams, called], [[['shop', 'blog', 'wiki'], ['wiki']], ['shop']]);
});

test('replicas of a server of an earlier version connect at once', () => {
  const { changes, peer } = followedNode();
  using _ = changes;
  let isCalled = false;
  changes.register(replica('shop'), () => {
    isCalled = true;
  });
  peer().onEnd(new QuorateError('NOT_IMPLEMENTED', 'unknown method'));
  assert.deepEqual([isCalled, changes.isConnected], [true, false]);
});

const nothing: AwaitChangesResponse = { changed: [], outdated: [], quiet: [] };
const settled = () => new Promise(setImmediate);

test('outdated replicas open a few at a time, and one that a write needs does not wait for them', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const { changes, peer } = followedNode();
  using _ = changes;
  const upstreamChanges = { streamTo: () => changes, catchUpSlots: new Slots(maxCatchUps) };
  const opened: number[] = [];
  const done = new Set<number>();
  const numbers = Array.from({ length: 100 }, (_, i) => i + 1);
  const replicas = numbers.map((number) => {
    const { identity, databaseId, position } = replica(`tenant-${number}`);
    const idle = { databaseId, shown: position };
    const open = () => void opened.push(number);
    const isDone = () => done.has(number);
    return new ClosedReplica({
      runtime: createNodeRuntime(),
      upstreamChanges,
      upstream,
      idleSummary: idle,
      identity,
      open,
      isCatchUpOver: isDone,
    });
  });
  peer().onMessage({ ...nothing, outdated: numbers });
  await settled();
  assert.deepEqual(opened, [1, 2, 3]);
  const { reason, staleMs } = replicas[50]?.status() ?? {};
  assert.deepEqual([reason, staleMs], ['waits for its turn to catch up', Infinity]);
  peer().onMessage({ ...nothing, changed: [4, 90] });
  assert.deepEqual(opened, [1, 2, 3, 4, 90]);
  replicas[4]?.stopWaiting();
  done.add(2);
  t.mock.timers.tick(10);
  await settled();
  assert.deepEqual(opened, [1, 2, 3, 4, 90, 6]);
});

test('replicas of an unreachable node wait until it answers, and then reconnect a few at a time', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const { changes, streams, peer } = followedNode(10_000);
  using _ = changes;
  const places = Array.from({ length: 100 }, () => changes.sharedStreams.registerReplica());
  assert.equal(places.filter(({ isShared }) => !isShared).length, limits.dedicatedStreams);
  peer().onEnd(new QuorateError('UNAVAILABLE', 'connection refused'));
  const turns: (() => void)[] = [];
  for (const _place of places) {
    void changes.sharedStreams.acquireReconnectSlot(new AbortController().signal).then((end) => turns.push(end));
  }
  t.mock.timers.tick(10_000);
  await settled();
  assert.deepEqual([turns.length, streams.length], [0, 2]);
  peer().onMessage(nothing);
  await settled();
  assert.equal(turns.length, maxConcurrentReconnects);
  turns[0]?.();
  turns[0]?.();
  await settled();
  assert.equal(turns.length, maxConcurrentReconnects + 1);
  // Those that hang make room for others.
  t.mock.timers.tick(1_000);
  await settled();
  assert.equal(turns.length, 2 * maxConcurrentReconnects + 1);
});
