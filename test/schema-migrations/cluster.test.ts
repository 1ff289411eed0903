/** Hundreds of databases of a cluster are migrated under writes, while the command and a node are killed. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { mapConcurrently } from '../../src/runtime/interface.ts';
import { quorate } from '../command-line.ts';
import { shortLease } from '../failover/group-fixture.ts';
import { PlacedCluster } from '../placement/placed-cluster.ts';
import { nodeFlags, program } from '../program.ts';
import { adminPassword, type ServerProcess } from '../server-process.ts';
import { until } from '../until.ts';
import { addFiles, createUsers, folderWith, requireNames } from './folders.ts';

const tenants = Array.from({ length: 300 }, (_, index) => `tenant-${String(index).padStart(3, '0')}`);
const spoiled = 'tenant-150';
const writePaceMs = 50;

async function isMigrated(server: ServerProcess, database: string): Promise<boolean> {
  const rows = await server.query(database, 'SELECT 1 FROM quorate_migrations').catch(() => []);
  return rows.length > 1;
}

/** Inserts a post into one database after the other. Returns a function that ends this, and returns the acknowledged posts of each. */
function startWrites(server: ServerProcess): () => Promise<ReadonlyMap<string, bigint[]>> {
  const acknowledged = new Map(tenants.map((name) => [name, [1n]]));
  const stop = new AbortController();
  const write = async () => {
    for (let id = 2n; !stop.signal.aborted; id += 1n) {
      const database = tenants[Number(id * 7n) % tenants.length] as string;
      await server.execute(database, `INSERT INTO posts VALUES (${id}, 1)`).then(
        () => acknowledged.get(database)?.push(id),
        (error) => assert.equal(error.code, 'COMMIT_IN_DOUBT', error.message),
      );
      await sleep(writePaceMs);
    }
  };
  const writing = write();
  writing.catch(() => {});
  return async () => {
    stop.abort();
    await writing;
    return acknowledged;
  };
}

test('each database gets each migration exactly once, and one with bad data fails alone', async (t) => {
  const cluster = await PlacedCluster.start(t, { one: [], two: [], three: [] }, { copies: 3 }, shortLease);
  const one = cluster.server('one');
  const client = await one.client();
  const { token } = await client.login('admin', adminPassword);
  const folder = folderWith(t, { '1_users.sql': `${createUsers} CREATE TABLE runs (migration);` });
  const command = (databases: string, { port }: ServerProcess) => [
    'migrate',
    folder,
    `--databases=${databases}`,
    `--port=${port}`,
    `--token=${token}`,
    '--json',
  ];
  await client.createDatabase({ database: 'template', role: '' });
  assert.equal((await quorate(command('template', one))).exitCode, 0);
  await mapConcurrently(tenants, 8, (database) => client.createDatabase({ database, role: '', template: 'template' }));
  await one.execute(spoiled, 'INSERT INTO users VALUES (2, NULL)');
  // Both would succeed a second time.
  addFiles(folder, {
    '2_names.sql': `${requireNames} INSERT INTO runs VALUES (2)`,
    '3_runs.sql': 'INSERT INTO runs VALUES (3)',
  });
  const stopWrites = startWrites(one);
  t.after(() => stopWrites().catch(() => {}));

  const killed = spawn(process.execPath, [...nodeFlags, program, ...command('tenant-*', one)], { stdio: 'ignore' });
  t.after(() => killed.kill('SIGKILL'));
  await until('the first run is under way', () => isMigrated(one, 'tenant-020'));
  killed.kill('SIGKILL');
  await once(killed, 'exit');
  assert.ok(!(await isMigrated(one, 'tenant-299')), 'the command was killed in the middle');

  const runs = [one, cluster.server('two')].map((server) => quorate(command('tenant-*', server)));
  await until('both runs are under way', () => isMigrated(one, 'tenant-100'));
  await cluster.stop('three', 'SIGKILL');
  for (const { stdout, stderr, exitCode } of await Promise.all(runs)) {
    const { failures, remaining } = JSON.parse(stdout);
    assert.deepEqual(
      failures.map(({ code, databases }: { code: string; databases: string[] }) => [code, databases]),
      [['CONSTRAINT_VIOLATION', [spoiled]]],
      stdout,
    );
    assert.deepEqual([remaining, exitCode], [[], 22], stderr);
  }

  const acknowledged = await stopWrites();
  await mapConcurrently(tenants, 8, async (database) => {
    // The write makes the primary answer.
    const queries = [
      'SELECT migration FROM runs',
      'SELECT name FROM quorate_migrations ORDER BY name',
      'SELECT id FROM posts',
      'DELETE FROM runs WHERE 0',
    ];
    const { results } = await client.execute(
      database,
      queries.map((sql) => ({ sql })),
    );
    const [ran, history, posts = []] = results.map(({ rows }) => rows.flat());
    assert.deepEqual(
      [ran, history],
      database === spoiled
        ? [[], ['1_users']]
        : [
            [2n, 3n],
            ['1_users', '2_names', '3_runs'],
          ],
      database,
    );
    assert.deepEqual(
      acknowledged.get(database)?.filter((id) => !posts.includes(id)),
      [],
      database,
    );
  });
});
