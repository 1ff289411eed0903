/** What clients and replicas cost that do not read what they are sent. */
import assert from 'node:assert/strict';
import { type ClientHttp2Session, connect } from 'node:http2';
import net from 'node:net';
import { type TestContext, test } from 'node:test';
import { setTimeout as pause } from 'node:timers/promises';
import { NodeClient } from '../../src/grpc-client/interface.ts';
import {
  AdminService,
  ExecuteRequest,
  ExportSnapshotRequest,
  ExportStart,
  QueryService,
  ReplicationService,
} from '../../src/proto/interface.ts';
import { execute, RawHttp, RawSocket } from '../hrana/raw-client.ts';
import { HranaServer, loginToken } from '../hrana-server.ts';
import { ServerFixture } from '../server-process.ts';
import { until } from '../until.ts';
import { peakMemoryBytes } from './process-memory.ts';

const mebibyte = 1024 * 1024;

const rowsOfTheTable = 24;
const selectAll = 'SELECT a FROM t';

/** A server with a table of 24 MiB. */
async function startServer(t: TestContext, ...args: string[]): Promise<HranaServer> {
  const server = await new ServerFixture(t).start('server', ...args);
  await server.execute('defaultdb', 'CREATE TABLE t (a)');
  for (let row = 0; row < rowsOfTheTable; row += 1) {
    await server.execute('defaultdb', `INSERT INTO t VALUES (hex(randomblob(${mebibyte / 2})))`);
  }
  return new HranaServer(server, await loginToken(server));
}

async function metric({ server }: HranaServer, name: string): Promise<number> {
  const text = await (await fetch(`${server.httpUrl}/metrics`)).text();
  return Number(new RegExp(`^quorate_${name} (\\d+)$`, 'm').exec(text)?.[1]);
}

/** Reads the whole table over HTTP. */
async function ask({ server, token }: HranaServer): Promise<void> {
  const headers = { authorization: `Bearer ${token}` };
  const url = `${server.httpUrl}/defaultdb/v3/pipeline`;
  const response = await fetch(url, { method: 'POST', headers, body: JSON.stringify(pipeline) });
  assert.ok((await response.arrayBuffer()).byteLength > rowsOfTheTable * mebibyte);
}

/** Sends a request over HTTP and reads nothing of the answer. */
function askAndStop(t: TestContext, { server, token }: HranaServer, path: string, body: object): net.Socket {
  const text = JSON.stringify(body);
  const socket = net.connect(server.ready.http.port, '127.0.0.1');
  t.after(() => socket.destroy());
  socket.on('error', () => {});
  const head = `POST ${path} HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer ${token}\r\n`;
  socket.write(`${head}content-length: ${text.length}\r\n\r\n${text}`);
  return socket;
}

/** Begins a call over gRPC and reads nothing of the answer, on a connection of its own. */
function callAndStop(
  t: TestContext,
  { server, token }: HranaServer,
  path: string,
  message: Uint8Array,
): ClientHttp2Session {
  const session = connect(`http://127.0.0.1:${server.port}`);
  t.after(() => session.destroy());
  session.on('error', () => {});
  const stream = session.request({
    ':method': 'POST',
    ':path': path,
    'content-type': 'application/grpc',
    te: 'trailers',
    authorization: `Bearer ${token}`,
  });
  stream.on('error', () => {});
  const head = Buffer.alloc(5);
  head.writeUInt32BE(message.length, 1);
  stream.write(Buffer.concat([head, message]));
  if (path !== ReplicationService.exportTx.path) {
    stream.end();
  }
  return session;
}

const pipeline = { requests: [execute(selectAll), { type: 'close' }] };
const cursor = { batch: { steps: [{ stmt: { sql: selectAll } }] } };

test('answers that a user does not read are limited, and others are still answered', async (t) => {
  const hrana = await startServer(t, '--max-user-unread-bytes=64MiB', '--max-unread-bytes=256MiB');
  const { server } = hrana;
  const admin = await server.client();
  const permissions = [{ permission: 'read', database: 'defaultdb' }];
  await admin.users.create({ user: 'ada', password: 'the password of ada', sysadmin: false, permissions });
  using ada = new NodeClient({ host: '127.0.0.1', port: server.port });
  await ada.login('ada', 'the password of ada');
  // What the same answers take when clients read them.
  const before = await peakMemoryBytes(server.processId, () => Promise.all([ask(hrana), ask(hrana)]));
  const peak = await peakMemoryBytes(server.processId, async () => {
    for (let client = 0; client < 40; client += 1) {
      askAndStop(t, hrana, '/defaultdb/v3/pipeline', pipeline);
    }
    await until('the user has too much', async () => (await metric(hrana, 'user_unread_bytes')) >= 64 * mebibyte);
    await until('no request runs', async () => (await metric(hrana, 'hrana_http_requests')) === 0);
    const { results } = await ada.execute('defaultdb', [{ sql: 'SELECT count(*) FROM t' }]);
    assert.deepEqual(results[0]?.rows, [[BigInt(rowsOfTheTable)]]);
  });
  assert.ok(peak - before < 400 * mebibyte, `the server has grown by ${Math.round((peak - before) / mebibyte)} MiB`);
});

test('a client that reads nothing is disconnected, by whatever way it is sent, and one that reads slowly is not', async (t) => {
  const hrana = await startServer(t, '--unread-timeout=6500ms');
  const { server } = hrana;
  const start = { ...ExportStart.decode(new Uint8Array()), protocolMin: 1, protocolMax: 1, database: 'defaultdb' };
  start.durable = start.committed = { txId: 0, term: 0, hash: Buffer.alloc(32) };
  const { exportTx, exportSnapshot } = ReplicationService;
  const snapshot = { ...ExportSnapshotRequest.decode(new Uint8Array()), ...start, replicaId: 'deaf' };
  const query = { ...ExecuteRequest.decode(new Uint8Array()), database: 'defaultdb' };
  query.statements = [{ sql: selectAll, positional: [], named: [], exactNumbers: false }];
  const socket = await RawSocket.ready(hrana);
  t.after(() => socket.close());
  socket.send({ ...execute(selectAll), stream_id: 0 });
  socket.stopReading();
  const deaf = [
    askAndStop(t, hrana, '/defaultdb/v3/pipeline', pipeline),
    askAndStop(t, hrana, '/defaultdb/v3/cursor', cursor),
    callAndStop(t, hrana, QueryService.execute.path, QueryService.execute.requestSerialize(query)),
    callAndStop(
      t,
      hrana,
      AdminService.exportDatabase.path,
      AdminService.exportDatabase.requestSerialize({ database: 'defaultdb' }),
    ),
    callAndStop(t, hrana, exportSnapshot.path, exportSnapshot.requestSerialize(snapshot)),
    callAndStop(
      t,
      hrana,
      exportTx.path,
      exportTx.requestSerialize({ message: { $case: 'start', value: { ...start, replicaId: 'slow' } } }),
    ),
  ];
  const [answer, exported] = await Promise.all([readSlowly(hrana), exportSlowly(hrana)]);
  assert.ok(answer > rowsOfTheTable * mebibyte);
  assert.ok(exported > rowsOfTheTable * mebibyte);
  await until(
    'all are disconnected',
    async () => (await metric(hrana, 'unread_disconnects_total')) === deaf.length + 1,
  );
  await until('nothing is left', async () => (await metric(hrana, 'unread_bytes')) === 0);
  await until('no call is left', async () => (await metric(hrana, 'grpc_calls')) === 0);
  assert.equal((await new RawHttp(hrana).execute('SELECT 1')).rows.length, 1);
  await server.query('defaultdb', 'SELECT 1');
});

/** Reads at a pace at which the whole takes longer than a client may read nothing. */
async function slowly(parts: AsyncIterable<Uint8Array>): Promise<number> {
  let bytes = 0;
  let due = 0;
  for await (const part of parts) {
    bytes += part.length;
    if (bytes >= due) {
      due += 2 * mebibyte;
      await pause(600);
    }
  }
  return bytes;
}

async function readSlowly(hrana: HranaServer): Promise<number> {
  const body = JSON.stringify(pipeline);
  const headers = { authorization: `Bearer ${hrana.token}` };
  const response = await fetch(`${hrana.server.httpUrl}/defaultdb/v3/pipeline`, { method: 'POST', headers, body });
  return await slowly(response.body as ReadableStream<Uint8Array>);
}

async function exportSlowly({ server }: HranaServer): Promise<number> {
  using client = new NodeClient({ host: '127.0.0.1', port: server.port, token: await loginToken(server) });
  return await slowly(client.exportDatabase('defaultdb'));
}
