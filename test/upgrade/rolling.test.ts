/** A cluster whose nodes are upgraded one after the other, from each earlier version to this one. */
import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { database, GroupFixture, untilEqual, untilGroup } from '../failover/group-fixture.ts';
import { adminPassword, ServerFixture, type ServerProcess } from '../server-process.ts';
import { until } from '../until.ts';
import { releaseMissing, releases, unpackRelease } from './released-version.ts';

for (const release of releases) {
  test(`a group of ${release.slice(0, 7)} stays writable and equal while its nodes are upgraded one by one`, {
    skip: releaseMissing,
  }, async (t) => {
    const upgraded = new Set<string>();
    let released: readonly string[] = [];
    const fixture = new GroupFixture(t, undefined, (name) => (upgraded.has(name) ? {} : { command: released }));
    released = unpackRelease(path.join(fixture.root, 'release'), release);
    let [one, two, three] = await fixture.group(['one', 'two', 'three']);
    const written: number[] = [];

    /** Changes schema and rows, and checks that all nodes follow. */
    const write = async (server: ServerProcess) => {
      const id = written.length + 1;
      await server.execute(
        database,
        `CREATE TABLE step${id} (a INTEGER PRIMARY KEY AUTOINCREMENT, b TEXT)`,
        `INSERT INTO step${id} (b) SELECT name FROM items`,
        `ALTER TABLE step${id} RENAME COLUMN b TO renamed`,
        `INSERT INTO items VALUES (${id}, 'step ${id}')`,
      );
      await server.execute(database, `UPDATE items SET name = name || '!' WHERE id = ${id}`);
      written.push(id);
      await untilEqual([one, two, three]);
    };
    /** Sends a write with an idempotency key; returns the transaction in which it took effect. */
    const once = async (server: ServerProcess, key: string) => {
      const sql = 'DELETE FROM items WHERE id = 0';
      return (await (await server.client()).execute(database, [{ sql }], { key })).txId;
    };
    const upgrade = async (server: ServerProcess, name: string) => {
      await server.stop();
      upgraded.add(name);
      return await fixture.start(name);
    };

    await write(one);
    const early = await once(one, 'early');
    three = await upgrade(three, 'three');
    await write(one);
    assert.equal(await once(three, 'early'), early);
    two = await upgrade(two, 'two');
    await write(one);
    await (await two.client()).groups.switchover({ database, to: 'two', dryRun: false });
    await untilGroup(one, ({ leader }) => leader === two.ready.nodeId);
    for (const sql of ['VACUUM', 'ANALYZE', 'UPDATE sqlite_sequence SET seq = seq + 5']) {
      await two.execute(database, sql);
    }
    await write(two);
    const late = await once(two, 'late');
    for (const server of [one, two, three]) {
      assert.deepEqual([await once(server, 'early'), await once(server, 'late')], [early, late]);
    }
    // The released version also copies the whole database from this one.
    await (await one.client()).verification.rejoin(database, true);
    const copied = path.join(one.directory, 'databases', database, 'content-2');
    await until('the snapshot is installed', () => existsSync(copied));
    await write(two);
    one = await upgrade(one, 'one');
    await write(two);
    const rows = await one.query(database, 'SELECT id, name FROM items ORDER BY id');
    assert.deepEqual(
      rows.map(([id, name]) => [Number(id), name]),
      written.map((id) => [id, `step ${id}!`]),
    );
  });
}

test('a replica with a schedule is refreshed from the log and with the whole file of a released version', {
  skip: releaseMissing,
}, async (t) => {
  const fixture = new ServerFixture(t);
  const command = unpackRelease(path.join(fixture.root, 'release'));
  const primary = await fixture.startWith('primary', { command });
  const replica = await fixture.start('replica');
  const client = await replica.client();
  await primary.execute('defaultdb', 'CREATE TABLE page (text BLOB)', 'INSERT INTO page VALUES (randomblob(300000))');
  const upstream = { primaryHost: '127.0.0.1', primaryPort: primary.port, primaryDatabase: 'defaultdb' };
  const credentials = { primaryUsername: 'admin', primaryPassword: adminPassword };
  const replication = { enabled: true, ...upstream, ...credentials, snapshotSchedule: 'every 10d' };
  await client.createDatabase({ database: 'copy', role: '', replication });
  const refresh = async () => {
    const { replicator } = await client.refreshDatabase('copy');
    assert.equal(await replica.digest('copy'), await primary.digest('defaultdb'));
    return replicator?.refresh?.transfer?.kind;
  };
  assert.equal(await refresh(), 'log');
  for (let round = 0; round < 5; round += 1) {
    await primary.execute('defaultdb', 'UPDATE page SET text = randomblob(300000)');
  }
  assert.equal(await refresh(), 'file');
});
