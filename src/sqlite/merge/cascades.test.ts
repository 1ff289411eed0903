import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Trio } from './testing/merge-trio.ts';

const childColumns =
  '(parent TEXT NOT NULL REFERENCES parents ON DELETE CASCADE ON UPDATE CASCADE, n INT NOT NULL, PRIMARY KEY (parent, n))';

const rebuildChildren = (options = '') => [
  `CREATE TABLE rebuilt ${childColumns} ${options}`,
  'INSERT INTO rebuilt SELECT * FROM children',
  'DROP TABLE children',
  'ALTER TABLE rebuilt RENAME TO children',
];

const writes = [
  { name: 'deletes it', sql: 'DELETE FROM parents', children: [] },
  { name: 'changes its key', sql: "UPDATE parents SET id = 'b'", children: [['b', 1]] },
  {
    name: 'changes its key without a rowid',
    sql: "UPDATE parents SET id = 'b'",
    children: [['b', 1]],
    options: 'WITHOUT ROWID',
  },
];

for (const { name, sql, children, options = '' } of writes) {
  test(`a child of a rebuilt table causes no conflict when a foreign-key action ${name}`, () => {
    using group = new Trio([
      'CREATE TABLE parents (id TEXT NOT NULL PRIMARY KEY)',
      `CREATE TABLE children ${childColumns} ${options}`,
      "INSERT INTO parents VALUES ('a')",
    ]);
    // After a REPLACE, the member logs the changes of the children after those of their parent.
    group.write(group.berlin, "REPLACE INTO children VALUES ('a', 1)");
    group.write(group.berlin, sql);
    group.write(group.hub, ...rebuildChildren(options));
    group.exchange();
    assert.deepEqual(group.read('SELECT * FROM children'), children);
    assert.deepEqual(group.read('SELECT rule FROM quorate_conflicts'), []);
  });
}

test('the deletion of a child in a rebuilt table is logged if the action on the hub only changes its key', () => {
  using group = new Trio([
    'CREATE TABLE parents (id TEXT NOT NULL PRIMARY KEY)',
    `CREATE TABLE children ${childColumns}`,
    'CREATE TRIGGER cleanup AFTER UPDATE ON parents BEGIN DELETE FROM children; END',
    "INSERT INTO parents VALUES ('a')",
  ]);
  group.write(group.berlin, "REPLACE INTO children VALUES ('a', 1)");
  group.write(group.berlin, "UPDATE parents SET id = 'b'");
  group.write(group.hub, 'DROP TRIGGER cleanup', ...rebuildChildren());
  group.exchange();
  assert.deepEqual(group.read('SELECT * FROM children'), [['b', 1]]);
  assert.deepEqual(group.read('SELECT rule FROM quorate_conflicts ORDER BY rule'), [['foreign key'], ['rebuilt']]);
});

test('a changed key of a child is not logged as a deletion if the rebuilt table has a new column', () => {
  using group = new Trio([
    'CREATE TABLE parents (id TEXT NOT NULL PRIMARY KEY)',
    `CREATE TABLE children ${childColumns} WITHOUT ROWID`,
    "INSERT INTO parents VALUES ('a')",
  ]);
  group.write(group.berlin, "REPLACE INTO children VALUES ('a', 1)");
  group.write(group.berlin, "UPDATE parents SET id = 'b'");
  group.write(group.hub, ...rebuildChildren('WITHOUT ROWID'), 'ALTER TABLE children ADD COLUMN note');
  group.exchange();
  assert.deepEqual(group.read('SELECT * FROM children'), [['b', 1, null]]);
  assert.deepEqual(group.read("SELECT key FROM quorate_conflicts WHERE rule = 'rebuilt'"), []);
});
