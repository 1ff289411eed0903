/** Nodes whose settings or folders do not fit a prefix: they store nothing there, and start once the settings are corrected. */
import assert from 'node:assert/strict';
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { Quorate } from '../../src/embedded/interface.ts';
import { nullLogger } from '../../src/runtime/interface.ts';
import { s3ServerMissing } from '../backup/s3-server.ts';
import { quorate } from '../command-line.ts';
import { readPage } from '../docs-page.ts';
import { attempt, command, createItems, database } from '../failover/group-fixture.ts';
import type { TestScope } from '../server-process.ts';
import { until } from '../until.ts';
import { BucketFixture, destroy, insertItem, itemIds } from './bucket-fixture.ts';
import { Container } from './container.ts';

const skip = s3ServerMissing;
const refusal = /has a coordinator, which this node does not use/;

/** A bucket in which a container has stored one visit. */
async function usedBucket(t: TestScope): Promise<BucketFixture> {
  const fixture = await BucketFixture.open(t);
  const first = await Container.start(t, fixture, 'first');
  assert.deepEqual(await first.visit(), { number: 1 });
  await first.stop();
  return fixture;
}

/** The requests of a machine that change the bucket, except for the probe of the store, which leaves nothing. */
async function writesOf(fixture: BucketFixture, name: string): Promise<string[]> {
  const { requests } = (await fixture.links(name)).toBucket;
  return requests.filter((request) => !request.startsWith('GET ') && !request.includes('/probe/'));
}

test('every recipe for a platform sets the coordinator beside the backup target', async () => {
  const recipes = (await readPage('platforms.md')).blocks.filter(({ text }) => text.includes('QUORATE_BACKUP_TO'));
  assert.notEqual(recipes.length, 0);
  for (const { text } of recipes) {
    assert.match(text, /QUORATE_COORDINATOR\W+(value: )?bucket/);
  }
});

test('no kind of node starts empty on a prefix whose coordinator it lacks', { skip }, async (t) => {
  const fixture = await usedBucket(t);
  const to = await fixture.urlFor('next');
  for (const more of [{}, { QUORATE_ROOT: '.' }]) {
    const refused = await Container.launch(t, fixture, 'next', { variables: { QUORATE_BACKUP_TO: to, ...more } });
    assert.equal(await refused.ready(), false);
    assert.match(refused.output, refusal);
  }
  const library = { directory: path.join(fixture.root, 'library'), backup: { to }, logger: nullLogger };
  await assert.rejects(Quorate.open(library), { code: 'BACKUP_CONFLICT', hint: /QUORATE_COORDINATOR=bucket/ });
  await assert.rejects(fixture.startPlain('server', `--backup-to=${to}`), refusal);
  await assert.rejects(fixture.startPlain('server', `--backup-to=file://${fixture.root}/other,${to}`), refusal);
  assert.deepEqual(await writesOf(fixture, 'next'), []);
  assert.deepEqual(await (await Container.start(t, fixture, 'next')).visit(), { number: 2 });
});

test('that also holds if the missing settings have named the key of the bucket', { skip }, async (t) => {
  const fixture = await BucketFixture.open(t);
  const keyFile = path.join(fixture.root, 'key');
  writeFileSync(keyFile, 'ab'.repeat(32), { mode: 0o600 });
  await destroy(await fixture.start('first', `--backup-key-file=${keyFile}`), 'SIGTERM');
  await assert.rejects(fixture.startPlain('next', `--backup-to=${fixture.url}`), refusal);
});

test('an empty node does not start during an outage, which may hide a coordinator', { skip }, async (t) => {
  const fixture = await usedBucket(t);
  const { toBucket } = await fixture.links('next');
  toBucket.set({ outage: 'refusing' });
  const variables = { QUORATE_BACKUP_TO: await fixture.urlFor('next') };
  const refused = await Container.launch(t, fixture, 'next', { variables });
  assert.equal(await refused.ready(), false);
  assert.match(refused.output, /does not start until it can read its backups/);
  assert.deepEqual(await writesOf(fixture, 'next'), []);
});

test('a server with data restores from such a prefix, but backs up only to its other target', { skip }, async (t) => {
  const fixture = await usedBucket(t);
  const url = await fixture.urlFor('plain');
  await (await fixture.startPlain('plain')).stop();
  const server = await fixture.startPlain('plain', `--backup-to=${url},file://${fixture.root}/other`);
  await command(server, 'restore', 'app', `--from=${url}`);
  assert.equal((await server.query('app', 'SELECT id FROM visit')).length, 1);
  await until('only the second backup works', async () => {
    const { backups } = await server.database('app');
    return backups.map(({ state }) => state).join() === 'conflict,current';
  });
  assert.match((await attempt(server, 'backup', 'snapshot', 'app')).stderr, refusal);
  await command(server, 'database', 'delete', 'app', '--yes');
  const deletion = await attempt(server, 'backup', 'delete', 'app', `--database-id=${'0'.repeat(32)}`, '--yes');
  assert.match(deletion.stderr, refusal);
  await server.stop();
  assert.deepEqual(await writesOf(fixture, 'plain'), []);
});

test('a new replica on the prefix of its primary starts, and is healthy only without backup-to', {
  skip,
}, async (t) => {
  const fixture = await BucketFixture.open(t);
  const password = 'a password of this test';
  const { port } = await fixture.links('primary');
  const settings = { port, 'admin-password': password };
  assert.deepEqual(await (await Container.start(t, fixture, 'primary', { settings })).visit(), { number: 1 });
  const url = await fixture.urlFor('replica');
  const variables = {
    QUORATE_BACKUP_TO: url,
    QUORATE_SEED_FROM: url,
    QUORATE_REPLICATION_PRIMARY_HOST: '127.0.0.1',
    QUORATE_REPLICATION_PRIMARY_PORT: String(port),
    QUORATE_REPLICATION_PRIMARY_USERNAME: 'admin',
    QUORATE_REPLICATION_PRIMARY_PASSWORD: password,
  };
  const replica = await Container.start(t, fixture, 'replica', { variables });
  assert.deepEqual(await replica.visit(), { number: 2 });
  await until('its refused backup is reported', async () => (await replica.get('/health')).status === 503);
  await replica.stop();
  const { QUORATE_BACKUP_TO: _, ...withoutBackup } = variables;
  const corrected = await Container.start(t, fixture, 'replica', { variables: withoutBackup });
  assert.deepEqual(await corrected.visit(), { number: 3 });
  assert.equal((await corrected.get('/health')).status, 200);
  assert.deepEqual(await writesOf(fixture, 'replica'), []);
});

for (const restored of ['app', '--all']) {
  test(`a folder from "restore ${restored}" that its old prefix refuses starts on a new one`, { skip }, async (t) => {
    const fixture = await usedBucket(t);
    const folder = path.join(fixture.root, 'next', 'app.db-quorate');
    const { exitCode, stderr } = await quorate(['restore', restored, '--from', fixture.url, '--data-dir', folder]);
    assert.equal(exitCode, 0, stderr);
    const refused = await Container.launch(t, fixture, 'next');
    assert.equal(await refused.ready(), false);
    assert.deepEqual(await writesOf(fixture, 'next'), []);
    assert.match(refused.output, /has data of its own \(app\)|does not belong to the databases/);
    fixture.prefixSuffix = '-new';
    assert.deepEqual(await (await Container.start(t, fixture, 'next')).visit(), { number: 2 });
  });
}

test('a folder with a restored database joins a prefix that lacks its name', { skip }, async (t) => {
  const fixture = await usedBucket(t);
  const folder = path.join(fixture.root, 'next', 'app.db-quorate');
  const { exitCode, stderr } = await quorate(['restore', 'app', '--from', fixture.url, '--data-dir', folder]);
  assert.equal(exitCode, 0, stderr);
  fixture.prefixSuffix = '-other';
  await destroy(await fixture.start('founder'), 'SIGTERM');
  assert.deepEqual(await (await Container.start(t, fixture, 'next')).visit(), { number: 2 });
});

test('refused starts leave no coordinator in a prefix with ordinary backups', { skip }, async (t) => {
  const fixture = await BucketFixture.open(t);
  const member = await fixture.start('member');
  await createItems(member);
  await insertItem(member, 1);
  await member.stop();
  const earlierWrites = await writesOf(fixture, 'member');

  fixture.prefixSuffix = '-ordinary';
  await (await fixture.startPlain('plain', `--backup-to=${await fixture.urlFor('plain')}`)).stop();
  await assert.rejects(fixture.start('empty'), /has backups, but no node has used it as its coordinator/);
  await assert.rejects(fixture.start('member'), /is a member of groups that/);
  assert.deepEqual(await writesOf(fixture, 'empty'), []);
  assert.deepEqual(await writesOf(fixture, 'member'), earlierWrites);

  fixture.prefixSuffix = '';
  assert.deepEqual(await itemIds(await fixture.start('member'), database), [1]);
});

for (const [kind, more] of Object.entries({ 'a single file': {}, 'a file under a root': { QUORATE_ROOT: '.' } })) {
  test(`${kind} that must exist does not tie its folder to a prefix that lacks it`, { skip }, async (t) => {
    const fixture = await BucketFixture.open(t);
    const launch = async (name: string, options: string) =>
      Container.launch(t, fixture, name, {
        variables: { QUORATE_BACKUP_TO: await fixture.urlFor(name), QUORATE_COORDINATOR: 'bucket', ...more },
        edit: (program) => program.replace("'app.db'", `'app.db', ${options}`),
      });
    const first = await launch('first', '{}');
    assert.ok(await first.ready(), first.output);
    assert.deepEqual(await first.visit(), { number: 1 });
    await first.stop();

    fixture.prefixSuffix = '-mistyped';
    for (const options of ['{ fileMustExist: true }', '{ readonly: true }']) {
      const refused = await launch('next', options);
      assert.equal(await refused.ready(), false);
      assert.match(refused.output, /SQLITE_CANTOPEN/);
      assert.deepEqual(await writesOf(fixture, 'next'), []);
    }
    fixture.prefixSuffix = '';
    const next = await launch('next', '{ fileMustExist: true }');
    assert.ok(await next.ready(), next.output);
    assert.deepEqual(await next.visit(), { number: 2 });
  });
}

test('a start whose file is no database succeeds once that file is gone', { skip }, async (t) => {
  const fixture = await BucketFixture.open(t);
  const file = path.join(fixture.root, 'first', 'app.db');
  mkdirSync(path.dirname(file));
  writeFileSync(file, 'no database'.repeat(100));
  const refused = await Container.launch(t, fixture, 'first');
  assert.equal(await refused.ready(), false);
  assert.match(refused.output, /not a (SQLite )?database/);
  rmSync(file);
  assert.deepEqual(await (await Container.start(t, fixture, 'first')).visit(), { number: 1 });
});

test('a used folder that has lost either setting takes no write, and the error names the settings', {
  skip,
}, async (t) => {
  const fixture = await usedBucket(t);
  for (const variables of [{ QUORATE_COORDINATOR: 'bucket' }, { QUORATE_BACKUP_TO: await fixture.urlFor('first') }]) {
    const refused = await Container.launch(t, fixture, 'first', { variables });
    assert.equal(await refused.ready(), false);
    assert.match(refused.output, /check that .* was deployed/);
  }
  assert.deepEqual(await (await Container.start(t, fixture, 'first')).visit(), { number: 2 });
});
