import assert from 'node:assert/strict';
import { test } from 'node:test';
import { mergeAndCheck } from './testing/merge-check.ts';
import { Trio } from './testing/merge-trio.ts';

const items = `CREATE TABLE item (id INTEGER PRIMARY KEY, value, other INTEGER DEFAULT 0)`;

/** Paris writes first, but the hub merges Berlin first. */
const rules = [
  { rule: 'later', paris: 30, berlin: 20, expected: 20 },
  { rule: 'earlier', paris: 30, berlin: 20, expected: 30 },
  { rule: 'sum', paris: 13, berlin: 8, expected: 11 },
  { rule: 'sum', paris: 11, berlin: 11, expected: 12 },
  { rule: 'sum', paris: 10.5, berlin: 9, expected: 9.5 },
  { rule: 'sum', paris: 'many', berlin: 9, expected: 9 },
  { rule: 'min', paris: 9, berlin: 11, expected: 9 },
  { rule: 'min', paris: 12, berlin: 11, expected: 11 },
  { rule: 'max', paris: '2026-05', berlin: '2026-04', expected: '2026-05' },
  { rule: 'priority paris, berlin', paris: 30, berlin: 20, expected: 30 },
  { rule: 'priority hub, berlin', paris: 30, berlin: 20, expected: 20 },
  { rule: 'priority hub', paris: 30, berlin: 20, expected: 20 },
];

test('each rule decides what a column gets when two members change it', () => {
  using trio = new Trio([items]);
  for (const [id, { rule }] of rules.entries()) {
    const sql = "INSERT OR REPLACE INTO quorate_resolvers VALUES ('Item', 'VALUE', ?)";
    trio.write(trio.hub, { sql, parameters: [rule] }, `INSERT INTO item (id, value) VALUES (${id}, 10)`);
    trio.exchange();
    const { paris, berlin, expected } = rules[id] as (typeof rules)[number];
    const update = `UPDATE item SET value = ? WHERE id = ${id}`;
    trio.write(trio.paris, { sql: update, parameters: [paris] });
    trio.write(trio.berlin, { sql: update, parameters: [berlin] });
    trio.exchange();
    assert.deepEqual(
      trio.read(`SELECT value FROM item WHERE id = ${id}`),
      [[expected]],
      `${rule} of ${paris}, ${berlin}`,
    );
  }
});

test('columns that belong together are from one member, even if each has changed another one', () => {
  using trio = new Trio([
    'CREATE TABLE address (id INTEGER PRIMARY KEY, street, city, phone)',
    "INSERT INTO address VALUES (1, 'Rue A', 'Paris', 1)",
  ]);
  trio.write(trio.hub, "INSERT INTO quorate_resolvers VALUES ('address', 'street, city', 'together')");
  trio.exchange();
  trio.write(trio.berlin, "UPDATE address SET city = 'Berlin'");
  trio.write(trio.paris, "UPDATE address SET street = 'Rue B', phone = 2");
  trio.exchange();
  assert.deepEqual(trio.read('SELECT * FROM address', trio.berlin), [[1, 'Rue B', 'Paris', 2]]);
  const lost = '{"street":"Rue A","city":"Berlin"}';
  assert.deepEqual(trio.read('SELECT rule, lost FROM quorate_conflicts'), [['together', lost]]);
});

test('an update can win over a deletion, whichever the hub merges first', () => {
  using trio = new Trio([items, 'INSERT INTO item (id, value) VALUES (1, 10), (2, 10), (3, 10)']);
  trio.write(trio.hub, "INSERT INTO quorate_resolvers VALUES ('*', '', 'update-wins')");
  trio.exchange();
  trio.write(trio.berlin, 'DELETE FROM item WHERE id <> 2', 'UPDATE item SET value = 20 WHERE id = 2');
  trio.write(trio.paris, 'DELETE FROM item WHERE id = 2', 'UPDATE item SET value = 30 WHERE id = 1');
  trio.exchange();
  const rows = trio.read('SELECT id, value, other FROM item');
  assert.deepEqual(rows, [
    [1, 30, 0],
    [2, 20, 0],
  ]);
  assert.deepEqual(trio.read('SELECT key, rule, lost FROM quorate_conflicts ORDER BY key'), [
    ['{"id":1}', 'update-wins', null],
    ['{"id":2}', 'update-wins', null],
  ]);
});

const survivingWrites = {
  'an update that wins': { rule: 'update-wins', statements: ['UPDATE t SET low = 12, high = 8, total = 12'] },
  'a reinsertion': { rule: 'later', statements: ['DELETE FROM t', 'INSERT INTO t VALUES (1, 12, 8, 12)'] },
};

for (const [name, { rule, statements }] of Object.entries(survivingWrites)) {
  test(`min, max and sum combine ${name} with a row that was deleted and is back, and the model agrees`, () => {
    using trio = new Trio([
      'CREATE TABLE t (id INTEGER PRIMARY KEY, low, high, total)',
      'INSERT INTO t VALUES (1, 10, 10, 10)',
      `INSERT INTO quorate_resolvers VALUES ('t', '*', '${rule}'), ('t', 'low', 'min'), ('t', 'high', 'max'), ('t', 'total', 'sum')`,
    ]);
    const { hub, berlin } = trio;
    trio.write(hub, 'DELETE FROM t');
    trio.write(hub, 'INSERT INTO t VALUES (1, 11, 11, 11)');
    trio.write(berlin, ...statements);
    for (const record of berlin.records(berlin.lastTxId)) {
      mergeAndCheck(hub, berlin, record);
    }
    assert.deepEqual(trio.read('SELECT * FROM t', hub), [[1, 11, 11, 13]]);
    assert.deepEqual(trio.read('SELECT * FROM quorate_conflicts', hub), []);
  });
}

test('min, max and sum combine an update with a row that one transaction has deleted and inserted, and the model agrees', () => {
  using trio = new Trio([
    'CREATE TABLE t (id INTEGER PRIMARY KEY, low, high, total)',
    'INSERT INTO t VALUES (1, 10, 10, 10)',
    "INSERT INTO quorate_resolvers VALUES ('t', 'low', 'min'), ('t', 'high', 'max'), ('t', 'total', 'sum')",
  ]);
  const { hub, berlin } = trio;
  trio.write(hub, 'DELETE FROM t', 'INSERT INTO t VALUES (1, 11, 11, 11)');
  trio.write(berlin, 'UPDATE t SET low = 12, high = 13, total = 12');
  for (const record of berlin.records(berlin.lastTxId)) {
    mergeAndCheck(hub, berlin, record);
  }
  assert.deepEqual(trio.read('SELECT * FROM t', hub), [[1, 11, 13, 13]]);
  assert.deepEqual(trio.read('SELECT * FROM quorate_conflicts', hub), []);
});

test('a counter that two members create at the same time has the counts of both', () => {
  using trio = new Trio(['CREATE TABLE hits (page TEXT PRIMARY KEY, count INTEGER)']);
  trio.write(trio.hub, "INSERT INTO quorate_resolvers VALUES ('hits', '*', 'sum')");
  trio.exchange();
  const hit = "INSERT INTO hits VALUES ('home', 1) ON CONFLICT DO UPDATE SET count = count + 1";
  for (const member of [trio.paris, trio.berlin, trio.paris, trio.berlin, trio.berlin]) {
    trio.write(member, hit);
  }
  trio.exchange();
  assert.deepEqual(trio.read('SELECT * FROM hits'), [['home', 5]]);
  assert.deepEqual(trio.read('SELECT * FROM hits', trio.berlin), [['home', 5]]);
  assert.deepEqual(trio.read('SELECT * FROM quorate_conflicts'), []);
});

test('a deletion finds the row with the same primary key that another member has created', () => {
  using trio = new Trio(['CREATE TABLE page (name TEXT PRIMARY KEY, title)']);
  trio.write(trio.paris, "INSERT INTO page VALUES ('home', 'Accueil')");
  trio.write(trio.berlin, "INSERT INTO page VALUES ('home', 'Start')");
  trio.write(trio.paris, 'DELETE FROM page');
  trio.exchange();
  assert.deepEqual(trio.read('SELECT * FROM page', trio.berlin), []);
  const conflicts = trio.read('SELECT key, rule, lost FROM quorate_conflicts');
  assert.deepEqual(conflicts.at(-1), ['{"name":"home"}', 'deleted', '{"name":"home","title":"Start"}']);
});

test('a conflict says who has written what was kept and what was lost, whoever is merged first', () => {
  using trio = new Trio([items, 'INSERT INTO item (id, value) VALUES (1, 10), (2, 10), (3, 10), (4, 10)']);
  const update = (id: number) => `UPDATE item SET value = value + 1 WHERE id = ${id}`;
  trio.write(trio.berlin, update(1), update(2), update(4));
  trio.write(trio.paris, 'UPDATE item SET value = 30 WHERE id = 1', 'DELETE FROM item WHERE id = 3');
  trio.write(trio.hub, 'UPDATE item SET value = 40 WHERE id = 2', update(3), 'DELETE FROM item WHERE id = 4');
  const hubTx = trio.hub.lastTxId;
  trio.exchange();
  const names = "key ->> 'id', writers ->> '$.kept.name', writers ->> '$.lost.name'";
  assert.deepEqual(trio.read(`SELECT ${names} FROM quorate_conflicts ORDER BY 1`), [
    [1, 'paris', 'berlin'],
    [2, 'hub', 'berlin'],
    [3, 'paris', 'hub'],
    [4, 'hub', 'berlin'],
  ]);
  const position = "writers ->> '$.kept.tx', writers ->> '$.kept.at' > at";
  assert.deepEqual(trio.read(`SELECT ${position} FROM quorate_conflicts WHERE key = '{"id":2}'`), [[hubTx, 1]]);
});

test('a conflict names the primary key of a row, not its hidden rowid', () => {
  using trio = new Trio([
    'CREATE TABLE product (sku TEXT PRIMARY KEY, price)',
    "INSERT INTO product VALUES ('cup', 1)",
  ]);
  trio.write(trio.paris, 'UPDATE product SET price = 2');
  trio.write(trio.berlin, 'UPDATE product SET price = 3');
  trio.exchange();
  assert.deepEqual(trio.read('SELECT key, lost FROM quorate_conflicts'), [['{"sku":"cup"}', '{"price":2}']]);
});

test('a function gets what both sides have written, and its row is stored with exact types', () => {
  using trio = new Trio([items, 'INSERT INTO item VALUES (1, 2.0, 5), (2, 3, 5)']);
  trio.write(trio.hub, "INSERT INTO quorate_resolvers VALUES ('item', '*', 'merge.ts')");
  trio.exchange();
  const { hub } = trio;
  const calls: unknown[] = [];
  hub.rowFunction = (file, conflict) => {
    calls.push([file, conflict]);
    return conflict.key['id'] === 1 ? { value: conflict.incoming['value'] ?? null, other: 9 } : undefined;
  };
  trio.write(trio.berlin, 'UPDATE item SET other = 6');
  trio.write(trio.paris, 'UPDATE item SET other = 7');
  trio.exchange();
  const conflict = { table: 'item', before: { value: 2, other: 5 }, current: { value: 2, other: 6 } };
  assert.deepEqual(calls[0], ['merge.ts', { ...conflict, key: { id: 1 }, incoming: { value: 2, other: 7 } }]);
  assert.deepEqual(trio.read('SELECT id, typeof(value), other FROM item'), [
    [1, 'real', 9],
    [2, 'integer', 7],
  ]);
  assert.deepEqual(trio.read('SELECT DISTINCT key, rule FROM quorate_conflicts ORDER BY id'), [
    ['{"id":1}', 'merge.ts'],
    ['{"id":2}', 'later'],
  ]);
});

test('a sale that a constraint refuses is logged as a difference, which also applies after a delivery', () => {
  using trio = new Trio([
    'CREATE TABLE product (id INTEGER PRIMARY KEY, stock INTEGER CHECK (stock >= 0))',
    'INSERT INTO product VALUES (1, 7)',
    "INSERT INTO quorate_resolvers VALUES ('product', 'stock', 'sum')",
  ]);
  trio.write(trio.berlin, 'UPDATE product SET stock = stock - 5');
  trio.write(trio.paris, 'UPDATE product SET stock = stock - 3', 'UPDATE product SET stock = stock - 1');
  trio.exchange();
  assert.deepEqual(trio.read('SELECT lost, kept FROM quorate_conflicts'), [['{"stock":{"sum":"-4"}}', '{"stock":2}']]);
});
