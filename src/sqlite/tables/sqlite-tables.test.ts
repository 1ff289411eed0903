import assert from 'node:assert/strict';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { ReadConnection } from '../connections/read-connection.ts';
import { importDatabase } from '../import/import.ts';
import { exportDatabase } from '../snapshots/snapshot.ts';
import { ReplicatedPair } from '../testing/replicated-pair.ts';

const statistics = 'SELECT tbl, idx, stat FROM sqlite_stat1 ORDER BY tbl, idx';

/** Two indexes, of which statistics tell that the first one is better. */
const tables = [
  'CREATE TABLE t (id INTEGER PRIMARY KEY, same, other)',
  'CREATE INDEX good ON t (other)',
  'CREATE INDEX bad ON t (same)',
  `WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 500)
   INSERT INTO t (same, other) SELECT 1, i FROM n`,
];

function withRows(): ReplicatedPair {
  const pair = new ReplicatedPair();
  pair.run(...tables);
  return pair;
}

function planOf(reader: ReadConnection): string {
  return String(reader.get('EXPLAIN QUERY PLAN SELECT * FROM t WHERE same = 1 AND other = 5')?.detail);
}

function assertSameStatistics(pair: ReplicatedPair, count: number): void {
  const onPrimary = pair.queryPrimary(statistics);
  assert.equal(onPrimary.length, count);
  assert.deepEqual(pair.queryReplica(statistics), onPrimary);
}

for (const statement of ['ANALYZE', 'ANALYZE t', 'ANALYZE main.good; ANALYZE bad', 'PRAGMA optimize(0x10002)']) {
  test(`after ${statement} open connections plan by the new statistics, on the primary and on the replica`, () => {
    using pair = withRows();
    using primary = ReadConnection.open(pair.primaryFile);
    using replica = ReadConnection.open(pair.replicaFile);
    for (const reader of [primary, replica]) {
      assert.match(planOf(reader), /INDEX bad/);
    }
    pair.run(...statement.split('; '));
    assertSameStatistics(pair, 2);
    for (const reader of [primary, replica]) {
      assert.match(planOf(reader), /INDEX good/);
    }
  });
}

test('statistics follow dropped, renamed and emptied tables, and those that were written by hand', () => {
  using pair = withRows();
  pair.run('CREATE TABLE u (a UNIQUE)', "INSERT INTO u VALUES ('it''s')", 'ANALYZE');
  assertSameStatistics(pair, 3);
  pair.run('DROP INDEX bad');
  assertSameStatistics(pair, 2);
  pair.run('ALTER TABLE t RENAME TO s');
  assertSameStatistics(pair, 2);
  pair.run("UPDATE sqlite_stat1 SET stat = '7 7' WHERE tbl = 'u'");
  assert.deepEqual(pair.queryReplica("SELECT stat FROM sqlite_stat1 WHERE tbl = 'u'"), [{ stat: '7 7' }]);
  pair.run('DROP TABLE u', 'ANALYZE');
  assertSameStatistics(pair, 1);
  pair.run('DELETE FROM sqlite_stat1');
  assertSameStatistics(pair, 0);
  pair.run('ANALYZE', 'DROP TABLE sqlite_stat1');
  assert.deepEqual(pair.queryReplica(statistics), []);
  pair.assertEqual();
});

test('statistics that stay the same, or are rolled back, need no record', () => {
  using pair = withRows();
  pair.run('ANALYZE');
  assert.equal(pair.capture('ANALYZE', 'PRAGMA optimize', 'REINDEX').captured.operations.length, 0);
  pair.run('SAVEPOINT s', 'DELETE FROM sqlite_stat1', 'ROLLBACK TO s', 'RELEASE s');
  assertSameStatistics(pair, 2);
});

test('ANALYZE and REINDEX report no changed rows, whatever ran before them', () => {
  using pair = withRows();
  for (const statement of ['ANALYZE', 'REINDEX']) {
    const { changes, lastInsertRowid } = pair.run('INSERT INTO t (same) VALUES (1)', statement);
    assert.deepEqual([changes, lastInsertRowid], [0, 0n]);
  }
});

test('a transaction with ANALYZE can be taken back', () => {
  using pair = withRows();
  const before = pair.digests().replica.digest;
  const { captured } = pair.capture('INSERT INTO t (same) VALUES (2)', 'ANALYZE');
  pair.apply(captured);
  pair.replica.begin();
  pair.replica.undo(captured.operations);
  pair.replica.commit();
  assert.deepEqual(pair.digests().replica.digest, before);
});

test('statistics are exported and imported', async () => {
  using pair = withRows();
  pair.run('ANALYZE');
  const file = path.join(pair.directory, 'exported.sqlite');
  await exportDatabase(pair.replicaFile, file);
  using exported = new DatabaseSync(file, { readOnly: true });
  assert.equal(exported.prepare(statistics).all().length, 2);
  using copy = new ReplicatedPair();
  for (const { captured } of importDatabase(copy.primary, file)) {
    copy.primary.commit();
    copy.apply(captured);
  }
  assertSameStatistics(copy, 2);
});
