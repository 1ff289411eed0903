import assert from 'node:assert/strict';
import { once } from 'node:events';
import http2, { type Http2Session } from 'node:http2';
import net, { type AddressInfo } from 'node:net';
import { type TestContext, test } from 'node:test';
import { createNodeRuntime } from '../../runtime/interface.ts';
import { Keepalive, pingIntervalMs, pingTimeoutMs } from './keepalive.ts';

async function listen(t: TestContext) {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const keepalive = new Keepalive(createNodeRuntime().timers);
  const server = http2.createServer().on('session', (session) => keepalive.watch(session));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close());
  const { port } = server.address() as AddressInfo;
  /** The peer answers nothing until somebody uses its socket. */
  const connect = async () => {
    const socket = net.connect(port, '127.0.0.1').on('error', () => {});
    const [session] = (await once(server, 'session')) as [Http2Session];
    t.after(() => socket.destroy());
    return { socket, session, peer: { remoteAddress: '127.0.0.1', remotePort: session.socket.remotePort } };
  };
  return { keepalive, connect };
}

test('a silent peer is disconnected, but not while it may be busy', async (t) => {
  const { keepalive, connect } = await listen(t);
  const silent = await connect();
  const busy = await connect();
  let isBusy = true;
  keepalive.exempt(busy.peer, () => isBusy);
  const endExemption = keepalive.exempt(silent.peer, () => true);
  endExemption();
  t.mock.timers.tick(pingIntervalMs);
  t.mock.timers.tick(pingTimeoutMs);
  assert.deepEqual([silent.session.destroyed, busy.session.destroyed], [true, false]);
  isBusy = false;
  t.mock.timers.tick(pingTimeoutMs);
  assert.equal(busy.session.destroyed, true);
});

test('a peer that answers is pinged again and again', async (t) => {
  const { connect } = await listen(t);
  const { socket, session } = await connect();
  const client = http2.connect('http://127.0.0.1', { createConnection: () => socket }).on('error', () => {});
  for (let round = 0; round < 3; round += 1) {
    t.mock.timers.tick(pingIntervalMs);
    await once(client, 'ping');
    // Answers arrive in the order of the pings.
    await new Promise((resolve) => session.ping(resolve));
    assert.equal(session.destroyed, false);
  }
});
