/** Three instances of the program in docs/bucket.md that overlap, without a network between them. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { openObjectStore } from '../../src/backup/interface.ts';
import { readGroupInBucket } from '../../src/cluster/interface.ts';
import { createNodeRuntime } from '../../src/runtime/interface.ts';
import { s3ServerMissing } from '../backup/s3-server.ts';
import { until } from '../until.ts';
import { BucketFixture } from './bucket-fixture.ts';
import { Container } from './container.ts';

const skip = s3ServerMissing;

test('the oldest instance stays replaced although it was no member when the third one asked', { skip }, async (t) => {
  const fixture = await BucketFixture.open(t);
  const runtime = createNodeRuntime();
  await using store = await openObjectStore(fixture.url, runtime);
  const isFirstMember = async () => {
    const config = await readGroupInBucket({ store, seal: {}, runtime, signal: t.signal }, 'systemdb');
    return config?.members.some(({ name }) => name === 'first') === true;
  };
  const first = await Container.start(t, fixture, 'first', { settings: { 'node-name': 'first' } });
  const second = await Container.start(t, fixture, 'second');
  assert.deepEqual(await second.visit(), { number: 1 });
  const { toBucket: ofFirst } = await fixture.links('first');
  ofFirst.set({ outage: 'refusing' });
  await until('the first instance is removed', async () => !(await isFirstMember()));

  // After the handover, the third instance keeps its lease, but cannot read the backups for its election.
  const handedOver = Promise.withResolvers<void>();
  const mayBeElected = Promise.withResolvers<void>();
  (await fixture.links('third')).toBucket.beforeRequest = async (request) => {
    if (!request.includes('quorate.cluster') && (await second.get('/health')).status === 503) {
      handedOver.resolve();
      await mayBeElected.promise;
    }
  };
  const third = await Container.launch(t, fixture, 'third');
  await handedOver.promise;
  const earlierCount = ofFirst.requests.length;
  const writesOfFirst = () => ofFirst.requests.slice(earlierCount).filter((request) => request.startsWith('PUT '));
  ofFirst.set({ outage: 'none' });
  await until('the first instance is a member again', isFirstMember);
  const countAsMember = writesOfFirst().length;
  await until('it has had the time for an election', () => writesOfFirst().length >= countAsMember + 6);
  mayBeElected.resolve();

  assert.ok(await third.ready(), third.output);
  assert.deepEqual(await third.visit(), { number: 2 });
  const uploadsOfFirst = writesOfFirst().filter((request) => !request.includes('quorate.cluster'));
  assert.deepEqual(uploadsOfFirst, []);
  assert.deepEqual([await first.visit(), await second.visit()], [{ status: 503 }, { status: 503 }]);
});
