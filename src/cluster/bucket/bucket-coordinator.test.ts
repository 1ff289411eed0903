/** What the contract of coordinators does not reach: an unreliable store, old objects that are deleted, and writers that were suspended. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Life } from '../../../test/simulation/node-life.ts';
import { BackupWorld } from '../../backup/testing/backup-node.ts';
import { plainSealer } from '../../backup/testing/simulated-log.ts';
import { SimulatedStore } from '../../backup/testing/simulated-store.ts';
import { QuorateError } from '../../errors/interface.ts';
import { BucketCoordinator } from './bucket-coordinator.ts';

const key = 'counter';

/** Lets simulated time pass until a promise is settled. */
async function settle<T>(world: BackupWorld, result: Promise<T>): Promise<T> {
  let isSettled = false;
  const end = () => {
    isSettled = true;
  };
  result.then(end, end);
  while (!isSettled) {
    await world.advance(100);
  }
  return await result;
}

async function open(world: BackupWorld, frozenMs = () => 0) {
  const life = new Life();
  const runtime = world.runtime(life, undefined, frozenMs);
  const store = new SimulatedStore(runtime, world.bucket);
  const options = { store, seal: {}, sealer: plainSealer, timeoutMs: 3_600_000 };
  return { life, store, coordinator: await settle(world, BucketCoordinator.open(options, runtime)) };
}

/** Returns whether the counter was raised. */
async function increment(coordinator: BucketCoordinator): Promise<boolean> {
  const { value = '0', changedRevision = 0 } = (await coordinator.get(key)) ?? {};
  return (await coordinator.commit([{ key, changedRevision }], [{ key, value: String(Number(value) + 1) }])).done;
}

async function raise(coordinator: BucketCoordinator, times: number): Promise<void> {
  for (let raised = 0; raised < times;) {
    raised += Number(await increment(coordinator));
  }
}

test('racing nodes lose no commit and repeat none on a store that loses answers, and old objects are deleted', async () => {
  const world = new BackupWorld();
  const nodes = [await open(world), await open(world), await open(world)];
  for (const { store } of nodes) {
    store.setFaults({ delayMs: 50, errorRate: 0.1, repeatRate: 0.05 });
  }
  await settle(world, Promise.all(nodes.map(({ coordinator }) => raise(coordinator, 150))));
  for (const { store } of nodes) {
    store.setFaults({});
  }
  await world.advance(300_000);
  const { coordinator } = await open(world);
  assert.equal((await settle(world, coordinator.get(key)))?.value, '450');
  assert.ok(world.bucket.size < 200, `${world.bucket.size} objects are left`);
});

test('a read sees the commits of other nodes without waiting for a commit that loses its races', async () => {
  const world = new BackupWorld();
  const slow = await open(world);
  const fast = await open(world);
  const create = slow.store.create.bind(slow.store);
  let lostRaces = 0;
  slow.store.create = async (...request) => {
    if (lostRaces < 10) {
      await raise(fast.coordinator, 1);
      lostRaces += 1;
    }
    return await create(...request);
  };
  const commit = slow.coordinator.commit([], [{ key: 'slow', value: 'written' }]);
  const read = slow.coordinator
    .list('')
    .then(({ entries }) => ({ lostRaces, values: entries.map(({ value }) => value) }));
  const check = slow.coordinator.commit([{ key, changedRevision: 0 }], []);
  assert.deepEqual(await settle(world, read), { lostRaces: 1, values: ['1'] });
  assert.equal((await settle(world, check)).done, false);
  assert.deepEqual(await settle(world, commit), { done: true, revision: 11 });
});

test('a writer that was suspended until its number was free again does not take its commit for done', async () => {
  const world = new BackupWorld();
  const suspended = await open(world);
  const other = await open(world);
  await settle(world, raise(suspended.coordinator, 1));
  const { changedRevision = 0 } = (await settle(world, suspended.coordinator.get(key))) ?? {};
  const create = suspended.store.create.bind(suspended.store);
  suspended.store.create = (...request) => {
    suspended.life.pausedUntilMs = world.time.nowMs + 600_000;
    suspended.store.create = create;
    return create(...request);
  };
  const late = suspended.coordinator.commit([{ key, changedRevision }], [{ key, value: 'late' }]);
  const outcome = late.then(
    ({ done }) => done,
    () => false,
  );
  await world.advance(100);
  await settle(world, raise(other.coordinator, 200));
  await world.advance(300_000);
  assert.equal(world.bucket.has('quorate.cluster/log/000000000002'), false);
  assert.equal(await settle(world, outcome), false);
  for (const { coordinator } of [suspended, other, await open(world)]) {
    assert.equal((await settle(world, coordinator.get(key)))?.value, '201');
  }
});

for (const first of ['read', 'commit']) {
  test(`a writer whose clocks stood still finds the end of the log with its first ${first}`, async () => {
    const world = new BackupWorld();
    let frozenMs = 0;
    const suspended = await open(world, () => frozenMs);
    await settle(world, raise(suspended.coordinator, 1));
    const suspendedAtMs = world.nowMs;
    await settle(world, raise((await open(world)).coordinator, 200));
    await world.advance(300_000);
    frozenMs = world.nowMs - suspendedAtMs;
    if (first === 'commit') {
      const forked = suspended.coordinator.commit([], [{ key, value: 'forked' }]);
      await assert.rejects(settle(world, forked), { code: 'COORDINATOR_UNAVAILABLE' });
    }
    assert.equal((await settle(world, suspended.coordinator.get(key)))?.value, '201');
  });
}

test('an attempt that arrives after its number was deleted does not make a suspended writer believe in its old end', async () => {
  const world = new BackupWorld();
  const suspended = await open(world);
  const create = suspended.store.create.bind(suspended.store);
  let deliver = async () => false;
  suspended.store.create = async (objectKey, content) => {
    suspended.store.create = create;
    deliver = () => create(objectKey, content);
    throw new QuorateError('BACKUP_UNAVAILABLE', 'the request is delayed');
  };
  await settle(world, raise(suspended.coordinator, 1));
  await settle(world, raise((await open(world)).coordinator, 200));
  await world.advance(300_000);
  assert.equal(await settle(world, deliver()), true);
  assert.equal((await settle(world, suspended.coordinator.get(key)))?.value, '201');
});

test('nodes that live for a second keep the log short', async () => {
  const world = new BackupWorld();
  for (let start = 0; start < 100; start += 1) {
    const { coordinator, store, life } = await open(world);
    store.setFaults({ delayMs: 40 });
    await settle(world, raise(coordinator, 10));
    life.alive = false;
  }
  assert.ok(world.bucket.size < 250, `${world.bucket.size} objects are left`);
});

test('nothing is deleted for a minute beside a node of an earlier version, which relies on that', async () => {
  const world = new BackupWorld();
  const firstKey = 'quorate.cluster/log/000000000001';
  const header = { kind: 'commits', writer: '0123456789abcdef', commits: [[{ key, value: '1' }]] };
  world.bucket.set(firstKey, await plainSealer.seal(firstKey, header, new Uint8Array(), {}));
  await settle(world, raise((await open(world)).coordinator, 200));
  await world.advance(50_000);
  assert.equal(world.bucket.has(firstKey), true);
  await world.advance(20_000);
  assert.equal(world.bucket.has(firstKey), false);
});
