/** Continuous backups of real servers, and restores from them. */
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { cpSync, readdirSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { connect } from 'quorate/client';
import type { StoredBackup } from '../../src/backup/interface.ts';
import { NodeClient } from '../../src/grpc-client/interface.ts';
import { encodePosition } from '../../src/position/interface.ts';
import type { BackupStatus, DatabaseStatus, Group } from '../../src/proto/interface.ts';
import { quorate } from '../command-line.ts';
import {
  attempt,
  command,
  createItems,
  database,
  formGroup,
  GroupFixture,
  untilGroup,
} from '../failover/group-fixture.ts';
import { adminPassword, follow, ServerFixture, type ServerProcess, shows, sqliteFile } from '../server-process.ts';
import { eventually, until } from '../until.ts';

/** A folder for backups, and the flags that make a server use it. */
function backupPlace(root: string): { readonly url: string; readonly flags: readonly string[] } {
  const url = pathToFileURL(path.join(root, 'backups')).href;
  return { url, flags: [`--backup-to=${url}`, '--backup-interval=20ms'] };
}

/** Waits until a transaction can be restored. */
async function untilBackedUp(server: ServerProcess, txId: number, name = database): Promise<BackupStatus> {
  const has = ({ backups }: DatabaseStatus) => (backups[0]?.restorable?.lastTxId ?? 0) >= txId;
  const { backups } = await server.until(name, has);
  return backups[0] as BackupStatus;
}

async function insert(server: ServerProcess, ...ids: readonly number[]): Promise<number> {
  return await server.execute(database, ...ids.map((id) => `INSERT INTO items VALUES (${id}, 'item ${id}')`));
}

const allIds = 'SELECT group_concat(id) FROM (SELECT id FROM items ORDER BY id)';

async function idsIn(server: ServerProcess, name = database): Promise<unknown> {
  return (await server.query(name, allIds))[0]?.[0];
}

test('a server whose machine is gone is restored on an empty one, with its users', async (t) => {
  const fixture = new ServerFixture(t);
  const { url, flags } = backupPlace(fixture.root);
  const lost = await fixture.start('lost', ...flags);
  await createItems(lost);
  await (await lost.client()).users.create({ user: 'ada', password: adminPassword, sysadmin: false, permissions: [] });
  const txId = await insert(lost, 1, 2, 3);
  await untilBackedUp(lost, txId);
  await untilBackedUp(lost, (await lost.database('systemdb')).commitTxId, 'systemdb');
  await lost.stop('SIGKILL');

  const directory = path.join(fixture.root, 'restored');
  const mistyped = await quorate(['restore', '--all', '--from', `${url}-typo`, '--data-dir', directory]);
  assert.match(mistyped.stderr, /does not exist or has no backups/);
  const { exitCode, stderr } = await quorate(['restore', '--all', '--from', url, '--data-dir', directory]);
  assert.equal(exitCode, 0, stderr);
  const restored = await fixture.startWith('restored', { password: null });
  assert.equal(await idsIn(restored), '1,2,3');
  assert.deepEqual(
    (await (await restored.client()).users.list()).map(({ user }) => user),
    ['ada', 'admin'],
  );
});

test('a server that has first started without its backup settings does not hide the backups of the old one', async (t) => {
  const fixture = new ServerFixture(t);
  const { url, flags } = backupPlace(fixture.root);
  const fill = async (name: string, id: number) => {
    const server = await fixture.start(name, ...flags);
    await createItems(server);
    await insert(server, id);
    await command(server, 'backup', 'status', '--wait');
    return server;
  };
  const old = await fill('old', 1);
  // With equally many transactions, a restored database could continue either backup, and its restores would warn.
  await old.execute(database, 'CREATE TABLE later (a)');
  await command(old, 'backup', 'status', '--wait');
  await old.stop();
  await (await fixture.start('moved')).stop();
  const moved = await fill('moved', 2);
  const planned = await attempt(moved, 'restore', database, '--dry-run');
  const [, oldId = ''] =
    /^warning: .* does not continue .* quorate restore shop --database-id (\w+)/.exec(planned.stderr) ?? [];
  await moved.stop();

  const all = await quorate(['restore', '--all', '--from', url, '--data-dir', path.join(fixture.root, 'third')]);
  assert.match(all.stderr, /several servers have their backups/);
  const replace = ['restore', database, '--from', url, '--data-dir', moved.directory, '--as', database, '--yes'];
  assert.match((await quorate(replace)).stderr, new RegExp(`unrelated databases.*--database-id ${oldId}`, 's'));
  const replaced = await quorate([...replace, '--database-id', oldId]);
  assert.deepEqual([replaced.exitCode, replaced.stderr], [0, '']);

  const again = await fixture.start('moved', ...flags);
  assert.equal(await idsIn(again), '1');
  await untilBackedUp(again, await insert(again, 3));
  assert.equal((await attempt(again, 'restore', database)).stderr, '', 'its backup continues the old one');
  assert.equal(await idsIn(again, 'shop-restored'), '1,3');
});

test('the state before a mistaken DELETE is restored beside the live database, or replaces it', async (t) => {
  const fixture = new ServerFixture(t);
  const { flags } = backupPlace(fixture.root);
  const server = await fixture.start('server', ...flags);
  await createItems(server);
  await untilBackedUp(server, await insert(server, 1, 2, 3));
  const mistake = await server.execute(database, 'DELETE FROM items WHERE id > 1');
  await untilBackedUp(server, await insert(server, 4));
  const log = await command(server, 'backup', 'log', database, '--from', '10m ago');
  assert.match(log, new RegExp(`^ *${mistake} .* items: 2 deleted$`, 'm'));

  assert.equal((await attempt(server, 'backup', 'log', 'unknown')).stdout, '');

  const before = ['restore', database, '--before-tx', String(mistake)];
  assert.match(await command(server, ...before, '--dry-run'), /would restore shop as shop-restored/);
  assert.match(await command(server, ...before), /restored shop-restored/);
  assert.deepEqual([await idsIn(server, 'shop-restored'), await idsIn(server)], ['1,2,3', '1,4']);

  const future = await attempt(server, 'restore', database, '--to-time', '2999-01-31T14:05Z');
  assert.match(future.stderr, /INVALID_ARGUMENT/);
  const now = new Date(Date.now() + 3_600_000).toISOString().replace('Z', '+01:00');
  const plan = await command(server, 'restore', database, '--to-time', now, '--as', 'earlier', '--dry-run');
  assert.match(plan, new RegExp(`the state of ${new Date(now).toISOString()}, up to transaction`));
  const reversed = await attempt(server, 'backup', 'log', database, '--from', '1m', '--to', '2m');
  assert.match(reversed.stderr, /--to is before --from.*INVALID_ARGUMENT/);
  const refused = await attempt(server, ...before, '--as', database);
  assert.match(refused.stderr, /DATABASE_EXISTS.*--yes/s);
  const [{ databaseId }] = JSON.parse(await command(server, 'backup', 'list', '--json'));
  await command(server, ...before, '--as', database, '--yes');
  assert.equal(await idsIn(server), '1,2,3');
  await untilBackedUp(server, await insert(server, 5));
  assert.match(await command(server, 'status', database), /^at risk .*; the backup has all transactions$/m);
  const replaced = ['--database-id', databaseId, '--as', 'replaced'];
  await command(server, 'restore', database, ...replaced);
  assert.equal(await idsIn(server, 'replaced'), '1,4', 'the backup of the replaced database remains');
});

test('while one of two places is lost, everything is listed and restored from the other one', async (t) => {
  const fixture = new ServerFixture(t);
  const places = ['first', 'second'].map((name) => path.join(fixture.root, name)) as [string, string];
  const urls = places.map((place) => pathToFileURL(place).href);
  const server = await fixture.start('server', `--backup-to=${urls}`, '--backup-interval=20ms');
  await createItems(server);
  await command(server, 'backup', 'status', database, '--wait');
  await insert(server, 1, 2);
  await command(server, 'backup', 'status', database, '--wait');
  assert.match(await command(server, 'backup', 'verify', database), / 0 damaged/);
  renameSync(places[0], `${places[0]}-away`);
  const { stdout, stderr } = await attempt(server, 'restore', database, '--as', 'again');
  assert.match(stdout, /restored again/);
  assert.match(stderr, /warning: .*first has no backup of database shop/);
  assert.equal(await idsIn(server, 'again'), '1,2');
  assert.match(await command(server, 'backup', 'list'), /^shop /m);
  assert.match(await command(server, 'backup', 'log', database), /items: 2 inserted/);
  const verified = await attempt(server, 'backup', 'verify', database);
  assert.match(verified.stderr, /first has no backup of database shop/, 'a check finds what is lost');
});

test('a large imported file reaches replicas and the backup, also in a database that they knew while it was empty', async (t) => {
  const fixture = new ServerFixture(t);
  const { flags } = backupPlace(fixture.root);
  const server = await fixture.start('server', ...flags, '--max-transaction-bytes=1MiB');
  const replica = await fixture.start('replica', ...follow(server));
  const file = path.join(fixture.root, 'app.sqlite');
  {
    using db = new DatabaseSync(file);
    db.exec(`CREATE TABLE items (id INTEGER PRIMARY KEY, name TEXT);
      WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 2000)
      INSERT INTO items SELECT i, hex(randomblob(5000)) FROM n`);
  }
  for (const name of ['defaultdb', database]) {
    await command(server, 'database', 'import', name, file);
    const txId = await server.execute(name, "INSERT INTO items VALUES (0, 'later')");
    await untilBackedUp(server, txId, name);
  }
  const { commitTxId } = await server.database('defaultdb');
  await replica.until('defaultdb', shows(commitTxId));
  assert.equal(await replica.digest('defaultdb'), await server.digest('defaultdb'));
  await command(server, 'restore', 'defaultdb', '--as', 'restored');
  const sum = 'SELECT count(*), sum(length(name)), min(name) FROM items';
  assert.deepEqual(await server.query('restored', sum), await server.query(database, sum));
});

test('a damaged database that cannot be opened is replaced by its backup', async (t) => {
  const fixture = new ServerFixture(t);
  const { flags } = backupPlace(fixture.root);
  const server = await fixture.start('server', ...flags);
  await createItems(server);
  await untilBackedUp(server, await insert(server, 1, 2));
  assert.equal(await server.stop(), 0);
  writeFileSync(path.join(server.directory, 'databases', database, 'content-1', 'data.sqlite'), randomBytes(20_000));

  const again = await fixture.start('server', ...flags);
  await assert.rejects(idsIn(again), { code: 'DATABASE_CORRUPT' });
  assert.match(await command(again, 'backup', 'status'), /^not open, see .*: shop$/m);
  await command(again, 'restore', database, '--as', database, '--yes');
  assert.equal(await idsIn(again), '1,2');
});

test('after a restore, a token continues unless its transaction is undone, and a named consumer starts again', async (t) => {
  const fixture = new ServerFixture(t);
  const { flags } = backupPlace(fixture.root);
  const server = await fixture.start('server', ...flags);
  await createItems(server);
  const processed = await insert(server, 1);
  await untilBackedUp(server, processed);
  const after = encodePosition({ txId: processed, term: 1 });
  const firstId = async (options: { readonly after?: string; readonly consumer?: string }) => {
    const nodes = [server.httpUrl];
    await using db = await connect({ nodes, database, user: 'admin', password: adminPassword });
    for await (const { changes } of db.changes({ ...options, tables: ['items'] })) {
      return changes[0]?.after?.['id'];
    }
    return undefined;
  };
  await insert(server, 2);
  assert.equal(await firstId({ consumer: 'search', after }), 2);
  const mistake = await server.execute(database, 'DELETE FROM items');
  await untilBackedUp(server, mistake);
  await command(server, 'restore', database, '--before-tx', String(mistake), '--as', database, '--yes');

  assert.equal(await firstId({ after }), 2);
  const undone = encodePosition({ txId: mistake, term: 1 });
  await assert.rejects(firstId({ after: undone }), { code: 'DIVERGED', message: /a restore has undone it/ });
  for (const attempts of [1, 2]) {
    const refusal = { code: 'CHANGES_EXPIRED', message: /^consumer search .* was restored/ };
    await assert.rejects(firstId({ consumer: 'search' }), refusal, `attempt ${attempts}`);
  }
  assert.equal(await firstId({ consumer: 'search', after }), 2);
});

test('an outage of the backup with a restart, and replacing the database, leave no gap in its backup', async (t) => {
  const fixture = new ServerFixture(t);
  const { url, flags } = backupPlace(fixture.root);
  const limits = ['--log-retention-bytes=64KiB', '--log-segment-bytes=64KiB'];
  const server = await fixture.start('server', ...flags, ...limits);
  await createItems(server);
  const first = await insert(server, 1);
  await untilBackedUp(server, first);
  const place = path.join(fixture.root, 'backups');
  renameSync(place, `${place}-away`);
  writeFileSync(place, '');
  for (let id = 2; id < 8; id += 1) {
    await server.execute(database, `INSERT INTO items VALUES (${id}, hex(randomblob(40000)))`);
  }
  const { stderr } = await attempt(server, 'backup', 'status', '--wait', '--wait-timeout', '100ms');
  assert.match(stderr, /WAIT_TIMEOUT/);
  await server.stop('SIGKILL');
  const again = await fixture.start('server', `--backup-to=${url}`, '--backup-interval=1h', ...limits);
  const txId = await insert(again, 8);
  rmSync(place);
  renameSync(`${place}-away`, place);
  await untilBackedUp(again, txId);
  const listed = async (): Promise<StoredBackup[]> => JSON.parse(await command(again, 'backup', 'list', '--json'));
  const [{ databaseId }] = (await listed()) as [StoredBackup];
  const last = await insert(again, 9);
  await command(again, 'restore', database, '--as', database, '--yes');
  const { restorable } = (await listed()).find((backup) => backup.databaseId === databaseId) as StoredBackup;
  assert.equal(restorable.length, 1);
  assert.ok((restorable[0]?.firstTxId ?? Infinity) <= first);
  assert.equal(restorable[0]?.lastTxId, last);
});

test('one member of a group uploads, another one continues without a gap when it is killed', async (t) => {
  const fixture = new GroupFixture(t);
  const { url, flags } = backupPlace(fixture.root);
  const servers = await Promise.all(['one', 'two', 'three'].map((name) => fixture.start(name, ...flags)));
  const [one] = servers as [ServerProcess];
  await createItems(one);
  await formGroup(servers);
  const txId = await insert(one, 1, 2);
  const uploader = await untilUploader(servers, txId, (server) => server !== one);
  await uploader.stop('SIGKILL');

  const rest = servers.filter((server) => server !== uploader);
  await untilUploader(rest, await insert(one, 3));
  const again = await fixture.start(uploader === servers[1] ? 'two' : 'three', ...flags);
  await again.until(database, ({ backups }) => backups[0]?.state === 'standby');
  await one.stop();
  const last = await insert(again, 4);
  await untilUploader([again, ...rest.filter((server) => server !== one)], last);

  await command(again, 'database', 'update', database, '--backup-to', 'none');
  assert.deepEqual((await again.database(database)).backups, []);

  const log = await quorate(['backup', 'log', database, '--target', url, '--json']);
  const txIds = log.stdout
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line).txId);
  // The backup begins with a snapshot, which can contain this transaction.
  assert.ok(txIds[0] <= txId + 1);
  assert.deepEqual(
    txIds,
    Array.from({ length: last - txIds[0] + 1 }, (_, index) => txIds[0] + index),
  );
  const { exitCode, stderr } = await quorate(['backup', 'verify', database, '--target', url]);
  assert.equal(exitCode, 0, stderr);
});

test('a database of a group is restored in its place while a member is away, which copies it when it returns', async (t) => {
  const fixture = new GroupFixture(t);
  const { flags } = backupPlace(fixture.root);
  const servers: ServerProcess[] = [];
  for (const name of ['one', 'two', 'three']) {
    servers.push(await fixture.start(name, '--join', ...flags));
  }
  const [one, two, three] = servers as [ServerProcess, ServerProcess, ServerProcess];
  await createItems(one);
  await insert(one, 1, 2);
  const isComplete = ({ members }: Group) => members.length === 3 && members.every(({ learner }) => !learner);
  await untilGroup(one, isComplete);
  await command(one, 'backup', 'status', database, '--wait');
  const mistake = await one.execute(database, 'DELETE FROM items');
  await command(one, 'backup', 'status', database, '--wait');
  await three.stop('SIGKILL');

  // Readers find the old content or the new one at any time.
  let isRestored = false;
  const seen = new Set<unknown>();
  const reading = (async () => {
    while (!isRestored) {
      seen.add(await idsIn(two).catch(({ code }) => code));
    }
  })();
  try {
    await command(two, 'restore', database, '--before-tx', String(mistake), '--as', database, '--yes');
  } finally {
    isRestored = true;
  }
  await reading;
  assert.ok(!seen.has('DATABASE_NOT_FOUND'), [...seen].join());
  await two.execute(database, "INSERT INTO items VALUES (3, 'after the restore')");

  const again = await fixture.start('three', '--join', `--port=${three.port}`, ...flags);
  await untilGroup(two, isComplete);
  for (const server of [one, two, again]) {
    await eventually(
      () => idsIn(server).catch(() => ''),
      (ids) => ids === '1,2,3',
    );
  }
});

test('each member of a cluster tells whether everything is in the backup', async (t) => {
  const fixture = new GroupFixture(t);
  const { url, flags } = backupPlace(fixture.root);
  const one = await fixture.startCluster('one', flags);
  const two = await fixture.start('two', '--join', ...flags);
  await createItems(one);
  await untilGroup(one, ({ members }) => members.length === 2 && members.every(({ learner }) => !learner));
  const wait = ['backup', 'status', database, '--wait'] as const;
  for (const server of [one, two]) {
    assert.match(await command(server, ...wait), /current/);
  }
  const place = fileURLToPath(url);
  renameSync(place, `${place}-away`);
  writeFileSync(place, '');
  await insert(one, 1);
  for (const server of [one, two]) {
    const { exitCode, stderr } = await attempt(server, ...wait, '--wait-timeout=300ms');
    assert.notEqual(exitCode, 0);
    assert.match(stderr, /not everything is in the backup/);
  }
});

test('each member waits for the backup after a login there, also if the primary lacks the settings for backups', async (t) => {
  const fixture = new GroupFixture(t);
  const { url, flags } = backupPlace(fixture.root);
  const one = await fixture.startCluster('one', ['--backup-to=none']);
  const servers = [
    one,
    await fixture.start('two', '--join', ...flags),
    await fixture.start('three', '--join', ...flags),
  ];
  await createItems(one);
  await untilGroup(one, ({ members }) => members.length === 3 && members.every(({ learner }) => !learner));
  const wait = ['backup', 'status', database, '--wait'] as const;
  for (const server of servers) {
    assert.match(await command(server, ...wait, '--wait-timeout=1m'), /current/);
  }
  const token = (await command(one, 'token', 'create', `--scope=read:${database}`)).trim();
  const scoped = await quorate([...wait, `--port=${one.port}`], { env: { QUORATE_TOKEN: token } });
  assert.match(scoped.stdout, /current/, scoped.stderr);
  const place = fileURLToPath(url);
  renameSync(place, `${place}-away`);
  writeFileSync(place, '');
  const txId = await insert(one, 1);
  for (const server of servers) {
    await server.until(database, shows(txId));
    const { exitCode, stderr } = await attempt(server, ...wait, '--wait-timeout=300ms');
    assert.notEqual(exitCode, 0);
    assert.match(stderr, /not everything is in the backup/);
  }
  await Promise.all(servers.slice(1).map((server) => server.stop('SIGKILL')));
  const alone = await quorate([...wait, `--port=${one.port}`], { env: { QUORATE_TOKEN: token } });
  assert.notEqual(alone.exitCode, 0);
  assert.match(alone.stderr, /cannot tell whether another member has a backup/);
});

/** The only server that uploads, once it has uploaded a transaction. */
async function untilUploader(
  servers: readonly ServerProcess[],
  txId: number,
  isWanted: (server: ServerProcess) => boolean = () => true,
): Promise<ServerProcess> {
  const uploading = async () => {
    const statuses = await Promise.all(servers.map((server) => server.database(database)));
    const backups = servers.map((server, index) => ({ server, backup: statuses[index]?.backups[0] }));
    return backups.filter(({ backup }) => backup?.state !== 'standby');
  };
  // The primary uploads for a moment before it hands over to a replica, so both must hold at the same time.
  const [found] = await eventually(
    uploading,
    ([one, ...more]) =>
      one !== undefined && more.length === 0 && isWanted(one.server) && (one.backup?.restorable?.lastTxId ?? 0) >= txId,
  );
  return found?.server as ServerProcess;
}

test('a super-admin changes where one database is backed up, without a restart', async (t) => {
  const fixture = new ServerFixture(t);
  const { url, flags } = backupPlace(fixture.root);
  const server = await fixture.start('server', '--backup-to=none', '--backup-interval=20ms');
  await createItems(server);
  assert.deepEqual((await server.database(database)).backups, []);
  await command(server, 'database', 'update', database, '--backup-to', `${url}/a,${url}/b`);
  await untilBackedUp(server, await insert(server, 1));
  await server.stop();
  const again = await fixture.start('server', ...flags);
  const targets = async () => (await again.database(database)).backups.map(({ target }) => target);
  assert.deepEqual(await targets(), [`${url}/a`, `${url}/b`]);
  await command(again, 'database', 'update', database, '--backup-to', 'none');
  assert.deepEqual(await targets(), []);
  await command(again, 'database', 'update', database, '--backup-to', 'default');
  assert.deepEqual(await targets(), [url]);
  const { users } = await again.client();
  const permissions = [{ permission: 'admin', database }];
  await users.create({ user: 'ada', password: adminPassword, sysadmin: false, permissions });
  using owner = new NodeClient({ host: '127.0.0.1', port: again.port });
  await owner.login('ada', adminPassword);
  await assert.rejects(owner.updateDatabase({ database, backupTo: url }), { code: 'PERMISSION_DENIED' });
  const invalid = await attempt(again, 'database', 'update', database, '--backup-to', 'ftp://somewhere');
  assert.match(invalid.stderr, /INVALID_ARGUMENT/);
});

test('an old disk that is started again reports a conflict and damages no newer backup', async (t) => {
  const fixture = new ServerFixture(t);
  const { url, flags } = backupPlace(fixture.root);
  const server = await fixture.start('server', ...flags);
  await createItems(server);
  await untilBackedUp(server, await insert(server, 1));
  // The backup is complete after a clean stop.
  await server.stop();
  cpSync(path.join(fixture.root, 'server'), path.join(fixture.root, 'old'), { recursive: true });
  // Nothing tells an image of a disk from the original.
  rmSync(path.join(fixture.root, 'old', 'backup-owner.json'));
  const current = await fixture.start('server', ...flags);
  await untilBackedUp(current, await insert(current, 2));

  const old = await fixture.start('old', ...flags);
  await insert(old, 666);
  const { backups } = await old.until(database, (status) => status.backups[0]?.state === 'conflict');
  assert.equal(backups[0]?.lastError?.code, 'BACKUP_CONFLICT');
  assert.match(await command(old, 'status'), /BACKUP IS BEHIND/);
  assert.match(await old.metrics(), /^quorate_backup_state{database="shop",.*state="conflict"} 1$/m);
  const health = await Promise.all([current, old].map(({ httpUrl }) => fetch(`${httpUrl}/backup`)));
  assert.deepEqual(
    health.map(({ status }) => status),
    [200, 503],
  );
  await untilBackedUp(current, await insert(current, 3));
  await command(current, 'restore', database, '--from', url);
  assert.equal(await idsIn(current, 'shop-restored'), '1,2,3');
});

test('test restores on a schedule compare the backup with the database, and an alarm remains until one succeeds', async (t) => {
  const fixture = new ServerFixture(t);
  const { flags } = backupPlace(fixture.root);
  const changeRow = (name: string) => {
    using file = new DatabaseSync(sqliteFile(path.join(fixture.root, 'server'), database));
    file.prepare('UPDATE items SET name = ? WHERE id = 2').run(name);
  };
  const health = async ({ httpUrl }: ServerProcess) => (await fetch(`${httpUrl}/backup`)).status;
  const scheduled = await fixture.start('server', ...flags, '--backup-test-schedule=every 1s');
  await createItems(scheduled);
  const txId = await insert(scheduled, 1, 2, 3);
  const lastTest = async () => (await scheduled.database(database)).backups[0]?.lastTest;
  await until('a scheduled test', async () => (await lastTest())?.txId === txId);
  assert.equal((await lastTest())?.failure, undefined);
  assert.equal(await health(scheduled), 200);
  await scheduled.stop();

  changeRow('damaged');
  const damaged = await fixture.start('server', ...flags);
  const failed = await attempt(damaged, 'backup', 'test', database);
  assert.match(failed.stderr, /BACKUP_CORRUPT/);
  assert.match(failed.stderr, new RegExp(`differs from the database at transaction ${txId}\\b`));
  await damaged.stop();

  changeRow('item 2');
  const server = await fixture.start('server', ...flags);
  assert.equal(await health(server), 503);
  const status = await attempt(server, 'status');
  assert.equal(status.exitCode, 14);
  assert.match(status.stdout, /COPIES DIFFER: the backup/);
  assert.match(await command(server, 'backup', 'status'), / FAILED /);
  assert.match(await server.metrics(), /^quorate_backup_test_failed{database="shop",.*} 1$/m);
  assert.match(await command(server, 'backup', 'test', database), /matches the database at transaction/);
  assert.equal(await health(server), 200);
  assert.deepEqual(readdirSync(path.join(fixture.root, 'server', 'work')), [], 'the restored copies are gone');
});
