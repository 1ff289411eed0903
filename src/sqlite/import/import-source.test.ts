import assert from 'node:assert/strict';
import fs from 'node:fs';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { checkSnapshot, copySnapshot, exportDatabase } from '../snapshots/snapshot.ts';
import { abandonedFile, committedRows } from '../testing/abandoned-file.ts';
import { ReplicatedPair } from '../testing/replicated-pair.ts';
import { streamFileForImport } from './dump.ts';
import { importDatabase } from './import.ts';

function importAll(pair: ReplicatedPair, file: string): void {
  for (const { captured } of importDatabase(pair.primary, file)) {
    pair.primary.commit();
    pair.apply(captured);
  }
}

/** Writes what would be sent to a server. */
async function received(pair: ReplicatedPair, file: string): Promise<string> {
  const target = path.join(pair.directory, 'received.sqlite');
  fs.rmSync(target, { force: true });
  for await (const piece of streamFileForImport(file)) {
    fs.appendFileSync(target, piece);
  }
  return target;
}

const countSql = "SELECT count(*) AS n, sum(a = 'lost') AS lost FROM t";

for (const mode of ['wal', 'delete'] as const) {
  test(`what a killed application has committed is imported, and nothing else (journal_mode ${mode})`, async () => {
    using pair = new ReplicatedPair();
    const file = abandonedFile(path.join(pair.directory, 'app.db'), mode);
    const link = path.join(pair.directory, 'link.db');
    fs.symlinkSync(file, link);
    const before = fs.readFileSync(file);
    using sent = new DatabaseSync(await received(pair, link));
    assert.deepEqual({ ...sent.prepare(countSql).get() }, { n: committedRows, lost: 0 });
    importAll(pair, link);
    assert.deepEqual(pair.queryReplica(countSql), [{ n: committedRows, lost: 0 }]);
    assert.deepEqual(fs.readFileSync(file), before);
  });
}

test('a file is imported while its application goes on writing', async () => {
  using pair = new ReplicatedPair();
  const file = path.join(pair.directory, 'app.db');
  using app = new DatabaseSync(file);
  app.exec('PRAGMA journal_mode = WAL; CREATE TABLE t (a); INSERT INTO t VALUES (1); BEGIN; INSERT INTO t VALUES (2)');
  using sent = new DatabaseSync(await received(pair, file));
  assert.deepEqual({ ...sent.prepare(countSql).get() }, { n: 1, lost: 0 });
  app.exec('COMMIT');
  importAll(pair, file);
  assert.deepEqual(pair.queryReplica(countSql), [{ n: 2, lost: 0 }]);
});

test('what is no database is refused with its reason', async () => {
  using pair = new ReplicatedPair();
  const file = (name: string, content: string | Uint8Array) => {
    fs.writeFileSync(path.join(pair.directory, name), content);
    return path.join(pair.directory, name);
  };
  const whole = fs.readFileSync(await received(pair, abandonedFile(path.join(pair.directory, 'app.db'), 'wal')));
  const cases: [string, string, RegExp][] = [
    [pair.directory, 'INVALID_ARGUMENT', /is a folder/],
    [file('empty', ''), 'INVALID_ARGUMENT', /is empty/],
    [file('dump.sql', 'CREATE TABLE t (a);\n'.repeat(100)), 'DATABASE_CORRUPT', /not a SQLite database/],
    [file('truncated', whole.subarray(0, 20_000)), 'DATABASE_CORRUPT', /damaged|malformed/],
  ];
  for (const [source, code, message] of cases) {
    assert.throws(() => importAll(pair, source), { code, message }, source);
  }
  assert.ok(pair.primary.isEmpty);
});

/** A file with rows that were written before the schema had its constraints. */
function olderRows(pair: ReplicatedPair, schema: string, rows: string): string {
  const file = path.join(pair.directory, 'old.db');
  const loose = schema.replace('kind INTEGER', 'kind TEXT').replaceAll(/ NOT NULL| CHECK \([^)]*\)| STRICT/g, '');
  const db = new DatabaseSync(file, { defensive: false, enableForeignKeyConstraints: false });
  db.exec(`${loose}; ${rows}; PRAGMA writable_schema = ON`);
  db.prepare("UPDATE sqlite_schema SET sql = ? WHERE name = 't'").run(schema);
  db.close();
  return file;
}

test('rows that are older than a CHECK, a type or a foreign key are imported, and everything works on them', async () => {
  using pair = new ReplicatedPair();
  const schema =
    'CREATE TABLE t (id INTEGER PRIMARY KEY, a INTEGER CHECK (a > 1000), n, kind INTEGER, p REFERENCES q (id) DEFERRABLE INITIALLY DEFERRED)';
  const file = olderRows(
    pair,
    schema,
    `CREATE TABLE q (id INTEGER PRIMARY KEY); INSERT INTO q VALUES (1);
     INSERT INTO t VALUES (1, 7, 0, '5', 99), (2, 8, 0, 'x', 1), (3, 9, 0, NULL, 98)`,
  );
  // What an earlier transaction said of foreign keys does not count.
  pair.primary.begin({ foreignKeys: false });
  pair.primary.rollback();
  importAll(pair, file);
  pair.assertEqual();
  // As in any INSERT, a value gets the type of its column.
  assert.deepEqual(pair.queryReplica('SELECT typeof(kind) AS type FROM t WHERE kind = 5'), [{ type: 'integer' }]);
  pair.run('UPDATE t SET n = 1 WHERE id = 1', 'DELETE FROM t WHERE id = 2');
  assert.throws(() => pair.run('UPDATE t SET a = 5 WHERE id = 1'), { code: 'CONSTRAINT_VIOLATION' });
  assert.throws(() => pair.run('INSERT INTO t VALUES (4, 2000, 0, 1, 97)'), { code: 'CONSTRAINT_VIOLATION' });
  pair.assertEqual();
  const copy = path.join(pair.directory, 'snapshot');
  await copySnapshot(pair.primaryFile, copy);
  checkSnapshot(copy);
  await exportDatabase(pair.primaryFile, path.join(pair.directory, 'exported'));
});

test('a schema can be changed while rows without a parent are there, but none may be added', () => {
  using pair = new ReplicatedPair();
  const child = 'CREATE TABLE t (id INTEGER PRIMARY KEY, p REFERENCES q (id) DEFERRABLE INITIALLY DEFERRED)';
  importAll(pair, olderRows(pair, child, 'CREATE TABLE q (id INTEGER PRIMARY KEY); INSERT INTO t VALUES (1, 99)'));
  const rebuild = (row: string) => [
    `CREATE TABLE t2 (id INTEGER PRIMARY KEY, p REFERENCES q (id) DEFERRABLE INITIALLY DEFERRED, more)`,
    'INSERT INTO t2 SELECT id, p, 0 FROM t',
    `INSERT INTO t2 VALUES ${row}`,
    'DROP TABLE t',
    'ALTER TABLE t2 RENAME TO t',
  ];
  assert.throws(() => pair.run(...rebuild('(2, 98, 0)')), { code: 'CONSTRAINT_VIOLATION' });
  pair.run(...rebuild('(2, NULL, 0)'));
  pair.run('ALTER TABLE t ADD COLUMN last');
  pair.run('UPDATE t SET id = 7 WHERE id = 1');
  assert.throws(() => pair.run('UPDATE t SET id = 8, p = 98 WHERE id = 2'), { code: 'CONSTRAINT_VIOLATION' });
  pair.run('ALTER TABLE q ADD COLUMN more');
  pair.assertEqual();
});

test('a row that is older than a NOT NULL or a STRICT type is named, with the fix', () => {
  using pair = new ReplicatedPair();
  for (const schema of [
    'CREATE TABLE t (id INTEGER PRIMARY KEY, a NOT NULL)',
    'CREATE TABLE t (id INTEGER PRIMARY KEY, a INT) STRICT',
  ]) {
    const value = schema.endsWith('STRICT') ? "'x'" : 'NULL';
    const file = olderRows(pair, schema, `INSERT INTO t VALUES (6, 1), (7, ${value})`);
    assert.throws(() => importAll(pair, file), {
      code: 'CONSTRAINT_VIOLATION',
      message: /row 7 of table t: .*t\.a/,
      hint: /UPDATE/,
    });
    fs.rmSync(file);
  }
});
