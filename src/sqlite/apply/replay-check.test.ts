import assert from 'node:assert/strict';
import fs from 'node:fs';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { patch } from '../../../test/simulation/mutation-tools.ts';
import { PrimaryConnection } from '../connections/primary-connection.ts';
import { ByteWriter } from '../encoding/byte-writer.ts';
import { ReplicatedPair } from '../testing/replicated-pair.ts';
import { replayReportsVariable } from './replay-check.ts';

function checkedPair() {
  const differences: string[] = [];
  const pair = new ReplicatedPair({ replay: { onDifference: ({ message }) => differences.push(message) } });
  pair.run('CREATE TABLE t (id INTEGER PRIMARY KEY AUTOINCREMENT, a)', 'INSERT INTO t (a) VALUES (0.5)');
  return { pair, differences };
}

const wrongReals = () =>
  patch(ByteWriter.prototype, 'real', (real) => {
    return function (this: ByteWriter, value) {
      return real.call(this, value + 1);
    };
  });

test('a value that the log has differently is reported once, with its table and row', () => {
  const { pair, differences } = checkedPair();
  using _pair = pair;
  {
    using _ = wrongReals();
    pair.capture('INSERT INTO t (a) VALUES (2.5)');
  }
  pair.capture('INSERT INTO t (a) VALUES (7)');
  assert.equal(differences.length, 1);
  assert.match(differences.join(), /table t has \(2, 2\.5\) where the log gives \(2, 3\.5\)/);
});

test('a record that cannot be applied is reported', () => {
  const { pair, differences } = checkedPair();
  using _pair = pair;
  using _ = wrongReals();
  pair.capture('DELETE FROM t');
  assert.match(differences.join(), /row 1 of table t differs/);
});

test('state that the log lacks is reported', () => {
  for (const unlogged of ['UPDATE sqlite_sequence SET seq = 9', 'PRAGMA user_version = 9']) {
    const { pair, differences } = checkedPair();
    using _pair = pair;
    pair.primary.mergeConnection.db.exec(unlogged);
    pair.capture('SELECT 1');
    assert.match(differences.join(), /the primary has .*9/);
  }
});

test('a difference in a database that is too large to compare after each commit is found at its close', () => {
  const { pair, differences } = checkedPair();
  using _pair = pair;
  const numbers = 'WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 5000)';
  pair.run(`${numbers} INSERT INTO t (a) SELECT i FROM n`);
  {
    using _ = wrongReals();
    pair.run('INSERT INTO t (a) VALUES (2.5)');
  }
  assert.deepEqual(differences, []);
  pair.swapRoles();
  assert.equal(differences.length, 1);
});

test('rollbacks, VACUUM and writes of other connections are no differences', () => {
  const { pair, differences } = checkedPair();
  using _pair = pair;
  assert.throws(() => pair.run('INSERT INTO t (a) VALUES (1)', 'INSERT INTO t VALUES (1, 1)'));
  pair.compact();
  using other = new DatabaseSync(pair.primaryFile);
  other.exec('UPDATE t SET a = 5');
  pair.capture('UPDATE t SET a = 6');
  assert.deepEqual(differences, []);
});

test('with the environment variable, a primary writes each difference into the folder that it names', (context) => {
  using pair = new ReplicatedPair();
  const folder = path.join(pair.directory, 'reports');
  fs.mkdirSync(folder);
  context.mock.property(process, 'env', { ...process.env, [replayReportsVariable]: folder });
  using primary = PrimaryConnection.open(path.join(pair.directory, 'checked.sqlite'));
  using _ = wrongReals();
  primary.begin();
  primary.beginClient();
  primary.run({ sql: 'CREATE TABLE t AS SELECT 0.5 AS a' });
  primary.endClient();
  primary.commit();
  const reports = fs.readdirSync(folder).map((name) => fs.readFileSync(path.join(folder, name), 'utf8'));
  assert.match(reports.join(), /checked\.sqlite does not reproduce its content: table t/);
});
