import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fc } from '../../../test/fast-check.ts';
import { RandomSource } from '../../../test/random-source.ts';
import { isQuorateError } from '../../errors/interface.ts';
import { ReplicatedPair } from '../testing/replicated-pair.ts';

const schema: readonly string[] = [
  'CREATE TABLE a (id INTEGER PRIMARY KEY, v, u UNIQUE)',
  'CREATE TABLE b (k TEXT PRIMARY KEY, v, n INTEGER DEFAULT 0 CHECK (n < 5))',
  'CREATE TABLE c (v, id INTEGER PRIMARY KEY AUTOINCREMENT, b TEXT REFERENCES b ON DELETE CASCADE)',
  'CREATE TABLE log (what, v)',
  'CREATE TABLE d (v)',
  'CREATE VIEW s AS SELECT v, u FROM a',
  "CREATE TRIGGER ai AFTER INSERT ON a WHEN new.v <> 3 BEGIN INSERT INTO log VALUES ('a', new.v); END",
  'CREATE TRIGGER bi AFTER INSERT ON b BEGIN INSERT INTO c (v, b) SELECT v, new.k FROM a WHERE v = new.v ORDER BY u; END',
  "CREATE TRIGGER bu BEFORE UPDATE ON b WHEN new.n = 3 BEGIN INSERT OR IGNORE INTO a VALUES (NULL, new.v, 'u' || new.v); END",
  'CREATE TRIGGER cd AFTER DELETE ON c BEGIN INSERT INTO log SELECT old.b, old.v; DELETE FROM log WHERE v = 4; END',
  'CREATE TRIGGER si INSTEAD OF INSERT ON s BEGIN INSERT INTO a (v, u) VALUES (new.v, new.u), (new.v, NULL); END',
];

/** The content without the keys that SQLite assigns. */
const contents: readonly string[] = [
  'SELECT v, u FROM a ORDER BY 1, 2',
  'SELECT k, v, n FROM b ORDER BY 1',
  'SELECT v, b FROM c ORDER BY 1, 2',
  'SELECT what, v FROM log ORDER BY 1, 2',
];

const templates: readonly string[] = [
  "INSERT INTO a (v, u) VALUES (#, '#')",
  'INSERT INTO a (v) VALUES (#), (#) RETURNING v',
  "INSERT OR # INTO a VALUES (NULL, #, '#'), (NULL, #, '#')",
  "INSERT INTO a (u, v) VALUES ('#', #) ON CONFLICT (u) DO UPDATE SET v = excluded.v + 1",
  'INSERT INTO a (v) SELECT n FROM b WHERE v > # ORDER BY k',
  "INSERT OR # INTO b VALUES ('#', #, #)",
  "INSERT INTO b (k, v) VALUES ('#', #) ON CONFLICT DO UPDATE SET n = n + 1 WHERE v <> #",
  "INSERT INTO c (v, b) VALUES (#, '#')",
  'INSERT INTO c (b) SELECT k FROM b WHERE n = # LIMIT 3',
  "INSERT INTO s VALUES (#, '#')",
  'INSERT INTO log DEFAULT VALUES',
  'UPDATE b SET n = #, v = # WHERE v = #',
  "UPDATE OR # a SET u = '#' WHERE v = #",
  "DELETE FROM b WHERE k = '#'",
  'DELETE FROM a WHERE v = # AND u IS NULL',
  'SAVEPOINT x',
  'ROLLBACK TO x',
  'ALTER TABLE d ADD COLUMN #',
  'CREATE INDEX i# ON log (what)',
  'DROP INDEX i#',
];

function statement(random: RandomSource): string {
  return random
    .pick(templates)
    .replace('OR #', () => `OR ${random.pick(['IGNORE', 'REPLACE', 'ABORT', 'FAIL'])}`)
    .replace('COLUMN #', () => `COLUMN ${random.name('c')}`)
    .replaceAll('#', () => String(random.int(0, 5)));
}

/** Runs one transaction; statements that fail are left out. Returns what each one did. */
function run(pair: ReplicatedPair, statements: readonly string[], isUndone: boolean): unknown[] {
  const { primary } = pair;
  primary.begin();
  primary.beginClient();
  const outcomes = statements.map((sql) => {
    try {
      const { rows, changes } = primary.run({ sql });
      return [sql, rows, changes];
    } catch (error) {
      assert.ok(isQuorateError(error));
      return [sql, error.message];
    }
  });
  const captured = primary.endClient();
  if (isUndone) {
    primary.rollback();
  } else {
    primary.commit();
    pair.apply(captured);
  }
  return outcomes;
}

test('random statements and triggers do the same with the keys of a slot as without, except for the keys', async () => {
  await fc.assert(
    fc.property(fc.nat(1_000_000), (seed) => {
      const random = new RandomSource(seed);
      const slot = random.int(0, 63);
      using multi = new ReplicatedPair({ multi: { kind: 'hub', slot } });
      using plain = new ReplicatedPair();
      multi.run(...schema);
      plain.run(...schema);
      for (let i = 0; i < 40; i++) {
        const statements = Array.from({ length: random.int(1, 5) }, () => statement(random));
        const isUndone = random.chance(0.1);
        assert.deepEqual(run(multi, statements, isUndone), run(plain, statements, isUndone), `seed ${seed}`);
      }
      for (const sql of contents) {
        assert.deepEqual(multi.queryPrimary(sql), plain.queryPrimary(sql), `seed ${seed}: ${sql}`);
      }
      for (const table of ['a', 'b', 'c', 'log']) {
        const others = `SELECT rowid FROM ${table} WHERE rowid / 1000 % 64 <> ${slot}`;
        assert.deepEqual(multi.queryPrimary(others), [], `seed ${seed}: ${table}`);
      }
      multi.assertEqual(`seed ${seed}`);
    }),
    { numRuns: 8 },
  );
});
