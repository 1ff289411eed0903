import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ReadConnection } from '../connections/read-connection.ts';
import { ReplicatedPair } from '../testing/replicated-pair.ts';

function queue(): ReplicatedPair {
  const pair = new ReplicatedPair();
  pair.run('CREATE TABLE job (id INTEGER PRIMARY KEY, owner)', 'INSERT INTO job (id) VALUES (1), (2), (3), (4)');
  return pair;
}

test('a write with LIMIT keeps the numbers of its parameters, and replicas get its rows', () => {
  using pair = queue();
  const sql = 'UPDATE job SET owner = ?2 RETURNING id, :tag, ?, ?1 ORDER BY id DESC LIMIT :count OFFSET ?';
  const { columns, rows, changes } = pair.run([sql, ['first', 'me', 'tag', 'fourth', 1, 2]]);
  assert.deepEqual([columns, rows, changes], [['id', ':tag', '?', '?1'], [[2, 'tag', 'fourth', 'first']], 1]);
  pair.run(['DELETE FROM job WHERE owner IS NULL RETURNING :a ORDER BY id LIMIT :b', { a: 1, b: 2 }]);
  assert.deepEqual(pair.queryReplica('SELECT * FROM job'), [
    { id: 2, owner: 'me' },
    { id: 4, owner: null },
  ]);
});

test('a write with LIMIT changes the TEMP table that hides another one', () => {
  using pair = queue();
  const { rows } = pair.run(
    'CREATE TEMP TABLE job (name PRIMARY KEY) WITHOUT ROWID',
    "INSERT INTO job VALUES ('a'), ('b')",
    'DELETE FROM main.job ORDER BY id LIMIT 3',
    'DELETE FROM job RETURNING name ORDER BY name DESC LIMIT 1',
  );
  assert.deepEqual([rows, pair.queryReplica('SELECT id FROM job')], [[['b']], [{ id: 4 }]]);
});

test('a reader describes a write with LIMIT, also of a table that is newer than its connection', () => {
  using pair = queue();
  using reader = ReadConnection.open(pair.primaryFile);
  pair.run('CREATE TABLE later (name PRIMARY KEY) WITHOUT ROWID');
  assert.deepEqual(reader.describe('DELETE FROM later RETURNING name LIMIT 1').columns, ['name']);
});

test('writes with LIMIT that SQLite refuses are not made valid', () => {
  using pair = queue();
  for (const rest of [', job LIMIT 1', 'WHERE 1 GROUP BY id LIMIT 1', 'LIMIT 1 RETURNING id', 'WHERE LIMIT 1']) {
    assert.throws(() => pair.run(`DELETE FROM job ${rest}`), /syntax error/);
  }
  assert.throws(() => pair.run('DELETE FROM job ORDER BY id'), { message: 'ORDER BY without LIMIT on DELETE' });
  assert.throws(() => pair.run('DELETE FROM missing LIMIT 1'), { message: 'no such table: missing' });
});

test('LIMIT on a view is refused with a hint, because its rows have no key', () => {
  using pair = queue();
  pair.run('CREATE VIEW v AS SELECT * FROM job', 'CREATE TRIGGER d INSTEAD OF DELETE ON v BEGIN SELECT 1; END');
  assert.throws(() => pair.run('DELETE FROM v LIMIT 1'), { code: 'UNSUPPORTED_STATEMENT', hint: /subquery/ });
});
