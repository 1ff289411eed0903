/** Published packages that use better-sqlite3 run on Quorate when package.json replaces it. */
import assert from 'node:assert/strict';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { after, before, type TestContext, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { type AppInstance, startApp } from '../app-instance.ts';
import { GroupFixture, shortLease } from '../failover/group-fixture.ts';
import { here, PackageProject, pack } from '../package-project.ts';
import { adminPassword } from '../server-process.ts';

const temporary = mkdtempSync(path.join(os.tmpdir(), 'quorate-published-'));
const project = new PackageProject(path.join(temporary, 'project'), here.nodeFolder);

before(() => project.installFolder(fileURLToPath(new URL('.', import.meta.url)), pack()));
after(() => rmSync(temporary, { recursive: true, force: true }));

/** Starts the program with a database file, and the settings beside it. */
async function start(t: TestContext, name: string, settings?: object): Promise<AppInstance> {
  const folder = path.join(temporary, name);
  mkdirSync(folder);
  const file = path.join(folder, 'app.db');
  if (settings !== undefined) {
    writeFileSync(`${file}-quorate.json`, JSON.stringify(settings));
  }
  return await startApp(t, project.directory, ['program.mjs'], { DATABASE: file });
}

/** Lets each package store a text and find it. */
async function use({ url }: AppInstance, text: string): Promise<void> {
  const response = await fetch(url, { method: 'POST', body: text });
  const packages = ['migrations', 'sessions', 'values', 'queue', 'builder'];
  assert.deepEqual(await response.json(), Object.fromEntries(packages.map((name) => [name, text])));
}

test('published packages run on a primary', async (t) => {
  const instance = await start(t, 'primary');
  await use(instance, 'one');
  await use(instance, 'two');
});

test('published packages run on a replica, also through a failover of the servers that it follows', async (t) => {
  const [first, second] = await new GroupFixture(t).group(['one', 'two', 'three'], shortLease);
  const instance = await start(t, 'replica', {
    'replication-primary-host': '127.0.0.1',
    'replication-primary-port': second.port,
    'replication-primary-database': 'shop',
    'replication-primary-username': 'admin',
    'replication-primary-password': adminPassword,
  });
  await use(instance, 'before');
  await first.stop('SIGKILL');
  await use(instance, 'after');
});
