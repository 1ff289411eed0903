import assert from 'node:assert/strict';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import type { ConnectionCounters } from '../driver/types.ts';
import type { PrimaryOptions } from '../files/primary-options.ts';
import { countersAfterFailure, initialCounters } from '../statements/connection-counters.ts';
import { ReplicatedPair } from '../testing/replicated-pair.ts';

const schema = [
  'CREATE TABLE item (id INTEGER PRIMARY KEY, v, name UNIQUE)',
  'CREATE TABLE twin (id INTEGER PRIMARY KEY, v)',
  'CREATE TABLE keyed (id PRIMARY KEY, v) WITHOUT ROWID',
  'CREATE TABLE child (item REFERENCES item ON DELETE CASCADE)',
  'CREATE TABLE stamped (v, n DEFAULT (changes()), id DEFAULT (last_insert_rowid()))',
  'CREATE TABLE watched (id INTEGER PRIMARY KEY, v)',
  'CREATE TABLE log (n, id)',
  'CREATE TABLE noise (id INTEGER PRIMARY KEY)',
  'CREATE VIEW counters AS SELECT changes() AS n, last_insert_rowid() AS id',
  'CREATE TRIGGER added INSTEAD OF INSERT ON counters BEGIN INSERT INTO log VALUES (new.n, changes()); END',
  `CREATE TRIGGER updated AFTER UPDATE ON watched BEGIN
     INSERT INTO log VALUES (changes(), last_insert_rowid()); INSERT INTO log VALUES (changes(), last_insert_rowid());
     INSERT INTO watched (v) VALUES ('by trigger'); END`,
];
const exact = { readBigInts: true, returnArrays: true };
const select = 'SELECT changes(), total_changes(), last_insert_rowid()';

/** Runs each statement in a transaction of its own, after one of another client, and compares it with a connection of SQLite alone. */
function assertLikeSqlite(statements: readonly string[], options: PrimaryOptions = {}): void {
  using pair = new ReplicatedPair(options);
  using plain = new DatabaseSync(':memory:');
  pair.run(...schema);
  plain.exec(schema.join(';'));
  let counters: ConnectionCounters = initialCounters;
  for (const sql of statements) {
    pair.run('DELETE FROM noise', 'INSERT INTO noise VALUES (71), (72), (73), (74), (75), (76), (77)');
    const expected = attempt(() => plain.prepare(sql, exact).all());
    const actual = attempt(() => pair.run({ sql, counters }));
    counters = typeof actual === 'string' ? countersAfterFailure(counters, sql) : (actual.counters ?? assert.fail(sql));
    const { changes, totalChanges, lastInsertRowid } = counters;
    assert.deepEqual(
      [sql, typeof actual === 'string' ? actual : String(actual.rows), changes, totalChanges, lastInsertRowid].join(),
      [sql, String(expected), plain.prepare(select, exact).get()].join(),
    );
  }
  for (const table of ['stamped', 'log', 'twin']) {
    const rows = `SELECT * FROM ${table}`;
    assert.equal(JSON.stringify(pair.queryReplica(rows)), JSON.stringify(plain.prepare(rows).all()));
  }
  pair.assertEqual();
}

function attempt<Result>(action: () => Result): Result | string {
  try {
    return action();
  } catch (error) {
    return (error as Error).message;
  }
}

const three = "INSERT INTO item (v, name) VALUES (1, 'a'), (2, 'b'), (3, 'c')";

test('a client sees its own counters in statements, views, defaults and triggers', () => {
  assertLikeSqlite([
    select,
    three,
    select,
    'SELECT * FROM counters',
    'INSERT INTO stamped (v) VALUES (total_changes())',
    'INSERT INTO watched VALUES (5, 0), (6, 0)',
    'UPDATE watched SET v = 1 WHERE id = 5',
    'INSERT INTO counters VALUES (changes(), 0)',
    'INSERT INTO log SELECT * FROM counters RETURNING n, id, total_changes()',
    'CREATE TABLE copy AS SELECT changes() AS n',
    'SELECT n, changes() FROM copy',
  ]);
});

test('total_changes() in the schema counts only the changes of the client, and stays as it was written', () => {
  assertLikeSqlite([
    'CREATE TABLE total (v, n DEFAULT (total_changes()))',
    'CREATE VIEW totals AS SELECT total_changes()',
    'CREATE TRIGGER counted AFTER INSERT ON item BEGIN INSERT INTO log VALUES (total_changes(), new.id); END',
    three,
    'INSERT INTO total (v) VALUES (1) RETURNING n',
    'ALTER TABLE total RENAME v TO w',
    'INSERT INTO total (w) SELECT "total_changes()" FROM totals RETURNING *',
    'INSERT INTO item (v) VALUES (4)',
    "SELECT sql FROM sqlite_schema WHERE sql LIKE '%total%' ORDER BY name",
  ]);
});

test('a transaction passes its counters on, and keeps the names of its columns', () => {
  using pair = new ReplicatedPair();
  pair.run(...schema, three);
  const { columns, rows, counters } = pair.run({ sql: select, counters: initialCounters });
  assert.deepEqual([columns, rows, counters], [select.slice(7).split(', '), [[0, 0, 0]], initialCounters]);
  const update = { sql: 'UPDATE item SET v = 0', counters: initialCounters };
  assert.deepEqual(pair.run(update, 'SAVEPOINT a', 'ANALYZE', select).rows, [[3, 3, 0]]);
});

test('only a row that the statement itself inserts into a table with rowids sets the last rowid', () => {
  const upsert = (table: string, id: number) =>
    `INSERT INTO ${table} (id) VALUES (${id}) ON CONFLICT DO UPDATE SET v = 9`;
  assertLikeSqlite([
    ...[77, 0, -1, '9007199254740993'].map((id) => `INSERT INTO item (id) VALUES (${id})`),
    ...['item', 'twin', 'keyed', 'watched'].flatMap((table) => [
      three.replace(/'.'/g, 'NULL'),
      upsert(table, 77),
      'INSERT INTO log VALUES (0, 0)',
      upsert(table, 77),
      `${upsert(table, 0)} RETURNING id`,
    ]),
    'INSERT OR IGNORE INTO item (id) VALUES (77)',
    'UPDATE watched SET v = 2 WHERE id = 77',
  ]);
});

test('a result has no rowid of another client or statement', () => {
  using pair = new ReplicatedPair();
  pair.run(...schema, three, 'INSERT INTO watched VALUES (1, 1)');
  const rowidOf = (...statements: string[]) =>
    pair.run('INSERT INTO noise VALUES (NULL)', ...statements).lastInsertRowid;
  assert.equal(rowidOf('INSERT INTO twin VALUES (last_insert_rowid(), 0) ON CONFLICT DO UPDATE SET v = 1'), 1n);
  assert.equal(rowidOf('CREATE TEMP TABLE t (id)', 'INSERT INTO t (rowid) VALUES (last_insert_rowid())'), 2n);
  assert.equal(rowidOf('CREATE TEMP TABLE t (id PRIMARY KEY) WITHOUT ROWID', 'INSERT INTO t VALUES (1)'), 0n);
  assert.equal(rowidOf('INSERT INTO keyed VALUES (1, 1)'), 0n);
  assert.equal(rowidOf('INSERT INTO twin VALUES (1, 0) ON CONFLICT DO UPDATE SET v = 1'), 0n);
  assert.equal(rowidOf('UPDATE watched SET v = 2'), 0n);
});

test('each row of an insert sees the rowid of the one before it', () => {
  const values = 'VALUES (last_insert_rowid()), (last_insert_rowid()), (last_insert_rowid())';
  assertLikeSqlite([
    three,
    `INSERT INTO twin (v) ${values}`,
    'INSERT INTO twin (v) SELECT last_insert_rowid() * 10 + v FROM item',
    `INSERT INTO twin (v) ${values} RETURNING v`,
    `INSERT OR IGNORE INTO item (name) ${values}`,
    `INSERT INTO item (name) ${values}`,
    'INSERT INTO twin VALUES (-5, last_insert_rowid()), (-4, last_insert_rowid())',
    'REPLACE INTO twin VALUES (1, last_insert_rowid()), (40, last_insert_rowid()), (2, last_insert_rowid())',
    'INSERT INTO twin VALUES (50, last_insert_rowid()), (3, 0), (51, last_insert_rowid()) ON CONFLICT DO UPDATE SET v = last_insert_rowid()',
    'INSERT INTO child VALUES (1), (2)',
    'REPLACE INTO item (id, v) VALUES (1, last_insert_rowid()), (70, last_insert_rowid())',
    'INSERT INTO watched VALUES (1, last_insert_rowid()), (1, 0), (9, last_insert_rowid()) ON CONFLICT DO UPDATE SET v = 1',
    'CREATE TRIGGER inserted AFTER INSERT ON watched BEGIN INSERT INTO log VALUES (new.v, last_insert_rowid()); END',
    `INSERT INTO watched (v) ${values}`,
    'SELECT * FROM item, watched',
  ]);
});

test('total_changes() is refused where it would count the changes of all clients', () => {
  using pair = new ReplicatedPair();
  pair.run(...schema, three, 'INSERT INTO child VALUES (1)');
  pair.run('CREATE TRIGGER gone AFTER DELETE ON child BEGIN INSERT INTO log VALUES (total_changes(), 0); END');
  for (const sql of [
    'CREATE TABLE total AS SELECT total_changes()',
    'CREATE TEMP VIEW total AS SELECT total_changes()',
    'CREATE TEMP TABLE total (n DEFAULT (total_changes()))',
    'DROP TABLE item',
  ]) {
    assert.throws(() => pair.run(sql), { code: 'UNSUPPORTED_STATEMENT', message: /total_changes/ }, sql);
  }
  pair.run('CREATE TABLE total (n DEFAULT (total_changes()))', 'CREATE TABLE copied AS SELECT * FROM total');
  pair.assertEqual();
});

test('a statement that runs again sees the same counters each time', () => {
  const many = 'WITH RECURSIVE c (x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c LIMIT 500)';
  assertLikeSqlite(
    [
      'INSERT INTO item (name) VALUES (1), (2), (3)',
      'UPDATE item SET name = name - 1, v = last_insert_rowid() WHERE name > 0',
      'SELECT v FROM item',
      `${many} INSERT INTO twin (v) SELECT changes() + total_changes() FROM c`,
      `${many} INSERT INTO child SELECT 1 FROM c`,
      'DELETE FROM item',
      'REPLACE INTO twin VALUES (-1, changes() + last_insert_rowid())',
    ],
    { maxHeldBytes: 10_000 },
  );
});

test('DROP TABLE counts the rows that it deletes for foreign keys, and a failed statement counts none', () => {
  assertLikeSqlite([
    three,
    "INSERT INTO item (name) VALUES ('a')",
    'INSERT INTO child VALUES (1), (1)',
    'DROP TABLE keyed',
    'DROP TABLE IF EXISTS missing',
    'DROP TABLE item',
    'CREATE TABLE item (id INTEGER PRIMARY KEY)',
    'DROP TABLE item',
  ]);
  using pair = new ReplicatedPair();
  pair.run(...schema, three);
  assert.deepEqual([pair.run('DROP TABLE item').changes, pair.run('DROP TABLE twin').changes], [3, 0]);
});
