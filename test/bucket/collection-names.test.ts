/** A collection has no group, so the bucket knows its name only from its node. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { s3ServerMissing } from '../backup/s3-server.ts';
import { attempt, command, createItems } from '../failover/group-fixture.ts';
import { adminPassword } from '../server-process.ts';
import { BucketFixture } from './bucket-fixture.ts';

test('no other node takes the name of a collection until it is deleted', { skip: s3ServerMissing }, async (t) => {
  const fixture = await BucketFixture.open(t);
  const one = await fixture.start('one', '--bucket-lease=10s');
  const two = await fixture.start('two', '--bucket-lease=10s');
  await createItems(one);
  const from = ['--from', `127.0.0.1:${one.port}/shop`, '--from-password', adminPassword];
  await command(one, 'subscription', 'create', 'all', '--source', 'eu', ...from);
  assert.match((await attempt(two, 'database', 'create', 'all')).stderr, /already exists, on one/);
  await command(one, 'database', 'delete', 'all', '--yes');
  await command(two, 'database', 'create', 'all');
});
