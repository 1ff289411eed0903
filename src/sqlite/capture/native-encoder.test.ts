import assert from 'node:assert/strict';
import process from 'node:process';
import { test } from 'node:test';
import { fc } from '../../../test/fast-check.ts';
import { hasCode } from '../../../test/test-database.ts';
import { fastPathsVariable } from '../../runtime/fast-paths.ts';
import { hasProgressHandler } from '../driver/progress-handler.ts';
import type { PrimaryOptions } from '../files/primary-options.ts';
import { ReplicatedPair } from '../testing/replicated-pair.ts';
import { CaptureBuffer } from './capture-buffer.ts';
import { CaptureSpill } from './capture-spill.ts';

const skip = !hasProgressHandler() && 'the extension was not built';

const numbers = (count: number) => `WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ${count})`;

function pairWithoutEncoder(options: PrimaryOptions): ReplicatedPair {
  const before = process.env[fastPathsVariable] ?? '';
  process.env[fastPathsVariable] = 'native-encoder';
  try {
    return new ReplicatedPair(options);
  } finally {
    process.env[fastPathsVariable] = before;
  }
}

const integers = [0, 127, 128, -128, -129, 2 ** 31 - 1, 2 ** 31, -(2 ** 31), -(2 ** 31) - 1, 2n ** 63n - 1n];
const texts = ["''", "'ä😀'", "'a' || char(0) || 'b'", "CAST(x'ff41' AS TEXT)", "printf('%.200c', 'x')"];
const others = [
  'NULL',
  '0.0',
  '-0.0',
  '1.5',
  '9e999',
  "x''",
  "x'00ff'",
  'zeroblob(iif(i = 7, 20000, 1))',
  'i',
  "'k' || i",
];
const literal = fc.constantFrom(...integers.map(String), ...texts, ...others);
const value = fc.tuple(literal, literal).map(([one, other]) => `iif(i % 3, ${one}, ${other})`);
const write = fc
  .tuple(fc.constantFrom('t', 'k'), fc.constantFrom(...'abcdh'), value, fc.nat(60))
  .chain(([table, column, sql, number]) =>
    fc.constantFrom(
      `${numbers(30)} INSERT OR IGNORE INTO ${table} (i, ${column}) SELECT i + ${number}, ${sql} FROM n`,
      `${numbers(30)} REPLACE INTO ${table} (i, ${column}) SELECT i + ${number}, ${sql} FROM n`,
      `${numbers(30)} INSERT INTO ${table} (i) SELECT i FROM n WHERE true ON CONFLICT DO UPDATE SET ${column} = ${sql}`,
      `UPDATE ${table} SET ${column} = ${sql}`,
      `UPDATE ${table} SET ${column} = replace(${sql}, 'k', 'l')`,
      `UPDATE OR IGNORE ${table} SET i = i + ${number}`,
      `DELETE FROM ${table} WHERE i > ${number}`,
      `CREATE TABLE IF NOT EXISTS copy${number} AS SELECT * FROM ${table}`,
    ),
  );

const columns = 'a, b TEXT, c REAL, d INT, e, f, g, g2, computed AS (i + 1), h BLOB';
const schema = [
  `CREATE TABLE t (i INTEGER PRIMARY KEY, ${columns})`,
  `CREATE TABLE k (i, name TEXT DEFAULT 'n', ${columns}, PRIMARY KEY (name, i)) WITHOUT ROWID`,
  'CREATE TABLE log (what)',
  'CREATE TRIGGER logs AFTER UPDATE ON t WHEN old.i % 4 = 0 BEGIN INSERT INTO log VALUES (new.a); END',
];

test('random statements give the same records with and without the native encoder', { skip }, async (t) => {
  // A mock would keep a stack trace and a batch for each row.
  const { addEncoded } = CaptureBuffer.prototype;
  let encodedRows = 0;
  CaptureBuffer.prototype.addEncoded = function (...parameters) {
    encodedRows += 1;
    addEncoded.apply(this, parameters);
  };
  t.after(() => Object.assign(CaptureBuffer.prototype, { addEncoded }));
  await fc.assert(
    fc.property(fc.array(write, { minLength: 40 }), (statements) => {
      const options = { minNativeRows: 1, replay: false } as const;
      using native = new ReplicatedPair(options);
      using plain = pairWithoutEncoder(options);
      const nativeRows = [native, plain].map((pair) => {
        encodedRows = 0;
        pair.run(...schema, `${numbers(30)} INSERT INTO t (i) SELECT i FROM n`, ...statements);
        return encodedRows;
      });
      assert.deepEqual(nativeRows.map(Boolean), [true, false]);
      assert.ok(Buffer.from(native.captured[0]?.operations ?? []).equals(plain.captured[0]?.operations as Uint8Array));
      native.assertEqual();
    }),
    { numRuns: 8, endOnFailure: true },
  );
});

test('a statement with many chunks runs once, also with a row that fits into no batch', { skip }, (t) => {
  const { mock } = t.mock.method(CaptureSpill.prototype, 'run');
  using pair = new ReplicatedPair({ maxHeldBytes: 4e6, chunkThresholdBytes: 100_000, maxTransactionBytes: 2 ** 40 });
  pair.run('CREATE TABLE t (v)');
  pair.run(`${numbers(10_000)} INSERT INTO t SELECT zeroblob(iif(i = 5000, 3e6, 100)) FROM n`);
  pair.assertEqual();
  assert.equal(mock.callCount(), 0);
});

test('a statement that fails in the middle of a batch leaves no trace, and its transaction continues', () => {
  using pair = new ReplicatedPair({ maxTransactionBytes: 50_000 });
  pair.run('CREATE TABLE t (id INTEGER PRIMARY KEY, v)');
  const { primary } = pair;
  const insert = (values: string) => primary.run({ sql: `${numbers(1_000)} INSERT INTO t SELECT ${values} FROM n` });
  primary.begin({});
  primary.beginClient();
  assert.throws(() => insert('i % 900, 1'), hasCode('CONSTRAINT_VIOLATION'));
  assert.throws(() => insert('i, zeroblob(45)'), hasCode('TRANSACTION_TOO_LARGE'));
  insert('i, 2');
  pair.apply(primary.endClient());
  primary.commit();
  pair.assertEqual();
});
