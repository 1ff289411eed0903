/** Backups that differ from the primary, because its content is not what its log says. */
import assert from 'node:assert/strict';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import type { BackupStatus, DatabaseStatus } from '../../src/proto/interface.ts';
import { quorate } from '../command-line.ts';
import { attempt, command, createItems, database, formGroup, GroupFixture } from '../failover/group-fixture.ts';
import { ServerFixture, type ServerProcess, sqliteFile } from '../server-process.ts';
import { until } from '../until.ts';

function backupUrl(root: string): string {
  return pathToFileURL(path.join(root, 'backups')).href;
}

function backupFlags(root: string): string[] {
  return [`--backup-to=${backupUrl(root)}`, '--backup-interval=20ms'];
}

/** Changes a database without a record in its log. */
function writeUnlogged(folder: string, sql: string): void {
  using file = new DatabaseSync(sqliteFile(folder, database), { timeout: 10_000 });
  file.exec(sql);
}

async function backupOf(server: ServerProcess): Promise<BackupStatus> {
  return (await server.database(database)).backups[0] ?? assert.fail('no backup');
}

const differs = ({ backups }: DatabaseStatus) => (backups[0]?.lastTest?.differsAtTxId ?? 0) > 0;

async function namesIn(server: ServerProcess, name: string): Promise<unknown> {
  return (await server.query(name, 'SELECT group_concat(name) FROM (SELECT name FROM items ORDER BY id)'))[0]?.[0];
}

test('a test restore that a replica starts compares with the primary, and every primary reports the difference until the repair', async (t) => {
  const fixture = new GroupFixture(t);
  const flags = backupFlags(fixture.root);
  const [one, two] = await Promise.all([fixture.start('one', ...flags), fixture.start('two', ...flags)]);
  await createItems(one);
  await formGroup([one, two]);
  await one.execute(database, "INSERT INTO items VALUES (1, 'logged')");
  await two.until(database, ({ backups }) => backups[0]?.state === 'current');
  await one.until(database, ({ backups }) => backups[0]?.state === 'standby');
  writeUnlogged(path.join(fixture.root, 'one'), "INSERT INTO items VALUES (2, 'unlogged')");

  assert.match((await attempt(two, 'backup', 'test', database)).stderr, /differs from the database at transaction/);
  assert.ok(differs(await one.database(database)));
  assert.match((await attempt(one, 'status')).stdout, /COPIES DIFFER: the backup/);
  assert.equal((await fetch(`${one.httpUrl}/backup`)).status, 503);
  await two.until(database, ({ backups }) => backups[0]?.state === 'differs');

  await command(one, 'switchover', database, '--to', 'two');
  await two.until(database, (status) => status.role === 'primary' && differs(status));
  assert.match(await command(two, 'backup', 'test', database), /matches .* is not repaired yet/);
  await command(two, 'switchover', database, '--to', 'one');
  await one.until(database, (status) => status.role === 'primary' && differs(status));
  await two.until(database, ({ backups }) => backups[0]?.state === 'differs');

  const { snapshots } = await (await two.client()).backups.snapshot({ database });
  assert.equal((await backupOf(one)).lastTest, undefined);
  await two.until(database, ({ backups }) => backups[0]?.state === 'current');
  await command(one, 'restore', database, '--as', 'repaired');
  assert.equal(await namesIn(one, 'repaired'), 'logged,unlogged');
  await command(one, 'restore', database, '--as', 'before', '--before-tx', String(snapshots[0]?.txId));
  assert.equal(await namesIn(one, 'before'), 'logged');
});

test('a record that diverges is reported across restarts and newer snapshots, until a snapshot is requested', async (t) => {
  const fixture = new ServerFixture(t);
  const flags = backupFlags(fixture.root);
  const first = await fixture.start('server', ...flags);
  await createItems(first);
  await command(first, 'backup', 'status', '--wait');
  await first.execute(database, "INSERT INTO items VALUES (1, 'logged')");
  writeUnlogged(path.join(fixture.root, 'server'), "INSERT INTO items VALUES (2, 'unlogged')");
  const broken = await first.execute(database, "UPDATE items SET name = 'updated' WHERE id = 2");
  // Undoing this needs the backup, and so does every earlier state.
  const tested = await first.execute(database, 'CREATE TABLE dropped (a)', 'DROP TABLE dropped');
  assert.match((await attempt(first, 'backup', 'test', database)).stderr, /DIVERGED/);
  assert.equal((await backupOf(first)).state, 'differs');
  // This leaves an unfinished restore, which the one after the repair must not continue.
  const { stderr } = await attempt(first, 'restore', database);
  assert.match(stderr, new RegExp(`is broken at transaction ${broken}: .*DIVERGED`));
  assert.match(stderr, new RegExp(`The last one: quorate restore shop .* --to-tx ${broken - 1}\n`));
  assert.match(stderr, /No later state .*: quorate backup snapshot shop/);
  const { snapshotAtMs } = await backupOf(first);
  // The age of the snapshot is under test: it must exceed the interval of the next server, by the real clock.
  await until('a regular snapshot is due at the next start', () => Date.now() - snapshotAtMs > 1000);
  await first.stop('SIGKILL');
  const killedMs = Date.now();

  const server = await fixture.start('server', ...flags, '--backup-snapshot-interval=1s');
  assert.equal((await backupOf(server)).lastTest?.differsAtTxId, tested);
  await server.until(database, ({ backups }) => (backups[0]?.snapshotAtMs ?? 0) > killedMs);
  assert.match(await command(server, 'backup', 'test', database), /matches .* is not repaired yet/);
  await server.until(database, ({ backups }) => backups[0]?.state === 'differs');

  assert.match(await command(server, 'backup', 'snapshot', database), /has a new snapshot at transaction/);
  assert.equal((await backupOf(server)).state, 'current');
  await command(server, 'restore', database);
  assert.equal(await namesIn(server, 'shop-restored'), 'logged,updated');

  // The commands in the hint work as they are, here without a server.
  const directory = path.join(fixture.root, 'offline');
  const from = backupUrl(fixture.root);
  const refused = await quorate([
    'restore',
    database,
    '--from',
    from,
    '--data-dir',
    directory,
    '--to-tx',
    String(broken),
  ]);
  const commands = Array.from(refused.stderr.matchAll(/one: quorate (.*)/g), ([, words = '']) => words.split(' '));
  assert.equal(commands.length, 2, refused.stderr);
  for (const args of commands) {
    assert.match((await quorate(args)).stdout, new RegExp(`restored shop.*, up to transaction ${args.at(-1)}\n`));
  }
  const rows = await attempt(server, 'restore-rows', database, '--to-tx', String(broken));
  assert.match(rows.stderr, new RegExp(`The last one: quorate restore-rows shop --to-tx ${broken - 1}\n`));
});
