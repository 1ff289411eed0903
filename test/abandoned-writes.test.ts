/** A write that waits behind a transaction is withdrawn when its client gives up, on every way to the writer. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { after, before, describe, test } from 'node:test';
import { credentials, Metadata } from '@grpc/grpc-js';
import { RemoteTransaction } from '../src/grpc-client/interface.ts';
import { ExecuteRequest, QueryClient, TransactionBegin } from '../src/proto/interface.ts';
import { batch, execute, RawSocket } from './hrana/raw-client.ts';
import { HranaServer, loginToken } from './hrana-server.ts';
import { follow, ServerFixture, type ServerProcess } from './server-process.ts';
import { until } from './until.ts';

const database = 'defaultdb';
const insert = 'INSERT INTO t VALUES (1)';

const servers = new ServerFixture({ after });
let primary: ServerProcess;
let replica: ServerProcess;

before(async () => {
  const patient = ['--transaction-idle-timeout=10m', '--transaction-total-timeout=10m', '--hrana-write-wait=10m'];
  primary = await servers.start('primary', ...patient, '--writer-queue-limit=4');
  const created = await primary.execute(database, 'CREATE TABLE t (a)');
  replica = await servers.start('replica', ...patient, ...follow(primary));
  await replica.until(database, ({ appliedTxId }) => appliedTxId >= created);
  await (await replica.client()).updateDatabase({ database, replicationForwardWrites: true });
});

/** Sends a write, and gives it up when the signal aborts. */
type Send = (hrana: HranaServer, signal: AbortSignal) => Promise<unknown>;

function overHttp(route: string, body: object): Send {
  return ({ server, token }, signal) =>
    fetch(`${server.httpUrl}${route}`, {
      method: 'POST',
      headers: { authorization: `Bearer ${token}`, 'content-type': 'application/json' },
      body: JSON.stringify(body),
      signal,
    });
}

function overWebSocket(request: object): Send {
  return async (hrana, signal) => {
    const socket = await RawSocket.ready(hrana);
    socket.send({ ...request, stream_id: 0 });
    signal.addEventListener('abort', () => socket.close());
  };
}

const ways: Readonly<Record<string, Send>> = {
  gRPC: async ({ server }, signal) => await (await server.client()).execute(database, [{ sql: insert }], { signal }),
  'a transaction over gRPC': async ({ server }, signal) =>
    await RemoteTransaction.begin({ client: await server.client(), gone: signal }, database),
  'a Hrana pipeline': overHttp('/v3/pipeline', { requests: [execute(insert), { type: 'close' }] }),
  'a list of statements': overHttp('/', { statements: [insert] }),
  'a WebSocket': overWebSocket(execute(insert)),
  'a transaction over a WebSocket': overWebSocket(batch(['BEGIN IMMEDIATE'], [insert], ['COMMIT'])),
};

/** The writes and transactions that wait for the primary's writer. */
async function waitingCount(): Promise<number> {
  return Number(/^quorate_writer_queue\{database="defaultdb"\} (\d+)$/m.exec(await primary.metrics())?.[1]);
}

function untilWaiting(count: number): Promise<unknown> {
  return until(`${count} requests wait for the writer`, async () => (await waitingCount()) === count);
}

/** Runs an action while a transaction has the write lock, and checks that nothing is written afterwards. */
async function behindTransaction(action: () => Promise<void>): Promise<void> {
  const holder = await RemoteTransaction.begin({ client: await primary.client() }, database);
  try {
    await action();
  } finally {
    await holder.rollback();
  }
  const { results } = await (await primary.client()).execute(database, [{ sql: 'DELETE FROM t RETURNING a' }]);
  assert.deepEqual(results[0]?.rows, []);
}

for (const target of ['the primary', 'a replica that forwards it']) {
  describe(`a write is withdrawn when its client gives up on ${target}`, () => {
    for (const [way, send] of Object.entries(ways)) {
      test(way, async () => {
        const server = target === 'the primary' ? primary : replica;
        const hrana = new HranaServer(server, await loginToken(server));
        await behindTransaction(async () => {
          const patience = new AbortController();
          send(hrana, patience.signal).catch(() => {});
          await untilWaiting(1);
          patience.abort();
          await untilWaiting(0);
        });
      });
    }
  });
}

test('a write is withdrawn when the deadline of its gRPC call passes', async (t) => {
  const client = new QueryClient(`127.0.0.1:${primary.port}`, credentials.createInsecure());
  t.after(() => client.close());
  const metadata = new Metadata();
  metadata.set('authorization', `Bearer ${await loginToken(primary)}`);
  const request = ExecuteRequest.decode(Buffer.alloc(0));
  const statements = [{ sql: insert, positional: [], named: [], exactNumbers: false }];
  await behindTransaction(async () => {
    await new Promise((resolve) => {
      client.execute({ ...request, database, statements }, metadata, { deadline: Date.now() + 200 }, resolve);
    });
    await untilWaiting(0);
  });
});

test('writes are withdrawn from a full queue', async () => {
  const client = await primary.client();
  await behindTransaction(async () => {
    const patience = new AbortController();
    for (let count = 0; count < 4; count += 1) {
      client.execute(database, [{ sql: insert }], { signal: patience.signal }).catch(() => {});
    }
    await untilWaiting(4);
    patience.abort();
    await untilWaiting(0);
  });
});

test('a write whose signal has aborted already is not sent, and is not in doubt', async () => {
  const write = (await primary.client()).execute(database, [{ sql: insert }], { signal: AbortSignal.abort() });
  await assert.rejects(write, { code: 'QUERY_STOPPED', message: /nothing was written/ });
});

test('a transaction whose client ends the stream after its commit, without waiting for answers, is committed', async () => {
  const client = await primary.client();
  const holder = await RemoteTransaction.begin({ client }, database);
  const begin = { ...TransactionBegin.decode(Buffer.alloc(0)), database };
  const stream = client.openTransaction();
  stream.write({ request: { $case: 'begin', value: begin } });
  stream.write({ request: { $case: 'run', value: { sql: insert, positional: [], named: [], exactNumbers: false } } });
  stream.end({ request: { $case: 'commit', value: true } });
  await once(stream.resume(), 'end');
  await holder.rollback();
  await until('the row is there', async () => (await primary.query(database, 'SELECT a FROM t')).length === 1);
});
