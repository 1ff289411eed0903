/** The background work of real servers: scrubs of idle databases, and the bounds on threads. */
import assert from 'node:assert/strict';
import { existsSync, globSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { root } from '../../scripts/testing/suites.ts';
import { statusText } from '../../src/cli/status/status-text.ts';
import { compareNodes, NodeClient } from '../../src/grpc-client/interface.ts';
import { edit } from '../replica-commands.ts';
import { follow, ServerFixture, type ServerProcess, shows, sqliteFile } from '../server-process.ts';
import { eventually } from '../until.ts';
import { documentedBounds, ThreadWatch } from './thread-bounds.ts';

const fewOpen = ['--max-open-databases=1', '--min-open-databases=1'];

async function tenantsOf(server: ServerProcess) {
  const { databases } = await (await server.client()).status();
  return databases.filter(({ database }) => database.startsWith('tenant'));
}

test('ARCHITECTURE.md names every file of a node that starts a thread or a process', () => {
  const starting = globSync('src/**/*.ts', { cwd: root })
    .filter((file) => !/\.test\.ts$|\/testing\/|^src\/cli\//.test(file))
    .filter((file) => /new Worker\(|'node:child_process'/.test(readFileSync(path.join(root, file), 'utf8')));
  const documented = documentedBounds().flatMap(({ files }) => files.filter((file) => file !== ''));
  assert.deepEqual(new Set(starting.map((file) => path.basename(file))), new Set(documented));
});

test('idle databases are compared without being opened, and a damaged row in one of them raises an alarm', async (t) => {
  const fixture = new ServerFixture(t);
  const primary = await fixture.start('primary', ...fewOpen);
  const names = ['tenant-1', 'tenant-2', 'tenant-3', 'tenant-4', 'tenant-5'];
  for (const database of names) {
    await (await primary.client()).createDatabase({ database, role: '' });
    await primary.execute(database, 'CREATE TABLE t (a)', "INSERT INTO t VALUES ('right')");
  }
  const replica = await fixture.start('replica', ...follow(primary, ...fewOpen, '--scrub-interval=100ms'));
  const allIdle = (server: ServerProcess) =>
    eventually(
      () => tenantsOf(server),
      (tenants) => tenants.length === names.length && tenants.every(({ state }) => state === 'idle'),
    );
  const before = await allIdle(replica);
  await allIdle(primary);
  const stillIdle = async () => {
    const tenants = await tenantsOf(replica);
    assert.deepEqual(new Set([...tenants, ...(await tenantsOf(primary))].map(({ state }) => state)), new Set(['idle']));
    return tenants;
  };
  await eventually(stillIdle, (tenants) =>
    tenants.every(({ scrub }, index) => (scrub?.rounds ?? 0) >= (before[index]?.scrub?.rounds ?? 0) + 2),
  );
  assert.equal(existsSync(`${sqliteFile(primary.directory, 'tenant-1')}-shm`), false);
  assert.match(statusText(await (await replica.client()).status()), /compares all its replicas .* every 1s/);

  edit(fixture, 'replica', "UPDATE t SET a = 'wrong'", 'tenant-3');
  await replica.until('tenant-3', ({ lastError }) => lastError?.code === 'DIVERGED');
  await primary.until('tenant-3', ({ differences }) => differences !== undefined);
  const txId = await primary.execute('tenant-1', "INSERT INTO t VALUES ('later')");
  await replica.until('tenant-1', shows(txId));
  const alarmed = (await tenantsOf(replica)).filter(({ lastError }) => lastError !== undefined);
  assert.deepEqual(
    alarmed.map(({ database }) => database),
    ['tenant-3'],
  );
});

test('two nodes that compare large databases with each other and check them, many at once, finish within their bounds', {
  skip: process.platform !== 'linux',
}, async (t) => {
  const fixture = new ServerFixture(t);
  const primary = await fixture.start('primary');
  const rows = 'WITH n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n WHERE i < 50) SELECT randomblob(100000) FROM n';
  const txId = await primary.execute('defaultdb', 'CREATE TABLE t (a)', `INSERT INTO t ${rows}`);
  const replica = await fixture.start('replica', ...follow(primary));
  await replica.until('defaultdb', shows(txId));
  const one = (await primary.client()).verification;
  const other = (await replica.client()).verification;
  const indexes = [0, 1, 2, 3, 4, 5, 6, 7];
  // The checks of one user would take turns.
  const checkers: NodeClient[] = [];
  for (const index of indexes) {
    const login = { user: `checker-${index}`, password: 'a long password' };
    await (await primary.client()).users.create({ ...login, sysadmin: true, permissions: [] });
    const client = new NodeClient({ host: '127.0.0.1', port: primary.port });
    t.after(() => client[Symbol.dispose]());
    await client.login(login.user, login.password);
    checkers.push(client);
  }
  using watch = new ThreadWatch([primary.processId, replica.processId]);
  const compare = async (index: number) => {
    const [here, reference] = (index % 2 === 0 ? [one, other] : [other, one]).map((node) => node.database('defaultdb'));
    const options = { marker: `${index}`.repeat(32), maxDifferences: 1, content: false, still: true };
    const { differences, rows } = await compareNodes({ ...options, here: here!, reference: reference!, writer: here! });
    assert.deepEqual({ differences, rows }, { differences: [], rows: 50 });
  };
  const checks = checkers.map(({ verification }) => verification.checkIntegrity('defaultdb'));
  await Promise.all([...indexes.map(compare), ...checks]);
  watch.assertWithinBounds();
  assert.match(await primary.metrics(), /quorate_background_jobs_total\{kind="comparison"\} 8\n/);
});
