import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fc } from '../../../test/fast-check.ts';
import { RandomSql } from '../../../test/random-sql.ts';
import { CheckingConsumer, StreamedDatabase } from './testing/streamed-database.ts';

test('replaying the changes gives exactly the tables, from any position on', async () => {
  await fc.assert(
    fc.property(fc.nat(1_000_000), (seed) => {
      using database = new StreamedDatabase();
      const random = new RandomSql(seed, { virtualTables: seed % 3 === 0 });
      const readers: CheckingConsumer[] = [];
      try {
        for (let i = 0; i < 60; i++) {
          random.settle(database.attempt(random.transaction()));
          if (i % 8 === 0) {
            // Every other one keeps most rows in its temporary file.
            readers.push(new CheckingConsumer(database, i % 16 === 0 ? 500 : undefined));
          }
          // Some readers follow closely, others read long ranges.
          for (const [number, reader] of readers.entries()) {
            if (i % (number * 2 + 1) === 0) {
              reader.read();
            }
          }
        }
        for (const reader of readers) {
          reader.read();
        }
      } finally {
        for (const reader of readers) {
          reader[Symbol.dispose]();
        }
      }
    }),
    // In the first history, rows without a primary key differ only in a column that is dropped later. The second has a broken view.
    { examples: [[999_986], [999_993]], numRuns: 6, endOnFailure: true },
  );
});

test('rows that REPLACE removes are in the log, whichever constraint they clash with', () => {
  using database = new StreamedDatabase();
  database.run(
    'CREATE TABLE t (id INTEGER PRIMARY KEY, u UNIQUE, v TEXT UNIQUE COLLATE NOCASE)',
    'CREATE TABLE k (name TEXT PRIMARY KEY, u UNIQUE) WITHOUT ROWID',
    'CREATE TABLE part (id INTEGER PRIMARY KEY, u, v)',
    'CREATE UNIQUE INDEX some ON part (u) WHERE v > 1',
    'CREATE TABLE own (id INTEGER PRIMARY KEY, u UNIQUE ON CONFLICT REPLACE)',
  );
  using reader = new CheckingConsumer(database);
  database.run("INSERT INTO t VALUES (-1, -1, 'z'), (1, 1, 'a'), (2, 2, 'b'), (3, 3, 'c'), (4, 4, NULL)");
  database.run("INSERT INTO k VALUES ('a', 1), ('b', 2), ('c', 3)", 'INSERT INTO own VALUES (1, 1), (2, 2)');
  database.run('INSERT INTO part VALUES (1, 1, 1), (2, 1, 2)');
  database.run("REPLACE INTO t VALUES (1, 2, 'C')");
  database.run('INSERT OR REPLACE INTO t (u) VALUES (9), (9)', "INSERT INTO t VALUES (20, 20, 'x')");
  database.run("REPLACE INTO k VALUES ('a', 2)", "REPLACE INTO k VALUES ('c', 3)");
  database.run('REPLACE INTO part VALUES (3, 1, 1)', 'REPLACE INTO part VALUES (4, 1, 3)');
  database.run('UPDATE OR REPLACE t SET u = 4 WHERE id = 20', 'INSERT INTO own VALUES (3, 1)');
  const events = reader.read();
  assert.equal(events.filter(({ after }) => after === undefined).length, 10);
});

test('the log also has the rows that a large REPLACE removes, which is captured through the disk', () => {
  using database = new StreamedDatabase({ maxHeldBytes: 5000 });
  database.run('CREATE TABLE t (id INTEGER PRIMARY KEY, v)');
  database.run('WITH n (id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM n LIMIT 200) INSERT INTO t SELECT id, id FROM n');
  using reader = new CheckingConsumer(database);
  database.run("INSERT OR REPLACE INTO t SELECT id + 50, 'new' FROM t");
  const events = reader.read();
  assert.equal(events.filter(({ after }) => after === undefined).length, 150);
});
