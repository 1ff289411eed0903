/** `test/versions` also runs this file on a Node.js that cuts text at NUL. */
import assert from 'node:assert/strict';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { ReadConnection } from '../connections/read-connection.ts';
import { ReplicatedPair } from '../testing/replicated-pair.ts';
import { testFunction } from '../testing/test-function.ts';

test('queries return text with NUL whole, also after their columns have changed', () => {
  using pair = new ReplicatedPair();
  const text = '\0"ä\\\0b\n';
  pair.run('CREATE TABLE t (id INTEGER PRIMARY KEY, a TEXT)', ['INSERT INTO t VALUES (1, ?)', [text]]);
  using reader = ReadConnection.open(pair.primaryFile);
  const sql = 'SELECT * FROM t WHERE id = :id; -- one row';
  const read = () => {
    const parameters = { id: 1 };
    const rows = [...reader.all(sql, parameters), reader.get(sql, parameters), ...reader.each(sql, parameters)];
    return rows.map((row) => ({ ...row }));
  };
  assert.deepEqual(read(), Array(3).fill({ id: 1, a: text }));
  const compound = 'WITH u AS (SELECT a FROM t) SELECT a FROM u UNION SELECT 1 ORDER BY a';
  assert.deepEqual(reader.query({ sql: compound }).rows, [[1], [text]]);
  pair.run('ALTER TABLE t RENAME a TO b', 'ALTER TABLE t ADD c DEFAULT 2');
  assert.deepEqual(read(), Array(3).fill({ id: 1, b: text, c: 2 }));
});

test('the way in which text is read changes nothing else about a result', () => {
  using pair = new ReplicatedPair();
  pair.run('CREATE TABLE t (id INTEGER PRIMARY KEY, r REAL, s TEXT, b)');
  pair.run("INSERT INTO t VALUES (1, 2, '7', x'0001'), (2, 1.5, 'b', NULL), (3, 0.5, '', 9007199254740993)");
  using reader = ReadConnection.open(pair.primaryFile);
  using plain = new DatabaseSync(pair.primaryFile, { readOnly: true, readBigInts: true, returnArrays: true });
  for (const sql of [
    'SELECT * FROM t ORDER BY r',
    'SELECT a.id, b.id, 1 + 1 FROM t a, t b ORDER BY b.s DESC, a.r LIMIT 5 OFFSET 1',
    'SELECT r, s, id FROM t UNION ALL SELECT 1, 2, 3.0 UNION ALL SELECT id, r, s FROM t',
    'SELECT r FROM t UNION SELECT id FROM t ORDER BY 1 DESC',
    'WITH u AS (SELECT * FROM t) SELECT r AS a FROM u UNION ALL SELECT id FROM u ORDER BY a LIMIT 4',
    "SELECT s COLLATE NOCASE FROM t EXCEPT SELECT 'B'",
    'WITH t2 AS (SELECT s, count(*) FROM t GROUP BY s) SELECT * FROM t2',
    "VALUES (1, json('[1]')), (2.0, NULL)",
  ]) {
    const expected = plain.prepare(sql);
    const { columns, columnTypes, rows } = reader.query({ sql }, { bigint: true, maxRows: 100 });
    assert.deepEqual(rows, expected.all(), sql);
    assert.deepEqual(
      columns.map((name, i) => [name, columnTypes[i]]),
      expected.columns().map(({ name, type }) => [name, type]),
    );
  }
  const endless = 'WITH n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n) SELECT i FROM n';
  assert.throws(() => reader.query({ sql: endless }, { maxRows: 10 }), { code: 'RESULT_TOO_LARGE' });
  let calls = 0;
  reader.define([testFunction('counted', () => `call ${++calls}`)]);
  assert.deepEqual(reader.query({ sql: 'SELECT counted() FROM t' }).rows, [['call 1'], ['call 2'], ['call 3']]);
});
