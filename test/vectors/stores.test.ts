/** The vector stores of Mastra and LangChain, installed from npm. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import path from 'node:path';
import { test } from 'node:test';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { promisify } from 'node:util';
import { database, GroupFixture, shortLease } from '../failover/group-fixture.ts';
import { loginToken } from '../hrana-server.ts';
import { here, PackageProject } from '../package-project.ts';
import { folderWith } from '../schema-migrations/folders.ts';
import type { ServerProcess } from '../server-process.ts';
import { eventually } from '../until.ts';

const loopbackOnly = import.meta.resolve('../applications/project/preload.mjs');

test('both stores work unchanged, through a failover and after a restore', async (t) => {
  const root = folderWith({ after: (remove) => process.once('exit', remove) });
  const project = new PackageProject(path.join(root, 'project'), here.nodeFolder);
  project.installFolder(fileURLToPath(new URL('project', import.meta.url)));
  const expectAfter = async (server: ServerProcess, name: string, added: string, expected: readonly string[]) => {
    const args = [
      '--import',
      loopbackOnly,
      'stores.mjs',
      `${server.httpUrl}/${name}/`,
      await loginToken(server),
      added,
    ];
    const { stdout } = await promisify(execFile)(process.execPath, args, { cwd: project.directory, env: {} });
    assert.deepEqual(JSON.parse(stdout.trim().split('\n').at(-1) ?? ''), [expected, expected]);
  };
  const args = ['--group-write-wait=2m', `--backup-to=${pathToFileURL(path.join(root, 'backups'))}`];
  const [one, two, three] = await new GroupFixture(t, undefined, () => ({ args })).group(
    ['one', 'two', 'three'],
    shortLease,
  );
  await expectAfter(one, database, 'east', ['east']);
  await one.stop('SIGKILL');
  await expectAfter(two, database, 'north', ['north', 'east']);
  const txId = await two.execute(
    database,
    "CREATE TABLE computed (v, d AS (vector_distance_cos(v, '[1,2,3,4,5]')) STORED)",
    "INSERT INTO computed VALUES ('[0.3,0.1,7,2,1]')",
  );
  assert.deepEqual(
    await three.query(database, 'SELECT d FROM computed', txId),
    await two.query(database, 'SELECT d FROM computed'),
  );
  await eventually(
    () => Promise.all([two, three].map((server) => server.database(database))),
    (all) => all.some(({ backups: [backup] }) => (backup?.restorable?.lastTxId ?? 0) >= txId),
  );
  const request = { target: '', database, databaseId: '', newName: 'restored', replace: false, dryRun: false };
  await (await three.client()).backups.restore(request, async () => {});
  await expectAfter(three, 'restored', 'northeast', ['north', 'northeast', 'east']);
});
