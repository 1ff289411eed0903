import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Trio } from './testing/merge-trio.ts';

const childColumns =
  '(parent TEXT NOT NULL REFERENCES parents ON DELETE CASCADE ON UPDATE CASCADE, n INT NOT NULL, PRIMARY KEY (parent, n))';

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
    group.write(
      group.hub,
      `CREATE TABLE rebuilt ${childColumns} ${options}`,
      'INSERT INTO rebuilt SELECT * FROM children',
      'DROP TABLE children',
      'ALTER TABLE rebuilt RENAME TO children',
    );
    group.exchange();
    assert.deepEqual(group.read('SELECT * FROM children'), children);
    assert.deepEqual(group.read('SELECT rule FROM quorate_conflicts'), []);
  });
}
