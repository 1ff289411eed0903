/** `quorate migrate`, `quorate query --databases` and `quorate/client` with one server. */
import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { connect, migrate, migrateDatabases } from '../../src/client/interface.ts';
import { runHere } from '../command-in-process.ts';
import { quorate } from '../command-line.ts';
import { adminPassword, ServerFixture } from '../server-process.ts';
import { eventually } from '../until.ts';
import { addFiles, createUsers, folderWith, requireNames } from './folders.ts';

test('the commands for many databases', async (t) => {
  const servers = new ServerFixture(t);
  const backupTo = pathToFileURL(path.join(servers.root, 'backups')).href;
  const server = await servers.start(
    'server',
    '--max-transaction-bytes=64KiB',
    '--transaction-idle-timeout=2m',
    '--transaction-total-timeout=2m',
  );
  const client = await server.client();
  const { token } = await client.login('admin', adminPassword);
  const connection = ['--port', String(server.port), '--token', token];
  const folder = folderWith(t, { '1_users.sql': createUsers });
  const migrateWith = (...flags: string[]) =>
    runHere(['migrate', folder, '--databases', 'tenant-*', ...flags, ...connection]);
  const query = (sql: string, ...flags: string[]) =>
    runHere(['query', '--databases', 'tenant-*', sql, ...flags, ...connection]);
  for (const name of ['a', 'b', 'c', 'd', 'e']) {
    await client.createDatabase({ database: `tenant-${name}`, role: '' });
  }

  await t.test('migrate applies a folder, and then finds nothing to do', async () => {
    assert.match((await migrateWith()).stdout, /5 of 5\n5 migrated, 0 already up to date, 0 failed\n$/);
    assert.equal(JSON.parse((await migrateWith('--json')).stdout).current, 5);
  });

  await t.test('a dry run reports losses and a rebuild that is too large, and changes nothing', async () => {
    for (let part = 0; part < 5; part += 1) {
      await server.execute('tenant-c', "INSERT INTO users (name) VALUES (printf('%.15000c', 'x'))");
    }
    const losing = `ALTER TABLE posts RENAME TO articles; ALTER TABLE articles RENAME user_id TO author;
      DELETE FROM users WHERE id > 4; ALTER TABLE users DROP name`;
    const tried = (sql: string, ...flags: string[]) =>
      quorate([
        'migrate',
        folderWith(t, { '1_users.sql': createUsers, '2.sql': sql }),
        '--databases=tenant-*',
        '--dry-run',
        ...flags,
        ...connection,
      ]);
    const { trials } = JSON.parse((await tried(losing, '--json', '--sample=1')).stdout);
    assert.equal(trials[0].error, undefined);
    assert.deepEqual(
      trials.map(({ database, migrations }: { database: string; migrations: { losses: unknown }[] }) => [
        database,
        migrations[0]?.losses,
      ]),
      [
        [
          'tenant-c',
          [
            { table: 'users', count: 2 },
            { table: 'users', column: 'name', count: 6 },
          ],
        ],
      ],
    );
    const long = folderWith(t, { '1_users.sql': createUsers, '2.sql': 'SELECT 1;'.repeat(10_000) });
    assert.match(
      (await runHere(['migrate', long, '--databases=tenant-a', '--dry-run', ...connection])).stdout,
      /FAILS: 2: .* 10000 statements/,
    );
    const { stdout, exitCode } = await tried(requireNames, '--sample=2');
    assert.match(
      stdout,
      /^tenant-c .*\n {2}2: FAILS, because it exceeds the size limit of a transaction, 64KiB\ntenant-. .*\n {2}2: \d+ ms\n/,
    );
    assert.match(stdout, /^layout: numbered files, .*\n {2}migration {2}1_users\.sql\n/m);
    assert.equal(exitCode, 22);
    assert.deepEqual(await server.query('tenant-c', 'SELECT count(name) FROM users'), [[6n]]);
    for (const limit of [4, 1]) {
      await server.execute('tenant-c', `DELETE FROM users WHERE id > ${limit}`);
    }
  });

  await t.test('a database with bad data fails alone, and the status shows it and a schema that differs', async () => {
    await server.execute('tenant-e', 'INSERT INTO users VALUES (2, NULL)');
    addFiles(folder, { '2_names.sql': requireNames });
    const failed = await migrateWith();
    assert.match(
      failed.stdout,
      /failed in 1 database: 2_names: NOT NULL.*\n {2}tenant-e\n {2}hint: .*\n4 migrated, 0 already up to date, 1 failed/,
    );
    assert.equal(failed.exitCode, 22);
    await server.execute('tenant-b', 'CREATE INDEX by_hand ON users (name)');
    const tables = [{ name: 'users', columns: [] }];
    await client.publications.create({ database: 'tenant-part', source: 'tenant-a', tables });
    const { stdout, exitCode } = await migrateWith('--status');
    await client.deleteDatabase('tenant-part');
    assert.match(stdout, /2_names +4 +tenant-a, tenant-b, tenant-c, tenant-d\n1_users +1 +tenant-e\n/);
    assert.match(
      stdout,
      /different schema in 1 database: .* has an additional index by_hand\n {2}tenant-b\n4 of 5 databases up to date/,
    );
    assert.equal(exitCode, 0);
  });

  await t.test('query prints the rows of each database with its name', async () => {
    const sql = 'SELECT count(*) AS n FROM users WHERE id >= ?';
    assert.equal(
      (await query(sql, '--param=1', '--format=exact-csv', '--exclude=*-b,*-c')).stdout,
      'database,n\ntenant-a,1\ntenant-d,1\ntenant-e,2\n',
    );
    assert.equal(
      (await query(`SELECT '=1+1' AS "@a"`, '--format=csv', '--exclude=*-b,*-c,*-d,*-e')).stdout,
      `\ufeff"database","'@a"\r\n"tenant-a","'=1+1"\r\n`,
    );
    assert.match((await query(sql, '--param=2')).stdout, /^database +n\n.*\ntenant-a +0\n(.*\n){3}tenant-e +1\n$/);
    assert.deepEqual(
      JSON.parse((await query('SELECT id AS database FROM users WHERE name IS NULL', '--json')).stdout),
      {
        rows: [{ _database: 'tenant-e', database: 2 }],
        complete: true,
        databases: 5,
        repeated: 0,
        failures: [],
      },
    );
  });

  await t.test('a partial answer says so in every format', async () => {
    const sql = 'SELECT name FROM users INDEXED BY by_hand';
    for (const format of ['table', 'exact-csv']) {
      const { stdout, stderr, exitCode } = await query(sql, '--format', format);
      assert.match(stdout, /tenant-b.* ?ada\n# INCOMPLETE: 4 of 5 databases failed\n$/);
      assert.match(stderr, /no such index.*\n {2}tenant-a, tenant-c, tenant-d, tenant-e\n/);
      assert.equal(exitCode, 22);
    }
    const none = JSON.parse((await query('SELECT * FROM missing', '--json')).stdout);
    assert.deepEqual([none.rows, none.complete], [[], false]);
    await server.execute('tenant-d', 'ALTER TABLE posts ADD extra');
    assert.match((await query('SELECT * FROM posts')).stderr, /columns differ.*\n {2}tenant-d\n/);
  });

  await t.test('a write needs a confirmation, and its repeat reaches only the databases that have failed', async () => {
    const sql = 'WITH one AS (SELECT 2) INSERT INTO users SELECT *, :name FROM one';
    const unconfirmed = await quorate(['query', '--databases=tenant-*', sql, '--param=:name=bob', ...connection]);
    assert.match(unconfirmed.stderr, /pass --yes/);
    const { stdout, stderr } = await query(sql, '--param=:name=bob', '--yes', '--format=exact-csv');
    assert.match(stdout, /^database,changes\ntenant-a,1\n/);
    const [, key = ''] = /--key (\S+)/.exec(stderr) ?? assert.fail(stderr);
    await server.execute('tenant-e', 'DELETE FROM users WHERE id = 2');
    const repeated = await query(sql, '--param=:name=bob', '--yes', '--format=exact-csv', '--key', key);
    assert.deepEqual([repeated.stdout, repeated.exitCode], ['database,changes\ntenant-e,1\n', 0]);
    assert.match(repeated.stderr, /skipped 4 databases/);
    const corrected = await query("UPDATE users SET name = 'bobby' WHERE id = 2", '--yes', '--json', '--key', key);
    assert.equal(JSON.parse(corrected.stdout).rows.length, 5);
  });

  const login = { nodes: [server.httpUrl], user: 'admin', password: adminPassword };

  await t.test('the client migrates one database, and keeps foreign keys on after a failure', async () => {
    await using one = await connect({ ...login, database: 'tenant-e' });
    assert.deepEqual((await migrate(one, folder)).applied, ['2_names']);
    const failing = folderWith(t, { '1_users.sql': createUsers, '3.sql': 'DROP TABLE users' });
    await assert.rejects(migrate(one, failing), { code: 'CONSTRAINT_VIOLATION', message: /^3: rows of posts refer/ });
    await assert.rejects(one.run('INSERT INTO posts VALUES (2, 99)'), { code: 'CONSTRAINT_VIOLATION' });
    assert.deepEqual(await one.all('SELECT id FROM posts'), [{ id: 1 }]);
  });

  await t.test('the client migrates many, with one that is restored meanwhile, and leaves out a replica', async () => {
    const upstream = { primaryHost: '127.0.0.1', primaryPort: server.port, primaryDatabase: 'tenant-b' };
    const replication = { enabled: true, ...upstream, primaryUsername: 'admin', primaryPassword: adminPassword };
    await client.createDatabase({ database: 'tenant-mirror', role: '', replication });
    const tried = await runHere(['migrate', folder, '--databases=tenant-mirror', '--dry-run', ...connection]);
    assert.match(tried.stderr, /no selected database can be migrated here/);
    await client.updateDatabase({ database: 'tenant-a', backupTo });
    const { commitTxId } = await server.until('tenant-a', ({ backups }) => backups[0]?.state === 'current');
    addFiles(folder, { '3_notes.sql': 'CREATE TABLE notes (text)' });
    // An open transaction keeps the run at its last database until the first one is restored.
    await using blocker = await connect({ ...login, database: 'tenant-e' });
    const { run } = await blocker.transaction(async () => {
      const running = migrateDatabases(login, folder, { databases: 'tenant-*' });
      await eventually(
        () => server.query('tenant-a', 'SELECT 1 FROM quorate_migrations'),
        (rows) => rows.length === 3,
      );
      const target = {
        target: '',
        database: 'tenant-a',
        databaseId: '',
        newName: 'tenant-a',
        replace: true,
        dryRun: false,
      };
      await client.backups.restore({ ...target, until: { $case: 'txId', value: commitTxId } }, async () => {});
      return { run: running };
    });
    const { migrated, skipped } = await run;
    assert.deepEqual([migrated, skipped[0]?.databases], [5, ['tenant-mirror']]);
    assert.deepEqual(await server.query('tenant-a', 'SELECT * FROM notes'), []);
  });
});
