/** Backups of a cluster whose databases are restricted to zones. */
import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { runHere } from '../command-in-process.ts';
import { GroupFixture } from '../failover/group-fixture.ts';
import { adminPassword, type ServerProcess } from '../server-process.ts';
import { TestFolder } from '../test-database.ts';
import { eventually } from '../until.ts';
import { PlacedCluster } from './placed-cluster.ts';

interface Scene {
  readonly cluster: PlacedCluster;
  readonly eu: ServerProcess;
  readonly us: ServerProcess;
  readonly target: string;
}

async function attempt(server: ServerProcess, line: string) {
  const { token } = await (await server.client()).login('admin', adminPassword);
  return await runHere([...line.split(' '), '--port', String(server.port), '--token', token]);
}

async function run(server: ServerProcess, line: string): Promise<string> {
  const { exitCode, stdout, stderr } = await attempt(server, line);
  assert.equal(exitCode, 0, `${line}: ${stderr}`);
  return stdout;
}

async function refuses(server: ServerProcess, line: string, reason: RegExp): Promise<void> {
  const { exitCode, stderr } = await attempt(server, line);
  assert.match(stderr, reason);
  assert.notEqual(exitCode, 0);
}

async function requireOnlyInEu(server: ServerProcess, name: string): Promise<void> {
  const client = await server.client();
  const { databases } = await client.clusterStatus();
  assert.deepEqual(databases.find(({ database }) => database === name)?.nodes?.zones, ['eu']);
  const group = (await client.groups.list('', true)).find(({ database }) => database === name);
  assert.deepEqual(
    group?.members.map(({ zone }) => zone),
    ['eu'],
  );
}

async function restoresDeleted({ eu, us }: Scene): Promise<void> {
  await run(eu, 'database delete patients --yes');
  await refuses(us, 'restore patients', /not in the zones/);
  await refuses(us, 'restore patients --as other --dry-run', /not in the zones/);
  await run(eu, 'restore patients --as other');
  await requireOnlyInEu(eu, 'other');
  await run(eu, 'restore patients');
  await requireOnlyInEu(eu, 'patients');
}

async function replacesAnother({ cluster, eu }: Scene): Promise<void> {
  await run(eu, 'database create staging');
  await refuses(eu, 'restore patients --as staging --yes', /quorate database placement staging --zones eu/);
  await refuses(eu, 'restore-rows staging --source patients', /restricted to the zones eu/);
  await cluster.change({ paused: true });
  await run(eu, 'database placement staging --zones eu');
  await refuses(eu, 'restore patients --as staging --yes', /staging is still on/);
  await cluster.change({ paused: false });
  await cluster.untilStill();
  await run(eu, 'restore patients --as staging --yes');
  await requireOnlyInEu(eu, 'staging');
}

async function derives({ eu, us }: Scene): Promise<void> {
  await refuses(eu, 'database create copy --from-template patients --zones eu,us', /template patients is restricted/);
  await run(eu, 'publication create patients part --table t');
  assert.match(await run(us, 'backup status --wait'), /part +current/);
  await refuses(us, 'restore patients-part --as copy', /not in the zones/);
  await run(eu, 'group create patients-part');
  await refuses(us, 'group join patients-part', /restricted to the zones eu/);
  await run(eu, 'database placement patients --zones eu,ch');
  await eventually(
    () => run(eu, 'database placement patients-part'),
    (text) => text.includes('eu, ch'),
  );
  await run(eu, 'database placement patients --zones eu');
}

async function followsChanges({ cluster, eu, us }: Scene): Promise<void> {
  await cluster.change({ paused: true });
  await eventually(
    () => eu.database('other'),
    ({ state }) => state === 'idle',
  );
  await run(us, 'database placement other --zones any');
  await run(us, 'backup status other --wait');
  await run(eu, 'database delete other --yes');
  await run(us, 'restore other --as anywhere --dry-run');
}

async function restoresIntoNewCluster(
  t: TestContext,
  { target }: Scene,
  { isOffline }: { isOffline: boolean },
): Promise<void> {
  const fixture = new GroupFixture(t);
  if (isOffline) {
    const { exitCode, stderr } = await runHere([
      'restore',
      '--all',
      '--from',
      target,
      '--data-dir',
      path.join(fixture.root, 'eu'),
    ]);
    assert.equal(exitCode, 0, stderr);
    assert.match(stderr, /patients is restricted to the zones eu/);
  }
  const eu = await fixture.startCluster('eu', ['--zone', 'eu']);
  const us = await fixture.start('us', '--join', '--zone', 'us');
  await (isOffline ? undefined : run(eu, `restore patients --from ${target}`));
  await requireOnlyInEu(eu, 'patients');
  assert.deepEqual(await us.query('patients', 'SELECT v FROM t'), [[7n]]);
  const hasFiles = (name: string) => existsSync(path.join(fixture.root, name, 'databases', 'patients'));
  assert.deepEqual(['eu', 'us'].filter(hasFiles), ['eu']);
}

test('a cluster with zones and a backup', async (t) => {
  const folder = new TestFolder();
  const target = pathToFileURL(folder.path).href;
  const flags = (zone: string) => ['--zone', zone, '--backup-to', target, '--max-open-databases', '4'];
  const cluster = await PlacedCluster.start(t, { us: flags('us'), us2: flags('us'), eu: flags('eu') }, {});
  t.after(() => folder[Symbol.dispose]());
  const scene = { cluster, target, eu: cluster.server('eu'), us: cluster.server('us') };
  await run(scene.eu, 'database create patients --zones eu');
  await scene.eu.execute('patients', 'CREATE TABLE t (v INTEGER PRIMARY KEY)', 'INSERT INTO t VALUES (7)');

  await t.test('waits for the backups of databases that only other nodes have', async () => {
    assert.match(await run(scene.us, 'backup status --wait'), /patients +current/);
  });
  await t.test('restores a deleted database only inside its zones', () => restoresDeleted(scene));
  await t.test('fills another database only when that is inside the zones', () => replacesAnother(scene));
  await t.test('keeps copies of templates and publications inside the zones', () => derives(scene));
  await t.test('lifts the restriction in the backup of an idle database', () => followsChanges(scene));
  await t.test('says that it cannot vouch for the backup of a database whose nodes are away', async () => {
    await run(scene.us, 'backup status --wait');
    await cluster.stop('eu', 'SIGKILL');
    await refuses(scene.us, 'backup status --wait --wait-timeout 1s', /cannot tell whether .*patients.* on eu/);
  });
  await Promise.all(['us', 'us2'].map((name) => cluster.stop(name, 'SIGKILL')));
  await t.test('passes the zones to a running cluster', (t) => restoresIntoNewCluster(t, scene, { isOffline: false }));
  await t.test('passes the zones to a cluster made from a folder', (t) =>
    restoresIntoNewCluster(t, scene, { isOffline: true }),
  );
});
