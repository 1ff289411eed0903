/** A node serves a database only when it has its current content, whatever the request. */
import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { fastPathsVariable } from '../../src/runtime/interface.ts';
import { s3ServerMissing } from '../backup/s3-server.ts';
import { attempt, command, createItems, database } from '../failover/group-fixture.ts';
import { BucketFixture, destroy, insertItem, itemIds, untilVoters } from './bucket-fixture.ts';

const skip = s3ServerMissing;

test('a database that has only its snapshot yet is not exported, copied or published', { skip }, async (t) => {
  const fixture = await BucketFixture.open(t);
  const first = await fixture.start('first');
  await createItems(first);
  await command(first, 'backup', 'snapshot', database);
  await insertItem(first, 1);
  await command(first, 'publication', 'create', database, 'old', '--table=items');
  await destroy(first, 'SIGTERM');

  // Without the cache, the log is downloaded after the snapshot, so the restore can be held between the two.
  t.mock.property(process, 'env', { ...process.env, [fastPathsVariable]: 'upload-cache' });
  const { toBucket } = await fixture.links('second');
  const held = Promise.withResolvers<void>();
  const released = Promise.withResolvers<void>();
  let hasSnapshot = false;
  toBucket.beforeRequest = async (request) => {
    hasSnapshot ||= /^GET .*\/shop\/.*snap/.test(request);
    if (hasSnapshot && /^GET .*\/shop\/.*\/(log|merged)\//.test(request)) {
      held.resolve();
      await released.promise;
    }
  };
  const second = await fixture.start('second', '--group-write-wait=1s');
  await held.promise;
  const copy = ['database', 'create', 'tenant', `--from-template=${database}`];
  const exportFile = ['database', 'export', database, path.join(fixture.root, 'export.sqlite')];
  for (const args of [copy, exportFile, ['publication', 'create', database, 'new', '--table=items']]) {
    assert.match((await attempt(second, ...args)).stderr, /shop is not on this node yet: it is being restored/);
  }
  released.resolve();
  await untilVoters([second]);
  await command(second, ...copy);
  assert.deepEqual(await itemIds(second, 'tenant'), [1]);
  await untilVoters([second], 'shop-old');
  assert.deepEqual(await itemIds(second, 'shop-old'), [1]);
});

test('the second machine serves a database that became idle before its first request there', { skip }, async (t) => {
  const fixture = await BucketFixture.open(t);
  const args = ['--max-open-databases=1', '--min-open-databases=1'];
  const first = await fixture.start('first', ...args);
  const second = await fixture.start('second', ...args);
  for (const name of ['idle', database]) {
    await createItems(first, name);
    await untilVoters([first, second], name);
  }
  await Promise.all([first, second].map((server) => server.until('idle', ({ state }) => state === 'idle')));
  await insertItem(second, 1, 'idle');
  assert.deepEqual(await itemIds(second, 'idle'), [1]);
});

test('a folder that was kept is not served while another machine has continued without it', { skip }, async (t) => {
  const fixture = await BucketFixture.open(t);
  const first = await fixture.start('first');
  await createItems(first);
  await first.stop();
  const second = await fixture.start('second');
  await insertItem(second, 1);
  (await fixture.links('second')).inbound.refuse();
  // The start ends with a handover, and the first answer has the write of the other machine.
  assert.deepEqual(await itemIds(await fixture.start('first')), [1]);
});

test('failover cannot be turned off, because the next machine needs it', { skip }, async (t) => {
  const fixture = await BucketFixture.open(t);
  const server = await fixture.start('first');
  for (const args of [
    ['update', 'systemdb', '--automatic=false'],
    ['pause', 'defaultdb'],
  ]) {
    assert.match((await attempt(server, 'group', ...args)).stderr, /cannot be turned off or paused/);
  }
});
