/** A name in double quotes that matches no column has the same outcome in both replacements as in their originals. */
import assert from 'node:assert/strict';
import { copyFileSync } from 'node:fs';
import path from 'node:path';
import native from 'node:sqlite';
import { test } from 'node:test';
import { createMemoryFolder } from '../paths/memory-folder.ts';
import { Adapter, DatabaseSync, Original } from '../paths/packages.ts';

interface Connection {
  exec(sql: string): unknown;
  prepare(sql: string): { all(): unknown[]; run(): unknown };
  close(): unknown;
}

type Open = (file: string, options?: { readonly readOnly?: boolean }) => Connection;

const withStrings = { enableDoubleQuotedStringLiterals: true };

const pairs: Readonly<Record<string, readonly [Open, Open]>> = {
  'better-sqlite3': [
    (file, { readOnly = false } = {}) => new Original(file, { readonly: readOnly }),
    (file, { readOnly = false } = {}) => new Adapter(file, { readonly: readOnly }),
  ],
  'node:sqlite': [
    (file, options = {}) => new native.DatabaseSync(file, options),
    (file, options = {}) => new DatabaseSync(file, options),
  ],
  'node:sqlite with strings': [
    (file, options) => new native.DatabaseSync(file, { ...options, ...withStrings }),
    (file, options) => new DatabaseSync(file, { ...options, ...withStrings }),
  ],
};

function outcomeOf(action: () => unknown): unknown {
  try {
    return JSON.stringify(action());
  } catch (error) {
    const { code, errcode, message } = error as NodeJS.ErrnoException & { errcode?: number };
    return { code, errcode, message };
  }
}

/** Each statement with its outcome, and the rows of `t` after it. */
function run(db: Connection, statements: readonly string[]): unknown[] {
  return statements.map((sql) => [
    sql,
    outcomeOf(() => (/^SELECT|RETURNING/.test(sql) ? db.prepare(sql).all() : void db.exec(sql))),
    outcomeOf(() => db.prepare('SELECT * FROM t').all()),
  ]);
}

const table = `CREATE TABLE t ("id" INTEGER PRIMARY KEY, "a" TEXT, "b""c", "d\`e"); INSERT INTO t (a) VALUES ('x'), ('y')`;

const statements = [
  'SELECT "typo" FROM t',
  'SELECT "true"',
  'SELECT t."typo" FROM t',
  'SELECT "b""c", "d`e", "a" || "a", "a""z" FROM t',
  'SELECT "b""c", "d`e", "a" || "a", "a"`z` FROM t',
  'SELECT "count(""a"")" FROM (SELECT count("a") FROM t)',
  'SELECT "a" AS "z" FROM t WHERE "z" > \'\' ORDER BY "z"',
  'SELECT "typo", missing FROM t',
  'SELECT missing, "typo" FROM t',
  'UPDATE t SET "typo" = 1 WHERE "typo" = 2',
  'UPDATE t SET "typo" = "typo" + 1',
  'UPDATE t SET "a" = "a" || 1 RETURNING "a" || 2',
  'UPDATE t SET "a" = 1 RETURNING "typo"',
  'INSERT INTO t ("a") VALUES ("text")',
  'CREATE TABLE checked ("a" CHECK ("a" <> "text"))',
  'CREATE TABLE computed ("a", "b" AS ("typo"))',
  'CREATE TABLE keyed ("a", UNIQUE ("typo"))',
  'CREATE TABLE defaulted ("a" DEFAULT "text")',
  'CREATE TABLE copied AS SELECT "a" || 1 FROM t',
  'CREATE INDEX misspelt ON t ("typo")',
  'ALTER TABLE defaulted ADD CHECK ("typo" > 0)',
  'CREATE VIEW v AS SELECT "id" FROM t WHERE "typo" IS NOT NULL',
  'DELETE FROM t WHERE id = 1 AND id IN (SELECT * FROM V)',
  'ALTER TABLE t RENAME COLUMN "d`e" TO e',
  'ALTER TABLE defaulted RENAME TO renamed',
  'UPDATE t SET a = (SELECT 1 AS v)',
  'DROP VIEW v',
  'CREATE VIEW v AS WITH c AS MATERIALIZED (SELECT "typo" AS z FROM t) SELECT * FROM c',
  'CREATE VIEW above AS SELECT count(*) FROM v',
  'UPDATE t SET a = (SELECT * FROM above)',
  'DROP VIEW above; DROP VIEW v',
  'CREATE TRIGGER correct AFTER UPDATE ON t WHEN "new"."a" BEGIN SELECT RAISE(IGNORE) FROM t WHERE "a" = old."a"; END',
  'UPDATE t SET a = 5',
  'CREATE TRIGGER wrong BEFORE INSERT ON t WHEN "typo" = new.a BEGIN SELECT 1; END',
  'INSERT INTO t (a) VALUES (1)',
  'CREATE TRIGGER raising BEFORE DELETE ON t BEGIN SELECT 1; SELECT RAISE(ABORT, \'no\') WHERE "typo" = old.a; END',
  'DELETE FROM t WHERE id = 2',
  'ALTER TABLE t DROP COLUMN "b""c"',
  'SELECT sql FROM sqlite_schema ORDER BY name',
];

const ofTempObjects = ['CREATE TEMP VIEW w AS SELECT "typo" FROM t', 'SELECT * FROM w', 'DROP VIEW w'];

const schemaWithStrings = `
  CREATE TABLE t (id INTEGER PRIMARY KEY, a DEFAULT "new" CHECK (a <> "bad"), b AS (a || "!"));
  CREATE INDEX fresh ON t (id) WHERE a = "new";
  CREATE VIEW v AS SELECT id FROM t WHERE a = "new";
  CREATE TRIGGER changed AFTER UPDATE ON t BEGIN DELETE FROM t WHERE a = "old"; END`;

const usesOfStrings = [
  'SELECT "typo" FROM t',
  'INSERT INTO t DEFAULT VALUES',
  "INSERT INTO t (a) VALUES ('bad')",
  'SELECT * FROM v',
  "UPDATE t SET a = 'old'",
  'ALTER TABLE t RENAME COLUMN a TO c',
];

for (const [name, [original, replacement]] of Object.entries(pairs)) {
  const assertSame = (action: (open: Open, file: string) => unknown) => {
    using folder = createMemoryFolder();
    const expected = action(original, path.join(folder.path, 'original.db'));
    assert.deepEqual(action(replacement, path.join(folder.path, 'replaced.db')), expected);
  };
  const closing = (db: Connection, script: readonly string[]) => {
    const outcomes = run(db, script);
    db.close();
    return outcomes;
  };

  test(`${name}: statements and definitions`, () => {
    assertSame((open, file) => closing(open(file), [table, ...statements]));
    assertSame((open) => closing(open(':memory:'), [table, ...statements]));
  });

  test(`${name}: in a transaction whose schema only the writer knows`, () => {
    assertSame((open, file) => closing(open(file), ['BEGIN', table, ...ofTempObjects, ...statements, 'COMMIT']));
  });

  test(`${name}: prepared statements after another connection has renamed their column`, () => {
    assertSame((open, file) => {
      const db = open(file);
      db.exec(table);
      const read = db.prepare('SELECT "a" FROM t');
      const write = db.prepare('DELETE FROM t WHERE "a" = \'a\'');
      const use = () => [outcomeOf(() => read.all()), outcomeOf(() => write.run())];
      const before = use();
      closing(open(file), ['ALTER TABLE t RENAME COLUMN a TO z']);
      return [before, use(), closing(db, ['SELECT 1'])];
    });
  });

  test(`${name}: a file whose schema has strings in double quotes`, () => {
    assertSame((open, file) => {
      closing(new native.DatabaseSync(`${file}.source`, withStrings), [schemaWithStrings]);
      copyFileSync(`${file}.source`, file);
      const reads = closing(open(file, { readOnly: true }), ['SELECT * FROM v', 'SELECT "typo"']);
      return [reads, closing(open(file), usesOfStrings)];
    });
  });
}

test('a statement that one connection may run is still refused for another', () => {
  using folder = createMemoryFolder();
  const file = path.join(folder.path, 'app.db');
  using lenient = new DatabaseSync(file, withStrings);
  using strict = new DatabaseSync(file);
  const sql = 'UPDATE t SET id = id WHERE "a" IS NOT NULL';
  lenient.exec(table);
  const prepared = strict.prepare(sql);
  lenient.exec('ALTER TABLE t DROP COLUMN a');
  assert.equal(lenient.prepare(sql).run().changes, 2);
  assert.throws(() => prepared.run(), /no such column: "a"/);
  assert.equal(lenient.prepare(sql).run().changes, 2);
});
