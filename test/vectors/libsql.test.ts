/** Vectors behave as in the npm package `libsql`. */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { after, test } from 'node:test';
import Libsql from 'libsql';
import { Quorate } from '../../src/embedded/interface.ts';
import { DatabaseSync as QuorateSqlite } from '../../src/embedded/node-sqlite/entry.ts';
import { createSeededRandom } from '../../src/runtime/simulation.ts';
import { distancesTo } from '../../src/sqlite/vectors/distances.ts';
import { createScalarKernel, createSimdKernel } from '../../src/sqlite/vectors/simd-sums.ts';
import { Database, Workplace } from '../application-files/workplace.ts';
import { folderWith } from '../schema-migrations/folders.ts';
import { firstSeed } from '../seeds.ts';

const root = folderWith({ after: (remove) => process.once('exit', remove) });
const node = await Quorate.open({ directory: path.join(root, 'node') });
after(() => node.close());

const random = createSeededRandom(firstSeed);
const elements = (length: number, scale = 1) => Array.from({ length }, () => (random.next() - 0.5) * scale);

interface Connection {
  exec(sql: string): unknown;
  prepare(sql: string): { raw(): { all(): unknown[] } };
}

/** The rows of a statement, or the message of its error. */
function outcome(db: Connection, sql: string): unknown {
  try {
    return sql.startsWith('SELECT') ? db.prepare(sql).raw().all() : void db.exec(sql);
  } catch (error) {
    return (error as Error).message;
  }
}

const texts = [
  '[1,2]',
  '[]',
  '',
  ' [ 1 ,\n2 ] ',
  '[1 2]',
  '[1,]',
  '[,1]',
  '[1',
  '[1,',
  '[1]x',
  '[1e]',
  '[+1,.5,5.,1E2,-0]',
  '[1e999]',
  '[NaN]',
  '[[1]]',
  '[1e-7,999999.7,1234567,0.00012345678,100000.5,1e20]',
];
const blobs = ['', '00', '01', '02', '0000', '000001', '0000803f01', '0000803f02', '0000803f09', '000080ff'];
const values = [
  ...texts.map((text) => `'${text}'`),
  ...blobs.map((blob) => `x'${blob}'`),
  'NULL',
  '1',
  '1.5',
  "vector64('[0.1,3]')",
  "'[0,0]'",
  'zeroblob(4 * 65537)',
];

const calls = [
  'quote(vector(?))',
  'quote(vector64(?))',
  'vector_extract(?)',
  "vector_distance_cos(?, '[3,1]')",
  "vector_distance_l2('[3,1]', ?)",
];

test('functions give the results and errors of libSQL', () => {
  const ours = new Database(':memory:');
  const theirs = new Libsql(':memory:');
  for (const value of values) {
    // Some of libSQL's functions return arbitrary numbers for a blob that ends within an element.
    const parsed = outcome(theirs, `SELECT vector(${value})`);
    for (const sql of calls.map((call) => `SELECT ${call.replace('?', value)}`)) {
      assert.deepEqual(outcome(ours, sql), /data part size/.test(String(parsed)) ? parsed : outcome(theirs, sql), sql);
    }
  }
});

test('quorate/sqlite has vectors in memory, also after it is opened again', () => {
  using db = new QuorateSqlite(':memory:');
  db.close();
  db.open();
  db.exec(`CREATE TABLE e (v F32_BLOB(2)); CREATE INDEX near ON e (libsql_vector_idx(v));
    INSERT INTO e VALUES (vector('[1,0]')), (vector('[0,1]'))`);
  assert.equal(db.prepare("SELECT id FROM vector_top_k('near', ?, 1)").get('[0,2]')?.['id'], 2);
  db.function('vector', (_value) => 'own');
  assert.equal(db.prepare("SELECT vector('[1]') AS v").get()?.['v'], 'own');
});

const statements = [
  'SELECT vector32(1, 2)',
  'CREATE TABLE e (name TEXT, v F32_BLOB(2), d FLOAT64(2), b BLOB, z F32_BLOB(0))',
  ...['b', 'z', "v, 'metric=x'", "v || ''", 'v), (name', 'missing'].map(
    (column) => `CREATE INDEX bad ON e (libsql_vector_idx(${column}))`,
  ),
  'CREATE INDEX IF NOT EXISTS near ON e (libsql_vector_idx("v"));',
  "CREATE INDEX part ON e (libsql_vector_idx(d, 'metric=l2', 'max_neighbors=9')) WHERE name <> 'c'",
  "INSERT INTO e (name, v, d) VALUES ('a', vector('[1,0]'), vector64('[1,0]')), ('b', '[0,1]', vector64('[5,5]')), ('c', NULL, vector64('[1,1]'))",
  ...["vector('[1]')", "'[1,2,3]'", "vector64('[1,1]')"].map((value) => `INSERT INTO e (v) VALUES (${value})`),
  ...[
    "'[0,1]', 5",
    "'[0,1]', 1.0",
    "'[0,1]', -1",
    "'[0,1]', 1.5",
    "'[0,1]', '1'",
    "'[0,1]'",
    "'[1]', 1",
    "vector64('[1,1]'), 1",
    "(SELECT v FROM e WHERE name = 'b'), 1",
  ].map((rest) => `SELECT * FROM vector_top_k('near', ${rest})`),
  "SELECT rowid FROM vector_top_k('part', vector64('[1,1]'), 5)",
  "SELECT name FROM vector_top_k('near', '[0,1]', 2) JOIN e ON e.rowid = id",
  "SELECT name FROM e, vector_top_k('near', '[0,1]', 2) k WHERE k.rowid = e.rowid",
  "SELECT name FROM e WHERE rowid IN (SELECT * FROM vector_top_k('near', '[0,1]', 1))",
  "SELECT name FROM e WHERE rowid IN (SELECT rowid FROM vector_top_k('near', '[0,1]', 1))",
  "SELECT * FROM (SELECT max(rowid) FROM vector_top_k('near', (SELECT v FROM e WHERE rowid = 1), 1))",
  "SELECT (SELECT id FROM vector_top_k('near', value, 1)) FROM (SELECT '[0,1]' AS value)",
  "SELECT (SELECT json_group_array(id) FROM vector_top_k('near', e.v, 3)) FROM e WHERE v NOTNULL",
  ...['vector_top_k', 'main.vector_top_k', '"Vector_Top_K"', "[main] . 'vector_top_k'"].flatMap((name) =>
    [
      'SELECT name FROM e WHERE rowid IN ?',
      'SELECT name FROM e WHERE rowid NOT IN ? AND rowid > 0 ORDER BY 1',
      "SELECT 2 IN ? found, '2' IN ?, NULL IN ?",
      'SELECT e.name FROM e JOIN e AS f ON f.rowid IN ? AND f.name = e.name',
      'SELECT vector_top_k.id FROM ?',
      'SELECT k.id FROM ((?)) k',
      'SELECT name FROM (? k JOIN e ON e.rowid = k.id)',
      'SELECT name FROM e WHERE rowid IN (SELECT rowid FROM (?))',
      "UPDATE e SET b = concat(b, 'x') WHERE rowid IN ?",
      'SELECT b FROM e',
    ].map((sql) => sql.replaceAll('?', `${name}('near', '[0,1]', 1)`)),
  ),
  "SELECT name FROM e WHERE v NOTNULL AND rowid IN vector_top_k('near', v, 1)",
  "CREATE VIEW northern AS SELECT vector_top_k.id FROM vector_top_k('near', '[0,1]', 1)",
  'BEGIN',
  'DELETE FROM e WHERE rowid IN northern',
  'SELECT * FROM northern',
  'COMMIT',
  'CREATE TABLE w (k TEXT PRIMARY KEY, v F32_BLOB(1), n AS (vector_extract(v)) STORED) WITHOUT ROWID',
  "CREATE INDEX keyed ON w (libsql_vector_idx(v, 'metric=l2'))",
  `INSERT INTO w VALUES ('a\n"', vector('[2]')), ('1', vector('[1]')), (x'00ff', vector('[3]'))`,
  "SELECT quote(id), n FROM vector_top_k('keyed', '[3]', 5) JOIN w ON w.k = id",
  'DROP INDEX keyed',
  'CREATE TABLE r (_rowid_, v F32_BLOB(1))',
  'CREATE INDEX hidden ON r (libsql_vector_idx(v))',
  "INSERT INTO r VALUES (7, vector('[1]'))",
  "SELECT id FROM vector_top_k('hidden', '[1]', 1)",
];

test('statements give the results and errors of libSQL, in a file and in memory', (t) => {
  for (const location of [new Workplace(t).file(), ':memory:']) {
    const ours = new Database(location);
    const theirs = new Libsql(':memory:');
    const outcomesOn = (db: Connection) => statements.map((sql) => [sql, outcome(db, sql)]);
    assert.deepEqual(outcomesOn(ours), outcomesOn(theirs));
    // libSQL corrupts its memory in a search for no rows.
    assert.deepEqual(outcome(ours, "SELECT * FROM vector_top_k('near', '[0,1]', 0)"), []);
    for (const sql of [
      "SELECT vector8('[1]')",
      "SELECT vector(x'003c05')",
      'CREATE TABLE h (v F16_BLOB(1)); CREATE INDEX half ON h (libsql_vector_idx(v))',
    ]) {
      assert.match(String(outcome(ours, sql)), /element type \w+ is not supported/);
    }
    for (const text of ['[null, 1]', '[[1], [2]]', '[1, 2, ]']) {
      assert.match(String(outcome(ours, `INSERT INTO e (v) VALUES ('${text}')`)), /no vector/);
    }
    ours.function('vector', { varargs: true }, () => 'own').exec("INSERT INTO e (name) VALUES (vector('[1]'))");
    assert.deepEqual(outcome(ours, 'SELECT name FROM e WHERE name = vector(1)'), [['own']]);
    ours.close();
  }
});

test('random vectors have the same blobs, distances and nearest rows', () => {
  for (const [bits, dimensions] of [
    [32, 3],
    [32, 385],
    [64, 97],
    [32, 30_000],
  ] as const) {
    const count = Math.min(1_500, Math.floor(120_000 / dimensions));
    // libSQL reads numbers with more digits less exactly.
    const vector = () => `vector${bits}('[${elements(dimensions).map((one) => one.toFixed(3))}]')`;
    const setup = `CREATE TABLE t (v F${bits}_BLOB(${dimensions})); INSERT INTO t VALUES ${Array.from({ length: count }, () => `(${vector()})`)}`;
    const ours = new Database(':memory:').exec(setup);
    const theirs = new Libsql(':memory:');
    theirs.exec(setup);
    assert.deepEqual(
      outcome(ours, 'SELECT hex(v), vector_extract(v) FROM t'),
      outcome(theirs, 'SELECT hex(v), vector_extract(v) FROM t'),
    );
    for (const metric of ['cos', 'l2']) {
      const query = vector();
      const measure = (db: Connection) =>
        (outcome(db, `SELECT vector_distance_${metric}(v, ${query}) FROM t`) as number[][]).flat();
      const expected = measure(theirs);
      const areClose = (all: number[], others: number[]) =>
        all.length === others.length &&
        all.every((one, at) => Math.abs(one - (others[at] as number)) < 2e-5 * Math.max(1, one));
      assert.ok(areClose(measure(ours), expected));
      ours.exec(`CREATE INDEX ${metric} ON t (libsql_vector_idx(v, 'metric=${metric}'))`);
      const nearest = outcome(ours, `SELECT id FROM vector_top_k('${metric}', ${query}, 20)`) as [number][];
      assert.deepEqual(
        nearest,
        outcome(ours, `SELECT rowid FROM t ORDER BY vector_distance_${metric}(v, ${query}), 1 LIMIT 20`),
      );
      // Only rows whose distances are equal within rounding may change places.
      assert.ok(
        areClose(
          nearest.map(([id]) => expected[id - 1] as number),
          expected.toSorted((a, b) => a - b).slice(0, 20),
        ),
      );
    }
  }
});

test('the SIMD kernel and the scalar one give the same bits', () => {
  const simd = createSimdKernel() ?? assert.fail('no WebAssembly');
  const scalar = createScalarKernel();
  for (let dimensions = 0; dimensions < 300; dimensions += 1) {
    const scale = 10 ** (50 * random.next() - 25);
    const query = new Float32Array(elements(dimensions, scale));
    const batch = { rows: new Float32Array(elements(3 * dimensions, scale)), count: 3 };
    for (const metric of ['cos', 'l2'] as const) {
      assert.deepEqual(distancesTo(metric, query, batch, simd), distancesTo(metric, query, batch, scalar));
    }
  }
});

test('a file of libSQL with the example of the manual imports, and plain SQLite writes its export', async (t) => {
  t.mock.method(process, 'emitWarning', () => {});
  const page = readFileSync(new URL('../../docs/vectors.md', import.meta.url), 'utf8');
  const [, setup = '', search = ''] = /```sql\n(.*?)\n\n(.*?)```/s.exec(page) ?? [];
  const file = new Workplace(t).file();
  const original = new Libsql(file);
  original.exec(`${setup} CREATE VIEW found AS ${search}`);
  original.close();
  const imported = await node.importDatabase('imported', file);
  assert.deepEqual(await imported.all('SELECT * FROM found'), [{ text: 'north' }]);
  assert.deepEqual(await imported.all("SELECT name FROM sqlite_schema WHERE type = 'table'"), [{ name: 'notes' }]);
  await imported.exec('ALTER TABLE notes RENAME embedding TO direction');
  const exported = path.join(root, 'export.db');
  await imported.exportTo(exported);
  {
    using plain = new DatabaseSync(exported);
    plain.prepare("INSERT INTO notes VALUES ('added', ?)").run(new Float32Array([0.1, 0.9, 0]));
    assert.equal(plain.prepare('PRAGMA integrity_check').get()?.['integrity_check'], 'ok');
  }
  assert.deepEqual(await (await node.importDatabase('again', exported)).all(search), [{ text: 'added' }]);
  const inPlace = new Database(file);
  assert.deepEqual(outcome(inPlace, search), [['north']]);
  inPlace.close();
});
