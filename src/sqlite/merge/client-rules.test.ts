import assert from 'node:assert/strict';
import { test } from 'node:test';
import { hasCode } from '../../../test/test-database.ts';
import { ReplicatedPair } from '../testing/replicated-pair.ts';
import { ownersTableSql } from './client-rules.ts';
import { membersTableSql } from './conflict-log.ts';

/** Runs statements as if they came from the hub. */
function take({ primary }: ReplicatedPair, ...statements: readonly string[]): void {
  primary.begin();
  primary.beginClient();
  for (const sql of statements) {
    primary.mergeConnection.run({ sql });
  }
  primary.endClient();
  primary.commit();
}

test('a member changes its own rows, and leaves those of others to the hub', () => {
  using pair = new ReplicatedPair({ multi: { kind: 'member', slot: 1, hub: 'shop-hub', isSubscriber: false } });
  take(
    pair,
    membersTableSql,
    "INSERT INTO quorate_members VALUES (1, 'berlin', x'00', '', NULL), (2, 'paris', x'01', '', NULL)",
    'CREATE TABLE stock (id INTEGER PRIMARY KEY, count INTEGER)',
    'CREATE TABLE orders (id INTEGER PRIMARY KEY, shop TEXT, total REAL)',
    'CREATE TABLE notes (text TEXT)',
    "INSERT INTO orders VALUES (1, 'berlin', 1), (2, 'paris', 2), (3, NULL, 3)",
  );
  const run = (sql: string) => pair.capture(sql);
  const isRefused = (sql: string) => assert.throws(() => run(sql), hasCode('UNSUPPORTED_STATEMENT'), sql);
  run('INSERT INTO stock VALUES (1, 5)');
  take(pair, ownersTableSql, "INSERT INTO quorate_owners VALUES ('stock', 'hub', NULL), ('orders', NULL, 'shop')");

  isRefused('UPDATE stock SET count = 4');
  run('UPDATE orders SET total = 9 WHERE id = 1');
  run("UPDATE orders SET shop = 'berlin' WHERE id = 3");
  run("INSERT INTO orders VALUES (4, 'berlin', 4)");
  run("INSERT INTO notes VALUES ('free')");
  isRefused('UPDATE orders SET total = 9 WHERE id = 2');
  isRefused("UPDATE orders SET shop = 'paris' WHERE id = 1");
  isRefused('DELETE FROM orders WHERE id = 2');
  isRefused("INSERT INTO orders VALUES (5, 'paris', 5)");
  assert.deepEqual(pair.queryPrimary('SELECT total FROM orders ORDER BY id').flatMap(Object.values), [9, 2, 3, 4]);

  take(pair, 'ALTER TABLE orders DROP COLUMN shop');
  isRefused('UPDATE orders SET total = 7 WHERE id = 1');
  take(
    pair,
    'CREATE TABLE shelf (shop TEXT, place INTEGER, PRIMARY KEY (shop, place)) WITHOUT ROWID',
    "INSERT INTO quorate_owners VALUES ('SHELF', NULL, 'SHOP')",
  );
  run("INSERT INTO shelf VALUES ('berlin', 1)");
  isRefused("UPDATE shelf SET shop = 'paris'");
  isRefused("INSERT INTO shelf VALUES ('paris', 1)");

  take(pair, 'DELETE FROM quorate_owners');
  run('UPDATE stock SET count = 3');
});

for (const multi of [
  { kind: 'collection', sources: ['near'] },
  { kind: 'publication', source: 'shop' },
] as const) {
  test(`a ${multi.kind} says that it accepts no writes, also if they violate a constraint`, () => {
    using pair = new ReplicatedPair({ multi });
    take(pair, 'CREATE TABLE item (source TEXT NOT NULL, name TEXT UNIQUE)', "INSERT INTO item VALUES ('near', 'a')");
    for (const values of ["('near', 'b')", "(NULL, 'b')", "('near', 'a')"]) {
      assert.throws(() => pair.capture(`INSERT INTO item VALUES ${values}`), /accepts no writes/, values);
    }
    assert.throws(() => pair.capture('SELECT * FROM missing'), /no such table/);
    assert.throws(() => take(pair, "INSERT INTO item VALUES (NULL, 'b')"), /NOT NULL/);
  });
}
