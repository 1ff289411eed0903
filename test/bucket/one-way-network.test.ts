/** Instances of the program in docs/bucket.md of which only one accepts connections. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { s3ServerMissing } from '../backup/s3-server.ts';
import { until } from '../until.ts';
import { BucketFixture } from './bucket-fixture.ts';
import { Container } from './container.ts';

const skip = s3ServerMissing;

test('an old instance that can follow its successor, but cannot be followed, takes no database back', {
  skip,
}, async (t) => {
  const fixture = await BucketFixture.open(t);
  const old = await Container.start(t, fixture, 'old');
  assert.deepEqual(await old.visit(), { number: 1 });
  // The successor is then elected for the users long before it is elected for the database of the application.
  (await fixture.links('next')).toBucket.beforeRequest = (request) =>
    sleep(/(\/|%2F)app(\/|%2F)/.test(request) ? 1_000 : 0);
  const next = await Container.launch(t, fixture, 'next', { isReachable: true });
  await until('the successor has started or failed', async () => {
    await old.visit();
    return next.isReady || next.hasEnded;
  });
  assert.ok(next.isReady, next.output);
  await until('the successor answers', async () => 'number' in (await next.visit()));
});
