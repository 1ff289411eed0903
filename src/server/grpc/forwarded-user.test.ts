import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { TcpProxy } from '../../../test/faults/tcp-proxy.ts';
import { clusterDefaults, nodeDefaults } from '../../../test/node-options.ts';
import { RandomSource } from '../../../test/random-source.ts';
import { firstSeed } from '../../../test/seeds.ts';
import { patienceMs, until } from '../../../test/until.ts';
import { NodeClient, RemoteDatabase, RemoteWriter } from '../../grpc-client/interface.ts';
import { Node } from '../../node/interface.ts';
import { QueryClient } from '../../proto/interface.ts';
import { ConnectionPool } from '../../replication/interface.ts';
import { createNodeRuntime } from '../../runtime/interface.ts';
import { keyWithOwner } from '../../sqlite/interface.ts';
import { GrpcServer } from './grpc-server.ts';
import { rpcContext } from './rpc.ts';

const runtime = createNodeRuntime();
const database = 'defaultdb';
const password = 'a password of this test';
const clusterSecret = 'the secret that all nodes of this test share';

/** A primary in this process, and connections of its users. */
async function primary(t: TestContext) {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-forwarded-'));
  const node = await Node.open(
    {
      ...nodeDefaults,
      limits: { ...nodeDefaults.limits, maxUserUnreadBytes: 2 * 1024 * 1024 },
      directory,
      adminPassword: password,
      cluster: { ...clusterDefaults, clusterSecret },
    },
    runtime,
  );
  await node.start(undefined);
  const server = await GrpcServer.listen(rpcContext(node), { host: '127.0.0.1', port: 0 });
  t.after(async () => {
    await server.close(0);
    await node[Symbol.asyncDispose]();
    rmSync(directory, { recursive: true, force: true });
  });
  const loggedIn = async (user: string, secret = password) => {
    const client = new NodeClient({ host: '127.0.0.1', port: server.address.port });
    t.after(() => client[Symbol.dispose]());
    const { token } = await client.login(user, secret);
    return { client, token };
  };
  /** Forwards writes with the login of this user, as a replica does. */
  const forwarder = async (user: string, secret?: string) => {
    const { token } = await loggedIn(user, secret);
    const connect = () => new NodeClient({ host: '127.0.0.1', port: server.address.port, token });
    const connection = async () => ({ client: connect(), database, tokenRefused: () => {} });
    return new RemoteWriter(connection, { ...node.runtime, waitMs: patienceMs });
  };
  return { node, server, loggedIn, forwarder };
}

test('a forwarded write counts for its user if a member of the cluster forwards it, and else for the user who sent it', async (t) => {
  const { node, loggedIn, forwarder } = await primary(t);
  const { client: admin } = await loggedIn('admin');
  await admin.execute(database, [{ sql: 'CREATE TABLE t (id INTEGER PRIMARY KEY)' }]);
  for (const user of ['ada', 'eve']) {
    await admin.users.create({ user, password, sysadmin: false, permissions: [{ permission: 'write', database }] });
  }
  const { client: ada } = await loggedIn('ada');
  const member = await forwarder('$cluster', clusterSecret);
  const eve = await forwarder('eve');
  const { writer } = node.databases.require(database);
  const transact = t.mock.method(writer, 'transact');
  const begin = t.mock.method(writer, 'begin');
  const insert = [{ sql: 'INSERT INTO t DEFAULT VALUES' }];
  const keyOf = (user: string) => ({ user, key: keyWithOwner('order-1', user) });

  const { txId } = await ada.execute(database, insert, { key: 'order-1' });
  assert.equal((await member.transact(insert, keyOf('ada'))).position.txId, txId);
  assert.equal((await member.transact(insert, keyOf('bob'))).position.txId, txId + 1);
  assert.equal((await eve.transact(insert, keyOf('ada'))).position.txId, txId + 2);
  assert.equal((await eve.transact(insert, keyOf('eve'))).position.txId, txId + 3);
  assert.deepEqual(
    transact.mock.calls.map(({ arguments: [, options] }) => options?.user),
    ['ada', 'ada', 'bob', 'eve', 'eve'],
  );

  for (const forwarding of [member, eve]) {
    const transaction = await forwarding.begin({ user: 'bob' });
    await transaction.run({ sql: 'INSERT INTO t DEFAULT VALUES' });
    const commit = transaction.commit(keyWithOwner('order-1', 'bob'));
    await (forwarding === member ? assert.rejects(commit, { code: 'TRANSACTION_CLOSED' }) : commit);
  }
  assert.deepEqual(
    begin.mock.calls.map(({ arguments: [options] }) => options?.user),
    ['bob', 'eve'],
  );
});

/** A database as another node of the cluster reaches it. */
async function remote(t: TestContext, { sharesStream }: { sharesStream: boolean }) {
  const { node, server, loggedIn } = await primary(t);
  const { token } = await loggedIn('$cluster', clusterSecret);
  const link = await TcpProxy.listen({ targetPort: server.address.port });
  t.after(() => link[Symbol.asyncDispose]());
  const options = { host: '127.0.0.1', port: link.port, token, connections: new ConnectionPool(runtime), sharesStream };
  const connect = async () => ({ client: new NodeClient(options), database, tokenRefused: () => {} });
  const db = new RemoteDatabase(connect, { ...runtime, waitMs: patienceMs });
  await db.transact([{ sql: 'CREATE TABLE t (id INTEGER PRIMARY KEY, v)' }]);
  return { node, server, link, db };
}

test('random requests have the same outcomes on a shared stream as in calls of their own', async (t) => {
  const calls = t.mock.method(QueryClient.prototype, 'execute').mock;
  const count = 150;
  const outcomesOf = async (sharesStream: boolean) => {
    const { db } = await remote(t, { sharesStream });
    const random = new RandomSource(firstSeed);
    const outcomes: unknown[] = [];
    for (let step = 0; step < count; step += 1) {
      const id = random.pick([1, 2, 3, 4, 5]);
      const value = random.pick([null, 1.5, 2n ** 60n, 'é', new Uint8Array(3), 'x'.repeat(70_000)]);
      const statement = random.pick([
        { sql: 'INSERT INTO t VALUES (?, ?) RETURNING *', parameters: [id, value] },
        { sql: `DELETE FROM t WHERE id = ${id}` },
        { sql: 'SELECT * FROM t' },
        { sql: 'SELECT missing' },
      ]);
      const user = random.pick(['ada', 'bob']);
      const key = random.pick([undefined, undefined, keyWithOwner(`key-${id}`, user)]);
      const send = random.pick([() => db.read([statement], { user }), () => db.transact([statement], { user, key })]);
      outcomes.push(await send().catch((error) => error.serialize()));
    }
    return outcomes;
  };
  const streamed = await outcomesOf(true);
  assert.ok(calls.callCount() < count / 2);
  assert.deepEqual(streamed, await outcomesOf(false));
});

test('a write runs once if the shared stream closes before it, and is in doubt if the stream breaks', async (t) => {
  const { node, server, link, db } = await remote(t, { sharesStream: true });
  const calls = t.mock.method(QueryClient.prototype, 'execute').mock;
  const count = async () =>
    (await db.read([{ sql: 'SELECT count(*) FROM t' }], { user: 'ada' })).results[0]?.rows[0]?.[0];
  const untilStreamed = () =>
    until('the stream is used', async () => {
      calls.resetCalls();
      await count();
      return calls.callCount() === 0;
    });
  const insert = () => db.transact([{ sql: 'INSERT INTO t DEFAULT VALUES' }]);

  await untilStreamed();
  link.block('toTarget');
  const late = insert();
  await until('the idle stream has closed', () => calls.callCount() === 1);
  link.heal();
  await late;
  assert.equal(await count(), 1n);

  await untilStreamed();
  const endless = { sql: 'WITH RECURSIVE n AS (SELECT 1 UNION ALL SELECT 1 FROM n) SELECT count(*) FROM n' };
  const cancellation = new AbortController();
  const reading = db.read([endless], { user: 'ada', signal: cancellation.signal });
  assert.equal(await count(), 1n);
  cancellation.abort();
  await assert.rejects(reading, { code: 'CANCELLED' });
  await until('nothing runs', () => server.usage.calls === 0);

  await untilStreamed();
  const committed = () => node.databases.require(database).positions().commit;
  const before = committed();
  link.block('toClient');
  const unanswered = insert();
  await until('the write is committed', () => committed() > before);
  link.reset();
  await assert.rejects(unanswered, { code: 'COMMIT_IN_DOUBT' });
});

test('the large answers of one user fail no write of another on the shared stream', async (t) => {
  const { db } = await remote(t, { sharesStream: true });
  const insert = (user: string, bytes: number) =>
    db.transact([{ sql: `INSERT INTO t DEFAULT VALUES RETURNING zeroblob(${bytes})` }], { user });
  await until('an answer is dropped', async () => {
    const large = Promise.all([1, 2, 3, 4].map(() => insert('ada', 3e6).catch(({ code }) => code)));
    await insert('bob', 1);
    return (await large).includes('COMMIT_IN_DOUBT');
  });
});

test('a server that stops answers its running requests', async (t) => {
  for (const sharesStream of [false, true]) {
    const { node, server, db } = await remote(t, { sharesStream });
    const { writer } = node.databases.require(database);
    const blocking = await writer.begin();
    const calls = t.mock.method(writer, 'transact').mock;
    const writing = db.transact([{ sql: 'INSERT INTO t DEFAULT VALUES' }]);
    await until('the write waits', () => calls.callCount() > 0);
    await Promise.all([server.close(patienceMs), blocking.rollback(), writing]);
  }
});

test('a forwarded write is withdrawn when its client gives up, also on the shared stream', async (t) => {
  const { node, db } = await remote(t, { sharesStream: true });
  const calls = t.mock.method(QueryClient.prototype, 'execute').mock;
  const blocking = await node.databases.require(database).writer.begin();
  await until('a write on the stream is withdrawn', async () => {
    calls.resetCalls();
    const patience = new AbortController();
    const writing = db.transact([{ sql: 'INSERT INTO t DEFAULT VALUES' }], { signal: patience.signal });
    await until('the write waits', () => node.activity.statements.length === 1);
    patience.abort();
    await assert.rejects(writing);
    await until('the write has ended', () => node.activity.statements.length === 0);
    return calls.callCount() === 0;
  });
  await blocking.rollback();
  assert.equal((await db.transact([{ sql: 'DELETE FROM t' }])).results[0]?.changes, 0);
});

test('a signal withdraws writes that wait, also large ones that are held back, but ends none that has begun', async (t) => {
  const { node } = await remote(t, { sharesStream: false });
  const { writer } = node.databases.require(database);
  const patience = new AbortController();
  const { signal } = patience;
  const begun = await writer.begin({ signal });
  const large = { sql: 'INSERT INTO t (v) VALUES (?)', parameters: [new Uint8Array(12 * 1024 * 1024)] };
  const waiting = [writer.begin({ signal }), ...[1, 2, 3].map(() => writer.transact([large], { signal }))];
  patience.abort();
  await Promise.all(waiting.map((write) => assert.rejects(write, { code: 'QUERY_STOPPED' })));
  await begun.run({ sql: 'INSERT INTO t DEFAULT VALUES' });
  await begun.commit();
  assert.equal((await writer.transact([{ sql: 'DELETE FROM t' }])).results[0]?.changes, 1);
});
