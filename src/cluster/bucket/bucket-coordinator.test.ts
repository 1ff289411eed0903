/** What the contract of coordinators does not reach: an unreliable store, old objects that are deleted, and writers that were suspended. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Life } from '../../../test/simulation/node-life.ts';
import { BackupWorld } from '../../backup/testing/backup-node.ts';
import { plainSealer } from '../../backup/testing/simulated-log.ts';
import { SimulatedStore } from '../../backup/testing/simulated-store.ts';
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

async function open(world: BackupWorld) {
  const life = new Life();
  const runtime = world.runtime(life);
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
  for (let raised = 0; raised < times; ) {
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
