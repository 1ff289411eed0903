/** Statements whose changes fit neither into memory nor into the spill table. */
import assert from 'node:assert/strict';
import { DatabaseSync } from 'node:sqlite';
import { type TestContext, test } from 'node:test';
import { ReplicatedPair } from '../testing/replicated-pair.ts';
import { SqliteComparison } from '../testing/sqlite-comparison.ts';
import { internalWriteSet } from './capture-strategy.ts';
import { TableCopy } from './table-copy.ts';

const limits = { maxHeldBytes: 20_000, chunkThresholdBytes: 50_000, maxTransactionBytes: Number.MAX_SAFE_INTEGER };

function numbers(count: number): string {
  return `WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ${count})`;
}

for (const [key, options] of [
  ['id INTEGER PRIMARY KEY', ''],
  ['id TEXT PRIMARY KEY', ''],
  ['id TEXT COLLATE NOCASE PRIMARY KEY', 'WITHOUT ROWID'],
  ['id PRIMARY KEY', 'WITHOUT ROWID'],
]) {
  test(`a large table that refers to itself can be migrated: ${key} ${options}`, () => {
    using comparison = new SqliteComparison({ limits });
    for (const sql of [
      `CREATE TABLE t (${key}, parent REFERENCES t ON DELETE CASCADE ON UPDATE CASCADE, slug UNIQUE, r) ${options}`,
      'CREATE INDEX children ON t (parent)',
      'CREATE TABLE log (what)',
      'CREATE TRIGGER logged AFTER DELETE ON t BEGIN INSERT INTO log VALUES (old.slug); END',
      `${numbers(200)} INSERT INTO t SELECT i, NULL, i, iif(i % 2, 0.0, 'a' || char(0) || i) FROM n`,
      'UPDATE t SET parent = (SELECT id FROM t AS p WHERE p.slug = t.slug / 2)',
      'UPDATE t SET r = -0.0 WHERE r = 0',
      'UPDATE t SET r = 0 WHERE r = 0',
      'UPDATE t SET slug = -slug',
      'UPDATE t SET id = id + 1000.0',
      'DELETE FROM t WHERE slug = -2',
      'UPDATE t SET parent = NULL',
      'REPLACE INTO t (id, slug) SELECT id + 1000, slug FROM t',
      'DELETE FROM t',
    ]) {
      comparison.runAndCompare(sql);
    }
  });
}

test('a key that changes only its case is another key', () => {
  using comparison = new SqliteComparison({ limits });
  comparison.runAndCompare(
    'CREATE TABLE t (id TEXT COLLATE NOCASE PRIMARY KEY, parent TEXT REFERENCES t ON UPDATE CASCADE) WITHOUT ROWID',
    `${numbers(300)} INSERT INTO t SELECT 'a' || i, NULL FROM n`,
  );
  comparison.runAndCompare('UPDATE t SET id = upper(id)');
});

test('thousands of rows can take the places of others in a partial unique index', () => {
  using pair = new ReplicatedPair(limits);
  pair.run(
    'CREATE TABLE t (id INTEGER PRIMARY KEY, owner, is_current)',
    'CREATE UNIQUE INDEX one_current ON t (owner) WHERE is_current',
    `${numbers(3000)} INSERT INTO t SELECT i, i % 1500, i > 1500 FROM n`,
    `CREATE TRIGGER replaces BEFORE UPDATE ON t WHEN new.is_current BEGIN
       UPDATE t SET is_current = 0 WHERE owner = new.owner AND is_current; END`,
  );
  pair.run('UPDATE t SET is_current = 1 WHERE id <= 1500');
  pair.assertEqual();
});

test('a table that is too wide for the spill table is compared', () => {
  using pair = new ReplicatedPair(limits);
  pair.run(`CREATE TABLE t (${Array.from({ length: 1200 }, (_, i) => `c${i}`)})`);
  pair.run(`${numbers(3)} INSERT INTO t (c0) SELECT i FROM n`, 'UPDATE t SET c1199 = c0');
  pair.assertEqual();
});

/** Returns the sizes of the changesets that sessions return from now on. */
function watchChangesets(t: TestContext): () => number[] {
  using db = new DatabaseSync(':memory:');
  const { mock } = t.mock.method(Object.getPrototypeOf(db.createSession()), 'changeset');
  return () => mock.calls.map(({ result }: { result: Uint8Array }) => result.length);
}

const rows = `${numbers(1000)} INSERT INTO doc SELECT i, 'word' || i || ' ' || hex(randomblob(50)) FROM n`;
const smallInserts = Array.from({ length: 500 }, () => 'INSERT INTO v (body) VALUES (hex(randomblob(50)))');
const indexTrigger = `CREATE TRIGGER indexes AFTER INSERT ON doc BEGIN
  INSERT INTO v (rowid, body) VALUES (new.id, new.body); END`;
const directWrites = [
  rows,
  'INSERT INTO v (rowid, body) SELECT id, body FROM doc ORDER BY id -- all of them',
  "UPDATE v SET body = body || ' more' WHERE rowid % 2 OR rowid > 900",
  'UPDATE v AS other SET body = other.body || doc.id || 0 FROM doc WHERE doc.id = 1 AND other.rowid > 500',
  "INSERT INTO v (v) VALUES ('optimize')",
  "DELETE FROM v WHERE v MATCH 'more'",
  'DELETE FROM v',
];

for (const [name, module, statements] of [
  ['direct writes', 'fts5(body)', directWrites],
  ['direct writes', 'fts4(body)', directWrites],
  ['a trigger', 'fts5(body)', [indexTrigger, rows]],
  ['a function', 'fts3(body)', [indexTrigger, rows, smallInserts[0] as string, 'SELECT optimize(v) FROM v LIMIT 1']],
  [
    'commands',
    'fts5(body, content = doc, content_rowid = id)',
    [rows, "INSERT INTO v (v) VALUES ('rebuild')", ['INSERT INTO "v" (V) VALUES (?)', ['delete-all']]],
  ],
  ['direct writes', 'rtree(id, low, high)', [rows, 'INSERT INTO v SELECT id, id, id + 1 FROM doc', 'DELETE FROM v']],
] as const) {
  test(`no session holds the large changes of ${name} to ${module}`, (t) => {
    const sizes = watchChangesets(t);
    using pair = new ReplicatedPair(limits);
    pair.run('CREATE TABLE doc (id INTEGER PRIMARY KEY, body)', `CREATE VIRTUAL TABLE v USING ${module}`);
    for (const sql of statements) {
      pair.run(sql);
      pair.assertEqual(String(sql));
      assert.ok(Math.max(...sizes()) < limits.maxHeldBytes, String(sql));
    }
  });
}

test('no session holds many small writes of one transaction, or a large write to another table', (t) => {
  const sizes = watchChangesets(t);
  using pair = new ReplicatedPair(limits);
  pair.run('CREATE TABLE doc (id INTEGER PRIMARY KEY, body)', 'CREATE VIRTUAL TABLE v USING fts5(body)');
  pair.run('SAVEPOINT undone', ...smallInserts, 'ROLLBACK TO undone', ...smallInserts, rows);
  pair.assertEqual();
  const totalBytes = sizes().reduce((sum, size) => sum + size);
  assert.ok(Math.max(...sizes()) < totalBytes / 5, String(sizes()));
});

test('rows that a statement only searches do not make it copy an index', (t) => {
  using pair = new ReplicatedPair(limits);
  pair.run('CREATE TABLE doc (id INTEGER PRIMARY KEY, body)', 'CREATE VIRTUAL TABLE v USING fts5(body)', indexTrigger);
  pair.run(rows, 'DELETE FROM doc WHERE id = 7');
  const { mock } = t.mock.method(TableCopy, 'create');
  assert.equal(pair.run('DELETE FROM v WHERE NOT EXISTS (SELECT 1 FROM doc WHERE id = v.rowid)').changes, 1);
  assert.equal(mock.callCount(), 0);
});

test('rows can be updated whose old and new values together exceed the limit for a row', () => {
  using pair = new ReplicatedPair({ ...limits, maxValueBytes: 10_000 });
  pair.run('CREATE TABLE t (b)', `${numbers(20)} INSERT INTO t SELECT randomblob(6000) FROM n`);
  pair.run('UPDATE t SET b = randomblob(6000)');
  pair.assertEqual();
});

test('a large statement can have a trigger whose update needs the order of an index', () => {
  using comparison = new SqliteComparison({ limits });
  comparison.runAndCompare(
    'CREATE TABLE item (name UNIQUE, position UNIQUE)',
    'INSERT INTO item VALUES (3, 1), (2, 2), (1, 3)',
    'CREATE TABLE t (n)',
    `CREATE TRIGGER shifts AFTER INSERT ON t WHEN new.n = 1 BEGIN
       UPDATE item SET position = position + 1 WHERE name > 0; END`,
  );
  comparison.runAndCompare(`${numbers(500)} INSERT INTO t SELECT i FROM n`);
});

test('merges and imports, which cannot run again, are not held to the memory of a client', () => {
  using pair = new ReplicatedPair();
  pair.run('CREATE TABLE t (n, b)', `${numbers(20)} INSERT INTO t SELECT 0, zeroblob(1000000) FROM n`);
  const { db, catalogue, write } = pair.primary.mergeConnection;
  const table = catalogue.current.tables.get('t');
  assert.ok(table);
  pair.primary.begin();
  pair.primary.beginClient();
  const update = () => ({ changes: Number(db.prepare('UPDATE t SET n = 1').run().changes), lastInsertRowid: 0n });
  assert.equal(write(internalWriteSet(catalogue.current, table, []), update).changes, 20);
  pair.primary.rollback();
});

test('a replica finds rows by a key whose collation is not that of its column', (t) => {
  using pair = new ReplicatedPair();
  pair.run('CREATE TABLE t (k, v, PRIMARY KEY (k COLLATE NOCASE)) WITHOUT ROWID', "INSERT INTO t VALUES ('a', 1)");
  const { captured } = pair.capture('UPDATE t SET v = 2');
  const { mock } = t.mock.method(DatabaseSync.prototype, 'prepare');
  pair.apply(captured);
  const update = mock.calls.map((call) => call.arguments[0]).find((sql) => sql.startsWith('UPDATE'));
  assert.match(String(pair.inspectReplica(`EXPLAIN QUERY PLAN ${update}`)[0]?.['detail']), /^SEARCH/);
});
