/** Conflicts are found by what a member had seen, not by comparing values: people use the same values again and again. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { SourceRecord } from '../operations/row-changes.ts';
import { Trio } from './testing/merge-trio.ts';

const orders = [
  'CREATE TABLE orders (id INTEGER PRIMARY KEY, state TEXT, note TEXT)',
  "INSERT INTO orders VALUES (1, 'open', 'a'), (2, 'open', 'a')",
];
const set = (state: string, id = 1) => `UPDATE orders SET state = '${state}' WHERE id = ${id}`;
const conflicts = "SELECT json_extract(key, '$.id') AS id, rule, kept, lost FROM quorate_conflicts";

test('a value that was changed and changed back counts as changed', () => {
  using group = new Trio(orders);
  const { hub, berlin } = group;
  group.write(berlin, set('closed'));
  group.write(hub, set('closed'));
  group.write(hub, set('open'));

  group.write(hub, set('closed', 2));
  group.write(berlin, set('closed', 2));
  group.write(berlin, set('open', 2));
  group.exchange();
  assert.deepEqual(group.read('SELECT state FROM orders'), [['open'], ['open']]);
  assert.deepEqual(group.read(conflicts), [[1, 'later', '{"state":"open"}', '{"state":"closed"}']]);
});

test('what a member has changed itself, and seen before, is no conflict', () => {
  using group = new Trio(orders);
  const { berlin, paris } = group;
  for (const state of ['closed', 'open', 'closed']) {
    group.write(berlin, set(state));
    group.exchange();
    group.write(berlin, set('open'));
    group.write(berlin, set('closed'));
    group.write(paris, set(state, 2));
    group.exchange();
    group.write(paris, set('open'));
    group.write(berlin, set('open', 2));
    group.exchange();
  }
  assert.deepEqual(group.read('SELECT state FROM orders'), [['open'], ['open']]);
  assert.deepEqual(group.read(conflicts), []);
});

test('a row that was deleted and added again is another row', () => {
  using group = new Trio(orders);
  const { hub, berlin, paris } = group;
  for (const id of [1, 2]) {
    group.write(hub, `DELETE FROM orders WHERE id = ${id}`);
    group.write(hub, `INSERT INTO orders VALUES (${id}, 'open', 'a')`);
  }
  group.write(berlin, set('closed'));
  group.write(paris, 'DELETE FROM orders WHERE id = 2');
  group.exchange();
  assert.deepEqual(group.read('SELECT * FROM orders'), [
    [1, 'open', 'a'],
    [2, 'open', 'a'],
  ]);
  assert.deepEqual(group.read(conflicts), [[1, 'deleted', null, '{"state":"closed"}']]);
});

for (const write of ['DELETE FROM customer', 'UPDATE customer SET id = 2']) {
  test(`${write} logs its effect on a child that only has the values of the one that the member saw`, () => {
    using group = new Trio([
      'CREATE TABLE customer (id INTEGER PRIMARY KEY)',
      'CREATE TABLE invoice (id INTEGER PRIMARY KEY, customer REFERENCES customer ON DELETE CASCADE ON UPDATE CASCADE)',
      'INSERT INTO customer VALUES (1)',
      'INSERT INTO invoice VALUES (7, 1), (8, 1)',
    ]);
    group.write(group.berlin, write);
    group.write(group.hub, 'DELETE FROM invoice WHERE id = 7');
    group.write(group.hub, 'INSERT INTO invoice VALUES (7, 1)');
    group.exchange();
    const cascaded = "SELECT key, lost FROM quorate_conflicts WHERE rule = 'foreign key'";
    assert.deepEqual(group.read(cascaded), [['{"id":7}', '{"customer":1}']]);
  });
}

for (const migration of ['SELECT 1', 'ALTER TABLE orders DROP COLUMN state', 'ALTER TABLE orders RENAME TO sales']) {
  test(`a write that has changed no value still wins after a restart of the hub and ${migration}`, () => {
    using group = new Trio(orders);
    const { hub, berlin, paris } = group;
    const note = (text: string) => `UPDATE orders SET note = '${text}' WHERE id = 1`;
    group.write(hub, note('same'));
    group.write(paris, note('earlier'));
    group.write(berlin, note('same'));
    group.exchange([berlin]);
    group.write(hub, migration);
    hub.restart();
    group.exchange();
    assert.deepEqual(group.read(conflicts), [[1, 'later', '{"note":"same"}', '{"note":"earlier"}']]);
  });
}

test('after a restart, the hub still knows that a member has never seen the row with the key of its own', () => {
  using group = new Trio(orders);
  const { hub, berlin } = group;
  group.write(berlin, "INSERT INTO orders VALUES (3, 'open', 'berlin')");
  const [inserted] = berlin.records(berlin.lastTxId);
  group.write(berlin, 'DELETE FROM orders WHERE id = 3');
  group.write(hub, "INSERT INTO orders VALUES (3, 'open', 'hub')");
  hub.merge(berlin, inserted as SourceRecord);
  hub.restart();
  group.exchange();
  assert.deepEqual(group.read('SELECT note FROM orders WHERE id = 3'), [['hub']]);
});

test('counters can start as NULL', () => {
  using group = new Trio([
    'CREATE TABLE page (id INTEGER PRIMARY KEY, visits INT)',
    'INSERT INTO page (id) VALUES (1)',
  ]);
  const { hub, berlin, paris } = group;
  group.write(hub, "INSERT INTO quorate_resolvers VALUES ('page', 'visits', 'sum')");
  group.exchange();
  for (const node of [hub, berlin, paris]) {
    group.write(node, 'UPDATE page SET visits = coalesce(visits, 0) + 1');
  }
  group.exchange();
  assert.deepEqual(group.read('SELECT visits FROM page'), [[3]]);
});

for (const migration of [
  'CREATE INDEX i ON orders (note)',
  'ALTER TABLE orders ADD COLUMN more',
  'ALTER TABLE orders DROP COLUMN note',
  'ALTER TABLE orders RENAME TO purchases',
  'CREATE VIEW v AS SELECT 1',
]) {
  test(`the later change wins after ${migration}`, () => {
    using group = new Trio(orders);
    const { hub, berlin } = group;
    group.write(hub, set('closed'));
    group.write(berlin, set('paid'));
    group.write(berlin, set('closed', 2));
    group.write(hub, set('paid', 2));
    group.write(hub, migration);
    group.exchange();
    const table = migration.endsWith('purchases') ? 'purchases' : 'orders';
    assert.deepEqual(group.read(`SELECT state FROM ${table}`), [['paid'], ['paid']]);
    assert.equal(group.read(conflicts).length, 2);
  });
}

test('what was written to a dropped column or table does not get into a new one with the same name', () => {
  const columns = '(id INTEGER PRIMARY KEY, note TEXT, other TEXT)';
  const names = ['altered', 'again', 'together', 'renamed', 'moved'];
  using group = new Trio(
    names.flatMap((name) => [`CREATE TABLE ${name} ${columns}`, `INSERT INTO ${name} VALUES (1, 'n', 'o')`]),
  );
  const { hub, berlin } = group;
  group.write(hub, 'ALTER TABLE altered DROP COLUMN note');
  group.write(hub, 'ALTER TABLE altered ADD COLUMN note');
  group.write(hub, 'DROP TABLE again');
  group.write(hub, `CREATE TABLE again ${columns}`);
  group.write(hub, 'DROP TABLE together', `CREATE TABLE together ${columns}`);
  group.write(hub, 'ALTER TABLE renamed RENAME COLUMN note TO remark');
  group.write(hub, 'ALTER TABLE renamed RENAME COLUMN other TO note');
  group.write(hub, 'ALTER TABLE moved RENAME TO elsewhere', `CREATE TABLE moved ${columns}`);
  for (const name of names) {
    group.write(
      berlin,
      `UPDATE ${name} SET note = 'old' WHERE id = 1`,
      `INSERT INTO ${name} (id, note) VALUES (2, 'old')`,
    );
  }
  group.exchange();
  assert.deepEqual(group.read('SELECT note FROM altered'), [[null], [null]]);
  assert.deepEqual(
    group.read('SELECT * FROM again UNION ALL SELECT * FROM together UNION ALL SELECT * FROM moved'),
    [],
  );
  assert.deepEqual(group.read('SELECT remark, note FROM renamed'), [
    ['old', 'o'],
    ['old', null],
  ]);
  assert.deepEqual(group.read('SELECT note FROM elsewhere'), [['old'], ['old']]);
  const lost = 'SELECT "table", rule, lost FROM quorate_conflicts ORDER BY id';
  const row = '{"note":"old","other":null}';
  assert.deepEqual(group.read(lost), [
    ['altered', 'dropped column', '{"note":"old"}'],
    ['altered', 'dropped column', '{"note":"old"}'],
    ['again', 'schema', '{"note":"old"}'],
    ['again', 'schema', row],
    ['together', 'schema', '{"note":"old"}'],
    ['together', 'schema', row],
  ]);
});

test('a column that triggers change on both sides fills no conflict log with the rule max', () => {
  using group = new Trio([
    'CREATE TABLE item (id INTEGER PRIMARY KEY, name, price, updated_at)',
    "INSERT INTO item VALUES (1, 'a', 1, 10)",
    "INSERT INTO quorate_resolvers VALUES ('item', 'updated_at', 'max')",
  ]);
  group.write(group.hub, "UPDATE item SET name = 'b', updated_at = 30");
  group.write(group.berlin, 'UPDATE item SET price = 2, updated_at = 20');
  group.exchange();
  assert.deepEqual(group.read('SELECT * FROM item'), [[1, 'b', 2, 30]]);
  assert.deepEqual(group.read(conflicts), []);
});

const renumberings = [
  { what: 'rowid', columns: '(k, v)' },
  { what: 'integer key', columns: '(k INTEGER PRIMARY KEY, v)' },
  { what: 'key beside a hidden rowid', columns: '(k INT PRIMARY KEY, v)' },
];

for (const { what, columns } of renumberings) {
  test(`the later write wins after a rebuild has given its row the ${what} of a deleted one`, () => {
    using group = new Trio([`CREATE TABLE t ${columns}`, "INSERT INTO t VALUES (1, 'open'), (2, 'open')"]);
    const { hub, berlin, paris } = group;
    group.write(berlin, 'DELETE FROM t WHERE k = 1');
    group.write(berlin, "UPDATE t SET v = 'new'");
    group.exchange();
    const copy = [`CREATE TABLE u ${columns}`, 'INSERT INTO u SELECT k - 1, v FROM t'];
    group.write(hub, ...copy, 'DROP TABLE t', 'ALTER TABLE u RENAME TO t');
    group.exchange();
    group.write(paris, "UPDATE t SET v = 'paid'");
    group.write(paris, "UPDATE t SET v = 'open'");
    group.write(hub, "UPDATE t SET v = 'paid'");
    group.exchange();
    assert.deepEqual(group.read('SELECT v FROM t'), [['paid']]);
    assert.deepEqual(group.read("SELECT rule, lost ->> 'v' FROM quorate_conflicts"), [['later', 'open']]);
  });
}

for (const key of ['INTEGER', 'INT']) {
  const columns = `(k ${key} PRIMARY KEY, v, w)`;
  const schema = [`CREATE TABLE t ${columns}`, "INSERT INTO t VALUES (1, 'a', 'a'), (2, 'b', 'b')"];
  const copyRows = (values = '*') => [`CREATE TABLE u ${columns}`, `INSERT INTO u SELECT ${values} FROM t`];
  const replaceTable = ['DROP TABLE t', 'ALTER TABLE u RENAME TO t'];

  test(`rows stay the same rows in a rebuild that empties the old table, with an ${key} key`, () => {
    using group = new Trio(schema);
    group.write(group.hub, ...copyRows(), 'DELETE FROM t', ...replaceTable);
    group.write(group.hub, "UPDATE t SET v = 'hub'");
    group.write(group.berlin, 'DELETE FROM t WHERE k = 1', "UPDATE t SET w = 'berlin'");
    group.exchange();
    assert.deepEqual(group.read('SELECT * FROM t'), [[2, 'hub', 'berlin']]);
    assert.deepEqual(group.read("SELECT rule, lost ->> 'v' FROM quorate_conflicts"), [['deleted', 'hub']]);
  });

  test(`a member deletes the row to which a rebuild has given the ${key} key of its unmerged row`, () => {
    using group = new Trio(schema);
    const { hub, berlin } = group;
    group.write(berlin, "UPDATE t SET v = 'berlin' WHERE k = 1");
    group.write(hub, 'DELETE FROM t WHERE k = 1');
    group.write(hub, ...copyRows('k - 1, v, w'), ...replaceTable);
    group.write(hub, "UPDATE t SET v = 'hub'");
    berlin.pull(hub);
    group.write(berlin, 'DELETE FROM t');
    group.exchange();
    assert.deepEqual(group.read('SELECT * FROM t'), []);
  });

  for (const [migration, statements] of Object.entries({
    rebuild: [...copyRows(), ...replaceTable, 'ALTER TABLE t RENAME TO renamed'],
    rename: ['ALTER TABLE t RENAME TO renamed'],
  })) {
    test(`a deletion is logged if a ${migration} has shown the member a new row with the ${key} key of its unmerged row`, () => {
      using group = new Trio(schema);
      const { hub, berlin } = group;
      group.write(berlin, "UPDATE t SET v = 'berlin' WHERE k = 1");
      group.write(hub, 'DELETE FROM t');
      group.write(hub, "INSERT INTO t VALUES (1, 'new', 'new')");
      group.write(hub, ...statements);
      berlin.pull(hub);
      assert.deepEqual(group.read('SELECT v FROM renamed', berlin), [['new']]);
      group.write(berlin, 'DELETE FROM renamed');
      group.exchange();
      assert.deepEqual(group.read('SELECT v FROM renamed'), [['new']]);
      assert.deepEqual(group.read("SELECT rule, kept ->> 'v', lost FROM quorate_conflicts"), [
        ['deleted', null, '{"v":"berlin"}'],
        ['deleted', 'new', null],
      ]);
    });
  }
}

test('a member whose pending update is of a dropped column has not seen the new row with that key', () => {
  using group = new Trio(orders);
  const { hub, berlin } = group;
  group.write(berlin, "UPDATE orders SET note = 'b' WHERE id = 1");
  group.write(hub, 'DELETE FROM orders WHERE id = 1');
  group.write(hub, "INSERT INTO orders VALUES (1, 'open', 'new')");
  berlin.pull(hub);
  group.write(berlin, set('closed'));
  group.write(hub, 'ALTER TABLE orders DROP COLUMN note');
  group.exchange();
  assert.deepEqual(group.read('SELECT state FROM orders WHERE id = 1'), [['open']]);
  assert.deepEqual(group.read(conflicts).at(-1), [1, 'deleted', null, '{"state":"closed"}']);
});
