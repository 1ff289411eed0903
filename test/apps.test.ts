/** The applications of examples/apps run as two instances, and one survives the end of the other. */
import assert from 'node:assert/strict';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { findFreePorts } from '../demo/free-port.ts';
import { NodeClient } from '../src/grpc-client/interface.ts';
import { type AppInstance, startApp } from './app-instance.ts';
import { until } from './until.ts';

const apps = fileURLToPath(new URL('../examples/apps', import.meta.url));
const conditions = ['--conditions=quorate-source'];

async function texts({ url }: AppInstance, added?: string): Promise<string[]> {
  const response = await fetch(url, added === undefined ? {} : { method: 'POST', body: added });
  return ((await response.json()) as { text: string }[]).map(({ text }) => text);
}

/** Writes on both instances, ends the first, and reads on the second. */
async function use(first: AppInstance, second: AppInstance): Promise<void> {
  await texts(first, 'one');
  await until('the second instance has the entry', async () => (await texts(second)).length === 1);
  assert.deepEqual(await texts(second, 'two'), ['two', 'one'], 'an instance sees its own writes at once');
  assert.deepEqual(await texts(first), ['two', 'one']);
  first.child.kill('SIGKILL');
  assert.deepEqual(await texts(second), ['two', 'one']);
}

test('an unchanged program with better-sqlite3 runs as primary and replica', async (t) => {
  const folder = mkdtempSync(path.join(os.tmpdir(), 'quorate-apps-'));
  t.after(() => rmSync(folder, { recursive: true, force: true }));
  const [port = 0] = await findFreePorts('127.0.0.1', [0]);
  const files = ['first', 'second'].map((name) => path.join(folder, name, 'guestbook.db'));
  const settings = [
    { port, 'admin-password': 'correct horse' },
    {
      'replication-primary-host': '127.0.0.1',
      'replication-primary-port': port,
      'replication-primary-username': 'admin',
      'replication-primary-password': 'correct horse',
    },
  ];
  const instances: AppInstance[] = [];
  for (const [index, file] of files.entries()) {
    mkdirSync(path.dirname(file));
    writeFileSync(`${file}-quorate.json`, JSON.stringify(settings[index]));
    const args = [...conditions, '--import', 'quorate/better-sqlite3/register', 'guestbook.cjs'];
    instances.push(await startApp(t, apps, args, { DATABASE: file }));
  }
  await use(...(instances as [AppInstance, AppInstance]));
});

test('a program with Hono and Kysely runs as primary and replica', async (t) => {
  const folder = mkdtempSync(path.join(os.tmpdir(), 'quorate-apps-'));
  t.after(() => rmSync(folder, { recursive: true, force: true }));
  const [port = 0] = await findFreePorts('127.0.0.1', [0]);
  const adminPassword = 'correct horse';
  const password = 'the password of the replica';
  const first = await startApp(t, apps, [...conditions, 'notes.ts'], {
    ADMIN_PASSWORD: adminPassword,
    DIRECTORY: path.join(folder, 'first'),
    NODE_PORT: String(port),
  });
  using admin = new NodeClient({ host: '127.0.0.1', port });
  await admin.login('admin', adminPassword);
  const permissions = [{ database: 'notes', permission: 'admin' }];
  await admin.users.create({ user: 'replica', password, sysadmin: false, permissions });
  const second = await startApp(t, apps, [...conditions, 'notes.ts'], {
    REPLICA_PASSWORD: password,
    DIRECTORY: path.join(folder, 'second'),
    PRIMARY_PORT: String(port),
  });
  await use(first, second);
});

for (const [name, args] of Object.entries({
  'an unchanged program with better-sqlite3': ['--import', 'quorate/better-sqlite3/register', 'guestbook.cjs'],
  'a program with Hono and Kysely': ['notes.ts'],
})) {
  test(`${name} runs twice with one folder, and the second instance continues when the first is killed`, async (t) => {
    const folder = mkdtempSync(path.join(os.tmpdir(), 'quorate-apps-'));
    t.after(() => rmSync(folder, { recursive: true, force: true }));
    const [port = 0] = await findFreePorts('127.0.0.1', [0]);
    const env = { DATABASE: path.join(folder, 'guestbook.db'), DIRECTORY: folder, NODE_PORT: String(port) };
    const start = () => startApp(t, apps, [...conditions, ...args], env);
    const first = await start();
    const second = await start();
    await use(first, second);
    assert.deepEqual(await texts(second, 'three'), ['three', 'two', 'one']);
  });
}
