/** Named consumers across restarts, with other tables and migrations in between. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type ChangeOptions, Quorate, type QuorateDatabase } from 'quorate';
import { temporaryFolder } from '../../examples/temporary-folder.ts';
import { until } from '../until.ts';

/** Runs a consumer until it has processed a number of changes, and returns them as `op table id`. */
async function take(db: QuorateDatabase, count: number, options: ChangeOptions): Promise<string[]> {
  const taken: string[] = [];
  let last: string | undefined;
  const wanted = { consumer: 'mail', processed: () => last, ...options };
  for await (const { token, changes } of db.changes<{ id: number }>(wanted)) {
    last = token;
    taken.push(...changes.map(({ op, before, after, source }) => `${op} ${source.table} ${(after ?? before)?.id}`));
    if (taken.length >= count) {
      break;
    }
  }
  return taken;
}

test('a consumer that was stopped before it had any row gets what was written meanwhile', async () => {
  using folder = temporaryFolder();
  await using quorate = await Quorate.open({ directory: folder.path });
  const db = await quorate.openOrCreate('shop');
  await db.run('CREATE TABLE job (id INTEGER PRIMARY KEY)');
  const stop = new AbortController();
  const first = take(db, 1, { rows: true, signal: stop.signal });
  await until('the consumer is known', async () => {
    const found = await db.get("SELECT 1 FROM sqlite_schema WHERE name = 'quorate_consumers'");
    return found !== undefined && (await db.get('SELECT 1 FROM quorate_consumers')) !== undefined;
  });
  stop.abort();
  await assert.rejects(first, { name: 'AbortError' });
  await db.run('INSERT INTO job VALUES (1)');
  assert.deepEqual(await take(db, 1, {}), ['r job 1']);
  await db.run('INSERT INTO job VALUES (2)');
  assert.deepEqual(await take(db, 1, {}), ['c job 2']);
});

test('a consumer with rows that selects more also gets the existing rows that it lacks', async () => {
  using folder = temporaryFolder();
  await using quorate = await Quorate.open({ directory: folder.path });
  const db = await quorate.openOrCreate('shop');
  await db.exec(`
    CREATE TABLE a (id INTEGER PRIMARY KEY); CREATE TABLE b (id INTEGER PRIMARY KEY); CREATE TABLE c (id INTEGER PRIMARY KEY);
    INSERT INTO a VALUES (1); INSERT INTO b VALUES (1), (2); INSERT INTO c VALUES (1);`);
  assert.deepEqual(await take(db, 1, { rows: true, tables: ['b'], where: 'id < 2' }), ['r b 1']);
  await db.exec('INSERT INTO a VALUES (2); INSERT INTO b VALUES (0)');
  const more = { rows: true, tables: ['a', 'b'], where: 'id < 2' };
  const rows = ['c b 0', 'r a 1'];
  // It is stopped before it has processed them.
  for await (const _ of db.changes({ ...more, consumer: 'mail' })) {
    break;
  }
  assert.deepEqual(await take(db, 2, more), rows);
  await db.run('INSERT INTO b VALUES (-1)');
  assert.deepEqual(await take(db, 1, more), ['c b -1']);
  const wider = { ...more, where: { a: 'id < 2', b: 'id < 9' } };
  assert.deepEqual(await take(db, 4, wider), ['r b -1', 'r b 0', 'r b 1', 'r b 2']);
  assert.deepEqual(await take(db, 7, { rows: true }), ['r a 1', 'r a 2', 'r b -1', 'r b 0', 'r b 1', 'r b 2', 'r c 1']);
});

test('a consumer hears that a table was rebuilt, and continues if it keeps no copy', async () => {
  using folder = temporaryFolder();
  await using quorate = await Quorate.open({ directory: folder.path });
  const db = await quorate.openOrCreate('shop');
  await db.exec('CREATE TABLE a (id INTEGER PRIMARY KEY); INSERT INTO a VALUES (1), (2)');
  assert.deepEqual(await take(db, 2, { rows: true }), ['r a 1', 'r a 2']);
  await db.exec(`CREATE TABLE new_a (id INTEGER PRIMARY KEY, v); INSERT INTO new_a SELECT id, 0 FROM a WHERE id = 1;
    DROP TABLE a; ALTER TABLE new_a RENAME TO a; INSERT INTO a VALUES (3, 0)`);
  await assert.rejects(take(db, 1, { tables: ['a'] }), {
    code: 'DIVERGED',
    message: /^consumer mail cannot continue: table a was dropped or rebuilt/,
    hint: /^If it keeps no copy.*ignoreDrops.*quorate consumer forget/,
  });
  assert.deepEqual(await take(db, 1, { tables: ['a'], ignoreDrops: true }), ['c a 3']);
});

test('a consumer remembers that it keeps a copy, also if it gives the position of a write', async () => {
  using folder = temporaryFolder();
  await using quorate = await Quorate.open({ directory: folder.path });
  const db = await quorate.openOrCreate('shop');
  await db.exec('CREATE TABLE a (id INTEGER PRIMARY KEY); CREATE TABLE b (id); INSERT INTO a VALUES (1)');
  assert.deepEqual(await take(db, 1, { rows: true }), ['r a 1']);
  const { position: after } = await db.run('INSERT INTO a VALUES (2)');
  await db.run('UPDATE quorate_consumers SET token = ?', [after]);
  await db.exec('DROP TABLE b; INSERT INTO a VALUES (3)');
  await assert.rejects(take(db, 1, { after }), { code: 'DIVERGED' });
  await assert.rejects(take(db, 1, {}), { code: 'DIVERGED' });
  await until('status says why', async () => {
    await db.run('INSERT INTO a DEFAULT VALUES');
    return (await db.status()).open?.consumers[0]?.failure?.code === 'DIVERGED';
  });
  assert.deepEqual(await take(db, 1, { ignoreDrops: true }), ['c a 3']);
  await db.exec('ALTER TABLE a RENAME TO c');
  await assert.rejects(take(db, 1, {}), { code: 'DIVERGED', message: /renamed to c/ });
});

test('a consumer of an earlier version continues after a migration, unless it says that it keeps a copy', async () => {
  using folder = temporaryFolder();
  await using quorate = await Quorate.open({ directory: folder.path });
  const db = await quorate.openOrCreate('shop');
  const { position: after } = await db.exec('CREATE TABLE a (id INTEGER PRIMARY KEY); CREATE TABLE b (id)');
  await db.run('INSERT INTO a VALUES (1)');
  assert.deepEqual(await take(db, 1, { after }), ['c a 1']);
  await db.exec('DROP TABLE b; INSERT INTO a VALUES (2)');
  // 17e947ba stores only the id of the stream, and e90763ca also what it selects.
  for (const session of ['0123456789abcdef', '0123456789abcdef{}']) {
    await db.run('UPDATE quorate_consumers SET token = ?, session = ?', [after, session]);
    assert.deepEqual(await take(db, 3, {}), ['c a 1', 't b undefined', 'c a 2']);
    await db.run('UPDATE quorate_consumers SET token = ?, session = ?', [after, session]);
    await assert.rejects(take(db, 2, { rows: true }), { code: 'DIVERGED' });
    await assert.rejects(take(db, 2, {}), { code: 'DIVERGED' });
  }
});

test('a replica streams migrations as its primary does', async () => {
  using folder = temporaryFolder();
  using replicaFolder = temporaryFolder();
  const adminPassword = 'correct horse battery staple';
  await using server = await Quorate.open({ directory: folder.path, listen: { port: 0 }, adminPassword });
  const primary = await server.openOrCreate('shop');
  const { position: after } = await primary.exec('CREATE TABLE a (id INTEGER PRIMARY KEY); INSERT INTO a VALUES (1)');
  await using other = await Quorate.open({ directory: replicaFolder.path });
  const upstream = { host: '127.0.0.1', port: server.address?.port, username: 'admin', password: adminPassword };
  const replica = await other.replica('shop', upstream);
  await replica.all('SELECT 1', [], { consistency: { position: after } });
  await primary.exec('CREATE TABLE b (id INTEGER PRIMARY KEY); INSERT INTO b VALUES (1); ALTER TABLE a RENAME TO c');
  const { position: last } = await primary.run('INSERT INTO c VALUES (2)');
  const wanted = { consumer: undefined, tables: ['b', 'c'] };
  assert.deepEqual(await take(replica, 2, { ...wanted, after }), ['c b 1', 'c c 2']);
  const { position } = await primary.run('DROP TABLE b');
  await replica.all('SELECT 1', [], { consistency: { position } });
  for (const db of [primary, replica]) {
    const lost = { code: 'DIVERGED', message: /table b was dropped/ };
    await assert.rejects(take(db, 1, { ...wanted, after: last, ignoreDrops: false }), lost);
  }
});
