import assert from 'node:assert/strict';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { ReadConnection } from './connections/read-connection.ts';
import { dumpStatements } from './import/dump.ts';
import { importDatabase } from './import/import.ts';
import { logicalDigest, PinnedSnapshot } from './snapshots/pinned-snapshot.ts';
import { checkSnapshot, copySnapshot, exportDatabase } from './snapshots/snapshot.ts';
import { ReplicatedPair } from './testing/replicated-pair.ts';

/** A schema of an application that writes strings in double quotes, as SQLite takes them. */
const schema = [
  `CREATE TABLE product (id INTEGER PRIMARY KEY, name TEXT NOT NULL DEFAULT "new" CHECK (name <> "bad"), state TEXT DEFAULT "open")`,
  'CREATE TABLE log (text)',
  'CREATE INDEX open_product ON product (name) WHERE state = "open"',
  'CREATE INDEX by_label ON product (name || "x")',
  'CREATE VIEW shown AS SELECT id, name || " (" || "shown" || ")" AS label FROM product WHERE state = "open"',
  'CREATE TRIGGER noted AFTER UPDATE ON product WHEN new.state <> "gone" BEGIN INSERT INTO log VALUES ("changed " || new.name); END',
];

const use = [
  'INSERT INTO product (name) VALUES ("Widget")',
  'INSERT INTO product DEFAULT VALUES',
  'UPDATE product SET state = "sold" WHERE name = "Widget"',
  'ALTER TABLE product ADD COLUMN colour TEXT DEFAULT "red"',
  'ALTER TABLE product RENAME COLUMN state TO status',
  'UPDATE product SET colour = "blue" WHERE status = "open"',
];

const shown = { rows: [{ id: 2, label: 'new (shown)' }], log: [{ text: 'changed Widget' }, { text: 'changed new' }] };

function read(file: string) {
  using connection = ReadConnection.open(file);
  const rows = connection.all('SELECT * FROM shown WHERE label <> "other"').map((row) => ({ ...row }));
  return { rows, log: connection.all('SELECT * FROM log').map((row) => ({ ...row })) };
}

test('strings in double quotes work in statements and schemas, on the primary, its replica and in readers', () => {
  using pair = new ReplicatedPair();
  for (const sql of [...schema, ...use]) {
    pair.run(sql);
  }
  assert.deepEqual(read(pair.primaryFile), shown);
  assert.deepEqual(read(pair.replicaFile), shown);
  assert.throws(() => pair.run('INSERT INTO product (name) VALUES ("bad")'), { code: 'CONSTRAINT_VIOLATION' });
  pair.assertEqual();
  pair.swapRoles();
  pair.run('INSERT INTO product (name) VALUES ("after")', 'UPDATE product SET name = "later" WHERE name = "after"');
  pair.assertEqual();
});

test('a name that copies a column of the target is no string, so a missing column is reported', () => {
  using pair = new ReplicatedPair();
  pair.run(
    'CREATE TABLE old (id INTEGER PRIMARY KEY, "first name" TEXT)',
    `INSERT INTO old VALUES (1, 'Ada')`,
    'CREATE TABLE new (id INTEGER PRIMARY KEY, "first name" TEXT, email TEXT)',
  );
  for (const sql of [
    'INSERT INTO "new"("id", "first name", "email") SELECT "id", "first name", "email" FROM "old"',
    'INSERT INTO main.new AS n ("id", "email") SELECT DISTINCT "id", "EMAIL" AS "email" FROM old ORDER BY 1',
    'INSERT INTO new SELECT "id", "first name", "email" FROM old',
    'REPLACE INTO new (id, email) SELECT id, "first name" FROM old UNION ALL SELECT id, "email" FROM old',
    'WITH o AS (SELECT * FROM old) INSERT INTO new (email, id) SELECT "email", "id" FROM o',
  ]) {
    assert.throws(() => pair.run(sql), { code: 'SQL_ERROR', message: /no such column: email/i }, sql);
  }
  for (const sql of [
    'INSERT INTO "new"("id", "first name") SELECT "id", "first name" FROM "old"',
    'INSERT INTO new (id, email) SELECT 2, "unknown" FROM old',
    'INSERT INTO new (id, email) SELECT 3, "email" WHERE NOT EXISTS (SELECT 1 FROM new WHERE id = 3)',
    'INSERT INTO new (id, email) VALUES (4, "email")',
  ]) {
    pair.run(sql);
  }
  assert.deepEqual(pair.run('SELECT * FROM new').rows, [
    [1, 'Ada', null],
    [2, null, 'unknown'],
    [3, null, 'email'],
    [4, null, 'email'],
  ]);
  pair.assertEqual();
});

test('a file whose schema has them is imported, dumped, copied, compared and exported', async () => {
  using pair = new ReplicatedPair();
  const source = path.join(pair.directory, 'source.sqlite');
  using application = new DatabaseSync(source, { enableDoubleQuotedStringLiterals: true });
  application.exec([...schema, ...use].join(';'));
  for (const { captured } of importDatabase(pair.primary, source)) {
    pair.primary.commit();
    pair.apply(captured);
  }
  pair.assertEqual();
  assert.deepEqual(read(pair.replicaFile), shown);
  using snapshot = PinnedSnapshot.open(pair.replicaFile);
  assert.equal(snapshot.overview().tables.length, 2);
  const copy = path.join(pair.directory, 'copy.sqlite');
  await copySnapshot(pair.replicaFile, copy);
  checkSnapshot(copy);
  const exported = path.join(pair.directory, 'exported.sqlite');
  await exportDatabase(pair.replicaFile, exported);
  assert.deepEqual(logicalDigest(exported).digest, logicalDigest(source).digest);
  using dumped = new DatabaseSync(':memory:', { enableDoubleQuotedStringLiterals: true });
  dumped.exec([...dumpStatements(source)].join('\n'));
  const rows = dumped.prepare('SELECT * FROM shown').all();
  assert.deepEqual(
    rows.map((row) => ({ ...row })),
    shown.rows,
  );
});
