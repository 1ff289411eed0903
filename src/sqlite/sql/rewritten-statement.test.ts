import assert from 'node:assert/strict';
import { DatabaseSync } from 'node:sqlite';
import { after, before, test } from 'node:test';
import { ReadConnection } from '../connections/read-connection.ts';
import { ReplicatedPair } from '../testing/replicated-pair.ts';

const schema = [
  'CREATE TABLE users (id INTEGER PRIMARY KEY AUTOINCREMENT, email TEXT UNIQUE, boss REFERENCES users)',
  'CREATE TABLE posts (author INTEGER REFERENCES users ON DELETE CASCADE, text)',
  'CREATE INDEX by_author ON posts (author)',
  'CREATE VIEW authors AS SELECT email FROM users JOIN posts ON author = id',
  'CREATE TRIGGER lower AFTER INSERT ON users BEGIN UPDATE users SET email = lower(email) WHERE id = NEW.id; END',
  "INSERT INTO users VALUES (1, 'A', NULL)",
];

/** What schema tools ask, in their own words. */
const questions = [
  'SELECT * FROM sqlite_master',
  'SELECT * FROM sqlite_schema',
  'SELECT count(*) FROM main.sqlite_master',
  "SELECT name FROM SQLITE_MASTER WHERE type = 'table'",
  'SELECT "Sqlite_Schema".name FROM "Sqlite_Schema"',
  `SELECT main.sqlite_schema.name FROM "main"."sqlite_schema" WHERE main.sqlite_schema.type = 'table'`,
  "SELECT name FROM `sqlite_master` WHERE type='table' and name!='sqlite_sequence';",
  'SELECT name, sql FROM [sqlite_master] ORDER BY type, rowid',
  'SELECT name FROM sqlite_master ORDER BY name, _ROWID_',
  'SELECT sqlite_master.* FROM sqlite_master, users',
  "SELECT name FROM (SELECT * FROM sqlite_master UNION ALL SELECT * FROM sqlite_temp_master) WHERE type = 'table'",
  'SELECT name FROM temp.sqlite_master',
  'WITH t AS (SELECT name FROM sqlite_master) SELECT * FROM t',
  'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 3) SELECT i, (SELECT count(*) FROM sqlite_master) FROM n',
  'VALUES ((SELECT group_concat(name) FROM sqlite_schema))',
  'PRAGMA table_list',
  'PRAGMA main.table_list',
  'PRAGMA table_list(users)',
  "SELECT name FROM pragma_table_list WHERE schema = 'main' ORDER BY name",
  'SELECT name FROM pragma_table_list()',
  "SELECT l.name FROM sqlite_master m JOIN pragma_table_list(m.name) l WHERE m.type = 'table'",
  'SELECT m.name, i.name, c.name FROM sqlite_master m, pragma_index_list(m.name) i, pragma_index_info(i.name) c',
  'SELECT m.name, p.name, p.type, m.sql FROM sqlite_master AS m JOIN pragma_table_xinfo(m.name) AS p',
  'SELECT m.name, f."table" FROM sqlite_master m, pragma_foreign_key_list(m.name) AS f',
  `SELECT m.name, p.name, l.type FROM sqlite_master AS m JOIN pragma_table_list(m.name) AS l JOIN pragma_table_xinfo(m.name) AS p
   WHERE (l.type = 'table' OR l.type = 'virtual') AND m.tbl_name NOT LIKE 'sqlite\\_%' ESCAPE '\\' ORDER BY p.cid`,
  `SELECT m.name, p.type FROM sqlite_schema AS m LEFT JOIN pragma_table_list AS p ON p.name = m.name AND p.schema = 'main'
   WHERE m.sql IS NOT NULL ORDER BY m.rowid`,
  'EXPLAIN QUERY PLAN SELECT 1 FROM users, (SELECT 1) WHERE email = (SELECT 2)',
  'PRAGMA foreign_key_check',
  'PRAGMA integrity_check',
  'SELECT * FROM sqlite_sequence',
  'SELECT DISTINCT name FROM dbstat',
];

const rootPages = new Set(['rootpage']);

function comparable(columns: readonly string[], rows: readonly (readonly unknown[])[]): unknown {
  const kept = rows.map((row) => row.filter((_, i) => !rootPages.has(columns[i] as string)).map(String));
  return { columns, rows: kept.map((row) => row.join()).sort() };
}

let pair: ReplicatedPair;
let plain: DatabaseSync;
before(() => {
  pair = new ReplicatedPair();
  plain = new DatabaseSync(':memory:');
  pair.run(...schema);
  plain.exec(schema.join(';'));
});
after(() => {
  pair[Symbol.dispose]();
  plain.close();
});

for (const sql of questions) {
  test(`the schema is that of plain SQLite, on the writer, readers and replicas: ${sql}`, () => {
    const statement = plain.prepare(sql);
    statement.setReturnArrays(true);
    const rows = statement.all() as unknown as unknown[][];
    const expected = comparable(
      statement.columns().map(({ name }) => name),
      rows,
    );
    const written = pair.run(sql);
    assert.deepEqual(comparable(written.columns, written.rows), expected, 'writer');
    for (const file of [pair.primaryFile, pair.replicaFile]) {
      using reader = ReadConnection.open(file);
      const read = reader.query({ sql });
      assert.deepEqual(comparable(read.columns, read.rows), expected, file);
    }
  });
}

test('statements that write see the same schema', () => {
  using own = new ReplicatedPair();
  own.run('CREATE TABLE t (name)', 'INSERT INTO t SELECT name FROM sqlite_master');
  own.run("WITH n AS (SELECT 'x') INSERT INTO t SELECT name FROM main.sqlite_schema, n");
  own.run('UPDATE t SET name = (SELECT count(*) FROM sqlite_schema)');
  assert.deepEqual(own.queryReplica('SELECT name FROM t'), [{ name: 1 }, { name: 1 }]);
  own.assertEqual();
});

test('statistics do not list tables of Quorate', () => {
  using own = new ReplicatedPair();
  own.run('CREATE TABLE t (a UNIQUE)', 'INSERT INTO t VALUES (1)');
  own.primary.begin();
  own.primary.beginClient();
  own.primary.run({ sql: 'ANALYZE' });
  const { rows } = own.primary.run({ sql: 'SELECT tbl FROM sqlite_stat1' });
  assert.deepEqual(rows, [['t']]);
  own.primary.rollback();
});

test('a table made from the schema and an expression with the name of a schema table see nothing of Quorate', () => {
  using pair = new ReplicatedPair();
  pair.run('CREATE TABLE t (a)', 'CREATE TABLE names AS SELECT name FROM main.sqlite_master');
  assert.deepEqual(pair.queryReplica('SELECT name FROM names'), [{ name: 't' }]);
  const own = 'WITH sqlite_master AS (SELECT 7 AS name) SELECT name FROM sqlite_master';
  assert.deepEqual(pair.queryReplica(own), [{ name: 7 }]);
  assert.deepEqual(pair.run(own).rows, [[7]]);
});
