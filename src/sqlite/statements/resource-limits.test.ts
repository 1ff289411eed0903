import assert from 'node:assert/strict';
import { statSync } from 'node:fs';
import { test } from 'node:test';
import { errorCodes } from '../../errors/interface.ts';
import { mapSqliteError } from '../driver/sqlite-errors.ts';
import { ReplicatedPair } from '../testing/replicated-pair.ts';

const mebibyte = 1024 * 1024;
/** Four values of the full size fit into the memory of a statement. */
const limits = { maxValueBytes: 4 * mebibyte, writerMemoryBytes: 16 * mebibyte };

/** Expressions with different values of 2 MB; all but the first are part of what a statement holds. */
const texts = Array.from({ length: 20 }, (_, i) => `hex(zeroblob(a + ${1_000_000 + i}))`);
const longest = `length(max(${texts.join(', ')}))`;

const schema = [
  'CREATE TABLE t (a, b)',
  'INSERT INTO t VALUES (0, 0)',
  `CREATE TABLE checked (a CHECK (${longest} > 0))`,
  `CREATE TABLE filled (a, ${texts.map((_, i) => `b${i} DEFAULT (hex(zeroblob(${1_000_000 + i})))`).join(', ')})`,
  'CREATE TABLE indexed (a)',
  ...texts.map((text, i) => `CREATE INDEX i${i} ON indexed (${text})`),
  'CREATE TABLE source (a)',
  `CREATE TRIGGER computes AFTER INSERT ON source BEGIN UPDATE t SET b = ${longest}; END`,
  `CREATE VIEW aggregates AS SELECT ${texts.map((text) => `max(${text})`).join(', ')} FROM t`,
];

const holdMany = [
  `UPDATE t SET b = ${longest}`,
  `INSERT INTO t SELECT 1, ${longest} FROM t`,
  `INSERT INTO t SELECT 1, count(*) FROM (SELECT * FROM aggregates)`,
  `CREATE TABLE copy AS SELECT ${texts.join(', ')} FROM t`,
  'INSERT INTO checked VALUES (0)',
  'INSERT INTO filled (a) VALUES (0)',
  'INSERT INTO indexed VALUES (0)',
  'INSERT INTO source VALUES (0)',
];

test('a statement that can hold many large values fails before they fill the memory', () => {
  using pair = new ReplicatedPair(limits);
  pair.run(...schema);
  for (const sql of holdMany) {
    assert.throws(() => pair.run(sql), { code: 'MESSAGE_TOO_LARGE', hint: /writer-memory-bytes/ }, sql);
  }
  pair.run('INSERT INTO t VALUES (1, zeroblob(4000000))');
  pair.assertEqual();
});

test('statements that change or copy rows accept values of the full size', () => {
  using pair = new ReplicatedPair(limits);
  const columns = Array.from({ length: 100 }, (_, i) => `c${i}`).join(', ');
  const large = Buffer.alloc(4_000_000, 'x');
  pair.run(`CREATE TABLE wide (id INTEGER PRIMARY KEY, body, ${columns})`, 'CREATE INDEX by_c1 ON wide (c1)');
  pair.run(['INSERT INTO wide (body) VALUES (?)', [large]]);
  pair.run(['UPDATE wide SET body = ?, c1 = c1 + 1 WHERE id = ?', [large, 1]]);
  pair.run('UPDATE wide SET c2 = 1');
  pair.run(`CREATE TABLE other (id INTEGER PRIMARY KEY, body, ${columns})`);
  pair.run('INSERT INTO other SELECT * FROM wide');
  pair.run('DELETE FROM wide');
  assert.equal(pair.run('SELECT length(body) FROM other').rows[0]?.[0], 4_000_000);
  pair.assertEqual();
});

test('defaults that an update does not compute leave it values of the full size', () => {
  using pair = new ReplicatedPair({ ...limits, writerMemoryBytes: 32 * mebibyte });
  const token = 'token DEFAULT (lower(hex(randomblob(16))))';
  pair.run(`CREATE TABLE file (id INTEGER PRIMARY KEY, ${token}, at DEFAULT CURRENT_TIMESTAMP, body)`);
  pair.run('INSERT INTO file (id) VALUES (1)');
  pair.run(['UPDATE file SET body = ? WHERE id = 1', [Buffer.alloc(4_000_000)]]);
  assert.equal(pair.run('SELECT length(body) FROM file').rows[0]?.[0], 4_000_000);
});

test('changes() returns what the statement before has changed, also in a statement that writes', () => {
  using pair = new ReplicatedPair(limits);
  pair.run('CREATE TABLE t (a)', 'CREATE TABLE log (n)', 'INSERT INTO t VALUES (1), (2)');
  pair.run('UPDATE t SET a = a + 1', 'INSERT INTO log SELECT changes()', 'INSERT INTO log VALUES (10 * changes())');
  pair.run('UPDATE t SET a = 0 WHERE a > 9', 'UPDATE log SET n = n + 1 WHERE changes() > 0');
  assert.deepEqual(pair.queryPrimary('SELECT n FROM log'), [{ n: 2 }, { n: 10 }]);
  pair.assertEqual();
});

test('a statement for which SQLite gets no memory is too large, which is no sign of a diverged replica', () => {
  const { code, hint } = mapSqliteError(
    Object.assign(new Error('out of memory'), { errcode: 7, errstr: 'out of memory' }),
  );
  assert.equal(code, 'QUERY_TOO_LARGE');
  assert.match(hint ?? '', /less memory/);
  assert.notEqual(errorCodes[code].replica, 'diverged');
});

const maxDatabaseBytes = 256 * 1024;
const addRow = 'INSERT INTO t (v) VALUES (zeroblob(3000))';

test('a full database refuses only what needs more space, whatever a transaction has already done', () => {
  using pair = new ReplicatedPair({ maxDatabaseBytes });
  pair.run('CREATE TABLE t (id INTEGER PRIMARY KEY, v)', 'CREATE TABLE counter (n)', 'INSERT INTO counter VALUES (0)');
  const refused = { code: 'DATABASE_FULL', message: /262144 bytes/, hint: /max-database-bytes/ };
  const fill = () => {
    for (;;) {
      pair.run('UPDATE counter SET n = n + 1', addRow);
    }
  };
  assert.throws(fill, refused);
  const [{ rows = 0 } = {}] = pair.queryReplica('SELECT count(*) AS rows FROM t');
  assert.ok(Number(rows) > 50, `${rows} rows`);
  assert.throws(() => pair.run('CREATE TABLE more (v)', 'CREATE INDEX i ON t (v)'), refused);
  pair.run('UPDATE counter SET n = n + 1');
  pair.run('DELETE FROM t WHERE id <= 5');
  pair.run(addRow);
  pair.assertEqual();
  pair.primary.checkpoint('truncate');
  const { size } = statSync(pair.primaryFile);
  assert.ok(size <= maxDatabaseBytes + 4 * 4096, `the file has ${size} bytes`);
});

test('a full database still takes rows that were written elsewhere', () => {
  using pair = new ReplicatedPair({ maxDatabaseBytes, multi: { kind: 'hub', slot: 1 } });
  pair.run('CREATE TABLE t (id INTEGER PRIMARY KEY, v)');
  const add = { sql: 'INSERT INTO t (v) VALUES (zeroblob(2 * 262144))' };
  assert.throws(() => pair.run(add), { code: 'DATABASE_FULL' });
  const { primary } = pair;
  primary.begin();
  primary.beginClient();
  primary.mergeConnection.run(add);
  pair.apply(primary.endClient());
  primary.commit();
  pair.assertEqual();
});
