import assert from 'node:assert/strict';
import { once } from 'node:events';
import net from 'node:net';
import { type TestContext, test } from 'node:test';
import { resetSocket } from './reset-socket.ts';

async function connectedPair(t: TestContext) {
  const server = net.createServer().listen(0, '127.0.0.1');
  t.after(() => server.close());
  await once(server, 'listening');
  const client = net.connect((server.address() as net.AddressInfo).port, '127.0.0.1');
  const [[peer]] = await Promise.all([once(server, 'connection'), once(client, 'connect')]);
  t.after(() => peer.destroy());
  return { client, peer };
}

test('the peer of a socket sees the reset', async (t) => {
  const { client, peer } = await connectedPair(t);
  resetSocket(client);
  const [error] = await once(peer, 'error');
  assert.equal(error.code, 'ECONNRESET');
});

test('a socket that is just sending its FIN closes without an error', async (t) => {
  const { client } = await connectedPair(t);
  client.end();
  // The shutdown begins after the callbacks of this tick, and ends in the next iteration of the event loop.
  await new Promise((resolve) => process.nextTick(resolve));
  resetSocket(client);
  assert.deepEqual(await once(client, 'close'), [false]);
});
