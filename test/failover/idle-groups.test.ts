/** Groups of more databases than their members keep open. */
import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { connect } from '../../src/client/interface.ts';
import { emptyChangeRequest } from '../../src/node/basics/group-config/group-changes.ts';
import { adminPassword, type ServerProcess } from '../server-process.ts';
import { eventually, until } from '../until.ts';
import { GroupFixture, patientWrites, untilGroup } from './group-fixture.ts';

/** Fewer than there are databases. */
const maxOpen = 4;
const limits = ['--join', `--max-open-databases=${maxOpen}`, '--min-open-databases=1'];
const names = Array.from({ length: 12 }, (_, index) => `tenant-${index}`);
const members = ['one', 'two', 'three'] as const;

async function states(servers: readonly ServerProcess[], database: string): Promise<string[]> {
  return await Promise.all(servers.map(async (server) => (await server.database(database)).state));
}

const count = 'SELECT count(*) FROM t';

/** Others take its place among the open ones, so that it is closed soon. */
async function untilIdle(servers: readonly ServerProcess[], database: string): Promise<void> {
  const [first] = servers as [ServerProcess];
  await until(`${database} is idle`, async () => {
    await Promise.all(names.slice(-maxOpen).map((name) => first.query(name, count)));
    return (await states(servers, database)).every((state) => state === 'idle');
  });
}

test('databases of groups with backups rest on all members, and wake with their last primary or without it', async (t) => {
  const fixture = new GroupFixture(t, undefined, patientWrites);
  const few = [
    ...limits,
    '--probe-databases=*',
    `--backup-to=${pathToFileURL(path.join(fixture.root, 'backups')).href}`,
  ];
  const servers: ServerProcess[] = [];
  for (const name of members) {
    servers.push(await fixture.start(name, ...few));
  }
  const [one, two, three] = servers as [ServerProcess, ServerProcess, ServerProcess];
  const client = await one.client();
  for (const database of names) {
    await client.createDatabase({ database, role: '' });
    await one.execute(database, 'CREATE TABLE t (a)');
  }
  const [first, second, third] = names as [string, string, string];
  await untilIdle(servers, first);
  const [group] = await client.groups.list(first, false, true);
  assert.deepEqual([group?.idle, group?.leader, group?.health], [true, one.ready.nodeId, undefined]);
  assert.deepEqual(
    [(await one.database(first)).role, (await two.database(first)).replicator?.state],
    ['primary', 'idle'],
  );
  // Load balancers see no difference.
  const check = async (server: ServerProcess, path: string) =>
    (await fetch(`${server.httpUrl}/${path}?database=${first}`)).status;
  assert.deepEqual(
    [await check(one, 'primary'), await check(two, 'replica'), await check(two, 'sync')],
    [200, 200, 200],
  );
  assert.deepEqual([await check(one, 'sync'), (await states(servers, first)).join()], [503, 'idle,idle,idle']);

  // A write to a replica wakes all, and the same member is primary.
  await two.execute(first, 'INSERT INTO t VALUES (1)');
  await untilGroup(two, ({ leader }) => leader === one.ready.nodeId, first);
  assert.deepEqual(await two.query(first, count), [[1n]]);

  await untilIdle(servers, second);
  await untilIdle(servers, third);
  await one.stop('SIGKILL');
  await two.execute(second, 'INSERT INTO t VALUES (1)');
  await untilGroup(three, ({ leader }) => leader !== '' && leader !== one.ready.nodeId, second);

  // A client waits for the new primary.
  await using direct = await connect({ nodes: [two.httpUrl], database: third, user: 'admin', password: adminPassword });
  assert.equal((await direct.run('INSERT INTO t VALUES (1)')).changes, 1);
  assert.deepEqual(await direct.get(count, [], { consistency: 'linearizable' }), { 'count(*)': 1 });

  // A member that was away while others used the database fetches what it lacks, also if nobody uses it then.
  await untilIdle([two, three], second);
  const again = await fixture.start('one', ...few, `--port=${one.port}`);
  await again.until(second, ({ appliedTxId }) => appliedTxId >= 3);
  await untilIdle([again, two, three], second);
  await untilIdle([again, two, three], third);
  const digests = await eventually(
    async () => await Promise.all([again, two, three].map((server) => server.digest(second))),
    (found) => new Set(found).size === 1,
  );
  assert.equal(digests.length, 3);
});

test('a database is deleted on all members, also on those that are away', async (t) => {
  const fixture = new GroupFixture(t, undefined, patientWrites);
  const servers: ServerProcess[] = [];
  for (const name of members) {
    servers.push(await fixture.start(name, '--join'));
  }
  const [one, two, three] = servers as [ServerProcess, ServerProcess, ServerProcess];
  const client = await one.client();
  const has = async (server: ServerProcess, name: string) =>
    (await (await server.client()).status()).databases.some(({ database }) => database === name);
  for (const database of ['first', 'second']) {
    await client.createDatabase({ database, role: '' });
    await one.execute(database, 'CREATE TABLE t (a)');
    await untilGroup(one, (group) => group.members.every(({ learner }) => !learner), database);
  }
  assert.deepEqual(await (await two.client()).deleteDatabase('first'), []);
  assert.deepEqual(await Promise.all(servers.map((server) => has(server, 'first'))), [false, false, false]);

  await three.stop('SIGKILL');
  assert.deepEqual(await client.deleteDatabase('second'), ['three']);
  const again = await fixture.start('three', '--join', `--port=${three.port}`);
  await until('the third member has deleted it', async () => !(await has(again, 'second')));
});

test('the name of a deleted database can be used while a member is away, which then copies the new one', async (t) => {
  const fixture = new GroupFixture(t, undefined, patientWrites);
  const servers: ServerProcess[] = [];
  for (const name of members) {
    servers.push(await fixture.start(name, '--join'));
  }
  const [one, two, three] = servers as [ServerProcess, ServerProcess, ServerProcess];
  const client = await one.client();
  await client.createDatabase({ database: 'shop', role: '' });
  await one.execute('shop', "CREATE TABLE t AS SELECT 'old' AS a");
  await untilGroup(one, (group) => group.members.every(({ learner }) => !learner), 'shop');
  await three.stop('SIGKILL');
  assert.deepEqual(await client.deleteDatabase('shop'), ['three']);
  await client.createDatabase({ database: 'shop', role: '' });
  await one.execute('shop', "CREATE TABLE t AS SELECT 'new' AS a");

  const again = await fixture.start('three', '--join', `--port=${three.port}`);
  await untilGroup(one, (group) => group.members.every(({ learner }) => !learner), 'shop');
  for (const server of [one, two, again]) {
    await eventually(
      () => server.query('shop', 'SELECT a FROM t').catch(() => []),
      ([row]) => row?.[0] === 'new',
    );
  }
});

test('a member that kept a different database of the same name still has it after the deletion', async (t) => {
  const fixture = new GroupFixture(t, undefined, patientWrites);
  const servers: ServerProcess[] = [];
  for (const name of members) {
    servers.push(await (servers.length === 0 ? fixture.startCluster(name) : fixture.start(name, '--join')));
  }
  const [one, , three] = servers as [ServerProcess, ServerProcess, ServerProcess];
  const client = await one.client();
  await untilGroup(one, (group) => group.members.length === 3 && group.members.every((m) => !m.learner), 'systemdb');
  const change = { database: 'systemdb', remove: '', clearMaxLag: false, leaseMs: 0 };
  await client.groups.update({ ...change, newDatabases: false });
  await untilGroup(three, ({ newDatabases }) => !newDatabases, 'systemdb');
  await (await three.client()).createDatabase({ database: 'taken', role: '' });
  await three.execute('taken', 'CREATE TABLE t (a)');
  await client.groups.update({ ...change, newDatabases: true });
  await client.createDatabase({ database: 'taken', role: '' });
  await client.deleteDatabase('taken');

  await three.stop();
  const again = await fixture.start('three', '--join', `--port=${three.port}`);
  await eventually(
    () => client.groups.list('', true),
    (groups) => !groups.some(({ database }) => database === 'taken'),
  );
  assert.deepEqual(await again.query('taken', count), [[0n]]);
  assert.equal((await again.database('taken')).role, 'primary');
});

test('a failover to the restarted last primary of an idle group succeeds, whichever member gets the command', async (t) => {
  const fixture = new GroupFixture(t, undefined, patientWrites);
  const servers: ServerProcess[] = [];
  for (const name of members) {
    servers.push(await fixture.start(name, ...limits));
  }
  const [one, two, three] = servers as [ServerProcess, ServerProcess, ServerProcess];
  const client = await one.client();
  for (const database of names) {
    await client.createDatabase({ database, role: '' });
    await one.execute(database, 'CREATE TABLE t (a)');
  }
  const [direct, forwarded] = names as [string, string];
  for (const database of [direct, forwarded]) {
    await client.groups.update({ ...emptyChangeRequest, database, automatic: false });
    await untilIdle(servers, database);
  }
  await one.stop('SIGKILL');
  const again = await fixture.start('one', ...limits, `--port=${one.port}`);

  for (const [database, server] of [
    [direct, again],
    [forwarded, two],
  ] as const) {
    await untilIdle([again, two, three], database);
    const { groups } = await server.client();
    const request = { database, to: 'one', force: false, dryRun: false };
    const { candidate, refusal, term } = JSON.parse(await groups.failover(request));
    assert.deepEqual([candidate, refusal, typeof term], ['one', undefined, 'number']);
    await three.execute(database, 'INSERT INTO t VALUES (1)');
    await assert.rejects(groups.failover(request), { code: 'WRONG_ROLE', message: /one is already the primary/ });
  }
});
