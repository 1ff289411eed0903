/** Creations of databases whose group the coordinator has stored, although the creating node has not heard so. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readdirSync } from 'node:fs';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { type TestContext, test } from 'node:test';
import { EtcdCluster, etcdMissing } from '../coordinators/etcd-cluster.ts';
import type { ServerProcess } from '../server-process.ts';
import { eventually } from '../until.ts';
import { GroupFixture, patientWrites, untilEqual, untilGroup } from './group-fixture.ts';

/** A path to etcd that can lose the commit of a new group, or its answer. It is then cut until `mend` is called. */
async function lossyPath(t: TestContext, endpoint: string) {
  const { hostname, port } = new URL(endpoint);
  const sockets = new Set<Socket>();
  let loss: { readonly key: string; readonly lost: 'commit' | 'answer' } | undefined;
  let isCut = false;
  const cut = () => {
    for (const socket of sockets) {
      socket.destroy();
    }
  };
  const server = createServer((client) => {
    const etcd = connect(Number(port), hostname);
    for (const socket of [client, etcd]) {
      sockets.add(socket);
      socket.on('error', () => {}).on('close', () => sockets.delete(socket));
    }
    etcd.on('data', (bytes) => isCut || client.write(bytes));
    client.on('close', () => etcd.end());
    client.on('data', (bytes: Buffer) => {
      const lost = loss !== undefined && bytes.includes(loss.key) ? loss.lost : undefined;
      if (!isCut && lost !== 'commit') {
        etcd.write(bytes);
      }
      isCut ||= lost !== undefined;
    });
  }).listen(0, '127.0.0.1');
  t.after(() => {
    cut();
    server.close();
  });
  await once(server, 'listening');
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    lose(lost: 'commit' | 'answer', database: string): void {
      loss = { key: `group-names/${database}`, lost };
    },
    mend(): void {
      loss = undefined;
      isCut = false;
      cut();
    },
  };
}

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

test('a creation whose commit is in doubt leaves a usable database, or none', { skip: etcdMissing }, async (t) => {
  const etcd = await EtcdCluster.start({ size: 1 });
  let lossyUrl = '';
  const fixture = new GroupFixture(t, ['--coordinator=etcd'], (node) => ({
    args: [...(patientWrites().args ?? []), `--etcd-endpoints=${node === 'two' ? lossyUrl : etcd.endpoints}`],
  }));
  const link = await lossyPath(t, etcd.endpoints);
  t.after(() => etcd.stop());
  lossyUrl = link.url;
  const one = await fixture.startCluster('one');
  let two = await fixture.start('two', '--join');
  const three = await fixture.start('three', '--join');
  const untilWhole = (database: string) =>
    untilGroup(one, ({ members }) => members.length === 3 && members.every(({ learner }) => !learner), database);
  await untilWhole('systemdb');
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
