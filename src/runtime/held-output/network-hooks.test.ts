import assert from 'node:assert/strict';
import dgram from 'node:dgram';
import { once } from 'node:events';
import http2 from 'node:http2';
import net from 'node:net';
import { buffer, text } from 'node:stream/consumers';
import { type TestContext, test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import tls from 'node:tls';
import { RandomSource } from '../../../test/random-source.ts';
import { seedRange } from '../../../test/seeds.ts';
import type { Hold } from './hold.ts';
import { holdNetworkOutput } from './network-hooks.ts';

const host = '127.0.0.1';
const holds: { state: Hold['state']; listeners: Hold['listeners'] }[] = [];
const hold = () => holds.push({ state: 'held', listeners: new Set() });

function settle(state: Hold['state'] = 'released'): void {
  for (const first of holds.splice(0, 1)) {
    first.state = state;
    for (const listener of first.listeners) {
      listener();
    }
  }
}

holdNetworkOutput(
  () => holds.at(-1),
  () => assert.fail('no session is older than the hooks'),
);

/** On loopback, whatever was sent can be read in the next turn of the event loop. */
async function deliver(): Promise<void> {
  for (let turn = 0; turn < 10; turn += 1) {
    await nextTurn();
  }
}

async function listen(t: TestContext, server: net.Server): Promise<number> {
  await once(server.listen(0, host), 'listening');
  t.after(() => server.close());
  return (server.address() as net.AddressInfo).port;
}

async function connect(t: TestContext) {
  const server = net.createServer();
  const near = net.connect({ port: await listen(t, server), host, noDelay: true });
  const [[far]] = await Promise.all([once(server, 'connection'), once(near, 'connect')]);
  t.after(() => [near.destroy(), far.destroy()]);
  return { near, far: far as net.Socket };
}

/** TLS with a shared key, which needs no certificate. */
const psk = Buffer.alloc(32, 1);
const ciphers = 'PSK+HIGH';
const serverTls = { ciphers, pskCallback: () => psk };
const clientTls = { ciphers, pskCallback: () => ({ psk, identity: 'test' }), checkServerIdentity: () => undefined };

test('each write and the end wait for the hold of their own time', async (t) => {
  const { near, far } = await connect(t);
  const received = text(far);
  for (const step of [() => near.write('a') && near.write('b'), () => near.write('c'), () => near.end()]) {
    hold();
    step();
  }
  for (const bytes of [0, 2, 3]) {
    await deliver();
    assert.deepEqual([far.bytesRead, far.readableEnded], [bytes, false]);
    settle();
  }
  assert.equal(await received, 'abc');
});

test('random writes arrive unchanged and never early, although their buffer is reused and their socket destroyed', async (t) => {
  for (const seed of seedRange(10)) {
    const random = new RandomSource(seed);
    const { near, far } = await connect(t);
    const received = buffer(far);
    const sent: Buffer[] = [];
    const heldFromBytes: number[] = [];
    const release = async () => {
      await deliver();
      assert.ok(far.bytesRead <= (heldFromBytes.shift() ?? Infinity), `seed ${seed}`);
      settle();
    };
    for (let index = 1; index < 30; index += 1) {
      if (random.chance(0.4)) {
        heldFromBytes.push(sent.reduce((sum, { length }) => sum + length, 0));
        hold();
      }
      const data = Buffer.alloc(random.pick([0, 1, 100, 600_000]), index);
      let isComplete = false;
      sent.push(Buffer.from(data));
      near.write(random.chance(0.5) ? data : data.toString(), () => (isComplete = true));
      await nextTurn();
      while (!isComplete || random.chance(0.1)) {
        await release();
      }
      data.fill(0);
    }
    near[random.pick(['destroy', 'destroySoon'] as const)]();
    while (holds.length > 0) {
      await release();
    }
    assert.ok((await received).equals(Buffer.concat(sent)), `seed ${seed}`);
  }
});

test('a held socket has backpressure, and a failed hold ends it with its error and without its data', async (t) => {
  const { near, far } = await connect(t);
  const error = new Error('too late');
  hold();
  for (let kilobytes = 0; near.write(Buffer.alloc(1024)); kilobytes += 1) {
    assert.ok(kilobytes < 2048);
  }
  settle(error);
  assert.deepEqual(await once(near, 'error'), [error]);
  assert.equal(await text(far), '');
});

test('a refused connection reports its own error', async (t) => {
  const server = net.createServer();
  const port = await listen(t, server);
  server.close();
  hold();
  const failed = once(net.connect(port, host).end('a'), 'error');
  await deliver();
  settle();
  assert.equal((await failed)[0].code, 'ECONNREFUSED');
});

test('a write that has completed arrives, although its socket was still connecting and is then destroyed', async (t) => {
  const server = net.createServer();
  const near = net.connect(await listen(t, server), host);
  hold();
  near.write('a', () => near.destroy());
  const [far] = await once(server, 'connection');
  settle();
  assert.equal(await text(far), 'a');
});

test('TLS that starts on a used socket does not overtake held data', async (t) => {
  const { near, far } = await connect(t);
  hold();
  near.write('plain');
  const secure = tls.connect({ ...clientTls, socket: near });
  await deliver();
  settle();
  await once(far, 'readable');
  assert.equal(String(far.read(5)), 'plain');
  tls.createServer(serverTls, (socket) => socket.end('secret')).emit('connection', far);
  assert.equal(await text(secure), 'secret');
});

for (const scheme of ['http', 'https']) {
  test(`requests and responses of HTTP/2 over ${scheme} are held, and sessions keep their sockets`, async (t) => {
    const server: http2.Http2Server = scheme === 'http' ? http2.createServer() : http2.createSecureServer(serverTls);
    const session = http2.connect(`${scheme}://${host}:${await listen(t, server)}`, clientTls);
    t.after(() => session.destroy());
    const afterRelease = async <Result>(event: Promise<Result>) => {
      assert.equal(await Promise.race([event, deliver()]), undefined);
      settle();
      return await event;
    };
    await once(session, 'localSettings');
    hold();
    const stream = session.request();
    const [request, response] = await afterRelease(once(server, 'request'));
    assert.deepEqual([request.socket.remoteAddress, session.encrypted], [host, scheme === 'https']);
    hold();
    response.end('a'.repeat(200_000));
    await afterRelease(once(stream, 'response'));
    assert.equal((await text(stream)).length, 200_000);
    session.close();
    await server[Symbol.asyncDispose]();
  });
}

test('datagrams are held, and dropped if their hold fails', async () => {
  await using socket = dgram.createSocket('udp4').bind(0, host);
  await once(socket, 'listening');
  for (const message of ['lost', 'kept']) {
    hold();
    socket.send(message, socket.address().port, host);
  }
  settle(new Error('too late'));
  settle();
  assert.equal(String((await once(socket, 'message'))[0]), 'kept');
});
