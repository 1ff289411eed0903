/** Members and hubs that are put back from copies of their folders, or run twice. */
import assert from 'node:assert/strict';
import { cpSync, rmSync } from 'node:fs';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { quorate } from '../command-line.ts';
import { linkTo } from '../faults/tcp-proxy.ts';
import { loginToken } from '../hrana-server.ts';
import { adminPassword, ServerFixture, type ServerProcess } from '../server-process.ts';
import { eventually } from '../until.ts';

const eager = ['--replication-refused-retry=100ms', '--replication-backoff-max=100ms'];

const joining = ['multi', 'join', 'shop'];
const subscribing = ['subscription', 'create', 'shop', '--publication', 'eu', '--writable'];

async function run(server: ServerProcess, ...args: string[]) {
  const env = { QUORATE_PORT: String(server.port), QUORATE_TOKEN: await loginToken(server) };
  return await quorate(args, { env });
}

async function command(server: ServerProcess, ...args: string[]): Promise<string> {
  const { exitCode, stdout, stderr } = await run(server, ...args);
  assert.equal(exitCode, 0, `${args.join(' ')}: ${stderr}`);
  return stdout;
}

const add = (server: ServerProcess, name: string) =>
  server.execute('shop', `INSERT INTO item (name) VALUES ('${name}')`);

const names = async (server: ServerProcess) =>
  (await server.query('shop', 'SELECT name FROM item ORDER BY name')).join();

const shows = (server: ServerProcess, expected: string) =>
  eventually(
    () => names(server),
    (found) => found === expected,
  );

/** A hub and the member berlin, which both have the row `first`. */
async function startBoth(t: TestContext, join: readonly string[]) {
  const fixture = new ServerFixture(t);
  const start = (name: string, ...args: string[]) => fixture.start(name, ...eager, ...args);
  const [hub, member] = await Promise.all([start('hub'), start('berlin', '--node-name=berlin')]);
  const client = await hub.client();
  await client.createDatabase({ database: 'shop', role: '' });
  await hub.execute('shop', 'CREATE TABLE item (id INTEGER PRIMARY KEY, name TEXT)');
  await client.multi.create('shop');
  await client.publications.create({ database: 'shop-eu', source: 'shop', tables: [{ name: 'item', columns: [] }] });
  const link = await linkTo(t, hub);
  const from = ['--from', `127.0.0.1:${link.port}`, '--from-password', adminPassword];
  await command(member, ...join, ...from);
  await add(member, 'first');
  await shows(hub, 'first');
  /** Stops a server, and copies its folder to the one of the server `copy`. */
  const copy = async (server: ServerProcess) => {
    await server.stop();
    cpSync(server.directory, path.join(fixture.root, 'copy'), { recursive: true });
  };
  return { fixture, start, copy, hub, member, link, from };
}

async function assertRefused(member: ServerProcess, pending: number): Promise<void> {
  const { multi } = await member.until(
    'shop',
    (status) => status.multi?.state === 'refused' && status.multi.pendingTransactions === pending,
  );
  assert.equal(multi?.lastError?.code, 'DIVERGED');
  assert.match(multi?.lastError?.message ?? '', /another copy of this member/);
  await assert.rejects(add(member, 'never merged'), { code: 'DIVERGED', message: /accepts no writes/ });
}

test('a member that was put back from a copy keeps its new writes, and the remedy brings them to the hub', async (t) => {
  const { fixture, start, copy, hub, member, link, from } = await startBoth(t, joining);
  await copy(member);
  const original = await start('berlin');
  await add(original, 'A');
  await shows(hub, 'A,first');
  await original.stop();
  link.refuse();
  const restored = await start('copy');
  for (const name of ['B1', 'B2', 'B3']) {
    await add(restored, name);
  }
  link.heal();
  await assertRefused(restored, 3);
  assert.deepEqual([await names(hub), await names(restored)], ['A,first', 'B1,B2,B3,first']);
  await hub.until('shop', ({ multi }) => multi?.lastError?.code === 'DIVERGED');
  assert.match((await run(hub, 'status', 'shop')).stdout, /a copy of the member berlin/);
  const { exitCode, stdout } = await run(restored, 'status', 'shop');
  assert.equal(exitCode, 14);
  assert.match(stdout, /put back from an older copy.*quorate database export/s);
  assert.match((await run(restored, 'multi', 'leave', 'shop')).stderr, /another copy of this member/);

  // The commands of docs/multi-primary.md.
  const file = path.join(fixture.root, 'shop.sqlite');
  await command(restored, 'database', 'export', 'shop', file);
  await command(restored, 'database', 'import', 'shop-restored', file);
  await command(restored, 'multi', 'leave', 'shop', '--force');
  await command(restored, 'database', 'delete', 'shop', '--yes');
  await command(hub, 'multi', 'remove', 'shop', 'berlin');
  await command(restored, ...joining, ...from);
  assert.match(await command(restored, 'restore-rows', 'shop', '--table', 'item'), /B1/);
  await command(restored, 'restore-rows', 'shop', '--table', 'item', '--apply', 'missing');
  // This row has the same key as A.
  await add(restored, 'B1');
  await shows(hub, 'A,B1,B2,B3,first');
});

test('a diverged member refuses writes after a restart too, while its hub is away', async (t) => {
  const { start, copy, hub, member } = await startBoth(t, joining);
  await copy(member);
  const original = await start('berlin');
  await add(original, 'A');
  await shows(hub, 'A,first');
  await original.stop();
  const restored = await start('copy');
  await assertRefused(restored, 0);
  const { commitTxId } = await hub.database('shop');
  await restored.until('shop-hub', ({ appliedTxId }) => appliedTxId >= commitTxId);
  await Promise.all([restored.stop(), hub.stop()]);
  await assert.rejects(add(await start('copy'), 'never merged'), { code: 'DIVERGED' });
});

test('a member that was restored from a backup keeps its new writes, also if rows of the hub have their keys', async (t) => {
  const { fixture, start, hub, member } = await startBoth(t, joining);
  await member.stop();
  const backups = pathToFileURL(path.join(fixture.root, 'backups')).href;
  const restored = await start('berlin', `--backup-to=${backups}`, '--backup-interval=20ms');
  await add(hub, 'H1');
  await shows(restored, 'H1,first');
  await command(restored, 'backup', 'status', 'shop', '--wait');
  const { appliedTxId } = await restored.database('shop');
  await add(restored, 'A');
  await shows(hub, 'A,H1,first');
  await command(restored, 'backup', 'status', 'shop', '--wait');
  await command(restored, 'restore', 'shop', '--as', 'shop', '--yes', `--to-tx=${appliedTxId}`);
  await shows(restored, 'A,H1,first');
  await add(restored, 'B');
  const [[key] = []] = await restored.query('shop', "SELECT id FROM item WHERE name = 'B'");
  await hub.execute('shop', `INSERT INTO item VALUES (${key}, 'same key')`, "INSERT INTO item VALUES (7, 'H2')");
  await shows(restored, 'A,B,H1,H2,first');
  const { multi } = await restored.until('shop', (status) => status.multi?.state === 'refused');
  assert.match(multi?.lastError?.hint ?? '', /restored from a backup/);
  await assert.rejects(add(restored, 'never merged'), { code: 'PERMISSION_DENIED', message: /accepts no writes/ });
  assert.equal(await names(hub), 'A,H1,H2,first,same key');
});

for (const [kind, join] of [
  ['member', joining],
  ['subscriber', subscribing],
] as const) {
  test(`of two running copies of a ${kind}, one continues, and the other one keeps its writes`, async (t) => {
    const { start, copy, hub, member, link } = await startBoth(t, join);
    await copy(member);
    link.refuse();
    const [one, other] = await Promise.all([start('berlin'), start('copy')]);
    await add(one, 'A');
    await add(other, 'B');
    link.heal();
    const merged = await eventually(
      () => names(hub),
      (found) => found !== 'first',
    );
    const [winner, loser, kept] = merged === 'A,first' ? [one, other, 'B,first'] : [other, one, 'A,first'];
    await assertRefused(loser, 1);
    await hub.until('shop', ({ multi }) => multi?.lastError?.code === 'DIVERGED');
    assert.equal(await names(loser), kept);
    await command(loser, 'multi', 'leave', 'shop', '--force');
    await add(winner, 'later');
    await shows(hub, `${merged},later`);
    assert.deepEqual(await hub.query('shop', 'SELECT * FROM quorate_conflicts'), []);
  });
}

test('a hub that was put back from a copy gets the writes of a member again, which then shows its rows', async (t) => {
  const { start, copy, hub, member } = await startBoth(t, joining);
  await copy(hub);
  const original = await start('hub', `--port=${hub.port}`);
  await add(member, 'A');
  await add(original, 'lost');
  await shows(original, 'A,first,lost');
  await shows(member, 'A,first,lost');
  await original.stop();
  rmSync(original.directory, { recursive: true });
  const restored = await start('copy', `--port=${hub.port}`);
  for (const name of ['H1', 'H2', 'H3']) {
    await add(restored, name);
  }
  await member.until('shop-hub', ({ replicator }) => replicator?.state === 'diverged');
  await command(member, 'database', 'rejoin', 'shop-hub');
  for (const server of [restored, member]) {
    await shows(server, 'A,H1,H2,H3,first');
  }
});
