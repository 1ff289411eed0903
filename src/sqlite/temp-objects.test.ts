import assert from 'node:assert/strict';
import { test } from 'node:test';
import { initialCounters } from './statements/connection-counters.ts';
import { ReplicatedPair, type Sql } from './testing/replicated-pair.ts';

/** Each creates objects in the temp schema that hide the table `users`, or could. */
const creations: readonly (readonly Sql[])[] = [
  ['CREATE TEMP TABLE users (name TEXT)'],
  ['CREATE TEMPORARY TABLE main_copy AS SELECT * FROM users', 'CREATE TEMP VIEW users AS SELECT * FROM main_copy'],
  ['CREATE TABLE temp.users (name TEXT)'],
  ['CREATE TABLE IF NOT EXISTS "TEMP"."users" (name TEXT)'],
  ['CREATE TABLE [temp] . [users] (name TEXT)'],
  ['CREATE TABLE /* x */ `Temp`.users (name TEXT)'],
  ["CREATE TABLE 'temp'.users AS SELECT 'x' AS name"],
  ["CREATE VIEW temp.users AS SELECT 'x' AS name"],
  ['CREATE TABLE temp.other (name TEXT)', 'ALTER TABLE temp.other RENAME TO users'],
  ['CREATE TABLE temp.users (name TEXT)', 'CREATE INDEX temp.by_name ON users (name)', 'ANALYZE temp'],
  ['CREATE TABLE temp.users (id INTEGER PRIMARY KEY AUTOINCREMENT)', 'INSERT INTO users DEFAULT VALUES'],
  [
    'CREATE TABLE temp.users (id INTEGER PRIMARY KEY, boss REFERENCES users)',
    'CREATE TABLE temp.child (parent REFERENCES users)',
    'CREATE TABLE temp.later (parent REFERENCES users DEFERRABLE INITIALLY DEFERRED)',
    'INSERT INTO users VALUES (1, 1)',
    'INSERT INTO child VALUES (1)',
    'INSERT INTO later VALUES (1), (2)',
  ],
  ['SAVEPOINT a', 'CREATE TABLE temp.users (name TEXT)', 'RELEASE a'],
];

for (const creation of creations) {
  test(`nothing of it outlives its transaction, whatever its end: ${creation.join('; ')}`, () => {
    using pair = new ReplicatedPair();
    pair.run(
      'CREATE TABLE users (id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT)',
      "INSERT INTO users VALUES (7, 'kept')",
    );
    const check = (id: number) => {
      pair.run("INSERT INTO users (name) VALUES ('new')", "UPDATE users SET name = name || '!'");
      pair.run('UPDATE sqlite_sequence SET seq = seq + 1');
      const left = "SELECT count(*) FROM temp.sqlite_schema WHERE type <> 'trigger'";
      assert.deepEqual(pair.run(`SELECT max(id), (${left}) FROM users`).rows, [[id, 0]]);
      pair.assertEqual();
    };
    pair.run(...creation, 'SELECT * FROM users');
    check(8);
    assert.throws(() => pair.run(...creation, 'INSERT INTO nowhere VALUES (1)'), { code: 'SQL_ERROR' });
    check(10);
    pair.run('SELECT 1', 'SAVEPOINT b', ...creation, 'ROLLBACK TO b');
    check(12);
    const endsGroup = 'INSERT OR ROLLBACK INTO main.users (id) VALUES (7)';
    assert.throws(() => pair.run(...creation, endsGroup), { code: 'CONSTRAINT_VIOLATION' });
    check(14);
  });
}

const refused = [
  'CREATE TRIGGER temp.x AFTER INSERT ON users BEGIN SELECT 1; END',
  'CREATE TRIGGER "TEMP".x AFTER INSERT ON main.users BEGIN SELECT 1; END',
  'CREATE TEMPORARY TRIGGER x AFTER INSERT ON users BEGIN SELECT 1; END',
  'CREATE VIRTUAL TABLE [temp].x USING fts5(a)',
  'CREATE TABLE temp.x (a)',
  'CREATE VIEW temp.x AS SELECT 1',
];

for (const sql of refused) {
  test(`refused with a remedy, and without a trace: ${sql}`, () => {
    using pair = new ReplicatedPair();
    pair.run('CREATE TABLE users (name TEXT)');
    assert.throws(() => pair.run(sql), { code: 'UNSUPPORTED_STATEMENT' });
    pair.run('INSERT INTO users VALUES (1)');
    assert.deepEqual(pair.run("SELECT count(*) FROM temp.sqlite_schema WHERE name = 'x'").rows, [[0]]);
    pair.assertEqual();
  });
}

test('a TEMP table beside a table of the same name is written alone, and reports its new ids', () => {
  using pair = new ReplicatedPair();
  pair.run('CREATE TABLE users (name TEXT)', "INSERT INTO users VALUES ('kept')");
  const { lastInsertRowid } = pair.run(
    'CREATE TABLE temp.users (id INTEGER PRIMARY KEY, name TEXT)',
    "INSERT INTO main.users SELECT name || '!' FROM main.users",
    "INSERT INTO users VALUES (41, 'a')",
    "INSERT INTO temp.users (name) VALUES ('b')",
  );
  assert.equal(lastInsertRowid, 42n);
  assert.deepEqual(pair.queryReplica('SELECT name FROM users'), [{ name: 'kept' }, { name: 'kept!' }]);
  pair.assertEqual();
});

test('a client that keeps its connection cannot leave a TEMP table behind which hides an ordinary one', () => {
  using pair = new ReplicatedPair();
  pair.run('CREATE TABLE kept (a)');
  const create = { sql: 'CREATE TEMP TABLE Kept (a)', counters: initialCounters };
  const insert = 'INSERT INTO main.kept VALUES (1)';
  assert.throws(() => pair.run(create, insert), { code: 'UNSUPPORTED_STATEMENT', message: /main\.Kept/ });
  pair.run(create, insert, 'DROP TABLE temp.kept');
  assert.deepEqual(pair.run('SELECT count(*) FROM kept').rows, [[1]]);
  pair.assertEqual();
});
