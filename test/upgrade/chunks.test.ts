/** Released versions cannot read transactions in chunks, and never get a part of one. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { promisify } from 'node:util';
import { command } from '../failover/group-fixture.ts';
import { insertRows, smallChunks } from '../large/workloads.ts';
import { follow, ServerFixture, shows } from '../server-process.ts';
import { releaseMissing, releases, unpackRelease } from './released-version.ts';

const name = 'defaultdb';
const createTable = 'CREATE TABLE items (id INTEGER PRIMARY KEY, name TEXT)';
const latest = releases[3];

test('a transaction in chunks is refused until the last replica is upgraded', { skip: releaseMissing }, async (t) => {
  const fixture = new ServerFixture(t);
  const released = unpackRelease(path.join(fixture.root, 'release'), latest);
  const primary = await fixture.start('one', smallChunks);
  const args = [...follow(primary), '--node-name=two'];
  const former = await fixture.startWith('two', { command: released, args });
  await former.until(name, shows(await primary.execute(name, createTable)));
  // This is more than a chunk, but less than the threshold.
  await former.until(name, shows(await primary.execute(name, insertRows(60))));
  assert.equal(await former.digest(name), await primary.digest(name));
  const refused = { code: 'TRANSACTION_TOO_LARGE', message: /earlier version cannot apply more: two/ };
  await assert.rejects(primary.execute(name, insertRows(1_000)), refused);

  await former.stop();
  const upgraded = await fixture.start('two', ...args);
  await primary.until(name, ({ upgrade }) => upgrade === undefined);
  await upgraded.until(name, shows(await primary.execute(name, insertRows(1_000))));
  assert.equal(await upgraded.digest(name), await primary.digest(name));
});

test('a released restore fails at a transaction in chunks, and leaves no database', {
  skip: releaseMissing,
}, async (t) => {
  const fixture = new ServerFixture(t);
  const [program = '', ...released] = unpackRelease(path.join(fixture.root, 'release'), latest);
  const url = pathToFileURL(path.join(fixture.root, 'backups')).href;
  const server = await fixture.start('server', smallChunks, `--backup-to=${url}`, '--backup-interval=20ms');
  await server.execute(name, createTable);
  await command(server, 'backup', 'status', '--wait');
  await server.execute(name, insertRows(1_000));
  await command(server, 'backup', 'status', '--wait');
  const directory = path.join(fixture.root, 'restored');
  const restore = promisify(execFile)(program, [...released, 'restore', name, '--from', url, '--data-dir', directory]);
  await assert.rejects(restore, { stderr: /at transaction 2: .*unknown operation kind 11/ });
  assert.equal(existsSync(path.join(directory, 'databases', name)), false);
});
