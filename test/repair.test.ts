/** A primary whose rows are not those of its log: how that shows, and `quorate repair`. */
import assert from 'node:assert/strict';
import { globSync } from 'node:fs';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { exitCodeOf } from '../src/errors/interface.ts';
import type { DatabaseStatus } from '../src/proto/interface.ts';
import {
  assertKept,
  attempt,
  command,
  createItems as createShop,
  database,
  GroupFixture,
  SteadyWriter,
  untilEqual,
} from './failover/group-fixture.ts';
import { createItems, edit, followFrom, savedLines } from './replica-commands.ts';
import {
  adminPassword,
  follow,
  ServerFixture,
  type ServerProcess,
  shows,
  sqliteFile,
  streams,
} from './server-process.ts';
import { eventually } from './until.ts';

const name = 'defaultdb';
const withPassword = `--with-password=${adminPassword}`;

const differing = ({ differences }: DatabaseStatus) =>
  (differences?.copies ?? []).map(({ nodeName }) => nodeName).sort();
const namesIn = async (server: ServerProcess, of = name) =>
  (await server.query(of, 'SELECT name FROM items ORDER BY id')).flat();
const savedFiles = ({ directory }: ServerProcess, pattern: string) =>
  globSync(path.join(directory, 'databases', name, 'saved', pattern));

test('the primary shows what a replica of its replica finds, and a repair also reaches replicas that are away or new', async (t) => {
  const fixture = new ServerFixture(t);
  const backup = pathToFileURL(path.join(fixture.root, 'backups')).href;
  const flags = ['--node-name=primary', `--backup-to=${backup}`, '--backup-interval=20ms'];
  let primary = await fixture.start('primary', ...flags);
  const restartPrimary = () => fixture.start('primary', ...flags, `--port=${primary.port}`);
  const startReplica = (node: string, upstream: ServerProcess, ...more: string[]) =>
    fixture.start(node, ...follow(upstream, `--node-name=${node}`, ...more));
  const [middle, away] = await Promise.all([startReplica('middle', primary), startReplica('away', primary)]);
  let leaf = await startReplica('leaf', middle);
  const txId = await primary.execute(name, createItems, "INSERT INTO items VALUES (1, 'logged', 1)");
  await Promise.all([leaf, away].map((server) => server.until(name, shows(txId))));
  await Promise.all([primary, leaf, away].map((server) => server.stop()));
  edit(fixture, 'primary', "INSERT INTO items VALUES (2, 'never logged', 2)");
  edit(fixture, 'leaf', "INSERT INTO items VALUES (3, 'only on the leaf', 3)");
  [primary, leaf] = await Promise.all([restartPrimary(), startReplica('leaf', middle, '--scrub-interval=200ms')]);

  await primary.until(name, (status) => String(differing(status)) === 'leaf');
  await Promise.all([primary, middle].map((server) => server.stop()));
  primary = await restartPrimary();
  await primary.until(name, ({ backups }) => backups[0]?.state === 'differs');
  assert.match(await primary.metrics(), /quorate_differing_copies\{database="defaultdb"\} 1\n/);
  const dashboard = await fetch(`${primary.httpUrl}/v1/admin/summary`, {
    method: 'POST',
    headers: { authorization: `Bearer ${(await (await primary.client()).login('admin', adminPassword)).token}` },
    body: '{}',
  });
  assert.match(await dashboard.text(), /the backup may differ.*COPIES DIFFER: leaf.*quorate repair defaultdb/);
  const status = await attempt(primary, 'status');
  assert.equal(status.exitCode, exitCodeOf('DIVERGED'));
  assert.match(status.stdout, /COPIES DIFFER: leaf/);
  assert.match(status.stderr, /quorate repair defaultdb --trust NODE/);

  const back = await startReplica('middle', primary, `--port=${middle.port}`);
  await Promise.all([back, leaf].map((server) => server.until(name, streams)));
  const repair = ['repair', name, '--trust=primary', `--with=127.0.0.1:${back.port}`, withPassword];
  const unconfirmed = await attempt(primary, ...repair);
  assert.match(unconfirmed.stdout, /middle differs from primary.*items \{"id":2\}: missing/s);
  assert.match(unconfirmed.stdout, /leaf is not compared: add --with HOST:PORT/);
  assert.match(unconfirmed.stderr, /--yes/);
  assert.match((await attempt(primary, 'repair', name, '--trust=leaf')).stderr, /--trust HOST:PORT/);
  assert.deepEqual(await namesIn(back), ['logged']);

  assert.match(await command(primary, ...repair, '--yes'), /middle matches primary/);
  const others = await Promise.all([startReplica('away', primary), startReplica('new', primary)]);
  await Promise.all(others.map((server) => server.until(name, streams)));
  await untilEqual([primary, back, leaf, ...others], name);
  assert.deepEqual(await namesIn(leaf), ['logged', 'never logged']);
  await primary.until(name, ({ differences, backups }) => differences === undefined && backups[0]?.state === 'current');
  const [saved = ''] = await eventually(
    async () => savedFiles(leaf, 'content-*/data.sqlite'),
    (files) => files.length === 1,
  );
  using old = new DatabaseSync(saved);
  assert.equal(old.prepare('SELECT name FROM items WHERE id = 3').get()?.['name'], 'only on the leaf');
});

test('a trusted replica that has stopped gives its rows to the primary and keeps later writes; a damaged one is refused', async (t) => {
  const fixture = new ServerFixture(t);
  const primary = await fixture.start('primary', '--node-name=primary');
  const startReplica = () => fixture.start('replica', ...follow(primary, '--node-name=replica'));
  let replica = await startReplica();
  const repair = () => attempt(primary, 'repair', name, `--trust=127.0.0.1:${replica.port}`, withPassword, '--yes');
  const counter = 'CREATE TRIGGER counted AFTER INSERT ON items BEGIN INSERT INTO inserts VALUES (new.id); END';
  const rows = "INSERT INTO items VALUES (1, 'a', 1), (2, 'b', 2)";
  await replica.until(
    name,
    shows(await primary.execute(name, createItems, 'CREATE TABLE inserts (id)', counter, rows)),
  );

  /** An index that does not match its table is damage that only the full check finds. */
  const editIndexed = async (sql: string) => {
    await replica.stop();
    using db = new DatabaseSync(sqliteFile(replica.directory, name), { defensive: false });
    db.exec(sql);
  };
  await replica.until(name, shows(await primary.execute(name, 'CREATE INDEX by_price ON items (price)')));
  const redefine = (from: string, to: string) =>
    `PRAGMA writable_schema = ON; UPDATE sqlite_schema SET sql = replace(sql, '${from}', '${to}') WHERE name = 'by_price';`;
  await editIndexed(redefine('(price)', '(name)'));
  replica = await startReplica();
  const refused = await repair();
  assert.match(refused.stderr, /cannot trust replica: the integrity check has failed/);
  assert.equal((await primary.database(name)).differences, undefined);

  await editIndexed(redefine('(name)', '(price)'));
  edit(
    fixture,
    'replica',
    "UPDATE items SET name = 'right' WHERE id = 1; INSERT INTO items VALUES (3, 'c', 3), (4, 'd', 4)",
  );
  replica = await startReplica();
  await primary.execute(name, "INSERT INTO items VALUES (4, 'later', 4)");
  await primary.until(name, (status) => String(differing(status)) === 'replica');
  const repaired = await repair();
  assert.equal(repaired.exitCode, 0, repaired.stderr);

  await replica.until(name, shows(await primary.execute(name, "INSERT INTO items VALUES (5, 'e', 5)")));
  assert.deepEqual(await namesIn(primary), ['right', 'b', 'c', 'later', 'e']);
  assert.deepEqual((await primary.query(name, 'SELECT id FROM inserts')).flat(), [1n, 2n, 4n, 5n]);
  assert.equal(await replica.digest(name), await primary.digest(name));
  const overwritten = (server: ServerProcess) =>
    savedFiles(server, 'repaired-*.jsonl').flatMap((file) =>
      savedLines(file).flatMap(({ before }) => before?.name ?? []),
    );
  assert.deepEqual([overwritten(primary), overwritten(replica)], [['a'], ['d']]);
});

test('members that stop at a record keep their rows until a repair, which works while they block writes', async (t) => {
  const fixture = new GroupFixture(t);
  const [first, two, three] = await fixture.group(['one', 'two', 'three']);
  await command(first, 'group', 'pause', database);
  await first.stop('SIGKILL');
  {
    using db = new DatabaseSync(sqliteFile(first.directory, database));
    db.exec("INSERT INTO items VALUES (1, 'never logged')");
  }
  const one = await fixture.start('one');
  await command(one, 'group', 'resume', database);
  // The group names its primary before that member has changed its role.
  const { role } = await one.until(database, (status) => status.role === 'primary' || streams(status));
  if (role !== 'primary') {
    await command(one, 'switchover', database, '--to=one');
  }
  await Promise.all([two, three].map((server) => server.until(database, streams)));
  await one.execute(database, "UPDATE items SET name = 'changed' WHERE id = 1");
  await one.until(database, (status) => String(differing(status)) === 'three,two' && status.replicas.length === 0);

  // Any member takes the command.
  const output = await command(two, 'repair', database, '--trust=one', withPassword, '--yes');
  assert.match(output, /two differs from one.*items \{"id":1\}: missing/s);
  await one.execute(database, "INSERT INTO items VALUES (2, 'later')");
  await untilEqual([one, two, three]);
  assert.deepEqual(await namesIn(three, database), ['changed', 'later']);
  assert.equal((await one.database(database)).differences, undefined);
});

test('the primary shows what a test restore finds, until a repair gives the backup its rows', async (t) => {
  const fixture = new ServerFixture(t);
  const backup = pathToFileURL(path.join(fixture.root, 'backups')).href;
  const start = () =>
    fixture.start('primary', '--node-name=primary', `--backup-to=${backup}`, '--backup-interval=20ms');
  const before = await start();
  await before.execute(name, createItems);
  await command(before, 'backup', 'status', name, '--wait');
  await before.stop();
  edit(fixture, 'primary', "INSERT INTO items VALUES (1, 'never logged', 1)");
  const primary = await start();
  assert.notEqual((await attempt(primary, 'backup', 'test', name)).exitCode, 0);
  assert.match(
    (await attempt(primary, 'status', name)).stdout,
    /COPIES DIFFER +the backup .*quorate repair defaultdb/s,
  );

  await command(primary, 'repair', name, '--trust=primary', '--yes');
  await command(primary, 'restore', name, '--as=restored');
  assert.deepEqual(await namesIn(primary, 'restored'), ['never logged']);
  assert.equal((await primary.database(name)).differences, undefined);
});

test('a repair under load reaches a replica with a schedule, and loses no write', async (t) => {
  const fixture = new ServerFixture(t);
  const primary = await fixture.start('primary', '--node-name=primary');
  await createShop(primary);
  const startReplica = () => fixture.start('replica', ...follow(primary, '--node-name=replica'));
  const before = await startReplica();
  const upstream = { primaryHost: '127.0.0.1', primaryPort: primary.port, primaryDatabase: database };
  const credentials = { primaryUsername: 'admin', primaryPassword: adminPassword };
  const replication = { enabled: true, ...upstream, ...credentials, snapshotSchedule: 'every 10d' };
  await (await before.client()).createDatabase({ database: 'nightly', role: '', replication });
  await (await before.client()).refreshDatabase('nightly');
  await before.until(database, shows((await primary.database(database)).commitTxId));
  await before.stop();
  edit(fixture, 'replica', "INSERT INTO items VALUES (0, 'only on the replica')", database);
  const replica = await startReplica();
  await replica.until(database, streams);

  const writer = new SteadyWriter(t, primary, 1);
  await command(primary, 'repair', database, `--trust=127.0.0.1:${replica.port}`, withPassword, '--yes');
  await writer.more(10);
  await writer.stop();
  writer.acknowledged.push(0);
  await assertKept(primary, writer);
  await (await replica.client()).refreshDatabase('nightly');
  assert.equal(await replica.digest('nightly'), await primary.digest(database));
});

test('a trusted replica whose full-text index contradicts later writes is refused, and the primary stays intact', async (t) => {
  const fixture = new ServerFixture(t);
  const primary = await fixture.start('primary', '--node-name=primary');
  const startReplica = () => fixture.start('replica', ...follow(primary, '--node-name=replica'));
  const before = await startReplica();
  const create = 'CREATE VIRTUAL TABLE doc USING fts5 (text)';
  await before.until(name, shows(await primary.execute(name, create, "INSERT INTO doc VALUES ('first')")));
  await before.stop();
  edit(fixture, 'replica', "INSERT INTO doc (rowid, text) VALUES (1000000, 'unlogged')");
  const replica = await startReplica();
  await primary.execute(name, "INSERT INTO doc (rowid, text) VALUES (5, 'later')");
  await primary.until(name, (status) => String(differing(status)) === 'replica');

  const refused = await attempt(primary, 'repair', name, `--trust=127.0.0.1:${replica.port}`, withPassword, '--yes');
  assert.match(refused.stderr, /replica does not fit the later writes of the primary.*The primary is unchanged/s);
  assert.deepEqual((await primary.query(name, 'PRAGMA integrity_check')).flat(), ['ok']);
  await command(primary, 'repair', name, '--trust=primary', '--yes');
  await untilEqual([primary, replica], name);
});

test('a former primary from which its replica differed saves its content when it rejoins', async (t) => {
  const fixture = new ServerFixture(t);
  const before = await fixture.start('primary', '--node-name=primary');
  const replica = await fixture.start('replica', ...follow(before, '--node-name=replica'));
  await replica.until(name, shows(await before.execute(name, createItems)));
  await before.stop();
  edit(fixture, 'primary', "INSERT INTO items VALUES (2, 'the only copy', 2)");
  const former = await fixture.start('primary', '--node-name=primary', `--port=${before.port}`);
  await replica.until(name, streams);
  await attempt(replica, 'verify', name, `--with=127.0.0.1:${former.port}`, withPassword);
  await former.until(name, (status) => String(differing(status)) === 'replica');

  await command(replica, 'database', 'update', name, '--role=primary', '--force');
  await former.execute(name, 'CREATE TABLE lost_tail (a)');
  await replica.execute(name, "INSERT INTO items VALUES (3, 'later', 3)");
  await followFrom(former, replica);
  await former.until(name, ({ replicator }) => replicator?.state === 'diverged');
  await command(former, 'database', 'rejoin', name);
  const [saved = ''] = await eventually(
    async () => savedFiles(former, 'content-*/data.sqlite'),
    (files) => files.length === 1,
  );
  using old = new DatabaseSync(saved);
  assert.equal(old.prepare('SELECT name FROM items WHERE id = 2').get()?.['name'], 'the only copy');
});

test('a repair that a switchover interrupts stays reported until it is run again', async (t) => {
  const fixture = new GroupFixture(t, undefined, () => ({ args: ['--scrub-interval=200ms'] }));
  const [one, two, three] = await fixture.group(['one', 'two', 'three']);
  await one.execute(database, "INSERT INTO items VALUES (1, 'a')");
  const { verification } = await one.client();
  await verification.repairCopies(database, 'begin');
  for (const { replicaId } of (await one.database(database)).replicas) {
    await verification.repairCopies(database, 'copy', replicaId);
  }
  await one.until(database, (status) => String(differing(status)) === 'one' && status.replicas.length === 2);
  await Promise.all([two, three].map((server) => server.until(database, streams)));
  await command(one, 'switchover', database, '--to=two');
  await one.until(database, ({ scrub }) => (scrub?.rounds ?? 0) >= 2);
  assert.deepEqual(differing(await one.database(database)), ['one']);
  await two.until(database, (status) => String(differing(status)) === 'one');

  await command(two, 'repair', database, '--trust=two', withPassword, '--yes');
  await two.until(database, ({ differences }) => differences === undefined);
});
