/** Restores that replace a database, and backups that end in a gap: a group must always name content that the bucket can restore. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { s3ServerMissing } from '../backup/s3-server.ts';
import { attempt, command, createItems, database, untilGroup } from '../failover/group-fixture.ts';
import type { TestScope } from '../server-process.ts';
import { until } from '../until.ts';
import { BucketFixture, destroy, insertItem, itemIds, untilVoters } from './bucket-fixture.ts';

const skip = s3ServerMissing;
const patient = '--group-write-wait=2m';
const replace = ['restore', 'copy', `--as=${database}`, '--yes'];

/** A server whose database has the items 1 and 2, and whose database `copy` has only the first. */
async function startWithCopy(t: TestScope) {
  const fixture = await BucketFixture.open(t);
  const first = await fixture.start('first');
  await createItems(first);
  await insertItem(first, 1);
  await command(first, 'restore', database, '--as=copy');
  await insertItem(first, 2);
  return { fixture, first, toBucket: (await fixture.links('first')).toBucket };
}

test('the bucket has a restored database when the command ends', { skip }, async (t) => {
  const { fixture, first, toBucket } = await startWithCopy(t);
  toBucket.set({ delayMs: [150, 150] });
  await command(first, ...replace);
  await destroy(first);
  assert.deepEqual(await itemIds(await fixture.start('second', patient)), [1]);
});

test('a restore that is killed when its group has changed takes effect on the other machine and the killed one', {
  skip,
}, async (t) => {
  const { fixture, first, toBucket } = await startWithCopy(t);
  const second = await fixture.start('second', patient);
  await untilVoters([first, second]);
  const { databaseId } = await untilGroup(second, () => true);
  const changed = Promise.withResolvers<void>();
  toBucket.beforeRequest = async (request) => {
    if (/^PUT .*cluster\/log/.test(request) && (await untilGroup(second, () => true)).databaseId !== databaseId) {
      changed.resolve();
      throw new Error('the next commit is never made');
    }
  };
  const restoring = attempt(first, ...replace);
  await changed.promise;
  await first.stop('SIGKILL');
  await restoring;
  toBucket.beforeRequest = async () => {};
  await insertItem(second, 3);
  assert.deepEqual(await itemIds(second), [1, 3]);
  await destroy(second, 'SIGTERM');
  const again = await fixture.start('first', patient);
  await insertItem(again, 4);
  await destroy(again, 'SIGTERM');
  assert.deepEqual(await itemIds(await fixture.start('third', patient)), [1, 3, 4]);
});

test('the other machine serves the restored content as soon as the command has ended', { skip }, async (t) => {
  const { fixture, first } = await startWithCopy(t);
  const second = await fixture.start('second');
  for (let round = 0; round < 3; round += 1) {
    await untilVoters([first, second]);
    await itemIds(second);
    await command(first, ...replace);
    await insertItem(second, 3);
    assert.deepEqual(await itemIds(second), [1, 3]);
  }
});

test('a new machine continues before a gap whose snapshot has not arrived', { skip }, async (t) => {
  const fixture = await BucketFixture.open(t);
  const sizes = ['segment-bytes', 'retention-bytes', 'retention-min-bytes', 'retention-max-bytes'];
  const first = await fixture.start('first', '--bucket-acks=async', ...sizes.map((name) => `--log-${name}=64KiB`));
  await createItems(first);
  await insertItem(first, 1);
  await command(first, 'backup', 'status', '--wait');
  const { toBucket } = await fixture.links('first');
  let refused = /^PUT .*\/shop\//;
  toBucket.beforeRequest = async (request) => assert.doesNotMatch(request, refused);
  const { commitTxId } = await first.database(database);
  // The log is kept during the first minute of failures. Writes without a pause would add hundreds of megabytes in that time.
  let failedAtMs: number | undefined = 0;
  await until('the log has deleted records that the bucket lacks', async () => {
    const { storage, backups } = await first.database(database);
    if (backups[0]?.lastError?.atMs !== failedAtMs) {
      failedAtMs = backups[0]?.lastError?.atMs;
      await first.execute(database, 'INSERT INTO items SELECT max(id) + 100, hex(randomblob(50000)) FROM items');
    }
    return (storage?.firstTxId ?? 0) > commitTxId + 1;
  });
  const writeMore = () => first.execute(database, "INSERT INTO items (name) VALUES ('late')");
  // An upload that has read the deleted records is repeated until it fails, and would close the gap if it got through.
  const deletedAtMs = Date.now();
  await until('an upload has failed since the records were deleted', async () => {
    await writeMore();
    const { backups } = await first.database(database);
    return Number(backups[0]?.lastError?.atMs) > deletedAtMs;
  });
  const uploads = async () => (await fixture.keys('shop/')).filter((key) => key.includes('/log/')).length;
  const before = await uploads();
  refused = /^PUT .*\/shop\/.*snap/;
  await until('an upload follows the gap', async () => {
    await writeMore();
    return (await uploads()) > before;
  });
  await destroy(first);

  const second = await fixture.start('second', patient);
  await insertItem(second, 2);
  await destroy(second, 'SIGTERM');
  assert.deepEqual(await itemIds(await fixture.start('third', patient)), [1, 2]);
});
