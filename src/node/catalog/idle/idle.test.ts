import assert from 'node:assert/strict';
import { cpSync, mkdtempSync, renameSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { nodeDefaults } from '../../../../test/node-options.ts';
import { until } from '../../../../test/until.ts';
import type { GroupConfig } from '../../../cluster/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import { createNodeRuntime, type FileSystem } from '../../../runtime/interface.ts';
import { standalonePrimary } from '../../basics/settings/node-options.ts';
import { mergePushed } from '../../requests/administration/hub.ts';
import { Node } from '../../startup/lifecycle/node.ts';
import { checkCanCreateReplica } from '../../topology/membership/group-joining.ts';
import type { ManagedDatabase } from '../databases/managed-database.ts';

const runtime = createNodeRuntime();
const { files } = runtime;

interface Surroundings {
  readonly backupTo?: string;
  readonly files?: FileSystem;
}

async function start(directory: string, maxOpenDatabases: number, given: Surroundings = {}): Promise<Node> {
  const options = {
    ...nodeDefaults,
    directory,
    adminPassword: 'open sesame 42',
    limits: { ...nodeDefaults.limits, maxOpenDatabases },
    backup: { backupTo: given.backupTo },
  };
  const node = await Node.open(options, { ...runtime, files: given.files ?? files });
  await node.start(undefined);
  return node;
}

function folder(t: TestContext): string {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-idle-'));
  t.after(() => rmSync(directory, { recursive: true, force: true }));
  return directory;
}

async function untilOpen(node: Node, count: number): Promise<void> {
  await until(`at most ${count} databases are open`, () => node.openDatabases.size <= count);
}

/** Closes a database as soon as nothing needs it. */
async function rest(database: ManagedDatabase): Promise<void> {
  await until('the database is idle', async () => {
    if (database.state === 'idle') {
      return true;
    }
    await database.closeUnused(database.unusedSinceMs() ?? Number.NaN);
    return false;
  });
}

const names = ['one', 'two', 'three'];

test('the databases that were not used for the longest time close, and open again for a request', async (t) => {
  const directory = folder(t);
  {
    await using node = await start(directory, 3);
    let release = () => {};
    for (const name of names) {
      const database = await node.databases.create(name, standalonePrimary);
      release = name === 'one' ? database.keepOpen() : release;
      await database.use(({ writer }) => writer.transact([{ sql: 'CREATE TABLE t (a)' }]));
    }
    await untilOpen(node, 3);
    const state = () => names.map((name) => node.databaseStatus(name).state);
    assert.deepEqual(state(), ['open', 'idle', 'idle']);
    assert.deepEqual([node.databaseStatus('two').tipTxId, node.databaseStatus('two').lastError], [1, undefined]);
    const { databaseId } = node.databaseStatus('two');
    assert.equal(databaseId.length, 16);
    const writes = Array.from({ length: 5 }, (_, a) =>
      node.databases
        .get('two')
        .use(({ writer }) => writer.transact([{ sql: 'INSERT INTO t VALUES (?)', parameters: [a] }])),
    );
    await Promise.all(writes);
    release();
    await untilOpen(node, 3);
    assert.deepEqual(state(), ['idle', 'open', 'idle']);
  }
  await using node = await start(directory, 3);
  assert.deepEqual(
    names.map((name) => [node.databaseStatus(name).state, node.databaseStatus(name).tipTxId]),
    [
      ['idle', 1],
      ['idle', 6],
      ['idle', 1],
    ],
  );
  assert.equal(node.openDatabases.size, 2);
});

test('a database stays open if it was used after it was chosen, and opens later if that fails at first', async (t) => {
  const directory = folder(t);
  await using node = await start(directory, 10);
  const database = await node.databases.create('one', standalonePrimary);
  const chosenMs = database.unusedSinceMs() ?? assert.fail();
  await database.use(() => {});
  await database.closeUnused(chosenMs);
  assert.equal(database.state, 'open');
  await rest(database);

  const place = path.join(directory, 'databases', 'one');
  const elsewhere = path.join(directory, 'elsewhere');
  renameSync(place, elsewhere);
  await assert.rejects(database.wake(), /could not be opened/);
  renameSync(elsewhere, place);
  await until('the database is open again', () => database.state === 'open');
});

test('a database that was used again is not taken for idle after a crash', async (t) => {
  const directory = folder(t);
  await using node = await start(directory, 1);
  const database = await node.databases.create('one', standalonePrimary);
  const write = (sql: string) => database.use(({ writer }) => writer.transact([{ sql }]));
  await write('CREATE TABLE t (a)');
  await rest(database);
  await write('INSERT INTO t VALUES (1)');
  const crashed = path.join(folder(t), 'copy');
  cpSync(directory, crashed, { recursive: true });
  await using again = await start(crashed, 1);
  assert.equal(again.databaseStatus('one').tipTxId, 2);
});

test('the backup of an idle database is tested, too', async (t) => {
  await using node = await start(folder(t), 10, { backupTo: pathToFileURL(folder(t)).href });
  const database = await node.databases.create('one', standalonePrimary);
  await database.use(({ writer }) => writer.transact([{ sql: 'CREATE TABLE t (a)' }]));
  await rest(database);
  const tested: number[] = [];
  await node.backupTester.test('one', ({ txId }) => tested.push(txId), new AbortController().signal);
  assert.deepEqual(tested, [1]);
});

test('members of a hub and groups reach an idle database', async (t) => {
  await using node = await start(folder(t), 10);
  const database = await node.databases.create('one', standalonePrimary);
  await rest(database);
  const pushed = {
    database: 'one',
    databaseId: Buffer.alloc(16, 1),
    mergedTxId: 0,
    mergedTerm: 0,
    scope: '',
    seen: [],
    sentAtMs: 0,
  };
  const { mergedTxId, mergedTerm } = await mergePushed(node, pushed, new Uint8Array(), { isForwarded: false });
  assert.deepEqual([mergedTxId, mergedTerm], [0, 0]);
  await rest(database);
  const config = { database: 'one', databaseId: '' } as GroupConfig;
  await assert.rejects(checkCanCreateReplica(node.databases, 'one', config), { code: 'WRONG_DATABASE' });
});

test('an idle database can be read while the disk refuses writes', async (t) => {
  let isFull = false;
  const disk = new Proxy(files, {
    get(target, key) {
      const method = target[key as keyof FileSystem] as (...args: unknown[]) => unknown;
      return (...args: unknown[]) => {
        if (isFull && key === 'removeSync' && String(args[0]).endsWith('/idle')) {
          throw new QuorateError('DISK_FULL', 'there is no room');
        }
        return method.apply(target, args);
      };
    },
  });
  await using node = await start(folder(t), 10, { files: disk });
  const database = await node.databases.create('one', standalonePrimary);
  await rest(database);
  isFull = true;
  await database.use(() => {});
  assert.equal(database.state, 'open');
  isFull = false;
});

test('the search for problems leaves out idle databases, and the totals of the node include them', async (t) => {
  await using node = await start(folder(t), 10);
  const { databases } = node;
  const database = await databases.create('shop', standalonePrimary);
  const failure = t.mock.getter(database, 'failure');
  const isExamined = () => {
    assert.equal(
      databases.totalBytes,
      databases.list().reduce((sum, { sizeBytes }) => sum + sizeBytes, 0),
    );
    failure.mock.resetCalls();
    assert.deepEqual([...node.findProblems()], []);
    return failure.mock.callCount() > 0;
  };
  await rest(database);
  assert.equal(isExamined(), false);
  await database.wake();
  assert.equal(isExamined(), true);
  await rest(database);
  await databases.delete('shop');
  assert.equal(isExamined(), false);
});
