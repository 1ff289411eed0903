/** Clients that share a connection over a slow network. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { connect } from 'quorate/client';
import { TcpProxy } from '../faults/tcp-proxy.ts';
import { adminPassword, ServerFixture } from '../server-process.ts';
import { createLog } from './group.ts';

test('a request or result that takes longer than a ping may does not end the transaction of another client', async (t) => {
  const server = await new ServerFixture(t).start('server');
  await using proxy = await TcpProxy.listen({ targetPort: Number(new URL(server.httpUrl).port) });
  const options = {
    nodes: [`http://127.0.0.1:${proxy.port}`],
    database: 'defaultdb',
    user: 'admin',
    password: adminPassword,
    limits: { pingIntervalMs: 1_000 },
  };
  await using large = await connect(options);
  await using other = await connect(options);
  await other.transaction(async (tx) => {
    await tx.run(createLog);
    proxy.set({ bytesPerSecond: 1_000_000 });
    const text = 'x'.repeat(2_200_000);
    assert.deepEqual(await large.get('SELECT ? AS text', [text]), { text });
  });
});
