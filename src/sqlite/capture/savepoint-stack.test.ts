import assert from 'node:assert/strict';
import { test } from 'node:test';
import { asQuorateError } from '../../errors/interface.ts';
import type { PrimaryConnection } from '../connections/primary-connection.ts';
import type { CapturedTransaction } from '../driver/types.ts';
import { ReplicatedPair, type Sql, statementOf } from '../testing/replicated-pair.ts';

/** Runs one transaction that goes on after errors, as applications do. Returns their codes; the last one may be that of the commit. */
function runCatching(pair: ReplicatedPair, ...statements: Sql[]): string[] {
  const { primary } = pair;
  const codes: string[] = [];
  primary.begin();
  primary.beginClient();
  for (const statement of statements) {
    try {
      primary.run(statementOf(statement));
    } catch (error) {
      codes.push(asQuorateError(error).code);
    }
  }
  let captured: CapturedTransaction;
  try {
    captured = primary.endClient();
  } catch (error) {
    primary.rollback();
    return [...codes, `commit: ${asQuorateError(error).code}`];
  }
  primary.commit();
  pair.apply(captured);
  return codes;
}

const mentionsOfFail = {
  'a column named fail': ['CREATE TABLE run (build TEXT UNIQUE, fail)'],
  'a trigger with RAISE(FAIL)': [
    'CREATE TABLE run (build TEXT UNIQUE, failures)',
    "CREATE TRIGGER guard BEFORE INSERT ON run WHEN new.failures < 0 BEGIN SELECT RAISE(FAIL, 'negative'); END",
  ],
  'ON CONFLICT FAIL': ['CREATE TABLE run (build TEXT UNIQUE ON CONFLICT FAIL, failures)'],
};

for (const [name, schema] of Object.entries(mentionsOfFail)) {
  test(`changes are logged after a caught error in a table with ${name}`, () => {
    using pair = new ReplicatedPair();
    pair.run(...schema);
    const insert = `INSERT INTO run ${name.includes('column') ? '(build, fail)' : ''} VALUES (?, ?)`;
    pair.run([insert, ['1', 0]]);
    assert.deepEqual(runCatching(pair, [insert, [1n, 0]], [insert, ['2', 1]]), ['CONSTRAINT_VIOLATION']);
    pair.run([insert, ['3', 2]], "UPDATE run SET build = '4' WHERE build = '1'");
    assert.deepEqual(pair.queryReplica('SELECT group_concat(build ORDER BY build) AS builds FROM run'), [
      { builds: '2,3,4' },
    ]);
  });
}

const rollbacks: Record<string, (primary: PrimaryConnection, write: () => void) => void> = {
  'a savepoint': (primary, write) => {
    primary.run({ sql: 'SAVEPOINT outer_one' });
    for (let depth = 0; depth < 12; depth++) {
      primary.run({ sql: 'SAVEPOINT inner_one' });
    }
    write();
    primary.run({ sql: 'ROLLBACK TO OUTER_ONE' });
  },
  'a client': (primary, write) => {
    write();
    primary.abortClient();
    primary.beginClient();
  },
  'a group': (primary, write) => {
    write();
    primary.endClient();
    primary.rollback();
    primary.begin();
    primary.beginClient();
  },
  'a group by a statement': (primary, write) => {
    write();
    assert.throws(() => primary.run({ sql: 'INSERT OR ROLLBACK INTO once VALUES (1), (1)' }));
    primary.begin();
    primary.beginClient();
  },
};

const firstWrites = [
  ['INSERT INTO t VALUES (2, 2)'],
  ['REPLACE INTO t VALUES (2, 1)'],
  ['UPDATE OR REPLACE t SET a = 5'],
  ["INSERT INTO search VALUES ('tea')"],
  ['CREATE UNIQUE INDEX IF NOT EXISTS more ON t (a + 1)', 'REPLACE INTO t VALUES (3, 1)'],
];

for (const [name, rollBack] of Object.entries(rollbacks)) {
  test(`a statement that first ran in ${name} that was rolled back is captured the next time`, () => {
    for (const statements of firstWrites) {
      using pair = new ReplicatedPair();
      pair.run(
        'CREATE TABLE t (id INTEGER PRIMARY KEY, a UNIQUE)',
        'INSERT INTO t VALUES (1, 1)',
        'CREATE TABLE once (a UNIQUE)',
        'CREATE VIRTUAL TABLE search USING fts5(text)',
      );
      pair.swapRoles();
      const { primary } = pair;
      const write = () => statements.map((sql) => primary.run({ sql }));
      primary.begin();
      primary.beginClient();
      rollBack(primary, write);
      write();
      const captured = primary.endClient();
      primary.commit();
      pair.apply(captured);
      pair.assertEqual(statements.join('; '));
    }
  });
}

test('a savepoint that fails at the size limit leaves no half row, and the changes before it are not lost', () => {
  using pair = new ReplicatedPair({ maxTransactionBytes: 65_536 });
  pair.run('CREATE VIRTUAL TABLE doc USING fts5(text)');
  const addOne: Sql[] = ['SAVEPOINT one', ['INSERT INTO doc VALUES (?)', ['tea '.repeat(2500)]], 'RELEASE one'];
  const tooMany = Array.from({ length: 6 }, () => addOne).flat();
  const codes = runCatching(pair, ...tooMany, 'SAVEPOINT one', 'CREATE TABLE later (a)');
  assert.equal(codes.at(-1), 'commit: TRANSACTION_TOO_LARGE');
  pair.assertEqual();

  const undone = runCatching(pair, ...addOne, 'SAVEPOINT many', ...tooMany, 'ROLLBACK TO many', ...addOne);
  assert.ok(undone.includes('TRANSACTION_TOO_LARGE'));
  assert.deepEqual(pair.queryReplica("SELECT count(*) AS docs FROM doc WHERE doc MATCH 'tea'"), [{ docs: 2 }]);
  pair.assertEqual();
});

test('a table that a full-text index creates by itself is logged, or its transaction does not commit', () => {
  const outcomes = new Set();
  for (let padding = 3900; padding < 4090; padding += 10) {
    using pair = new ReplicatedPair({ maxTransactionBytes: 4096 });
    pair.run('CREATE VIRTUAL TABLE doc USING fts3(text)', 'CREATE TABLE t (a)');
    const fill = `INSERT INTO t VALUES (zeroblob(${padding}))`;
    outcomes.add(runCatching(pair, fill, "INSERT INTO doc (doc) VALUES ('automerge=2')").join());
    pair.assertEqual(`after ${padding} bytes`);
  }
  assert.ok(outcomes.has(''));
  assert.ok(outcomes.has('TRANSACTION_TOO_LARGE,commit: TRANSACTION_TOO_LARGE'));
});

test('a savepoint that a transaction has left open is unknown to the next one of its group', () => {
  using pair = new ReplicatedPair();
  pair.run('CREATE TABLE t (a)');
  const { primary } = pair;
  primary.begin();
  primary.beginClient({ mayUndoBatch: true });
  primary.run({ sql: 'SAVEPOINT open' });
  primary.run({ sql: 'INSERT INTO t VALUES (1)' });
  pair.apply(primary.endClient());
  primary.beginClient();
  assert.throws(() => primary.run({ sql: 'ROLLBACK TO open' }), { message: /no such savepoint: open/ });
  primary.abortClient();
  primary.commit();
  pair.assertEqual();
});

test('a rollback restores the schema that SQLite has parsed, even after a failed ALTER TABLE', () => {
  const failedAlter = ['ALTER TABLE item DROP COLUMN name', 'SELECT name FROM item'];
  const createTrigger = 'CREATE TRIGGER noted AFTER INSERT ON item BEGIN INSERT INTO note VALUES (new.name); END';
  using pair = new ReplicatedPair();
  pair.run('CREATE TABLE item (name, price, UNIQUE (name, price))', 'CREATE TABLE note (name)');
  const created = ['SAVEPOINT s', createTrigger, ...failedAlter, 'ROLLBACK TO s', createTrigger];
  const dropped = ['SAVEPOINT s', 'DROP TRIGGER noted', ...failedAlter, 'ROLLBACK TO s'];
  assert.deepEqual(runCatching(pair, ...created), ['SQL_ERROR']);
  assert.deepEqual(runCatching(pair, ...dropped, "INSERT INTO item VALUES ('tea', 3)"), ['SQL_ERROR']);
  assert.deepEqual(pair.queryReplica('SELECT name FROM note'), [{ name: 'tea' }]);
  pair.assertEqual();
});
