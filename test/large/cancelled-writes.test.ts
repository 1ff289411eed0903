/** Ctrl-C, a client that goes away and a shutdown end a running write, and whoever still listens learns its outcome. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { globSync, readFileSync } from 'node:fs';
import process from 'node:process';
import { text } from 'node:stream/consumers';
import { after, before, describe, test } from 'node:test';
import { connect } from 'quorate/client';
import { RemoteTransaction } from '../../src/grpc-client/interface.ts';
import { FaultyDisk } from '../faults/faulty-disk.ts';
import { execute, RawSocket } from '../hrana/raw-client.ts';
import { HranaServer, loginToken } from '../hrana-server.ts';
import { nodeFlags, program } from '../program.ts';
import { adminPassword, follow, ServerFixture, type ServerProcess, shows } from '../server-process.ts';
import { until } from '../until.ts';
import { countItems, insertRows, manyRows, runawayUpdate } from './workloads.ts';

const database = 'defaultdb';
const createItems = 'CREATE TABLE items (id INTEGER PRIMARY KEY, name TEXT)';
const transaction = ['BEGIN', insertRows(1), runawayUpdate];

async function untilLongWrite(server: ServerProcess): Promise<void> {
  const { activity } = await server.client();
  await until('a long write runs', async () => (await activity.progress(database)).length > 0);
}

async function assertRolledBack(server: ServerProcess): Promise<void> {
  const { activity } = await server.client();
  await until('the write has ended', async () => (await activity.list(database)).statements.length === 0);
  await server.execute(database, 'DELETE FROM items WHERE id = 0');
  const rows = await server.query(database, 'SELECT count(*), min(length(name)) FROM items');
  assert.deepEqual(rows, [[BigInt(manyRows), 200n]]);
}

/** Runs a command, which gets SIGINT when the signal aborts, and returns its standard error. */
function run({ server, token }: HranaServer, args: readonly string[], signal: AbortSignal): Promise<string> {
  const env = { ...process.env, QUORATE_PORT: String(server.port), QUORATE_TOKEN: token };
  const child = spawn(process.execPath, [...nodeFlags, program, ...args], { env, stdio: ['ignore', 'ignore', 'pipe'] });
  signal.addEventListener('abort', () => child.kill('SIGINT'));
  return text(child.stderr);
}

function post({ server, token }: HranaServer, route: string, body: object, signal: AbortSignal | null = null) {
  const headers = { authorization: `Bearer ${token}`, 'quorate-stop-token': 'mine' };
  return fetch(server.httpUrl + route, { method: 'POST', headers, body: JSON.stringify(body), signal });
}

const connected = ({ httpUrl }: ServerProcess) =>
  connect({ nodes: [httpUrl], database, user: 'admin', password: adminPassword });

/** Sends a write, cancels it when the signal aborts, and checks what its client is told. */
type Way = (hrana: HranaServer, signal: AbortSignal) => Promise<void>;

function byCtrlC(...args: string[]): Way {
  return async (hrana, signal) => assert.match(await run(hrana, args, signal), /cancelled.*rolled back/s);
}

function overHttp(statements: readonly string[]): Way {
  const requests = statements.map((sql) => execute(sql));
  return (hrana, signal) => assert.rejects(post(hrana, '/v3/pipeline', { requests }, signal), { name: 'AbortError' });
}

const ways: Readonly<Record<string, Way>> = {
  'Ctrl-C in the shell': byCtrlC('shell', database, '-c', runawayUpdate),
  'Ctrl-C in a transaction': byCtrlC('shell', database, '-c', [...transaction, 'COMMIT'].join(';')),
  'Ctrl-C in a query': byCtrlC('query', database, runawayUpdate),
  'a closed HTTP connection': overHttp([runawayUpdate]),
  'a closed HTTP connection in a transaction': overHttp([...transaction, 'COMMIT']),
  'a stop token over HTTP': async (hrana, signal) => {
    signal.addEventListener('abort', () => void post(hrana, '/v1/activity/stop', { stopToken: 'mine' }));
    const response = await post(hrana, '/v2/pipeline', { requests: [execute(runawayUpdate)] });
    assert.match(await response.text(), /QUERY_STOPPED/);
  },
  'a closed WebSocket': async (hrana, signal) => {
    const socket = await RawSocket.ready(hrana);
    socket.send({ ...execute(runawayUpdate), stream_id: 0 });
    signal.addEventListener('abort', () => socket.close());
  },
  'a cancelled gRPC call': async ({ server }, signal) => {
    const write = (await server.client()).execute(database, [{ sql: runawayUpdate }], { signal });
    await assert.rejects(write, { code: 'COMMIT_IN_DOUBT' });
  },
  'a cancelled gRPC transaction': async ({ server }, signal) => {
    const remote = await RemoteTransaction.begin({ client: await server.client(), gone: signal }, database);
    await remote.run({ sql: insertRows(1) });
    await assert.rejects(remote.run({ sql: runawayUpdate }), { code: 'CANCELLED' });
  },
};

describe('a running write is rolled back', () => {
  const fixture = new ServerFixture({ after });
  let primary: ServerProcess;
  let replica: ServerProcess;

  before(async () => {
    primary = await fixture.start('primary');
    const filled = await primary.execute(database, createItems, insertRows(manyRows));
    replica = await fixture.start('replica', ...follow(primary));
    await replica.until(database, shows(filled));
    await (await replica.client()).updateDatabase({ database, replicationForwardWrites: true });
  });

  for (const target of ['the primary', 'a replica']) {
    for (const [name, way] of Object.entries(ways)) {
      test(`by ${name} on ${target}`, async () => {
        const server = target === 'the primary' ? primary : replica;
        const patience = new AbortController();
        const cancelled = way(new HranaServer(server, await loginToken(server)), patience.signal);
        await untilLongWrite(primary);
        patience.abort();
        await cancelled;
        await assertRolledBack(primary);
      });
    }
  }

  test('by the time limit of a client', async () => {
    await using db = await connected(primary);
    await db.get('SELECT 1');
    await assert.rejects(db.run(runawayUpdate, [], { timeoutMs: 2_000 }), { code: 'COMMIT_IN_DOUBT' });
    await assertRolledBack(primary);
  });
});

test('SIGTERM stops a runaway write, tells its client, and ends the server cleanly', async (t) => {
  const fixture = new ServerFixture(t);
  const server = await fixture.start('server', '--drain-timeout=500ms');
  await server.execute(database, createItems, insertRows(manyRows));
  await using db = await connected(server);
  const stopped = assert.rejects(db.run(runawayUpdate), { code: 'QUERY_STOPPED' });
  await untilLongWrite(server);
  assert.equal(await server.stop(), 0);
  await stopped;
  await assertRolledBack(await fixture.start('server'));
});

test('Ctrl-C during a commit reports that the write has committed, or that it is in doubt', async (t) => {
  const fixture = new ServerFixture(t);
  const disk = new FaultyDisk(fixture.root);
  const server = await fixture.startWith('server', { command: disk.serverCommand });
  await server.execute(database, createItems);
  const hrana = new HranaServer(server, await loginToken(server));
  const cancelDuringCommit = async () => {
    disk.set({ database, call: 'fdatasyncSync', effect: 'hang' });
    const patience = new AbortController();
    const output = run(hrana, ['query', database, insertRows(1)], patience.signal);
    await untilLongWrite(server);
    patience.abort();
    return await output;
  };
  const late = cancelDuringCommit();
  await until('the server is asked to stop it', () =>
    globSync(`${server.directory}/**/audit-*.jsonl`).some((file) =>
      readFileSync(file, 'utf8').includes('activity.stop'),
    ),
  );
  disk.repair();
  assert.match(await late, /too late to cancel/);
  assert.equal(await countItems(server, database), 1);
  assert.match(await cancelDuringCommit(), /may still be committed.*COMMIT_IN_DOUBT/);
  disk.repair();
});
