/** What random simulations do not reach: large transactions, rare schemas, and clients that repeat a write elsewhere. */
import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import type { PrimaryOptions } from '../files/primary-options.ts';
import { hasLocalChanges } from '../operations/row-changes.ts';
import { conflictsTableSql, membersTableSql } from './conflict-log.ts';
import { MergeNode } from './testing/merge-node.ts';

const largeTransactions = { maxTransactionBytes: 2_000_000 };

function write(node: MergeNode, ...statements: string[]): void {
  writeOnce(node, undefined, ...statements);
}

/** @param key idempotency key */
function writeOnce(node: MergeNode, key: string | undefined, ...statements: string[]): void {
  node.transact(() => {
    node.connection.beginClient();
    for (const sql of statements) {
      node.connection.run({ sql });
    }
    const next = { txId: node.lastTxId + 1, term: 1, timeMs: node.now.timeMs };
    return node.connection.endClient(key === undefined ? undefined : { key, ...next });
  });
}

function rows(node: MergeNode, sql: string): unknown[][] {
  return node.connection.mergeConnection.db
    .prepare(sql)
    .all()
    .map((row) => Object.values(row));
}

function push(member: MergeNode, hub: MergeNode): void {
  for (const record of member.records(member.lastTxIdMergedBy(hub) + 1)) {
    if (hasLocalChanges(record.operations)) {
      hub.merge(member, record);
    }
  }
}

/** A hub and members with these slots. */
function group(t: TestContext, slots: readonly number[], schema: readonly string[], options?: PrimaryOptions) {
  const directory = mkdtempSync(path.join(tmpdir(), 'quorate-merge-'));
  t.after(() => rmSync(directory, { recursive: true, force: true }));
  const clock = () => 1_800_000_000_000;
  const hub = new MergeNode(path.join(directory, 'hub'), 0, clock, options);
  t.after(() => hub[Symbol.dispose]());
  for (const sql of [membersTableSql, conflictsTableSql, ...schema]) {
    write(hub, sql);
  }
  const members = slots.map((slot) => {
    const member = MergeNode.join(hub, path.join(directory, String(slot)), slot, clock, options);
    t.after(() => member[Symbol.dispose]());
    const id = Buffer.from(member.databaseId).toString('hex');
    write(hub, `INSERT INTO quorate_members VALUES (${slot}, 'member ${slot}', x'${id}', '', NULL)`);
    return member;
  });
  return { hub, members };
}

test('values of a UNIQUE expression move between rows, also in small transactions', (t) => {
  const schema = ['CREATE TABLE u (id INTEGER PRIMARY KEY, mail TEXT)', 'CREATE UNIQUE INDEX m ON u (lower(mail))'];
  const { hub, members } = group(t, [2], [...schema, "INSERT INTO u VALUES (1, 'a'), (2, 'b'), (3, 'c')"]);
  write(hub, "UPDATE u SET mail = 'A'  || id");
  write(hub, "UPDATE u SET mail = iif(id = 3, 'a', char(97 + id))");
  members[0]?.pull(hub);
  assert.deepEqual(rows(members[0] as MergeNode, 'SELECT * FROM u'), rows(hub, 'SELECT * FROM u'));
});

test('rows that exchange unique values keep what the hub has in columns that are new to the member', (t) => {
  const { hub, members } = group(
    t,
    [1],
    ['CREATE TABLE t (id INTEGER PRIMARY KEY, v UNIQUE)', "INSERT INTO t VALUES (1, 'a'), (2, 'b')"],
  );
  const [member] = members as [MergeNode];
  write(member, 'DELETE FROM t', "INSERT INTO t VALUES (2, 'a'), (1, 'b')");
  write(hub, 'ALTER TABLE t ADD COLUMN own DEFAULT 0', 'UPDATE t SET own = id');
  push(member, hub);
  assert.deepEqual(rows(hub, 'SELECT id, v, own FROM t'), [
    [1n, 'b', 1n],
    [2n, 'a', 2n],
  ]);
});

test('a change of the hub in a row that a member has changed, too, arrives when the hub has merged both', (t) => {
  const { hub, members } = group(t, [1], ['CREATE TABLE t (id INTEGER PRIMARY KEY, a, b)']);
  const [member] = members as [MergeNode];
  for (const [id, isRestarted] of [false, true].entries()) {
    write(hub, `INSERT INTO t VALUES (${id}, 0, 0)`);
    member.pull(hub);
    write(member, `UPDATE t SET b = 1 WHERE id = ${id}`);
    write(hub, `UPDATE t SET a = 1 WHERE id = ${id}`);
    member.pull(hub);
    if (isRestarted) {
      member.restart();
    }
    push(member, hub);
    member.pull(hub);
    assert.deepEqual(rows(member, `SELECT a, b FROM t WHERE id = ${id}`), [[1n, 1n]], `restarted: ${isRestarted}`);
  }
});

test('a member gets the later row of the hub when it has inserted and deleted an equal one', (t) => {
  const { hub, members } = group(t, [1], ['CREATE TABLE t (id INTEGER PRIMARY KEY, v)']);
  const [member] = members as [MergeNode];
  // The clock stands still, and the hub counts a millisecond for each of its records.
  for (const node of [hub, member]) {
    write(node, "INSERT INTO t VALUES (1, 'same')");
  }
  write(member, 'DELETE FROM t');
  push(member, hub);
  member.pull(hub);
  assert.deepEqual(
    [hub, member].map((node) => rows(node, 'SELECT * FROM t')),
    [[[1n, 'same']], [[1n, 'same']]],
  );
});

test('a new primary of a member takes back what the hub has refused, also if its log is too new to show that', (t) => {
  const { hub, members } = group(t, [1], ['CREATE TABLE t (id INTEGER PRIMARY KEY, v UNIQUE)']);
  const [member] = members as [MergeNode];
  write(hub, "INSERT INTO t VALUES (1, 'taken')");
  write(member, "INSERT INTO t VALUES (2, 'taken'), (3, 'free')");
  const copy = { ...member.copy(), firstTxId: member.lastTxId + 1, log: [] };
  push(member, hub);
  write(hub, 'DELETE FROM t WHERE id = 1');
  member.failOver(copy, member.nowMs);
  member.pull(hub);
  assert.deepEqual(rows(member, 'SELECT * FROM t'), rows(hub, 'SELECT * FROM t'));
});

test('a transaction that the hub has merged together with a lost one is taken back in a later part', (t) => {
  const { hub, members } = group(t, [2], ['CREATE TABLE t (id INTEGER PRIMARY KEY, v UNIQUE)']);
  const [member] = members as [MergeNode];
  write(hub, "INSERT INTO t VALUES (1, 'taken')");
  write(member, "INSERT INTO t VALUES (2, 'taken')");
  const copy = member.copy();
  write(member, "INSERT INTO t VALUES (3, 'lost')");
  hub.merge(member, ...member.records(member.lastTxIdMergedBy(hub) + 1));
  write(hub, 'DELETE FROM t WHERE id = 1');
  for (let i = 10; i < 50; i++) {
    write(hub, `INSERT INTO t VALUES (${i}, hex(zeroblob(50)) || ${i})`);
  }
  member.failOver(copy, member.nowMs);
  member.pull(hub);
  assert.deepEqual(rows(member, 'SELECT * FROM t'), rows(hub, 'SELECT * FROM t'));
});

test('with an older copy of the hub, a member does not count later writes as merged: the hub may have lost them', (t) => {
  const { hub, members } = group(t, [1], ['CREATE TABLE t (id INTEGER PRIMARY KEY)']);
  const [member] = members as [MergeNode];
  const older = hub.copy();
  write(member, 'INSERT INTO t VALUES (1)');
  const { lastTxId } = member;
  push(member, hub);
  assert.ok(member.pull(hub).merged.txId >= lastTxId);
  assert.ok(member.pull(older).merged.txId < lastTxId);
});

test('a table that the hub has dropped and created again, or a column, has its new content on members', (t) => {
  const table = 'CREATE TABLE "t" (id INTEGER PRIMARY KEY, v)';
  const { hub, members } = group(t, [1], [table, "INSERT INTO t VALUES (1, 'old'), (2, 'old')"]);
  const [member] = members as [MergeNode];
  const assertSame = () => {
    member.pull(hub);
    assert.deepEqual(rows(member, 'SELECT * FROM t'), rows(hub, 'SELECT * FROM t'));
  };
  assertSame();
  for (const sql of ['DROP TABLE t', table, "INSERT INTO t VALUES (1, 'new')"]) {
    write(hub, sql);
  }
  assertSame();
  for (const sql of ['ALTER TABLE T DROP COLUMN v', 'ALTER TABLE t ADD COLUMN v']) {
    write(hub, sql);
  }
  assertSame();
});

test('writes to a column that the hub has renamed are kept, and those to a dropped one are logged', (t) => {
  const table = 'CREATE TABLE t (id INTEGER PRIMARY KEY, a, gone, "last" TEXT)';
  const { hub, members } = group(
    t,
    [1],
    [table, "INSERT INTO t VALUES (1, 'a', 'gone', 'last'), (2, 'a', 'gone', 'last')"],
  );
  const [member] = members as [MergeNode];
  write(member, "INSERT INTO t VALUES (3, 'new', 'lost', NULL)");
  write(member, "UPDATE t SET a = 'new', gone = 'lost', last = 'new' WHERE id = 1");
  write(member, "UPDATE t SET gone = 'lost' WHERE id = 2");
  const alterations = [
    ['ALTER TABLE main.T RENAME COLUMN A TO "the id"', 'ALTER TABLE t RENAME id TO a'],
    ['ALTER TABLE t DROP COLUMN gone'],
    // The new column is at the same place, and has the same type.
    ['ALTER TABLE t DROP COLUMN last', 'ALTER TABLE t ADD COLUMN other TEXT'],
  ];
  for (const statements of alterations) {
    write(hub, ...statements);
  }
  push(member, hub);
  const expected = [
    [1n, 'new', null],
    [2n, 'a', null],
    [3n, 'new', null],
  ];
  assert.deepEqual(rows(hub, 'SELECT a, "the id", other FROM t'), expected);
  assert.deepEqual(rows(hub, 'SELECT key, rule, lost FROM quorate_conflicts'), [
    ['{"a":3}', 'dropped column', '{"gone":"lost"}'],
    ['{"a":1}', 'dropped column', '{"gone":"lost","last":"new"}'],
    ['{"a":2}', 'dropped column', '{"gone":"lost"}'],
  ]);
  member.pull(hub);
  assert.deepEqual(rows(member, 'SELECT * FROM t'), rows(hub, 'SELECT * FROM t'));
});

test('a member takes more rows than fit into one transaction', (t) => {
  const { hub, members } = group(t, [1], ['CREATE TABLE t (id INTEGER PRIMARY KEY, v BLOB)'], largeTransactions);
  for (let i = 0; i < 20; i++) {
    write(hub, 'INSERT INTO t (v) VALUES (zeroblob(300000))');
  }
  members[0]?.pull(hub);
  assert.deepEqual(rows(members[0] as MergeNode, 'SELECT count(*) FROM t'), [[20n]]);
});

test('a round that another one has overtaken between two of its transactions brings no old rows back', (t) => {
  const { hub, members } = group(t, [2], ['CREATE TABLE t (id INTEGER PRIMARY KEY, v)']);
  const [member] = members as [MergeNode];
  for (let id = 0; id < 20; id++) {
    write(hub, `INSERT INTO t VALUES (${id}, hex(zeroblob(50)))`);
  }
  let { continuation } = member.pullOneTransaction(hub);
  assert.ok(continuation);
  member.pull(hub);
  write(member, 'DELETE FROM t WHERE id = 19');
  push(member, hub);
  member.pull(hub);
  while (continuation !== undefined) {
    ({ continuation } = member.pullOneTransaction(hub, undefined, continuation));
  }
  assert.deepEqual(rows(member, 'SELECT * FROM t'), rows(hub, 'SELECT * FROM t'));
});

test('a lost transaction that is too large for the conflict log is named there, and later ones are merged', (t) => {
  const { hub, members } = group(t, [1], ['CREATE TABLE t (id INTEGER PRIMARY KEY, v BLOB)'], largeTransactions);
  const [member] = members as [MergeNode];
  write(member, 'INSERT INTO t VALUES (1, zeroblob(1500000))');
  write(hub, 'INSERT INTO t VALUES (1, zeroblob(1000000))');
  write(member, 'INSERT INTO t VALUES (2, 2)');
  push(member, hub);
  assert.deepEqual(rows(hub, 'SELECT id, length(v) FROM t'), [
    [1n, 1_000_000n],
    [2n, 1n],
  ]);
  assert.deepEqual(rows(hub, 'SELECT "table", lost FROM quorate_conflicts'), [['*', '{"rows":1}']]);
});

test('a write that a client repeats on another member with the same key takes effect once', (t) => {
  const { hub, members } = group(t, [1, 3], ['CREATE TABLE t (id INTEGER PRIMARY KEY, v)']);
  for (const member of members) {
    writeOnce(member, 'order 7', "INSERT INTO t (v) VALUES ('paid')");
  }
  for (const member of members) {
    push(member, hub);
    assert.deepEqual(rows(hub, 'SELECT v FROM t'), [['paid']]);
  }
  for (const member of members) {
    member.pull(hub);
    assert.deepEqual(rows(member, 'SELECT * FROM t'), rows(hub, 'SELECT * FROM t'));
  }
});

test('a table that a migration has built again keeps its rows and the writes that the hub does not have yet', (t) => {
  const schema = ['CREATE TABLE t (id INTEGER PRIMARY KEY, v)', "INSERT INTO t VALUES (1, 'a'), (2, 'b')"];
  const { hub, members } = group(t, [1], [...schema, 'CREATE TABLE child (t INTEGER REFERENCES t)']);
  const [member] = members as [MergeNode];
  write(member, "UPDATE t SET v = 'A' WHERE id = 1");
  write(member, 'INSERT INTO child VALUES (1)');
  write(hub, 'CREATE TABLE n (id INTEGER PRIMARY KEY, v TEXT NOT NULL)');
  write(hub, 'INSERT INTO n SELECT * FROM t');
  write(hub, 'DROP TABLE t');
  write(hub, 'ALTER TABLE n RENAME TO t');
  member.pull(hub);
  assert.deepEqual(rows(member, 'SELECT t FROM child'), [[1n]]);
  assert.deepEqual(rows(member, 'SELECT v FROM t'), [['a'], ['b']]);
  push(member, hub);
  member.pull(hub);
  assert.deepEqual(rows(member, 'SELECT v FROM t'), [['A'], ['b']]);
});

test('unusual values and tables are merged and taken exactly', (t) => {
  const tables = {
    hidden: '(v)',
    text: '(k TEXT PRIMARY KEY, v)',
    folded: '(k TEXT COLLATE NOCASE PRIMARY KEY, v) WITHOUT ROWID',
    strict: '(id INTEGER PRIMARY KEY, v ANY, n INT GENERATED ALWAYS AS (length(v)) STORED UNIQUE) STRICT',
    real: '(v REAL, w AS (v + 1))',
  };
  const created = Object.entries(tables).map(([name, columns]) => `CREATE TABLE ${name} ${columns}`);
  const { hub, members } = group(t, [1, 3], created);
  const values = [
    "'a' || char(0) || 'b'",
    "CAST(x'ff61' AS TEXT)",
    '9223372036854775807',
    '9e999',
    '-0.0',
    "x''",
    "''",
  ];
  const nodes = [hub, ...members];
  for (const [i, node] of nodes.entries()) {
    for (const value of values) {
      write(node, `INSERT INTO hidden VALUES (${value})`);
      write(node, `INSERT OR IGNORE INTO text VALUES (${value}, ${i})`);
      write(node, `INSERT OR REPLACE INTO folded VALUES (iif(${i} = 1, upper(${value}), ${value}), ${value})`);
      write(node, `INSERT OR IGNORE INTO strict (v) VALUES (${value})`);
    }
    write(node, `INSERT INTO real VALUES (9e999), (-0.0), (${i}), (9007199254740993)`);
    write(node, `UPDATE hidden SET v = ${values[i]} WHERE v = ${values[i + 1]}`);
  }
  for (const member of members) {
    push(member, hub);
  }
  const contentOf = (node: MergeNode) =>
    Object.keys(tables).map((name) => rows(node, `SELECT *, typeof(v), hex(v) FROM ${name} ORDER BY 1, 2`));
  for (const member of members) {
    member.pull(hub);
    assert.deepEqual(contentOf(member), contentOf(hub));
    assert.deepEqual(member.connection.mergeConnection.db.prepare('PRAGMA integrity_check').all().length, 1);
  }
});
