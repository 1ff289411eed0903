/** A node without a copy of a database answers its SQL, also while the database moves or its primary fails. */
import assert from 'node:assert/strict';
import { on } from 'node:events';
import { after, before, type TestContext, test } from 'node:test';
import { type Client, createClient } from '@libsql/client';
import { WebSocket } from 'ws';
import { connect } from '../../src/client/interface.ts';
import { NodeClient } from '../../src/grpc-client/interface.ts';
import { shortLease } from '../failover/group-fixture.ts';
import { endlessInsert } from '../large/workloads.ts';
import type { ServerProcess } from '../server-process.ts';
import { eventually, until } from '../until.ts';
import { PlacedCluster } from './placed-cluster.ts';

const database = 'shop';
const names = ['one', 'two', 'three', 'four'];
const cleanups: (() => unknown)[] = [];
let cluster: PlacedCluster;
let adminToken: string;

before(async () => {
  const scope = { after: (action: () => unknown) => void cleanups.push(action) };
  // The built-in databases take both places, so the nodes close any other that is unused for some seconds.
  const flags = ['--max-open-databases=2'];
  cluster = await PlacedCluster.start(
    scope,
    Object.fromEntries(names.map((name) => [name, flags])),
    { copies: 3 },
    shortLease,
  );
  const admin = await cluster.server('one').client();
  await admin.createDatabase({ database, role: '' });
  await cluster.server('one').execute(database, 'CREATE TABLE items (name TEXT, n INTEGER)');
  adminToken = await tokenOf('');
  await cluster.untilStill();
});

after(async () => {
  for (const cleanup of cleanups) {
    await cleanup();
  }
});

/** Creates a token, and waits until every node accepts it. */
async function tokenOf(user: string, scope: { database: string; permission: string }[] = []): Promise<string> {
  const { token } = await (await cluster.server('one').client()).users.createToken({ user, scope, ttlMs: 0 });
  for (const server of cluster.running) {
    await until('the token is accepted', async () => (await clusterView(server, token)).ok);
  }
  return token;
}

function clusterView({ httpUrl }: ServerProcess, token: string, name = database): Promise<Response> {
  return fetch(`${httpUrl}/v1/cluster/${name}`, { headers: { authorization: `Bearer ${token}` } });
}

async function nodeWithoutCopy(): Promise<ServerProcess> {
  const holders = await cluster.holders(database);
  return cluster.server(names.find((name) => !holders.includes(name)) ?? assert.fail('every node has a copy'));
}

async function primaryName(): Promise<string> {
  const view = await (await clusterView(await nodeWithoutCopy(), adminToken)).json();
  const { members } = view as { members: { name: string; role: string }[] };
  return members.find(({ role }) => role === 'primary')?.name ?? assert.fail('there is no primary');
}

function libsql(t: TestContext, { httpUrl }: ServerProcess, scheme: string, authToken = adminToken): Client {
  const client = createClient({ url: `${httpUrl.replace('http', scheme)}/${database}/`, authToken });
  t.after(() => client.close());
  return client;
}

async function count(client: Pick<Client, 'execute'>, name: string): Promise<unknown> {
  return (await client.execute({ sql: 'SELECT count(*) FROM items WHERE name = ?', args: [name] })).rows[0]?.[0];
}

function insert(name: string, n = 0) {
  return { sql: `INSERT INTO items VALUES ('${name}', ${n})` };
}

/** Sends one request of Hrana, and returns the text of its result. */
async function hrana({ httpUrl }: ServerProcess, request: object, path = `${database}/`): Promise<string> {
  const response = await fetch(`${httpUrl}/${path}v3/pipeline`, {
    method: 'POST',
    headers: { authorization: `Bearer ${adminToken}` },
    body: JSON.stringify({ requests: [request, { type: 'close' }] }),
  });
  return await response.text();
}

for (const scheme of ['http', 'ws']) {
  test(`a node without a copy answers statements and transactions over ${scheme}`, async (t) => {
    const client = libsql(t, await nodeWithoutCopy(), scheme);
    await client.execute(insert(scheme).sql);
    await client.batch([insert(scheme).sql, `WITH x AS (SELECT 1) ${insert(scheme).sql}`], 'write');
    assert.equal(await count(client, scheme), 3);
    await assert.rejects(client.execute('SELECT * FROM missing'), /no such table/);

    const undone = await client.transaction('write');
    await undone.execute(insert(scheme).sql);
    assert.equal(await count(undone, scheme), 4);
    await undone.rollback();

    // A deferred transaction reads one snapshot, and may write as long as what it has read is unchanged.
    const first = await client.transaction('deferred');
    const second = await client.transaction('deferred');
    assert.deepEqual([await count(first, scheme), await count(second, scheme)], [3, 3]);
    await first.execute(insert(scheme).sql);
    await first.commit();
    assert.equal(await count(second, scheme), 3);
    await assert.rejects(second.execute(insert(scheme).sql), /database is locked/);
    second.close();
    assert.equal(await count(client, scheme), 4);
  });
}

test('a running write is stopped through a node without a copy, on request and when its client goes away', async () => {
  const client = await (await nodeWithoutCopy()).client();
  const { activity } = await cluster.server(await primaryName()).client();
  const countRows = async () => cluster.server(await primaryName()).query(database, 'SELECT count(*) FROM items');
  const rowsBefore = await countRows();
  for (const code of ['QUERY_STOPPED', 'COMMIT_IN_DOUBT']) {
    const patience = new AbortController();
    const options = { signal: patience.signal, stopToken: 'mine' };
    const stopped = assert.rejects(client.execute(database, [{ sql: endlessInsert }], options), { code });
    await until('the write runs', async () => (await activity.progress(database)).length > 0);
    await (code === 'QUERY_STOPPED' ? client.activity.stop('mine') : patience.abort());
    await stopped;
    await until('the write has ended', async () => (await activity.list(database)).statements.length === 0);
  }
  assert.deepEqual(await countRows(), rowsBefore);
});

test('a node without a copy describes statements, and keeps positions and consistency levels', async () => {
  const entry = await nodeWithoutCopy();
  const txId = await entry.execute(database, insert('grpc').sql);
  const sql = "SELECT name FROM items WHERE name = 'grpc'";
  assert.deepEqual(await entry.query(database, sql, txId), [['grpc']]);
  const tooFar = { waitFor: { txId: txId + 1_000, term: 0 }, timeoutMs: 50 };
  await assert.rejects((await entry.client()).execute(database, [{ sql }], tooFar), { code: 'WAIT_TIMEOUT' });
  assert.match(await hrana(entry, { type: 'describe', sql }), /"decltype":"TEXT"/);
  const read = (server: ServerProcess, consistency: object) =>
    hrana(server, { type: 'execute', stmt: { sql, quorate: { consistency } } });
  assert.match(await read(entry, { level: 'bounded', max_lag_transactions: 0 }), /"value":"grpc"/);
  for (const server of cluster.running) {
    assert.match(await read(server, { level: 'linearizable' }), /"value":"grpc"/);
  }
});

test('a node without a copy refuses an unknown database, and a URL that names none', async () => {
  const entry = await nodeWithoutCopy();
  await assert.rejects(entry.query('missing', 'SELECT 1'), { code: 'DATABASE_NOT_FOUND' });
  assert.equal((await clusterView(entry, adminToken, 'missing')).status, 404);
  assert.match(await hrana(entry, { type: 'execute', stmt: { sql: 'SELECT 1' } }, ''), /no database name/);
});

test('neither a user nor a token that may only read can write through a node without a copy', async (t) => {
  const entry = await nodeWithoutCopy();
  const permissions = [{ database, permission: 'read' }];
  const admin = await cluster.server('one').client();
  await admin.users.create({ user: 'reader', password: 'only reads the shop', sysadmin: false, permissions });
  const hidden = `WITH x AS (SELECT 1) ${insert('denied').sql}`;
  for (const token of [await tokenOf('reader'), await tokenOf('', permissions)]) {
    const client = libsql(t, entry, 'http', token);
    using grpc = new NodeClient({ host: '127.0.0.1', port: entry.port, token });
    for (const sql of [insert('denied').sql, hidden]) {
      await assert.rejects(client.execute(sql), /write permission/);
      await assert.rejects(grpc.execute(database, [{ sql }]), { code: 'PERMISSION_DENIED' });
      const transaction = await client.transaction('deferred');
      assert.equal(await count(transaction, 'denied'), 0);
      await assert.rejects(transaction.execute(sql), /write permission/);
      transaction.close();
    }
    const asNode = { database, statements: [], waitForTxId: 0n, timeoutMs: 0, read: {} };
    await assert.rejects(grpc.read(asNode, { user: 'admin' }), { code: 'PERMISSION_DENIED' });
    assert.equal(await count(client, 'denied'), 0);
  }
});

test('a key takes effect once through all nodes, and belongs to its user', async (t) => {
  const entry = await nodeWithoutCopy();
  for (const server of [entry, ...cluster.running]) {
    await (await server.client()).execute(database, [insert('keyed')], { key: 'order-1' });
  }
  const client = libsql(t, entry, 'http');
  assert.equal(await count(client, 'keyed'), 1);
  const permissions = ['read', 'write'].map((permission) => ({ database, permission }));
  const admin = await cluster.server('one').client();
  await admin.users.create({ user: 'writer', password: 'writes to the shop', sysadmin: false, permissions });
  using other = new NodeClient({ host: '127.0.0.1', port: entry.port, token: await tokenOf('writer') });
  await other.execute(database, [insert('keyed')], { key: 'order-1' });
  assert.equal(await count(client, 'keyed'), 2);
});

/** Writes and reads in every way until it is stopped. Each round must see all rows of the earlier ones. */
class SteadyClient {
  #rounds = 0;
  #isStopped = false;
  readonly #running: Promise<void>;

  constructor(round: (number: number) => Promise<void>) {
    const run = async () => {
      for (; !this.#isStopped; this.#rounds += 1) {
        await round(this.#rounds);
      }
    };
    this.#running = run();
    this.#running.catch(() => {});
  }

  static of(client: Client, name: string): SteadyClient {
    return new SteadyClient(async (round) => {
      await client.execute(insert(name).sql);
      assert.equal(await count(client, name), 2 * round + 1);
      const transaction = await client.transaction(round % 2 === 0 ? 'write' : 'deferred');
      assert.equal(await count(transaction, name), 2 * round + 1);
      await transaction.execute(insert(name).sql);
      await transaction.commit();
    });
  }

  /** Waits for two more rounds; fails if any has. */
  async goesOn(): Promise<void> {
    const wanted = this.#rounds + 2;
    let hasEnded = false;
    const ended = this.#running.finally(() => {
      hasEnded = true;
    });
    await Promise.race([ended, until('the client goes on', () => hasEnded || this.#rounds >= wanted)]);
    await (hasEnded ? ended : undefined);
  }

  async stop(): Promise<void> {
    this.#isStopped = true;
    await this.#running;
  }
}

test('clients see no error while the database leaves their node or arrives on it', async (t) => {
  const arriving = await nodeWithoutCopy();
  const drained = await primaryName();
  const following = await connect({ nodes: [arriving.httpUrl], database, token: adminToken });
  t.after(() => following.close());
  const primaryOfClient = () => following.topology.members.find(({ role }) => role === 'primary')?.name;
  assert.equal(primaryOfClient(), drained);
  const clients = [cluster.server(drained), arriving].flatMap((server) =>
    ['http', 'ws'].map((scheme) => SteadyClient.of(libsql(t, server, scheme), `${scheme}-${server.port}`)),
  );
  clients.push(
    new SteadyClient(async (round) => {
      await following.run(insert('following').sql);
      assert.equal((await following.all("SELECT n FROM items WHERE name = 'following'")).length, round + 1);
    }),
  );
  t.after(() => Promise.allSettled(clients.map((client) => client.stop())));
  const goOn = () => Promise.all(clients.map((client) => client.goesOn()));
  await goOn();
  await cluster.change({ drain: { node: drained, scope: 'copies' } });
  await cluster.untilStill(({ nodes }) => nodes.some(({ name, copies }) => name === drained && copies === 0));
  await goOn();
  await Promise.all(clients.map((client) => client.stop()));
  assert.equal(await nodeWithoutCopy(), cluster.server(drained));
  // The planner can move the primary once more after the drain, and the client learns of each move a moment later.
  await until('the client knows the primary', async () => primaryOfClient() === (await primaryName()));
});

/** Creates a database with one row that a certain node leads. */
async function createLedBy(name: string, primary: string, entry: ServerProcess): Promise<void> {
  const admin = await entry.client();
  await admin.createDatabase({ database: name, role: '' });
  await entry.execute(name, 'CREATE TABLE items (name TEXT, n INTEGER)', insert('before').sql);
  const { leader } = await eventually(
    () => cluster.group(name),
    ({ members }) => members.every(({ learner }) => !learner),
  );
  if (leader !== cluster.server(primary).ready.nodeId) {
    await admin.groups.switchover({ database: name, to: primary, dryRun: false });
  }
}

test('when the primary fails, requests wait for the next one, also for idle databases, and a change stream reports it', async (t) => {
  const entry = await nodeWithoutCopy();
  const primary = await primaryName();
  const socket = new WebSocket(`${entry.httpUrl}/v1/changes/${database}`, {
    headers: { authorization: `Bearer ${adminToken}` },
  });
  t.after(() => socket.terminate());
  const messages = on(socket, 'message', { close: ['close'] });
  await messages.next();
  const idle = ['written', 'read'];
  await Promise.all(idle.map((name) => createLedBy(name, primary, entry)));
  const isIdleEverywhere = async () => {
    const statuses = await Promise.all(cluster.running.map(async (server) => (await server.client()).status()));
    return statuses.every(({ databases }) =>
      databases.every((one) => !idle.includes(one.database) || one.state === 'idle'),
    );
  };
  await until('the databases are idle', isIdleEverywhere);
  await cluster.stop(primary, 'SIGKILL');

  const admin = await entry.client();
  const stmt = { sql: 'SELECT name FROM items', quorate: { consistency: { level: 'linearizable' } } };
  const [linearizable] = await Promise.all([
    hrana(entry, { type: 'execute', stmt }, 'read/'),
    ...[database, 'written'].map((name) => admin.execute(name, [insert('failover')], { key: 'after the failure' })),
  ]);
  assert.match(linearizable, /"value":"before"/);
  for (const name of [database, 'written']) {
    assert.deepEqual(await entry.query(name, "SELECT name FROM items WHERE name = 'failover'"), [['failover']]);
  }
  assert.match(String((await Array.fromAsync(messages)).at(-1)), /"error".*UNAVAILABLE/);
});
