import assert from 'node:assert/strict';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { tableSizesSql } from './table-sizes.ts';

test('a virtual table has the size of the tables in which SQLite stores it', () => {
  using db = new DatabaseSync(':memory:');
  db.exec(`CREATE VIRTUAL TABLE my_doc USING fts5 (text);
    CREATE TABLE my_doc_notes (id INTEGER PRIMARY KEY, text UNIQUE);
    INSERT INTO my_doc WITH n (i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n LIMIT 100) SELECT hex(randomblob(500)) FROM n;
    INSERT INTO my_doc_notes VALUES (1, 'a'), (2, 'b')`);
  const sizes = db
    .prepare(tableSizesSql)
    .all()
    .map((row) => Object.values(row));
  assert.deepEqual(
    sizes.map(([table, , indexBytes, rows]) => [table, indexBytes, rows]),
    [
      ['my_doc', 0, 100],
      ['my_doc_notes', 4096, 2],
    ],
  );
  assert.ok(Number(sizes[0]?.[1]) > 100_000);
});
