/** The functions of the library, on folders as people write them. */
import assert from 'node:assert/strict';
import path from 'node:path';
import { after, test } from 'node:test';
import { readSchemaState } from '../../src/admin/interface.ts';
import { countContent, lossesOf } from '../../src/cli/migrations/lost-data.ts';
import { IncompleteMigrationError, migrate, Quorate, QuorateError } from '../../src/embedded/interface.ts';
import { migrateDatabases } from '../../src/migrations/interface.ts';
import { createNodeRuntime } from '../../src/runtime/interface.ts';
import { addFiles, createUsers, folderWith, requireNames } from './folders.ts';

const root = folderWith({ after: (remove) => process.once('exit', remove) });
const node = await Quorate.open({ directory: path.join(root, 'node') });
after(() => node.close());

let created = 0;
function newDatabase() {
  created += 1;
  return node.createDatabase(`db-${created}`);
}

const count = async (database: { get(sql: string): Promise<unknown> }, table: string) =>
  ((await database.get(`SELECT count(*) AS n FROM ${table}`)) as { n: number }).n;

test('a rebuild keeps the children of its table, and foreign keys work afterwards', async (t) => {
  const database = await newDatabase();
  const folder = folderWith(t, { '1_users.sql': createUsers, '2_names.sql': requireNames });
  assert.deepEqual(await migrate(database, folder), { applied: ['1_users', '2_names'], warnings: [] });
  assert.equal(await count(database, 'posts'), 1);
  await migrate(database, addFiles(folder, { '10_cascade.sql': 'DELETE FROM users' }));
  assert.equal(await count(database, 'posts'), 0);
});

test('a file is refused unless its transactions are complete, or are those of a tool that wraps it', async (t) => {
  const database = await newDatabase();
  const folder = folderWith(t, { '1.sql': createUsers });
  await migrate(database, folder);
  const refused = {
    'BEGIN; DELETE FROM posts;': /^2: .*BEGIN has no COMMIT/,
    'SAVEPOINT s; DELETE FROM posts;': /SAVEPOINT s has no RELEASE s/,
    'BEGIN; DELETE FROM posts; ROLLBACK;': /ROLLBACK is not allowed/,
    'COMMIT; BEGIN; DELETE FROM posts;': /BEGIN has no COMMIT/,
    'DELETE FROM posts /* only': /ends inside a comment/,
  };
  for (const [sql, message] of Object.entries(refused)) {
    await assert.rejects(migrate(database, addFiles(folder, { '2.sql': sql })), {
      code: 'MIGRATION_CONFLICT',
      message,
    });
  }
  assert.equal(await count(database, 'posts'), 1);
  const wrapped =
    'COMMIT; PRAGMA foreign_keys = OFF; BEGIN; DELETE FROM posts; COMMIT; PRAGMA foreign_keys = ON; BEGIN;';
  await migrate(database, addFiles(folder, { '2.sql': wrapped }));
  assert.equal(await count(database, 'posts'), 0);
});

test('a migration that breaks a foreign key or fails halfway leaves no trace', async (t) => {
  const database = await newDatabase();
  const folder = folderWith(t, { '1.sql': createUsers });
  const broken = {
    'PRAGMA foreign_keys = OFF; DELETE FROM users; PRAGMA foreign_keys = ON':
      /^2: rows of posts refer to rows that users does not have$/,
    'ALTER TABLE users RENAME TO old; CREATE TABLE users (id INTEGER PRIMARY KEY); INSERT INTO users VALUES (1); DROP TABLE old':
      /refer to rows that old/,
    'PRAGMA defer_foreign_keys = ON; INSERT INTO posts VALUES (2, 99); PRAGMA defer_foreign_keys = OFF': /FOREIGN KEY/,
    'DROP TABLE posts; SELECT * FROM missing': /^2: no such table: missing/,
  };
  for (const [sql, message] of Object.entries(broken)) {
    await assert.rejects(migrate(database, addFiles(folder, { '2.sql': sql })), { message });
    assert.deepEqual(
      await Promise.all(['users', 'posts', 'quorate_migrations'].map((table) => count(database, table))),
      [1, 1, 1],
    );
    await assert.rejects(database.run('INSERT INTO posts VALUES (2, 99)'), { code: 'CONSTRAINT_VIOLATION' });
  }
});

test('legacy_alter_table ends with its migration, also on a handle', async (t) => {
  const database = await newDatabase();
  const folder = folderWith(t, {
    '1.sql': 'PRAGMA legacy_alter_table = ON; CREATE TABLE a (n); CREATE VIEW v AS SELECT n FROM a',
    '2.sql': 'ALTER TABLE a RENAME TO b',
  });
  await migrate(database, folder);
  assert.equal(await count(database, 'v'), 0);
});

test('calls at the same time, and repeats after a lost answer, apply each migration once', async (t) => {
  const database = await newDatabase();
  const folder = folderWith(t, { '1.sql': 'CREATE TABLE t (n)', '2.sql': 'INSERT INTO t VALUES (1)' });
  const results = await Promise.all([1, 2, 3].map(() => migrate(database, folder)));
  assert.deepEqual(results.flatMap(({ applied }) => applied).sort(), ['1', '2']);
  const losingAnswers = {
    all: (sql: string) => database.all(sql),
    async batch(statements: readonly string[]) {
      await database.batch(statements);
      throw new QuorateError('COMMIT_IN_DOUBT', 'the connection broke');
    },
  };
  addFiles(folder, { '3.sql': 'INSERT INTO t VALUES (2)', '4.sql': 'INSERT INTO t VALUES (3)' });
  await assert.rejects(migrate(losingAnswers, folder, { retryMs: 0 }), {
    code: 'COMMIT_IN_DOUBT',
    message: /^3 may have been applied/,
  });
  assert.deepEqual((await migrate(losingAnswers, folder)).applied, ['4']);
  assert.equal(await count(database, 't'), 3);
});

test('a migration does not run if a failover has lost the one before it', async (t) => {
  const database = await newDatabase();
  const folder = folderWith(t, {
    '1.sql': 'CREATE TABLE t (n)',
    '2.sql': 'INSERT INTO t VALUES (1)',
    '3.sql': 'UPDATE t SET n = n * 10',
  });
  let batches = 0;
  const losingSecond = {
    all: (sql: string) => database.all(sql),
    async batch(statements: readonly string[]) {
      batches += 1;
      await (batches === 2 ? undefined : database.batch(statements));
    },
  };
  await migrate(losingSecond, folder);
  assert.deepEqual(await database.all('SELECT n FROM t'), [{ n: 10 }]);
});

test('an edited file is reported, but not one that was only saved differently', async (t) => {
  const database = await newDatabase();
  const sql = "CREATE TABLE t (n);\nINSERT INTO t VALUES ('é');\n";
  const folder = folderWith(t, { '1.sql': sql });
  await migrate(database, folder);
  for (const saved of [sql.replaceAll('\n', '\r\n'), `\ufeff${sql}`, Buffer.from(`\ufeff${sql}`, 'utf16le')]) {
    assert.deepEqual(await migrate(database, addFiles(folder, { '1.sql': saved })), { applied: [], warnings: [] });
  }
  addFiles(folder, { '1.sql': 'CREATE TABLE t (m)', '2.sql': '-- nothing yet' });
  await assert.rejects(migrate(database, folder), { code: 'MIGRATION_CONFLICT', message: '1 was edited after it ran' });
  assert.deepEqual(await migrate(database, folder, { allowEdited: true }), {
    applied: ['2'],
    warnings: ['1 was edited after it ran'],
  });
  const older = await migrate(database, folderWith(t, { '1.sql': sql }));
  assert.deepEqual(older.warnings, ['the migration 2 has run, but is not in the folder']);
});

test('a file that was renamed after it ran does not run again', async (t) => {
  const database = await newDatabase();
  const sql = 'CREATE TABLE IF NOT EXISTS t (n); INSERT INTO t VALUES (1)';
  await migrate(database, folderWith(t, { '1_seed.sql': sql }));
  await assert.rejects(migrate(database, folderWith(t, { '001_seed.sql': sql })), {
    code: 'MIGRATION_CONFLICT',
    message: '001_seed has already run as 1_seed',
  });
});

test('the status finds a history under any name', async (t) => {
  const database = await newDatabase();
  await migrate(database, folderWith(t, { '1.sql': 'SELECT 1' }), { table: 'quorate_History' });
  const { objects, history } = await readSchemaState((sql) => database.all(sql), { plain: 'quorate_history' });
  assert.deepEqual([objects.size, history?.rows.length], [0, 1]);
});

test('losses include a column that is emptied, and a full-text index that cannot be scanned is no failure', async () => {
  const database = await newDatabase();
  await database.exec(`${createUsers} CREATE VIRTUAL TABLE bare USING fts4 (a, content='');
    CREATE VIRTUAL TABLE search USING fts5 (name, content=users)`);
  const lossesBy = async (...statements: string[]) => {
    const before = countContent(database);
    await database.batch(statements);
    return lossesOf(before, countContent(database), statements);
  };
  assert.deepEqual(await lossesBy('ALTER TABLE users RENAME name TO title'), []);
  assert.deepEqual(await lossesBy('ALTER TABLE users DROP title', 'ALTER TABLE users ADD title'), [
    { table: 'users', column: 'title', count: 1, isEmptied: true },
  ]);
});

test('what undoes a migration never runs, and a file without a turn is refused', async (t) => {
  const database = await newDatabase();
  const folder = folderWith(t, {
    '1_a.up.sql': 'CREATE TABLE a (n); CREATE TRIGGER one AFTER INSERT ON a BEGIN SELECT 1; END;',
    '1_a.down.sql': 'DROP TABLE a',
    '2_b.sql': '-- migrate:up\nCREATE TABLE b (n);\n-- migrate:down\nDROP TABLE b;',
    '3_c.SQL': '-- +goose Up\r\nCREATE TABLE c (n);\r\n-- +goose Down\r\nDROP TABLE c;',
    '4_thumbs_down.sql': 'CREATE TABLE d (n)',
    '5_e_up.sql': 'CREATE TABLE e (n)',
    '5_e_down.sql': 'DROP TABLE e',
    '._3_c.sql': Buffer.from([0, 5]),
    'README.md': 'notes',
  });
  await migrate(database, folder);
  assert.deepEqual(await Promise.all([...'abcde'].map((table) => count(database, table))), [0, 0, 0, 0, 0]);
  const refused = [
    [{ 'seed.sql': 'SELECT 1' }, /seed\.sql has no number/],
    [{ '1.sql': Buffer.from('-- é', 'latin1') }, /1\.sql: line 1.*not valid UTF-8/],
    [{ 'meta/_journal.json': '{}' }, /_journal\.json: expected "entries"/],
    [{ 'schema.prisma': '' }, /has no migrations/],
  ] as const;
  for (const [files, message] of refused) {
    await assert.rejects(migrate(database, folderWith(t, files)), { code: 'INVALID_ARGUMENT', message });
  }
});

test('a baseline begins the history of a database that has tables, and not that of a new one', async (t) => {
  const folder = folderWith(t, { '1_users.sql': createUsers, '2_names.sql': requireNames });
  const existing = await newDatabase();
  await existing.exec(createUsers);
  await assert.rejects(migrate(existing, folder), { message: /already exists/, hint: /baseline/ });
  assert.deepEqual(await migrate(existing, folder, { baseline: '1_users.sql' }), {
    applied: ['2_names'],
    warnings: ['the migrations up to 1_users were recorded as the baseline, and did not run'],
  });
  assert.deepEqual((await migrate(await newDatabase(), folder, { baseline: '1_users' })).applied, [
    '1_users',
    '2_names',
  ]);
});

test('the histories of the tools keep their meaning: Drizzle skips older migrations, and Prisma stops at an unfinished one', async (t) => {
  const journal = (...tags: string[]) => JSON.stringify({ entries: tags.map((tag) => ({ tag, when: Number(tag) })) });
  const drizzle = folderWith(t, {
    'meta/_journal.json': journal('2'),
    '1.sql': 'CREATE TABLE a (n)',
    '2.sql': 'CREATE TABLE b (n)',
  });
  const database = await newDatabase();
  await assert.rejects(migrate(database, drizzle), { message: /1\.sql would not run/ });
  await migrate(database, drizzle, { ignoreFiles: '1.sql' });
  addFiles(drizzle, { 'meta/_journal.json': journal('1', '2') });
  await assert.rejects(migrate(database, drizzle), { code: 'MIGRATION_CONFLICT' });
  await database.exec('CREATE TABLE a (n)');
  const { applied, warnings } = await migrate(database, drizzle);
  assert.deepEqual(applied, []);
  assert.match(warnings.join(), /^1 has not run, and Drizzle skips it/);

  const prisma = folderWith(t, { '1_init/migration.sql': 'CREATE TABLE IF NOT EXISTS c (n)' });
  await migrate(database, prisma);
  await database.run('UPDATE _prisma_migrations SET finished_at = NULL');
  await assert.rejects(migrate(database, prisma), { code: 'MIGRATION_CONFLICT', message: /half applied/ });
  await database.run('UPDATE _prisma_migrations SET rolled_back_at = 1');
  assert.deepEqual((await migrate(database, prisma)).applied, ['1_init']);
});

test('a run over many databases', async (t) => {
  const folder = folderWith(t, { '1_users.sql': createUsers });
  const options = { databases: 'tenant-*', canaries: 1 };
  const tenants = await Promise.all(
    ['a', 'b', 'c', 'd', 'template'].map((name) => node.createDatabase(`tenant-${name}`)),
  );
  const [a, b, c, , template] = tenants as [(typeof tenants)[0], ...typeof tenants];
  assert.equal((await node.migrateDatabases(folder, options)).migrated, 5);
  addFiles(folder, { '2_names.sql': requireNames });
  const failedReport = () =>
    node.migrateDatabases(folder, options).then(
      () => assert.fail('it has succeeded'),
      (error) => (error instanceof IncompleteMigrationError ? error.report : Promise.reject(error)),
    );
  const spoil = (database: typeof template) => database?.run('INSERT INTO users VALUES (2, NULL)');
  const mend = (database: typeof template) => database?.run('DELETE FROM users WHERE id = 2');

  await t.test('stops when a template or a canary fails', async () => {
    await Promise.all([template, a].map(spoil));
    const first = await failedReport();
    assert.match(first.stopped ?? '', /template tenant-template/);
    assert.deepEqual(first.remaining, ['tenant-a', 'tenant-b', 'tenant-c', 'tenant-d']);
    await mend(template);
    const second = await failedReport();
    assert.deepEqual([second.migrated, second.remaining], [1, ['tenant-b', 'tenant-c', 'tenant-d']]);
    await mend(a);
  });

  await t.test('continues after other failures, and groups them', async () => {
    await Promise.all([b, c].map(spoil));
    const { migrated, failures, remaining } = await failedReport();
    assert.deepEqual([migrated, remaining], [2, []]);
    assert.deepEqual(
      failures.map(({ message, databases }) => [message, databases]),
      [['2_names: NOT NULL constraint failed: new_users.name', ['tenant-b', 'tenant-c']]],
    );
    await Promise.all([b, c].map(mend));
  });

  await t.test('finds databases that are created or replaced meanwhile, and forgets deleted ones', async () => {
    const ids = new Map(['a', 'b', 'd'].map((name) => [`tenant-${name}`, name]));
    const used: string[] = [];
    const source = {
      list: async () => [...ids].map(([database, databaseId]) => ({ database, databaseId })) as never,
      async use<Result>(name: string, action: (database: typeof a) => Promise<Result>) {
        if (used.push(name) === 2) {
          await Promise.all([node.deleteDatabase('tenant-a'), node.deleteDatabase('tenant-d')]);
          await Promise.all([node.createDatabase('tenant-a'), node.createDatabase('tenant-new')]);
          ids.set('tenant-a', 'replaced').set('tenant-new', 'new').delete('tenant-d');
        }
        return await action(await node.database(name));
      },
    };
    const report = await migrateDatabases({ source, runtime: createNodeRuntime() }, folder, {
      ...options,
      concurrency: 1,
    });
    assert.deepEqual(used, ['tenant-a', 'tenant-b', 'tenant-d', 'tenant-a', 'tenant-new']);
    assert.deepEqual([report.complete, report.migrated], [true, 3]);
  });

  await t.test('fails for a pattern that matches nothing', async () => {
    await assert.rejects(node.migrateDatabases(folder, { databases: 'tenants-*' }), { code: 'DATABASE_NOT_FOUND' });
    await assert.rejects(node.migrateDatabases(folder, { databases: 'tenant-b,tenant-x' }), {
      message: /matches tenant-x$/,
    });
  });
});

test('the databases of a node that does not answer are given up after a few, and the others are migrated', async (t) => {
  const database = await newDatabase();
  const lost = Array.from({ length: 100 }, (_, index) => ({ database: `lost-${index}`, nodes: { primary: 'two' } }));
  let tried = 0;
  const source = {
    list: async () => [...lost, { database: 'alive', nodes: { primary: 'one' } }] as never,
    async use<Result>(name: string, action: (one: typeof database) => Promise<Result>) {
      tried += 1;
      return name === 'alive'
        ? await action(database)
        : Promise.reject(new QuorateError('UNAVAILABLE', `${name} has no primary`));
    },
  };
  const folder = folderWith(t, { '1.sql': createUsers });
  const options = { databases: '*', canaries: 0, concurrency: 1 };
  await assert.rejects(
    migrateDatabases({ source, runtime: createNodeRuntime() }, folder, options),
    ({ report }: IncompleteMigrationError) => {
      assert.deepEqual(
        [report.migrated, report.failures.map(({ databases }) => databases.length), tried],
        [1, [92, 8], 9],
      );
      return true;
    },
  );
});

test('the first migration can choose the mode of auto-vacuum', async (t) => {
  const database = await newDatabase();
  await migrate(database, folderWith(t, { '1.sql': `PRAGMA auto_vacuum = INCREMENTAL; ${createUsers}` }));
  assert.equal((await database.get('PRAGMA auto_vacuum'))?.['auto_vacuum'], 2);
});
