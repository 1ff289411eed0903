/** Backups that a released version has written. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { existsSync, rmSync } from 'node:fs';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { promisify } from 'node:util';
import { connect } from 'quorate/client';
import { BackupReader, openObjectStore } from '../../src/backup/interface.ts';
import { isBaseline } from '../../src/backup/objects.ts';
import { createNodeRuntime } from '../../src/runtime/interface.ts';
import { quorate } from '../command-line.ts';
import { command, createItems, database, formGroup, GroupFixture } from '../failover/group-fixture.ts';
import { adminPassword, ServerFixture, type ServerProcess, sqliteFile } from '../server-process.ts';
import { until } from '../until.ts';
import { releaseMissing, releases, unpackRelease } from './released-version.ts';

test('a server is restored from backups of the released version, and again after it has continued them', {
  skip: releaseMissing,
}, async (t) => {
  const fixture = new ServerFixture(t);
  const url = pathToFileURL(path.join(fixture.root, 'backups')).href;
  const args = [`--backup-to=${url}`, '--backup-interval=20ms'];
  const release = unpackRelease(path.join(fixture.root, 'release'), releases[1]);
  let server: ServerProcess = await fixture.startWith('first', { command: release, args });
  await createItems(server);
  for (const [id, name] of ['second', 'third'].entries()) {
    await server.execute(database, `INSERT INTO items VALUES (${id}, 'written before ${name}')`);
    await command(server, 'backup', 'status', '--wait');
    await server.stop('SIGKILL');
    const directory = path.join(fixture.root, name);
    const { exitCode, stderr } = await quorate(['restore', '--all', '--from', url, '--data-dir', directory]);
    assert.equal(exitCode, 0, stderr);
    server = await fixture.startWith(name, { password: null, args });
    assert.deepEqual(await server.query(database, 'SELECT count(*) FROM items'), [[BigInt(id + 1)]]);
  }
});

test('a group that 17e947ba has made with --join is restored with its users, not with those of a joining node', {
  skip: releaseMissing,
}, async (t) => {
  let release: readonly string[] = [];
  const fixture = new GroupFixture(t, undefined, () => ({ command: release }));
  release = unpackRelease(path.join(fixture.root, 'release'), releases[1]);
  const url = pathToFileURL(path.join(fixture.root, 'backups')).href;
  const args = [`--backup-to=${url}`, '--backup-interval=20ms', '--join'];
  const first = await fixture.start('one', ...args);
  await createItems(first);
  await command(first, 'user', 'create', 'ada', '--new-password=a password of hers');
  await command(first, 'backup', 'status', '--wait');
  // It becomes a server of its own first, so that its users are certainly in the backup.
  const alone = await fixture.start('two', ...args.slice(0, -1));
  await command(alone, 'backup', 'status', '--wait');
  await alone.stop();
  await fixture.start('two', ...args);

  const directory = path.join(fixture.root, 'restored');
  const { exitCode, stderr } = await quorate(['restore', '--all', '--from', url, '--data-dir', directory]);
  assert.deepEqual([exitCode, stderr], [0, '']);
  using users = new DatabaseSync(sqliteFile(directory, 'systemdb'), { readOnly: true });
  assert.equal(users.prepare("SELECT count(*) AS count FROM users WHERE name = 'ada'").get()?.['count'], 1);
});

/** Makes e90763ca acknowledge the rows 2 and 3 without logging them, after a failed insert into a table with a column named `fail`. */
async function loseRows({ httpUrl = '' }: ServerProcess): Promise<void> {
  await using shop = await connect({ nodes: [httpUrl], database, user: 'admin', password: adminPassword });
  const insert = 'INSERT INTO run (build, fail) VALUES (?, ?)';
  await shop.run('CREATE TABLE run (build TEXT UNIQUE, fail INT)');
  await shop.run(insert, ['1', 0]);
  await shop.transaction(async (transaction) => {
    await assert.rejects(transaction.run(insert, [1, 0]), /UNIQUE/);
    await transaction.run(insert, ['2', 0]);
  });
  await shop.run(insert, ['3', 0]);
}

/** Restores into a new data folder with the program of a version, and returns the rows of `loseRows`. */
async function restoredRows(release: readonly string[], directory: string, ...flags: string[]): Promise<unknown> {
  const [program = '', ...args] = release;
  await promisify(execFile)(program, [...args, 'restore', database, '--data-dir', directory, ...flags]);
  using file = new DatabaseSync(sqliteFile(directory, database), { readOnly: true });
  return file.prepare('SELECT group_concat(build) AS builds FROM run').get()?.['builds'];
}

/** The transactions of the snapshots in a backup, and of those among them that are baselines. */
async function snapshotsIn(url: string, name = database) {
  await using store = await openObjectStore(url, createNodeRuntime());
  const { snapshots } = (await BackupReader.open(store, name)).content;
  return {
    all: snapshots.map(({ position }) => position.txId),
    baselines: snapshots.filter(isBaseline).map(({ position }) => position.txId),
  };
}

test('an upgraded server adds one snapshot to each backup of e90763ca, for an idle database when it is next opened', {
  skip: releaseMissing,
}, async (t) => {
  const fixture = new ServerFixture(t);
  const url = pathToFileURL(path.join(fixture.root, 'backups')).href;
  const args = [`--backup-to=${url}`, '--backup-interval=20ms', '--min-open-databases=1'];
  const release = unpackRelease(path.join(fixture.root, 'release'), releases[2]);
  const old = await fixture.startWith('server', { command: release, args });
  await createItems(old);
  await command(old, 'backup', 'status', '--wait');
  await loseRows(old);
  await command(old, 'backup', 'status', '--wait');
  await old.stop();
  const before = await snapshotsIn(url);

  const upgraded = await fixture.start('server', ...args);
  await until('the users have a baseline', async () => (await snapshotsIn(url, 'systemdb')).baselines.length > 0);
  assert.equal((await upgraded.database(database)).state, 'idle');
  assert.deepEqual(await snapshotsIn(url), before);
  // The snapshot begins now, and the server is killed before or while it is uploaded.
  await upgraded.query(database, 'SELECT 1');
  await upgraded.stop('SIGKILL');

  const restarted = await fixture.start('server', ...args);
  await until('a baseline', async () => (await snapshotsIn(url)).baselines.length > 0);
  const { all, baselines } = await snapshotsIn(url);
  assert.deepEqual(all, [...before.all, ...baselines]);
  await restarted.stop('SIGKILL');

  // A node without local notes, such as the next primary, learns from the backup that it has its baseline.
  const notes = path.join(restarted.directory, 'databases', database, 'backup-baselines.json');
  rmSync(notes, { force: true });
  await fixture.start('server', ...args);
  await until('the backup was looked up', () => existsSync(notes));
  assert.deepEqual((await snapshotsIn(url)).baselines, baselines);

  const earlier = ['--before-tx', String(baselines[0])];
  assert.equal(await restoredRows(release, path.join(fixture.root, 'newest'), '--from', url), '1,2,3');
  assert.equal(await restoredRows(release, path.join(fixture.root, 'earlier'), '--from', url, ...earlier), '1');
});

test('an upgraded primary adds its snapshot while a replica of e90763ca uploads, which continues after it', {
  skip: releaseMissing,
}, async (t) => {
  const upgraded = new Set<string>();
  let release: readonly string[] = [];
  const fixture = new GroupFixture(t, undefined, (name) => (upgraded.has(name) ? {} : { command: release }));
  release = unpackRelease(path.join(fixture.root, 'release'), releases[2]);
  const url = pathToFileURL(path.join(fixture.root, 'backups')).href;
  const args = [`--backup-to=${url}`, '--backup-interval=20ms'];
  const [old, replica] = await Promise.all([fixture.start('one', ...args), fixture.start('two', ...args)]);
  await createItems(old);
  await formGroup([old, replica], database, [{ nofailover: true }]);
  await replica.until(database, ({ backups }) => backups[0]?.state === 'current');
  await loseRows(old);
  await old.stop();

  upgraded.add('one');
  const primary = await fixture.start('one', ...args);
  await until('a baseline', async () => (await snapshotsIn(url)).baselines.length > 0);
  // The replica sends no reports, so the primary uploads as well, until its own backup is turned off.
  await primary.until(database, ({ backups }) => backups[0]?.state === 'current');
  await command(primary, 'database', 'update', database, '--backup-to', 'none');
  const txId = await primary.execute(database, "INSERT INTO run VALUES ('4', 0)");
  await replica.until(database, ({ backups }) => (backups[0]?.restorable?.lastTxId ?? 0) >= txId);
  assert.equal(await restoredRows(release, path.join(fixture.root, 'restored'), '--from', url), '1,2,3,4');
});
