/** SQLite ends a read transaction by itself when a query that reads a table cannot write its temporary file. */
import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { PrimaryConnection } from '../../sqlite/interface.ts';

const sortSql = `WITH RECURSIVE n(i) AS (SELECT count(*) FROM sqlite_schema UNION ALL SELECT i + 1 FROM n LIMIT 500)
  SELECT ? || i AS x FROM n ORDER BY x`;

/** Runs a program that cannot write large files. It has the database `file`, and the statement `sort`, which sorts 30 MB. */
function runWithSmallFiles(t: TestContext, body: string): void {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-ended-snapshots-'));
  t.after(() => rmSync(directory, { recursive: true }));
  const file = path.join(directory, 'data.sqlite');
  PrimaryConnection.open(file).close();
  const program = `
    import assert from 'node:assert/strict';
    import { createNodeRuntime } from '${new URL('../../runtime/interface.ts', import.meta.url)}';
    import { ReadConnection } from '${new URL('../../sqlite/interface.ts', import.meta.url)}';
    import { ReaderPool } from '${new URL('reader-pool.ts', import.meta.url)}';
    const file = process.argv[1];
    const sort = { sql: ${JSON.stringify(sortSql)}, parameters: ['x'.repeat(60_000)] };
    ${body}`;
  const node = [process.execPath, '--input-type=module', '--eval', program, file];
  execFileSync('sh', ['-c', 'ulimit -f 1000; exec "$@"', 'sh', ...node], { stdio: 'pipe' });
}

test('a snapshot that SQLite has ended can be released, and the error of its query is kept', (t) => {
  runWithSmallFiles(
    t,
    `using connection = ReadConnection.open(file);
    connection.pin();
    assert.throws(() => connection.query(sort), { code: 'IO_ERROR' });
    connection.unpin();
    assert.throws(() => connection.snapshot(() => connection.query(sort)), { code: 'IO_ERROR' });`,
  );
});

test('a read-only transaction does not continue after SQLite has ended its snapshot', (t) => {
  runWithSmallFiles(
    t,
    `await using pool = new ReaderPool({ runtime: createNodeRuntime(), maxProcesses: 1, idleTimeoutMs: 60_000, queueLimit: 10 });
    const snapshot = await pool.pin(file, { timeoutMs: 60_000, maxBytes: 1_000_000, idleTimeoutMs: 60_000 });
    await assert.rejects(snapshot.query(sort, { bigint: false }), { code: 'IO_ERROR' });
    await assert.rejects(snapshot.query({ sql: 'SELECT 1' }, { bigint: false }), { code: 'TRANSACTION_CLOSED' });`,
  );
});
