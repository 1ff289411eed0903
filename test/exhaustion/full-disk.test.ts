/** Servers on disks that are full or read-only: they start, show what they have, say what is wrong, and write again by themselves. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { mkdirSync, rmSync } from 'node:fs';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { type TestContext, test } from 'node:test';
import { exitCodeOf, isQuorateError } from '../../src/errors/interface.ts';
import { streamFileForImport } from '../../src/sqlite/interface.ts';
import { quorate } from '../command-line.ts';
import { loginToken } from '../hrana-server.ts';
import { adminPassword, follow, ServerFixture, type ServerProcess, shows } from '../server-process.ts';
import { eventually, until } from '../until.ts';
import { SmallDisk } from './small-disk.ts';

const skip = SmallDisk.unavailable() ?? false;

const sizeMiB = 32;

const createItems = 'CREATE TABLE item (id INTEGER PRIMARY KEY, text)';
const insert = 'INSERT INTO item (text) VALUES (zeroblob(20000))';
/** Needs more than 6 MB in SQLite's WAL, and as much in the log. */
const many = 300;
const insertMany = `WITH n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ${many})
  INSERT INTO item (text) SELECT randomblob(20000) FROM n`;
const count = async (server: ServerProcess, database = 'defaultdb') =>
  Number((await server.query(database, 'SELECT count(*) FROM item'))[0]?.[0]);

/** Servers on one small disk. */
async function onSmallDisk(t: TestContext, mebibytes = sizeMiB) {
  const fixture = new ServerFixture(t);
  const disk = await SmallDisk.open(t, fixture.root, mebibytes);
  const start = (name: string, ...args: string[]) =>
    fixture.startWith(name, { command: disk.command, args: ['--min-free-bytes=4MiB', ...args] });
  return { disk, start };
}

async function assertRefused(server: ServerProcess, code = 'DISK_FULL'): Promise<void> {
  await assert.rejects(server.execute('defaultdb', insert), (error) => {
    assert.ok(isQuorateError(error) && error.code === code, String(error));
    assert.notEqual(error.hint ?? '', '');
    return true;
  });
}

const health = async (server: ServerProcess, path: string) => (await fetch(server.httpUrl + path)).status;

/** It logs in again, reads, refuses writes and says so. */
async function assertServesReads(server: ServerProcess, rows: number, code = 'DISK_FULL'): Promise<void> {
  assert.equal(await count(server), rows);
  await assertRefused(server, code);
  const { state, lastError } = await server.database('defaultdb');
  assert.deepEqual([state, lastError?.code], ['open', code]);
  assert.deepEqual([await health(server, '/primary'), await health(server, '/read-only')], [503, 200]);
  assert.equal(await health(server, '/ready'), 200);
  const metrics = await server.metrics();
  assert.match(metrics, new RegExp(`quorate_database_error\\{database="defaultdb",code="${code}"\\} 1\n`));
}

/** It takes writes again without being asked to. */
async function assertRecovers(server: ServerProcess, rows: number): Promise<void> {
  await server.until('defaultdb', ({ lastError }) => lastError === undefined);
  assert.equal(await health(server, '/primary'), 200);
  const isWritten = () => server.execute('defaultdb', insert).then(Boolean, () => false);
  await until('a write', isWritten);
  assert.equal(await count(server), rows + 1);
}

test('a server starts with less free space than it is to leave, and serves reads and logins', async (t) => {
  const fixture = new ServerFixture(t);
  const before = await fixture.start('first');
  await before.execute('defaultdb', createItems, insert);
  await before.stop();
  const server = await fixture.start('first', '--min-free-bytes=1000000GiB');
  await assertServesReads(server, 1);
});

for (const signal of ['SIGTERM', 'SIGKILL'] as const) {
  test(`a server that ended by ${signal} starts without a free byte and writes when there is room`, {
    skip,
  }, async (t) => {
    const { disk, start } = await onSmallDisk(t);
    const before = await start('first');
    await before.execute('defaultdb', createItems, insert);
    await before.stop(signal);
    disk.fill();
    const server = await start('first');
    await assertServesReads(server, 1);
    disk.free();
    await assertRecovers(server, 1);
  });
}

test('a disk that fills up while a server writes loses no acknowledged row, and reads go on', { skip }, async (t) => {
  const { disk, start } = await onSmallDisk(t);
  // Without a floor SQLite and the log themselves run out of room.
  const server = await start('first', '--min-free-bytes=0');
  await server.execute('defaultdb', createItems);
  disk.fill();
  let acknowledged = 0;
  const write = () => server.execute('defaultdb', insert);
  await until('a write that finds no room', async () => {
    try {
      await write();
      acknowledged += 1;
      return false;
    } catch {
      return true;
    }
  });
  const rows = await count(server);
  assert.ok(rows >= acknowledged, `${rows} of ${acknowledged} rows`);
  disk.free();
  await server.until('defaultdb', ({ lastError }) => lastError === undefined);
  await write();
  const after = await count(server);
  assert.ok(after > rows && after <= rows + 2, `${after} rows after ${rows}`);
});

test('a replica without a free byte shows what it has and catches up by itself, also after a restart', {
  skip,
}, async (t) => {
  const primary = await new ServerFixture(t).start('primary');
  await primary.execute('defaultdb', createItems, insert);
  const { disk, start } = await onSmallDisk(t);
  const flags = follow(primary, '--replication-backoff-max=500ms');
  const before = await start('replica', ...flags);
  await before.until('defaultdb', shows(1));
  disk.fill();
  await primary.execute('defaultdb', insert);
  await before.until('defaultdb', ({ lastError }) => lastError?.code === 'DISK_FULL');
  assert.equal(await count(before), 1);
  await before.stop();

  disk.fill();
  const replica = await start('replica', ...flags);
  assert.equal(await count(replica), 1);
  await assertRefused(replica, 'READ_ONLY_REPLICA');
  disk.free();
  await replica.until('defaultdb', shows(2));
  assert.equal(await count(replica), 2);
});

for (const signal of ['SIGTERM', 'SIGKILL'] as const) {
  test(`a server that ended by ${signal} serves reads from a read-only disk until that can be written`, {
    skip,
  }, async (t) => {
    const { disk, start } = await onSmallDisk(t);
    const before = await start('first');
    await before.execute('defaultdb', createItems, insert);
    await before.stop(signal);
    disk.remount('ro');
    const server = await start('first');
    await assertServesReads(server, 1, 'IO_ERROR');
    await assert.rejects(start('first'), /DATABASE_LOCKED/);
    disk.remount('rw');
    await assertRecovers(server, 1);
  });
}

test('a user who uploads a large file leaves room for the writes of others', { skip }, async (t) => {
  const { start } = await onSmallDisk(t);
  const server = await start('first');
  await server.execute('defaultdb', createItems);
  const client = await server.client();
  let sentBytes = 0;
  async function* content() {
    for (; sentBytes < 2 * sizeMiB * 1024 * 1024; sentBytes += 256 * 1024) {
      yield Buffer.alloc(256 * 1024);
      await server.execute('defaultdb', insert).catch((error) => assert.fail(`others cannot write: ${error}`));
    }
  }
  const create = { database: 'large', role: '', replication: undefined };
  await assert.rejects(client.importDatabase(create, content()), { code: 'DISK_FULL' });
  await server.execute('defaultdb', insert);
  await client.createDatabase(create);
});

test('a transaction that does not fit fails, and leaves the room that it had used to other databases', {
  skip,
}, async (t) => {
  const { disk, start } = await onSmallDisk(t);
  const server = await start('first');
  await server.execute('defaultdb', createItems, insert);
  await (await server.client()).createDatabase({ database: 'other', role: '' });
  disk.fill(8 * 1024 * 1024);
  await assert.rejects(server.execute('defaultdb', insertMany), { code: 'DISK_FULL' });
  await until('another database writes', () => server.execute('other', createItems).then(Boolean, () => false));
  await server.execute('defaultdb', insert);
  await server.stop('SIGKILL');
  assert.equal(await count(await start('first')), 2);
});

test('members and hubs on full disks lose nothing, say what is full, and go on when there is room', {
  skip,
}, async (t) => {
  const { disk: hubDisk, start: startHub } = await onSmallDisk(t, 2 * sizeMiB);
  const { disk, start } = await onSmallDisk(t, 2 * sizeMiB);
  const eager = ['--replication-backoff-max=200ms'];
  const hub = await startHub('hub', ...eager);
  const before = await start('member', ...eager);
  const client = await hub.client();
  await client.createDatabase({ database: 'shop', role: '' });
  await hub.execute('shop', createItems);
  await client.multi.create('shop');
  const env = { QUORATE_PORT: String(before.port), QUORATE_TOKEN: await loginToken(before) };
  const join = ['multi', 'join', 'shop', '--from', `127.0.0.1:${hub.port}`, '--from-password', adminPassword];
  const { exitCode, stderr } = await quorate(join, { env });
  assert.equal(exitCode, 0, stderr);
  const shown = (server: ServerProcess, rows: number) =>
    eventually(
      () => count(server, 'shop'),
      (found) => found === rows,
    );

  // The hub has room for other writes, but not for this transaction.
  hubDisk.fill(8 * 1024 * 1024);
  await before.execute('shop', insertMany);
  const { multi } = await before.until('shop', (status) => status.multi?.lastError !== undefined);
  assert.match(`${multi?.lastError?.code} ${multi?.lastError?.message}`, /^DISK_FULL the disk of the hub is full/);
  await hub.execute('shop', insert);
  hubDisk.free();
  await shown(hub, many + 1);
  await shown(before, many + 1);

  // A writer looks at the free space twice a second. A disk that fills completely in between leaves a logged write in doubt.
  disk.fill(2 * 1024 * 1024);
  await until('the member notices the lack of space', () =>
    before.execute('shop', 'UPDATE item SET text = randomblob(8) WHERE id = 1').then(
      () => false,
      (error) => error.code === 'DISK_FULL',
    ),
  );
  disk.fill();
  await hub.execute('shop', insert);
  await assert.rejects(before.execute('shop', insert), { code: 'DISK_FULL' });
  await before.stop('SIGKILL');
  disk.fill();
  const member = await start('member', ...eager);
  assert.equal(await count(member, 'shop'), many + 1);
  disk.free();
  await shown(member, many + 2);
  await until('a write', () => member.execute('shop', insert).then(Boolean, () => false));
  await shown(hub, many + 3);
});

test('a log that fills the disk makes room by itself, also when a replica is away that needs it', {
  skip,
}, async (t) => {
  const { start } = await onSmallDisk(t);
  const small = ['--log-segment-bytes=1MiB', '--log-retention-min-bytes=1MiB'];
  const server = await start('first', ...small);
  await server.execute('defaultdb', createItems, insert);
  const replica = await new ServerFixture(t).start('replica', ...follow(server));
  await replica.until('defaultdb', shows(1));
  await replica.stop();
  const update = () => server.execute('defaultdb', 'UPDATE item SET text = randomblob(500000)');
  for (let written = 0; written < 2 * sizeMiB; written += 1) {
    await until('a write', () => update().then(Boolean, () => false));
  }
});

test('exports and imports on a full disk say so and leave no file behind, and the server goes on though its log is full', {
  skip,
}, async (t) => {
  const fixture = new ServerFixture(t);
  const disk = await SmallDisk.open(t, fixture.root, sizeMiB);
  const server = await fixture.startWith('first', {
    command: ['sh', '-c', 'exec "$0" "$@" 2> /dev/full', ...disk.command],
    args: ['--min-free-bytes=1MiB', '--log-level=debug'],
  });
  await server.execute('defaultdb', 'CREATE TABLE item AS SELECT randomblob(3000000) AS text');
  const client = await server.client();
  // This replica cannot reach its upstream, which the server logs.
  const upstream = { primaryHost: '127.0.0.1', primaryPort: 1, primaryDatabase: 'other' };
  const credentials = { primaryUsername: 'admin', primaryPassword: adminPassword };
  await client.createDatabase({
    database: 'other',
    role: '',
    replication: { enabled: true, ...upstream, ...credentials },
  });
  const exported = async () => (await Array.fromAsync(client.exportDatabase('defaultdb'))).length;
  const file = path.join(fixture.root, 'source.sqlite');
  const imported = (blobBytes: number) => {
    rmSync(file, { force: true });
    using source = new DatabaseSync(file);
    source.exec(`CREATE TABLE item AS SELECT randomblob(${blobBytes}) AS text`);
    return client.importDatabase({ database: 'copy', role: '', replication: undefined }, streamFileForImport(file));
  };
  const refusal = { code: 'DISK_FULL', hint: /[Ff]ree (up )?some space|Free up space/ };
  const partial = () => disk.paths.filter((name) => /work\/|\.part|copy/.test(name));

  // There is room for the upload, but not for the database, too.
  await assert.rejects(imported(9_000_000), refusal);
  assert.deepEqual(partial(), []);
  // The content is still in the WAL, and a copy of it would leave too little to others.
  disk.fill(4 * 1024 * 1024);
  await assert.rejects(exported(), refusal);
  disk.fill();
  await assert.rejects(exported(), refusal);
  await assert.rejects(imported(1000), refusal);
  assert.deepEqual(partial(), []);

  disk.free();
  const { token } = await client.login('admin', adminPassword);
  const env = { ...process.env, QUORATE_PORT: String(server.port), QUORATE_TOKEN: token };
  const place = path.join(fixture.root, 'exports');
  mkdirSync(place);
  const smaller = await SmallDisk.open(t, place, 1);
  for (const command of [`database export defaultdb ${place}/copy.sqlite`, 'shell defaultdb -c .dump > /dev/full']) {
    const args = ['-c', `"$0" "$@" ${command}`, ...smaller.command];
    const { status, stderr } = spawnSync('sh', args, { encoding: 'utf8', env });
    assert.equal(status, exitCodeOf('DISK_FULL'), stderr);
    assert.match(stderr, /DISK_FULL.*\nhint: Free up space/);
  }
  assert.deepEqual(smaller.paths, []);

  await until('a write', () => server.execute('defaultdb', 'DELETE FROM item').then(Boolean, () => false));
  assert.equal((await imported(1000)).state, 'open');
  assert.ok((await exported()) > 0);
});
