import assert from 'node:assert/strict';
import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import { type TestContext, test } from 'node:test';
import { type Channel, connectivityState, Server, ServerCredentials, type ServerDuplexStream } from '@grpc/grpc-js';
import { type ExportTxRequest, type ExportTxResponse, ReplicationService } from '../proto/interface.ts';
import { createNodeRuntime } from '../runtime/interface.ts';
import { ConnectionPool, maxConnectionCalls } from './connection-pool.ts';
import { upstreamChannelArguments } from './grpc-connection.ts';
import { GrpcReplicationTransport } from './grpc-transport.ts';

function poolFor(port: number) {
  const time = { nowMs: 0 };
  const clock = { nowMs: () => time.nowMs, monotonicMs: () => time.nowMs };
  const pool = new ConnectionPool({ clock, timers: createNodeRuntime().timers });
  return {
    time,
    take: () => pool.acquire('peer', () => upstreamChannelArguments({ host: '127.0.0.1', port }, undefined)),
  };
}

async function startServer(t: TestContext) {
  const server = new Server();
  t.after(() => server.forceShutdown());
  const port = await new Promise<number>((resolve) => {
    server.bindAsync('127.0.0.1:0', ServerCredentials.createInsecure(), (_error, bound) => resolve(bound));
  });
  return { server, port };
}

async function leaving(channel: Channel, state: connectivityState): Promise<void> {
  await new Promise((resolve) => channel.watchConnectivityState(state, Date.now() + 60_000, resolve));
}

test('calls share a connection until it is full, retired or lost, and it is closed after the last of them', async (t) => {
  const { server, port } = await startServer(t);
  const { time, take } = poolFor(port);
  const first = take();
  await leaving(first.channel, connectivityState.CONNECTING);
  time.nowMs += 5_000;
  const others = Array.from({ length: maxConnectionCalls - 1 }, take);
  assert.ok(others.every(({ channel }) => channel === first.channel));
  const second = take();
  assert.notEqual(second.channel, first.channel);
  first.retire();
  for (const connection of [...others, ...others]) {
    connection.release();
  }
  assert.equal(first.channel.getConnectivityState(false), connectivityState.READY);
  assert.equal(take().channel, second.channel);
  first.release();
  assert.equal(first.channel.getConnectivityState(false), connectivityState.SHUTDOWN);
  await leaving(second.channel, connectivityState.CONNECTING);
  server.forceShutdown();
  await leaving(second.channel, connectivityState.READY);
  time.nowMs += 100;
  const third = take();
  assert.notEqual(third.channel, second.channel);
  third.retire();
  third.release();
});

test('an attempt to connect that gets no answer does not hold up later calls', async (t) => {
  const silent = createServer((socket) => t.after(() => socket.destroy())).listen(0, '127.0.0.1');
  t.after(() => silent.close());
  await once(silent, 'listening');
  const { time, take } = poolFor((silent.address() as AddressInfo).port);
  const taken = [take(), take()];
  time.nowMs += 1_000;
  taken.push(take());
  assert.deepEqual(
    taken.map(({ channel }) => channel === taken[0]?.channel),
    [true, true, false],
  );
  for (const { channel } of taken) {
    channel.close();
  }
});

/** An upstream that answers each acknowledgement with a message of `durableTxId` bytes, and streams to it on one connection. */
async function sharedConnection(t: TestContext) {
  const { server, port } = await startServer(t);
  const peers = new Set<string>();
  const exportTx = (call: ServerDuplexStream<ExportTxRequest, ExportTxResponse>) => {
    peers.add(call.getPeer());
    call.on('end', () => call.end());
    call.on('data', ({ message }: ExportTxRequest) => {
      const records = Buffer.alloc(message?.$case === 'acknowledgement' ? message.value.durableTxId : 0);
      const value = { records, more: false, commitTxId: 0, traces: [], compressed: false };
      call.write({ message: { $case: 'records', value } });
    });
  };
  server.addService(ReplicationService, { exportTx });
  const { clock, timers } = createNodeRuntime();
  // Time stands still, so that a slow handshake does not lead to a second connection.
  const connections = new ConnectionPool({ clock: { ...clock, monotonicMs: () => 0 }, timers });
  const tokens = { get: async () => 'token', reportRefused: () => {} };
  const transport = new GrpcReplicationTransport({ clock, refusedRetryMs: 1, tokens, connections });
  const open = () => {
    let answer = Promise.withResolvers<unknown>();
    const listener = {
      onMessage: () => answer.resolve(0),
      onDrain: () => {},
      onEnd: (error: unknown) => answer.reject(error),
    };
    const stream = transport.openExport(
      { host: '127.0.0.1', port, database: '', username: '', password: '' },
      listener,
    );
    const request = (bytes: number) =>
      stream.send({ message: { $case: 'acknowledgement', value: { durableTxId: bytes, appliedTxId: 0 } } });
    const receive = (bytes: number) => {
      answer = Promise.withResolvers();
      request(bytes);
      return answer.promise;
    };
    return { stream, request, receive };
  };
  return { peers, open };
}

test('a replica that stops reading does not hold up others on its connection', async (t) => {
  const { peers, open } = await sharedConnection(t);
  const paused = open();
  const other = open();
  await paused.receive(1);
  paused.stream.pause();
  for (let i = 0; i < 48; i += 1) {
    paused.request(1024 * 1024);
    await other.receive(1024 * 1024);
  }
  assert.equal(peers.size, 1);
  paused.stream.end();
  other.stream.end();
});

test('replicas that end their streams in quick succession do not make the upstream close the connection', async (t) => {
  const { peers, open } = await sharedConnection(t);
  const lasting = open();
  const brief = async () => {
    const { stream, receive } = open();
    await receive(1);
    stream.end();
  };
  for (let round = 0; round < 40; round += 1) {
    await Promise.all(Array.from({ length: 50 }, brief));
  }
  await lasting.receive(1);
  assert.equal(peers.size, 1);
  lasting.stream.end();
});
