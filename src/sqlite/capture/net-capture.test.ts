import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ReplicatedPair } from '../testing/replicated-pair.ts';
import { SqliteComparison } from '../testing/sqlite-comparison.ts';

/** Transactions that once left a replica with other rows than its primary. */
const cases: Readonly<Record<string, readonly (readonly string[])[]>> = {
  'a parent is deleted whose key SQLite converts to the type of its children': [
    [
      'CREATE TABLE customer (code TEXT PRIMARY KEY)',
      'CREATE TABLE invoice (id INTEGER PRIMARY KEY, customer INTEGER REFERENCES customer (code))',
      'CREATE INDEX i ON invoice (customer)',
    ],
    ["INSERT INTO customer VALUES ('1200'), ('0013'), ('x')"],
    ["DELETE FROM customer WHERE code = '1200'"],
    ["UPDATE customer SET code = '014' WHERE code = '0013'"],
  ],
  'a parent without rowid is deleted whose key SQLite converts': [
    [
      'CREATE TABLE customer (code TEXT PRIMARY KEY, n) WITHOUT ROWID',
      'CREATE TABLE invoice (id INTEGER PRIMARY KEY, customer INTEGER REFERENCES customer ON DELETE CASCADE ON UPDATE SET NULL)',
      'CREATE INDEX i ON invoice (customer)',
    ],
    ["INSERT INTO customer VALUES ('1200', 1), ('0013', 2), ('x', 3), ('15', 4)"],
    ["INSERT INTO invoice VALUES (1, '15')"],
    ["DELETE FROM customer WHERE code = '1200'", "UPDATE customer SET code = '014' WHERE code = '0013'"],
    ["UPDATE customer SET code = '16' WHERE code = '15'"],
  ],
  'a row without rowid has a key that is the one of another row once SQLite has converted it': [
    ['CREATE TABLE t (a BLOB PRIMARY KEY, b NUMERIC UNIQUE REFERENCES t ON DELETE CASCADE, c) WITHOUT ROWID'],
    ["INSERT INTO t (a) VALUES ('2'), ('a'), (1)"],
    ["INSERT INTO t (a, b) VALUES ('x', 5), ('01', NULL), (5, NULL)", "UPDATE t SET c = a WHERE a = '01'"],
  ],
  'a parent gets another key whose children are set to NULL': [
    [
      'CREATE TABLE place (code TEXT PRIMARY KEY, name TEXT)',
      'CREATE TABLE visit (id INTEGER PRIMARY KEY, place INTEGER REFERENCES place (code) ON UPDATE SET NULL)',
      'CREATE INDEX i ON visit (place)',
    ],
    ["INSERT INTO place VALUES ('7', 'a')", 'INSERT INTO visit VALUES (1, 7)'],
    ["UPDATE place SET code = '007'"],
    ["UPDATE place SET code = '08', name = 'b'"],
  ],
  'a cascade hits the row that caused it, beside a BEFORE trigger that writes elsewhere': [
    [
      'CREATE TABLE node (code TEXT PRIMARY KEY, root TEXT REFERENCES node (code) ON UPDATE CASCADE)',
      'CREATE TABLE log (what)',
      'CREATE TRIGGER g BEFORE UPDATE ON node BEGIN INSERT INTO log VALUES (old.code); END',
    ],
    ["INSERT INTO node VALUES ('a', 'a'), ('c', 'a')"],
    ["UPDATE node SET code = 'b' WHERE code = 'a'"],
  ],
  'a trigger of a child that a cascade has changed writes to the parent': [
    [
      'CREATE TABLE parent (id INTEGER PRIMARY KEY, code TEXT UNIQUE, children INTEGER DEFAULT 0)',
      'CREATE TABLE child (id INTEGER PRIMARY KEY, code TEXT REFERENCES parent (code) ON UPDATE CASCADE)',
      `CREATE TRIGGER g AFTER UPDATE ON child BEGIN
         UPDATE parent SET children = children + 1 WHERE code = new.code; END`,
    ],
    ["INSERT INTO parent VALUES (1, 'a', 0), (2, 'b', 0)", "INSERT INTO child VALUES (1, 'a'), (2, 'a')"],
    ["UPDATE parent SET code = 'z' WHERE id = 1"],
  ],
  'a replaced row takes the updated one with it': [
    ['CREATE TABLE t (id INTEGER PRIMARY KEY, n TEXT UNIQUE, p INTEGER REFERENCES t (id) ON DELETE CASCADE)'],
    ["INSERT INTO t VALUES (1, 'a', NULL), (2, 'b', 1), (3, 'c', NULL)"],
    ["UPDATE OR REPLACE t SET n = 'a' WHERE id = 2"],
  ],
  'a replaced row clears a reference of the updated one': [
    ['CREATE TABLE t (id INTEGER PRIMARY KEY, n TEXT UNIQUE, p INTEGER REFERENCES t (id) ON DELETE SET NULL)'],
    ["INSERT INTO t VALUES (1, 'a', NULL), (2, 'b', 1), (3, 'c', 1)"],
    ["UPDATE OR REPLACE t SET n = 'a' WHERE id = 2", "INSERT OR REPLACE INTO t VALUES (7, 'c', 2)"],
  ],
  'rows are replaced by unique values of expressions, defaults, part of the rows and other collations': [
    [
      `CREATE TABLE t (id INTEGER PRIMARY KEY, a TEXT COLLATE NOCASE UNIQUE, b INTEGER NOT NULL DEFAULT 5, c TEXT,
         p INTEGER REFERENCES t (id) ON DELETE CASCADE, d AS (b + 1), UNIQUE (b))`,
      'CREATE UNIQUE INDEX e ON t (lower(c) DESC, id % 1) WHERE c IS NOT NULL',
      'CREATE UNIQUE INDEX f ON t (d)',
    ],
    ["INSERT INTO t VALUES (1, 'a', 1, 'x', NULL), (2, 'b', 2, 'y', 1), (3, 'c', 3, 'z', 2), (5, 'e', 5, 'w', 1)"],
    ["UPDATE OR REPLACE t SET c = 'X' WHERE id = 3"],
    [
      "INSERT INTO t VALUES (1, 'a', 1, 'x', NULL), (2, 'b', 2, 'y', 1)",
      'UPDATE OR REPLACE t SET b = NULL WHERE id = 2',
    ],
    ["REPLACE INTO t VALUES (9, 'A', 9, NULL, NULL)", "REPLACE INTO t VALUES (9, 'q', 5, NULL, 9)"],
  ],
  'a key replaces another row and cascades': [
    ['CREATE TABLE t (id INTEGER PRIMARY KEY, parent REFERENCES t (id) ON UPDATE CASCADE ON DELETE CASCADE)'],
    ['INSERT INTO t VALUES (1, 1), (2, 1), (3, NULL), (4, 2)'],
    ['UPDATE OR REPLACE t SET id = 2 WHERE id = 1'],
  ],
  'names of tables differ only in the case of letters that are not ASCII': [
    [
      'CREATE TABLE "Ä" (code TEXT PRIMARY KEY)',
      'CREATE TABLE invoice (id INTEGER PRIMARY KEY, customer INTEGER REFERENCES "Ä" (code))',
      'CREATE INDEX i ON invoice (customer)',
      'CREATE TABLE "ä" (code INTEGER PRIMARY KEY)',
    ],
    ['INSERT INTO "Ä" VALUES (\'1200\')'],
    ['DELETE FROM "Ä"'],
  ],
  'a default in double quotes has the name of a column': [
    [
      `CREATE TABLE t (id INTEGER PRIMARY KEY, name TEXT, status TEXT NOT NULL ON CONFLICT REPLACE DEFAULT "name" UNIQUE,
         p REFERENCES t ON DELETE CASCADE)`,
    ],
    ["INSERT INTO t (id, name, status) VALUES (1, 'n', 'name'), (3, 'o', 'x')"],
    ["INSERT OR REPLACE INTO t (id, name, status) VALUES (2, 'm', NULL)"],
  ],
  'a schema change was undone': [
    [
      'CREATE TABLE t (id INTEGER PRIMARY KEY, pos INTEGER)',
      'CREATE UNIQUE INDEX u ON t (pos)',
      `CREATE TRIGGER b BEFORE UPDATE ON t WHEN new.pos > 0 BEGIN
         UPDATE t SET pos = -old.id WHERE id = old.id;
         UPDATE t SET pos = old.pos WHERE pos = new.pos AND id <> old.id; END`,
      'INSERT INTO t VALUES (1, 1), (2, 2)',
    ],
    [
      'SAVEPOINT s',
      'DROP INDEX u',
      'UPDATE t SET pos = 9 WHERE id = 1',
      'ROLLBACK TO s',
      'UPDATE t SET pos = 2 WHERE id = 1',
    ],
  ],
  'keys change and those that are taken are ignored': [
    ['CREATE TABLE t (id INTEGER PRIMARY KEY, pos INTEGER UNIQUE)', 'INSERT INTO t VALUES (1, 1), (2, 2), (3, 3)'],
    ['UPDATE OR IGNORE t SET id = 2, pos = 7 WHERE pos = 1', 'UPDATE OR IGNORE t SET id = id + 1 WHERE pos > 0'],
  ],
  'a list is reordered beside a column whose NULL is replaced by its default': [
    [
      `CREATE TABLE t (name TEXT PRIMARY KEY, pos INTEGER UNIQUE,
         n INTEGER NOT NULL ON CONFLICT REPLACE DEFAULT 0)`,
      "INSERT INTO t VALUES ('d', 4, 0), ('c', 3, 0), ('b', 2, 0), ('a', 1, 0)",
    ],
    ["UPDATE t SET pos = pos - 1 WHERE name >= 'a'"],
  ],
  'a list is reordered': [
    ['CREATE TABLE item (name TEXT PRIMARY KEY, position INTEGER UNIQUE)'],
    ["INSERT INTO item VALUES ('d', 4), ('c', 3), ('b', 2), ('a', 1)"],
    ["UPDATE item SET position = position - 1 WHERE name >= 'a'"],
    ["UPDATE OR IGNORE item SET position = position + 1 WHERE name >= 'b'"],
    ["UPDATE OR REPLACE item SET position = position + 1 WHERE name >= 'a'"],
  ],
  'triggers reorder lists': [
    [
      'CREATE TABLE item (name TEXT PRIMARY KEY, position INTEGER UNIQUE)',
      "INSERT INTO item VALUES ('d', 4), ('c', 3), ('b', 2), ('a', 1)",
      'CREATE TABLE command (n)',
      `CREATE TRIGGER move AFTER INSERT ON command BEGIN
         UPDATE item SET position = position - new.n WHERE name >= 'a';
         INSERT INTO item VALUES ('e' || new.n, 10 * new.n);
         UPDATE item SET rowid = rowid + 100 WHERE name = 'c';
         DELETE FROM item WHERE name = 'b'; END`,
      `CREATE TRIGGER gap AFTER DELETE ON item BEGIN
         UPDATE item SET position = position - 1 WHERE name > old.name; END`,
    ],
    ['INSERT INTO command VALUES (1)', 'INSERT INTO command VALUES (2) RETURNING n'],
    ["DELETE FROM item WHERE name = 'a'"],
  ],
  'a default that replaces NULL clashes in an index of an expression': [
    [
      `CREATE TABLE t (id INTEGER PRIMARY KEY, a TEXT NOT NULL ON CONFLICT REPLACE DEFAULT 'X',
         p INTEGER REFERENCES t (id) ON DELETE CASCADE)`,
      'CREATE UNIQUE INDEX i ON t (lower(a))',
      "INSERT INTO t VALUES (1, 'x', NULL), (2, 'y', 1)",
    ],
    ['INSERT OR REPLACE INTO t (id) VALUES (3)'],
  ],
  'a list is reordered beside a column that replaces rows': [
    [
      'CREATE TABLE t (k TEXT PRIMARY KEY, n TEXT UNIQUE ON CONFLICT REPLACE, pos INTEGER, UNIQUE (pos, k), UNIQUE (pos))',
    ],
    ["INSERT INTO t VALUES ('5', 'd', 4), ('3', 'c', 3), ('2', 'b', 2), ('1', 'a', 1)"],
    ["UPDATE t SET pos = pos - 1 WHERE n >= 'a'"],
    ["UPDATE OR IGNORE t SET k = 'x' WHERE n > 'a'"],
    ["UPDATE t SET n = 'a' WHERE n > 'a'"],
  ],
  'a tree is reordered whose rows go with their parent': [
    [
      `CREATE TABLE page (id INTEGER PRIMARY KEY, parent INTEGER REFERENCES page (id) ON DELETE CASCADE, name TEXT,
         position INTEGER UNIQUE)`,
      'CREATE INDEX i ON page (parent, name)',
      "INSERT INTO page VALUES (1, NULL, '', 0), (9, 1, 'a', 1), (8, 1, 'b', 2), (7, 1, 'c', 3), (6, 1, 'd', 4)",
    ],
    ['DELETE FROM page WHERE id = 9', 'UPDATE page SET position = position - 1 WHERE parent = 1'],
  ],
  'new values are computed from other rows of the table': [
    ['CREATE TABLE t (name TEXT PRIMARY KEY, n INTEGER) WITHOUT ROWID', 'CREATE INDEX i ON t (n)'],
    ["INSERT INTO t VALUES ('a', 9), ('b', 7), ('c', 8), ('d', 1)"],
    ['UPDATE t SET n = (SELECT max(n) FROM t) + 1 WHERE n > 5'],
  ],
  'a table gets a unique index, a trigger and another name after it was first written to': [
    ['CREATE TABLE t (id INTEGER PRIMARY KEY, n TEXT, p INTEGER REFERENCES t (id) ON DELETE CASCADE)'],
    ["INSERT INTO t VALUES (1, 'a', NULL), (2, 'b', 1), (3, 'c', 1)"],
    ['CREATE UNIQUE INDEX i ON t (n)', "UPDATE OR REPLACE t SET n = 'a' WHERE id = 2"],
    ['ALTER TABLE t RENAME TO u', "INSERT INTO u VALUES (4, 'd', NULL), (5, 'e', 4)"],
    ["UPDATE OR REPLACE u SET n = 'd' WHERE id = 5", 'DROP INDEX i', 'UPDATE u SET n = 1'],
  ],
};

for (const [what, transactions] of Object.entries(cases)) {
  test(`a replica holds what SQLite stores when ${what}`, () => {
    using comparison = new SqliteComparison();
    for (const statements of transactions) {
      comparison.runAndCompare(...statements);
    }
  });
}

test('values that have to be unique may move between rows within a statement', () => {
  using comparison = new SqliteComparison();
  comparison.runAndCompare(
    'CREATE TABLE t (id INTEGER PRIMARY KEY, n INTEGER UNIQUE, p INTEGER REFERENCES t (id) ON DELETE CASCADE)',
    `CREATE TRIGGER swap AFTER UPDATE OF p ON t WHEN new.p IS NULL BEGIN
       UPDATE t SET n = -n; UPDATE t SET n = iif(n = -1, 2, iif(n = -2, 1, -n)); END`,
    'INSERT INTO t VALUES (1, 1, 2), (2, 2, NULL), (3, 3, NULL)',
  );
  comparison.runAndCompare('UPDATE t SET p = NULL WHERE id = 1');
  assert.deepEqual(comparison.pair.queryReplica('SELECT n FROM t ORDER BY id'), [{ n: 2 }, { n: 1 }, { n: 3 }]);
});

test('an update that fails in SQLite because of the order of rows fails here, too', () => {
  using comparison = new SqliteComparison();
  comparison.runAndCompare('CREATE TABLE item (name TEXT PRIMARY KEY, position INTEGER UNIQUE)');
  comparison.runAndCompare("INSERT INTO item VALUES ('d', 4), ('c', 3), ('b', 2), ('a', 1)");
  const update = "UPDATE item SET position = position + 1 WHERE name >= 'a'";
  assert.deepEqual(comparison.run([update]), ['UNIQUE constraint failed: item.position', 0]);
  comparison.runAndCompare("UPDATE item SET position = 7 WHERE name = 'a'", "INSERT INTO item VALUES ('e', 1)");
});

test('a statement on such a table that fails leaves no trace in the transaction', () => {
  using comparison = new SqliteComparison();
  const { pair } = comparison;
  pair.run('CREATE TABLE t (id INTEGER PRIMARY KEY, n TEXT UNIQUE, p INTEGER REFERENCES t (id) ON DELETE CASCADE)');
  pair.run("INSERT INTO t VALUES (1, 'a', NULL), (2, 'b', 1)");
  pair.primary.begin();
  pair.primary.beginClient();
  assert.throws(() => pair.primary.run({ sql: "UPDATE t SET n = 'c'" }), { code: 'CONSTRAINT_VIOLATION' });
  pair.primary.run({ sql: "UPDATE t SET n = 'd' WHERE id = 2" });
  pair.apply(pair.primary.endClient());
  pair.primary.commit();
  pair.assertEqual();
  assert.deepEqual(pair.queryReplica('SELECT n FROM t ORDER BY id'), [{ n: 'a' }, { n: 'd' }]);
});

test('a trigger that reorders a table works although its rows do not fit into memory', () => {
  using pair = new ReplicatedPair({ maxHeldBytes: 100_000 });
  pair.run(
    'CREATE TABLE item (id INTEGER PRIMARY KEY, name TEXT UNIQUE, position INTEGER UNIQUE)',
    `CREATE TRIGGER gap AFTER DELETE ON item BEGIN
       UPDATE item SET position = position - 1 WHERE name > old.name; END`,
  );
  const add = (first: number, last: number) =>
    pair.run(`WITH RECURSIVE n (i) AS (SELECT ${first} UNION ALL SELECT i + 1 FROM n WHERE i < ${last})
              INSERT INTO item SELECT i, printf('%05d', 5000 - i), 5000 - i FROM n`);
  add(1, 100);
  pair.run('DELETE FROM item WHERE id = 9');
  add(101, 2000);
  pair.run('DELETE FROM item WHERE id = 10');
  assert.equal(pair.queryPrimary('SELECT 1 FROM item').length, 1998);
  pair.assertEqual();
});

for (const type of ['INTEGER', 'REAL', 'TEXT', 'BLOB']) {
  for (const value of ["'07'", '7.0', "x'31'", "(lower('7'))", '"x"']) {
    test(`a key that becomes its default instead of NULL is captured as it is stored: ${type} DEFAULT ${value}`, () => {
      using comparison = new SqliteComparison();
      for (const statement of [
        `CREATE TABLE t (a ${type} NOT NULL DEFAULT ${value} PRIMARY KEY, b NUMERIC REFERENCES t ON DELETE CASCADE) WITHOUT ROWID`,
        "INSERT INTO t (a) VALUES ('2'), ('a'), (8)",
        "UPDATE OR REPLACE t SET a = NULL WHERE a = 'a'",
        'UPDATE OR REPLACE t SET a = NULL WHERE a = 8',
        'INSERT OR REPLACE INTO t (a) VALUES (NULL)',
      ]) {
        comparison.runAndCompare(statement);
      }
    });
  }
}

test('collecting statistics and compacting change nothing about how rows are captured', () => {
  using pair = new ReplicatedPair();
  pair.run('CREATE TABLE t (a PRIMARY KEY, b) WITHOUT ROWID', 'INSERT INTO t VALUES (1, 1), (3, 3)');
  pair.run('UPDATE OR REPLACE t SET a = a + 1');
  pair.run('ANALYZE');
  pair.compact();
  pair.run("INSERT OR IGNORE INTO t (b) VALUES ('no key')");
  pair.run('UPDATE OR IGNORE t SET a = 4');
  pair.assertEqual();
});

test('an update that is too large for memory violates no constraint that holds in the order of its index', () => {
  using comparison = new SqliteComparison({ limits: { maxHeldBytes: 600 } });
  comparison.runAndCompare('CREATE TABLE t (k BLOB PRIMARY KEY, next TEXT UNIQUE)');
  comparison.runAndCompare('INSERT INTO t VALUES (1, 1)', "INSERT INTO t VALUES ('1', -1)");
  comparison.runAndCompare('UPDATE t SET k = next WHERE next < 2');
});

test('an update that is too large for memory keeps the order of its index', () => {
  using comparison = new SqliteComparison({ limits: { maxHeldBytes: 600 } });
  comparison.runAndCompare('CREATE TABLE t (k UNIQUE, position UNIQUE, total)');
  comparison.runAndCompare(...[3, 2, 1].map((i) => `INSERT INTO t VALUES (${i}, ${i}, ${i})`));
  for (const sql of [
    'UPDATE OR IGNORE t SET k = 9 WHERE position < 9',
    'UPDATE t SET total = (SELECT sum(total) FROM t AS o WHERE o.k <= t.k) WHERE position < 9',
  ]) {
    comparison.runAndCompare(sql);
  }
  comparison.runAndCompare('UPDATE OR IGNORE t SET k = k + 10 WHERE position < 9');
});

test('an update inside a trigger fails with the error that it has in the order of its index', () => {
  using comparison = new SqliteComparison();
  comparison.runAndCompare(
    'CREATE TABLE t (position UNIQUE, code NOT NULL UNIQUE, next)',
    'CREATE TABLE run (at)',
    'CREATE TRIGGER recode AFTER INSERT ON run BEGIN UPDATE t SET code = next WHERE position > 0; END',
    "INSERT INTO t VALUES (2, 'a', NULL), (1, 'b', 'a')",
  );
  assert.deepEqual(comparison.run(['INSERT INTO run VALUES (1)']), ['UNIQUE constraint failed: t.code', 0]);
  comparison.runAndCompare("UPDATE t SET next = iif(code = 'a', 'b', NULL)");
  assert.deepEqual(comparison.run(['INSERT INTO run VALUES (1)']), ['NOT NULL constraint failed: t.code', 0]);
});

for (const action of ['UPDATE SET n = n + 1', 'NOTHING']) {
  test(`INSERT OR REPLACE with ON CONFLICT (id) DO ${action} does not log the row that it keeps as replaced`, () => {
    using pair = new ReplicatedPair();
    pair.run('CREATE TABLE t (id INTEGER PRIMARY KEY, n)', 'INSERT INTO t VALUES (1, 1)');
    pair.run(`INSERT OR REPLACE INTO t VALUES (1, 5) ON CONFLICT (id) DO ${action}`);
    pair.assertEqual();
  });
}

test('a value that a STRICT table does not store can have any type, also after a REPLACE has added BEFORE triggers', () => {
  using pair = new ReplicatedPair();
  pair.run('CREATE TABLE t (id INTEGER PRIMARY KEY, n INTEGER) STRICT', 'REPLACE INTO t VALUES (1, 1)');
  const upsert = pair.run("INSERT INTO t VALUES (2, 2), (1, 'x') ON CONFLICT DO UPDATE SET n = n + 10");
  assert.deepEqual([upsert.changes, upsert.lastInsertRowid], [2, 2n]);
  assert.equal(pair.run("INSERT OR IGNORE INTO t VALUES (1, 'x')").changes, 0);
  assert.throws(() => pair.run("INSERT INTO t VALUES (1, 'x')"), /UNIQUE constraint failed/);
  assert.throws(() => pair.run("REPLACE INTO t VALUES (1, 'x')"), /cannot store TEXT/);
  assert.deepEqual(pair.queryReplica('SELECT n FROM t'), [{ n: 11 }, { n: 2 }]);
});

test('an exhausted AUTOINCREMENT counter undoes its whole statement, and keeps the earlier ones', () => {
  using comparison = new SqliteComparison();
  comparison.runAndCompare('CREATE TABLE t (id INTEGER PRIMARY KEY AUTOINCREMENT, a)');
  const outcomes = comparison.run([
    'INSERT INTO t VALUES (9223372036854775806, 1)',
    'INSERT OR IGNORE INTO t (a) VALUES (2), (3)',
    'INSERT INTO t VALUES (1, 4)',
  ]);
  assert.deepEqual(outcomes, [1, 'database or disk is full', 1, 0]);
  comparison.assertEqual();
});
