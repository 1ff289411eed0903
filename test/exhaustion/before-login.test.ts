/** What peers without a valid token can take from a server, and that others are served meanwhile. */
import assert from 'node:assert/strict';
import { type EventEmitter, once } from 'node:events';
import http from 'node:http';
import http2 from 'node:http2';
import net from 'node:net';
import path from 'node:path';
import { after, test } from 'node:test';
import { gzipSync } from 'node:zlib';
import { WebSocket } from 'ws';
import { AdminService, QueryService } from '../../src/proto/interface.ts';
import { TestAuthority } from '../certificates.ts';
import { loginToken } from '../hrana-server.ts';
import { adminPassword, ServerFixture, type ServerProcess } from '../server-process.ts';
import { until } from '../until.ts';
import { peakMemoryBytes } from './process-memory.ts';

const mebibyte = 1024 * 1024;

/** By how much a server may grow during an attack that sends many times as much. */
const maxGrowthBytes = 128 * mebibyte;

/** WebSockets that the server takes. */
const maxSockets = 100;

const fixture = new ServerFixture({ after });
const server = await fixture.start('server', `--hrana-max-connections=${maxSockets}`);
const token = await loginToken(server);

/** A machine that is not the one of the attacks. */
const elsewhere = '127.0.0.2';

/** Logs in and reads, over new connections from another address. */
async function serveAnother({ ready }: ServerProcess): Promise<void> {
  const ask = async (path: string, body: object, headers: http.OutgoingHttpHeaders = {}) => {
    const request = http.request({
      ...ready.http,
      path,
      method: 'POST',
      localAddress: elsewhere,
      agent: false,
      headers,
    });
    request.end(JSON.stringify(body));
    const [response] = (await once(request, 'response')) as [http.IncomingMessage];
    const text = Buffer.concat(await response.toArray()).toString();
    assert.equal(response.statusCode, 200, text);
    return JSON.parse(text);
  };
  const login = await ask('/v1/login', { user: 'admin', password: adminPassword });
  const requests = [{ type: 'execute', stmt: { sql: 'SELECT 1' } }, { type: 'close' }];
  const headers = { authorization: `Bearer ${login.token}` };
  const { results } = await ask('/defaultdb/v3/pipeline', { requests }, headers);
  assert.equal(results[0].type, 'ok');
}

/** Runs an attack while others are served, and bounds the memory that it takes in addition to what serving them takes. */
async function withstand(attack: () => Promise<unknown>): Promise<void> {
  const before = await peakMemoryBytes(server.processId, () => serveAnother(server));
  const peak = await peakMemoryBytes(server.processId, async () => {
    const attacking = attack();
    await serveAnother(server);
    await attacking;
    await serveAnother(server);
  });
  assert.ok(peak - before < maxGrowthBytes, `the server has grown by ${Math.round((peak - before) / mebibyte)} MiB`);
}

/** Resolves at an event, also after an error. */
function happened(emitter: EventEmitter, event: string): Promise<void> {
  return new Promise((resolve) => emitter.once(event, () => resolve()));
}

/** The head of a message of gRPC. */
function messageHead(sizeBytes: number, isCompressed = false): Buffer {
  const head = Buffer.alloc(5);
  head.writeUInt8(Number(isCompressed), 0);
  head.writeUInt32BE(sizeBytes, 1);
  return head;
}

/** Begins calls on one connection that send all but the end of their requests. Resolves when all is sent or refused. */
async function startCalls(
  method: string,
  { count, pieces, headers = {} }: { count: number; pieces: readonly Buffer[]; headers?: http2.OutgoingHttpHeaders },
): Promise<void> {
  const session = http2.connect(`http://127.0.0.1:${server.port}`);
  session.on('error', () => {});
  await once(session, 'remoteSettings');
  const sent = Array.from({ length: count }, async () => {
    const call = { ':method': 'POST', ':path': method, 'content-type': 'application/grpc', te: 'trailers', ...headers };
    const stream = session.request(call);
    stream.on('error', () => {});
    stream.resume();
    const isSent = Promise.all(pieces.map((piece) => new Promise((resolve) => stream.write(piece, resolve))));
    await Promise.race([isSent, happened(stream, 'close')]);
  });
  await Promise.race([Promise.all(sent), happened(session, 'close')]);
  session.destroy();
}

/** A part of a message of the largest size that users may send. */
const unfinished = [messageHead(16 * mebibyte), Buffer.alloc(mebibyte), Buffer.alloc(mebibyte)];

test('unfinished calls without a valid token are refused before their messages are read', () =>
  withstand(async () => {
    const headers = { authorization: 'Bearer x.y.z' };
    await startCalls(QueryService.execute.path, { count: 200, pieces: unfinished });
    await startCalls(QueryService.transaction.path, { count: 200, pieces: unfinished, headers });
  }));

test('logins have no room for large messages, nor for those that become large', () =>
  withstand(async () => {
    await startCalls(AdminService.login.path, { count: 200, pieces: unfinished });
    const bomb = gzipSync(Buffer.alloc(7 * mebibyte));
    const pieces = [Buffer.concat([messageHead(bomb.length, true), bomb])];
    await startCalls(AdminService.login.path, { count: 60, pieces, headers: { 'grpc-encoding': 'gzip' } });
  }));

/** Something that is sent, and what is sent again and again after it. */
interface Sending {
  readonly port: number;
  readonly first?: string | Buffer;
  readonly more?: string | Buffer;
  /** Default: true. */
  readonly reads?: boolean;
}

/** Resolves when the server has closed the connection; to close one half of it does not suffice. */
async function keepSending({ port, first = '', more = '', reads = true }: Sending): Promise<void> {
  const socket = net.connect({ port, host: '127.0.0.1', allowHalfOpen: true });
  let next = more;
  socket.on('error', () => {});
  socket.on('end', () => {
    next = 'x';
  });
  if (reads) {
    socket.resume();
  }
  const closed = happened(socket, 'close');
  socket.write(first);
  const timer = setInterval(() => socket.write(next), 100);
  await closed.finally(() => clearInterval(timer));
}

const upgrade = (url: string) =>
  `GET ${url} HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n` +
  'Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n';

const { port: httpPort } = server.ready.http;

/** A frame of HTTP/2. */
function frame(type: number, stream: number, payload: Buffer, flags = 0): Buffer {
  const head = Buffer.alloc(9);
  head.writeUIntBE(payload.length, 0, 3);
  head.writeUInt8(type, 3);
  head.writeUInt8(flags, 4);
  head.writeUInt32BE(stream, 5);
  return Buffer.concat([head, payload]);
}

/** How a client of HTTP/2 begins. */
const preface = Buffer.concat([Buffer.from('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n'), frame(4, 0, Buffer.alloc(0))]);

const repeated = (count: number, make: (i: number) => Buffer) =>
  Buffer.concat(Array.from({ length: count }, (_, i) => make(i)));

/** Small frames of HTTP/2 that make work: each needs an answer, or begins something that does not end. */
function floods(): readonly Sending[] {
  const ping = frame(6, 0, Buffer.alloc(8));
  // POST http://…/
  const headers = Buffer.from('838684', 'hex');
  const call = (i: number) => frame(1, 2 * i + 1, headers, 4);
  const reset = (i: number) => frame(3, 2 * i + 1, Buffer.from('00000008', 'hex'));
  // A header of 100 bytes, again and again.
  const header = Buffer.concat([Buffer.from('00017864', 'hex'), Buffer.alloc(100, 'x')]);
  return [
    { first: repeated(4_000, () => ping), more: ping },
    { first: repeated(4_000, () => frame(4, 0, Buffer.alloc(0))), more: ping },
    { first: repeated(4_000, (i) => call(i)), more: ping },
    { first: repeated(4_000, (i) => Buffer.concat([call(i), reset(i)])), more: ping },
    {
      first: Buffer.concat([frame(1, 1, headers), repeated(4_000, () => frame(9, 1, header))]),
      more: frame(9, 1, header),
    },
  ].map(({ first, more }) => ({ port: server.port, first: Buffer.concat([preface, first]), more, reads: false }));
}

test('a WebSocket takes no large message before the hello', () =>
  withstand(async () => {
    // The head of a text of 16 MiB.
    const head = Buffer.from('81ff000000000100000000000000', 'hex');
    const first = Buffer.concat([Buffer.from(upgrade('/')), head, Buffer.alloc(8 * mebibyte, 'x')]);
    await Promise.all(Array.from({ length: 50 }, () => keepSending({ port: httpPort, first, more: 'x' })));
  }));

test('clients of a WebSocket that say no hello leave room for others', async () => {
  const url = `ws://127.0.0.1:${httpPort}/`;
  const strangers = Array.from({ length: 2 * maxSockets }, () => new WebSocket(url).on('error', () => {}));
  await Promise.all(strangers.map((socket) => Promise.race([happened(socket, 'open'), happened(socket, 'close')])));
  const socket = new WebSocket(url, { localAddress: elsewhere });
  await once(socket, 'open');
  socket.send(JSON.stringify({ type: 'hello', jwt: token }));
  const [answer] = await once(socket, 'message');
  assert.equal(JSON.parse(String(answer)).type, 'hello_ok');
  for (const each of [socket, ...strangers]) {
    each.terminate();
  }
});

test('a client that sends many requests and does not read the answers is cut off', () =>
  withstand(async () => {
    const first = 'GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n'.repeat(1_000);
    const sending = { port: httpPort, first, more: 'x', reads: false };
    await Promise.all(Array.from({ length: 20 }, () => keepSending(sending)));
  }));

test('a connection without a valid token ends soon, whatever it goes on sending', async () => {
  const authority = await TestAuthority.create(path.join(fixture.root, 'authority'));
  const secure = await fixture.start('secure', ...(await authority.issue('node')).flags);
  const { port } = server;
  const post = (url: string) => `POST ${url} HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n`;
  const socketPing = Buffer.from('898000000000', 'hex');
  // A record of TLS that is longer than what comes.
  const handshake = { first: Buffer.from('16030102000100', 'hex'), more: Buffer.alloc(1) };
  const chunk = '1\r\n \r\n';
  const kinds: readonly Sending[] = [
    { port },
    { port, first: preface, more: frame(6, 0, Buffer.alloc(8)) },
    { port: secure.port, ...handshake },
    { port: httpPort },
    { port: httpPort, first: 'GET / HTTP/1.1\r\nHost: x\r\nx: ', more: 'x' },
    { port: httpPort, first: post('/v1/login'), more: chunk },
    { port: httpPort, first: post('/health'), more: chunk },
    { port: httpPort, first: post('/v3/pipeline'), more: chunk },
    { port: httpPort, first: upgrade('/'), more: socketPing },
    { port: httpPort, first: upgrade('/no/path'), more: 'x' },
    { port: secure.ready.http.port, ...handshake },
    ...floods(),
  ];
  const count = 25;
  const closed = kinds.map(() => 0);
  await withstand(async () => {
    for (const [i, kind] of kinds.entries()) {
      for (let opened = 0; opened < count; opened += 1) {
        void keepSending(kind).then(() => {
          closed[i] = (closed[i] ?? 0) + 1;
        });
      }
    }
    await until(
      () => `all ${count} connections of each kind have ended, not only ${closed.join(', ')}`,
      () => closed.every((ended) => ended === count),
    );
  });
});

test('the connections of one address leave room for those of others', async () => {
  // Without `resume`, a socket whose data nobody reads never sees its end.
  const connect = () =>
    net
      .connect(server.port, '127.0.0.1')
      .on('error', () => {})
      .resume();
  const sockets = Array.from({ length: 1_200 }, connect);
  try {
    await until('some were closed', () => sockets.filter(({ closed }) => closed).length >= 200);
    await serveAnother(server);
  } finally {
    for (const socket of sockets) {
      socket.destroy();
    }
  }
});

test('a client that leaves while its WebSocket is refused does not end the server', async () => {
  for (let i = 0; i < 50; i += 1) {
    const socket = net.connect(httpPort, '127.0.0.1');
    await once(socket, 'connect');
    await new Promise((sent) => socket.write(upgrade('/no/path'), sent));
    socket.resetAndDestroy();
  }
  await serveAnother(server);
});
