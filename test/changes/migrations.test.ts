/** Which streams survive a migration, through each interface, and what operators see of those that do not. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import type { ReadableStream } from 'node:stream/web';
import { after, before, type TestContext, test } from 'node:test';
import { type ChangedTransaction, type ChangeOptions, Quorate, type QuorateDatabase } from 'quorate';
import { connect } from 'quorate/client';
import { quorate } from '../command-line.ts';
import { nodeFlags, program } from '../program.ts';
import { adminPassword, ServerFixture, type ServerProcess } from '../server-process.ts';
import { until } from '../until.ts';

const fixture = new ServerFixture({ after });
let server: ServerProcess;
let env: { readonly QUORATE_PORT: string; readonly QUORATE_TOKEN: string };

before(async () => {
  server = await fixture.start('server');
  const { token } = await (await server.client()).login('admin', adminPassword);
  env = { QUORATE_PORT: String(server.port), QUORATE_TOKEN: token };
});

const schema = `CREATE TABLE orders (id INTEGER PRIMARY KEY, item TEXT);
  CREATE TABLE settings (id INTEGER PRIMARY KEY, value TEXT); INSERT INTO settings VALUES (1, 'a')`;

const migrations = {
  rebuild: `CREATE TABLE new_settings (id INTEGER PRIMARY KEY, value TEXT NOT NULL); INSERT INTO new_settings SELECT * FROM settings;
    DROP TABLE settings; ALTER TABLE new_settings RENAME TO settings`,
  rename: 'ALTER TABLE settings RENAME TO preferences',
  drop: 'DROP TABLE settings',
};

const order = "INSERT INTO orders (item) VALUES ('Teapot')";

async function createOnServer(database: string): Promise<QuorateDatabase> {
  await (await server.client()).createDatabase({ database, role: '' });
  const db = await connect({ nodes: [server.httpUrl], database, token: env.QUORATE_TOKEN });
  await db.exec(schema);
  return db;
}

async function firstOf(db: QuorateDatabase, options: ChangeOptions): Promise<ChangedTransaction> {
  for await (const transaction of db.changes(options)) {
    return transaction;
  }
  assert.fail('the stream has ended');
}

/** `continues` if the order arrives, otherwise the code of the error. */
async function outcomeOf(db: QuorateDatabase, options: ChangeOptions): Promise<string> {
  try {
    for await (const { changes } of db.changes(options)) {
      if (changes.some(({ op, source }) => op === 'c' && source.table === 'orders')) {
        break;
      }
    }
    return 'continues';
  } catch (error) {
    return (error as { code: string }).code;
  }
}

async function checkMigration(db: QuorateDatabase, migration: string): Promise<void> {
  const { token: copy } = await firstOf(db, { rows: true });
  const { position: plain } = await db.run("UPDATE settings SET value = 'b'");
  // Each token of a copy passes it on, also the one with which a stream begins.
  const { token: start } = await firstOf(db, { after: copy, heartbeats: true });
  const { token: later, changes } = await firstOf(db, { after: start });
  assert.equal(changes[0]?.transaction?.id, plain);
  await db.get('SELECT 1', [], { consistency: { position: later } });
  await db.exec(migration);
  await db.run(order);
  const cases: readonly [ChangeOptions, string][] = [
    [{ after: plain }, 'continues'],
    [{ after: plain, tables: ['orders', 'settings'] }, 'continues'],
    [{ after: plain, consumer: 'mail' }, 'continues'],
    [{ after: plain, ignoreDrops: false }, 'DIVERGED'],
    [{ after: plain, rows: true }, 'DIVERGED'],
    [{ after: copy }, 'DIVERGED'],
    [{ after: later }, 'DIVERGED'],
    [{ after: later, tables: ['orders'] }, 'continues'],
    [{ after: later, ignoreDrops: true }, 'continues'],
  ];
  for (const [options, expected] of cases) {
    assert.equal(await outcomeOf(db, options), expected, JSON.stringify(options));
  }
}

for (const [name, migration] of Object.entries(migrations)) {
  test(`a ${name} ends only the streams of copies, embedded and with quorate/client`, async () => {
    await using node = await Quorate.open({ directory: path.join(fixture.root, name) });
    const embedded = await node.openOrCreate('shop');
    await embedded.exec(schema);
    await checkMigration(embedded, migration);
    await using remote = await createOnServer(name);
    await checkMigration(remote, migration);
  });
}

/** The changes of whole tables up to the next order. */
async function tableChangesOf(db: QuorateDatabase, options: ChangeOptions): Promise<string[]> {
  const found: string[] = [];
  for await (const { changes } of db.changes(options)) {
    for (const { op, reason, renamedTo = '', source, before, after } of changes.filter((one) => one.op === 't')) {
      assert.deepEqual([op, before, after], ['t', null, null]);
      found.push(`${source.table} ${reason} ${renamedTo}`.trim());
    }
    if (changes.some(({ source }) => source.table === 'orders')) {
      break;
    }
  }
  return found;
}

test('a stream that continues reports a rebuilt, renamed or dropped table, embedded and with quorate/client', async () => {
  await using node = await Quorate.open({ directory: path.join(fixture.root, 'reported') });
  const embedded = await node.openOrCreate('shop');
  await embedded.exec(schema);
  await using remote = await createOnServer('reported');
  for (const db of [embedded, remote]) {
    const { position: after } = await db.run("UPDATE settings SET value = 'b'");
    await db.exec(`${migrations.rebuild}; ${migrations.rename}; DROP TABLE preferences`);
    await db.run(order);
    const rest = ['settings renamed preferences', 'preferences dropped'];
    assert.deepEqual(await tableChangesOf(db, { after }), [
      'settings dropped',
      'new_settings renamed settings',
      ...rest,
    ]);
    assert.deepEqual(await tableChangesOf(db, { after, tables: ['orders', 'settings'] }), [
      'settings dropped',
      ...rest,
    ]);
    assert.deepEqual(await tableChangesOf(db, { after, tables: ['orders'] }), []);
    assert.deepEqual(await tableChangesOf(db, { after, ignoreDrops: true }), []);
  }
});

test('over HTTP, Last-Event-ID says whether a client keeps a copy', async () => {
  await using db = await createOnServer('events');
  const { token: copy } = await firstOf(db, { rows: true });
  const { position: plain } = await db.run("UPDATE settings SET value = 'b'");
  await db.exec(`${migrations.rebuild}; ${order}`);
  const eventsAfter = async (token: string, query = '') => {
    const headers = { authorization: `Bearer ${env.QUORATE_TOKEN}`, 'last-event-id': token };
    const { body } = await fetch(`${server.httpUrl}/v1/changes/events${query}`, { headers });
    const input = Readable.fromWeb(body as ReadableStream);
    for await (const line of createInterface({ input })) {
      const [found] = /Teapot|DIVERGED/.exec(line) ?? [];
      if (found !== undefined) {
        input.destroy();
        return found;
      }
    }
    return 'nothing';
  };
  assert.equal(await eventsAfter(plain), 'Teapot');
  assert.equal(await eventsAfter(plain, '?ignoreDrops=false'), 'DIVERGED');
  assert.equal(await eventsAfter(copy), 'DIVERGED');
  assert.equal(await eventsAfter(copy, '?ignoreDrops=true'), 'Teapot');
});

/** A receiver of webhooks with the changes that it got as `op table`, and the arguments of the command that sends to it. */
async function startReceiver(t: TestContext, database: string): Promise<{ received: string[]; args: string[] }> {
  const received: string[] = [];
  const receiver = createServer(async (request, response) => {
    const { data } = JSON.parse(await text(request)) as { data: ChangedTransaction[] };
    received.push(...data.flatMap(({ changes }) => changes.map(({ op, source }) => `${op} ${source.table}`)));
    response.end();
  });
  await once(receiver.listen(0, '127.0.0.1'), 'listening');
  t.after(() => receiver.close());
  const secret = path.join(fixture.root, 'secret');
  writeFileSync(secret, `whsec_${Buffer.alloc(32, 1).toString('base64')}\n`);
  const url = `http://127.0.0.1:${(receiver.address() as AddressInfo).port}`;
  return { received, args: ['changes', database, '--consumer=mail', `--webhook=${url}`, `--secret-file=${secret}`] };
}

/** Starts the command, and waits until it streams. */
async function startSender(t: TestContext, args: readonly string[]) {
  const sender = spawn(process.execPath, [...nodeFlags, program, ...args], { env: { ...process.env, ...env } });
  t.after(() => sender.kill('SIGKILL'));
  await once(sender.stderr, 'data');
  return sender;
}

async function printed(...args: string[]): Promise<string> {
  return (await quorate(args, { env })).stdout;
}

test('a webhook gets the orders after a migration, and ends at it with --no-ignore-drops', async (t) => {
  await using db = await createOnServer('webhook');
  const { received, args } = await startReceiver(t, 'webhook');
  await startSender(t, args);
  const { position } = await db.run("UPDATE settings SET value = 'b'");
  await db.exec(`${migrations.rebuild}; ${migrations.drop}; ${order}`);
  await until('the order arrives', () => received.includes('c orders'));
  assert.deepEqual(received, [
    'u settings',
    'c new_settings',
    't settings',
    't new_settings',
    't settings',
    'c orders',
  ]);
  const { exitCode, stderr } = await quorate(['changes', 'webhook', `--after=${position}`, '--no-ignore-drops'], {
    env,
  });
  assert.notEqual(exitCode, 0);
  assert.match(stderr, /table settings was dropped or rebuilt.*\nhint: [^.]*add --ignore-drops\. Otherwise .*--rows/);
});

test('a consumer that cannot continue is a problem until it does, and the first hint sends no old rows', async (t) => {
  await using db = await createOnServer('copy');
  const { received, args } = await startReceiver(t, 'copy');
  const consumer = async () => (await server.database('copy')).storage?.consumers[0];
  const first = await startSender(t, [...args, '--rows']);
  const ended = once(first, 'exit');
  await until('it has stored that it has all rows', async () => {
    const stored = await db.get<{ token: string }>('SELECT token FROM quorate_consumers');
    return received.includes('r settings') && stored?.token !== '' && (await consumer()) !== undefined;
  });
  await db.exec(`${migrations.drop}; ${order}`);
  await ended;
  await until('status has the error', async () => (await consumer())?.failure?.code === 'DIVERGED');
  const failure = (await consumer())?.failure;

  // A service manager starts it again.
  const { stderr } = await quorate(args, { env });
  assert.match(stderr, /\nhint: [^.]*add --ignore-drops\. Otherwise run quorate consumer forget copy mail/);
  assert.deepEqual((await consumer())?.failure, failure);
  assert.match(await printed('status'), /^copy .*STREAM ENDED: consumer mail cannot continue/m);
  assert.match(await printed('status', 'copy'), /^consumer mail .* cannot continue: table settings was dropped/m);
  const listed = /^mail .*cannot continue: table settings was dropped.*^hint for mail: [^.]*--ignore-drops/ms;
  assert.match(await printed('consumer', 'list', 'copy'), listed);

  await startSender(t, [...args, '--ignore-drops']);
  await until('the problem is gone', async () => (await consumer())?.failure === undefined);
  await until('the order arrives', () => received.includes('c orders'));
  assert.deepEqual(received, ['r settings', 'c orders']);
});

test('a consumer whose condition no longer fits is a problem, too, until it is forgotten', async () => {
  await using db = await createOnServer('condition');
  const options = { consumer: 'mail', tables: ['orders'], where: "item = 'Teapot'" };
  const consumers = async () => (await server.database('condition')).storage?.consumers ?? [];
  await firstOf(db, { ...options, heartbeats: true });
  await until('the consumer is known', async () => {
    await db.run('INSERT INTO settings DEFAULT VALUES');
    return (await consumers()).length === 1;
  });
  await db.exec('ALTER TABLE orders RENAME COLUMN item TO product; INSERT INTO orders DEFAULT VALUES');
  assert.equal(await outcomeOf(db, options), 'INVALID_ARGUMENT');
  await until('status has the error', async () => (await consumers())[0]?.failure?.code === 'INVALID_ARGUMENT');
  await printed('consumer', 'forget', 'condition', 'mail');
  await until('the problem is gone', async () => (await consumers()).length === 0);
});
