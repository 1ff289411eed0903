/** Elections in a bucket are prepared while the lease of a failed primary runs out, and before a handover. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { maxPreparedDatabases } from '../../src/node/startup/bucket/election-preparation.ts';
import { s3ServerMissing } from '../backup/s3-server.ts';
import { createItems, database, untilEqual, untilLeader } from '../failover/group-fixture.ts';
import { until } from '../until.ts';
import { BucketFixture, destroy, insertItem, itemIds, untilVoters } from './bucket-fixture.ts';

const isUploadRead = (request: string) => new RegExp(`^GET [^?]*/${database}/.*/log/`).test(request);
const isManifestListing = (request: string) => new RegExp(`^GET .*prefix=.*${database}%2F.*manifest`).test(request);

test('a standby reads the uploads of a killed primary before its election, and not again', {
  skip: s3ServerMissing,
}, async (t) => {
  const fixture = await BucketFixture.open(t);
  const one = await fixture.start('one');
  await createItems(one);
  const two = await fixture.start('two', '--group-write-wait=2m');
  await untilVoters([one, two]);
  const ids = [1, 2, 3, 4, 5];
  for (const id of ids) {
    await insertItem(one, id);
  }
  await untilEqual([one, two]);

  // No election can begin while the standby cannot end the lease.
  const { toBucket } = await fixture.links('two');
  const prepared = Promise.withResolvers<void>();
  toBucket.beforeRequest = async (request) => (request.startsWith('PUT') ? await prepared.promise : undefined);
  const uploadCount = (await fixture.keys(`${database}/`)).filter((key) => key.includes('/log/')).length;
  toBucket.requests.length = 0;
  await destroy(one);
  await until('the last upload is read', () =>
    toBucket.requests.some((request) => isUploadRead(request) && request.includes(`0${uploadCount}?`)),
  );
  prepared.resolve();

  await untilLeader([two]);
  const election = toBucket.requests.slice(toBucket.requests.findLastIndex(isManifestListing));
  assert.deepEqual(election.filter(isUploadRead), []);
  await insertItem(two, 6);
  assert.deepEqual(await itemIds(two), [...ids, 6]);
});

test('a primary with many databases merges their uploads before it stops, so that its successor reads none', {
  skip: s3ServerMissing,
}, async (t) => {
  const fixture = await BucketFixture.open(t);
  const one = await fixture.start('one');
  for (let index = 0; index < maxPreparedDatabases; index += 1) {
    await createItems(one, `tenant${index}`);
  }
  await createItems(one);
  const ids = [1, 2, 3, 4, 5];
  for (const id of ids) {
    await insertItem(one, id);
  }
  const uploadCount = (await fixture.keys(`${database}/`)).filter((key) => key.includes('/log/')).length;
  assert.ok(uploadCount >= ids.length);

  await destroy(one, 'SIGTERM');
  const { toBucket } = await fixture.links('two');
  const two = await fixture.start('two', '--group-write-wait=2m');
  await untilLeader([two]);
  await insertItem(two, 6);
  assert.deepEqual(await itemIds(two), [...ids, 6]);
  const reads = toBucket.requests.filter((request) => request.startsWith('GET') && request.includes(`/${database}/`));
  assert.ok(reads.some((request) => request.includes('/merged/')));
  assert.deepEqual(reads.filter(isUploadRead), []);
});
