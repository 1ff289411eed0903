import assert from 'node:assert/strict';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { contentDigest, primarySettings, scalar, TestFolder } from '../../test/test-database.ts';
import { createFromFile } from './content-filling.ts';
import { Database } from './database.ts';

const databaseId = new Uint8Array(16).fill(7);

/** An application's file of more than 16 MiB, with what SQLite can store in unusual ways. */
function makeFile(folder: TestFolder): string {
  const sqlitePath = path.join(folder.path, 'app.sqlite');
  using db = new DatabaseSync(sqlitePath);
  db.exec(`
    PRAGMA page_size = 8192; PRAGMA auto_vacuum = FULL; PRAGMA journal_mode = WAL; PRAGMA user_version = 12;
    CREATE TABLE page (text BLOB);
    WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 200) INSERT INTO page SELECT randomblob(100000) FROM n;
    DELETE FROM page WHERE rowid % 10 = 3;
    CREATE TABLE item (id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT UNIQUE, price REAL CHECK (price > 0));
    INSERT INTO item VALUES (7, 'teapot', 24.5), (900, 'cup', 3);
    DELETE FROM item WHERE id = 900;
    CREATE TABLE stock (item INTEGER REFERENCES item (id), shelf TEXT, PRIMARY KEY (item, shelf)) WITHOUT ROWID;
    INSERT INTO stock VALUES (7, 'a');
    CREATE TRIGGER priced AFTER UPDATE OF price ON item BEGIN INSERT INTO stock VALUES (new.id, new.price); END;
    CREATE VIRTUAL TABLE note USING fts5 (text);
    INSERT INTO note VALUES ('one teapot');
    ANALYZE`);
  return sqlitePath;
}

test('a large SQLite file becomes the content of a new database, as if its rows had been imported', async () => {
  using folder = new TestFolder();
  const sqlitePath = makeFile(folder);
  const context = folder.context('shop');
  await createFromFile(context, { sqlitePath, databaseId, settings: primarySettings });
  await using imported = await Database.create(folder.context('rows'), primarySettings);
  await imported.importFrom(sqlitePath);
  {
    await using adopted = await Database.open(context);
    assert.deepEqual(adopted.databaseId, databaseId);
    assert.equal(adopted.positions().tip, 1);
    assert.equal(await contentDigest(adopted), await contentDigest(imported));
    for (const database of [adopted, imported]) {
      const { results } = await database.writer.transact([{ sql: 'PRAGMA auto_vacuum' }]);
      assert.equal(Number(results[0]?.rows[0]?.[0]), 1);
      await database.writer.transact([
        { sql: 'UPDATE item SET price = 30' },
        { sql: "INSERT INTO item (name) VALUES ('lid')" },
      ]);
    }
    assert.equal(await contentDigest(adopted), await contentDigest(imported));
    assert.equal(await scalar(adopted, 'SELECT max(id) FROM item'), 901);
  }
  // Recovery after a restart continues from the position of the file.
  await using again = await Database.open(context);
  assert.equal(again.positions().applied, 2);
  assert.equal(await contentDigest(again), await contentDigest(imported));
});

test('values that an import converts or refuses are converted and refused in a large file, too', async () => {
  using folder = new TestFolder();
  const sqlitePath = makeFile(folder);
  const imported = { sqlitePath, databaseId, settings: primarySettings };
  const limited = folder.context('limited', { maxValueBytes: 90_000 });
  await assert.rejects(createFromFile(limited, imported), /too (big|large)/);

  {
    using db = new DatabaseSync(sqlitePath, { defensive: false });
    db.exec(`
      CREATE TABLE old (n);
      INSERT INTO old VALUES ('12');
      PRAGMA writable_schema = ON;
      UPDATE sqlite_schema SET sql = 'CREATE TABLE old (n INTEGER)' WHERE name = 'old'`);
  }
  await createFromFile(folder.context('converted'), imported);
  await using converted = await Database.open(folder.context('converted'));
  assert.equal(await scalar(converted, 'SELECT typeof(n) FROM old'), 'integer');
});
