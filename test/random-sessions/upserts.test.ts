/** Upserts and REPLACE on related tables, with few and odd values, so that most rows conflict. Outcome and content are those of SQLite alone. */
import assert from 'node:assert/strict';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { foreignKeyErrorMessage } from '../../src/sqlite/testing/plain-sqlite.ts';
import { ReplicatedPair } from '../../src/sqlite/testing/replicated-pair.ts';
import { RandomSource } from '../random-source.ts';
import { seedRange } from '../seeds.ts';

const tables = ['a', 'b'];

function maybe(random: RandomSource, text: string, probability = 0.3): string {
  return random.chance(probability) ? text : '';
}

function randomTable(random: RandomSource, name: string): string {
  const isStrict = random.chance(0.4);
  const type = () => random.pick(['INTEGER', 'INTEGER', 'TEXT', 'REAL', isStrict ? 'ANY' : '']);
  const action = (event: string) =>
    maybe(random, `ON ${event} ${random.pick(['CASCADE', 'SET NULL', 'RESTRICT', 'SET DEFAULT'])}`);
  const reference = () =>
    `REFERENCES ${random.pick(tables)} ${random.pick(['', '', '(u)', '(u)', '(v)'])} ${action('DELETE')} ${action('UPDATE')}`;
  const onConflict = () => maybe(random, `ON CONFLICT ${random.pick(['REPLACE', 'IGNORE'])}`, 0.1);
  const options = [maybe(random, 'WITHOUT ROWID', 0.2), isStrict ? 'STRICT' : ''].filter(Boolean);
  return `CREATE TABLE ${name} (
    id ${random.chance(0.7) ? 'INTEGER' : type()} PRIMARY KEY ${onConflict()},
    u ${type()} ${maybe(random, `UNIQUE ${onConflict()}`, 0.85)},
    p ${type()} DEFAULT 1 ${maybe(random, reference(), 0.5)},
    v ${type()} ${maybe(random, `NOT NULL ${onConflict()}`)} DEFAULT 2) ${options.join()}`;
}

function randomInsert(random: RandomSource): string {
  const odd = ['NULL', 'NULL', "'1'", "'x'", '1.5', '2.0', "'3.0'", '-1', "x'31'"];
  const value = () => (random.chance(0.75) ? String(random.int(1, 4)) : random.pick(odd));
  const row = () => `(${value()}, ${value()}, ${value()}, ${value()})`;
  const column = random.pick(['id', 'u', 'p', 'v']);
  const update = `UPDATE SET ${column} = ${random.pick([`excluded.${column}`, value()])} ${maybe(random, 'WHERE v > 2')}`;
  const upsert = `ON CONFLICT ${random.pick(['', '(id)', '(u)'])} DO ${random.pick([update, update, 'NOTHING'])}`;
  const verb = random.pick(['REPLACE', 'INSERT OR REPLACE', 'INSERT OR IGNORE', 'INSERT']);
  return `${verb} INTO ${random.pick(tables)} VALUES ${row()} ${maybe(random, `, ${row()}`)} ${maybe(random, upsert, 0.5)}`;
}

function attempt(action: () => number | bigint): number | string {
  try {
    return Number(action());
  } catch (error) {
    return (error as Error).message;
  }
}

/** A table whose foreign key names no unique column cannot be checked, but accepts no rows either. */
function hasOrphans(db: DatabaseSync): boolean {
  const counts = tables.map((name) => attempt(() => db.prepare(`PRAGMA foreign_key_check(${name})`).all().length));
  return counts.some((count) => typeof count === 'number' && count > 0);
}

function compare(seed: number): void {
  const random = new RandomSource(seed);
  const schema = tables.map((name) => randomTable(random, name));
  using pair = new ReplicatedPair();
  using plain = new DatabaseSync(':memory:');
  pair.run(...schema);
  plain.exec(schema.join(';'));
  const steps = [`-- seed ${seed}`, ...schema];
  for (let i = 0; i < 30; i++) {
    const sql = randomInsert(random);
    steps.push(sql);
    const hadOrphans = hasOrphans(plain);
    const actual = attempt(() => pair.run(sql).changes);
    const expected = attempt(() => plain.prepare(sql).run().changes);
    const differsInForeignKeys = (actual === foreignKeyErrorMessage) !== (expected === foreignKeyErrorMessage);
    const mayHaveSkippedCheck = actual === foreignKeyErrorMessage && schema.join().includes('SET NULL');
    if (differsInForeignKeys && (mayHaveSkippedCheck || hadOrphans || hasOrphans(plain))) {
      // SQLite alone has missed a violation, or has not looked for one: see the README.
      return;
    }
    assert.equal(actual, expected, steps.join(';\n'));
  }
  for (const name of tables) {
    const select = `SELECT quote(id), quote(u), quote(p), quote(v) FROM ${name} ORDER BY 1, 2, 3, 4`;
    assert.equal(
      JSON.stringify(pair.queryReplica(select)),
      JSON.stringify(plain.prepare(select).all()),
      steps.join(';\n'),
    );
  }
  pair.assertEqual();
}

test('random upserts and REPLACEs give the same as in SQLite alone, also on the replica', () => {
  for (const seed of seedRange(60)) {
    compare(seed);
  }
});
