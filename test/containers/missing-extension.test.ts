/** A package from another platform, or one that a file tracer has copied, lacks the extension. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import fs from 'node:fs';
import path from 'node:path';
import process from 'node:process';
import { test } from 'node:test';
import { progressExtensionName } from '../../src/sqlite/driver/progress-handler.ts';
import { runHere } from '../command-in-process.ts';
import { program } from '../program.ts';
import { adminPassword, ServerFixture, type ServerProcess } from '../server-process.ts';

const warning = /long writes cannot always be cancelled, because progress-handler\./;

const built = path.join(path.dirname(program), '..');

function installWithoutExtension(folder: string): void {
  const filter = (file: string) => path.basename(file) !== progressExtensionName;
  for (const name of ['bin', 'dist', 'package.json']) {
    fs.cpSync(path.join(built, name), path.join(folder, name), { recursive: true, dereference: true, filter });
  }
  fs.symlinkSync(path.join(import.meta.dirname, '../../node_modules'), path.join(folder, 'node_modules'));
}

async function statusOf(server: ServerProcess, ...words: string[]): Promise<string> {
  const { token } = await (await server.client()).login('admin', adminPassword);
  const { stdout, exitCode } = await runHere(['status', ...words, '--port', String(server.port), '--token', token]);
  assert.equal(exitCode, 0);
  return stdout;
}

test('the status of a server reports the extension only if it is missing', async (t) => {
  const fixture = new ServerFixture(t);
  installWithoutExtension(fixture.root);
  const command = [process.execPath, path.join(fixture.root, 'bin/quorate')];
  const server = await fixture.startWith('without', { command });
  assert.match(await statusOf(server), warning);
  assert.match(await statusOf(server, 'systemdb'), warning);
  assert.equal(JSON.parse(await statusOf(server, '--json')).missingExtension, progressExtensionName);
  const isBuilt = fs.existsSync(path.join(built, 'dist', progressExtensionName));
  assert.equal(warning.test(await statusOf(await fixture.start('with'))), !isBuilt);
});

test('a program without the extension is healthy, with a warning', (t) => {
  const { root } = new ServerFixture(t);
  installWithoutExtension(root);
  const text = `import Database from './dist/better-sqlite3.js';
    console.log(JSON.stringify(new Database('app.db').health()));`;
  const output = execFileSync(process.execPath, ['--input-type=module', '--eval', text], {
    cwd: root,
    encoding: 'utf8',
  });
  const { isHealthy, problems, warnings } = JSON.parse(output);
  assert.deepEqual([isHealthy, problems], [true, []]);
  assert.match(warnings[0].message, warning);
});
