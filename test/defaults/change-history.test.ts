/** Change streams show nothing that a publication has withdrawn, and nothing from before the grant of their user. */
import assert from 'node:assert/strict';
import { globSync, readFileSync } from 'node:fs';
import { after, before, test } from 'node:test';
import type { ChangeOptions } from 'quorate';
import { connect } from 'quorate/client';
import { loggedIn, quorate } from '../command-line.ts';
import { adminPassword, ServerFixture, type ServerProcess, sqliteFile } from '../server-process.ts';
import { eventually, until } from '../until.ts';

const fixture = new ServerFixture({ after });
let server: ServerProcess;
let run: Awaited<ReturnType<typeof loggedIn>>['run'];

before(async () => {
  server = await fixture.start('server');
  ({ run } = await loggedIn(fixture.root, server.port, adminPassword));
});

async function command(...args: string[]): Promise<string> {
  const { exitCode, stdout, stderr } = await run(args);
  assert.equal(exitCode, 0, stderr);
  return stdout.trim();
}

type Login = { readonly user: string; readonly password: string } | { readonly token: string };

const userPassword = 'a password of a user';
const admin = { user: 'admin', password: adminPassword };

function open(database: string, login: Login = admin) {
  return connect({ nodes: [server.httpUrl], database, ...login });
}

/** The first changes of a stream as `op name`, or the code of its error. */
async function firstChanges(database: string, options: ChangeOptions, login: Login = admin): Promise<string> {
  await using db = await open(database, login);
  try {
    for await (const { changes } of db.changes(options)) {
      return changes.map(({ op, before, after }) => `${op} ${(after ?? before)?.['name']}`).join();
    }
  } catch (error) {
    return (error as { code: string }).code;
  }
  return 'ended';
}

async function currentToken(database: string): Promise<string> {
  await using db = await open(database);
  for await (const { token } of db.changes({ heartbeats: true })) {
    return token;
  }
  throw new Error('the stream has ended');
}

async function createShop(database: string): Promise<void> {
  await (await server.client()).createDatabase({ database, role: '' });
  await server.execute(database, 'CREATE TABLE customer (id INTEGER PRIMARY KEY, name TEXT, passport TEXT)');
}

async function addCustomer(database: string, name: string): Promise<void> {
  await server.execute(database, `INSERT INTO customer (name, passport) VALUES ('${name}', 'X')`);
}

async function createUser(user: string, ...grants: string[]): Promise<Login> {
  await command('user', 'create', user, '--new-password', userPassword, ...grants.map((grant) => `--grant=${grant}`));
  return { user, password: userPassword };
}

function untilNames(database: string, names: string): Promise<unknown> {
  return eventually(
    () => server.query(database, 'SELECT name FROM customer ORDER BY name').catch(() => []),
    (rows) => rows.join() === names,
  );
}

const withdrawals = {
  row: ['--table', "customer where name <> 'Bob'", '--table', 'note'],
  column: ['--table', 'customer', '--columns', 'customer:-passport', '--table', 'note'],
  table: ['--table', 'customer'],
};

for (const [what, definition] of Object.entries(withdrawals)) {
  test(`no stream shows a withdrawn ${what}: of the publication, a subscriber, a writable one or a collection`, async () => {
    const source = `${what}s`;
    await createShop(source);
    await server.execute(source, 'CREATE TABLE note (id INTEGER PRIMARY KEY, name TEXT)');
    await command('multi', 'create', source);
    await command('publication', 'create', source, 'eu', '--table', 'customer', '--table', 'note');
    const from = [
      '--from',
      `127.0.0.1:${server.port}/${source}`,
      '--from-password',
      adminPassword,
      '--publication',
      'eu',
    ];
    await command('subscription', 'create', `${what}-copy`, ...from);
    await command('subscription', 'create', `${what}-branch`, '--writable', ...from);
    await command('subscription', 'create', `${what}-all`, '--source', 'eu', ...from);
    const databases = [`${source}-eu`, `${what}-copy`, `${what}-branch`, `${what}-all`];
    const tokens = await Promise.all(databases.map(currentToken));
    await addCustomer(source, 'Bob');
    for (const [i, database] of databases.entries()) {
      await untilNames(database, 'Bob');
      assert.equal(await firstChanges(database, { after: tokens[i] }), 'c Bob', database);
    }

    await command('publication', 'change', source, 'eu', ...definition);
    await addCustomer(source, 'Ada');
    const names = what === 'row' ? 'Ada' : 'Ada,Bob';
    for (const [i, database] of databases.entries()) {
      await untilNames(database, names);
      assert.equal(await firstChanges(database, { after: tokens[i], ignoreDrops: true }), 'DIVERGED', database);
      assert.match(await firstChanges(database, { rows: true }), /r Ada/, database);
    }
    const later = await Promise.all(databases.map(currentToken));
    await addCustomer(source, 'Zoe');
    for (const [i, database] of databases.entries()) {
      assert.equal(await firstChanges(database, { after: later[i] }), 'c Zoe', database);
    }
  });
}

test('a subscriber that was away gets the current rows instead of a log with withdrawn ones', async () => {
  await createShop('away');
  await command('publication', 'create', 'away', 'eu', '--table', 'customer');
  const from = ['--from', `127.0.0.1:${server.port}/away`, '--from-password', adminPassword, '--publication', 'eu'];
  await command('subscription', 'create', 'away-copy', ...from);
  const client = await server.client();
  const isOnDisk = (name: string) =>
    globSync(`${server.directory}/databases/away-copy/**`, { withFileTypes: true })
      .filter((entry) => entry.isFile())
      .some(({ parentPath, name: file }) => readFileSync(`${parentPath}/${file}`).includes(name));

  const token = await currentToken('away-copy');
  await client.unloadDatabase('away-copy');
  await addCustomer('away', 'Ada');
  await untilNames('away-eu', 'Ada');
  await client.loadDatabase('away-copy');
  await untilNames('away-copy', 'Ada');
  assert.equal(await firstChanges('away-copy', { after: token }), 'c Ada', 'without a withdrawal, it gets the log');

  await client.unloadDatabase('away-copy');
  await addCustomer('away', 'Withdrawn');
  await untilNames('away-eu', 'Ada,Withdrawn');
  await command('publication', 'change', 'away', 'eu', '--table', 'customer where length(name) = 3');
  await addCustomer('away', 'Zoe');
  await client.loadDatabase('away-copy');
  await untilNames('away-copy', 'Ada,Zoe');
  await client.unloadDatabase('away-copy');
  assert.deepEqual([isOnDisk('Zoe'), isOnDisk('Withdrawn')], [true, false]);
});

test('a withdrawal that takes several transactions is hidden up to the last one', async () => {
  await createShop('large');
  await server.execute(
    'large',
    `WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 40)
      INSERT INTO customer (name, passport) SELECT 'Bob', hex(zeroblob(400000)) FROM n`,
  );
  await command('multi', 'create', 'large');
  await command('publication', 'create', 'large', 'eu', '--table', 'customer');
  const from = ['--from', `127.0.0.1:${server.port}/large`, '--from-password', adminPassword, '--publication', 'eu'];
  await command('subscription', 'create', 'large-branch', '--writable', ...from);
  const positionNow = async () => (await server.database('large-branch')).appliedTxId;
  const first = await positionNow();
  await command('publication', 'change', 'large', 'eu', '--table', "customer where name <> 'Bob'");
  await untilNames('large-branch', '');
  const last = await positionNow();
  assert.ok(last > first + 1, 'the subscriber has divided the deletions');
  const [, term] = (await currentToken('large-branch')).split('-');
  await addCustomer('large', 'Ada');
  for (let txId = first; txId < last; txId += 1) {
    assert.match(
      await firstChanges('large-branch', { after: `q1-${term}-${txId.toString(36)}` }),
      /^(DIVERGED|c Ada)$/,
    );
  }
});

test('streams continue when a publication only gains tables, columns and rows', async () => {
  await createShop('wider');
  await server.execute('wider', 'CREATE TABLE note (id INTEGER PRIMARY KEY)');
  await command(
    'publication',
    'create',
    'wider',
    'eu',
    '--table',
    'customer where id < 9',
    '--columns',
    'customer:id,name',
  );
  const token = await currentToken('wider-eu');
  await addCustomer('wider', 'Ada');
  await untilNames('wider-eu', 'Ada');
  const columns = ['--columns', 'customer:id,name,passport'];
  await command('publication', 'change', 'wider', 'eu', '--table', 'customer', ...columns, '--table', 'note');
  assert.equal(await firstChanges('wider-eu', { after: token }), 'c Ada');
});

test('a user sees the changes since the oldest grant that remains, and an administrator all', async () => {
  await createShop('grants');
  const early = await createUser('early');
  const first = await currentToken('grants');
  await addCustomer('grants', 'Ada');
  const second = await currentToken('grants');
  // A record without events does not count, even from before the grant.
  await server.execute('grants', 'CREATE INDEX customer_name ON customer (name)');
  await command('user', 'grant', 'early', 'read', 'grants');
  const late = await createUser('late', 'read:*');
  const owner = await createUser('owner', 'admin:grants');
  await addCustomer('grants', 'Bob');
  await command('user', 'grant', 'early', 'read', 'grants');
  await command('user', 'grant', 'early', 'write', 'grants');
  for (const login of [early, late]) {
    assert.equal(await firstChanges('grants', { after: first }, login), 'PERMISSION_DENIED');
    assert.equal(await firstChanges('grants', { after: second }, login), 'c Bob');
    assert.equal(await firstChanges('grants', { rows: true }, login), 'r Ada,r Bob');
  }
  assert.equal(await firstChanges('grants', { after: first }, owner), 'c Ada');
  await command('user', 'revoke', 'early', 'read', 'grants');
  await command('user', 'grant', 'early', 'read', 'grants');
  assert.equal(await firstChanges('grants', { after: second }, early), 'PERMISSION_DENIED');
});

test('the stored position of a named consumer does not lead to earlier changes', async () => {
  await createShop('named');
  await addCustomer('named', 'Ada');
  assert.equal(await firstChanges('named', { consumer: 'mail', rows: true }), 'r Ada');
  await server.execute('named', "UPDATE quorate_consumers SET token = 'q1-1-1', tx_id = 1");
  const writer = await createUser('writer', 'write:named');
  assert.equal(await firstChanges('named', { consumer: 'mail' }, writer), 'PERMISSION_DENIED');
  await until('the status has the error', async () => {
    await addCustomer('named', 'Bob');
    return (await server.database('named')).storage?.consumers[0]?.failure?.code === 'PERMISSION_DENIED';
  });
  assert.equal(await firstChanges('named', { consumer: 'mail' }), 'c Ada');
});

test("an administrator's token that can only read shows nothing from before it was made", async () => {
  await createShop('scopes');
  const first = await currentToken('scopes');
  await addCustomer('scopes', 'Ada');
  const second = await currentToken('scopes');
  const reading = { token: await command('token', 'create', '--scope', 'read:scopes') };
  const writing = { token: await command('token', 'create', '--scope', 'write:scopes') };
  await addCustomer('scopes', 'Bob');
  assert.equal(await firstChanges('scopes', { after: first }, reading), 'PERMISSION_DENIED');
  assert.equal(await firstChanges('scopes', { after: second }, reading), 'c Bob');
  assert.equal(await firstChanges('scopes', { after: first }, writing), 'c Ada');
});

test('a copy of a template that its creator may only read has no traces of deleted rows', async () => {
  await createShop('template');
  await server.execute(
    'template',
    "INSERT INTO customer (name) VALUES ('Ada'), (replace(hex(zeroblob(9000)), '00', 'Bob'))",
  );
  await server.execute('template', "DELETE FROM customer WHERE name <> 'Ada'");
  await createUser('tenant', 'read:template', 'admin:tenant');
  const { token } = await (await server.client()).login('tenant', userPassword);
  const env = { QUORATE_PORT: String(server.port), QUORATE_TOKEN: token };
  const { exitCode, stderr } = await quorate(['database', 'create', 'tenant', '--from-template=template'], { env });
  assert.equal(exitCode, 0, stderr);
  await command('database', 'create', 'own', '--from-template=template');
  const hasTraces = (name: string) =>
    globSync(`${sqliteFile(server.directory, name)}*`).some((file) => readFileSync(file).includes('BobBob'));
  assert.deepEqual([hasTraces('tenant'), hasTraces('own')], [false, true]);
  await addCustomer('tenant', 'Zoe');
  await untilNames('tenant', 'Ada,Zoe');
});
