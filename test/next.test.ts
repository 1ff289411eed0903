/** The example with Next.js runs with hot reload, built, and as a copy of only the files that Next.js has traced. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { appendFileSync, cpSync, mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import os from 'node:os';
import path from 'node:path';
import { after, before, type TestContext, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { findFreePorts } from '../demo/free-port.ts';
import { type AppInstance, startApp } from './app-instance.ts';
import { here, PackageProject, pack, run } from './package-project.ts';
import { until } from './until.ts';

const temporary = mkdtempSync(path.join(os.tmpdir(), 'quorate-next-'));
const project = new PackageProject(path.join(temporary, 'project'), here.nodeFolder);
const next = path.join('node_modules', 'next', 'dist', 'bin', 'next');

before(() => {
  process.env['NEXT_TELEMETRY_DISABLED'] = '1';
  project.installFolder(fileURLToPath(new URL('../examples/apps/shop', import.meta.url)), pack());
  project.write('next.config.mjs', "export default { output: 'standalone' };");
});
after(() => rmSync(temporary, { recursive: true, force: true }));

async function start(t: TestContext, cwd: string, args: readonly string[], database: string, env = {}) {
  const [port = 0] = await findFreePorts('127.0.0.1', [0]);
  const DATABASE = path.join(temporary, database);
  return await startApp(t, cwd, args, { PORT: String(port), HOSTNAME: '127.0.0.1', DATABASE, ...env });
}

async function names({ url }: AppInstance, added?: string): Promise<string[]> {
  const response = await fetch(`${url}/products`, added === undefined ? {} : { method: 'POST', body: added });
  return ((await response.json()) as { name: string }[]).map(({ name }) => name);
}

/** Sends the form of the page, as a browser without JavaScript does. */
async function submit({ url }: AppInstance, name: string): Promise<string> {
  const page = await (await fetch(url)).text();
  const form = new FormData();
  for (const [, field = '', value = ''] of page.matchAll(/<input type="hidden" name="([^"]*)"(?: value="([^"]*)")?/g)) {
    form.set(field, value.replaceAll('&quot;', '"'));
  }
  form.set('name', name);
  return await (await fetch(url, { method: 'POST', body: form, headers: { origin: url } })).text();
}

test('next dev keeps the database open when its module is loaded again', async (t) => {
  // It asks the registry for its latest version.
  const registry = createServer((_request, response) => response.writeHead(404).end()).listen(0, '127.0.0.1');
  t.after(() => registry.close());
  await once(registry, 'listening');
  const npm_config_registry = `http://127.0.0.1:${(registry.address() as AddressInfo).port}/`;
  const args = [next, 'dev', '--hostname', '127.0.0.1'];
  const instance = await start(t, project.directory, args, 'dev.db', { npm_config_registry });
  assert.deepEqual(await names(instance, 'Teapot'), ['Teapot']);
  const module = path.join(project.directory, 'app', 'products', 'route.ts');
  appendFileSync(module, 'export const PUT = GET;\n');
  appendFileSync(path.join(project.directory, 'app', 'database.ts'), 'export const version = 2;\n');
  await until('the new code runs', async () => (await fetch(`${instance.url}/products`, { method: 'PUT' })).ok);
  assert.deepEqual(await names(instance, 'Cup'), ['Cup', 'Teapot']);
  // It ends a process of its own, too.
  instance.child.kill('SIGTERM');
  await once(instance.child, 'exit');
});

test('two instances of the built application write to one file, and one survives the end of the other', async (t) => {
  run(project, process.execPath, next, 'build');
  const copy = path.join(temporary, 'copy');
  cpSync(path.join(project.directory, '.next', 'standalone'), copy, { recursive: true });
  const first = await start(t, copy, ['server.js'], 'shop.db');
  const second = await start(t, project.directory, [next, 'start', '--hostname', '127.0.0.1'], 'shop.db');
  assert.match(await submit(first, 'Teapot'), /<li>Teapot<\/li>/);
  assert.deepEqual(await names(second, 'Cup'), ['Cup', 'Teapot']);
  first.child.kill('SIGKILL');
  assert.match(await submit(second, 'Saucer'), /<li>Saucer<\/li><li>Cup<\/li><li>Teapot<\/li>/);
});
