/** Data folders that were copied or are started with other flags than before. */
import assert from 'node:assert/strict';
import { cpSync, rmSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { update } from './replica-commands.ts';
import { follow, ServerFixture, shows, streams } from './server-process.ts';

test('a copy of a primary does not start as its replica, says what to do, and that works', async (t) => {
  const fixture = new ServerFixture(t);
  const before = await fixture.start('primary');
  const txId = await before.execute('defaultdb', 'CREATE TABLE t (v)', 'INSERT INTO t VALUES (1)');
  await before.stop();
  const copy = path.join(fixture.root, 'copy');
  cpSync(path.join(fixture.root, 'primary'), copy, { recursive: true });
  const primary = await fixture.start('primary');
  await assert.rejects(fixture.start('copy', ...follow(primary)), (error: Error) => {
    assert.match(error.message, /WRONG_ROLE.*copy is the data folder of a primary.*start with an empty --dir/);
    return true;
  });
  rmSync(copy, { recursive: true });
  const replica = await fixture.start('copy', ...follow(primary));
  await replica.until('defaultdb', shows(txId));
  await assert.rejects(replica.execute('defaultdb', 'DELETE FROM t'), { code: 'READ_ONLY_REPLICA' });
});

test('a promoted server restarts as a primary with its old flags, and a copy of it does not start as its replica', async (t) => {
  const fixture = new ServerFixture(t);
  const former = await fixture.start('former');
  const flags = follow(former);
  const replica = await fixture.start('promoted', ...flags);
  await former.execute('defaultdb', 'CREATE TABLE t (v)');
  await replica.until('defaultdb', shows(1));
  for (const database of ['defaultdb', 'systemdb']) {
    await (await replica.client()).updateDatabase({ ...update({ role: 'primary', force: true }), database });
  }
  await replica.stop();
  cpSync(path.join(fixture.root, 'promoted'), path.join(fixture.root, 'copy'), { recursive: true });
  const promoted = await fixture.start('promoted', ...flags);
  await promoted.execute('defaultdb', 'INSERT INTO t VALUES (1)');
  await promoted.stop();
  const renamed = await fixture.start('promoted', ...flags.map((flag) => flag.replace('127.0.0.1', 'localhost')));
  await renamed.execute('defaultdb', 'INSERT INTO t VALUES (2)');
  await assert.rejects(fixture.start('copy', ...follow(renamed)), /WRONG_ROLE/);
});

test('a replica follows on when it is started without flags, and another address when they name one', async (t) => {
  const fixture = new ServerFixture(t);
  const primary = await fixture.start('primary');
  const first = await fixture.start('replica', ...follow(primary));
  await primary.execute('defaultdb', 'CREATE TABLE t (v)');
  await first.until('defaultdb', shows(1));
  await first.stop();
  const second = await fixture.startWith('replica', { password: null });
  await second.until('defaultdb', streams);
  await assert.rejects(second.execute('defaultdb', 'DELETE FROM t'), { code: 'READ_ONLY_REPLICA' });
  await Promise.all([second.stop(), primary.stop()]);
  const moved = await fixture.start('primary');
  const third = await fixture.start('replica', ...follow(moved));
  await third.until('defaultdb', streams);
  await assert.rejects(third.execute('defaultdb', 'DELETE FROM t'), { code: 'READ_ONLY_REPLICA' });
});

test('a server refuses to start with settings of a replica or a coordinator that it would ignore', async (t) => {
  const fixture = new ServerFixture(t);
  await assert.rejects(fixture.start('one', '--replication-primary-host=127.0.0.1'), /without --replication-enabled/);
  await assert.rejects(fixture.start('two', `--coordinator-dir=${fixture.root}`), /without --coordinator local/);
});
