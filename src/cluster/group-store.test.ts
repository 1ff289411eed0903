import assert from 'node:assert/strict';
import { test } from 'node:test';
import { CoordinatorServer, directCoordinator } from '../../test/simulation/groups/coordinator-server.ts';
import { SimulatedTime } from '../../test/simulation/simulated-time.ts';
import { ManualTimers } from '../database/testing/manual-timers.ts';
import { createNodeRuntime } from '../runtime/interface.ts';
import type { CoordinatorCondition } from './coordinator.ts';
import { moveGroups } from './group-recovery.ts';
import { GroupStore } from './group-store.ts';
import { HeartbeatBatch } from './leases/heartbeat-batch.ts';
import type { GroupConfig, GroupMember } from './types.ts';

const [anna, bert] = ['anna', 'bert'].map((name): GroupMember => {
  const place = { nodeId: name, name, host: name, port: 1, httpUrl: '', zone: '' };
  return { ...place, priority: 0, nofailover: false, nosync: false, witness: false, learner: false };
}) as [GroupMember, GroupMember];

const config: GroupConfig = {
  database: 'shop',
  databaseId: '',
  termBase: 0,
  members: [anna, bert],
  acks: { level: { kind: 'quorum' }, whenShort: 'block', degradeAfterMs: 1_000, timeoutMs: 1_000 },
  failover: { automatic: true, leaseMs: 1_000 },
};

const key = 'groups/shop/config';

const runtime = createNodeRuntime();

/** A group of anna and bert, and how a member of an earlier version rewrites its configuration. */
async function group() {
  const coordinator = directCoordinator(new CoordinatorServer(new SimulatedTime()));
  const store = new GroupStore(coordinator, 'shop');
  await store.create(config, 'anna');
  const rewrite = async () => {
    const { value = '{}' } = (await coordinator.get(key)) ?? {};
    const { deleted: _, ...known } = JSON.parse(value) as GroupConfig;
    await coordinator.commit([], [{ key, value: JSON.stringify(known) }]);
  };
  const change = async (changed: Partial<GroupConfig>) => {
    const state = await store.read();
    await store.updateConfig(state, { ...(state.config as GroupConfig), ...changed });
  };
  return { coordinator, store, rewrite, change };
}

test("a member's new address is published at once, although an election and another member have changed the group", async () => {
  const { store } = await group();
  const seen = await store.read();
  const movedAnna = { ...anna, port: 2 };
  const movedBert = { ...bert, port: 3 };
  assert.ok(await store.acquire(seen, 'anna', seen.config ?? assert.fail()));
  assert.equal(await store.updateMember(seen, anna, movedAnna), true);
  assert.equal(await store.updateMember(seen, bert, movedBert), true);
  assert.deepEqual((await store.read()).config?.members, [movedAnna, movedBert]);
});

test("a member's new address undoes neither a change of its entry, nor its removal, nor a deletion", async () => {
  const changes: Partial<GroupConfig>[] = [
    { members: [anna, { ...bert, learner: true }] },
    { members: [anna] },
    { deleted: true },
  ];
  for (const changed of changes) {
    const { store, change } = await group();
    const seen = await store.read();
    await change(changed);
    const before = await store.read();
    assert.equal(await store.updateMember(seen, bert, { ...bert, port: 2 }), false);
    assert.deepEqual(await store.read(), before);
  }
});

test('a deletion is remembered after a member of an earlier version has rewritten the group', async () => {
  const { store, rewrite, change } = await group();
  await change({ deleted: true });
  await rewrite();
  // Members that do not know of deletions would elect a primary otherwise.
  const { deleted, failover } = (await store.read()).config ?? {};
  assert.deepEqual([deleted, failover?.automatic], [true, false]);
  assert.equal(await store.removeFromDeletedGroup(({ name }) => name === 'anna'), true);
  await rewrite();
  assert.equal(await store.removeFromDeletedGroup(({ name }) => name === 'bert'), true);
  assert.deepEqual((await store.read()).config, undefined);
});

test('a new group of the same name is not deleted, also if an earlier version has ended the deleted one', async () => {
  const { coordinator, store, change } = await group();
  await change({ deleted: true });
  const keys = ['config', 'leader', 'term', 'planned', 'journal'].map((name) => `groups/shop/${name}`);
  await coordinator.commit(
    [],
    keys.map((one) => ({ key: one, value: undefined })),
  );
  await store.create(config, 'anna');
  assert.deepEqual((await store.read()).config, config);
});

test('fields that a later version has added to a group survive a change by this version', async () => {
  const { coordinator, store, change } = await group();
  const later = {
    ...config,
    compression: 'zstd',
    members: [{ ...anna, rack: 7 }, bert],
    acks: { ...config.acks, level: { kind: 'quorum', weight: 2 } },
    failover: { ...config.failover, regions: ['eu'] },
  };
  await coordinator.commit([], [{ key, value: JSON.stringify(later) }]);
  await change({ newDatabases: true });
  assert.deepEqual((await store.read()).config, { ...later, newDatabases: true });
});

const condition = (key: string): CoordinatorCondition => ({ key, changedRevision: 1 });

test('the heartbeats of all groups are one commit, and a lost group does not take the others with it', async () => {
  const timers = new ManualTimers();
  const lost = new Set<string>();
  const commits: string[][] = [];
  const commit = async (conditions: readonly CoordinatorCondition[]) => {
    const keys = conditions.map(({ key }) => key);
    commits.push(keys);
    return { done: !keys.some((key) => lost.has(key)), revision: commits.length };
  };
  using batch = new HeartbeatBatch({ commit }, { timers });
  const send = () => ['a', 'b', 'c'].map((key) => batch.add(condition(key), { key, value: '' }));
  const all = send();
  timers.fire(50);
  assert.deepEqual(
    (await Promise.all(all)).map(({ done }) => done),
    [true, true, true],
  );
  assert.deepEqual(commits, [['a', 'b', 'c']]);

  lost.add('b');
  const some = send();
  batch.flush();
  assert.deepEqual(
    (await Promise.all(some)).map(({ done }) => done),
    [true, false, true],
  );
  assert.deepEqual(commits.slice(1), [['a', 'b', 'c'], ['a'], ['b'], ['c']]);
});

test('heartbeats fail together when the coordinator does not answer', async () => {
  const timers = new ManualTimers();
  using batch = new HeartbeatBatch({ commit: () => Promise.reject(new Error('no answer')) }, { timers });
  const sent = [batch.add(condition('a'), { key: 'a', value: '' }), batch.add(condition('b'), { key: 'b', value: '' })];
  batch.flush();
  for (const one of sent) {
    await assert.rejects(one, /no answer/);
  }
});

test('a group that moves ends in the old coordinator for good, and goes on in the new one with higher terms', async () => {
  const { coordinator: old, store } = await group();
  const state = await store.read();
  const acquiredRevision = (await store.acquire(state, 'bert', state.config ?? assert.fail())) as number;
  const heartbeat = { nodeId: 'bert', term: acquiredRevision, tipTxId: 7, atMs: 0, count: 1, resigned: false };
  await store.sendHeartbeat(acquiredRevision, heartbeat);
  const other = directCoordinator(new CoordinatorServer(new SimulatedTime()));
  await assert.rejects(moveGroups(old, old, runtime), { code: 'INVALID_ARGUMENT' });
  for (const _ of ['at first', 'again']) {
    assert.deepEqual(await moveGroups(old, other, runtime), ['shop']);
  }
  await assert.rejects(store.sendHeartbeat(acquiredRevision, { ...heartbeat, count: 2 }), { code: 'LEASE_LOST' });
  assert.equal((await store.read()).config?.failover.automatic, false);
  const moved = new GroupStore(other, 'shop');
  const { config: now, leader } = await moved.read();
  assert.deepEqual([now?.failover.automatic, now?.moved, leader], [true, undefined, heartbeat]);
  const next = (await moved.acquire(await moved.read(), 'anna', now ?? assert.fail())) as number;
  assert.ok((now?.termBase ?? 0) + next > acquiredRevision);
  // And back again.
  await moveGroups(other, old, runtime);
  assert.equal((await store.read()).config?.moved, undefined);
  assert.notEqual((await moved.read()).config?.moved, undefined);
});
