import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MessageChannel } from 'node:worker_threads';
import { primarySettings, TestFolder } from '../../../test/test-database.ts';
import { until } from '../../../test/until.ts';
import { Database } from '../database.ts';
import { attachWriter, portChannel, ServedWriter } from '../interface.ts';

test('a write that is stopped before it has reached the writer fails, and leaves no unanswered request', async (t) => {
  using folder = new TestFolder();
  const context = folder.context('shop');
  await using database = await Database.create(context, primarySettings);
  const { port1, port2 } = new MessageChannel();
  t.after(() => port1.close());
  ServedWriter.serve(portChannel(port1), () => database.writer);
  const client = attachWriter({ name: 'shop', port: portChannel(port2), limits: context.limits });
  const blocking = await database.writer.begin();
  const stopped = client.transact([{ sql: 'CREATE TABLE t (a)' }], { onQueued: (stop) => queueMicrotask(stop) });
  await assert.rejects(stopped, { code: 'QUERY_STOPPED' });
  await blocking.rollback();
  await until('all requests are answered', () => client.waitingCount === 0);
});
