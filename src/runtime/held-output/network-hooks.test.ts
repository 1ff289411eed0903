import assert from 'node:assert/strict';
import { AsyncLocalStorage } from 'node:async_hooks';
import dgram from 'node:dgram';
import { once } from 'node:events';
import http from 'node:http';
import http2 from 'node:http2';
import net from 'node:net';
import { Readable } from 'node:stream';
import { buffer, text } from 'node:stream/consumers';
import { type TestContext, test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import tls from 'node:tls';
import { RandomSource } from '../../../test/random-source.ts';
import { seedRange } from '../../../test/seeds.ts';
import { createAuthority, issueCertificate } from '../../tls/interface.ts';
import { hasHeldOutput } from './held-sockets.ts';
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

/** TLS with a shared key, which needs no certificate. */
const psk = Buffer.alloc(32, 1);
const ciphers = 'PSK+HIGH';
const serverTls = { ciphers, pskCallback: () => psk };
const clientTls = { ciphers, pskCallback: () => ({ psk, identity: 'test' }), checkServerIdentity: () => undefined };

/** What a program may have made before its first open file: a socket for IPv6, and a stream of events over HTTP/2 with TLS. */
const earlierSender = dgram.createSocket('udp6');
const earlierServer = http2.createSecureServer(serverTls);
await once(earlierServer.listen(0, host), 'listening');
const earlierClient = http2.connect(`https://${host}:${(earlierServer.address() as net.AddressInfo).port}`, clientTls);
earlierClient.request().resume();
earlierClient.unref();
const [earlierStream] = await once(earlierServer, 'stream');
earlierStream.respond();

let suspensionCount = 0;
holdNetworkOutput(
  () => holds.at(-1),
  () => {
    while (holds.length > 0) {
      settle();
    }
    suspensionCount += 1;
    return { [Symbol.dispose]: () => (suspensionCount -= 1) };
  },
);

test('a stream of HTTP/2 from before the hooks suspends the gate until it ends', async () => {
  try {
    assert.ok(suspensionCount > 0);
  } finally {
    await once(earlierStream.end().resume(), 'close');
    earlierClient.close();
    await earlierServer[Symbol.asyncDispose]();
  }
  assert.equal(suspensionCount, 0);
});

test('a UDP socket from before the hooks is held', async () => {
  await using sender = earlierSender;
  await once(sender.bind(0, `::ffff:${host}`), 'listening');
  hold();
  const { port, address } = sender.address();
  const sent = new Promise((resolve) => sender.send('a', port, address, () => resolve('sent')));
  assert.equal(await Promise.race([sent, deliver()]), undefined);
  settle(new Error('too late'));
  await sent;
});

async function connect(t: TestContext, { isSecure = false } = {}) {
  const server = isSecure ? tls.createServer(serverTls) : net.createServer();
  const options = { port: await listen(t, server), host, noDelay: true };
  const near = isSecure ? tls.connect({ ...options, ...clientTls }) : net.connect(options);
  const [[raw], [far]] = await Promise.all([
    once(server, 'connection'),
    once(server, isSecure ? 'secureConnection' : 'connection'),
    once(near, isSecure ? 'secureConnect' : 'connect'),
  ]);
  t.after(() => [near.destroy(), far.destroy()]);
  return { server, near, far: far as net.Socket, raw: raw as net.Socket };
}

/** Writes held data that completes at once, until the kernel takes no more of it. Returns its size. */
async function fillKernel(socket: net.Socket): Promise<number> {
  const data = Buffer.alloc(100_000);
  for (let sizeBytes = data.length; ; sizeBytes += data.length) {
    hold();
    assert.ifError(await new Promise((resolve) => socket.write(data, resolve)));
    settle();
    await deliver();
    if (hasHeldOutput(socket)) {
      return sizeBytes;
    }
  }
}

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

test('a response that is streamed while its output is held gets its drain', async (t) => {
  const parts = Array.from({ length: 50 }, (_, index) => Buffer.alloc(65_536, index));
  const server = http.createServer((_request, response) => {
    hold();
    Readable.from(parts).pipe(response);
    void deliver().then(() => settle());
  });
  const [response] = await once(http.get({ host, port: await listen(t, server), agent: false }), 'response');
  assert.ok((await buffer(response)).equals(Buffer.concat(parts)));
});

const endings = { 'a socket': [false, 'far'], TLS: [true, 'far'], 'the socket below TLS': [true, 'raw'] } as const;

for (const [name, [isSecure, destroyed]] of Object.entries(endings)) {
  test(`${name} closes at once, and a peer that has paused still gets the completed writes`, async (t) => {
    const sockets = await connect(t, { isSecure });
    const { server, near, far } = sockets;
    const sizeBytes = await fillKernel(far);
    hold();
    far.write('last');
    assert.equal(far.bytesWritten, sizeBytes + 4);
    sockets[destroyed].destroy();
    await Promise.all([once(far, 'close'), once(sockets.raw, 'close')]);
    settle();
    const serverClosed = once(server.close(), 'close');
    assert.equal(await Promise.race([serverClosed, deliver()]), undefined, 'the program must not exit yet');
    assert.equal((await buffer(near)).length, sizeBytes + 4);
    await serverClosed;
  });
}

test('destroying a socket cancels the write that waits, and its server does not wait for the peer', async (t) => {
  const { server, near, far } = await connect(t);
  const sizeBytes = await fillKernel(far);
  const cancelled = new Promise((resolve) => far.write(Buffer.alloc(2_000_000), resolve));
  far.destroy();
  assert.equal(((await cancelled) as NodeJS.ErrnoException).code, 'ECANCELED');
  await once(server.close(), 'close');
  assert.equal((await buffer(near)).length, sizeBytes);
});

test('a large response that is held while its server closes arrives, and the server waits for it', async (t) => {
  const server = http.createServer();
  const request = http.get({ host, port: await listen(t, server) });
  const [, response] = await once(server, 'request');
  hold();
  response.end(Buffer.alloc(5_000_000));
  await deliver();
  const closed = once(server.close(), 'close');
  assert.equal(await Promise.race([closed, deliver()]), undefined);
  settle();
  assert.equal((await buffer((await once(request, 'response'))[0])).length, 5_000_000);
  await closed;
});

test('a half-closed socket learns that its peer is gone, although all its writes are held', async (t) => {
  const { near, far } = await connect(t);
  far.allowHalfOpen = true;
  near.destroy();
  await once(far.resume(), 'end');
  const failed = once(far, 'error');
  for (let count = 0; !far.destroyed; count += 1) {
    assert.ok(count < 10);
    hold();
    far.write('a');
    settle();
    await deliver();
  }
  assert.equal((await failed)[0].code, 'EPIPE');
});

test('a write after a release completes only when the kernel has it, so that the program may exit', async (t) => {
  const { near } = await connect(t, { isSecure: true });
  hold();
  near.write('a');
  settle();
  assert.equal(await new Promise((resolve) => near.write('b', () => resolve(hasHeldOutput(near)))), false);
});

test('a socket can connect again while its former connection delivers', async (t) => {
  const { server, near, far } = await connect(t);
  hold();
  near.write('first');
  await once(near.destroy(), 'close');
  near.connect((server.address() as net.AddressInfo).port, host).end('second');
  const [next] = await once(server, 'connection');
  settle();
  assert.deepEqual([await text(far), await text(next)], ['first', 'second']);
});

test('a callback that waits keeps its asynchronous context', async (t) => {
  const { near, far } = await connect(t);
  const storage = new AsyncLocalStorage();
  far.resume();
  hold();
  const seen = storage.run('request', () => {
    return new Promise((resolve) => near.write(Buffer.alloc(2_000_000), () => resolve(storage.getStore())));
  });
  settle();
  assert.equal(await seen, 'request');
});

test('a held request never reaches a server whose certificate is refused', async (t) => {
  const validity = { nowMs: Date.now(), ttlMs: 86_400_000 };
  const authority = await createAuthority({ ...validity, commonName: 'unknown' });
  const { certificate: cert, privateKey: key } = await issueCertificate(authority, [host], validity);
  let received = '';
  const server = tls.createServer({ cert, key }, (socket) => socket.on('data', (data) => (received += data)));
  const near = tls.connect(await listen(t, server), host);
  const refused = once(near, 'error');
  hold();
  near.write('password');
  const [raw] = await once(server, 'connection');
  const closed = once(raw, 'close');
  await refused;
  settle();
  await closed;
  assert.equal(received, '');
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
    await deliver();
  }
  settle(new Error('too late'));
  settle();
  assert.equal(String((await once(socket, 'message'))[0]), 'kept');
});

test('a held datagram is checked at once, and arrives although its buffer is reused and its socket closed', async () => {
  await using receiver = dgram.createSocket('udp4').bind(0, host);
  await once(receiver, 'listening');
  const sender = dgram.createSocket('udp4');
  sender.connect(receiver.address().port, host);
  await once(sender, 'connect');
  const data = Buffer.from('kept');
  hold();
  assert.throws(() => sender.send(1 as never), { code: 'ERR_INVALID_ARG_TYPE' });
  const sent = new Promise((resolve) => sender.send(data, (...result) => resolve(result)));
  data.fill(0);
  const closed = once(sender.close(), 'close');
  assert.deepEqual([String((await once(receiver, 'message'))[0]), await sent], ['kept', [null, 4]]);
  await closed;
});
