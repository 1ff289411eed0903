import assert from 'node:assert/strict';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { summarizeChanges } from '../schema/readable-operations.ts';
import { initialCounters } from '../statements/connection-counters.ts';
import { ReplicatedPair, type Sql } from '../testing/replicated-pair.ts';
import { membersTableSql } from './conflict-log.ts';

const multi = { kind: 'hub', slot: 3 } as const;

/** Runs one transaction with statements that repeat changes of another database. */
function repeat(pair: ReplicatedPair, ...statements: string[]): void {
  const { primary } = pair;
  primary.begin();
  primary.beginClient();
  primary.runWithoutSchemaTriggers(() => {
    for (const sql of statements) {
      primary.run({ sql });
    }
  });
  const captured = primary.endClient();
  primary.commit();
  pair.apply(captured);
}

const count = (pair: ReplicatedPair, table: string) => pair.queryPrimary(`SELECT count(*) AS n FROM ${table}`)[0]?.n;

/** The triggers write one row to `log` for each insert and each update of `t`. */
const triggers: readonly string[] = [
  'CREATE TRIGGER a AFTER INSERT ON t BEGIN INSERT INTO log (v) VALUES (new.v); END',
  `CREATE TRIGGER IF NOT EXISTS main."when BEGIN" BEFORE INSERT ON t FOR EACH ROW -- WHEN 0 BEGIN
     BEGIN SELECT CASE WHEN new.v THEN 'BEGIN; END' END; INSERT INTO log SELECT NULL, new.v /* ; */; END`,
  `CREATE TRIGGER [on] AFTER INSERT ON t WHEN new.begin IS NULL OR CASE WHEN new."when" THEN 0 ELSE 1 END -- all
     BEGIN REPLACE INTO log VALUES (NULL, new.v); END`,
  `CREATE TRIGGER u AFTER UPDATE OF begin, "when" ON t WHEN 0 OR 1 BEGIN
     INSERT INTO log (v) VALUES (new.v) ON CONFLICT DO NOTHING; UPDATE log SET v = v; END`,
];

test('changes of other databases fire no trigger, but are captured and obey foreign keys', () => {
  for (const trigger of triggers) {
    using pair = new ReplicatedPair({ multi });
    pair.run(
      'CREATE TABLE t (id INTEGER PRIMARY KEY, v, begin, "when")',
      'CREATE TABLE log (id INTEGER PRIMARY KEY, v)',
      'CREATE TABLE child (id INTEGER PRIMARY KEY, t REFERENCES t ON DELETE CASCADE)',
      trigger,
    );
    const changes = ['INSERT INTO t (id, v) VALUES (1, 1)', 'UPDATE t SET begin = 5'];
    repeat(pair, ...changes, 'INSERT INTO child VALUES (1, 1)');
    assert.equal(count(pair, 'log'), 0, trigger);
    repeat(pair, 'DELETE FROM t');
    assert.equal(count(pair, 'child'), 0);
    pair.run(...changes);
    assert.deepEqual(pair.queryPrimary('SELECT id / 1000 AS block, v FROM log'), [{ block: 3, v: 1 }], trigger);
    pair.assertEqual();
  }
});

test('a client can switch triggers off for one transaction, only in a database with several primaries', () => {
  using pair = new ReplicatedPair({ multi });
  const off = 'PRAGMA quorate_triggers = OFF';
  const triggered = ['CREATE TABLE t (v)', 'CREATE TABLE log (v)'];
  pair.run(...triggered, 'CREATE TRIGGER a AFTER INSERT ON t BEGIN INSERT INTO log VALUES (new.v); END');
  assert.throws(() => pair.run(off), { code: 'UNSUPPORTED_STATEMENT' });
  pair.run(membersTableSql);
  pair.run(off, 'INSERT INTO t VALUES (1)', 'UPDATE t SET v = v + 1 WHERE changes() = 1');
  assert.equal(count(pair, 'log'), 0);
  pair.run('INSERT INTO t VALUES (2)');
  assert.deepEqual(pair.queryPrimary('SELECT (SELECT group_concat(v) FROM t) AS t, v FROM log'), [{ t: '2,2', v: 2 }]);
  pair.assertEqual();
});

test('a statement that fires triggers first sees changes() and last_insert_rowid() of the one before it', () => {
  using pair = new ReplicatedPair({ multi });
  pair.run(
    'CREATE TABLE t (id INTEGER PRIMARY KEY, v)',
    'CREATE TABLE log (id INTEGER PRIMARY KEY, v)',
    'CREATE TRIGGER a AFTER INSERT ON log BEGIN UPDATE t SET v = new.v; END',
  );
  const insert = "INSERT INTO log (v) VALUES (changes() || ' ' || last_insert_rowid())";
  pair.run('INSERT INTO t (id) VALUES (7), (8), (9)', insert);
  assert.equal(pair.queryPrimary('SELECT v FROM log')[0]?.v, '3 9');
  pair.run(
    { sql: 'DELETE FROM log', counters: initialCounters },
    'CREATE TABLE other (a)',
    'DELETE FROM t WHERE id = 0',
    insert,
  );
  assert.match(String(pair.queryPrimary('SELECT v FROM log')[0]?.v), /^0 /);
});

test('an invalid trigger only affects the statements that fire it', () => {
  using pair = new ReplicatedPair({ multi });
  pair.run(
    'CREATE TABLE t (id INTEGER PRIMARY KEY, v)',
    'CREATE TABLE log (id INTEGER PRIMARY KEY, v)',
    'CREATE TRIGGER a AFTER INSERT ON t BEGIN INSERT INTO log (v) VALUES (1); END',
    'CREATE TRIGGER b AFTER UPDATE ON t BEGIN INSERT INTO log (v, id) VALUES (1); INSERT INTO log SELECT 1; END',
    'CREATE TRIGGER c AFTER DELETE ON t BEGIN INSERT INTO missing VALUES (NULL); INSERT INTO log VALUES (1, 2, 3); END',
  );
  pair.run('INSERT INTO t (v) VALUES (1)');
  assert.equal(count(pair, 'log'), 1);
  assert.throws(() => pair.run('UPDATE t SET v = 2'), /1 values for 2 columns/);
  assert.throws(() => pair.run('DELETE FROM t'), /no such table: main.missing/);
  pair.assertEqual();
});

test('INSTEAD OF triggers always fire, because they are what makes a view writable', () => {
  using pair = new ReplicatedPair({ multi });
  pair.run(
    'CREATE TABLE t (id INTEGER PRIMARY KEY, v)',
    'CREATE VIEW s AS SELECT v FROM t',
    'CREATE TRIGGER i INSTEAD OF INSERT ON s BEGIN INSERT INTO t (v) VALUES (new.v); END',
    'INSERT INTO s VALUES (5)',
  );
  repeat(pair, 'INSERT INTO s VALUES (6)');
  assert.deepEqual(pair.queryReplica('SELECT * FROM t'), [
    { id: 3000, v: 5 },
    { id: 3001, v: 6 },
  ]);
});

/** After each of these SQLite has read the schema again, or may have. */
const disturbances: Readonly<Record<string, (pair: ReplicatedPair) => void>> = {
  'a schema change': (pair) => pair.run('CREATE TABLE other (a)', 'INSERT INTO t (v) VALUES (0)', 'DROP TABLE other'),
  'ALTER TABLE': (pair) => pair.run('ALTER TABLE t ADD COLUMN c DEFAULT 1', 'ALTER TABLE log RENAME v TO w'),
  'a TEMP table': (pair) => pair.run('CREATE TEMP TABLE x (a INTEGER PRIMARY KEY AUTOINCREMENT)', 'SELECT 1'),
  'a failed schema change': (pair) =>
    assert.throws(() => pair.run('INSERT INTO t (v) VALUES (0)', 'CREATE TABLE x (a)', 'CREATE TABLE x (a)')),
  'a rollback to a savepoint': (pair) =>
    pair.run('SAVEPOINT a', 'CREATE INDEX i ON t (v)', 'INSERT INTO t (v) VALUES (0)', 'ROLLBACK TO a'),
  ANALYZE: (pair) => pair.run('ANALYZE'),
  VACUUM: (pair) => pair.compact(),
  'a new connection': (pair) => pair.swapRoles(),
};

test('triggers stay off after everything that makes SQLite read the schema again', () => {
  using pair = new ReplicatedPair({ multi });
  pair.run(
    'CREATE TABLE t (id INTEGER PRIMARY KEY, v)',
    'CREATE TABLE log (id INTEGER PRIMARY KEY, v)',
    'CREATE TRIGGER a AFTER INSERT ON t BEGIN INSERT INTO log VALUES (NULL, new.v); END',
    'INSERT INTO t (v) VALUES (1)',
  );
  for (const [name, disturb] of Object.entries(disturbances)) {
    disturb(pair);
    const before = Number(count(pair, 'log'));
    repeat(pair, 'INSERT INTO t (v) VALUES (2)');
    assert.equal(count(pair, 'log'), before, name);
    pair.run('INSERT INTO t (v) VALUES (3)');
    assert.equal(count(pair, 'log'), before + 1, name);
  }
  assert.deepEqual(pair.queryPrimary('SELECT id FROM log WHERE id / 1000 % 64 <> 3'), []);
  pair.assertEqual();
});

test('the file and queries of the schema have the original triggers', () => {
  const trigger = 'CREATE TRIGGER a AFTER INSERT ON t BEGIN INSERT INTO log (v) VALUES (new.v); END';
  const statements: readonly Sql[] = [
    'CREATE TABLE t (id INTEGER PRIMARY KEY, v)',
    'CREATE TABLE log (id INTEGER PRIMARY KEY, v)',
    trigger,
    'ALTER TABLE t ADD COLUMN c',
    'ALTER TABLE log RENAME TO "the log"',
    'ALTER TABLE t RENAME v TO w',
    'ALTER TABLE t DROP COLUMN c',
    'CREATE INDEX i ON t (w)',
    'CREATE TABLE copied AS SELECT * FROM t',
    'DROP TABLE copied',
  ];
  const [original, changed] = [{}, { multi }].map((options) => {
    using pair = new ReplicatedPair(options);
    for (const sql of statements) {
      pair.run(sql);
      if (sql !== statements[0] && sql !== statements[1]) {
        pair.run('INSERT INTO t (id) VALUES (NULL)');
        assert.equal(
          pair.run("SELECT sql LIKE '%_quorate_%' FROM sqlite_schema WHERE type = 'trigger'").rows[0]?.[0],
          0,
        );
      }
    }
    pair.compact();
    using file = new DatabaseSync(pair.primaryFile, { readOnly: true });
    return file.prepare('SELECT type, name, tbl_name, sql FROM sqlite_schema ORDER BY type, name').all();
  });
  assert.deepEqual(changed, original);
});

test('the log has the rows that REPLACE deletes', () => {
  using pair = new ReplicatedPair({ multi });
  const last = () => summarizeChanges(pair.captured.at(-1)?.operations ?? new Uint8Array()).tables;
  pair.run('CREATE TABLE t (id INTEGER PRIMARY KEY, name UNIQUE, v)', "INSERT INTO t VALUES (1, 'a', 1), (2, 'b', 2)");
  pair.run("INSERT OR REPLACE INTO t (name, v) VALUES ('a', 3)");
  assert.deepEqual(last(), [{ name: 't', inserted: 1, updated: 0, deleted: 1 }]);
  pair.run("INSERT INTO t (name) VALUES ('c')", "REPLACE INTO t VALUES (2, 'b', 3)");
  assert.deepEqual(last(), [{ name: 't', inserted: 1, updated: 1, deleted: 0 }]);
  pair.assertEqual();
});
