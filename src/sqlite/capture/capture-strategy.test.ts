import assert from 'node:assert/strict';
import { test } from 'node:test';
import { rowItems } from '../encoding/operation-format.ts';
import { rowChanges } from '../operations/row-changes.ts';
import { ReplicatedPair, type Sql } from '../testing/replicated-pair.ts';
import { testFunction } from '../testing/test-function.ts';

const cascade = [
  'CREATE TABLE author (id INTEGER PRIMARY KEY)',
  'CREATE TABLE note (id INTEGER PRIMARY KEY, author REFERENCES author ON DELETE CASCADE, text)',
  'INSERT INTO author VALUES (1), (2)',
  "INSERT INTO note VALUES (1, 1, 'tea'), (2, 2, 'milk')",
];

/** A table, and what a trigger does to it for each deleted note. */
const effectsOfDrop = {
  FTS5: ['VIRTUAL TABLE x USING fts5(text)', 'INSERT INTO x VALUES (old.text)'],
  FTS4: ['VIRTUAL TABLE x USING fts4(text)', 'INSERT INTO x VALUES (old.text)'],
  'an AUTOINCREMENT table': [
    'TABLE x (id INTEGER PRIMARY KEY AUTOINCREMENT, a UNIQUE)',
    'INSERT OR IGNORE INTO x (a) VALUES (1)',
  ],
  sqlite_sequence: [
    'TABLE x (id INTEGER PRIMARY KEY AUTOINCREMENT)',
    "INSERT INTO sqlite_sequence VALUES ('x' || old.id, 7)",
  ],
  'a table by REPLACE': ['TABLE x (a UNIQUE, b)', 'INSERT OR REPLACE INTO x VALUES (1, old.text)'],
  'the dropped table': ['TABLE x (a)', 'DELETE FROM author; INSERT INTO x VALUES (old.id)'],
};

for (const [name, [table, effect]] of Object.entries(effectsOfDrop)) {
  test(`what DROP TABLE writes to ${name} through a cascade and a trigger is logged`, () => {
    for (const maxHeldBytes of [undefined, 200]) {
      using pair = new ReplicatedPair(name.includes('REPLACE') ? {} : { maxHeldBytes });
      pair.run(...cascade, `CREATE ${table}`, `CREATE TRIGGER gone AFTER DELETE ON note BEGIN ${effect}; END`);
      pair.run('DROP TABLE author');
      assert.deepEqual(pair.queryReplica('SELECT * FROM note'), []);
      pair.assertEqual();
    }
  });
}

test('the log has the value that SQLite has stored for a parameter, not the parameter', () => {
  using pair = new ReplicatedPair();
  pair.run('CREATE TABLE t (a INTEGER, b TEXT, c REAL, d NUMERIC, e)');
  const logged = (sql: Sql) => Buffer.from(pair.capture(sql).captured.operations).toString('hex');
  for (const value of ['12\0', ' 7 ', '1e3', '0x10', '7.0', 12n, 0.1 + 0.2, 2 ** 63]) {
    const inserted = logged(['INSERT INTO t VALUES (?, ?, ?, ?, ?)', [value, value, value, value, value]]);
    pair.capture('CREATE TABLE stored AS SELECT * FROM t', 'DELETE FROM t');
    assert.equal(inserted, logged('INSERT INTO t SELECT * FROM stored'), JSON.stringify(String(value)));
    pair.capture('DROP TABLE stored', 'DELETE FROM t');
  }
});

/** The keys of the rows that the last record deletes or changes. */
function replacedKeys(pair: ReplicatedPair): number[] {
  const changes = rowChanges(pair.captured.at(-1)?.operations ?? new Uint8Array());
  return changes.flatMap(({ change }) => (change.kind === rowItems.insert ? [] : [Number(change.key[0])])).toArray();
}

test('REPLACE with an automatic id keeps the row -1, and REPLACE of that row logs its old content', () => {
  for (const maxHeldBytes of [undefined, 1500]) {
    using pair = new ReplicatedPair({ maxHeldBytes });
    pair.run('CREATE TABLE customer (id INTEGER PRIMARY KEY, tenant INTEGER, name TEXT, UNIQUE (tenant, id))');
    pair.run("INSERT INTO customer VALUES (-1, 1, 'unknown')");
    pair.run(['INSERT OR REPLACE INTO customer (tenant, name) VALUES (?, ?)', [1, 'Ada']]);
    assert.deepEqual(replacedKeys(pair), []);
    pair.run('CREATE TABLE other (a)', "REPLACE INTO customer VALUES (-1, 2, 'nobody')");
    assert.deepEqual(replacedKeys(pair), [-1]);
    pair.assertEqual();
  }
});

const uniqueFromId = {
  'a generated column': ['CREATE TABLE t (id INTEGER PRIMARY KEY, a, half AS (id % 4), slot AS (half % 2) UNIQUE)'],
  'an expression': ['CREATE TABLE t (id INTEGER PRIMARY KEY, a)', 'CREATE UNIQUE INDEX slot ON t (abs("ID") % 2)'],
};

for (const [name, schema] of Object.entries(uniqueFromId)) {
  test(`REPLACE logs the deleted row if ${name} computes a unique value from the automatic id`, () => {
    using pair = new ReplicatedPair();
    pair.run(...schema, "INSERT INTO t (a) VALUES ('one'), ('two')");
    for (const replaced of [1, 2, 3]) {
      pair.run(['INSERT OR REPLACE INTO t (a) VALUES (?)', ['next']]);
      assert.deepEqual(replacedKeys(pair), [replaced]);
      pair.assertEqual();
    }
  });
}

test('REPLACE logs the deleted row if the id is computed differently each time', () => {
  const randomId = 'abs(random()) % 5';
  for (const insert of [`REPLACE INTO t VALUES (${randomId}, ?)`, 'INSERT INTO source VALUES (?)']) {
    using pair = new ReplicatedPair();
    pair.run(
      'CREATE TABLE t (id INTEGER PRIMARY KEY, a)',
      'CREATE TABLE source (a)',
      ...(insert.includes('source')
        ? [`CREATE TRIGGER copy AFTER INSERT ON source BEGIN REPLACE INTO t VALUES (${randomId}, new.a); END`]
        : []),
    );
    for (let round = 0; round < 40; round++) {
      pair.run([insert, [round]]);
      pair.assertEqual();
    }
  }
});

test('REPLACE with a computed id does not read a large table', () => {
  using pair = new ReplicatedPair({ maxTransactionBytes: 10_000 });
  pair.run('CREATE TABLE t (id INTEGER PRIMARY KEY, a)');
  pair.run("CREATE TABLE invoice (id INTEGER PRIMARY KEY, a, number AS ('INV-' || id) UNIQUE)");
  for (let round = 0; round < 10; round++) {
    pair.run(['INSERT OR REPLACE INTO invoice (a) VALUES (?)', ['x'.repeat(4000)]]);
    pair.run(['INSERT OR REPLACE INTO t VALUES (abs(random()), ?) RETURNING a', ['x'.repeat(4000)]]);
  }
  pair.assertEqual();
});

test('REPLACE logs the deleted row whatever else hides its rowid', () => {
  const cases = [
    { insert: 'REPLACE INTO t VALUES (iif(random() > 0, NULL, 1), ?, 0)' },
    { insert: 'REPLACE INTO t VALUES (next_id(), ?, 0)' },
    {
      insert: 'REPLACE INTO t VALUES (next_id(), ?, 0)',
      trigger: 'CREATE TRIGGER noting BEFORE INSERT ON t BEGIN INSERT INTO other VALUES (new.a); END',
    },
    { insert: 'INSERT INTO t VALUES (next_id(), ?, 0)', key: 'ON CONFLICT REPLACE' },
  ];
  for (const { insert, trigger, key = '' } of cases) {
    using pair = new ReplicatedPair();
    let calls = 0;
    pair.primary.useFunctions([testFunction('next_id', () => calls++ % 5)]);
    pair.run(
      `CREATE TABLE t (id INTEGER PRIMARY KEY ${key}, a, same REAL, twice AS (a * 2))`,
      'CREATE TABLE other (a)',
    );
    pair.run(trigger ?? 'SELECT 1');
    for (let round = 0; round < 20; round++) {
      pair.run([insert, [round]]);
    }
    pair.assertEqual(insert);
  }
});

test('REPLACE logs the deleted row if a unique value is computed from the id that one of several primaries assigns', () => {
  using pair = new ReplicatedPair({ multi: { kind: 'hub', slot: 0 } });
  pair.run('CREATE TABLE t (id INTEGER PRIMARY KEY, slot AS (id % 3) UNIQUE, a)');
  for (let round = 0; round < 8; round++) {
    pair.run(['INSERT OR REPLACE INTO t (a) VALUES (?)', [round]]);
  }
  pair.assertEqual();
});

test('an UPDATE of a unique column is logged although it finds other rows each time that it runs', () => {
  using pair = new ReplicatedPair();
  let batch = 0;
  pair.primary.useFunctions([testFunction('next_batch', () => batch++)]);
  pair.run(
    'CREATE TABLE job (id INTEGER PRIMARY KEY, batch INTEGER, token UNIQUE)',
    'CREATE INDEX by_batch ON job (batch)',
    'WITH RECURSIVE n (i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n LIMIT 20) INSERT INTO job SELECT i, i / 2, NULL FROM n',
  );
  assert.equal(pair.run('UPDATE job SET token = id WHERE batch = (SELECT next_batch())').changes, 2);
  pair.assertEqual();
});

test('an UPDATE that sets the current time still moves unique values in the order of its index', () => {
  using pair = new ReplicatedPair();
  pair.run('CREATE TABLE item (id INTEGER PRIMARY KEY, rank, position INTEGER UNIQUE, updated)');
  pair.run('CREATE INDEX by_rank ON item (rank)', 'INSERT INTO item (rank, position) VALUES (4, 4), (3, 3), (2, 2)');
  pair.run("UPDATE item SET position = position - 1, updated = datetime('now') WHERE rank > 1");
  pair.assertEqual();
});

test('an UPDATE that reads a view or a common table expression moves unique values in the order of its index', () => {
  using pair = new ReplicatedPair();
  pair.run('CREATE TABLE item (id INTEGER PRIMARY KEY, rank, position INTEGER UNIQUE)');
  pair.run('CREATE INDEX by_rank ON item (rank)', 'INSERT INTO item (rank, position) VALUES (4, 4), (3, 3), (2, 2)');
  const update = 'UPDATE item SET position = position - (SELECT n FROM step) WHERE rank > 1';
  pair.run(`WITH step (n) AS (SELECT 1) ${update}`);
  pair.run('CREATE VIEW step (n) AS SELECT 1', update);
  pair.run('CREATE TRIGGER step INSTEAD OF INSERT ON step BEGIN SELECT 1; END', update);
  assert.deepEqual(pair.queryReplica('SELECT position FROM item ORDER BY id'), [
    { position: 1 },
    { position: 0 },
    { position: -1 },
  ]);
  pair.assertEqual();
});

test('an UPDATE of a column named replace moves unique values in the order of its index', () => {
  using pair = new ReplicatedPair();
  pair.run('CREATE TABLE item (id INTEGER PRIMARY KEY, rank, replace INTEGER UNIQUE)');
  pair.run('CREATE INDEX by_rank ON item (rank)', 'INSERT INTO item (rank, replace) VALUES (4, 4), (3, 3), (2, 2)');
  assert.equal(pair.run('UPDATE item SET replace = replace - 1 WHERE rank > 1').changes, 3);
  pair.assertEqual();
});
