/** The state of a connection is as in better-sqlite3 wherever its writer is: its counters, its transaction after a failed COMMIT, and unusual numbers. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import os from 'node:os';
import path from 'node:path';
import { after, test } from 'node:test';
import Database from 'quorate/better-sqlite3';

const Original: typeof Database = createRequire(import.meta.url)('original-better-sqlite3');

const statements = [
  'CREATE TABLE parent (id INTEGER PRIMARY KEY, v)',
  'CREATE TABLE child (parent REFERENCES parent ON DELETE CASCADE DEFERRABLE INITIALLY DEFERRED, n DEFAULT (changes()))',
  'INSERT INTO parent VALUES (7, 0), (9007199254740993, 0)',
  'INSERT INTO parent VALUES (7, 0) ON CONFLICT DO UPDATE SET v = last_insert_rowid()',
  'INSERT INTO parent VALUES (0, total_changes())',
  'INSERT INTO parent VALUES (0, 0)',
  ...[
    'BEGIN',
    'INSERT INTO child (parent) VALUES (1)',
    'COMMIT',
    'COMMIT',
    'INSERT INTO parent VALUES (1, 0)',
    'COMMIT',
  ],
  ...['SAVEPOINT a', 'INSERT INTO child (parent) VALUES (2)', 'RELEASE a', 'ROLLBACK TO a', 'RELEASE a'],
  ...['BEGIN IMMEDIATE', 'INSERT INTO child (parent) VALUES (3)', 'COMMIT', 'ROLLBACK'],
  ...['BEGIN', 'CREATE TEMP TABLE t (a)', 'INSERT INTO child (parent) VALUES (4)', 'COMMIT'],
  ...['INSERT INTO parent SELECT 4, count(*) FROM t', 'COMMIT'],
  'SELECT * FROM parent LEFT JOIN child ON parent = id',
  'CREATE VIEW ids AS SELECT id FROM parent',
  'CREATE TRIGGER "Add" INSTEAD OF INSERT ON ids BEGIN INSERT INTO parent VALUES (new.id, lower(1)); END',
  ...['INSERT INTO IDS VALUES (20)', 'INSERT INTO ids VALUES (21) RETURNING id', 'DELETE FROM ids'],
  ...['DROP TRIGGER main."add"', 'DROP TRIGGER "add"', 'INSERT INTO ids VALUES (22)', 'DROP VIEW ids'],
  'DELETE FROM parent WHERE id = 1',
  'DROP TABLE parent',
  'DROP TABLE child',
];

/** Uses nothing outside itself, because another process runs its text. */
function observe(db: Database, list: readonly string[]): string[] {
  const counters = db.defaultSafeIntegers().prepare('SELECT changes(), total_changes(), last_insert_rowid()').raw();
  const run = (sql: string) => {
    try {
      const statement = db.prepare(sql);
      return statement.reader ? statement.raw().all() : Object.values(statement.run());
    } catch (error) {
      return (error as { code: string }).code;
    }
  };
  const seen = list.map((sql) => [sql, run(sql), db.inTransaction, counters.get()].join(' | '));
  db.exec('CREATE TABLE number (n)');
  const insert = db.prepare('INSERT INTO number VALUES (?) RETURNING n, typeof(n)').raw();
  const numbers = [-0, 2, 2n, Infinity, -Infinity, NaN].map((number) => insert.get(number) as unknown[]);
  db.exec('DROP TABLE number');
  return [...seen, ...numbers.map(([n, type]) => [n, typeof n, type, Object.is(n, -0)].join())];
}

const folder = mkdtempSync(path.join(os.tmpdir(), 'quorate-state-'));
const primaryFile = path.join(folder, 'app.db');
const replicaFile = path.join(folder, 'replica.db');
const port = 20_000 + (process.pid % 10_000);
writeFileSync(`${primaryFile}-quorate.json`, JSON.stringify({ port, 'admin-password': 'correct horse' }));
const owner = new Database(primaryFile).exec('CREATE TABLE other (a); INSERT INTO other VALUES (1), (2), (3)');
after(() => {
  owner.close();
  rmSync(folder, { recursive: true });
});

function observeAndClose(db: Database): string[] {
  try {
    return observe(db, statements);
  } finally {
    db.close();
  }
}

const expected = observeAndClose(new Original(':memory:'));

test('on the primary', () => {
  assert.deepEqual(observeAndClose(new Database(primaryFile)), expected);
});

test('on a replica that forwards its writes', () => {
  const upstream = { host: '127.0.0.1', port, database: 'app', username: 'admin', password: 'correct horse' };
  const settings = Object.entries(upstream).map(([name, value]) => [`replication-primary-${name}`, value]);
  writeFileSync(`${replicaFile}-quorate.json`, JSON.stringify(Object.fromEntries(settings)));
  assert.deepEqual(observeAndClose(new Database(replicaFile)), expected);
});

test('a replica refuses a write whose trigger would call another function on the primary', (t) => {
  const db = new Database(replicaFile).function('lower', (text: string) => text.toLowerCase());
  t.after(() => db.close());
  db.exec(`CREATE TABLE first (a); CREATE TABLE second (a);
    CREATE TRIGGER copy AFTER INSERT ON first BEGIN INSERT INTO second VALUES (new.a); END;
    CREATE TRIGGER fold AFTER INSERT ON second BEGIN UPDATE second SET a = lower(a); END`);
  assert.throws(() => db.exec("INSERT INTO first VALUES ('Ä')"), /no such function: lower in writes/);
  assert.equal(db.prepare('INSERT INTO other VALUES (4)').run().changes, 1);
});

test('in a second process', () => {
  const program = `
    import Database from 'quorate/better-sqlite3';
    console.log(JSON.stringify((${observe})(new Database(${JSON.stringify(primaryFile)}), ${JSON.stringify(statements)})));`;
  const conditions = process.execArgv.filter((arg) => arg.startsWith('--conditions'));
  const options = { encoding: 'utf8', cwd: import.meta.dirname } as const;
  const output = execFileSync(process.execPath, [...conditions, '--input-type=module', '-e', program], options);
  assert.deepEqual(JSON.parse(output), expected);
});
