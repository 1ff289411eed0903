import assert from 'node:assert/strict';
import { test } from 'node:test';
import { hasCode, primarySettings, TestFolder } from '../../../test/test-database.ts';
import { openOnThisThread } from '../testing/on-this-thread.ts';
import { WriterClient } from './writer-client.ts';
import { SharedLogTail } from './writer-log.ts';

test('another thread continues a log where it ends, also after a write into a new segment has failed', () => {
  const tail = new SharedLogTail();
  const tip = { txId: 7, term: 2, hash: new Uint8Array(32).fill(5) };
  tail.write({ tip, offset: 900, recordBytes: 800 });
  tail.write({ tip, offset: 64, recordBytes: 800 });
  assert.deepEqual(new SharedLogTail(tail.buffer).read(), { tip, offset: 64, recordBytes: 800 });
});

test('another thread gets what is unanswered and what stays valid, but no positions of an earlier history', async () => {
  const nothing = () => {};
  const port = { post: nothing, onMessage: nothing, onClose: nothing, close: nothing };
  const client = new WriterClient(port, { writerQueueLimit: 10, writerQueueBytes: 1000 }, 'shop');
  client.send('retainLog', 3);
  client.send('retainLog', 5);
  client.send('acksChanged', { connected: { count: 1, missing: [] } });
  client.send('acksChanged', { durable: [9], applied: [9] });
  client.send('commitTo', { txId: 9, term: 1 });
  const ends = client.call('logEnds');
  await Promise.resolve();
  assert.deepEqual(client.requestsToResend, [
    ['call', 0, 'retainLog', 5],
    ['call', 0, 'acksChanged', { connected: { count: 1, missing: [] } }],
    ['call', 1, 'logEnds'],
  ]);
  client.receive([[1, null, 'none']]);
  assert.equal(await ends, 'none');
});

test('a client whose transaction has ended does not get into a later one, also when the writer has restarted', async () => {
  using folder = new TestFolder();
  await using database = await openOnThisThread(folder.context('shop'), primarySettings);
  const ended = await database.writer.begin();
  await ended.rollback();
  await database.leadership.reopen();
  const open = await database.writer.begin();
  await assert.rejects(ended.run({ sql: 'CREATE TABLE t (id INTEGER PRIMARY KEY)' }), hasCode('TRANSACTION_CLOSED'));
  await open.rollback();
});
