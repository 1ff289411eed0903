/** DELETE and UPDATE with ORDER BY and LIMIT give the same as in better-sqlite3, whose SQLite has this syntax. */
import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { createRequire } from 'node:module';
import os from 'node:os';
import path from 'node:path';
import { after, test } from 'node:test';
import Replicated from 'quorate/better-sqlite3';
import { RandomSource } from '../random-source.ts';
import { firstSeed } from '../seeds.ts';

const Original: typeof Replicated = createRequire(import.meta.url)('original-better-sqlite3');
type Database = InstanceType<typeof Replicated>;

const folder = mkdtempSync(path.join(os.tmpdir(), 'quorate-limit-'));
after(() => rmSync(folder, { recursive: true }));

const definitions: Readonly<Record<string, string>> = {
  job: '(id INTEGER PRIMARY KEY, a, b)',
  hidden: '(id, a, b)',
  keyed: '(id, a, b, PRIMARY KEY (id)) WITHOUT ROWID',
  paired: "(id, a, b, c COLLATE NOCASE DEFAULT 'x', PRIMARY KEY (c, id DESC)) WITHOUT ROWID",
  '"order"': '(id UNIQUE, a, b, rowid DEFAULT 1)',
};
const tables = Object.keys(definitions);
const indexOf = (table: string) => `by_a${tables.indexOf(table)}`;

const schema = `${tables.map((name) => `CREATE TABLE ${name} ${definitions[name]}; CREATE INDEX ${indexOf(name)} ON ${name} (a);`).join('')}
  CREATE TABLE other (x, y);
  INSERT INTO other VALUES (0, 5), (1, 6), (1, 6), (2, 7);`;

const rows = Array.from({ length: 12 }, (_, i) => `(${12 - i}, ${i % 4}, ${i % 3 || 'NULL'})`).join();
const refill = (table: string) => `DELETE FROM ${table}; INSERT INTO ${table} (id, a, b) VALUES ${rows}`;

const joins = ['', 'AS o JOIN (SELECT 1 AS x) USING (x)', 'AS o NATURAL JOIN (SELECT 1 AS x)'];

interface Write {
  readonly table: string;
  readonly sql: string;
  readonly values: readonly unknown[];
}

/** Makes the parts of a statement in the order of its text, so that the values are in the order of their parameters. */
function randomWrite(random: RandomSource): Write {
  const positional: number[] = [];
  const named: Record<string, number> = {};
  const value = (low = 0, high = 3) => {
    const number = random.int(low, high);
    const name = `${random.pick(['p', 'q'])}${high}`;
    return random.pick([
      () => String(number),
      () => positional.push(number) && '?',
      () => Object.assign(named, { [name]: number }) && `:${name}`,
    ])();
  };
  const maybe = (part: () => string, probability = 0.5) => (random.chance(probability) ? part() : '');
  const table = random.pick(tables);
  const own = random.chance(0.3) ? 'j' : table;
  const target = `${maybe(() => 'main.', 0.2)}${table} ${own === table ? '' : 'AS j'}`;
  const index = maybe(() => random.pick(['NOT INDEXED', `INDEXED BY ${indexOf(table)}`]), 0.2);
  const isUpdate = random.chance(0.6);
  const isJoin = isUpdate && index === '' && random.chance(0.3);
  const conditions = [
    () => `${own}.a >= ${value()}`,
    () => `b IS DISTINCT FROM ${value()} OR a = ${value()}`,
    () => `a IN (SELECT x FROM other ORDER BY x DESC LIMIT ${value()})`,
    () => `a <> ${value()} /* LIMIT */ AND 'ORDER BY' <> '' -- LIMIT\n`,
  ];
  const parts = [
    maybe(() => `WITH ${isJoin ? 'w' : random.pick(['w', table])} (v) AS (SELECT ${value()} LIMIT 1)`, 0.2),
    isUpdate
      ? `UPDATE ${maybe(() => 'OR IGNORE', 0.2)} ${target} ${index} SET b = ${isJoin ? 'y' : 'id'} + ${value()}`
      : `DELETE FROM ${target} ${index}`,
    isJoin
      ? `FROM (SELECT * FROM other WHERE x <= ${value()}) ${random.pick(joins)} WHERE x = a`
      : maybe(() => 'WHERE true', 0.8),
  ];
  const hasWhere = parts.at(-1) !== '';
  const columns = [() => '*', () => `a + ${value()}`, () => `${value()} + a`, () => `abs(${value()}) n`];
  parts.push(
    hasWhere ? maybe(() => `AND (${random.pick(conditions)()})`, 0.7) : '',
    maybe(() => `RETURNING id, ${random.pick(columns)()}`),
    maybe(() => `ORDER BY ${random.pick([() => 'b DESC NULLS LAST', () => `abs(a - ${value()})`])()}, id`, 0.8),
    maybe(() => `LIMIT ${value(-1, 5)} ${maybe(() => `${random.pick(['OFFSET', ','])} ${value()}`, 0.3)}`, 0.95),
  );
  const values = Object.keys(named).length > 0 ? [...positional, named] : positional;
  return { table, sql: parts.join(' ') + maybe(() => ';', 0.1), values };
}

function outcomeOf(db: Database, { table, sql, values }: Write): unknown {
  db.exec(`BEGIN; ${refill(table)}`);
  try {
    const statement = db.prepare(sql);
    const result = statement.reader ? statement.all(...values) : statement.run(...values).changes;
    return { result, content: db.prepare(`SELECT * FROM ${table} ORDER BY id`).all() };
  } catch (error) {
    const { code, message } = error as Error & { code?: string };
    return { code, message };
  } finally {
    db.exec('COMMIT');
  }
}

for (const file of [path.join(folder, 'app.db'), ':memory:']) {
  test(`random writes with LIMIT change and return the same rows ${file === ':memory:' ? 'in memory' : 'in a file'}`, (t) => {
    const original = new Original(':memory:').exec(schema);
    const replicated = new Replicated(file).exec(schema);
    t.after(() => [original.close(), replicated.close()]);
    const random = new RandomSource(firstSeed);
    for (let i = 0; i < 400; i++) {
      const write = randomWrite(random);
      assert.deepEqual([write, outcomeOf(replicated, write)], [write, outcomeOf(original, write)]);
    }
  });
}

test('a join on the name of a column of the changed table does not include that table', (t) => {
  const databases = [new Original(':memory:'), new Replicated(':memory:')];
  t.after(() => databases.map((db) => db.close()));
  const sql = `UPDATE job SET b = y FROM (SELECT 99 AS id, 1 AS x) JOIN (SELECT 99 AS id, 7 AS y) USING (id)
    WHERE x = a ORDER BY job.id LIMIT 2`;
  const [expected, actual] = databases.map((db) => outcomeOf(db.exec(schema), { table: 'job', sql, values: [] }));
  assert.deepEqual(actual, expected);
  assert.equal((actual as { result: number }).result, 2);
});
