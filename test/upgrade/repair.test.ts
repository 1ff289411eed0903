/** Databases whose logs e90763ca has written wrongly. */
import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { exitCodeOf } from '../../src/errors/interface.ts';
import { RemoteTransaction } from '../../src/grpc-client/interface.ts';
import { attempt, command, database, GroupFixture, untilEqual, untilLeader } from '../failover/group-fixture.ts';
import { edit } from '../replica-commands.ts';
import { adminPassword, follow, ServerFixture, type ServerProcess, shows, streams } from '../server-process.ts';
import { eventually, until } from '../until.ts';
import { releaseMissing, releases, unpackRelease } from './released-version.ts';

const e90763ca = releases[2];

const withPassword = `--with-password=${adminPassword}`;

const createRuns = 'CREATE TABLE run (id INTEGER PRIMARY KEY, build TEXT UNIQUE, pass INT, fail INT)';
const insertRun = 'INSERT INTO run (id, build, pass, fail) VALUES (?, ?, ?, ?)';

/** After a violated constraint in a transaction, that version no longer logs the changes of a table with a column named `fail`. */
async function writeUnloggedRuns(primary: ServerProcess, name: string): Promise<number> {
  const client = await primary.client();
  await primary.execute(name, createRuns);
  await client.execute(name, [{ sql: insertRun, parameters: [1n, '1', 9n, 0n] }]);
  using transaction = await RemoteTransaction.begin({ client }, name);
  await assert.rejects(transaction.run({ sql: insertRun, parameters: [2n, 1n, 9n, 0n] }), {
    code: 'CONSTRAINT_VIOLATION',
  });
  await transaction.run({ sql: insertRun, parameters: [2n, '2', 8n, 1n] });
  await transaction.commit();
  return await primary.execute(
    name,
    "INSERT INTO run VALUES (3, '3', 7, 2)",
    'UPDATE run SET pass = 99 WHERE id = 1',
    'CREATE TABLE later (a)',
  );
}

test('a cluster of e90763ca whose log lacks rows is upgraded node by node, repaired from its old primary, and restored completely', {
  skip: releaseMissing,
}, async (t) => {
  const upgraded = new Set<string>();
  let released: readonly string[] = [];
  const backups = () => pathToFileURL(path.join(fixture.root, 'backups')).href;
  const fixture: GroupFixture = new GroupFixture(t, undefined, (name) => ({
    args: [`--backup-to=${backups()}`, '--backup-interval=20ms', '--scrub-interval=500ms'],
    ...(!upgraded.has(name) && { command: released }),
  }));
  released = unpackRelease(path.join(fixture.root, 'release'), e90763ca);
  let [one, two, three] = await fixture.group(['one', 'two', 'three']);
  const runs = (server: ServerProcess) => server.query(database, 'SELECT build, pass FROM run ORDER BY id');
  const upgrade = async (server: ServerProcess, name: string) => {
    await server.stop();
    upgraded.add(name);
    const started = await fixture.start(name);
    await started.until(database, streams);
    return started;
  };

  await two.until(database, shows(await writeUnloggedRuns(one, database)));
  assert.deepEqual(await runs(two), [['1', 9n]]);
  three = await upgrade(three, 'three');
  two = await upgrade(two, 'two');
  const verified = await attempt(two, 'verify', database, withPassword);
  assert.equal(verified.exitCode, exitCodeOf('DIVERGED'), verified.stderr);
  await one.stop();
  const primary = await untilLeader([two, three]);
  one = await upgrade(one, 'one');

  // Only the old primary has the rows now. It stops at this one, whose key it has already.
  await primary.execute(
    database,
    "INSERT INTO run VALUES (3, '3 again', 6, 3)",
    "INSERT INTO run VALUES (4, '4', 5, 4)",
  );
  await primary.until(
    database,
    ({ differences }) => differences?.copies.some(({ message }) => message.includes('has stopped')) === true,
  );
  const status = await attempt(primary, 'status', database);
  assert.equal(status.exitCode, exitCodeOf('DIVERGED'));
  assert.match(status.stdout, /COPIES DIFFER +one has stopped.*quorate repair shop --trust NODE/s);

  await command(primary, 'repair', database, '--trust=one', withPassword, '--yes');
  const lastTxId = await primary.execute(database, 'UPDATE run SET pass = 0 WHERE id = 2');
  const expected = [
    ['1', 99n],
    ['2', 0n],
    ['3 again', 6n],
    ['4', 5n],
  ];
  await untilEqual([one, two, three]);
  assert.deepEqual(await runs(three), expected);
  assert.match(await command(primary, 'status'), /^shop +primary .* ok$/m);

  // Any member may be the one that uploads.
  await eventually(
    () => Promise.all([one, two, three].map((server) => server.database(database))),
    (all) => all.some(({ backups: [backup] }) => (backup?.restorable?.lastTxId ?? 0) >= lastTxId),
  );
  await command(primary, 'restore', database, '--as=restored');
  assert.deepEqual(await primary.query('restored', 'SELECT build, pass FROM run ORDER BY id'), expected);
});

test('an upgraded primary shows what a replica of e90763ca finds, and a replica that stopped at half a row is repaired', {
  skip: releaseMissing,
}, async (t) => {
  const name = 'defaultdb';
  const fixture = new ServerFixture(t);
  const released = unpackRelease(path.join(fixture.root, 'release'), e90763ca);
  const former = await fixture.startWith('one', { command: released, args: ['--max-transaction-bytes=64KiB'] });
  const args = (node: string) => follow(former, `--node-name=${node}`, '--scrub-interval=200ms');
  const client = await former.client();
  await writeUnloggedRuns(former, name);
  await former.execute(name, 'CREATE VIRTUAL TABLE doc USING fts5 (text)');
  {
    using transaction = await RemoteTransaction.begin({ client }, name);
    const fill = async () => {
      for (;;) {
        await transaction.run({ sql: 'SAVEPOINT document' });
        await transaction.run({ sql: 'INSERT INTO doc VALUES (?)', parameters: ['tea '.repeat(2500)] });
        await transaction.run({ sql: 'RELEASE document' });
      }
    };
    await assert.rejects(fill, { code: 'TRANSACTION_TOO_LARGE' });
    await transaction.commit();
  }
  await former.stop();
  const primary = await fixture.start('one', '--node-name=one', `--port=${former.port}`);
  const replica = await fixture.start('two', ...args('two'));
  const { differences } = await primary.until(name, (status) => status.differences !== undefined);
  assert.match(differences?.copies[0]?.message ?? '', /has stopped/);
  await command(primary, 'repair', name, '--trust=one', '--yes');
  await untilEqual([primary, replica], name);

  // A new replica of the earlier version must not read the faulty records either.
  const earlier = await fixture.startWith('three', { command: released, args: args('three') });
  await earlier.until(name, streams);
  await untilEqual([primary, earlier], name);
  const replaced = path.join(earlier.directory, 'databases', name, 'content-1');
  await until('the content before the snapshot is removed', () => !existsSync(replaced));
  await earlier.stop();
  edit(fixture, 'three', 'DELETE FROM run');
  await fixture.startWith('three', { command: released, args: args('three') });
  const found = await primary.until(name, (status) => status.differences !== undefined);
  assert.match(found.differences?.copies[0]?.message ?? '', /earlier version, and has found other rows in table run/);
});
