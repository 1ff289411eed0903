/** Applications with a replica of a group, whose primary is killed while they write. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { Quorate } from 'quorate';
import { adminPassword } from '../server-process.ts';
import { until } from '../until.ts';
import {
  assertKept,
  database,
  GroupFixture,
  patientWrites,
  SteadyWriter,
  shortLease,
  untilLeader,
} from './group-fixture.ts';

test('writes of an embedded replica continue on the next primary, each once', async (t) => {
  const fixture = new GroupFixture(t, undefined, patientWrites);
  const [one, two, three] = await fixture.group(['one', 'two', 'three'], shortLease);
  const limits = { groupWriteWaitMs: 120_000 };
  await using quorate = await Quorate.open({ directory: path.join(fixture.root, 'application'), limits });
  const upstream = {
    host: '127.0.0.1',
    port: one.port,
    username: 'admin',
    password: adminPassword,
    forwardWrites: true,
  };
  const replica = await quorate.replica(database, upstream);
  const execute = async (_database: string, sql: string) => (await replica.run(sql)).changes;
  const writer = new SteadyWriter(t, { execute }, 1);
  await writer.more(20);
  await one.stop('SIGKILL');
  await writer.more(20);
  await writer.stop();
  assert.deepEqual([...writer.failures], []);
  const leader = await untilLeader([two, three]);
  await assertKept(leader, writer);
  assert.equal(replica.allSync('SELECT id FROM items').length, writer.acknowledged.length);
});

test('a program with better-sqlite3 goes on when the server that it follows is killed', async (t) => {
  const fixture = new GroupFixture(t, undefined, patientWrites);
  const [one, two, three] = await fixture.group(['one', 'two', 'three'], shortLease);
  const file = path.join(fixture.root, `${database}.db`);
  const settings = {
    'replication-primary-host': '127.0.0.1',
    'replication-primary-port': one.port,
    'replication-primary-username': 'admin',
    'replication-primary-password': adminPassword,
    'group-write-wait': '2m',
  };
  writeFileSync(`${file}-quorate.json`, JSON.stringify(settings));
  const entry = new URL('../../src/embedded/better-sqlite3/entry.ts', import.meta.url).href;
  const program = `
    import Database from '${entry}';
    const db = new Database(${JSON.stringify(file)}, { timeout: 120_000 });
    db.exec('CREATE TABLE IF NOT EXISTS items (id INTEGER PRIMARY KEY, name TEXT NOT NULL)');
    const insert = db.prepare("INSERT INTO items VALUES (?, 'item')");
    for (let id = 1; ; id += 1) {
      console.log(insert.run(id).lastInsertRowid);
      await new Promise(setImmediate);
    }`;
  const child = spawn(process.execPath, ['--input-type=module', '--eval', program], { stdio: ['ignore', 'pipe', 2] });
  t.after(() => child.kill('SIGKILL'));
  let printed = '';
  child.stdout?.setEncoding('utf8').on('data', (text: string) => {
    printed += text;
  });
  const acknowledged = () => printed.split('\n').slice(0, -1).map(Number);
  const more = async (count: number) => {
    const wanted = acknowledged().length + count;
    await until('the program writes', () => acknowledged().length >= wanted);
  };
  await more(20);
  await one.stop('SIGKILL');
  await more(20);
  child.kill('SIGKILL');
  const present = (await (await untilLeader([two, three])).query(database, 'SELECT id FROM items')).map(([id]) =>
    Number(id),
  );
  assert.deepEqual(
    acknowledged().filter((id) => !present.includes(id)),
    [],
  );
});
