/** Migrations run on the hub, which alone knows their idempotency keys. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { connect, migrate as migrateFolder } from 'quorate/client';
import { command } from '../failover/group-fixture.ts';
import { TcpProxy } from '../faults/tcp-proxy.ts';
import { addFiles, folderWith } from '../schema-migrations/folders.ts';
import { adminPassword, ServerFixture, type TestScope } from '../server-process.ts';
import { until } from '../until.ts';

/** A member of the database shop that reaches its hub through a link. */
async function startMember(t: TestScope) {
  const fixture = new ServerFixture(t);
  const [hub, member] = await Promise.all([fixture.start('hub'), fixture.start('berlin', '--node-name=berlin')]);
  const link = await TcpProxy.listen({ targetPort: hub.port });
  t.after(() => link[Symbol.asyncDispose]());
  const onHub = await hub.client();
  await onHub.createDatabase({ database: 'shop', role: '' });
  await onHub.multi.create('shop');
  await command(member, 'multi', 'join', 'shop', '--from', `127.0.0.1:${link.port}`, '--from-password', adminPassword);
  return { hub, member, link };
}

test('a migration that is repeated on a member with its key takes effect once, and is not reported as refused', async (t) => {
  const { member } = await startMember(t);
  const client = await member.client();
  const migrations = ['CREATE TABLE item (a)', 'ALTER TABLE item RENAME COLUMN a TO b', 'DROP TABLE item'];
  for (const sql of migrations) {
    const migrate = (key: string) => client.execute('shop', [{ sql }], { key });
    assert.equal((await migrate(sql)).results.length, 1, sql);
    assert.equal((await migrate(sql)).results.length, 0, `${sql} is repeated`);
    await assert.rejects(migrate(`another ${sql}`), { code: 'SQL_ERROR' }, sql);
  }
});

test('a repeated transaction takes effect once, although its migration has nothing to do any more', async (t) => {
  const { hub, member } = await startMember(t);
  const client = await member.client();
  const statements = [{ sql: 'CREATE TABLE IF NOT EXISTS item (a)' }, { sql: 'INSERT INTO item VALUES (1)' }];
  for (const count of [2, 0, 0]) {
    assert.equal((await client.execute('shop', statements, { key: 'first' })).results.length, count);
  }
  assert.deepEqual(await member.query('shop', 'SELECT a FROM item'), [[1n]]);

  await t.test('a file that only changes rows runs on the hub, so that no two members apply it', async () => {
    await using shop = await connect({
      nodes: [member.httpUrl],
      database: 'shop',
      user: 'admin',
      password: adminPassword,
    });
    const folder = folderWith(t, { '1.sql': '-- begins the history' });
    await migrateFolder(shop, folder);
    await migrateFolder(shop, addFiles(folder, { '2.sql': 'INSERT INTO item VALUES (2)' }));
    // A member takes its rowids from a range of its own.
    assert.deepEqual(await hub.query('shop', 'SELECT rowid FROM quorate_migrations ORDER BY rowid'), [[1n], [2n]]);
  });
});

test('a migration whose COMMIT gets no answer from the hub is not reported as rolled back', async (t) => {
  const { hub, member, link } = await startMember(t);
  await using shop = await connect({
    nodes: [member.httpUrl],
    database: 'shop',
    user: 'admin',
    password: adminPassword,
  });
  const migrated = shop.transaction(async (tx) => {
    await tx.run('CREATE TABLE item (a)');
    link.block('toClient');
  });
  await until('the hub has committed', async () => {
    const found = await hub.query('shop', "SELECT 1 FROM sqlite_schema WHERE name = 'item'");
    return found.length === 1;
  });
  link.reset();
  link.heal();
  await migrated;
  await shop.run('INSERT INTO item VALUES (1)');
});
