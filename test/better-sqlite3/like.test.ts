/** LIKE and GLOB match no blobs in better-sqlite3. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Original } from '../paths/packages.ts';
import { RandomSource } from '../random-source.ts';
import { seedRange } from '../seeds.ts';
import { type Any, attempt, BothPackages } from './both-packages.ts';

const both = new BothPackages();

const schema = `
  CREATE TABLE t (id INTEGER PRIMARY KEY, a COLLATE NOCASE, end, glob);
  INSERT INTO t (a, end, glob) VALUES ('ab', 'a%', 1), (x'6162', 'a%', x'31'), (NULL, x'25', '1'), ('1', x'6162', NULL), (x'31', NULL, 0)`;

/** Without brackets of its own, so that each operator meets each other one. */
function randomExpression(random: RandomSource, depth: number): string {
  const inner = () => randomExpression(random, depth - 1);
  if (depth <= 0 || random.chance(0.15)) {
    return random.pick([
      'a',
      'a',
      't.a',
      '"a"',
      't.end',
      'glob',
      "'%'",
      "'a*'",
      "x'6162'",
      "x'25'",
      '1',
      'NULL',
      '?',
      ':n',
    ]);
  }
  const like = () => `${inner()} ${random.pick(['LIKE', 'like', 'NOT LIKE', 'GLOB', 'NOT GLOB'])} ${inner()}`;
  const operator = () => random.pick('= == != <> < <= >= || + - * & << AND OR IS'.split(' '));
  return random.pick([
    ...[like, like, like, like],
    () => `(${inner()} LIKE (${inner()}) ESCAPE '!')`,
    () => `${inner()} ${operator()} ${inner()}`,
    () => `${inner()} ${operator()} ${inner()}`,
    () => `${inner()} ${random.pick(['IS NOT', 'IS DISTINCT FROM', 'IS NOT DISTINCT FROM'])} ${inner()}`,
    () => `${random.pick(['NOT', '+', '-', '~'])} ${inner()}`,
    () => `(${inner()} ${random.pick(['ISNULL', 'NOT NULL', 'COLLATE BINARY', '/* like */', '-- glob\n'])})`,
    () => `${inner()} ${random.pick(['', 'NOT '])}BETWEEN (${inner()}) AND ${inner()}`,
    () => `${inner()} ${random.pick(['', 'NOT '])}IN (${inner()}, ${inner()})`,
    () => `CASE WHEN ${inner()} THEN ${inner()} ELSE end END`,
    () => `${random.pick(['coalesce', 'like', 'glob'])}(${inner()}, ${inner()})`,
    () => `lower(${inner()})`,
    () => `CAST(${inner()} AS BLOB)`,
    () => `(SELECT ${inner()})`,
  ])();
}

function randomStatement(random: RandomSource): string {
  const expression = () => randomExpression(random, random.int(1, 3));
  return random.pick([
    () => `SELECT ${expression()}, ${expression()} AS named, (${expression()}) bare FROM t`,
    () => `SELECT DISTINCT * FROM (SELECT id, ${expression()} FROM t) ORDER BY id`,
    () => `SELECT id FROM t WHERE ${expression()} ORDER BY (${expression()}) LIKE a DESC, id`,
    () => `SELECT id, max(a) FILTER (WHERE ${expression()}) OVER (PARTITION BY id) LIKE '%' FROM t ORDER BY id`,
    () => `UPDATE t SET glob = ${expression()}, end = ${expression()} WHERE ${expression()} RETURNING *`,
    () => `DELETE FROM t WHERE ${expression()} RETURNING id, ${expression()}`,
  ])();
}

/** The rows of a statement, whose changes are undone. */
function rowsOf(db: Any, sql: string): unknown {
  const anonymous = [...sql.matchAll(/\?/g)].map((_, i) => [Buffer.from('%'), '%', 'ab'][i % 3]);
  db.exec('SAVEPOINT trial');
  const rows = attempt(() => db.prepare(sql).all(...anonymous, { n: Buffer.from('ab') }));
  db.exec('ROLLBACK TO trial; RELEASE trial');
  return rows;
}

for (const inMemory of [true, false]) {
  test(`random statements with LIKE and GLOB have the same rows and columns ${inMemory ? 'in memory' : 'in a file'}`, async () => {
    const original = new Original(':memory:').exec(schema);
    const compareSeeds = ({ db }: Any) => {
      db.exec(schema);
      for (const seed of seedRange(inMemory ? 1500 : 150)) {
        const sql = randomStatement(new RandomSource(seed));
        const expected = rowsOf(original, sql);
        assert.ok(Array.isArray(expected), `seed ${seed} is invalid: ${sql}`);
        assert.deepEqual({ seed, sql, rows: rowsOf(db, sql) }, { seed, sql, rows: expected });
      }
    };
    await both.replicated(compareSeeds, { inMemory }).finally(() => original.close());
  });
}

test('LIKE still uses an index, also in scripts, copies and upserts, and tables can be named like', async () => {
  await both.compare(({ db }) => {
    db.exec(`${schema};
      CREATE INDEX by_a ON t (a);
      CREATE TABLE like (a, b);
      CREATE UNIQUE INDEX once ON like (a) WHERE b LIKE 'x';
      INSERT INTO like (a, b) SELECT id, 'x' FROM t WHERE a LIKE 'a%';
      INSERT INTO like (a, b) VALUES (1, 'x') ON CONFLICT (a) WHERE b LIKE 'x' DO NOTHING;
      CREATE TABLE copied AS SELECT a LIKE '%' FROM t`);
    const plan = db.prepare('EXPLAIN QUERY PLAN SELECT * FROM t WHERE a LIKE ?').get('a%').detail;
    assert.match(plan, /SEARCH t USING INDEX by_a/);
    return ['like', 'copied'].map((table) => db.prepare(`SELECT * FROM ${table}`).all());
  });
});

test('a function of the program named like gets blobs', async () => {
  await both.compare(({ db }) => {
    db.function('like', (_pattern: unknown, _text: unknown) => 1);
    return db.prepare("SELECT x'61' LIKE 'b'").get();
  });
});
