import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ReplicatedPair } from '../testing/replicated-pair.ts';

const schema = [
  'CREATE TABLE item (id INTEGER PRIMARY KEY, v)',
  'CREATE TABLE log (v)',
  'CREATE TABLE stamped (v, n DEFAULT (changes()), id DEFAULT (last_insert_rowid()), total DEFAULT (total_changes()))',
  'CREATE VIEW counters AS SELECT last_insert_rowid() AS id',
  'CREATE TRIGGER added AFTER INSERT ON item BEGIN INSERT INTO log VALUES (last_insert_rowid()); END',
  'CREATE TRIGGER updated AFTER UPDATE ON item BEGIN UPDATE stamped SET v = 1; INSERT INTO log VALUES (changes()); END',
  'CREATE TRIGGER deleted AFTER DELETE ON item BEGIN INSERT INTO log VALUES (changes()); END',
  'INSERT INTO item VALUES (7, 0)',
];

test('a statement that reads an unknown counter fails without a trace, wherever the call is', () => {
  using pair = new ReplicatedPair();
  pair.run(...schema);
  const reads = {
    'INSERT INTO log VALUES (last_insert_rowid())': 'last_insert_rowid',
    'INSERT OR FAIL INTO log VALUES (1), (changes())': 'changes',
    'INSERT INTO log SELECT id FROM counters': 'last_insert_rowid',
    'INSERT INTO stamped (id, total) VALUES (0, 0)': 'changes',
    'INSERT INTO stamped (n, id) VALUES (0, 0)': 'total_changes',
    'DELETE FROM item': 'changes',
    'CREATE TABLE copy AS SELECT last_insert_rowid()': 'last_insert_rowid',
  };
  for (const [sql, counter] of Object.entries(reads)) {
    assert.throws(() => pair.run(sql), { code: 'UNSUPPORTED_STATEMENT', details: { counter } }, sql);
  }
  assert.throws(() => pair.run('UPDATE log SET v = v', 'SELECT last_insert_rowid()'), /is unknown/);
  assert.equal(JSON.stringify(pair.queryReplica('SELECT v FROM log')), '[{"v":7}]');
  pair.assertEqual();
});

test('a statement may read what it has set itself, even the value of a sentinel, and need not use its defaults', () => {
  using pair = new ReplicatedPair();
  pair.run(...schema);
  pair.run(
    'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 97) INSERT INTO stamped SELECT i, 0, 0, 0 FROM n',
  );
  pair.run('UPDATE item SET v = v + 1');
  assert.equal(pair.run('DELETE FROM stamped RETURNING v').changes, 97);
  assert.equal(
    JSON.stringify(pair.queryReplica('SELECT v FROM log UNION ALL SELECT v FROM item')),
    '[{"v":7},{"v":97},{"v":1}]',
  );
  pair.assertEqual();
});
