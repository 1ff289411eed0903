/** A hub and two members as real servers. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { quorate } from '../command-line.ts';
import { loginToken } from '../hrana-server.ts';
import { nodeFlags, program } from '../program.ts';
import { adminPassword, ServerFixture, type ServerProcess } from '../server-process.ts';
import { eventually } from '../until.ts';

/** Flags by which a test need not wait for slow retries. */
const eager = ['--replication-refused-retry=100ms', '--replication-backoff-max=100ms'];

async function run(server: ServerProcess, args: readonly string[]) {
  const env = { QUORATE_PORT: String(server.port), QUORATE_TOKEN: await loginToken(server) };
  return await quorate([...args, '--json'], { env });
}

async function command(server: ServerProcess, ...args: string[]) {
  const { exitCode, stdout, stderr } = await run(server, args);
  assert.equal(exitCode, 0, stderr);
  return JSON.parse(stdout);
}

async function fails(message: RegExp, server: ServerProcess, ...args: string[]) {
  const { exitCode, stderr } = await run(server, args);
  assert.notEqual(exitCode, 0);
  assert.match(stderr, message);
}

const joining = (hub: ServerProcess, password = adminPassword) => [
  'multi',
  'join',
  'shop',
  '--from',
  `127.0.0.1:${hub.port}`,
  '--from-password',
  password,
];

const items = (server: ServerProcess) => server.query('shop', 'SELECT id, name, price FROM items ORDER BY id');

/** Waits until all servers have the same rows, and proves that each member equals its copy of the hub. */
async function converged(hub: ServerProcess, members: readonly ServerProcess[], names: readonly string[]) {
  const wanted = [...names].sort();
  for (const server of [hub, ...members]) {
    await eventually(
      async () => (await items(server)).map(([, name]) => String(name)).sort(),
      (found) => found.join() === wanted.join(),
    );
  }
  const expected = await items(hub);
  for (const member of members) {
    await eventually(
      () => items(member),
      (found) => JSON.stringify(found, text) === JSON.stringify(expected, text),
    );
    await eventually(
      async () => {
        const own = await member.digest('shop');
        const copy = await member.digest('shop-hub');
        return [own.split(' ')[1], copy.split(' ')[1]];
      },
      ([own, copy]) => own === copy,
    );
  }
  return expected;
}

const text = (_key: string, value: unknown) => (typeof value === 'bigint' ? String(value) : value);

/** What the consumers with one name have received that the members have for their own receivers. */
async function assertOwnMessages(t: TestContext, folder: string, members: readonly [ServerProcess, ServerProcess]) {
  const secret = path.join(folder, 'secret');
  writeFileSync(secret, `whsec_${Buffer.alloc(32, 1).toString('base64')}`);
  const received = new Map<string, string[]>();
  let status = 422;
  const receiver = createServer(async ({ url = '', headers }, response) => {
    received.set(url, [...(received.get(url) ?? []), ...(status === 200 ? [String(headers['webhook-id'])] : [])]);
    response.writeHead(status).end();
  });
  await new Promise<void>((resolve) => receiver.listen(0, '127.0.0.1', resolve));
  t.after(() => receiver.close());
  const start = async (server: ServerProcess, name: string) => {
    const url = `http://127.0.0.1:${(receiver.address() as AddressInfo).port}/${name}`;
    const args = ['changes', 'shop', '--consumer=mail', '--tables=items', '--retry-for=1ms', `--webhook=${url}`];
    const env = { ...process.env, QUORATE_PORT: String(server.port), QUORATE_TOKEN: await loginToken(server) };
    const flags = [...nodeFlags, program, ...args, `--secret-file=${secret}`, '--dead-letters'];
    const child = spawn(process.execPath, flags, { env, stdio: ['ignore', 'ignore', 'pipe'] });
    t.after(() => child.kill('SIGKILL'));
    await once(child.stderr, 'data');
    return child;
  };
  const [one, two] = members;
  const senders = [await start(one, 'one'), await start(two, 'two')] as const;
  // Each member has most of these numbers of transactions, with different rows.
  const rows = Array.from({ length: 8 }, (_, i) => i);
  await Promise.all(
    members.map(async (server, member) => {
      for (const row of rows) {
        await server.execute('shop', `INSERT INTO items (name) VALUES ('mail ${member} ${row}')`);
      }
    }),
  );
  const letters = 'SELECT id, json FROM quorate_dead_letters';
  const found = await eventually(
    () => one.query('shop', letters),
    (all) => all.join().split('"name":"mail').length - 1 === members.length * members.length * rows.length,
  );
  const own = async (server: ServerProcess) => Buffer.from((await server.database('shop')).databaseId).toString('hex');
  const wanted = await Promise.all(members.map(own));
  status = 200;
  await command(one, 'dead-letters', 'send', 'shop');
  await one.execute('shop', "DELETE FROM items WHERE name LIKE 'mail%'");
  await eventually(
    () => two.query('shop', letters),
    (all) => all.length === 0,
  );
  const ids = [...received.values()].flat();
  assert.ok(found.every(([id]) => ids.includes(String(id))));
  for (const [i, name] of ['/one', '/two'].entries()) {
    assert.ok(
      received.get(name)?.every((id) => id.startsWith(`mail-${wanted[i]}-`)),
      `${name}: ${ids.join()}`,
    );
  }

  await command(one, 'consumer', 'forget', 'shop', 'mail');
  senders[1].kill('SIGTERM');
  assert.deepEqual(await once(senders[1], 'exit'), [0, null]);
  await two.until('shop', ({ storage }) => storage?.consumers.some(({ name }) => name === 'mail') === true);
}

test('two members and their hub accept writes, work alone, and converge after every failure', async (t) => {
  const fixture = new ServerFixture(t);
  let [hub, one, two] = await Promise.all(
    ['hub', 'one', 'two'].map((name) => fixture.start(name, `--node-name=${name}`, ...eager)),
  );
  assert.ok(hub && one && two);
  await (await hub.client()).createDatabase({ database: 'shop', role: '' });
  await hub.execute('shop', 'CREATE TABLE items (id INTEGER PRIMARY KEY, name TEXT NOT NULL, price REAL)');
  await hub.execute('shop', "INSERT INTO items VALUES (1, 'cup', 5.5)");
  await command(hub, 'multi', 'create', 'shop');
  await fails(/cannot join the hub: wrong user name or password/, one, ...joining(hub, 'wrong'));
  // Nothing is left of that attempt.
  await assert.rejects(one.database('shop-hub'), { code: 'DATABASE_NOT_FOUND' });
  await Promise.all([command(one, ...joining(hub)), command(two, ...joining(hub))]);

  const add = (server: ServerProcess, name: string) =>
    server.execute('shop', `INSERT INTO items (name) VALUES ('${name}')`);
  await Promise.all([add(hub, 'a'), add(one, 'b'), add(two, 'c')]);
  // The schema belongs to the hub, where this runs.
  await one.execute('shop', 'ALTER TABLE items ADD COLUMN stock INTEGER');
  await one.execute('shop', "UPDATE items SET stock = 7 WHERE name = 'cup'");
  await converged(hub, [one, two], ['cup', 'a', 'b', 'c']);
  await assertOwnMessages(t, fixture.root, [one, two]);

  await hub.stop('SIGKILL');
  await one.until('shop', ({ multi }) => multi?.state === 'unreachable');
  await fails(/the hub cannot be reached/, one, 'verify', 'shop');
  const offline = { code: 'UNAVAILABLE', message: /the hub cannot be reached now/ };
  await assert.rejects(one.execute('shop', 'CREATE TABLE late (id INTEGER PRIMARY KEY)'), offline);
  await add(one, 'd');
  await one.execute('shop', "UPDATE items SET name = 'mug' WHERE id = 1");
  await two.execute('shop', "UPDATE items SET name = 'bowl' WHERE id = 1");
  // They are counted at the next attempt to push them.
  await one.until('shop', ({ multi }) => multi?.state === 'unreachable' && multi.pendingTransactions === 2);
  await one.stop('SIGKILL');
  one = await fixture.start('one', `--port=${one.port}`, ...eager);
  // It may not know yet that the hub has merged earlier ones.
  await one.until('shop', ({ multi }) => (multi?.pendingTransactions ?? 0) >= 2);
  hub = await fixture.start('hub', `--port=${hub.port}`, ...eager);
  // The later write wins.
  await converged(hub, [one, two], ['bowl', 'a', 'b', 'c', 'd']);
  await one.until('shop', ({ multi }) => multi?.pendingTransactions === 0);

  await add(two, 'e');
  await two.stop('SIGKILL');
  two = await fixture.start('two', `--port=${two.port}`, ...eager);
  await converged(hub, [one, two], ['bowl', 'a', 'b', 'c', 'd', 'e']);

  const conflicts = await command(two, 'conflicts', 'list', 'shop');
  assert.deepEqual(
    conflicts.map(({ table, key, lost }: Record<string, unknown>) => ({ table, key, lost })),
    [{ table: 'items', key: { id: 1 }, lost: { name: 'mug' } }],
  );
  const [{ member, writers }] = conflicts;
  assert.deepEqual([writers.kept.name, writers.lost.name], ['two', 'one']);
  // The members reconnect in either order, and the conflict arises when the hub merges the second of them.
  assert.equal(member, writers.lost.tx > writers.kept.tx ? 'one' : 'two');
  await command(two, 'conflicts', 'apply', 'shop', String(conflicts[0].id));
  await fails(/was already applied/, two, 'conflicts', 'apply', 'shop', String(conflicts[0].id));
  await converged(hub, [one, two], ['mug', 'a', 'b', 'c', 'd', 'e']);

  // The hub is lost for good: a replica of it takes its place.
  await hub.stop('SIGKILL');
  await command(two, 'database', 'update', 'shop-hub', '--role', 'primary', '--force');
  const address = [`--replication-primary-port=${two.port}`, '--replication-primary-database=shop-hub'];
  const credentials = ['--replication-primary-password', adminPassword];
  await command(one, 'database', 'update', 'shop-hub', ...address, ...credentials);
  await Promise.all([add(one, 'f'), add(two, 'g')]);
  for (const [server, name] of [
    [two, 'shop-hub'],
    [one, 'shop'],
    [two, 'shop'],
  ] as const) {
    await eventually(
      async () => (await server.query(name, "SELECT name FROM items WHERE name IN ('f', 'g') ORDER BY name")).join(),
      (found) => found === 'f,g',
    );
  }
});
