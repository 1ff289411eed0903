/** Transactions in chunks reach replicas, backups, change streams and publications whole. */
import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { connect } from 'quorate/client';
import { s3ServerMissing } from '../backup/s3-server.ts';
import { BucketFixture } from '../bucket/bucket-fixture.ts';
import { command, createItems, database } from '../failover/group-fixture.ts';
import { adminPassword, follow, ServerFixture, type ServerProcess, shows } from '../server-process.ts';
import { eventually } from '../until.ts';
import { countItems, insertRows, smallChunks } from './workloads.ts';

const content = 'SELECT count(*), sum(id), sum(unicode(substr(name, 7))) FROM items';

/** The rebuild of a table, as ORMs generate it. */
const rebuild = [
  'CREATE TABLE new_items (id INTEGER PRIMARY KEY, name TEXT NOT NULL, note TEXT)',
  'INSERT INTO new_items (id, name) SELECT id, name FROM items',
  'DROP TABLE items',
  'ALTER TABLE new_items RENAME TO items',
];

async function createDefaultItems(server: ServerProcess): Promise<number> {
  return await server.execute('defaultdb', 'CREATE TABLE items (id INTEGER PRIMARY KEY, name TEXT NOT NULL)');
}

test('a replica and a restore get migrations in chunks, and a restore never ends inside one', async (t) => {
  const fixture = new ServerFixture(t);
  const url = pathToFileURL(path.join(fixture.root, 'backups')).href;
  const primary = await fixture.start('primary', smallChunks, `--backup-to=${url}`, '--backup-interval=20ms');
  const replica = await fixture.start('replica', ...follow(primary));
  const created = await createDefaultItems(primary);
  await command(primary, 'backup', 'status', '--wait');
  const inserted = await primary.execute('defaultdb', insertRows(5_000));
  assert.ok(inserted - created > 100, 'each chunk has a number');
  await primary.execute('defaultdb', 'UPDATE items SET name = lower(name)');
  await primary.execute('defaultdb', ...rebuild);
  const last = await primary.execute('defaultdb', 'DELETE FROM items WHERE id % 5 < 3');
  await replica.until('defaultdb', shows(last));
  assert.equal(await replica.digest('defaultdb'), await primary.digest('defaultdb'));
  assert.match(await command(primary, 'transactions', 'defaultdb'), /items: 5000 updated\n.*items: 5000 inserted\n/);

  await command(primary, 'backup', 'status', '--wait');
  await command(primary, 'restore', 'defaultdb', '--from', url, '--as', 'latest');
  assert.deepEqual(await primary.query('latest', content), await primary.query('defaultdb', content));
  await command(primary, 'restore', 'defaultdb', '--from', url, '--as', 'inside', '--to-tx', String(inserted - 1));
  assert.equal(await countItems(primary, 'inside'), 0);
});

test('a change stream has a transaction in chunks as one transaction', async (t) => {
  const server = await new ServerFixture(t).start('server', smallChunks);
  await createItems(server);
  await using db = await connect({ nodes: [server.httpUrl], database, user: 'admin', password: adminPassword });
  const { position } = await db.run("INSERT INTO items VALUES (0, 'before')");
  await db.run(insertRows(5_000));
  await db.run("INSERT INTO items VALUES (-1, 'after')");
  const counts: number[] = [];
  for await (const { changes } of db.changes({ after: position })) {
    if (counts.push(changes.length) === 2) {
      break;
    }
  }
  assert.deepEqual(counts, [5_000, 1]);
});

test('a publication follows a transaction in chunks of its source', async (t) => {
  const server = await new ServerFixture(t).start('server', smallChunks);
  await createItems(server);
  const tables = [{ name: 'items', columns: [], where: 'id % 500 = 0' }];
  await (await server.client()).publications.create({ database: 'part', source: database, tables });
  await server.execute(database, insertRows(5_000));
  await eventually(
    () => countItems(server, 'part'),
    (count) => count === 10,
  );
  await server.execute(database, 'DELETE FROM items WHERE id > 1000');
  await eventually(
    () => countItems(server, 'part'),
    (count) => count === 2,
  );
});

test('a multi-primary database has a lower limit, and its error says so', async (t) => {
  const server = await new ServerFixture(t).start('server', smallChunks);
  await createItems(server);
  await (await server.client()).multi.create(database);
  const refused = { code: 'TRANSACTION_TOO_LARGE', hint: /^Multi-primary/ };
  await server.execute(database, insertRows(5_000));
  await assert.rejects(server.execute(database, 'UPDATE items SET name = zeroblob(30000)'), refused);
  assert.deepEqual(await server.query(database, 'SELECT max(length(name)) FROM items'), [[200n]]);
});

test('with a bucket, a new machine gets a transaction in chunks', { skip: s3ServerMissing }, async (t) => {
  const fixture = await BucketFixture.open(t);
  const first = await fixture.start('first', smallChunks);
  await createDefaultItems(first);
  await first.execute('defaultdb', insertRows(5_000));
  await first.execute('defaultdb', ...rebuild);
  const expected = await first.query('defaultdb', content);
  await first.stop('SIGKILL');
  const second = await fixture.start('second', smallChunks);
  assert.deepEqual(await second.query('defaultdb', content), expected);
});
