import assert from 'node:assert/strict';
import fs from 'node:fs';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { PrimaryConnection } from '../connections/primary-connection.ts';
import { ReadConnection } from '../connections/read-connection.ts';
import { ReplicaConnection } from '../connections/replica-connection.ts';
import { FrozenFile } from '../snapshots/snapshot.ts';
import { ReplicatedPair } from '../testing/replicated-pair.ts';

/** Tables of all kinds; the rows of the first ones have nothing but their rowids. */
const declarations = [
  'a, b',
  'a, b, c AS (a + 1)',
  'a, b, c AS (a + 1) STORED',
  'a INT, b INT CHECK (a > 0)',
  'id INTEGER PRIMARY KEY, a, b',
  'a UNIQUE, b',
  'a INTEGER PRIMARY KEY DESC, b',
];

/** Removes the first half of the rows of each table, which leaves gaps in their rowids. */
function fill(pair: ReplicatedPair): void {
  const rows = 'WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 2000) ';
  for (const [i, declaration] of declarations.entries()) {
    pair.run(
      `CREATE TABLE t${i} (${declaration})`,
      `${rows} INSERT INTO t${i} (a, b) SELECT i, i FROM n`,
      `DELETE FROM t${i} WHERE b <= 1900`,
    );
  }
  pair.run('CREATE TABLE large (data)', `${rows} INSERT INTO large SELECT zeroblob(1000) FROM n`, 'DELETE FROM large');
  pair.run('CREATE VIRTUAL TABLE f USING fts5 (a, content = t0)', "INSERT INTO f (f) VALUES ('rebuild')");
}

test('VACUUM gives free pages back on both nodes and keeps the rows of tables without a key', () => {
  using pair = new ReplicatedPair();
  fill(pair);
  const before = pair.digests().primary.digest;
  const files = [pair.primaryFile, pair.replicaFile];
  const sizes = () => {
    pair.primary.checkpoint('truncate');
    pair.replica.checkpoint('truncate');
    return files.map((file) => fs.statSync(file).size);
  };
  const larger = sizes();
  pair.compact();
  assert.ok(
    sizes().every((size, i) => size < (larger[i] as number) / 2),
    `${sizes()} after ${larger}`,
  );
  assert.deepEqual(pair.digests().primary.digest, before);
  pair.assertEqual();
  for (const i of declarations.keys()) {
    pair.run(`UPDATE t${i} SET b = -b WHERE b % 2 = 0`, `DELETE FROM t${i} WHERE b % 3 = 0`);
  }
  pair.run('CREATE TABLE later (a)', 'DROP TABLE t1', 'INSERT INTO later VALUES (1)');
  pair.assertEqual();
  const internal = "SELECT count(*) AS n FROM sqlite_schema WHERE name LIKE '\\_quorate\\_rowid%' ESCAPE '\\'";
  assert.deepEqual(pair.inspectReplica(internal), [{ n: 0 }]);
});

test('while a file is frozen or read, VACUUM leaves what they see', () => {
  using pair = new ReplicatedPair();
  fill(pair);
  pair.primary.checkpoint('truncate');
  using frozen = FrozenFile.open(pair.primaryFile);
  using reader = ReadConnection.open(pair.primaryFile);
  reader.pin();
  const bytes = fs.readFileSync(pair.primaryFile);
  pair.compact();
  pair.run('DELETE FROM t0');
  assert.ok(bytes.equals(fs.readFileSync(pair.primaryFile)));
  assert.equal(reader.get('SELECT count(*) AS n FROM t0')?.n, 100);
  assert.ok(frozen.position.txId === 0);
  pair.assertEqual();
});

test('what a crash during VACUUM leaves is gone after the next start', () => {
  using pair = new ReplicatedPair();
  pair.run('CREATE TABLE t (a)');
  const file = path.join(pair.directory, 'crashed.sqlite');
  pair.primary.checkpoint('truncate');
  fs.copyFileSync(pair.primaryFile, file);
  using db = new DatabaseSync(file);
  db.exec('CREATE INDEX _quorate_rowid_0 ON t (1) WHERE 0');
  using opened = PrimaryConnection.open(file);
  opened.begin();
  opened.beginClient();
  opened.run({ sql: 'ALTER TABLE t ADD COLUMN b' });
  opened.endClient();
  opened.commit();
  assert.equal(db.prepare("SELECT count(*) AS n FROM sqlite_schema WHERE name GLOB '_quorate_rowid*'").get()?.n, 0);
});

test('the schema stays known when ANALYZE adds a table and VACUUM numbers them all again', () => {
  using pair = new ReplicatedPair();
  pair.run('CREATE TABLE t (x)', 'CREATE INDEX i ON t (x)', 'INSERT INTO t VALUES (1)');
  pair.run('ANALYZE');
  pair.compact();
  pair.run('CREATE TABLE u (x)');
  pair.run('DROP INDEX i', 'CREATE TABLE v (x)');
  pair.run('INSERT INTO u VALUES (1)');
  pair.assertEqual();

  using replayed = ReplicaConnection.open(path.join(pair.directory, 'replayed.sqlite'));
  for (const { operations, schemaHash } of pair.captured) {
    replayed.begin();
    replayed.apply(operations, schemaHash);
    replayed.commit();
  }
  assert.equal(replayed.schemaHash, pair.primary.schemaHash);
});

test('a compaction that fails while it cleans up stops neither schema changes nor the next compaction', (t) => {
  using pair = new ReplicatedPair();
  pair.run('CREATE TABLE t (a)', 'INSERT INTO t VALUES (1)');
  const { exec } = DatabaseSync.prototype;
  const mocked = t.mock.method(DatabaseSync.prototype, 'exec', function (this: DatabaseSync, sql: string) {
    if (sql.includes('DROP INDEX')) {
      throw new Error('the disk is full');
    }
    exec.call(this, sql);
  });
  assert.throws(() => pair.primary.compact(), /the disk is full/);
  assert.throws(() => pair.replica.compact(), /the disk is full/);
  mocked.mock.restore();
  pair.run('CREATE TABLE u (x)');
  assert.throws(() => pair.run('ALTER TABLE u RENAME TO _quorate_rowid_7'), { code: 'UNSUPPORTED_STATEMENT' });
  pair.compact();
  pair.run('CREATE TABLE v (x)');
  pair.assertEqual();
  const left = "SELECT name FROM sqlite_schema WHERE name GLOB '_quorate_rowid*'";
  assert.deepEqual(pair.inspectReplica(left), []);
});
