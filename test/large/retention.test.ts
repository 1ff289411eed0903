/** The log keeps a transaction that exceeds its retention for those who read it, and not for ever. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Quorate } from 'quorate';
import { connect } from 'quorate/client';
import { temporaryFolder } from '../../examples/temporary-folder.ts';
import { Database } from '../../src/database/interface.ts';
import { loginToken } from '../hrana-server.ts';
import { adminPassword, follow, ServerFixture, shows } from '../server-process.ts';
import { primarySettings, TestFolder } from '../test-database.ts';
import { until } from '../until.ts';
import { insertRows, manyRows } from './workloads.ts';

const database = 'defaultdb';
const createItems = 'CREATE TABLE items (id INTEGER PRIMARY KEY, name TEXT)';
const limitBytes = 256 * 1024;
const limits = {
  chunkThresholdBytes: limitBytes,
  logSegmentBytes: limitBytes,
  logRetentionBytes: limitBytes,
  logRetentionMaxBytes: 4 * limitBytes,
};

test('streams on a primary and its replica get a transaction above both retention limits, and then release it', async (t) => {
  const flags = [
    '--chunk-threshold-bytes=256KiB',
    '--log-segment-bytes=256KiB',
    '--log-retention-bytes=256KiB',
    '--log-retention-max-bytes=1MiB',
  ];
  const fixture = new ServerFixture(t);
  const primary = await fixture.start('primary', ...flags);
  const created = await primary.execute(database, createItems);
  const replica = await fixture.start('replica', ...flags, ...follow(primary));
  await replica.until(database, shows(created));
  const headers = { authorization: `Bearer ${await loginToken(replica)}` };
  const events = await fetch(`${replica.httpUrl}/v1/changes/${database}`, { headers });
  await using db = await connect({ nodes: [primary.httpUrl], database, user: 'admin', password: adminPassword });
  const { position } = await db.run(insertRows(1));
  const stream = db.changes({ after: position })[Symbol.asyncIterator]();
  await db.run(insertRows(1));
  await stream.next();
  const next = stream.next();
  await db.run(insertRows(manyRows));
  assert.equal((await next).value?.changes.length, manyRows);
  let text = '';
  for await (const part of events.body?.pipeThrough(new TextDecoderStream()) ?? []) {
    text = text.slice(-1_000) + part;
    if (text.includes(`"total_order":${manyRows},`)) {
      break;
    }
  }
  assert.ok(text.includes(`"total_order":${manyRows},`), text.slice(-500));
  assert.doesNotMatch(primary.log, /log that a replica needs/);
  for (const server of [primary, replica]) {
    await until('the log is short again', async () => {
      await db.run(insertRows(1));
      const { logSizeBytes } = await server.database(database);
      return logSizeBytes < limits.logRetentionMaxBytes;
    });
  }
  await stream.return?.();
});

test('a stream of the library gets a transaction that was running when it was opened', async () => {
  using folder = temporaryFolder();
  await using quorate = await Quorate.open({ directory: folder.path, limits });
  const db = await quorate.openOrCreate('shop');
  const { position } = await db.run(createItems);
  const slowCount = 'WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 5e6) SELECT count(*) FROM n';
  const written = db.batch([insertRows(manyRows), slowCount]);
  const stream = db.changes({ after: position })[Symbol.asyncIterator]();
  assert.equal((await stream.next()).value?.changes.length, manyRows);
  await written;
  await stream.return?.();
});

test('beyond its maximum size, the log is kept for a working upload, but not for a stalled stream or a failing upload', async () => {
  using folder = new TestFolder();
  await using shop = await Database.create(folder.context('shop', limits), primarySettings);
  const write = (sql: string) => shop.writer.transact([{ sql }]);
  const writeMoreThanMaximum = async () => {
    for (let count = 0; count < 20; count += 1) {
      await write(insertRows(500));
    }
  };
  const untilDropped = (txId: number) =>
    until(`record ${txId} is deleted`, async () => {
      await write(insertRows(1));
      return shop.source.firstTxId() > txId;
    });
  const uploadTxId = 10;
  shop.source.keep('stream', 1, { isStream: true });
  shop.source.keep('backup', uploadTxId, { isUpload: true });
  await write(createItems);
  await writeMoreThanMaximum();
  await writeMoreThanMaximum();
  await untilDropped(1);
  assert.ok(shop.source.firstTxId() <= uploadTxId);
  shop.source.keep('backup', uploadTxId, { isUpload: true, isFailing: true });
  await untilDropped(uploadTxId);
});
