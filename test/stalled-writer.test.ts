/** A statement that exceeds its time limit and cannot be interrupted holds the writer of one database, and nothing else. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseExposition } from './exposition.ts';
import { FaultyDisk } from './faults/faulty-disk.ts';
import { execute, RawHttp } from './hrana/raw-client.ts';
import { createDatabase, HranaServer, loginToken } from './hrana-server.ts';
import { uninterruptibleValue } from './large/workloads.ts';
import { ServerFixture, type ServerProcess } from './server-process.ts';
import { until } from './until.ts';

const endless = `SELECT ${uninterruptibleValue}`;

async function startWithTwo(fixture: ServerFixture, ...args: string[]): Promise<[ServerProcess, RawHttp]> {
  const server = await fixture.start(
    'server',
    '--writer-stall-timeout=1s',
    '--write-timeout=1s',
    '--probe-databases=other',
    ...args,
  );
  await server.execute('defaultdb', 'CREATE TABLE items (id INTEGER PRIMARY KEY, name TEXT)');
  const hrana = new HranaServer(server, await loginToken(server));
  await createDatabase(hrana, 'other');
  await server.execute('other', 'CREATE TABLE items (id INTEGER PRIMARY KEY)');
  return [server, new RawHttp(hrana)];
}

/** Runs a statement inside a transaction that writes; whatever becomes of its answer. */
async function holdWriter(http: RawHttp, sql: string): Promise<void> {
  const insert = execute("INSERT INTO items (name) VALUES ('not committed')");
  const { baton } = await http.pipeline([execute('BEGIN IMMEDIATE'), insert]);
  http.pipeline([execute(sql)], baton).catch(() => {});
}

async function ask(server: ServerProcess, path: string): Promise<{ status: number; reason?: string }> {
  const response = await fetch(server.httpUrl + path);
  const { reason } = (await response.json()) as { reason?: string };
  return reason === undefined ? { status: response.status } : { status: response.status, reason };
}

async function untilStatus(server: ServerProcess, path: string, wanted: number): Promise<void> {
  await until(`${path} answers ${wanted}`, async () => (await ask(server, path)).status === wanted);
}

async function metric(server: ServerProcess, name: string, database: string): Promise<number | undefined> {
  const families = parseExposition(await server.metrics());
  return families.get(name)?.samples.find(({ labels }) => labels['database'] === database)?.value;
}

/** How often the writer of `defaultdb` has stalled: a slow fsync counts, too. */
async function stalls(server: ServerProcess): Promise<number> {
  return (await metric(server, 'quorate_writer_stalls_total', 'defaultdb')) ?? 0;
}

/** How often the server has logged a text about `defaultdb`. */
function logged({ log }: ServerProcess, text: string): number {
  return log.split('\n').filter((line) => line.includes('"database":"defaultdb"') && line.includes(text)).length;
}

test('a writer that stands still is seen everywhere, the rest goes on, and SIGTERM ends the process', async (t) => {
  const fixture = new ServerFixture(t);
  const [server, http] = await startWithTwo(fixture, '--writer-stall-liveness', '--drain-timeout=2s');
  const kept = await server.execute('defaultdb', "INSERT INTO items (name) VALUES ('kept')");
  await untilStatus(server, '/liveness', 200);
  const before = await stalls(server);
  const ofOther = () => metric(server, 'quorate_writer_stalls_total', 'other');
  const ofOtherBefore = await ofOther();
  await holdWriter(http, endless);
  await untilStatus(server, '/primary', 503);
  assert.match((await ask(server, '/primary')).reason ?? '', /WRITER_STALLED/);
  for (const path of ['/readiness', '/liveness']) {
    assert.deepEqual(await ask(server, path), { status: 503, reason: 'stalled writer: a database' });
  }
  assert.equal((await server.database('defaultdb')).lastError?.code, 'WRITER_STALLED');
  assert.equal(await stalls(server), before + 1);
  assert.equal(await ofOther(), ofOtherBefore);
  assert.ok(((await metric(server, 'quorate_writer_silent_seconds', 'defaultdb')) ?? 0) >= 1);

  assert.deepEqual(await server.query('defaultdb', 'SELECT name FROM items'), [['kept']]);
  await server.execute('other', 'INSERT INTO items DEFAULT VALUES');
  await untilStatus(server, '/primary?database=other', 200);
  assert.deepEqual(await ask(server, '/read-only'), { status: 200 });

  const waiting = (await server.client()).execute('defaultdb', [{ sql: "INSERT INTO items (name) VALUES ('late')" }]);
  const refused = assert.rejects(waiting);
  assert.equal(await server.stop(), 'SIGKILL');
  await refused;
  // On a busy machine, another database may not have left its thread yet.
  assert.match(server.log, /"databases":\["defaultdb"[^\]]*\]/);
  assert.equal(logged(server, 'has been stuck in one statement'), before + 1);
  const again = await fixture.start('server');
  assert.equal((await again.database('defaultdb')).appliedTxId, kept);
  assert.deepEqual(await again.query('defaultdb', 'SELECT name FROM items'), [['kept']]);
  assert.deepEqual(await again.query('other', 'SELECT count(*) FROM items'), [[1n]]);
});

test('a writer that comes back is well again, and /liveness minds it only where that was asked for', async (t) => {
  const fixture = new ServerFixture(t);
  const disk = new FaultyDisk(fixture.root);
  const server = await fixture.startWith('server', {
    command: disk.serverCommand,
    args: ['--writer-stall-timeout=1s'],
  });
  const before = await stalls(server);
  disk.set({ database: 'defaultdb', call: 'fdatasyncSync', effect: 'hang' });
  const written = server.execute('defaultdb', 'CREATE TABLE items (id INTEGER PRIMARY KEY)');
  await until('the writer has stalled', async () => (await stalls(server)) > before);
  assert.deepEqual(await ask(server, '/liveness'), { status: 200 });
  disk.repair();
  await written;
  await untilStatus(server, '/primary', 200);
  await untilStatus(server, '/readiness', 200);
  assert.equal((await server.database('defaultdb')).lastError, undefined);
  const all = await stalls(server);
  assert.deepEqual([logged(server, 'has been stuck in one'), logged(server, 'has recovered')], [all, all]);
  assert.equal(await server.stop(), 0);
});

test('the stalls of a deleted database are forgotten', async (t) => {
  const fixture = new ServerFixture(t);
  const disk = new FaultyDisk(fixture.root);
  const server = await fixture.startWith('server', {
    command: disk.serverCommand,
    args: ['--writer-stall-timeout=3s'],
  });
  const client = await server.client();
  const count = () => metric(server, 'quorate_writer_stalls_total', 'other');
  await client.createDatabase({ database: 'other', role: '' });
  disk.set({ database: 'other', call: 'fdatasyncSync', effect: 'hang' });
  const written = server.execute('other', 'CREATE TABLE items (id INTEGER PRIMARY KEY)');
  await until('the writer has stalled', async () => ((await count()) ?? 0) > 0);
  disk.repair();
  await written;
  await client.deleteDatabase('other');
  await client.createDatabase({ database: 'other', role: '' });
  assert.equal(await count(), 0);
});
