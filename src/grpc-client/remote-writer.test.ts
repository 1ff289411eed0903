import assert from 'node:assert/strict';
import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import { test } from 'node:test';
import { patienceMs } from '../../test/until.ts';
import { createNodeRuntime } from '../runtime/interface.ts';
import { NodeClient } from './node-client.ts';
import { RemoteWriter } from './remote-writer.ts';

test('a write to a primary that is replaced before there was a connection is not in doubt', async (t) => {
  const silent = createServer().listen(0, '127.0.0.1');
  t.after(() => silent.close());
  await once(silent, 'listening');
  const { port } = silent.address() as AddressInfo;
  const client = new NodeClient({ host: '127.0.0.1', port });
  const gone = new AbortController();
  const { timers, random } = createNodeRuntime();
  const writer = new RemoteWriter(async () => ({ client, database: 'shop', tokenRefused: () => {} }), {
    timers,
    random,
    waitMs: patienceMs,
    gone: gone.signal,
  });
  const writing = writer.transact([{ sql: 'DELETE FROM orders' }]);
  const [socket] = await once(silent, 'connection');
  t.after(() => socket.destroy());
  gone.abort();
  await assert.rejects(writing, { code: 'UNAVAILABLE' });
});
