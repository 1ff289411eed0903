/** Chains, many replicas, loops, delays and changes of upstream with real servers. */
import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import type { CreateDatabaseRequest, DatabaseStatus, UpdateDatabaseRequest } from '../src/proto/interface.ts';
import { quorate } from './command-line.ts';
import { loginToken } from './hrana-server.ts';
import { adminPassword, ServerFixture, type ServerProcess, streams } from './server-process.ts';

const createItems = 'CREATE TABLE items (id INTEGER PRIMARY KEY, name TEXT NOT NULL)';
const insert = "INSERT INTO items (name) VALUES ('x')";
const hour = 3_600_000;

/** Flags by which a test need not wait for slow retries. */
const eager = ['--replication-refused-retry=100ms', '--replication-backoff-max=100ms'];

function replicaOf(upstream: ServerProcess, database: string, upstreamDatabase = database): CreateDatabaseRequest {
  return {
    database,
    role: '',
    replication: {
      enabled: true,
      primaryHost: '127.0.0.1',
      primaryPort: upstream.port,
      primaryDatabase: upstreamDatabase,
      primaryUsername: 'admin',
      primaryPassword: adminPassword,
    },
  };
}

async function create(server: ServerProcess, request: CreateDatabaseRequest): Promise<void> {
  await (await server.client()).createDatabase(request);
}

async function update(server: ServerProcess, request: UpdateDatabaseRequest): Promise<DatabaseStatus> {
  return await (await server.client()).updateDatabase(request);
}

async function follow(server: ServerProcess, database: string, upstream: ServerProcess): Promise<void> {
  const credentials = { primaryUsername: 'admin', primaryPassword: adminPassword };
  const address = { primaryHost: '127.0.0.1', primaryPort: upstream.port, primaryDatabase: database };
  await update(server, { database, replicationEnabled: true, ...address, ...credentials });
}

async function assertEqualAt(txId: number, expected: string, server: ServerProcess, database: string): Promise<void> {
  await server.until(database, ({ appliedTxId }) => appliedTxId >= txId);
  assert.equal(await server.digest(database), expected, `${server.directory} ${database}`);
}

const isRefused = ({ replicator }: DatabaseStatus) => replicator?.state === 'refused';

/** For the tests that kill nothing. Each of them has databases of its own. */
const shared = new ServerFixture({ after });
const startShared = (name: string) => shared.start(name, `--node-name=${name}`, ...eager);
const [a, b, c] = await Promise.all([startShared('a'), startShared('b'), startShared('c')]);

test('ten replicas of one primary are equal to it, and each is followed on its own', async () => {
  await create(a, { database: 'fanned', role: '' });
  await a.execute('fanned', createItems);
  const replicas = Array.from({ length: 10 }, (_, index) => ({
    server: index % 2 === 0 ? b : c,
    database: `copy-${index}`,
  }));
  for (const { server, database } of replicas) {
    await create(server, replicaOf(a, database, 'fanned'));
  }
  let txId = 0;
  for (let round = 0; round < 100; round += 1) {
    txId = await a.execute('fanned', insert);
  }
  const expected = await a.digest('fanned');
  for (const { server, database } of replicas) {
    await assertEqualAt(txId, expected, server, database);
  }
  const { replicas: attached } = await a.until('fanned', (status) =>
    status.replicas.every(({ appliedTxId }) => appliedTxId === txId),
  );
  assert.equal(new Set(attached.map(({ replicaId }) => replicaId)).size, 10);
});

test('a chain of three survives the kill of its middle, and only direct replicas count as acknowledging', async (t) => {
  const fixture = new ServerFixture(t);
  const primary = await fixture.start('primary');
  const first = await fixture.start('first', '--node-name=first');
  const middle = await fixture.start('middle', ...eager);
  const leaf = await fixture.start('leaf', '--node-name=leaf', ...eager);
  await create(primary, { database: 'shop', role: '' });
  await create(first, replicaOf(primary, 'shop'));
  await create(middle, replicaOf(first, 'shop'));
  await create(leaf, replicaOf(middle, 'shop'));
  let txId = await primary.execute('shop', createItems, insert);
  await assertEqualAt(txId, await primary.digest('shop'), leaf, 'shop');

  await middle.stop('SIGKILL');
  txId = await primary.execute('shop', insert);
  const back = await fixture.start('middle', `--port=${middle.port}`, ...eager);
  const expected = await primary.digest('shop');
  for (const server of [first, back, leaf]) {
    await assertEqualAt(txId, expected, server, 'shop');
  }

  // The leaf holds everything, and still nobody but the first replica is asked or counted.
  const blank = { level: 'sync', acks: 1, whenShort: '', degradeAfterMs: 0, timeoutMs: 300 };
  await update(primary, { database: 'shop', acks: { ...blank, members: ['leaf'] } });
  await assert.rejects(primary.execute('shop', insert), { code: 'QUORUM_UNAVAILABLE' });
  await update(primary, { database: 'shop', acks: { ...blank, members: ['first'], timeoutMs: 20_000 } });
  const client = await primary.client();
  const { acks } = await client.execute('shop', [{ sql: insert }]);
  assert.equal(acks, 1);
  const { replicas } = await primary.database('shop');
  assert.deepEqual(
    replicas.map(({ replicaName }) => replicaName),
    ['first'],
  );
});

test('a replica changes its upstream live, at the top and at the foot of a chain, and goes on by position and hash', async () => {
  await create(a, { database: 'moved', role: '' });
  await create(b, replicaOf(a, 'moved'));
  await create(c, replicaOf(b, 'moved'));
  let txId = await a.execute('moved', createItems, insert);
  await c.until('moved', ({ appliedTxId }) => appliedTxId >= txId);
  const { databaseId } = await c.database('moved');

  await follow(c, 'moved', a);
  await follow(b, 'moved', c);
  txId = await a.execute('moved', insert);
  await assertEqualAt(txId, await a.digest('moved'), b, 'moved');
  const moved = await b.database('moved');
  assert.equal(moved.replicator?.upstream, `127.0.0.1:${c.port}/moved`);
  assert.deepEqual(moved.databaseId, databaseId);
  // All of the log is still there: nothing was copied anew.
  assert.equal(moved.tipTxId, txId);
});

test('a loop over two or three servers is refused with its path, and mends itself when it is opened', async () => {
  await create(a, { database: 'loop', role: '' });
  await create(b, replicaOf(a, 'loop'));
  await create(c, replicaOf(b, 'loop'));
  let txId = await a.execute('loop', createItems, insert);
  await c.until('loop', ({ appliedTxId }) => appliedTxId >= txId);

  await follow(b, 'loop', c);
  const refused = await b.until('loop', isRefused);
  assert.equal(refused.replicator?.lastError?.code, 'REPLICATION_LOOP');
  assert.match(refused.replicator?.reason ?? '', new RegExp(`${c.ready.nodeId}/loop`));
  assert.equal((await c.database('loop')).replicator?.state, 'streaming');

  // The same over all three: what was the primary becomes a replica of the last.
  await follow(b, 'loop', a);
  await b.until('loop', streams);
  await follow(a, 'loop', c);
  await a.until('loop', isRefused);

  await update(a, { database: 'loop', role: 'primary', force: true });
  await follow(b, 'loop', a);
  await b.until('loop', streams);
  await follow(c, 'loop', b);
  txId = await a.execute('loop', insert);
  await assertEqualAt(txId, await a.digest('loop'), c, 'loop');
});

test('two new replicas that follow each other are refused although neither has anything', async () => {
  await create(a, replicaOf(b, 'empty'));
  await create(b, replicaOf(a, 'empty'));
  const states = async () => [await a.database('empty'), await b.database('empty')];
  for (let found = await states(); !found.some(isRefused);) {
    found = await states();
  }
});

test('databases of one server that would follow each other are refused when they are made or changed', async () => {
  await create(a, replicaOf(a, 'one', 'two'));
  await assert.rejects(create(a, replicaOf(a, 'two', 'one')), { code: 'REPLICATION_LOOP' });
  await create(a, { database: 'two', role: '' });
  await create(a, replicaOf(a, 'three', 'one'));
  await assert.rejects(update(a, { database: 'two', replicationEnabled: true, ...upstreamFields(a, 'three') }), {
    code: 'REPLICATION_LOOP',
  });
  assert.equal((await a.database('two')).role, 'primary');
  const { stderr, exitCode } = await quorate(
    ['database', 'update', 'two', '--replication-enabled', '--replication-primary-database', 'one'].concat(
      ['--replication-primary-username=admin', `--replication-primary-password=${adminPassword}`],
      ['--port', String(a.port), '--token', await loginToken(a)],
    ),
  );
  assert.match(stderr, /REPLICATION_LOOP/);
  assert.equal(exitCode, 13);
});

function upstreamFields(server: ServerProcess, database: string) {
  const { primaryHost, primaryPort, primaryDatabase, primaryUsername, primaryPassword } =
    replicaOf(server, database).replication ?? {};
  return { primaryHost, primaryPort, primaryDatabase, primaryUsername, primaryPassword };
}

test('a delayed replica acknowledges at once, shows late, keeps its delay over a kill, and loses nothing when it is promoted', async (t) => {
  const fixture = new ServerFixture(t);
  const primary = await fixture.start('primary');
  // A pause of the primary or of this machine does not count as lag.
  const late = await fixture.start('late', '--heartbeat-interval=1m');
  const request = replicaOf(primary, 'shop');
  await create(primary, { database: 'shop', role: '' });
  assert.ok(request.replication);
  await create(late, { ...request, replication: { ...request.replication, delayMs: hour } });
  const settings = { level: 'sync', acks: 1, members: [], whenShort: '', degradeAfterMs: 0, timeoutMs: 20_000 };
  await update(primary, { database: 'shop', acks: settings });
  await primary.execute('shop', createItems);
  const txId = await primary.execute('shop', insert);

  const held = await late.until('shop', ({ durableTxId, commitTxId }) => durableTxId >= txId && commitTxId >= txId);
  assert.equal(held.appliedTxId, 0);
  assert.equal(held.replicator?.delayMs, hour);
  const lag = await late.until('shop', ({ replicator }) => replicator?.receivedLagTransactions === 0);
  assert.deepEqual([lag.replicator?.lagTransactions, lag.replicator?.receivedLagMs], [2, 0]);
  const { stdout } = await quorate(['status', 'shop', '--port', String(late.port), '--token', await loginToken(late)]);
  assert.match(stdout, /streaming, delay 1h\)/);
  assert.match(stdout, /on disk 0 tx, 0 B, 0 ms/);

  await late.stop('SIGKILL');
  const again = await fixture.start('late', `--port=${late.port}`);
  await again.until('shop', streams);
  assert.equal((await again.database('shop')).appliedTxId, 0);
  await update(again, { database: 'shop', role: 'primary', force: true });
  assert.deepEqual(await again.query('shop', 'SELECT count(*) FROM items'), [[1n]]);
});

test('a delay is changed live: a short one shows what is old enough, none shows everything', async () => {
  await create(a, { database: 'early', role: '' });
  const request = replicaOf(a, 'late', 'early');
  assert.ok(request.replication);
  await create(a, { ...request, replication: { ...request.replication, delayMs: hour } });
  const txId = await a.execute('early', createItems);
  await a.until('late', ({ durableTxId }) => durableTxId >= txId);
  assert.equal((await a.database('late')).appliedTxId, 0);
  await update(a, { database: 'late', replicationDelayMs: 1_000 });
  await a.until('late', ({ appliedTxId }) => appliedTxId === txId);
  const at = Date.now();
  const second = await a.execute('early', insert);
  await a.until('late', ({ appliedTxId }) => appliedTxId === second);
  assert.ok(Date.now() - at >= 1_000, 'the delay was kept');
  await update(a, { database: 'late', replicationDelayMs: hour });
  const third = await a.execute('early', insert);
  await a.until('late', ({ durableTxId }) => durableTxId >= third);
  assert.equal((await a.database('late')).appliedTxId, second);
  await update(a, { database: 'late', replicationDelayMs: 0 });
  await a.until('late', ({ appliedTxId }) => appliedTxId === third);
});
