import assert from 'node:assert/strict';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { ReplicatedPair } from './testing/replicated-pair.ts';
import { SqliteComparison } from './testing/sqlite-comparison.ts';

test('cascades arrive as the changes they made, and are not made again', () => {
  using pair = new ReplicatedPair();
  pair.run(
    'CREATE TABLE p (id INTEGER PRIMARY KEY, code TEXT UNIQUE)',
    'CREATE TABLE c (id INTEGER PRIMARY KEY, p REFERENCES p (id) ON DELETE CASCADE ON UPDATE CASCADE)',
    'CREATE TABLE n (id INTEGER PRIMARY KEY, code TEXT REFERENCES p (code) ON DELETE SET NULL ON UPDATE CASCADE)',
    'CREATE TABLE d (id INTEGER PRIMARY KEY, p DEFAULT 1 REFERENCES p (id) ON DELETE SET DEFAULT ON UPDATE CASCADE)',
    'CREATE TABLE gone (c INTEGER)',
    'CREATE TRIGGER g AFTER DELETE ON c BEGIN INSERT INTO gone VALUES (old.id); END',
  );
  pair.run("INSERT INTO p VALUES (1, 'a'), (2, 'b'), (3, 'c')", 'INSERT INTO c VALUES (1, 1), (2, 2), (3, 2)');
  pair.run("INSERT INTO n VALUES (1, 'b'), (2, 'c')", 'INSERT INTO d VALUES (1, 2), (2, 3)');
  pair.run('DELETE FROM p WHERE id = 2', "UPDATE p SET id = 30, code = 'z' WHERE id = 3");
  pair.assertEqual();
  assert.deepEqual(pair.queryReplica('SELECT * FROM n'), [
    { id: 1, code: null },
    { id: 2, code: 'z' },
  ]);
  assert.deepEqual(pair.queryReplica('SELECT p FROM d'), [{ p: 1 }, { p: 30 }]);
  assert.equal(pair.queryReplica('SELECT count(*) AS n FROM gone')[0]?.n, 2);
});

test('cascades within one table replay, also where a row refers to itself', () => {
  using pair = new ReplicatedPair();
  pair.run(
    `CREATE TABLE t (id INTEGER PRIMARY KEY, parent INTEGER REFERENCES t (id) ON DELETE CASCADE ON UPDATE CASCADE,
       touched INTEGER DEFAULT 0)`,
    'CREATE TABLE log (id, parent)',
    'CREATE TRIGGER g AFTER UPDATE OF parent ON t BEGIN UPDATE t SET touched = touched + 1 WHERE id = new.parent; END',
  );
  pair.run('INSERT INTO t (id, parent) VALUES (1, 1), (2, 1), (3, 2), (4, 3), (5, NULL)');
  pair.run('UPDATE t SET id = 10 WHERE id = 1', 'UPDATE t SET id = 20 WHERE id = 2');
  pair.assertEqual();
  pair.run('DELETE FROM t WHERE id = 20');
  pair.assertEqual();
  pair.run('DELETE FROM t WHERE id = 10');
  pair.assertEqual();
  assert.deepEqual(pair.queryReplica('SELECT id FROM t'), [{ id: 5 }]);
});

test('a cascade that takes over a UNIQUE value which its parent gave up replays', () => {
  using pair = new ReplicatedPair();
  pair.run('CREATE TABLE t (id INTEGER PRIMARY KEY, parent INTEGER UNIQUE REFERENCES t (id) ON UPDATE CASCADE)');
  pair.run('INSERT INTO t VALUES (5, NULL), (7, NULL), (1, 7), (9, 1)', 'DELETE FROM t WHERE id = 5');
  pair.run('UPDATE t SET id = 6, parent = 9 WHERE id = 1', 'UPDATE t SET id = 7 WHERE id = 7');
  pair.assertEqual();
});

test('REPLACE of a parent row takes its children along', () => {
  using pair = new ReplicatedPair();
  pair.run(
    'CREATE TABLE p (id INTEGER PRIMARY KEY, a)',
    'CREATE TABLE c (id INTEGER PRIMARY KEY, p REFERENCES p (id) ON DELETE CASCADE)',
  );
  pair.run('INSERT INTO p VALUES (1, 1), (2, 2)', 'INSERT INTO c VALUES (1, 1), (2, 2), (3, 1)');
  pair.run('REPLACE INTO p VALUES (1, 5)');
  pair.assertEqual();
  assert.deepEqual(pair.queryReplica('SELECT id FROM c'), [{ id: 2 }]);
});

test('a key that replaces another row is passed on to the rows that refer to it', () => {
  using pair = new ReplicatedPair();
  pair.run('CREATE TABLE t (id INTEGER PRIMARY KEY, parent REFERENCES t (id) ON UPDATE CASCADE ON DELETE CASCADE)');
  pair.run('INSERT INTO t VALUES (1, 1), (2, 1), (3, NULL)');
  pair.run('UPDATE OR REPLACE t SET id = 2 WHERE id = 1');
  pair.assertEqual();
  assert.deepEqual(pair.queryReplica('SELECT * FROM t'), [
    { id: 2, parent: 2 },
    { id: 3, parent: null },
  ]);
  pair.run(
    'UPDATE OR REPLACE t SET parent = 3 WHERE id = 2',
    'UPDATE t SET id = 9 WHERE id = 2',
    'REPLACE INTO t VALUES (9, 3)',
  );
  pair.assertEqual();
});

test('dropping a parent table carries out its cascades on the replica too', () => {
  using pair = new ReplicatedPair();
  pair.run(
    'CREATE TABLE p (id INTEGER PRIMARY KEY, p REFERENCES p (id) ON DELETE CASCADE)',
    'CREATE TABLE c (id INTEGER PRIMARY KEY, p REFERENCES p (id) ON DELETE CASCADE)',
    'CREATE TABLE n (id INTEGER PRIMARY KEY, p REFERENCES p (id) ON DELETE SET NULL)',
    'CREATE TABLE audit (id)',
    'CREATE TRIGGER g AFTER DELETE ON c BEGIN INSERT INTO audit VALUES (old.id); END',
  );
  pair.run(
    'INSERT INTO p VALUES (1, NULL), (2, 1)',
    'INSERT INTO c VALUES (1, 1), (2, 2)',
    'INSERT INTO n VALUES (1, 2)',
  );
  pair.run('INSERT INTO p VALUES (3, 1)', 'DROP TABLE p');
  pair.assertEqual();
  assert.deepEqual(pair.queryReplica('SELECT * FROM c'), []);
  assert.deepEqual(pair.queryReplica('SELECT * FROM n'), [{ id: 1, p: null }]);
  assert.equal(pair.queryReplica('SELECT count(*) AS n FROM audit')[0]?.n, 2);
});

test('a parent table with restricted children cannot be dropped, and nothing of the attempt remains', () => {
  using pair = new ReplicatedPair();
  pair.run(
    'CREATE TABLE p (id INTEGER PRIMARY KEY)',
    'CREATE TABLE c (id INTEGER PRIMARY KEY, p REFERENCES p (id) ON DELETE CASCADE)',
    'CREATE TABLE r (p REFERENCES p (id) ON DELETE RESTRICT)',
    'INSERT INTO p VALUES (1)',
    'INSERT INTO c VALUES (1, 1)',
    'INSERT INTO r VALUES (1)',
  );
  pair.primary.begin();
  pair.primary.beginClient();
  assert.throws(() => pair.primary.run({ sql: 'DROP TABLE p' }), { code: 'CONSTRAINT_VIOLATION' });
  pair.primary.run({ sql: 'INSERT INTO p VALUES (2)' });
  pair.apply(pair.primary.endClient());
  pair.primary.commit();
  pair.assertEqual();
  assert.deepEqual(pair.queryReplica('SELECT id FROM c'), [{ id: 1 }]);
});

const deferred = [
  'CREATE TABLE p (id INTEGER PRIMARY KEY, code TEXT COLLATE NOCASE UNIQUE, a INT, b INT, UNIQUE (a, b))',
  'CREATE TABLE c (id INTEGER PRIMARY KEY, p REFERENCES p (id) DEFERRABLE INITIALLY DEFERRED)',
  'CREATE TABLE k (code TEXT REFERENCES p (code) DEFERRABLE INITIALLY DEFERRED)',
  'CREATE TABLE m (a INT, b INT, FOREIGN KEY (a, b) REFERENCES p (a, b) DEFERRABLE INITIALLY DEFERRED)',
  'CREATE TABLE i (p REFERENCES p (id))',
  "INSERT INTO p VALUES (1, 'One', 1, 1), (2, 'Two', 2, 2), (3, 'Three', 3, 3)",
  'INSERT INTO c VALUES (1, 1)',
  "INSERT INTO k VALUES ('ONE')",
  'INSERT INTO m VALUES (2, 2), (NULL, 99)',
];

test('a deferred foreign key may be broken inside a transaction and must hold at its end', () => {
  using pair = new ReplicatedPair();
  pair.run(...deferred);
  pair.run('INSERT INTO c VALUES (2, 50)', 'INSERT INTO p (id) VALUES (50)');
  pair.run('DELETE FROM p WHERE id = 1', "INSERT INTO p VALUES (1, 'oNe', 1, 1)");
  pair.run('UPDATE p SET id = 60 WHERE id = 50', 'UPDATE c SET p = 60 WHERE p = 50');
  pair.run('UPDATE p SET b = 20 WHERE b = 2', 'UPDATE m SET b = 20 WHERE b = 2');
  pair.run('INSERT INTO m VALUES (7, NULL)', "UPDATE p SET code = 'ONE' WHERE id = 1");
  pair.assertEqual();
});

for (const [name, ...statements] of [
  ['a child without a parent', 'INSERT INTO c VALUES (9, 99)'],
  ['a child that moves to a missing parent', 'UPDATE c SET p = 99'],
  ['a parent deleted under its child', 'DELETE FROM p WHERE id = 1'],
  ['a parent with another key', 'UPDATE p SET id = 99 WHERE id = 1'],
  ['a parent found by another collation', "UPDATE p SET code = 'other' WHERE id = 1", 'DELETE FROM c'],
  ['a part of a parent key', 'UPDATE p SET b = 99 WHERE id = 2'],
  ['a parent that was replaced', "REPLACE INTO p VALUES (9, 'one', 9, 9)"],
  ['a child beside a schema change', 'CREATE TABLE other (a)', 'INSERT INTO c VALUES (9, 99)'],
  ['a parent table dropped', 'DELETE FROM i', 'DELETE FROM m', 'DELETE FROM k', 'DROP TABLE p'],
] as const) {
  test(`a deferred foreign key refuses at the end of the transaction: ${name}`, () => {
    using pair = new ReplicatedPair();
    pair.run(...deferred);
    assert.throws(() => pair.run(...statements), { code: 'CONSTRAINT_VIOLATION', message: /FOREIGN KEY/ });
    pair.run('INSERT INTO c VALUES (7, 2)');
    pair.assertEqual();
  });
}

test('PRAGMA defer_foreign_keys counts for its own transaction only', () => {
  using pair = new ReplicatedPair();
  pair.run(...deferred);
  pair.run('PRAGMA defer_foreign_keys = ON', 'INSERT INTO i VALUES (70)', 'INSERT INTO p (id) VALUES (70)');
  assert.throws(() => pair.run('PRAGMA defer_foreign_keys = ON', 'INSERT INTO i VALUES (71)'), {
    code: 'CONSTRAINT_VIOLATION',
  });
  pair.primary.begin();
  for (const end of ['endClient', 'abortClient'] as const) {
    pair.primary.beginClient();
    pair.primary.run({ sql: 'PRAGMA defer_foreign_keys = ON' });
    pair.primary[end]();
    pair.primary.beginClient();
    assert.throws(() => pair.primary.run({ sql: 'INSERT INTO i VALUES (72)' }), { code: 'CONSTRAINT_VIOLATION' });
    pair.primary.abortClient();
  }
  pair.primary.commit();
  pair.assertEqual();
});

test('a BEFORE trigger that would make SQLite miscount deferred violations is refused', () => {
  using pair = new ReplicatedPair();
  pair.run(...deferred, 'CREATE TABLE audit (a)');
  const own = 'CREATE TRIGGER g BEFORE DELETE ON c BEGIN UPDATE c SET p = NULL WHERE id = old.id; END';
  assert.throws(() => pair.run(own), { code: 'UNSUPPORTED_STATEMENT', hint: /AFTER/ });
  const parent = 'CREATE TRIGGER g BEFORE UPDATE OF id ON "P" BEGIN DELETE FROM p WHERE id = new.id; END';
  assert.throws(() => pair.run(parent), { code: 'UNSUPPORTED_STATEMENT' });
  pair.run('ALTER TABLE c ADD COLUMN begin');
  const keyword = 'CREATE TRIGGER g BEFORE UPDATE OF begin ON c BEGIN UPDATE c SET p = NULL WHERE id = old.id; END';
  assert.throws(() => pair.run(keyword), { code: 'UNSUPPORTED_STATEMENT' });
  pair.run(
    'CREATE TRIGGER a BEFORE DELETE ON c BEGIN INSERT INTO audit SELECT p FROM c; END',
    'CREATE TRIGGER b BEFORE INSERT ON c BEGIN DELETE FROM c WHERE id = new.id; END',
    'CREATE TRIGGER d AFTER DELETE ON c BEGIN UPDATE c SET p = NULL; END',
    'CREATE TRIGGER e BEFORE DELETE ON i BEGIN UPDATE i SET p = 2; END',
  );
  pair.run('DELETE FROM c', 'INSERT INTO c (id, p) VALUES (1, 3)', 'INSERT INTO i VALUES (1)', 'DELETE FROM i');
  pair.assertEqual();
});

test('a violation of one client does not fail the group of the others', () => {
  using pair = new ReplicatedPair();
  pair.run(...deferred);
  pair.primary.begin();
  pair.primary.beginClient();
  pair.primary.run({ sql: 'INSERT INTO c VALUES (8, 98)' });
  assert.throws(() => pair.primary.endClient(), { code: 'CONSTRAINT_VIOLATION' });
  pair.primary.abortClient();
  pair.primary.beginClient();
  pair.primary.run({ sql: 'INSERT INTO c VALUES (8, 2)' });
  const captured = pair.primary.endClient();
  pair.primary.commit();
  pair.apply(captured);
  pair.assertEqual();
});

/** Runs each transaction as a client of one group. @returns whether it was accepted */
function runGroup(pair: ReplicatedPair, ...clients: (readonly string[])[]): boolean[] {
  const { primary } = pair;
  primary.begin();
  const captured = clients.map((statements) => {
    primary.beginClient();
    try {
      for (const sql of statements) {
        primary.run({ sql });
      }
      return primary.endClient();
    } catch (error) {
      assert.equal((error as { code: string }).code, 'CONSTRAINT_VIOLATION');
      primary.abortClient();
      return undefined;
    }
  });
  primary.commit();
  for (const transaction of captured) {
    if (transaction !== undefined) {
      pair.apply(transaction);
    }
  }
  pair.assertEqual();
  return captured.map((transaction) => transaction !== undefined);
}

const orphans = [
  'CREATE TABLE parent (id INTEGER PRIMARY KEY)',
  `CREATE TABLE child (id INTEGER PRIMARY KEY, p INTEGER REFERENCES parent DEFERRABLE INITIALLY DEFERRED, n TEXT)`,
  "INSERT INTO child VALUES (1, 77, 'a'), (2, 77, 'b'), (3, 77, 'c')",
];

test('what the COMMIT of SQLite would refuse is refused at the end of its own transaction: rows that had no parent before', () => {
  using pair = new ReplicatedPair();
  pair.runWith({ foreignKeys: false }, ...orphans);
  const written = ["UPDATE child SET p = 77, n = 'z' WHERE id = 1"];
  const other = ["UPDATE child SET n = 'z' WHERE id = 1"];
  const moved = ['DELETE FROM child WHERE id = 1', 'CREATE TABLE x (y)'];
  const added = ['CREATE TABLE z (y)', "INSERT INTO child VALUES (4, 78, 'd')"];
  const both = ['INSERT INTO parent VALUES (5)', "INSERT INTO child VALUES (6, 5, 'f')"];
  assert.deepEqual(runGroup(pair, written, other, moved, added, both), [false, true, true, false, true]);
});

test('rows that get a parent do not make up for others that have none, as in SQLite', () => {
  using pair = new ReplicatedPair();
  pair.runWith({ foreignKeys: false }, ...orphans);
  using plain = new DatabaseSync(':memory:');
  plain.exec(`PRAGMA foreign_keys = OFF; ${orphans.join(';')}; PRAGMA foreign_keys = ON`);
  const adopts = ["INSERT INTO child VALUES (4, 99, 'd')", 'INSERT INTO parent VALUES (77)'];
  plain.exec(`BEGIN; ${adopts.join(';')}`);
  assert.throws(() => plain.exec('COMMIT'), /FOREIGN KEY/);
  const adds = ["INSERT INTO child VALUES (5, 98, 'e')"];
  assert.deepEqual(runGroup(pair, adopts, adds, ['INSERT INTO parent VALUES (77)']), [false, false, true]);
});

test('a deferred foreign key within a table compares as SQLite does, whatever the types of its columns', () => {
  using comparison = new SqliteComparison();
  for (const [child, parent] of [
    ['INTEGER', 'TEXT'],
    ['TEXT', 'INTEGER'],
    ['BLOB', 'TEXT COLLATE NOCASE'],
    ['REAL', ''],
  ]) {
    comparison.run([
      `CREATE TABLE o (k ${parent} PRIMARY KEY, c ${child} REFERENCES o (k) DEFERRABLE INITIALLY DEFERRED)`,
    ]);
    for (const values of ["'4', 4", "5, '5'", "'a', 'A'", "'6.0', 6", '7, 7.0', "x'38', '8'", '9, NULL']) {
      comparison.run([`INSERT INTO o VALUES (${values})`]);
      comparison.run(['UPDATE o SET k = k, c = c']);
      comparison.assertEqual();
    }
    comparison.run(['DROP TABLE o']);
  }
});

test('TEMP tables violate nothing once they are gone, and hide no violation of other tables', () => {
  using pair = new ReplicatedPair();
  pair.run('CREATE TABLE parent (id INTEGER PRIMARY KEY)', 'CREATE TABLE child (p REFERENCES parent)');
  const parent = 'CREATE TEMP TABLE tp (id INTEGER PRIMARY KEY)';
  const child = 'CREATE TEMP TABLE tc (p REFERENCES tp DEFERRABLE INITIALLY DEFERRED)';
  const rows = ['INSERT INTO tp VALUES (1)', 'INSERT INTO tc VALUES (1), (1), (2)'];
  const violation = ['PRAGMA defer_foreign_keys = ON', 'INSERT INTO child VALUES (5)'];
  const clients = [
    [parent, child, ...rows],
    [parent, child, ...violation, ...rows],
    [child, parent, ...rows],
    [child, parent, ...rows, ...violation],
    ['INSERT INTO child VALUES (6)'],
    ['INSERT INTO parent VALUES (6)', 'INSERT INTO child VALUES (6)'],
  ];
  assert.deepEqual(runGroup(pair, ...clients), [true, false, true, false, false, true]);
});

test('without foreign keys nothing is enforced, acted on or checked, and afterwards they are in force again', () => {
  using pair = new ReplicatedPair();
  pair.run(
    'CREATE TABLE parent (id INTEGER PRIMARY KEY)',
    'CREATE TABLE child (p REFERENCES parent (id) ON DELETE CASCADE DEFERRABLE INITIALLY DEFERRED)',
  );
  pair.run('INSERT INTO parent VALUES (1), (2)', 'INSERT INTO child VALUES (1), (2)');
  pair.runWith(
    { foreignKeys: false },
    'CREATE TABLE next (id INTEGER PRIMARY KEY, x)',
    'INSERT INTO next (id) SELECT id FROM parent',
    'DROP TABLE parent',
    'ALTER TABLE next RENAME TO parent',
  );
  pair.runWith({ foreignKeys: false }, 'DELETE FROM parent WHERE id = 2', 'INSERT INTO child VALUES (3)');
  pair.assertEqual();
  assert.deepEqual(pair.queryReplica('SELECT p FROM child'), [{ p: 1 }, { p: 2 }, { p: 3 }]);
  assert.throws(() => pair.run('INSERT INTO child VALUES (9)'), { code: 'CONSTRAINT_VIOLATION' });
  pair.run('DELETE FROM parent WHERE id = 1');
  pair.assertEqual();
  assert.deepEqual(pair.queryReplica('SELECT p FROM child'), [{ p: 2 }, { p: 3 }]);
});

test('a statement that ran without foreign keys carries out their actions on replicas when they are on again', () => {
  using pair = new ReplicatedPair();
  pair.run(
    'CREATE TABLE parent (id INTEGER PRIMARY KEY)',
    'CREATE TABLE child (id INTEGER PRIMARY KEY, p INTEGER REFERENCES parent ON DELETE CASCADE)',
    'INSERT INTO parent VALUES (1), (2)',
    'INSERT INTO child VALUES (1, 1), (2, 2)',
  );
  pair.swapRoles();
  const sql = 'DELETE FROM parent WHERE id = ?';
  pair.primary.begin({ foreignKeys: false });
  pair.primary.beginClient();
  pair.primary.run({ sql, parameters: [99] });
  pair.apply(pair.primary.endClient());
  pair.primary.commit();
  pair.run([sql, [1]]);
  pair.assertEqual();
  assert.deepEqual(pair.queryReplica('SELECT id FROM child'), [{ id: 2 }]);
});

const unusable = ['parent (name)', 'parent', 'parent (nothing)', 'parent (name, code)', 'nowhere (id)', 'seen (name)'];

for (const reference of unusable) {
  for (const rule of ['', ' DEFERRABLE INITIALLY DEFERRED', ' ON UPDATE CASCADE ON DELETE CASCADE']) {
    test(`a foreign key without a unique parent key does what it does in SQLite: ${reference}${rule}`, () => {
      using comparison = new SqliteComparison();
      const both = (...statements: string[]) => {
        comparison.run(statements);
        comparison.assertEqual();
      };
      both('CREATE TABLE parent (name TEXT, code)', 'CREATE VIEW seen AS SELECT * FROM parent');
      both(`CREATE TABLE child (x, name TEXT${reference.includes(',') ? ', code, FOREIGN KEY (name, code)' : ''}
        REFERENCES ${reference}${rule})`);
      both('CREATE TABLE other (x)', `ALTER TABLE other ADD COLUMN y TEXT REFERENCES ${reference}${rule}`);
      both("INSERT INTO parent VALUES ('a', 1)");
      both("INSERT OR IGNORE INTO parent VALUES ('b', x'00') RETURNING rowid");
      both("INSERT INTO parent SELECT 'c', 3");
      both("UPDATE parent SET code = 7 WHERE name = 'a'", 'UPDATE parent SET name = name');
      both('PRAGMA defer_foreign_keys = ON', 'CREATE TABLE more (x)');
      both("INSERT INTO child (name) VALUES ('a')");
      both('DELETE FROM parent');
      both('CREATE UNIQUE INDEX by_name ON parent (name)', 'CREATE UNIQUE INDEX by_both ON parent (name, code)');
      both("INSERT INTO child (name) VALUES ('a')");
      both("UPDATE parent SET name = 'z' WHERE name = 'a'");
      both('DROP TABLE child', 'DROP TABLE other', 'DROP TABLE parent');
    });
  }
}

test('a new row without a parent is refused, also where SQLite would take it for the parent of another one', () => {
  using comparison = new SqliteComparison();
  comparison.runAndCompare(
    'CREATE TABLE t (a BLOB PRIMARY KEY, e REAL REFERENCES t (a))',
    'INSERT INTO t VALUES (1, 1)',
  );
  const refused = 'FOREIGN KEY constraint failed';
  assert.deepEqual(comparison.run(["INSERT INTO t VALUES ('01', 3)", "UPDATE t SET a = '01', e = 3"]), [
    refused,
    refused,
    0,
  ]);
  comparison.runAndCompare("INSERT INTO t VALUES ('01', 1)", "UPDATE t SET e = NULL WHERE a = '01'");
});

test('a parent can be dropped although its action changes a table whose keys SQLite converts', () => {
  using comparison = new SqliteComparison();
  comparison.runAndCompare(
    'CREATE TABLE parent (id INTEGER PRIMARY KEY)',
    'CREATE TABLE child (k REAL PRIMARY KEY, own NUMERIC REFERENCES child, p TEXT REFERENCES parent ON DELETE SET NULL)',
    'INSERT INTO parent VALUES (2)',
    "INSERT INTO child VALUES (4, 4, '2')",
  );
  comparison.runAndCompare('DROP TABLE parent');
});

test('without foreign keys, a table may refer to a key of its own that does not exist', () => {
  for (const key of ['t', 't (missing)']) {
    using pair = new ReplicatedPair();
    pair.run(`CREATE TABLE t (a INT, b TEXT REFERENCES ${key})`);
    pair.primary.begin({ foreignKeys: false });
    pair.primary.beginClient();
    assert.equal(pair.primary.run({ sql: "INSERT INTO t VALUES (1, '1')" }).changes, 1);
    pair.apply(pair.primary.endClient());
    pair.primary.commit();
    pair.assertEqual();
  }
});

test('an update that leaves every row with its parent is accepted, also where SQLite would miscount them', () => {
  using comparison = new SqliteComparison();
  comparison.runAndCompare(
    'CREATE TABLE t (a PRIMARY KEY, b NUMERIC REFERENCES t (a) ON DELETE SET NULL)',
    "INSERT INTO t (a) VALUES (-1), (1), ('A'), ('2')",
    "UPDATE OR REPLACE t SET a = a + 1, b = '01'",
  );
});

test('a new row without a parent is refused, also where SQLite would take it for the parent of a row of another table', () => {
  for (const storage of ['', ' WITHOUT ROWID']) {
    using comparison = new SqliteComparison();
    comparison.runAndCompare(
      `CREATE TABLE a (k PRIMARY KEY, b INT REFERENCES b (k))${storage}`,
      'CREATE TABLE b (k INT PRIMARY KEY, a INT REFERENCES a (k) ON DELETE CASCADE)',
      'INSERT INTO a (k) VALUES (2)',
      'INSERT INTO b VALUES (3, 2)',
      "INSERT INTO a VALUES ('2', 3)",
    );
    const refused = 'FOREIGN KEY constraint failed';
    assert.deepEqual(comparison.run(["INSERT INTO a VALUES ('02', 6)", "UPDATE a SET k = '02', b = 6 WHERE k = 2"]), [
      refused,
      refused,
      0,
    ]);
  }
});

test('single rows can be written to a parent that lacks the key of its children, as in SQLite', () => {
  using comparison = new SqliteComparison();
  comparison.runAndCompare(
    'CREATE TABLE keyed (k PRIMARY KEY, v) WITHOUT ROWID',
    'CREATE TABLE numbered (k UNIQUE, v)',
    'CREATE TABLE heap (k, v)',
    'CREATE TABLE child (a REFERENCES keyed (missing), b REFERENCES numbered (v), c REFERENCES heap (k))',
  );
  for (const table of ['keyed', 'numbered']) {
    const insert = `INSERT INTO ${table} VALUES (1, 1)`;
    comparison.runAndCompare(insert, `INSERT INTO ${table} VALUES (2, 2)`);
    comparison.runAndCompare(`${insert} ON CONFLICT DO NOTHING`, `${insert} ON CONFLICT DO UPDATE SET k = 3`);
    const [replaced] = comparison.run([`REPLACE INTO ${table} VALUES (2, 4)`]);
    assert.match(String(replaced), /^foreign key mismatch/);
  }
  comparison.runAndCompare('INSERT INTO heap VALUES (1, 1)');
  comparison.runAndCompare('REPLACE INTO heap VALUES (1, 1)');
});

test('a parent without the key of its children takes a row that exceeds the memory of a statement', () => {
  using pair = new ReplicatedPair({ maxHeldBytes: 1000 });
  pair.run(
    'CREATE TABLE keyed (k PRIMARY KEY) WITHOUT ROWID',
    'CREATE TABLE heap (k)',
    'CREATE TABLE child (a REFERENCES keyed (missing), b REFERENCES heap (k))',
  );
  for (const table of ['keyed', 'heap']) {
    pair.run(`INSERT INTO ${table} VALUES (zeroblob(2000))`);
    assert.deepEqual(pair.queryReplica(`SELECT length(k) AS bytes FROM ${table}`), [{ bytes: 2000 }]);
  }
});
