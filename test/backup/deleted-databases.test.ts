/** Only the backup of a database that a user has deleted expires. Users can delete other unused ones. */
import assert from 'node:assert/strict';
import { cpSync, existsSync, readdirSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { runHere } from '../command-in-process.ts';
import { createItems } from '../failover/group-fixture.ts';
import { adminPassword, ServerFixture, type ServerProcess } from '../server-process.ts';
import { until } from '../until.ts';

const brief = '--backup-retention=2s';

function setUp(t: TestContext) {
  const fixture = new ServerFixture(t);
  const folder = path.join(fixture.root, 'backups');
  const url = pathToFileURL(folder).href;
  const start = (name: string, ...flags: string[]) => fixture.start(name, `--backup-to=${url}`, ...flags);
  const has = (...parts: string[]) => existsSync(path.join(folder, ...parts));
  /** Resolves when a backup has expired that is younger than all others, and is visited after them. */
  const outlastRetention = async (server: ServerProcess) => {
    await createWithBackup(server, 'zz');
    await run(server, 'database delete zz --yes');
    await until('the backup has expired', () => !has('zz'));
  };
  return { fixture, root: fixture.root, folder, url, start, has, outlastRetention };
}

async function attempt(server: ServerProcess, line: string) {
  const { token } = await (await server.client()).login('admin', adminPassword);
  return await runHere([...line.split(' '), ...server.connectionFlags, `--token=${token}`]);
}

async function run(server: ServerProcess, line: string): Promise<string> {
  const { exitCode, stdout, stderr } = await attempt(server, line);
  assert.equal(exitCode, 0, stderr);
  return stdout;
}

/** Returns the id of the database. */
async function createWithBackup(server: ServerProcess, name: string): Promise<string> {
  await createItems(server, name);
  await run(server, `backup status ${name} --wait`);
  return Buffer.from((await server.database(name)).databaseId).toString('hex');
}

test('a backup outlasts an unrelated server, the deletion of its successor, and the shorter retention of another server', async (t) => {
  const { fixture, start, has, outlastRetention } = setUp(t);
  const first = await start('first');
  const real = await createWithBackup(first, 'shop');
  await createWithBackup(first, 'blog');
  await run(first, 'database delete blog --yes');
  await first.stop();
  await (await fixture.start('empty')).stop();
  const empty = await start('empty', brief);
  const accidental = await createWithBackup(empty, 'shop');
  await run(empty, 'database delete shop --yes');
  await outlastRetention(empty);
  assert.equal(has('shop', accidental), false);
  const list = await run(empty, 'backup list');
  assert.match(list, new RegExp(`shop ${real}: .*never expires`));
  assert.match(list, /blog \w+: deleted .*, expires /);
  await run(empty, 'restore shop');
  await run(empty, 'restore blog');
});

test('a deletion is recorded after an outage and a restart, also in a location of that database alone', async (t) => {
  const { root, start } = setUp(t);
  const own = path.join(root, 'own');
  const server = await start('one', brief);
  await createItems(server);
  await run(server, `database update shop --backup-to ${pathToFileURL(own)}`);
  await run(server, 'backup status shop --wait');
  renameSync(own, `${own}-away`);
  writeFileSync(own, '');
  await run(server, 'database delete shop --yes');
  await server.stop('SIGKILL');
  rmSync(own);
  renameSync(`${own}-away`, own);
  assert.deepEqual(readdirSync(own), ['shop']);
  await start('one', brief);
  await until('the backup has expired', () => !existsSync(path.join(own, 'shop')));
});

test('a backup stays if its database lives on in another folder', async (t) => {
  const { root, start, has, outlastRetention } = setUp(t);
  const original = await start('old');
  await createWithBackup(original, 'written');
  await createWithBackup(original, 'quiet');
  await original.stop();
  cpSync(original.directory, path.join(root, 'new'), { recursive: true });
  rmSync(path.join(root, 'new', 'backup-owner.json'));
  const deleteInOldFolder = async (name: string) => {
    const old = await start('old', brief);
    await run(old, `database delete ${name} --yes`);
    await old.stop('SIGKILL');
  };

  await deleteInOldFolder('quiet');
  const checking = await start('new', brief);
  await outlastRetention(checking);
  await checking.stop();

  await deleteInOldFolder('written');
  const writing = await start('new');
  await writing.execute('written', "INSERT INTO items VALUES (1, 'later')");
  await writing.stop();
  await outlastRetention(await start('old', brief));
  assert.deepEqual([has('quiet'), has('written')], [true, true]);
});

test('backup delete erases one backup, and none that may be in use', async (t) => {
  const { folder, url, start, has } = setUp(t);
  const server = await start('one');
  const id = await createWithBackup(server, 'shop');
  const line = `backup delete shop --database-id ${id} --yes`;
  for (const [refused, reason] of [
    [line, /current backup of shop/],
    [`${line} --target ${url}`, /cannot tell/],
    ['backup delete shop --yes', /--database-id is required/],
    ['backup delete shop --database-id .. --yes', /32 hexadecimal/],
    [line.replace('shop', '..'), /invalid database name/],
    [line.replace('shop', 'blog'), /BACKUP_NOT_FOUND/],
  ] as const) {
    assert.match((await attempt(server, refused)).stderr, reason);
  }
  await run(server, 'database unload shop');
  assert.match((await attempt(server, line)).stderr, /cannot tell/);
  await run(server, 'database load shop');
  await run(server, 'database delete shop --yes');
  assert.ok(has('shop', id));
  await run(server, `${line} --target ${url}`);
  assert.equal(has('shop'), false);
  assert.deepEqual(readdirSync(path.join(folder, 'quorate.deleted')), []);
});

test('deleting an outdated copy keeps the backup that another copy has continued', async (t) => {
  const { root, start, has, outlastRetention } = setUp(t);
  const original = await start('old');
  await createWithBackup(original, 'shop');
  await original.stop();
  cpSync(original.directory, path.join(root, 'new'), { recursive: true });
  rmSync(path.join(root, 'new', 'backup-owner.json'));
  const old = await start('old', brief);
  await run(old, 'backup status shop --wait');
  const successor = await start('new');
  await successor.execute('shop', "INSERT INTO items VALUES (1, 'only here')");
  await successor.stop();
  await run(old, 'database delete shop --yes');
  await outlastRetention(old);
  assert.ok(has('shop'));
});

test('a replica that lacks the id of its primary does not delete its backup', async (t) => {
  const { fixture, start } = setUp(t);
  const id = await createWithBackup(await start('primary'), 'shop');
  await (await fixture.start('replica')).stop();
  const replica = await start('replica');
  await run(replica, 'database create shop --role replica');
  assert.match((await attempt(replica, `backup delete shop --database-id ${id} --yes`)).stderr, /cannot tell/);
});

test('deleting a restored database expires its own backup, and not the one that it came from', async (t) => {
  const { folder, start, has } = setUp(t);
  const server = await start('one', brief);
  const replaced = await createWithBackup(server, 'shop');
  await run(server, 'restore shop --as shop --yes');
  await run(server, 'backup status shop --wait');
  assert.equal(readdirSync(path.join(folder, 'shop')).length, 2);
  await run(server, 'database delete shop --yes');
  await until('one backup has expired', () => readdirSync(path.join(folder, 'shop')).length === 1);
  assert.ok(has('shop', replaced));
});
