import assert from 'node:assert/strict';
import fs from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { PrimaryConnection } from './connections/primary-connection.ts';
import { ReplicaConnection } from './connections/replica-connection.ts';
import { ReplicatedPair } from './testing/replicated-pair.ts';

/** Processor time of an action, which other processes on the machine change less than its duration. */
function cost(action: () => void): number {
  const start = process.cpuUsage();
  action();
  const { user, system } = process.cpuUsage(start);
  return user + system;
}

interface SchemaCost {
  readonly primary: number;
  readonly replica: number;
  /** What SQLite needs to read the whole schema, which it does after every change. */
  readonly reading: number;
}

/** The least cost of a schema statement beside 2,000 tables: other processes only add to it. */
function schemaCost(sqlOf: (i: number) => string): SchemaCost {
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), 'quorate-tables-'));
  try {
    const files = ['one', 'two'].map((name) => path.join(directory, name));
    for (const file of files) {
      using db = new DatabaseSync(file);
      db.exec('BEGIN');
      for (let i = 0; i < 2000; i++) {
        db.exec(`CREATE TABLE t${i} (id INTEGER PRIMARY KEY, a TEXT, b REFERENCES t0 (id) ON UPDATE CASCADE)`);
        if (i % 20 === 0) {
          db.exec(`CREATE TRIGGER g${i / 20} AFTER INSERT ON t${i} BEGIN SELECT 1; END`);
        }
      }
      db.exec('COMMIT');
    }
    using primary = PrimaryConnection.open(files[0] as string);
    using replica = ReplicaConnection.open(files[1] as string);
    const costs = Array.from({ length: 15 }, (_, i) => {
      let captured = primary.markerRecord(new Uint8Array(16));
      const onPrimary = cost(() => {
        primary.begin();
        primary.beginClient();
        primary.run({ sql: sqlOf(i) });
        captured = primary.endClient();
        primary.commit();
      });
      const onReplica = cost(() => {
        replica.begin();
        replica.apply(captured.operations, captured.schemaHash);
        replica.commit();
      });
      const reading = cost(() => {
        using db = new DatabaseSync(files[0] as string);
        db.prepare('SELECT * FROM t0');
      });
      return { onPrimary, onReplica, reading };
    });
    return {
      primary: Math.min(...costs.map(({ onPrimary }) => onPrimary)),
      replica: Math.min(...costs.map(({ onReplica }) => onReplica)),
      reading: Math.min(...costs.map(({ reading }) => reading)),
    };
  } finally {
    fs.rmSync(directory, { recursive: true });
  }
}

for (const [what, sqlOf] of [
  ['CREATE TABLE', (i: number) => `CREATE TABLE n${i} (id INTEGER PRIMARY KEY, a TEXT, b)`],
  ['CREATE INDEX', (i: number) => `CREATE INDEX n${i} ON t${i} (a)`],
  ['DROP TABLE', (i: number) => `DROP TABLE t${i + 1}`],
] as const) {
  test(`${what} beside 2,000 tables costs less than SQLite needs to read their schema 3 times`, () => {
    const { primary, replica, reading } = schemaCost(sqlOf);
    assert.ok(Math.max(primary, replica) < 3 * reading, JSON.stringify({ primary, replica, reading }));
  });
}

test('a table is captured after its first write was undone, whatever undid it', () => {
  using pair = new ReplicatedPair();
  const write = 'INSERT INTO t VALUES (1)';
  pair.run('CREATE TABLE t (a)', 'CREATE TABLE u (a UNIQUE ON CONFLICT ROLLBACK)', 'INSERT INTO u VALUES (1)');
  const undone: (() => void)[] = [
    () => pair.run(write, 'INSERT INTO nowhere VALUES (1)'),
    () => pair.run(write, 'INSERT INTO u VALUES (1)'),
  ];
  for (const undo of undone) {
    pair.run('ALTER TABLE t RENAME TO s', 'ALTER TABLE s RENAME TO t');
    assert.throws(undo);
    pair.run(write);
    pair.assertEqual();
  }
  pair.run('ALTER TABLE t ADD COLUMN b DEFAULT 2');
  pair.run('SAVEPOINT s', 'UPDATE t SET a = 2', 'ROLLBACK TO s', 'UPDATE t SET a = 2', 'RELEASE s');
  pair.run('UPDATE t SET a = 2', 'UPDATE t SET a = a + 1');
  pair.assertEqual();
  assert.deepEqual(pair.queryReplica('SELECT DISTINCT a FROM t'), [{ a: 3 }]);
});

test('a table is captured once after a schema change of another one was undone', () => {
  using pair = new ReplicatedPair();
  pair.run(
    'CREATE TABLE p (id INTEGER PRIMARY KEY)',
    'CREATE TABLE c (p REFERENCES p (id))',
    'INSERT INTO c VALUES (NULL)',
  );
  for (const end of ['INSERT INTO nowhere VALUES (1)', 'ROLLBACK TO s']) {
    const rename = () => pair.run('SAVEPOINT s', 'ALTER TABLE p RENAME TO q', 'INSERT INTO c VALUES (NULL)', end);
    if (end === 'ROLLBACK TO s') {
      rename();
    } else {
      assert.throws(rename);
    }
    pair.run('ALTER TABLE p RENAME TO q', 'INSERT INTO c VALUES (NULL)', 'ALTER TABLE q RENAME TO p');
    pair.run('INSERT INTO c VALUES (NULL)');
    pair.assertEqual();
  }
});

test('rows that only a foreign key or a trigger of another table changes are captured', () => {
  using pair = new ReplicatedPair();
  pair.run(
    'CREATE TABLE p (id INTEGER PRIMARY KEY)',
    'CREATE TABLE c (p REFERENCES p (id) ON DELETE CASCADE)',
    'CREATE TABLE log (n)',
    'CREATE TRIGGER g AFTER DELETE ON c BEGIN INSERT INTO log VALUES (old.p); END',
    'INSERT INTO p VALUES (1), (2)',
    'INSERT INTO c VALUES (1), (2)',
  );
  pair.swapRoles();
  pair.run('DELETE FROM p WHERE id = 1');
  pair.assertEqual();
  pair.swapRoles();
  pair.run('DROP TABLE p');
  pair.assertEqual();
  assert.deepEqual(pair.queryReplica('SELECT n FROM log ORDER BY n'), [{ n: 1 }, { n: 2 }]);
});

test('triggers fire in the order of their creation after others were created and dropped on a replica', () => {
  using pair = new ReplicatedPair();
  const trigger = (name: string) =>
    `CREATE TRIGGER ${name} AFTER INSERT ON t BEGIN INSERT INTO log VALUES ('${name}'); END`;
  pair.run(
    'CREATE TABLE t (a)',
    'CREATE TABLE log (name)',
    'CREATE TABLE "Other" (a)',
    'CREATE VIEW v AS SELECT a FROM t',
  );
  pair.run(trigger('one'), trigger('"Two"'));
  pair.run('CREATE TRIGGER other AFTER INSERT ON other BEGIN SELECT 1; END');
  pair.run('CREATE TRIGGER instead INSTEAD OF INSERT ON v BEGIN INSERT INTO t VALUES (new.a); END');
  pair.run('DROP TRIGGER one /* that */', trigger('three'), trigger('one'));
  pair.run('DROP TRIGGER IF EXISTS main."two";', 'DROP TABLE other', 'DROP VIEW v');
  pair.run('INSERT INTO t VALUES (1)');
  pair.assertEqual();
  pair.swapRoles();
  pair.run('INSERT INTO t VALUES (2)');
  pair.assertEqual();
  const [first, second] = [0, 2].map((at) => pair.queryReplica(`SELECT name FROM log LIMIT 2 OFFSET ${at}`));
  assert.deepEqual(second, first);
});
