import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ReplicatedPair } from './testing/replicated-pair.ts';

const large = 'x'.repeat(5000);

/** Updates captured in one transaction, as `[table, before, after]`; the replica applies them. */
function updates(pair: ReplicatedPair, ...statements: string[]) {
  pair.run(...statements);
  pair.assertEqual();
  using describer = pair.replica.createRecordDescriber();
  const changes = [...describer.describe(pair.captured.at(-1)!)];
  return changes.flatMap((change) => (change.kind === 'update' ? [[change.table, change.before, change.after]] : []));
}

test('updates of chosen tables contain whole rows, those of others only what changed', () => {
  // The second pair captures through the disk.
  for (const options of [{}, { maxHeldBytes: 1000 }]) {
    using pair = new ReplicatedPair(options);
    for (const table of ['whole', 'short']) {
      pair.run(`CREATE TABLE ${table} (id INTEGER PRIMARY KEY, a, b TEXT, c)`);
      pair.run(`INSERT INTO ${table} VALUES (1, 1, '${large}', NULL)`);
    }
    pair.primary.logFullRows(['whole']);
    assert.deepEqual(updates(pair, 'UPDATE whole SET a = 2', 'UPDATE short SET a = 2'), [
      ['whole', { a: 1, b: large, c: null }, { a: 2, b: large, c: null }],
      ['short', { a: 1 }, { a: 2 }],
    ]);
    assert.deepEqual(updates(pair, 'UPDATE whole SET a = a'), [], 'an update without effect is not logged');
    pair.primary.logFullRows([]);
    assert.deepEqual(updates(pair, 'UPDATE whole SET a = 3'), [['whole', { a: 2 }, { a: 3 }]]);
  }
});

test('whole rows are also logged for what foreign keys change', () => {
  using pair = new ReplicatedPair();
  pair.run(
    'CREATE TABLE parent (id INTEGER PRIMARY KEY)',
    'CREATE TABLE child (id INTEGER PRIMARY KEY, parent REFERENCES parent ON DELETE SET NULL, name)',
    'INSERT INTO parent VALUES (1)',
    "INSERT INTO child VALUES (7, 1, 'one')",
  );
  pair.primary.logFullRows(['child']);
  assert.deepEqual(updates(pair, 'DELETE FROM parent'), [
    ['child', { parent: 1, name: 'one' }, { parent: null, name: 'one' }],
  ]);
});
