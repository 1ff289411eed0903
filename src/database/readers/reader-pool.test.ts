import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { until } from '../../../test/until.ts';
import { createNodeRuntime } from '../../runtime/interface.ts';
import { PrimaryConnection } from '../../sqlite/interface.ts';
import type { ReadOptions } from './read-queue.ts';
import { ReaderPool, type ReaderPoolOptions } from './reader-pool.ts';
import { ReaderProcess } from './reader-process.ts';

const endless = 'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT';
const withoutRows = { sql: `${endless} count(*) FROM n` };
const withRows = { sql: `${endless} i FROM n` };
const defaults = { timeoutMs: 60_000, maxBytes: 1_000_000 };

function createFile(directory: string, name: string, content: string): string {
  const file = path.join(directory, name);
  const connection = PrimaryConnection.open(file);
  connection.begin();
  connection.beginClient();
  connection.run({ sql: 'CREATE TABLE t (v TEXT)' });
  connection.run({ sql: 'INSERT INTO t VALUES (?)', parameters: [content] });
  connection.endClient();
  connection.writePosition({ txId: 7, term: 1, hash: new Uint8Array(32) });
  connection.commit();
  connection.close();
  return file;
}

function setUp(t: TestContext, options: Partial<ReaderPoolOptions> = {}) {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-readers-'));
  const pool = new ReaderPool({
    runtime: createNodeRuntime(),
    maxProcesses: 2,
    idleTimeoutMs: 60_000,
    queueLimit: 1_000,
    ...options,
  });
  t.after(async () => {
    await pool[Symbol.asyncDispose]();
    rmSync(directory, { recursive: true });
  });
  const file = createFile(directory, 'a.sqlite', 'hello');
  const value = async (from = file) =>
    (await pool.query(from, [{ sql: 'SELECT v FROM t' }], defaults)).results[0]?.rows;
  return { directory, pool, file, value };
}

/** Process ids of the reader processes of this test process. */
function readerProcesses(): number[] {
  const listing = execFileSync('ps', ['-eo', 'pid,ppid,args'], { encoding: 'utf8' });
  return listing
    .split('\n')
    .map((line) => line.trim().split(/\s+/))
    .filter(([, parent, ...args]) => Number(parent) === process.pid && args.join(' ').includes('reader-main'))
    .map(([pid]) => Number(pid));
}

test('a query that never ends is stopped at its time limit and the next one is answered', async (t) => {
  const { pool, file, value } = setUp(t, { maxProcesses: 1 });
  await value();
  const runaway = pool.query(file, [withoutRows], { ...defaults, timeoutMs: 100 });
  await assert.rejects(runaway, { code: 'QUERY_TIMEOUT', hint: /query-timeout/ });
  assert.deepEqual(await value(), [['hello']]);
  assert.equal(pool.status().timeouts, 1);
});

test('several statements and the position are of one snapshot', async (t) => {
  const { pool, file } = setUp(t);
  const count = { sql: 'SELECT count(*) FROM t WHERE v = ?', parameters: ['hello'] };
  const { results, appliedTxId } = await pool.query(file, [count, count], { ...defaults, bigint: true });
  assert.deepEqual(
    results.map(({ rows }) => rows),
    [[[1n]], [[1n]]],
  );
  assert.equal(appliedTxId, 7);
});

test('what would write is refused, so that the caller can send it to the writer', async (t) => {
  const { pool, file } = setUp(t);
  const write = { sql: "WITH x AS (SELECT 1) INSERT INTO t SELECT 'x' FROM x" };
  await assert.rejects(pool.query(file, [write], defaults), { code: 'READ_ONLY_QUERY' });
});

test('an endless result is stopped at the limit on its bytes', async (t) => {
  const { pool, file } = setUp(t);
  await assert.rejects(pool.query(file, [withRows], defaults), { code: 'RESULT_TOO_LARGE' });
});

test('queries that waited behind a runaway are all answered', async (t) => {
  const { pool, file, value } = setUp(t, { maxProcesses: 1 });
  await value();
  const runaway = assert.rejects(pool.query(file, [withoutRows], { ...defaults, timeoutMs: 200 }));
  const answers = await Promise.all(Array.from({ length: 50 }, () => value()));
  assert.ok(answers.every((rows) => rows?.[0]?.[0] === 'hello'));
  await runaway;
});

test('hundreds of good queries are answered while runaways are killed one after the other', async (t) => {
  const { pool, file, value } = setUp(t);
  const runaway = () => pool.query(file, [withoutRows], { ...defaults, timeoutMs: 150 });
  const bad = Promise.allSettled(Array.from({ length: 4 }, runaway));
  const good = Array.from({ length: 300 }, () => value());
  assert.ok((await Promise.all(good)).every((rows) => rows?.[0]?.[0] === 'hello'));
  assert.ok((await bad).every(({ status }) => status === 'rejected'));
  assert.ok(pool.status().processes <= 2);
});

test('a query whose reader is killed from outside is answered by another one', async (t) => {
  const { pool, file, value } = setUp(t, { maxProcesses: 1 });
  await value();
  const slow = `${endless} count(*) FROM (SELECT i FROM n LIMIT 3000000)`;
  const [reader = 0] = readerProcesses();
  const answer = pool.query(file, [{ sql: slow }], defaults);
  process.kill(reader, 'SIGKILL');
  assert.deepEqual((await answer).results[0]?.rows, [[3_000_000]]);
  assert.equal(pool.status().crashes, 1);
});

test('an aborted query is rejected at once and its reader does not go on with it', async (t) => {
  const { pool, file, value } = setUp(t, { maxProcesses: 1 });
  await value();
  const abort = new AbortController();
  const answer = pool.query(file, [withoutRows], { ...defaults, signal: abort.signal });
  abort.abort();
  await assert.rejects(answer, { code: 'CANCELLED' });
  assert.deepEqual(await value(), [['hello']]);
});

test('a full queue refuses instead of growing', async (t) => {
  const { pool, file } = setUp(t, { maxProcesses: 1, queueLimit: 2 });
  const queries = Array.from({ length: 3 }, () => pool.query(file, [{ sql: 'SELECT 1' }], defaults));
  const outcomes = await Promise.allSettled(queries);
  assert.deepEqual(outcomes.map(({ status }) => status).sort(), ['fulfilled', 'fulfilled', 'rejected']);
});

test('a released file is read anew, so that a database made again under its name is the new one', async (t) => {
  const { pool, directory, file, value } = setUp(t, { maxProcesses: 1 });
  assert.deepEqual(await value(), [['hello']]);
  pool.release(file);
  for (const suffix of ['', '-wal', '-shm']) {
    rmSync(file + suffix, { force: true });
  }
  createFile(directory, 'a.sqlite', 'new');
  assert.deepEqual(await value(), [['new']]);
});

test('more files than a reader keeps open are all readable', async (t) => {
  const { directory, value } = setUp(t, { maxProcesses: 1 });
  const files = Array.from({ length: 40 }, (_, index) => createFile(directory, `${index}.sqlite`, `content ${index}`));
  for (const [index, file] of [...files.entries(), ...files.entries()]) {
    assert.deepEqual(await value(file), [[`content ${index}`]]);
  }
});

test('idle processes end, and none is left after the pool is closed', async (t) => {
  const { pool, file, value } = setUp(t, { idleTimeoutMs: 50 });
  await Promise.all(Array.from({ length: 20 }, () => value()));
  await until('idle processes end', () => pool.status().processes === 0);
  const running = pool.query(file, [withoutRows], defaults);
  await until('a process runs', () => readerProcesses().length > 0);
  await Promise.all([assert.rejects(running, { code: 'CANCELLED' }), pool[Symbol.asyncDispose]()]);
  assert.deepEqual(readerProcesses(), []);
});

test('a reader inside an endless query ends when its node is killed', async (t) => {
  const { directory, file } = setUp(t);
  const script = `
    const { ReaderPool } = await import(${JSON.stringify(new URL('./reader-pool.ts', import.meta.url).href)});
    const { createNodeRuntime } = await import(${JSON.stringify(new URL('../../runtime/interface.ts', import.meta.url).href)});
    const pool = new ReaderPool({ runtime: createNodeRuntime(), maxProcesses: 1, idleTimeoutMs: 60000, queueLimit: 10 });
    const options = { timeoutMs: 60000, maxBytes: 1000 };
    await pool.query(${JSON.stringify(file)}, [{ sql: 'SELECT 1' }], options);
    pool.query(${JSON.stringify(file)}, [{ sql: ${JSON.stringify(withoutRows.sql)} }], options);
    process.stdout.write('running');`;
  const node = spawn(process.execPath, ['--input-type=module', '-e', script], {
    cwd: directory,
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  await new Promise((resolve, reject) => {
    node.stdout.once('data', resolve);
    node.once('exit', () => reject(new Error('the node ended before its query ran')));
  });
  const children = () =>
    execFileSync('ps', ['-eo', 'pid,ppid'], { encoding: 'utf8' })
      .split('\n')
      .map((line) => line.trim().split(/\s+/).map(Number));
  const [reader] = children().find(([, parent]) => parent === node.pid) ?? [];
  assert.ok(reader !== undefined);
  node.kill('SIGKILL');
  await until('the reader ends', () => children().every(([pid]) => pid !== reader));
});

test('a query that turns slow among others of its kind keeps nobody waiting', async (t) => {
  const { pool, file } = setUp(t);
  const counted = (limit: bigint, options: Partial<ReadOptions> = {}) => {
    const sql = `${endless} count(*) FROM (SELECT i FROM n LIMIT ?)`;
    return pool.query(file, [{ sql, parameters: [limit] }], { ...defaults, ...options });
  };
  await Promise.all([counted(1n), counted(1n)]);
  let runawayEnded = false;
  const first = Array.from({ length: 10 }, () => counted(1n));
  const abort = new AbortController();
  const runaway = counted(10n ** 15n, { signal: abort.signal }).finally(() => {
    runawayEnded = true;
  });
  const cancelled = assert.rejects(runaway, { code: 'CANCELLED' });
  const last = Array.from({ length: 10 }, () => counted(1n));
  await Promise.all([...first, ...last]);
  assert.equal(runawayEnded, false);
  abort.abort();
  await cancelled;
  const late = assert.rejects(counted(10n ** 15n, { timeoutMs: 300 }), { code: 'QUERY_TIMEOUT' });
  await Promise.all([counted(1n), late, counted(1n)]);
});

test('a user who has all processes keeps no other waiting, also when there is one', async (t) => {
  for (const maxProcesses of [1, 2]) {
    const { pool, file } = setUp(t, { maxProcesses });
    // LIKE keeps the query in a reader process.
    const ask = (user: string, sql = "SELECT v FROM t WHERE v LIKE 'h%'") =>
      pool.query(file, [{ sql }], { ...defaults, user });
    const flood = Promise.allSettled(Array.from({ length: 40 }, () => ask('greedy', withoutRows.sql)));
    await until('all processes run queries', () => pool.status().running === maxProcesses);
    for (let i = 0; i < 5; i += 1) {
      assert.deepEqual((await ask('modest')).results[0]?.rows, [['hello']]);
    }
    assert.equal(pool.status().answered, 5);
    assert.equal(pool.status().processes, maxProcesses + 1);
    await pool[Symbol.asyncDispose]();
    await flood;
  }
});

test('who runs several long queries makes way for a third user, and for another database', async (t) => {
  const { pool, file, directory } = setUp(t);
  const other = createFile(directory, 'b.sqlite', 'other');
  const ask = (user: string, { sql } = { sql: 'SELECT v FROM t' }, from = file) =>
    pool.query(from, [{ sql }], { ...defaults, user });
  const long = Promise.allSettled([ask('greedy', withoutRows), ask('greedy', withoutRows)]);
  await until('two queries run', () => pool.status().running === 2);
  const second = Promise.allSettled([ask('second', withoutRows)]);
  await until('three queries run', () => pool.status().running === 3);
  assert.deepEqual((await ask('third')).results[0]?.rows, [['hello']]);
  const more = Promise.allSettled([ask('greedy', withoutRows)]);
  assert.deepEqual((await ask('greedy', undefined, other)).results[0]?.rows, [['other']]);
  assert.equal(pool.status().answered, 2);
  await pool[Symbol.asyncDispose]();
  await Promise.all([long, second, more]);
});

test('a full queue refuses the user who has the most in it', async (t) => {
  const { pool, file } = setUp(t, { maxProcesses: 1, queueLimit: 10 });
  const ask = (user: string) => pool.query(file, [{ sql: 'SELECT 1' }], { ...defaults, user });
  const greedy = Array.from({ length: 12 }, () => ask('greedy'));
  const modest = [ask('modest'), ask('modest')];
  const refused = (await Promise.allSettled(greedy)).filter(({ status }) => status === 'rejected');
  assert.deepEqual([refused.length, (await Promise.all(modest)).length], [4, 2]);
});

test('a query that takes too much memory is stopped, and what was sent with it is answered', async (t) => {
  const { pool, file } = setUp(t, { maxProcesses: 1, maxProcessBytes: 200 * 1024 * 1024 });
  const ask = (columns: number) => {
    const sql = `SELECT ${Array.from({ length: 20 }, () => 'length(hex(zeroblob(?1)) || hex(zeroblob(?1)))').join(' + ')}`;
    return pool.query(file, [{ sql, parameters: [columns] }], defaults);
  };
  await Promise.all([ask(1), ask(1)]);
  const good = [ask(1), ask(2)];
  const large = assert.rejects(ask(200_000_000), { code: 'QUERY_TOO_LARGE', hint: /reader-memory-bytes/ });
  await Promise.all([...good, ask(3), large]);
  assert.equal(pool.status().tooLarge, 1);
});

test('a sort that takes too much room for temporary files is stopped', async (t) => {
  const { pool, file } = setUp(t, { maxProcesses: 1, maxProcessBytes: 128 * 1024 * 1024 });
  const sql = `${endless} i FROM (SELECT i FROM n LIMIT 20000) ORDER BY i || zeroblob(100000)`;
  const sorted = pool.query(file, [{ sql }], defaults);
  await assert.rejects(sorted, { code: 'QUERY_TOO_LARGE' });
});

test('nobody reads a file while it is to have no readers, and what was asked is answered later', async (t) => {
  const { directory, pool, file, value } = setUp(t);
  const other = createFile(directory, 'b.sqlite', 'other');
  await value();
  const slow = `${endless} count(*) FROM (SELECT i FROM n LIMIT 3000000)`;
  const running = pool.query(file, [{ sql: slow }], defaults);
  const snapshot = await pool.pin(file, { ...defaults, idleTimeoutMs: 60_000 });
  let late: ReturnType<typeof value> | undefined;
  let isOver = false;
  await pool.withoutReaders(file, async () => {
    late = value().finally(() => assert.ok(isOver));
    const elsewhere = await pool.query(other, [{ sql: 'SELECT v FROM t' }], { ...defaults, user: 'another' });
    assert.deepEqual(elsewhere.results[0]?.rows, [['other']]);
    await until('no query runs', () => pool.status().running === 0);
    isOver = true;
  });
  assert.deepEqual(await late, [['hello']]);
  assert.deepEqual((await running).results[0]?.rows, [[3_000_000]]);
  await assert.rejects(snapshot.query({ sql: 'SELECT 1' }, { bigint: false }), { code: 'TRANSACTION_CLOSED' });
});

test('a node whose own thread was blocked does not kill the process that has answered a batch meanwhile', async (t) => {
  const { pool, file } = setUp(t, { maxProcesses: 1 });
  const scan = () => pool.query(file, [{ sql: 'SELECT count(*) FROM t' }], defaults);
  await Promise.all(Array.from({ length: 50 }, scan));
  const started = t.mock.method(ReaderProcess, 'start');
  for (let round = 0; round < 3; round += 1) {
    const [first, ...batch] = Array.from({ length: 10 }, scan);
    await first;
    // Timers run before the next answer is read.
    await new Promise(setImmediate);
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 400);
    await Promise.all(batch);
  }
  assert.equal(started.mock.callCount(), 0);
});
