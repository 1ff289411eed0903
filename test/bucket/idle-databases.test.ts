/** What a restart or the loss of an instance does to the databases that nobody uses at that time. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { s3ServerMissing } from '../backup/s3-server.ts';
import { createItems, database, untilGroup } from '../failover/group-fixture.ts';
import type { ServerProcess, TestScope } from '../server-process.ts';
import { BucketFixture, destroy, insertItem, itemIds, untilVoters } from './bucket-fixture.ts';

const skip = s3ServerMissing;
const args = ['--max-open-databases=1', '--min-open-databases=1', '--group-write-wait=2m'];
const tenants = ['tenant0', 'tenant1', 'tenant2'];

async function untilIdle(server: ServerProcess): Promise<void> {
  for (const tenant of tenants) {
    await server.until(tenant, ({ state }) => state === 'idle');
  }
}

/** `one` leads all databases, and the tenants are idle on both machines. */
async function startPair(t: TestScope) {
  const fixture = await BucketFixture.open(t);
  const one = await fixture.start('one', ...args);
  const two = await fixture.start('two', ...args);
  for (const name of [...tenants, database]) {
    await createItems(one, name);
    await untilVoters([one, two], name);
    await insertItem(one, 1, name);
  }
  await Promise.all([one, two].map(untilIdle));
  return { fixture, one, two };
}

test('after a restart of the primary, the instance that gets the requests leads the idle databases', {
  skip,
}, async (t) => {
  const { fixture, one, two } = await startPair(t);
  await one.stop('SIGTERM');
  const restarted = await fixture.start('one', ...args);
  await untilVoters([two, restarted], 'systemdb');
  for (const tenant of tenants) {
    await insertItem(two, 2, tenant);
    const { leader } = await untilGroup(two, (group) => group.leader !== '', tenant);
    assert.equal(leader, two.ready.nodeId, tenant);
  }
});

test('idle databases stay closed during a failover, and lose their absent member later', { skip }, async (t) => {
  const { fixture, one, two } = await startPair(t);
  const { toBucket } = await fixture.links('two');
  await destroy(one);
  toBucket.requests.length = 0;
  await insertItem(two, 2);
  await untilVoters([two], 'systemdb');
  assert.deepEqual(
    toBucket.requests.filter((request) => request.includes('tenant')),
    [],
  );
  for (const tenant of tenants) {
    await untilVoters([two], tenant);
  }
});

test('a new machine at the address of a lost primary leaves all databases to the survivor', { skip }, async (t) => {
  const { fixture, one, two } = await startPair(t);
  await destroy(one);
  await insertItem(two, 2);
  const replacement = await fixture.start('one', ...args);
  for (const tenant of tenants) {
    await untilVoters([two, replacement], tenant);
    assert.equal((await untilGroup(two, (group) => group.leader !== '', tenant)).leader, two.ready.nodeId, tenant);
    assert.deepEqual(await itemIds(replacement, tenant), [1]);
  }
  assert.doesNotMatch(two.log, /tenant\d.*does not exist on this server/);
});
