import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { type TestContext, test } from 'node:test';
import { openForWriting } from '../files/writing-connection.ts';
import { hasProgressHandler, installTimeLimiter, runInterruptibly } from './progress-handler.ts';

const skip = !hasProgressHandler() && 'the extension is not built';

/** Takes more steps than `steps_per_call` without a jump, so that SQLite calls the handler only after the statement has failed. */
const longExpression = Array.from({ length: 300 }, () => 'length(random())').join(' + ');

/** Outlasts `interval_ms`, so that the next call of the handler is due to enter JavaScript. */
function failSlowly(..._values: unknown[]): never {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 25);
  throw new Error('from the function');
}

function open(t: TestContext) {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-progress-'));
  const db = openForWriting(path.join(directory, 'db'), { primary: true });
  t.after(() => {
    db.close();
    rmSync(directory, { recursive: true });
  });
  db.exec('CREATE TABLE t (a)');
  db.function('failing', { varargs: true }, failSlowly);
  db.aggregate('failing_step', { varargs: true, start: 0, step: failSlowly });
  return db;
}

for (const name of ['failing', 'failing_step']) {
  for (const method of ['run', 'get', 'all', 'exec'] as const) {
    test(`${method}() throws the error of ${name}(), also when a report of progress is due`, { skip }, (t) => {
      const db = open(t);
      const sql = `INSERT INTO t SELECT ${name}(${longExpression}) RETURNING a`;
      const run = () => (method === 'exec' ? db.exec(sql) : db.prepare(sql)[method]());
      assert.throws(run, /from the function/);
      assert.throws(() => runInterruptibly({ db, onProgress: () => {} }, run), /from the function/);
    });
  }
}

test('the statement after a failed function can be interrupted', { skip }, (t) => {
  const db = open(t);
  assert.throws(() => db.exec('SELECT failing()'), /from the function/);
  const long = 'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 1e8) SELECT count(*) FROM n';
  assert.throws(() => runInterruptibly({ db, onProgress: failSlowly }, () => db.exec(long)), /interrupted/);
});

test('a time limit that has passed does not interrupt later statements', { skip }, (t) => {
  using db = new DatabaseSync(open(t).location() as string, { allowExtension: true });
  const withTimeLimit = installTimeLimiter(db);
  assert.ok(withTimeLimit);
  const count = db.prepare(
    'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ?) SELECT max(i) AS i FROM n',
  );
  // SQLite counts the steps of a statement across its runs, so the handler is due at another step each time.
  for (let run = 0; run < 64; run += 1) {
    assert.throws(() => withTimeLimit(0.1, () => count.get(1e9)), /interrupted/);
    assert.equal(count.get(100)?.i, 100);
  }
});
