/** Keys and unique values that move between rows, on either side, let no change hit another row. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Trio } from './testing/merge-trio.ts';

/** Exchanges everything, and returns the rows that all three have, and the key and rule of each conflict. */
function outcome(group: Trio, sql: string) {
  group.exchange();
  const rows = group.read(sql, group.hub);
  assert.deepEqual([group.read(sql, group.berlin), group.read(sql, group.paris)], [rows, rows]);
  return { rows, lost: group.read("SELECT key || ' ' || rule FROM quorate_conflicts").flat() };
}

/** Only Berlin writes, so all must get what it has written, without a conflict. */
function assertMergedAlone(schema: readonly string[], statements: readonly string[], sql: string): void {
  using group = new Trio(schema);
  group.write(group.berlin, ...statements);
  const rows = group.read(sql, group.berlin);
  assert.deepEqual(outcome(group, sql), { rows, lost: [] });
}

const family = "SELECT 'parent', id, v FROM parent UNION ALL SELECT 'child', parent, n FROM child ORDER BY 1, 2, 3";
const rename = (from: string, to: string) => `UPDATE parent SET id = '${to}' WHERE id = '${from}'`;
const renames = {
  'in one statement': ["UPDATE parent SET id = id || 'x'"],
  'with OR REPLACE': ["UPDATE OR REPLACE parent SET id = id || 'x'"],
  'by exchanging them': [rename('a', 'z'), rename('b', 'a'), rename('z', 'b')],
  'there and back': [rename('a', 'z'), rename('z', 'a'), rename('a', 'z')],
};

for (const [way, statements] of Object.entries(renames)) {
  for (const key of ['id', 'parent, n']) {
    test(`children with the key (${key}) follow parents whose keys change ${way}`, () => {
      const schema = [
        'CREATE TABLE parent (id TEXT PRIMARY KEY, v)',
        `CREATE TABLE child (id INTEGER, parent TEXT REFERENCES parent ON UPDATE CASCADE ON DELETE CASCADE, n, PRIMARY KEY (${key}))`,
        "INSERT INTO parent VALUES ('a', 1), ('b', 2)",
        "INSERT INTO child VALUES (1, 'a', 1), (2, 'b', 2), (3, 'a', 2)",
      ];
      assertMergedAlone(schema, statements, family);
    });
  }
  for (const options of ['', 'WITHOUT ROWID']) {
    for (const side of ['hub', 'berlin'] as const) {
      test(`children ${options} whose net effect only ${side} captures follow keys that change ${way}`, () => {
        using group = new Trio([
          'CREATE TABLE parent (id TEXT PRIMARY KEY, v)',
          `CREATE TABLE child (parent TEXT REFERENCES parent ON UPDATE CASCADE, n, v, PRIMARY KEY (parent, n)) ${options}`,
          "INSERT INTO parent VALUES ('a', 1), ('b', 2)",
          "INSERT INTO child VALUES ('a', 1, 0), ('b', 2, 0), ('a', 2, 0)",
        ]);
        group.write(group[side], 'UPDATE OR REPLACE child SET v = 1');
        group.exchange();
        group.write(group.berlin, ...statements);
        const rows = group.read(family, group.berlin);
        // A known limit: a row that returns to a key within one transaction can still be logged, although nothing is lost.
        const isMisreported = way === 'there and back' && side === 'berlin' && options !== '';
        const lost = isMisreported ? [1, 2].map((n) => `{"parent":"z","n":${n}} foreign key`) : [];
        assert.deepEqual(outcome(group, family), { rows, lost });
      });
    }
  }
}

test('parents that exchange unique values keep children whose net effect the hub captures', () => {
  using group = new Trio([
    'CREATE TABLE parent (id TEXT PRIMARY KEY, v UNIQUE)',
    'CREATE TABLE child (id INTEGER PRIMARY KEY, parent TEXT REFERENCES parent ON DELETE SET NULL, n, UNIQUE (parent, n))',
    "INSERT INTO parent VALUES ('a', 1), ('b', 2)",
  ]);
  group.write(group.hub, "INSERT INTO child VALUES (1, 'a', 1), (2, 'a', 2)", 'UPDATE OR REPLACE child SET n = n + 10');
  group.write(group.berlin, 'DELETE FROM parent', "INSERT INTO parent VALUES ('b', 1), ('a', 2)");
  const rows = [
    ['child', 'a', 11],
    ['child', 'a', 12],
    ['parent', 'a', 2],
    ['parent', 'b', 1],
  ];
  assert.deepEqual(outcome(group, family), { rows, lost: [] });
});

for (const [type, options] of Object.entries({ INTEGER: '', TEXT: 'WITHOUT ROWID' })) {
  test(`a new ${type} key of a parent is no conflict if only the hub logs it as a deletion and an insert`, () => {
    using group = new Trio([
      `CREATE TABLE parent (id ${type} PRIMARY KEY, v) ${options}`,
      `CREATE TABLE child (id INTEGER PRIMARY KEY, parent ${type} REFERENCES parent ON DELETE CASCADE)`,
    ]);
    // After these statements, the hub captures the net effect of each write to the table.
    group.write(group.hub, 'REPLACE INTO parent VALUES (4, 1)', 'UPDATE OR REPLACE parent SET v = 2');
    group.exchange();
    group.write(group.berlin, rename('4', '1'));
    assert.deepEqual(outcome(group, 'SELECT id + 0, v FROM parent'), { rows: [[1, 2]], lost: [] });
  });
}

test('a conflict names the columns of an unseen child that a foreign key moves to another key', () => {
  using group = new Trio([
    'CREATE TABLE parent (id TEXT PRIMARY KEY)',
    'CREATE TABLE child (parent TEXT PRIMARY KEY REFERENCES parent ON UPDATE CASCADE, n) WITHOUT ROWID',
    "INSERT INTO parent VALUES ('a')",
  ]);
  group.write(group.hub, "INSERT INTO child VALUES ('a', 1)", 'UPDATE OR REPLACE child SET n = 2');
  group.write(group.berlin, rename('a', 'b'));
  group.exchange();
  assert.deepEqual(group.read('SELECT key, kept, lost FROM quorate_conflicts ORDER BY key'), [
    ['{"parent":"a"}', null, '{"n":2}'],
    ['{"parent":"b"}', '{"n":2}', null],
  ]);
});

test('parents that exchange unique values keep their children, also those that the member has not seen', () => {
  using group = new Trio([
    'CREATE TABLE parent (id TEXT PRIMARY KEY, v UNIQUE)',
    'CREATE TABLE child (id TEXT PRIMARY KEY, parent TEXT REFERENCES parent ON DELETE CASCADE, n)',
    "INSERT INTO parent VALUES ('a', 1), ('b', 2)",
    "INSERT INTO child VALUES ('x', 'a', 1)",
  ]);
  group.write(group.hub, "INSERT INTO child VALUES ('y', 'b', 2)");
  group.write(
    group.berlin,
    'DELETE FROM parent',
    "INSERT INTO parent VALUES ('b', 1), ('a', 2)",
    "INSERT INTO child VALUES ('x', 'a', 1)",
  );
  const rows = [
    ['child', 'a', 1],
    ['child', 'b', 2],
    ['parent', 'a', 2],
    ['parent', 'b', 1],
  ];
  assert.deepEqual(outcome(group, family), { rows, lost: [] });
});

test('an update does not hit the row that the hub has moved onto its key', () => {
  using group = new Trio([
    'CREATE TABLE item (list TEXT, place INT, name TEXT, done INT, PRIMARY KEY (list, place))',
    "INSERT INTO item VALUES ('shop', 1, 'tea', 0), ('shop', 2, 'cups', 0), ('shop', 3, 'milk', 0)",
  ]);
  group.write(group.hub, 'DELETE FROM item WHERE place = 1', 'UPDATE item SET place = place - 1');
  group.write(group.berlin, "UPDATE item SET done = 1 WHERE name = 'cups'");
  assert.deepEqual(outcome(group, 'SELECT name FROM item WHERE done'), {
    rows: [],
    lost: ['{"list":"shop","place":2} deleted'],
  });
});

const stock = [
  'CREATE TABLE stock (k TEXT PRIMARY KEY, n)',
  "INSERT INTO stock VALUES ('a', 100)",
  "INSERT INTO quorate_resolvers VALUES ('stock', 'n', 'sum')",
];

test('after a refused new key, later changes leave the row that has this key alone', () => {
  for (const isOneTransaction of [true, false]) {
    using group = new Trio(stock);
    group.write(group.hub, "INSERT INTO stock VALUES ('b', 100)");
    const statements = ["UPDATE stock SET k = 'b'", 'UPDATE stock SET n = n - 4'];
    for (const transaction of isOneTransaction ? [statements] : statements.map((sql) => [sql])) {
      group.write(group.berlin, ...transaction);
    }
    assert.deepEqual(outcome(group, 'SELECT n FROM stock').rows, [[100], [100]]);
  }
});

test('two members that save a deleted row again do not double its sum', () => {
  using group = new Trio(stock);
  group.write(group.hub, 'DELETE FROM stock');
  group.write(group.berlin, "REPLACE INTO stock VALUES ('a', 98)");
  group.write(group.paris, "REPLACE INTO stock VALUES ('a', 97)");
  assert.deepEqual(outcome(group, 'SELECT n FROM stock').rows, [[95]]);
});

test('a change is a conflict if a rebuild has shortened the key', () => {
  using group = new Trio([
    'CREATE TABLE t (page TEXT, language TEXT, v, PRIMARY KEY (page, language))',
    "INSERT INTO t VALUES ('home', 'de', 0), ('home', 'en', 0)",
  ]);
  group.write(group.berlin, "UPDATE t SET v = 1 WHERE language = 'de'");
  group.write(
    group.hub,
    'CREATE TABLE new_t (page TEXT PRIMARY KEY, language TEXT, v)',
    "INSERT INTO new_t SELECT * FROM t WHERE language = 'en'",
    'DROP TABLE t',
    'ALTER TABLE new_t RENAME TO t',
  );
  assert.deepEqual(outcome(group, 'SELECT v FROM t'), {
    rows: [[0]],
    lost: ['{"page":"home","language":"de"} schema'],
  });
});

test('an update without its key does not hit a new row that has got its rowid', () => {
  using group = new Trio(['CREATE TABLE t (k TEXT PRIMARY KEY, v)', "INSERT INTO t VALUES ('ada', 'open')"]);
  group.berlin.connection.mergeConnection.capture.buffer.logsPrimaryKeys = false;
  group.write(group.hub, 'DELETE FROM t');
  group.write(group.hub, "INSERT INTO t (rowid, k, v) VALUES (1, 'draft', 'open')");
  group.write(group.hub, "UPDATE t SET k = 'bob'");
  group.write(group.berlin, "UPDATE t SET v = 'paid'");
  assert.deepEqual(outcome(group, 'SELECT * FROM t'), { rows: [['bob', 'open']], lost: ['{"rowid":1} deleted'] });
});

test('a key that becomes NULL causes no conflict in the row to which a rebuild has given its rowid', () => {
  using group = new Trio([
    'CREATE TABLE t (k TEXT PRIMARY KEY, v)',
    "INSERT INTO t (rowid, k, v) VALUES (2, 'ada', 'kept'), (3, NULL, 'deleted')",
  ]);
  const { hub, berlin, paris } = group;
  group.write(berlin, "UPDATE t SET k = NULL WHERE k = 'ada'");
  group.write(
    hub,
    'CREATE TABLE new_t (k TEXT PRIMARY KEY, v)',
    'INSERT INTO new_t (k, v) SELECT k, v FROM t ORDER BY rowid',
    'DROP TABLE t',
    'ALTER TABLE new_t RENAME TO t',
  );
  paris.pull(hub);
  group.write(paris, "DELETE FROM t WHERE v = 'deleted'");
  assert.deepEqual(outcome(group, 'SELECT * FROM t'), { rows: [[null, 'kept']], lost: [] });
});

test('a row whose new key is refused and the new row under its old key are logged separately', () => {
  using group = new Trio(['CREATE TABLE t (k TEXT PRIMARY KEY, v)', "INSERT INTO t VALUES ('ada', 'open')"]);
  group.write(group.hub, "INSERT INTO t VALUES ('bob', 'hub')");
  group.write(group.berlin, "UPDATE t SET k = 'bob'", "UPDATE t SET v = 'paid'", "INSERT INTO t VALUES ('ada', 'new')");
  group.exchange();
  assert.deepEqual(group.read("SELECT lost ->> 'k', lost ->> 'v' FROM quorate_conflicts"), [
    ['bob', 'paid'],
    ['ada', 'new'],
  ]);
});

test('an update of a deleted row leaves the row that has got its key, although the member has written that row too', () => {
  using group = new Trio([
    'CREATE TABLE t (k INTEGER PRIMARY KEY, v, w)',
    "INSERT INTO t VALUES (1, 'a', 0), (2, 'b', 0)",
  ]);
  group.write(group.berlin, 'UPDATE t SET w = 1 WHERE k = 2');
  group.hub.merge(group.berlin, ...group.berlin.records(group.berlin.lastTxId));
  group.write(group.hub, 'DELETE FROM t WHERE k = 1');
  group.write(group.hub, 'UPDATE t SET k = 1');
  group.write(group.berlin, "UPDATE t SET v = 'paid' WHERE k = 1");
  assert.deepEqual(outcome(group, 'SELECT * FROM t'), { rows: [[1, 'b', 1]], lost: ['{"k":1} deleted'] });
});

test('the conflict of a row whose key a member changes has the columns that the member does not know', () => {
  using group = new Trio(['CREATE TABLE t (k INTEGER PRIMARY KEY, v)']);
  group.write(group.berlin, "INSERT INTO t VALUES (1, 'open')");
  group.write(group.hub, 'ALTER TABLE t ADD COLUMN note');
  group.write(group.hub, "INSERT INTO t VALUES (1, 'open', 'hub')");
  group.write(group.berlin, 'UPDATE t SET k = 2');
  group.write(group.berlin, 'DELETE FROM t');
  group.exchange();
  const [first] = group.read("SELECT key, lost ->> 'note' FROM quorate_conflicts");
  assert.deepEqual(first, ['{"k":1}', 'hub']);
});

test('a row that update-wins restores with a NULL key gets the later updates of its member', () => {
  using group = new Trio([
    'CREATE TABLE t (k TEXT PRIMARY KEY, v)',
    "INSERT INTO t VALUES ('ada', 'open')",
    "INSERT INTO quorate_resolvers VALUES ('t', '*', 'update-wins')",
  ]);
  group.write(group.hub, 'DELETE FROM t');
  group.write(group.berlin, 'UPDATE t SET k = NULL');
  group.write(group.berlin, "UPDATE t SET v = 'paid'");
  assert.deepEqual(outcome(group, 'SELECT * FROM t').rows, [[null, 'paid']]);
});

for (const later of ["UPDATE t SET v = 'paid'", 'DELETE FROM t']) {
  for (const otherKey of [null, 'bob']) {
    test(`a key stays if its rowid belongs to the row ${otherKey} on the hub, which a later ${later} leaves alone`, () => {
      using group = new Trio(['CREATE TABLE t (k TEXT PRIMARY KEY, v)', "INSERT INTO t VALUES ('ada', 'open')"]);
      group.write(group.hub, 'UPDATE t SET rowid = 2');
      group.write(group.hub, { sql: "INSERT INTO t (rowid, k, v) VALUES (1, ?, 'draft')", parameters: [otherKey] });
      group.write(group.berlin, 'UPDATE t SET k = NULL');
      group.write(group.berlin, later);
      const { rows, lost } = outcome(group, 'SELECT * FROM t ORDER BY v');
      assert.deepEqual(rows, [
        [otherKey, 'draft'],
        ['ada', 'open'],
      ]);
      assert.equal(lost[0], '{"k":"ada"} UNIQUE constraint failed: t.rowid');
    });
  }
}

test('keys are compared with the collation of the primary key, not that of the column', () => {
  using group = new Trio(['CREATE TABLE t (k TEXT, v, PRIMARY KEY (k COLLATE NOCASE))']);
  group.write(group.berlin, "INSERT INTO t VALUES ('ada', 1)");
  group.write(group.hub, "INSERT INTO t VALUES ('ADA', 1)");
  group.write(group.berlin, 'UPDATE t SET v = 2');
  assert.deepEqual(outcome(group, 'SELECT * FROM t'), { rows: [['ADA', 2]], lost: ['{"k":"ADA"} later'] });
});

const invoices = [
  'CREATE TABLE customer (id INTEGER PRIMARY KEY)',
  'CREATE TABLE invoice (k TEXT PRIMARY KEY, n UNIQUE, parent REFERENCES customer ON DELETE SET NULL)',
  'INSERT INTO customer VALUES (3)',
  "INSERT INTO invoice VALUES ('a', 1, 3)",
];
const violations = {
  'a foreign key': 'DELETE FROM customer',
  'a unique index': "INSERT INTO invoice VALUES ('c', 2, NULL)",
};
const validWrites = {
  rowid: ["UPDATE invoice SET k = 'b', n = 4, parent = NULL"],
  'unique value': ['DELETE FROM invoice', "INSERT INTO invoice VALUES ('b', 1, NULL)"],
};

for (const [constraint, violation] of Object.entries(violations)) {
  test(`a pending row that reuses a deleted key and violates ${constraint} shows the row of the hub`, () => {
    using group = new Trio(invoices);
    const { hub, berlin } = group;
    const sql = 'SELECT * FROM invoice ORDER BY k';
    group.write(berlin, 'DELETE FROM invoice');
    group.write(berlin, "INSERT INTO invoice VALUES ('a', 2, 3)");
    for (const write of [violation, "UPDATE invoice SET n = 5 WHERE k = 'a'"]) {
      group.write(hub, write);
      berlin.pull(hub);
      assert.deepEqual(group.read(sql, berlin), group.read(sql, hub));
      berlin.restart();
    }
    assert.notDeepEqual(outcome(group, sql).lost, []);
  });

  for (const [shared, statements] of Object.entries(validWrites)) {
    test(`the substitute for a row that violates ${constraint} does not hide a valid pending row with its ${shared}`, () => {
      using group = new Trio(invoices);
      const { hub, berlin } = group;
      group.write(berlin, ...statements);
      group.write(berlin, "INSERT INTO invoice VALUES ('a', 2, 3)");
      group.write(hub, violation);
      berlin.pull(hub);
      group.write(berlin, "UPDATE invoice SET n = 7 WHERE k = 'b'");
      assert.deepEqual(outcome(group, "SELECT k, n FROM invoice WHERE k < 'c'").rows, [['b', 7]]);
    });
  }
}
