import assert from 'node:assert/strict';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { patch } from '../../../test/simulation/mutation-tools.ts';
import { CapturedRows } from '../apply/captured-rows.ts';
import { wholeRowChange } from '../apply/table-writer.ts';
import { operationKinds, rowItems } from '../encoding/operation-format.ts';
import { importDatabase } from '../import/import.ts';
import type { TableShape } from '../tables/table-shape.ts';
import { ReplicatedPair } from '../testing/replicated-pair.ts';
import type { CaptureBuffer } from './capture-buffer.ts';
import { ShadowCapture } from './shadow-capture.ts';
import { TriggerInstaller } from './trigger-installer.ts';

const shortfall = { code: 'INTERNAL', message: /cannot commit, because the log would lack changes/ };

const schema = [
  'CREATE TABLE parent (id INTEGER PRIMARY KEY)',
  'CREATE TABLE child (id INTEGER PRIMARY KEY, parent REFERENCES parent ON DELETE CASCADE)',
  'CREATE TABLE source (a)',
  'CREATE TABLE copy (id INTEGER PRIMARY KEY, a)',
  'CREATE TRIGGER copying AFTER INSERT ON source BEGIN INSERT INTO copy (a) VALUES (new.a); END',
  'CREATE VIRTUAL TABLE search USING fts5(text)',
  'INSERT INTO parent VALUES (1)',
  'INSERT INTO child VALUES (1, 1)',
  'INSERT INTO source VALUES (1)',
];

/** Drops the capture triggers of a table without telling anybody, as a forgotten rollback would. */
function loseTriggers({ primary }: ReplicatedPair, table: string): void {
  const { db } = primary.mergeConnection;
  const triggers = db.prepare("SELECT name FROM temp.sqlite_schema WHERE type = 'trigger' AND tbl_name = ?").all(table);
  assert.ok(triggers.length > 0);
  for (const { name } of triggers) {
    db.exec(`DROP TRIGGER temp.${name}`);
  }
}

const writes = {
  'an INSERT': ['parent', 'INSERT INTO parent VALUES (2)'],
  'an UPDATE with RETURNING': ['copy', 'UPDATE copy SET a = 5 RETURNING a'],
  'a foreign key': ['child', 'DELETE FROM parent'],
  'a trigger': ['copy', 'INSERT INTO source VALUES (2)'],
  'DROP TABLE': ['child', 'DROP TABLE parent'],
  'an INSERT beside a full-text index': [
    'source',
    "INSERT INTO search VALUES ('tea')",
    'INSERT INTO source VALUES (2)',
  ],
  'a trigger beside a full-text index': ['copy', "INSERT INTO search VALUES ('tea')", 'INSERT INTO source VALUES (2)'],
} as const;

for (const [name, [table, ...statements]] of Object.entries(writes)) {
  test(`a row that ${name} changes without being captured fails the transaction, and the next one works`, () => {
    const logged: Error[] = [];
    using pair = new ReplicatedPair({ onShortfall: (error) => logged.push(error) });
    pair.run(...schema);
    loseTriggers(pair, table);
    assert.throws(() => pair.run(...statements), shortfall);
    assert.equal(logged.length, 1);
    pair.assertEqual();
    pair.run(...statements);
    pair.assertEqual();
  });
}

test('a client that catches the error of the audit still cannot commit, and the others of its group can', () => {
  using pair = new ReplicatedPair();
  pair.run(...schema);
  loseTriggers(pair, 'parent');
  const { primary } = pair;
  primary.begin();
  primary.beginClient();
  assert.throws(() => primary.run({ sql: 'INSERT INTO parent VALUES (2)' }), shortfall);
  assert.throws(() => primary.endClient(), shortfall);
  assert.throws(() => primary.commit(), { code: 'INTERNAL' });
  primary.abortClient();
  primary.beginClient();
  primary.run({ sql: 'INSERT INTO parent VALUES (3)' });
  pair.apply(primary.endClient());
  primary.commit();
  assert.deepEqual(pair.queryPrimary('SELECT id FROM parent'), [{ id: 1 }, { id: 3 }]);
  pair.assertEqual();
});

test('a write to a full-text index that no session records fails the transaction', () => {
  using pair = new ReplicatedPair();
  pair.run(...schema, "CREATE TRIGGER gone AFTER DELETE ON child BEGIN INSERT INTO search VALUES ('gone'); END");
  using _open = patch(ShadowCapture.prototype, 'open', () => () => {});
  using _openFor = patch(ShadowCapture.prototype, 'openFor', () => () => {});
  assert.throws(() => pair.run('DELETE FROM child'), shortfall);
  assert.throws(() => pair.run('DROP TABLE parent'), shortfall);
  pair.assertEqual();
});

test('a merged row that is not captured fails the transaction', () => {
  using pair = new ReplicatedPair({ multi: { kind: 'hub', slot: 0 } });
  pair.run(...schema.filter((sql) => !sql.includes('VIRTUAL')));
  const { primary } = pair;
  const rows = new CapturedRows(primary.mergeConnection);
  const parent = primary.mergeConnection.catalogue.current.tables.get('parent') as TableShape;
  for (const table of ['parent', 'child']) {
    pair.run('UPDATE parent SET id = id', 'UPDATE child SET id = id');
    loseTriggers(pair, table);
    primary.begin();
    primary.beginClient();
    assert.throws(() => rows.tryApply(parent, wholeRowChange(rowItems.delete, { key: [1n], values: [] })), shortfall);
    assert.throws(() => primary.endClient(), shortfall);
    primary.rollback();
  }
  pair.assertEqual();
});

function importAll(pair: ReplicatedPair, sql: string): void {
  const file = path.join(pair.directory, 'source.sqlite');
  using source = new DatabaseSync(file);
  source.exec(sql);
  for (const { captured } of importDatabase(pair.primary, file, { chunkSteps: 2 })) {
    pair.primary.commit();
    pair.apply(captured);
    pair.assertEqual('after each chunk');
  }
}

test('an imported row that is not captured fails the import', () => {
  using pair = new ReplicatedPair();
  using _ = patch(TriggerInstaller.prototype, 'install', () => () => {});
  assert.throws(() => importAll(pair, 'CREATE TABLE t (a); INSERT INTO t VALUES (1)'), shortfall);
  pair.assertEqual();
});

test('imported rows of a table that refers to itself are logged in their own transaction', () => {
  using pair = new ReplicatedPair();
  importAll(
    pair,
    `CREATE TABLE folder (id INTEGER PRIMARY KEY, parent INTEGER REFERENCES folder ON DELETE CASCADE);
     INSERT INTO folder VALUES (1, NULL), (2, 1), (3, 2), (4, 2)`,
  );
  assert.deepEqual(pair.queryReplica('SELECT count(*) AS folders FROM folder'), [{ folders: 4 }]);
});

test('an update that changes nothing raises no alarm in a table that has only a key', () => {
  using pair = new ReplicatedPair();
  pair.run('CREATE TABLE t (id INTEGER PRIMARY KEY)', 'INSERT INTO t VALUES (1)');
  assert.equal(pair.run('UPDATE OR REPLACE t SET id = id').changes, 1);
  pair.assertEqual();
});

test('a row -1 is imported into a table that replaces rows', () => {
  using pair = new ReplicatedPair();
  importAll(
    pair,
    'CREATE TABLE t (id INTEGER PRIMARY KEY, a UNIQUE ON CONFLICT REPLACE); INSERT INTO t VALUES (-1, 1)',
  );
  assert.deepEqual(pair.queryReplica('SELECT id FROM t'), [{ id: -1 }]);
});

test('a record with an operation that was only partly written cannot be committed', () => {
  const large = new Uint8Array(20_000);
  const failingWrites: ((buffer: CaptureBuffer, table: TableShape) => void)[] = [
    (buffer) => buffer.append(operationKinds.schema, large),
    (buffer, table) => buffer.addRow(table, rowItems.insert, { key: [1n], values: [large] }),
    (buffer, table) => buffer.addUpdate(table, [1n], [{ column: 0, before: null, after: large }]),
  ];
  using pair = new ReplicatedPair({ maxTransactionBytes: 10_000 });
  pair.run('CREATE TABLE t (a UNIQUE)', 'INSERT INTO t VALUES (1)');
  const { primary } = pair;
  const { capture, catalogue } = primary.mergeConnection;
  for (const write of failingWrites) {
    primary.begin();
    primary.beginClient();
    assert.throws(() => write(capture.buffer, catalogue.current.tables.get('t') as TableShape), {
      code: 'TRANSACTION_TOO_LARGE',
    });
    // The rollback of a later statement must not hide it.
    assert.throws(() => primary.run({ sql: 'INSERT INTO t VALUES (1)' }), { code: 'CONSTRAINT_VIOLATION' });
    assert.throws(() => primary.endClient(), { code: 'INTERNAL', message: /record of a transaction is complete/ });
    primary.rollback();
  }
  pair.run('INSERT INTO t VALUES (2)');
  pair.assertEqual();
});
