/** A program with a client for each of many databases. */
import assert from 'node:assert/strict';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import type { ClientRequest } from 'node:http';
import type { Socket } from 'node:net';
import { after, type TestContext, test } from 'node:test';
import { type ConnectOptions, connect, type FollowingClient } from 'quorate/client';
import { fastPathsVariable } from '../../src/runtime/interface.ts';
import { adminPassword, ServerFixture } from '../server-process.ts';
import { eventually, until } from '../until.ts';
import { createLog, HandmadeGroup } from './group.ts';

const streamsPerConnection = 8;
const server = await new ServerFixture({ after }).start(
  'server',
  `--hrana-max-connection-streams=${streamsPerConnection}`,
  '--hrana-max-connection-requests=256',
  '--hrana-max-request-bytes=1MiB',
);
const admin = await server.client();
const names = Array.from({ length: 12 }, (_, index) => `tenant-${index}`);
for (const database of names) {
  await admin.createDatabase({ database, role: '' });
  await server.execute(database, createLog, `CREATE VIEW me AS SELECT '${database}' AS "${database}"`);
}
const [first = '', second = ''] = names;

async function open(t: TestContext, database: string, options?: Partial<ConnectOptions>): Promise<FollowingClient> {
  const db = await connect({ nodes: [server.httpUrl], database, user: 'admin', password: adminPassword, ...options });
  t.after(() => db.close());
  return db;
}

/** Records the HTTP requests of this process, including the handshakes of WebSockets. */
function watchRequests(t: TestContext) {
  const requests: ClientRequest[] = [];
  const record = (message: unknown) => requests.push((message as { readonly request: ClientRequest }).request);
  subscribe('http.client.request.start', record);
  t.after(() => unsubscribe('http.client.request.start', record));
  const socketsOf = (some: readonly ClientRequest[]) => [...new Set(some.map(({ socket }) => socket as Socket))];
  return {
    count: (path: string) => requests.filter((request) => request.path === path).length,
    sockets: () => socketsOf(requests),
    webSockets: () => socketsOf(requests.filter((request) => request.hasHeader('upgrade'))),
  };
}

/** Begins a transaction that has written, and returns the function that commits it. */
async function begin(db: FollowingClient, entry: string): Promise<() => Promise<void>> {
  const begun = Promise.withResolvers<void>();
  const released = Promise.withResolvers<void>();
  const transaction = db.transaction(async (tx) => {
    await tx.run('INSERT INTO log (entry) VALUES (?)', [entry]);
    begun.resolve();
    await released.promise;
  });
  await Promise.race([begun.promise, transaction]);
  return () => {
    released.resolve();
    return transaction;
  };
}

for (const [fastPathsOff, logins, webSockets] of [
  ['', 1, 1],
  ['shared-connections', names.length, names.length],
] as const) {
  test(`each client reaches its own database, over ${webSockets} WebSockets for all of them`, async (t) => {
    t.mock.property(process, 'env', { ...process.env, [fastPathsVariable]: fastPathsOff });
    const requests = watchRequests(t);
    const clients = new Map<string, FollowingClient>();
    for (const name of names) {
      clients.set(name, await open(t, name));
    }
    // From the third round on, the reads are binary and have the same stored text.
    for (let round = 0; round < 4; round += 1) {
      for (const [name, db] of clients) {
        assert.deepEqual(await db.all('SELECT * FROM me'), [{ [name]: name }]);
      }
    }
    assert.equal(requests.count('/v1/login'), logins);
    assert.equal(requests.webSockets().length, webSockets);
    assert.equal(requests.sockets().length, 3 * webSockets, 'one each for the login, the polls and SQL');
    await Promise.all([...clients.values()].map((db) => db.close()));
    await until('all connections are closed', () => requests.sockets().every(({ destroyed }) => destroyed));
  });
}

test('an idle client polls no node and keeps no connection, unless the program listens to its topology', async (t) => {
  const requests = watchRequests(t);
  const limits = { topologyIntervalMs: 10, backoffInitialMs: 1, pingIntervalMs: 1_000, idleTimeoutMs: 100 };
  const idle = await open(t, first, { limits });
  await idle.all('SELECT 1');
  const listening = await open(t, second, { limits });
  listening.onTopologyChange(() => {});
  await until('the WebSocket is closed', () => requests.webSockets().every(({ destroyed }) => destroyed));
  const polls = (database: string) => requests.count(`/v1/cluster/${database}`);
  const idlePolls = polls(first);
  const listeningPolls = polls(second);
  await until('the other client has polled often', () => polls(second) > listeningPolls + 10);
  assert.equal(polls(first), idlePolls);
  assert.deepEqual(await idle.all('SELECT 1 AS one'), [{ one: 1 }]);
  assert.equal(idle.status().failedAttempts, 0);
  await until('it polls again', () => polls(first) > idlePolls);
});

test('transactions that hold all streams of a connection do not keep other clients waiting', async (t) => {
  const requests = watchRequests(t);
  const clients = await Promise.all(names.map((name) => open(t, name)));
  const commits = await Promise.all(clients.map((db) => begin(db, 'held')));
  assert.equal(requests.webSockets().length, Math.ceil(names.length / streamsPerConnection));
  await Promise.all(commits.map((commit) => commit()));
  await Promise.all(clients.flatMap((db) => Array.from({ length: 20 }, () => db.all('SELECT 1'))));
  assert.ok(clients.every((db) => db.status().failedAttempts === 0));
});

test('errors and the closing of a client end only its own requests and transactions', async (t) => {
  const requests = watchRequests(t);
  const [closing, neighbour, other] = await Promise.all([open(t, first), open(t, first), open(t, second)]);
  const commitOther = await begin(other, 'undisturbed');
  await assert.rejects(closing.all('SELECT ?', ['x'.repeat(2 ** 20)]), { code: 'MESSAGE_TOO_LARGE' });
  await assert.rejects(closing.all('SELECT nothing'), { code: 'SQL_ERROR' });
  const commitClosing = await begin(closing, 'rolled back');
  const waiting = closing.run('UPDATE log SET entry = entry');
  await until('the write is sent', () => closing.status().nodes[0]?.streams === 2);
  await Promise.all([assert.rejects(waiting, { code: 'COMMIT_IN_DOUBT' }), closing.close()]);
  await assert.rejects(commitClosing(), { code: 'COMMIT_IN_DOUBT' });
  await neighbour.run("INSERT INTO log (entry) VALUES ('rolled back')");
  await commitOther();
  assert.equal(requests.webSockets().length, 1);
});

test('a write that waits beyond its time limit does not run afterwards', async (t) => {
  const db = await open(t, first);
  const commit = await begin(db, 'holds the lock');
  const late = db.run("INSERT INTO log (entry) VALUES ('too late')", [], { timeoutMs: 200 });
  await assert.rejects(late, { code: 'COMMIT_IN_DOUBT' });
  // The node has seen the end of that write when it answers a later request on the same connection.
  await db.get('SELECT 1');
  await commit();
  assert.equal((await db.run("DELETE FROM log WHERE entry = 'too late'")).changes, 0);
});

test('thousands of waiting statements of one transaction do not hold up the transaction of another client', async (t) => {
  const [holder, eager] = await Promise.all([open(t, first), open(t, first)]);
  const commit = await begin(holder, 'first');
  const sent = Promise.withResolvers<void>();
  const entries = Array.from({ length: 2_000 }, (_, index) => `eager ${index}`);
  const transaction = eager.transaction(
    async (tx) => {
      const writes = entries.map((entry) => tx.run('INSERT INTO log (entry) VALUES (?)', [entry]));
      sent.resolve();
      await Promise.all(writes);
    },
    { deferred: true },
  );
  await sent.promise;
  await holder.all('SELECT 1');
  await commit();
  await transaction;
  const rows = await eager.all("SELECT entry FROM log WHERE entry LIKE 'eager%' ORDER BY id");
  assert.deepEqual(
    rows.map(({ entry }) => entry),
    entries,
  );
});

test('the waiting statements of several transactions together do not make the node stop reading their connection', async (t) => {
  const holder = await open(t, first);
  const others = await Promise.all([1, 2, 3].map(() => open(t, first)));
  const commit = await begin(holder, 'before the crowd');
  const haveBegun = Promise.withResolvers<void>();
  let begunCount = 0;
  const transactions = others.map((db) =>
    db.transaction(
      async (tx) => {
        begunCount += 1;
        if (begunCount === others.length) {
          haveBegun.resolve();
        }
        await haveBegun.promise;
        await Promise.all(Array.from({ length: 200 }, () => tx.run('DELETE FROM log WHERE id < 0')));
      },
      { deferred: true },
    ),
  );
  await haveBegun.promise;
  await holder.all('SELECT 1');
  await Promise.all([commit(), ...transactions]);
  assert.ok([holder, ...others].every((db) => db.status().failedAttempts === 0));
});

test('permissions are checked for each database, and other credentials get other connections', async (t) => {
  const requests = watchRequests(t);
  await (await open(t, first)).run('DELETE FROM log');
  await assert.rejects(open(t, first, { password: 'a wrong password' }), { code: 'UNAUTHENTICATED' });
  const login = { user: 'ada', password: 'the password of Ada' };
  await admin.users.create({ ...login, sysadmin: false, permissions: [] });
  const grant = (permission: string, database: string) => admin.users.grant({ user: 'ada', permission, database });
  await grant('write', first);
  await (await open(t, first, login)).run('DELETE FROM log');
  await assert.rejects(open(t, second, login), { code: 'PERMISSION_DENIED' });
  await grant('read', second);
  const reader = await open(t, second, login);
  assert.deepEqual(await reader.all('SELECT 1 AS one'), [{ one: 1 }]);
  await assert.rejects(reader.run('DELETE FROM log'), { code: 'PERMISSION_DENIED' });
  assert.equal(requests.webSockets().length, 2);
});

test('clients log in again when their shared token is revoked', async (t) => {
  const login = { user: 'bob', password: 'the password of Bob' };
  await admin.users.create({ ...login, sysadmin: false, permissions: [{ permission: 'write', database: '*' }] });
  const earlier = await open(t, first, login);
  await earlier.run('DELETE FROM log');
  await admin.users.revokeTokens('bob');
  const later = await open(t, second, login);
  await Promise.all([earlier, later].map((db) => db.run('DELETE FROM log')));
  await admin.users.revokeTokens('bob');
  await Promise.all([earlier, later].map((db) => db.run('DELETE FROM log')));
});

test('a client that was idle does not write to a primary that was replaced by hand', async (t) => {
  const group = await HandmadeGroup.start(t, []);
  const [replica] = group.replicas;
  assert.ok(replica !== undefined);
  const limits = { topologyIntervalMs: 10, probeIntervalMs: 60_000 };
  const db = await group.connect({ limits }, [group.primary, replica]);
  await db.run(createLog);
  await group.caughtUp(replica);
  await group.promote(replica);
  const listening = await group.connect({ limits }, [group.primary, replica]);
  const latencies = new Set<unknown>();
  await eventually(
    async () => latencies.add(listening.status().nodes[0]?.latencyMs).size,
    (polls) => polls > 3,
  );
  await db.run("INSERT INTO log (entry) VALUES ('new')");
  assert.deepEqual(await replica.query('defaultdb', 'SELECT entry FROM log'), [['new']]);
});

test('the first read of a client that prefers the primary goes there, although a replica has answered first', async (t) => {
  const group = await HandmadeGroup.start(t, []);
  const [replica] = group.replicas;
  assert.ok(replica !== undefined);
  const db = await group.connect({ limits: { probeIntervalMs: 60_000 }, readPreference: 'primary' }, [replica]);
  await db.get('SELECT 1');
  const connected = db.status().nodes.filter(({ isConnected }) => isConnected);
  assert.deepEqual(
    connected.map(({ nodeId }) => nodeId),
    [db.topology.primary],
  );
});
