/** Creations of databases whose group the coordinator has stored, although the creating node has not heard so. */
import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import { rename, writeFile } from 'node:fs/promises';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { type TestContext, test } from 'node:test';
import { Quorate } from 'quorate';
import { insert, selectNotes, usePlain, Workplace } from '../application-files/workplace.ts';
import { EtcdCluster, etcdMissing } from '../coordinators/etcd-cluster.ts';
import type { ServerProcess } from '../server-process.ts';
import { eventually } from '../until.ts';
import { GroupFixture, patientWrites, untilEqual, untilGroup } from './group-fixture.ts';
import { lossyPath } from './lossy-path.ts';

type Source = 'nothing' | 'template' | 'file';

async function* fileWithTable(): AsyncIterable<Uint8Array> {
  using db = new DatabaseSync(':memory:');
  db.exec('CREATE TABLE kept (a)');
  yield db.serialize();
}

/** Resolves with the code of the error, if there is one. */
async function create(server: ServerProcess, database: string, source: Source = 'nothing'): Promise<string> {
  const client = await server.client();
  const request = { database, role: '', template: source === 'template' ? source : undefined };
  const created = source === 'file' ? client.importDatabase(request, fileWithTable()) : client.createDatabase(request);
  return await created.then(
    () => 'created',
    ({ code }) => code as string,
  );
}

function ignoreUnavailable(error: Error & { code?: string }): undefined {
  if (!error.code?.includes('UNAVAILABLE')) {
    throw error;
  }
}

const cases = [
  { name: 'empty', source: 'nothing', lost: 'answer', restarts: false },
  { name: 'empty-restarted', source: 'nothing', lost: 'answer', restarts: true },
  { name: 'empty-unsent', source: 'nothing', lost: 'commit', restarts: false },
  { name: 'copy', source: 'template', lost: 'answer', restarts: false },
  { name: 'copy-restarted', source: 'template', lost: 'answer', restarts: true },
  { name: 'copy-unsent', source: 'template', lost: 'commit', restarts: false },
  { name: 'import', source: 'file', lost: 'answer', restarts: false },
  { name: 'import-unsent', source: 'file', lost: 'commit', restarts: false },
] as const;

/** A cluster of three servers, of which `two` reaches etcd through `link`. */
async function startCluster(t: TestContext) {
  const etcd = await EtcdCluster.start({ size: 1 });
  let lossyUrl = '';
  const fixture = new GroupFixture(t, ['--coordinator=etcd'], (node) => ({
    args: [...(patientWrites().args ?? []), `--etcd-endpoints=${node === 'two' ? lossyUrl : etcd.endpoints}`],
  }));
  const link = await lossyPath(t, etcd.endpoints);
  t.after(() => etcd.stop());
  lossyUrl = link.url;
  const one = await fixture.startCluster('one');
  const two = await fixture.start('two', '--join');
  const three = await fixture.start('three', '--join');
  const untilWhole = (database: string) =>
    untilGroup(one, ({ members }) => members.length === 3 && members.every(({ learner }) => !learner), database);
  await untilWhole('systemdb');
  return { fixture, link, one, two, three, untilWhole };
}

/** Stops the server `two`, and runs its node in this process, with its data in `directory`. */
async function replaceByLibrary({ fixture, link, two }: Awaited<ReturnType<typeof startCluster>>, directory: string) {
  await two.stop();
  await rename(two.directory, directory);
  const options = {
    coordinator: 'etcd',
    'etcd-endpoints': link.url,
    'cluster-secret': fixture.secret,
    'node-name': 'two',
    join: true,
    port: two.port,
    'http-port': 0,
    'group-write-wait': '2m',
  };
  await writeFile(path.join(directory, 'quorate.json'), JSON.stringify(options));
  return await Quorate.open({ directory });
}

test('a creation whose commit is in doubt leaves a usable database, or none', { skip: etcdMissing }, async (t) => {
  const cluster = await startCluster(t);
  const { fixture, link, one, three, untilWhole } = cluster;
  let { two } = cluster;
  await create(one, 'template');
  await one.execute('template', 'CREATE TABLE kept (a)');
  await untilEqual([one, two, three], 'template');

  for (const { name, source, lost, restarts } of cases) {
    await t.test(name, async () => {
      // This shows that the node has found its coordinator again.
      await eventually(
        () => create(two, `before-${name}`),
        (answer) => ['created', 'DATABASE_EXISTS'].includes(answer),
      );
      link.lose(lost, name);
      assert.equal(await create(two, name, source), 'COORDINATOR_UNAVAILABLE');
      await assert.rejects((await two.client()).deleteDatabase(name), { code: 'COORDINATOR_UNAVAILABLE' });
      if (restarts) {
        await two.stop('SIGTERM');
      }
      link.mend();
      if (restarts) {
        two = await fixture.start('two', '--join', `--port=${two.port}`);
      }
      const repeated = await eventually(
        () => create(two, name, source),
        (answer) => !answer.includes('UNAVAILABLE'),
      );
      assert.equal(repeated, lost === 'answer' ? 'DATABASE_EXISTS' : 'created');
      await untilWhole(name);
      // A node that has restarted may still be creating its copy.
      await two.until(name, ({ state }) => state === 'open');
      await two.execute(name, source === 'nothing' ? 'CREATE TABLE t (a)' : 'INSERT INTO kept VALUES (1)');
      await untilEqual([one, two, three], name);
      assert.deepEqual(readdirSync(path.join(two.directory, 'creating')), []);
    });
  }
});

test('an application opens the database whose creation was in doubt, and keeps its writes', {
  skip: etcdMissing,
}, async (t) => {
  const cluster = await startCluster(t);
  const { fixture, link, one, two, three, untilWhole } = cluster;
  await using quorate = await replaceByLibrary(cluster, two.directory);
  const openWhenAvailable = (name: string) =>
    eventually(
      () => quorate.openOrCreate(name).catch(ignoreUnavailable),
      (database) => database !== undefined,
    );
  const file = path.join(fixture.root, 'import.sqlite');
  await writeFile(file, fileWithTable());

  for (const { name, source, lost } of cases.filter(({ source, restarts }) => source !== 'template' && !restarts)) {
    await t.test(name, async () => {
      await openWhenAvailable(`before-${name}`);
      link.lose(lost, name);
      const created = source === 'file' ? quorate.importDatabase(name, file) : quorate.createDatabase(name);
      await assert.rejects(created, { code: 'COORDINATOR_UNAVAILABLE' });
      await assert.rejects(quorate.openOrCreate(name), { code: 'COORDINATOR_UNAVAILABLE' });
      await assert.rejects(quorate.importDatabase(name, file), { code: 'COORDINATOR_UNAVAILABLE' });
      if (source === 'file') {
        await assert.rejects(quorate.database(name), { code: 'DATABASE_UNLOADED', hint: /creation was interrupted/ });
      }
      link.mend();
      const database = await openWhenAvailable(name);
      const tables = await database?.all("SELECT name FROM sqlite_schema WHERE name = 'kept'");
      assert.equal(tables?.length, source === 'file' && lost === 'answer' ? 1 : 0);
      await database?.run('CREATE TABLE written AS SELECT 7 AS a');
      await untilWhole(name);
      for (const server of [one, three]) {
        await eventually(
          () => server.query(name, 'SELECT a FROM written').catch(() => []),
          (rows) => Number(rows[0]?.[0]) === 7,
        );
      }
      assert.deepEqual(readdirSync(path.join(two.directory, 'creating')), []);
    });
  }
});

test('a database whose creation was in doubt can be deleted as soon as the coordinator answers', {
  skip: etcdMissing,
}, async (t) => {
  const { link, two } = await startCluster(t);
  await eventually(
    () => create(two, 'first'),
    (answer) => ['created', 'DATABASE_EXISTS'].includes(answer),
  );
  link.lose('answer', 'shop');
  assert.equal(await create(two, 'shop'), 'COORDINATOR_UNAVAILABLE');
  link.mend();
  const client = await two.client();
  await eventually(
    () => client.deleteDatabase('shop').then(() => true, ignoreUnavailable),
    (isDeleted) => isDeleted === true,
  );
  await assert.rejects(two.query('shop', 'SELECT 1'), { code: 'DATABASE_NOT_FOUND' });
});

test('a program cannot write to a file whose creation is in doubt', { skip: etcdMissing }, async (t) => {
  const cluster = await startCluster(t);
  const { link, one, three, untilWhole } = cluster;
  const place = new Workplace(t);
  const file = place.file('notes.db');
  usePlain(file, insert('before'));
  // The settings of a file cannot name etcd, so its programs join the node of the library.
  await using quorate = await replaceByLibrary(cluster, `${file}-quorate`);
  await eventually(
    () => quorate.openOrCreate('first').catch(ignoreUnavailable),
    (database) => database !== undefined,
  );
  const write = (note: string) => place.run(`new Database('notes.db').exec("${insert(note)}")`);

  link.lose('commit', 'notes');
  assert.match((await write('interrupted')).stderr, /COORDINATOR_UNAVAILABLE/);
  assert.deepEqual(readdirSync(`${file}-quorate/creating`), ['notes']);
  assert.match((await write('in doubt')).stderr, /COORDINATOR_UNAVAILABLE/);
  link.mend();
  await eventually(
    () => write('after'),
    ({ end }) => end === 0,
  );
  await untilWhole('notes');
  for (const server of [one, three]) {
    await eventually(
      () => server.query('notes', selectNotes).catch(() => []),
      (rows) => rows[0]?.[0] === 'before,after',
    );
  }
  assert.deepEqual(readdirSync(`${file}-quorate/creating`), []);
});
