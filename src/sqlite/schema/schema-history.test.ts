import assert from 'node:assert/strict';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import type { CapturedTransaction } from '../driver/types.ts';
import { ReplicatedPair } from '../testing/replicated-pair.ts';
import type { ReadableChange } from './readable-operations.ts';

/** Runs transactions on the primary and the replica, and returns their records. */
function record(pair: ReplicatedPair, ...transactions: string[][]): CapturedTransaction[] {
  const first = pair.captured.length;
  for (const statements of transactions) {
    pair.run(...statements);
  }
  return pair.captured.slice(first);
}

/** The changes of rows in consecutive records. */
function rowChanges(pair: ReplicatedPair, records: readonly CapturedTransaction[], schemaBefore?: bigint) {
  using describer = pair.replica.createRecordDescriber(schemaBefore);
  const changes = records.flatMap((one): ReadableChange[] => [...describer.describe(one)]);
  return changes.flatMap((change) => ('table' in change ? [[change.table, change.after ?? change.before]] : []));
}

const history = 'SELECT hash || next_hash AS hashes, tables FROM _quorate_schema ORDER BY number';

test('older records show tables and columns by the names that they had, on any node', () => {
  using pair = new ReplicatedPair();
  const records = record(
    pair,
    ['CREATE TABLE item (id INTEGER PRIMARY KEY, price REAL, name TEXT)'],
    ["INSERT INTO item VALUES (1, 1.5, 'cup')"],
    ['ALTER TABLE item RENAME COLUMN price TO cents'],
    ['UPDATE item SET cents = 150'],
    ['CREATE INDEX names ON item (name)', 'ALTER TABLE item RENAME TO product'],
    ['UPDATE product SET cents = 3.5'],
    ['ALTER TABLE product DROP COLUMN cents'],
    ["UPDATE product SET name = 'mug'"],
    ['DROP TABLE product'],
  );
  const expected = [
    ['item', { price: 1.5, name: 'cup' }],
    ['item', { cents: { real: '150' } }],
    ['product', { cents: 3.5 }],
    ['product', { name: 'mug' }],
  ];
  assert.deepEqual(rowChanges(pair, records), expected);
  // Each record alone, newest first.
  const alone = records.toReversed().flatMap((one) => rowChanges(pair, [one]));
  assert.deepEqual(alone, expected.toReversed());
  pair.swapRoles();
  assert.deepEqual(rowChanges(pair, records), expected);
  assert.deepEqual(pair.inspectReplica(history).length, 5);
});

test('a table that exists only within a transaction has names, too', () => {
  using pair = new ReplicatedPair();
  const [created, rebuilt] = record(
    pair,
    ['CREATE TABLE item (id INTEGER PRIMARY KEY, a)', "INSERT INTO item VALUES (1, 'one')"],
    [
      'CREATE TABLE new_item (id INTEGER PRIMARY KEY, b, c)',
      'INSERT INTO new_item SELECT id, a, 2 FROM item',
      'DROP TABLE item',
      'ALTER TABLE new_item RENAME TO item',
      'ALTER TABLE item RENAME COLUMN b TO renamed',
      'UPDATE item SET renamed = 3',
    ],
  ) as [CapturedTransaction, CapturedTransaction];
  assert.deepEqual(rowChanges(pair, [rebuilt], created.schemaHash).slice(-2), [
    ['new_item', { b: 'one', c: 2 }],
    ['item', { renamed: 3 }],
  ]);
});

test('rows of full-text tables have names after the table is gone', () => {
  using pair = new ReplicatedPair();
  const records = record(
    pair,
    ['CREATE VIRTUAL TABLE note USING fts5 (text)'],
    ["INSERT INTO note VALUES ('a word')"],
    ['DROP TABLE note'],
  );
  const content = rowChanges(pair, records).find(([table]) => table === 'note_content');
  assert.deepEqual(content, ['note_content', { c0: 'a word' }]);
});

test('a primary and its replica store the same history, without what was rolled back', () => {
  using pair = new ReplicatedPair();
  record(
    pair,
    ['CREATE TABLE a (x)', 'CREATE TABLE b (y)'],
    ['ALTER TABLE a ADD COLUMN z'],
    ['CREATE VIEW v AS SELECT 1'],
  );
  assert.throws(() => pair.run('DROP TABLE a', 'INSERT INTO missing VALUES (1)'));
  record(pair, ['DROP TABLE b']);
  const replica = pair.inspectReplica(history);
  assert.equal(replica.length, 4);
  pair.swapRoles();
  assert.deepEqual(pair.inspectReplica(history), replica);
});

test('columns have numbers when an earlier version has changed the schema without storing it', () => {
  using pair = new ReplicatedPair();
  const records = record(pair, ['CREATE TABLE a (x)'], ['INSERT INTO a VALUES (1)'], ['ALTER TABLE a RENAME x TO y']);
  const db = new DatabaseSync(pair.replicaFile);
  db.exec('DELETE FROM _quorate_schema WHERE number = 2');
  db.close();
  assert.deepEqual(rowChanges(pair, records.slice(1)), [['a', { 'column 1': 1 }]]);
  const later = record(
    pair,
    ['INSERT INTO a VALUES (2)'],
    ['ALTER TABLE a RENAME y TO z'],
    ['INSERT INTO a VALUES (3)'],
  );
  assert.deepEqual(rowChanges(pair, [...records.slice(1), ...later]), [
    ['a', { 'column 1': 1 }],
    ['a', { y: 2 }],
    ['a', { z: 3 }],
  ]);
});
