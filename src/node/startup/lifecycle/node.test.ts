import assert from 'node:assert/strict';
import { cpSync, existsSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { nodeDefaults } from '../../../../test/node-options.ts';
import { createNodeRuntime, type FileSystem, type Runtime } from '../../../runtime/interface.ts';
import type { FollowRequest } from '../../basics/settings/node-options.ts';
import { version } from '../../basics/settings/version.ts';
import { createFromTemplate } from '../../catalog/databases/database-catalog.ts';
import type { Identity } from '../../clients/auth/authenticator.ts';
import { DatabaseAccess } from '../../requests/access/database-access.ts';
import { CooperativeScheduler, executeSql } from '../../requests/access/sql.ts';
import { CollectionAdministration } from '../../requests/administration/publication-administration.ts';
import { Node } from './node.ts';

const runtime = createNodeRuntime();
const { files } = runtime;
const primary: FollowRequest = {
  role: '',
  enabled: false,
  host: '',
  port: 0,
  database: '',
  username: '',
  password: '',
};

function folder(t: TestContext): string {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-node-'));
  t.after(() => rmSync(directory, { recursive: true, force: true }));
  return directory;
}

async function start(directory: string, maxDatabases = 10, surroundings: Runtime = runtime): Promise<Node> {
  const node = await open(directory, maxDatabases, surroundings);
  await node.start(undefined);
  return node;
}

function open(directory: string, maxDatabases = 10, surroundings: Runtime = runtime): Promise<Node> {
  return Node.open(
    {
      ...nodeDefaults,
      directory,
      adminPassword: 'open sesame 42',
      limits: { ...nodeDefaults.limits, maxDatabases },
    },
    surroundings,
  );
}

const ada: Identity = {
  user: 'ada',
  idempotencyKeyOwner: 'ada',
  isNode: false,
  tokenId: '',
  isUnscoped: true,
  isSysadmin: false,
  may: () => true,
  require: () => {},
  requireSysadmin: () => {},
  historyStartMs: () => 0,
};

const sql = (node: Node, database: string, text: string) =>
  executeSql(new DatabaseAccess({ node, admit: () => {}, positionWaitMs: 0 }, database, ada), {
    statements: [{ sql: text }],
    waitFor: { txId: 0, term: 0 },
    timeoutMs: 0,
    signal: new AbortController().signal,
    scheduler: new CooperativeScheduler(node.runtime.timers),
  });

test('a folder belongs to one node at a time, and is free again when that one is closed', async (t) => {
  const directory = folder(t);
  {
    await using first = await start(directory);
    await assert.rejects(start(directory), { code: 'DATABASE_LOCKED' });
    assert.ok(first.isReady);
  }
  await using second = await start(directory);
  assert.ok(second.isReady);
});

test('a node that does not know its databases and groups yet refuses requests only for now', async (t) => {
  const directory = folder(t);
  {
    await using node = await start(directory);
    await node.databases.create('shop', primary);
  }
  const settingsFile = path.join(directory, 'databases/shop/settings.json');
  const settings = JSON.parse(readFileSync(settingsFile, 'utf8'));
  writeFileSync(settingsFile, JSON.stringify({ ...settings, role: 'replica', group: { id: 'shop' } }));
  const write = (node: Node) => sql(node, 'shop', 'CREATE TABLE t (a)');
  {
    await using node = await open(directory);
    await node.databases.openAll();
    await assert.rejects(write(node), { code: 'UNAVAILABLE', message: /starting/ });
    await assert.rejects(sql(node, 'later', 'SELECT 1'), { code: 'UNAVAILABLE', message: /starting/ });
    assert.throws(() => node.requireGroups(), { code: 'UNAVAILABLE', message: /starting/ });
  }
  await using node = await start(directory);
  await assert.rejects(write(node), { code: 'NOT_IN_GROUP', message: /no coordinator/ });
  await assert.rejects(sql(node, 'later', 'SELECT 1'), { code: 'DATABASE_NOT_FOUND' });
});

test('a node keeps its identity, and its name unless it is given another one', async (t) => {
  const directory = folder(t);
  const identity = async () => {
    await using node = await start(directory);
    return node.identity;
  };
  const first = await identity();
  assert.match(first.nodeId, /^[0-9a-f]{16}$/);
  assert.deepEqual(await identity(), first);
});

test('of two requests to create one database one succeeds, and the other leaves it alone', async (t) => {
  await using node = await start(folder(t));
  const outcomes = await Promise.allSettled([
    node.databases.create('shop', primary),
    node.databases.create('shop', primary),
  ]);
  assert.deepEqual(outcomes.map(({ status }) => status).sort(), ['fulfilled', 'rejected']);
  await sql(node, 'shop', 'CREATE TABLE t (a)');
});

test('a node that is killed while it makes a database has the whole of it, or nothing', async (t) => {
  const directory = folder(t);
  const made = path.join(directory, 'databases/shop');
  const seen = new Set<boolean>();
  const watched = new Proxy(files, {
    get(target, key) {
      if (existsSync(made)) {
        seen.add(existsSync(path.join(made, 'settings.json')));
      }
      const method = target[key as keyof FileSystem] as (...args: unknown[]) => unknown;
      return method.bind(target);
    },
  });
  await using node = await start(directory, 10, { ...runtime, files: watched });
  await node.databases.create('shop', primary);
  assert.deepEqual([...seen], [true]);
});

test('no more databases than allowed are created, and a deleted one makes room', async (t) => {
  await using node = await start(folder(t), 3);
  await node.databases.create('third', primary);
  await assert.rejects(node.databases.create('fourth', primary), { code: 'OVERLOADED', hint: /max-databases/ });
  await node.databases.delete('third');
  await node.databases.create('fourth', primary);
});

test('a database is deleted once, also under two requests and with readers at work, and its files go', async (t) => {
  const directory = folder(t);
  await using node = await start(directory);
  await node.databases.create('shop', primary);
  await sql(node, 'shop', 'CREATE TABLE t (a)');
  const reads = Promise.allSettled(Array.from({ length: 20 }, () => sql(node, 'shop', 'SELECT count(*) FROM t')));
  await Promise.all([node.databases.delete('shop'), node.databases.delete('shop').catch(() => {})]);
  await reads;
  assert.deepEqual(readdirSync(path.join(directory, 'databases')).sort(), ['defaultdb', 'systemdb']);
  assert.deepEqual(readdirSync(path.join(directory, 'work')), []);
  await node.databases.create('shop', primary);
  await assert.rejects(sql(node, 'shop', 'SELECT count(*) FROM t'), { code: 'SQL_ERROR' });
});

test('a database is replaced by one restore at a time, and not after it has become a replica', async (t) => {
  await using node = await start(folder(t));
  const { databases } = node;
  const { databaseId } = (await databases.create('shop', primary)).require();
  const refused = databases.restore('shop', { replace: true }, async () => {
    await assert.rejects(
      databases.restore('shop', { replace: true }, async () => assert.fail('two restores use one folder')),
      { code: 'OVERLOADED' },
    );
    await databases.changeSettings('shop', (_name, current) => ({ ...current, role: 'replica' }));
  });
  await assert.rejects(refused, { code: 'WRONG_ROLE' });
  assert.deepEqual(databases.require('shop').databaseId, databaseId);
});

test('a copy of a template runs writes whose idempotency keys the template has seen', async (t) => {
  await using node = await start(folder(t));
  await node.databases.create('shop', primary);
  await sql(node, 'shop', 'CREATE TABLE t (a)');
  const insert = (name: string) => {
    const statements = [{ sql: 'INSERT INTO t VALUES (1)' }, { sql: 'SELECT count(*) FROM t' }];
    const write = node.databases.get(name).use(({ writer }) => writer.transact(statements, { key: 'ada/order-1' }));
    return write.then(({ results }) => results[1]?.rows[0]?.[0]);
  };
  assert.equal(await insert('shop'), 1);
  await createFromTemplate(node, 'tenant', 'shop', primary);
  assert.deepEqual([await insert('shop'), await insert('tenant')], [undefined, 2]);
});

test('what is asked of a database while it is deleted does not come to another one of its name', async (t) => {
  await using node = await start(folder(t));
  await node.databases.create('shop', primary);
  const { databases } = node;
  const deleted = databases.delete('shop');
  const late = [databases.unload('shop'), databases.load('shop'), databases.delete('shop')];
  const again = deleted.then(() => databases.create('shop', primary));
  for (const { status, reason } of (await Promise.allSettled(late)) as PromiseRejectedResult[]) {
    assert.equal(status, 'rejected');
    assert.equal(reason.code, 'DATABASE_NOT_FOUND');
  }
  assert.equal((await again).state, 'open');
  assert.equal(databases.get('shop').state, 'open');
});

test('a folder among the databases that is none is shown as failed and stops nothing else', async (t) => {
  const directory = folder(t);
  await (await start(directory))[Symbol.asyncDispose]();
  mkdirSync(path.join(directory, 'databases', 'stray'));
  mkdirSync(path.join(directory, 'databases', 'broken'));
  writeFileSync(path.join(directory, 'databases', 'broken', 'settings.json'), '{');
  await using node = await start(directory);
  const states = node.status().databases.map(({ database, state, lastError }) => [database, state, lastError?.code]);
  assert.deepEqual(states, [
    ['broken', 'failed', 'DATABASE_CORRUPT'],
    ['defaultdb', 'open', undefined],
    ['stray', 'failed', 'DATABASE_NOT_FOUND'],
    ['systemdb', 'open', undefined],
  ]);
});

test('a data folder of a newer version is refused unchanged, and a newer database in it fails alone', async (t) => {
  const directory = folder(t);
  await (await start(directory))[Symbol.asyncDispose]();
  const format = path.join(directory, 'format');
  const current = readFileSync(format, 'utf8');
  writeFileSync(format, String(Number(current) + 1));
  const files = () => readdirSync(directory, { recursive: true }).sort();
  const before = files();
  await assert.rejects(start(directory), { code: 'FORMAT_VERSION' });
  assert.deepEqual(files(), before);
  writeFileSync(format, current);
  const settings = path.join(directory, 'databases', 'defaultdb', 'settings.json');
  const content = JSON.parse(readFileSync(settings, 'utf8'));
  writeFileSync(settings, JSON.stringify({ ...content, format: content.format + 1 }));
  await using node = await start(directory);
  const errors = node.status().databases.map(({ database, lastError }) => [database, lastError?.code]);
  assert.deepEqual(errors, [
    ['defaultdb', 'FORMAT_VERSION'],
    ['systemdb', undefined],
  ]);
});

test('no file of a node contains the password of its administrator', async (t) => {
  const directory = folder(t);
  await (await start(directory))[Symbol.asyncDispose]();
  for (const name of readdirSync(directory, { recursive: true, withFileTypes: true })) {
    if (name.isFile()) {
      const content = readFileSync(path.join(name.parentPath, name.name));
      assert.equal(content.includes('open sesame 42'), false, name.name);
    }
  }
});

test('the version is that of the package', () => {
  const manifest = readFileSync(new URL('../../../../package.json', import.meta.url), 'utf8');
  assert.equal(version, JSON.parse(manifest).version);
});

for (const { sources, crashesAt, remaining } of [
  { sources: ['eu'], crashesAt: 'all', remaining: ['all', 'all-eu'] },
  { sources: ['eu'], crashesAt: 'all-eu', remaining: [] },
  { sources: ['eu', 'us'], crashesAt: 'all-eu', remaining: ['all', 'all-us'] },
]) {
  test(`a source and its replica are removed together: of ${sources}, with a crash before ${crashesAt} is deleted`, async (t) => {
    const directory = folder(t);
    const crashed = folder(t);
    {
      await using node = await start(directory);
      const collections = new CollectionAdministration(node);
      for (const source of sources) {
        await node.databases.create(`all-${source}`, { ...primary, role: 'replica' });
        await collections.add({ database: 'all', source });
      }
      const remove = node.databases.delete.bind(node.databases);
      t.mock.method(node.databases, 'delete', (name: string) => {
        if (name === crashesAt) {
          cpSync(directory, crashed, { recursive: true });
        }
        return remove(name);
      });
      await collections.remove({ database: 'all', source: 'eu' });
    }
    assert.ok(existsSync(path.join(crashed, 'databases/all-eu')));
    await using node = await start(crashed);
    const names = node.databases.list().map(({ name }) => name);
    assert.deepEqual(names, [...remaining, 'defaultdb', 'systemdb']);
    assert.ok(!existsSync(path.join(crashed, 'databases/all-eu/leaving')));
  });
}
