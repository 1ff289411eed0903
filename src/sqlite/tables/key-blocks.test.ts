import assert from 'node:assert/strict';
import { test } from 'node:test';
import { initialCounters } from '../statements/connection-counters.ts';
import { ReplicatedPair } from '../testing/replicated-pair.ts';

const multi = { kind: 'hub', slot: 3 } as const;

/** A way to insert rows, and the column `v` of the new rows in the order of their keys. */
const inserts: readonly (readonly [sql: string, values: readonly unknown[]])[] = [
  ["INSERT INTO t (v) VALUES ('a')", ['a']],
  ["INSERT INTO main . [t] AS x (n, v) VALUES (1, 'a'), (2, 'b')", ['a', 'b']],
  ["INSERT INTO t VALUES (NULL, 'a', 1), (NULL, 'b', (SELECT 2))", ['a', 'b']],
  ["INSERT INTO T (ID, v) VALUES (nullif(1, 1), 'a')", ['a']],
  ["INSERT INTO t (rowid, v) VALUES (-- none\nNULL, ')')", [')']],
  ["INSERT INTO t VALUES (3000, 'a', 1), (NULL, 'b', 1), ('3001', 'c', 1)", ['a', 'c', 'b']],
  ['INSERT INTO t DEFAULT VALUES', [null]],
  ["INSERT INTO t (v) SELECT value FROM json_each('[2, 1, 3]') ORDER BY value", [1, 2, 3]],
  [
    "WITH x (a) AS (VALUES ('a'), ('b')) INSERT INTO t SELECT NULL, a, conflict FROM x JOIN (SELECT 1 AS conflict) ON conflict",
    ['a', 'b'],
  ],
  ["INSERT INTO t (v) WITH x (a) AS (VALUES ('a')) VALUES ('b') UNION ALL SELECT a FROM x LIMIT 5", ['b', 'a']],
  ["INSERT OR IGNORE INTO t (v, n) VALUES ('a', 1), ('b', 1), ('c', 2)", ['a', 'b', 'c']],
  ["REPLACE INTO t (v) VALUES ('a')", ['a']],
  ["INSERT INTO t (v) SELECT 'a' WHERE true ON CONFLICT (id) DO UPDATE SET v = excluded.v RETURNING id", ['a']],
];

test('every form of INSERT assigns keys from the blocks of the slot', () => {
  using pair = new ReplicatedPair({ multi });
  pair.run('CREATE TABLE t (id INTEGER PRIMARY KEY, v, n)');
  for (const [sql, values] of inserts) {
    pair.run('DROP TABLE t', 'CREATE TABLE t (id INTEGER PRIMARY KEY, v, n)', sql);
    const expected = values.map((v) => ({ block: 3, v }));
    assert.deepEqual(pair.queryPrimary('SELECT id / 1000 AS block, v FROM t ORDER BY id'), expected, sql);
  }
  pair.assertEqual();
});

test('the hidden rowids of tables without an INTEGER PRIMARY KEY come from these blocks, too', () => {
  using pair = new ReplicatedPair({ multi });
  pair.run(
    'CREATE TABLE kv (k TEXT PRIMARY KEY, v)',
    'CREATE TABLE plain (rowid, b)',
    'CREATE TABLE without (k TEXT PRIMARY KEY, v) WITHOUT ROWID',
    "INSERT INTO kv VALUES ('a', 1), ('b', 2)",
    "INSERT INTO plain SELECT 'x', 1",
    "INSERT INTO without VALUES ('a', 1)",
  );
  assert.deepEqual(pair.queryPrimary('SELECT rowid, k FROM kv'), [
    { rowid: 3000, k: 'a' },
    { rowid: 3001, k: 'b' },
  ]);
  assert.deepEqual(pair.queryPrimary('SELECT _rowid_ AS key, rowid FROM plain'), [{ key: 3000, rowid: 'x' }]);
  pair.assertEqual();
});

test('rows with other keys do not change the next one, and a row with the next key is skipped', () => {
  using pair = new ReplicatedPair({ multi });
  pair.run('CREATE TABLE t (id INTEGER PRIMARY KEY AUTOINCREMENT, v UNIQUE)');
  const insert = () => pair.run('INSERT INTO t DEFAULT VALUES').lastInsertRowid;
  assert.equal(insert(), 3000n);
  pair.run('INSERT INTO t (id) VALUES (4500), (3001), (70000)', 'UPDATE t SET id = 3002 WHERE id = 4500');
  assert.equal(insert(), 3003n);
  // A refused or ignored row takes no number.
  pair.run("INSERT INTO t (v) VALUES ('a')", "INSERT OR IGNORE INTO t (v) VALUES ('a')");
  assert.throws(() => pair.run("INSERT INTO t (v) VALUES ('a')"), /UNIQUE constraint failed: t\.v/);
  assert.equal(insert(), 3005n);
  pair.run('DELETE FROM t WHERE id < 70000');
  assert.equal(insert(), 3006n, 'keys of deleted rows are not used again');
  pair.swapRoles();
  assert.equal(insert(), 131_000n, 'a new connection starts after all rows');
  pair.assertEqual();
});

test('more rows than a block has numbers continue in the next blocks of the slot that are free', () => {
  using pair = new ReplicatedPair({ multi: { kind: 'hub', slot: 0 } });
  pair.run(
    'CREATE TABLE t (id INTEGER PRIMARY KEY, v)',
    'INSERT INTO t (v) VALUES (1)',
    'INSERT INTO t VALUES (64500, 1)',
  );
  pair.run(
    'INSERT INTO t (v) WITH RECURSIVE c (x) AS (SELECT 2 UNION ALL SELECT x + 1 FROM c WHERE x < 2498) SELECT x FROM c',
  );
  assert.deepEqual(pair.queryPrimary('SELECT id / 1000 AS block, count(*) AS rows FROM t GROUP BY block'), [
    { block: 0, rows: 999 },
    { block: 64, rows: 500 },
    { block: 128, rows: 1000 },
  ]);
  pair.assertEqual();
});

test('triggers, last_insert_rowid() and errors work as without keys', () => {
  using pair = new ReplicatedPair({ multi });
  pair.run(
    'CREATE TABLE parent (id INTEGER PRIMARY KEY, v)',
    'CREATE TABLE child (id INTEGER PRIMARY KEY, parent REFERENCES parent)',
    'CREATE TABLE log (id INTEGER PRIMARY KEY, v)',
    "CREATE TRIGGER born AFTER INSERT ON child BEGIN INSERT INTO log (v) SELECT 'child of ' || new.parent; END",
  );
  pair.run('INSERT INTO parent (v) VALUES (1)', 'INSERT INTO child (parent) VALUES (last_insert_rowid())');
  assert.deepEqual(pair.queryPrimary('SELECT * FROM log'), [{ id: 3000, v: 'child of 3000' }]);
  assert.throws(() => pair.run('INSERT INTO parent (v) VALUES (1, 2)'), /2 values for 1 columns/);
  assert.throws(() => pair.run('SELECT _quorate_key(0)'), { code: 'UNSUPPORTED_STATEMENT' });
  // A TEMP table hides the one in the schema.
  const temp = ['CREATE TEMP TABLE parent (a)', 'INSERT INTO parent VALUES (5)', 'SELECT a FROM parent'];
  assert.deepEqual(pair.run(...temp).rows, [[5]]);
  pair.assertEqual();
});

test('an INSERT of several rows that calls last_insert_rowid() is refused, because all rows would see the same one', () => {
  using pair = new ReplicatedPair({ multi });
  pair.run('CREATE TABLE t (id INTEGER PRIMARY KEY, v)');
  const insert = 'INSERT INTO t (v) VALUES (last_insert_rowid())';
  const several = { sql: `${insert}, (last_insert_rowid())`, counters: initialCounters };
  assert.throws(() => pair.run(several), { code: 'UNSUPPORTED_STATEMENT', message: /several rows/ });
  pair.run({ sql: insert, counters: initialCounters });
  assert.deepEqual(pair.run('SELECT count(*) FROM t').rows, [[1]]);
  pair.assertEqual();
});
