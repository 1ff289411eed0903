/** Databases whose creation or deletion a member does not finish. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { mkdirSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import path from 'node:path';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { pathToFileURL } from 'node:url';
import { findFreePorts } from '../../demo/free-port.ts';
import { NodeClient } from '../../src/grpc-client/interface.ts';
import { rethrowDamage } from '../damage.ts';
import { adminPassword, ServerFixture, type ServerProcess, type TestScope } from '../server-process.ts';
import { eventually, until } from '../until.ts';
import { GroupFixture, patientWrites, untilGroup } from './group-fixture.ts';

async function cluster(t: TestScope): Promise<[GroupFixture, ServerProcess, ServerProcess, ServerProcess]> {
  const fixture = new GroupFixture(t, undefined, patientWrites);
  const one = await fixture.start('one', '--join');
  const two = await fixture.start('two', '--join');
  const three = await fixture.start('three', '--join');
  await untilGroup(one, ({ members }) => members.length === 3 && members.every((m) => !m.learner), 'systemdb');
  return [fixture, one, two, three];
}

const again = (fixture: GroupFixture, name: string, { port }: ServerProcess) =>
  fixture.start(name, '--join', `--port=${port}`);

/** Answers to an attempt to create a database. */
async function create(server: ServerProcess, database: string): Promise<string> {
  const client = await server.client();
  return await client.createDatabase({ database, role: '' }).then(
    () => 'created',
    ({ code }) => code as string,
  );
}

/** Repeats a statement, because a member that returns can interrupt it. */
async function insist(server: ServerProcess, name: string, sql: string): Promise<void> {
  await eventually(
    () => server.execute(name, sql).catch(rethrowDamage),
    (txId) => typeof txId === 'number' && txId > 0,
  );
}

/** When the creating member is killed, in milliseconds after the request. */
const moments = [0, 10, 25, 50, 100, 200];

test('a member that is killed while it creates a database leaves one on all members, or none', async (t) => {
  const [fixture, one, second, three] = await cluster(t);
  let two = second;
  for (const [index, moment] of moments.entries()) {
    const name = `new-${index}`;
    await two.client();
    const interrupted = create(two, name);
    await sleep(moment);
    await two.stop('SIGKILL');
    await interrupted;
    const repeated = await create(one, name);
    two = await again(fixture, 'two', two);
    t.diagnostic(`killed after ${moment} ms; when repeated elsewhere: ${repeated}`);
    await eventually(
      () => create(three, name),
      (answer) => ['created', 'DATABASE_EXISTS'].includes(answer),
    );
    await insist(one, name, 'CREATE TABLE IF NOT EXISTS t (a PRIMARY KEY)');
    for (const [key, server] of [one, two, three].entries()) {
      await insist(server, name, `INSERT OR REPLACE INTO t VALUES (${key})`);
    }
    await untilGroup(one, ({ members }) => members.length === 3 && members.every((m) => !m.learner), name);
    for (const server of [one, two, three]) {
      await eventually(
        () => server.query(name, 'SELECT count(*) FROM t'),
        (rows) => rows[0]?.[0] === 3n,
      );
    }
  }
});

test('a database is deleted although all members with its data are lost, and its name can be used again', async (t) => {
  const [fixture, one, two, three] = await cluster(t);
  const before = await one.client();
  await before.createDatabase({ database: 'gone', role: '' });
  await Promise.all([one.stop('SIGKILL'), three.stop('SIGKILL')]);
  const creator = await two.client();
  const interrupted = create(two, 'stuck');
  await until('there is a group', () =>
    creator.groups.list('stuck').then(
      ([group]) => group?.members.length === 3,
      () => false,
    ),
  );
  await two.stop('SIGKILL');
  await interrupted;

  const [first, third] = await Promise.all([again(fixture, 'one', one), again(fixture, 'three', three)]);
  const client = await first.client();
  for (const server of [first, third]) {
    await eventually(
      () => create(server, 'stuck'),
      (answer) => answer === 'DATABASE_EXISTS',
    );
  }
  assert.deepEqual(await client.deleteDatabase('stuck'), ['two']);
  assert.deepEqual(await client.deleteDatabase('gone'), ['two']);
  assert.equal(await create(first, 'gone'), 'created');

  // A new member of this name takes its place, and has nothing to delete.
  rmSync(two.directory, { recursive: true });
  const replaced = await again(fixture, 'two', two);
  assert.equal(await create(first, 'stuck'), 'created');
  await insist(replaced, 'stuck', 'CREATE TABLE IF NOT EXISTS t (a)');
  assert.deepEqual(await first.query('stuck', 'SELECT count(*) FROM t'), [[0n]]);
});

test('a member that has not joined yet creates no databases', async (t) => {
  const fixture = new GroupFixture(t);
  const one = await fixture.start('one', '--join');
  const [port = 0] = await findFreePorts('127.0.0.1', [0]);
  await one.suspend();
  const starting = fixture.start('two', '--join', `--port=${port}`);
  using client = new NodeClient({ host: '127.0.0.1', port });
  const attempt = async () => {
    await client.login('admin', adminPassword);
    await client.createDatabase({ database: 'early', role: '' });
    return 'created';
  };
  const answer = await eventually(
    () => attempt().catch(({ message }) => message as string),
    (found) => found === 'created' || found.includes('has not joined'),
  );
  assert.match(answer, /has not joined/);
  one.resume();
  const two = await starting;
  assert.equal(await create(two, 'early'), 'created');
});

test('only a database whose own creation was interrupted is deleted, and not after a user has loaded it', async (t) => {
  const alone = new ServerFixture(t);
  const first = await alone.start('one');
  for (const database of ['loaded', 'replaced']) {
    await create(first, database);
    await first.execute(database, 'CREATE TABLE t (a)');
  }
  await first.stop();
  // What a crash leaves.
  const marks = path.join(first.directory, 'creating');
  mkdirSync(marks);
  for (const name of ['loaded', 'replaced', 'missing']) {
    writeFileSync(path.join(marks, name), '');
  }
  const second = await alone.start('one');
  assert.equal((await second.database('loaded')).state, 'unloaded');
  const client = await second.client();
  await client.loadDatabase('loaded');
  await client.deleteDatabase('replaced');
  for (const database of ['replaced', 'missing']) {
    assert.equal(await create(second, database), 'created');
    await second.execute(database, 'CREATE TABLE t (a)');
  }
  await second.stop();
  assert.deepEqual(readdirSync(marks), []);
});

test('a database cannot be deleted or created again while it is being created', async (t) => {
  const fixture = new GroupFixture(t);
  const one = await fixture.start('one', '--join');
  const client = await one.client();
  await create(one, 'template');
  const names = Array.from({ length: 12 }, (_, index) => `copy-${index}`);
  for (const [index, database] of names.entries()) {
    const creations = [0, 1].map(() =>
      client.createDatabase({ database, role: '', template: 'template' }).then(
        () => 'created',
        ({ code }) => code as string,
      ),
    );
    // The growing delay lets the deletion arrive at different steps of the creation.
    await sleep(10 * index);
    const deleted = await client.deleteDatabase(database).then(
      () => 'deleted',
      ({ code }) => code as string,
    );
    const answers = await Promise.all(creations);
    t.diagnostic(`${answers}, ${deleted}`);
    // Whatever came first, the name can be used.
    const again = await create(one, database);
    assert.ok(['created', 'DATABASE_EXISTS'].includes(again), again);
    await one.execute(database, 'CREATE TABLE t (a)');
  }
});

test('a database whose creation or restore is refused leaves no backup', async (t) => {
  const fixture = new GroupFixture(t);
  const url = pathToFileURL(path.join(fixture.root, 'backups')).href;
  const toBackup = [`--backup-to=${url}`, '--backup-interval=20ms'];
  const one = await fixture.startCluster('one', toBackup);
  const two = await fixture.start('two', '--join', ...toBackup);
  await untilGroup(one, ({ members }) => members.length === 2 && members.every((m) => !m.learner), 'systemdb');
  const client = await one.client();
  for (const database of ['template', 'shop']) {
    await client.createDatabase({ database, role: '' });
    await one.execute(database, 'CREATE TABLE t (a)');
  }
  const backups = async () =>
    (await client.backups.list({ target: '' })).backups.filter(({ database }) => database === 'shop');
  await eventually(backups, ({ length }) => length === 1);

  // The other member gives its copy up, and uses the name again.
  await untilGroup(one, ({ members }) => members.length === 2 && members.every((m) => !m.learner), 'shop');
  const other = await two.client();
  await other.groups.leave({ database: 'shop', member: '' });
  await eventually(
    () => other.deleteDatabase('shop').then(String, ({ message }) => message as string),
    (answer) => answer === '',
  );
  const request = { database: 'shop', role: '', template: 'template' };
  await assert.rejects(other.createDatabase(request), { code: 'GROUP_EXISTS' });
  const messages: unknown[] = [];
  const restored = other.backups.restore(
    { target: '', database: 'template', databaseId: '', newName: 'shop', replace: false, dryRun: false },
    async (message) => void messages.push(message),
  );
  await assert.rejects(restored, { code: 'GROUP_EXISTS' });
  assert.equal(messages.length, 1, 'nothing was read but the plan');
  assert.equal((await backups()).length, 1);
});

test('nobody writes to a database whose group is not made yet', async (t) => {
  const fixture = new GroupFixture(t, []);
  const local = ['--coordinator=local', `--coordinator-dir=${fixture.root}/coordinator`];
  await (await fixture.start('one', '--join', ...local)).stop();
  // The coordinator never answers, so the creation waits for a while.
  const silent = createServer((socket) => t.after(() => socket.destroy())).listen(0, '127.0.0.1');
  t.after(() => silent.close());
  await once(silent, 'listening');
  const { port } = silent.address() as AddressInfo;
  const etcd = ['--coordinator=etcd', `--etcd-endpoints=http://127.0.0.1:${port}`];
  // A request waits for the creation first. This is about what it meets when that wait has ended.
  const one = await fixture.start('one', '--join', ...etcd, '--group-write-wait=1ms');
  const creating = create(one, 'early');
  const written = await eventually(
    () => one.execute('early', 'CREATE TABLE t (a)').then(String, ({ message }) => message as string),
    (answer) => !/does not exist|is opening/.test(answer),
  );
  assert.match(written, /early is being created/);
  await assert.rejects((await one.client()).deleteDatabase('early'), { code: 'UNAVAILABLE', message: /being created/ });
  assert.equal(await creating, 'UNAVAILABLE');
  await assert.rejects(one.database('early'), { code: 'DATABASE_NOT_FOUND' });
});
