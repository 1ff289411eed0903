/** The bucket as a level of acknowledgement, and what becomes of writes that did not wait for it. */
import assert from 'node:assert/strict';
import { globSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { s3ServerMissing } from '../backup/s3-server.ts';
import { command, createItems, database, untilEqual, untilLeader } from '../failover/group-fixture.ts';
import type { ServerProcess } from '../server-process.ts';
import { eventually } from '../until.ts';
import { BucketFixture, destroy, insertItem, itemIds, untilVoters } from './bucket-fixture.ts';

const skip = s3ServerMissing;

async function insertInBucket(server: ServerProcess, id: number): Promise<void> {
  const statements = [{ sql: `INSERT INTO items VALUES (${id}, 'important')` }];
  await (await server.client()).execute(database, statements, { acks: { level: 'bucket', acks: 0 } });
}

test('readers do not see a write before the bucket has it, a time-out is in doubt, and writes share uploads', {
  skip,
}, async (t) => {
  const fixture = await BucketFixture.open(t);
  const server = await fixture.start('first', '--bucket-acks=bucket', '--bucket-lease=60s');
  const { toBucket } = await fixture.links('first');
  await createItems(server);
  const setTimeLimit = async (timeoutMs: number) => {
    const acks = { level: '', acks: 0, whenShort: '', degradeAfterMs: 0, timeoutMs };
    await (await server.client()).groups.update({ database, remove: '', clearMaxLag: false, leaseMs: 0, acks });
  };
  await setTimeLimit(1_500);

  toBucket.set({ outage: 'silent' });
  await assert.rejects(insertItem(server, 1), { code: 'COMMIT_IN_DOUBT', message: /the bucket did not confirm/ });
  assert.deepEqual(await itemIds(server), []);
  await assert.rejects(insertItem(server, 2), { code: 'QUORUM_UNAVAILABLE', message: /wait for the bucket/ });
  toBucket.set({ outage: 'none', delayMs: [50, 50] });
  await eventually(
    () => itemIds(server),
    (ids) => ids.includes(1),
  );

  await setTimeLimit(30_000);
  const uploads = () => toBucket.requests.filter((request) => /^PUT .*\/shop\/.*\/log\//.test(request)).length;
  const before = uploads();
  await Promise.all(Array.from({ length: 100 }, (_, index) => insertItem(server, 100 + index)));
  assert.ok(uploads() - before <= 25, `${uploads() - before} uploads for 100 writes`);
});

test('a single transaction can wait for the bucket, but only where that is the coordinator', { skip }, async (t) => {
  const fixture = await BucketFixture.open(t);
  const first = await fixture.start('first', '--bucket-acks=async', '--backup-interval=1h');
  await createItems(first);
  await insertInBucket(first, 1);
  await insertItem(first, 2);
  assert.match(await command(first, 'status'), /one transaction would be lost with this machine/);
  await destroy(first);
  assert.deepEqual(await itemIds(await fixture.start('second')), [1]);

  const plain = await fixture.startPlain('plain');
  await createItems(plain);
  await assert.rejects(insertInBucket(plain, 1), { code: 'INVALID_ARGUMENT', message: /level bucket needs/ });
});

test('a stop uploads the rest, and what a paused instance had not uploaded is saved', { skip }, async (t) => {
  const fixture = await BucketFixture.open(t);
  const args = ['--bucket-acks=async', '--backup-interval=1h'];
  const first = await fixture.start('first', ...args);
  await createItems(first);
  await insertItem(first, 1);
  await destroy(first, 'SIGTERM');
  const second = await fixture.start('second', ...args);
  assert.deepEqual(await itemIds(second), [1]);
  await insertItem(second, 2);

  await second.suspend();
  const third = await fixture.start('third', ...args);
  await insertItem(third, 3);
  second.resume();
  await untilLeader([second, third], (leader) => leader === third);
  await untilVoters([third, second]);
  await untilEqual([second, third]);
  assert.deepEqual(await itemIds(second), [1, 3]);
  const files = globSync(path.join(second.directory, 'databases', database, 'saved', '*'));
  assert.match(files.map((file) => readFileSync(file, 'utf8')).join(), /item 2/);
});

test('an upload of a former primary that arrives during an election is applied before the new one serves', {
  skip,
}, async (t) => {
  const fixture = await BucketFixture.open(t);
  const first = await fixture.start('first', '--bucket-acks=bucket');
  await createItems(first);
  const { toBucket: late } = await fixture.links('first');
  late.set({ outage: 'silent' });
  const inDoubt = insertItem(first, 1).catch(() => {});
  await first.until(database, ({ tipTxId, commitTxId }) => tipTxId > commitTxId);
  await eventually(
    async () => late.heldRequests,
    (held) => held.some((request) => request.includes('/shop/')),
  );
  await destroy(first);
  await inDoubt;

  // The first upload of the new primary lets the held one pass before it.
  const { toBucket } = await fixture.links('second');
  toBucket.beforeRequest = async (request) => {
    if (/^PUT .*\/shop\/.*\/log\//.test(request)) {
      late.set({ outage: 'none' });
      await eventually(
        async () => late.heldRequests,
        (held) => held.length === 0,
      );
    }
  };
  const second = await fixture.start('second', '--group-write-wait=2m');
  assert.deepEqual(await itemIds(second), [1]);
  await insertItem(second, 2);
  await command(second, 'backup', 'verify', database);
});
