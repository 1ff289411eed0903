import assert from 'node:assert/strict';
import { mkdtempSync, readdirSync, readlinkSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { type TestContext, test } from 'node:test';
import { Worker } from 'node:worker_threads';
import { until } from '../../../test/until.ts';
import { createNodeRuntime, fastPathsVariable } from '../../runtime/interface.ts';
import { hasProgressHandler, PrimaryConnection, ReadConnection, type Statement } from '../../sqlite/interface.ts';
import type { CommittingWriter } from '../testing/committing-writer.ts';
import { SharedPositions } from '../writer/shared-positions.ts';
import { ReadRequest } from './read-queue.ts';
import type { ReadAnswer } from './reader-messages.ts';
import { ReaderPool } from './reader-pool.ts';
import { ShortReads } from './short-reads.ts';

const runtime = createNodeRuntime();
const options = { timeoutMs: 60_000, maxBytes: 1_000_000, bigint: true };
const byId = { sql: 'SELECT * FROM item WHERE id = ?', parameters: [2n] };

const schema = [
  'CREATE TABLE item (id INTEGER PRIMARY KEY, name TEXT, size REAL, data BLOB, shop INT, twice AS (shop * 2))',
  'CREATE TABLE shop (code TEXT PRIMARY KEY, city TEXT, street TEXT)',
  'CREATE UNIQUE INDEX shop_place ON shop (city, street)',
  'CREATE TABLE part (item INT, number INT, note TEXT, PRIMARY KEY (item, number)) WITHOUT ROWID',
  'CREATE INDEX item_name ON item (name)',
  'CREATE VIEW located AS SELECT item.id, city FROM item LEFT JOIN shop ON code = item.name',
  "INSERT INTO item VALUES (1, 'a', 1.5, x'0102', 7), (2, 'b', NULL, NULL, 9007199254740993), (3, 'a', -0.0, zeroblob(100000), 1)",
  "INSERT INTO shop VALUES ('a', 'Rome', 'x'), ('b', 'Oslo', NULL)",
  "INSERT INTO part VALUES (1, 1, 'one'), (1, 2, 'two')",
];

function setUp(t: TestContext, timers = runtime.timers) {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-short-reads-'));
  const file = path.join(directory, 'data.sqlite');
  const primary = PrimaryConnection.open(file);
  let txId = 0;
  const write = (...statements: readonly string[]) => {
    txId += 1;
    primary.begin();
    primary.beginClient();
    for (const sql of statements) {
      primary.run({ sql });
    }
    primary.endClient();
    primary.writePosition({ txId, term: 1, hash: new Uint8Array(32) });
    primary.commit();
  };
  write(...schema);
  const pool = new ReaderPool({
    runtime: { ...runtime, timers, clock: { ...runtime.clock, monotonicMs: () => 0 } },
    maxProcesses: 1,
    idleTimeoutMs: 60_000,
    queueLimit: 1_000,
  });
  t.after(async () => {
    await pool[Symbol.asyncDispose]();
    rmSync(directory, { recursive: true });
  });
  const ask = async (statement: Statement) => await pool.query(file, [statement], options);
  /** Asks until the answer comes from this thread. */
  const askHere = async (statement: Statement) => {
    const { answered } = pool.status().short;
    let answer: ReadAnswer | undefined;
    await until(`${statement.sql} runs on this thread`, async () => {
      answer = await ask(statement);
      return pool.status().short.answered > answered;
    });
    return answer;
  };
  return { file, pool, primary, write, ask, askHere };
}

const lookups: readonly Statement[] = [
  byId,
  { sql: 'SELECT id, name, size, twice FROM item WHERE id = ?', parameters: [1n] },
  { sql: 'SELECT * FROM item WHERE id = ? LIMIT 1', parameters: ['99'] },
  { sql: 'SELECT name n, size + 1 FROM item WHERE id = :id AND shop > :shop', parameters: { id: 1n, shop: 1n } },
  { sql: 'SELECT * FROM shop WHERE code = ?', parameters: ['a'] },
  { sql: 'SELECT * FROM shop WHERE city = ? AND street = ?', parameters: ['Rome', 'x'] },
  { sql: 'SELECT note FROM part WHERE number = ? AND item = ?', parameters: [2n, 1n] },
  { sql: 'SELECT i.name, s.city FROM item i JOIN shop s ON s.code = i.name WHERE i.id = 2' },
];

const others = [
  'SELECT * FROM item',
  'SELECT * FROM item WHERE name = ?',
  'SELECT * FROM item WHERE name = ? LIMIT 1',
  'SELECT * FROM item WHERE id > ? LIMIT 1',
  'SELECT * FROM item WHERE id IN (1, 2)',
  'SELECT * FROM part WHERE item = ?',
  'SELECT * FROM shop WHERE city = ?',
  'SELECT a.id FROM item a JOIN item b WHERE a.id = 1',
  'SELECT hex(zeroblob(10)) FROM item WHERE id = 1',
  'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 5) SELECT i FROM n',
  'SELECT name FROM sqlite_schema WHERE rowid = 1',
  'PRAGMA user_version',
  'DELETE FROM item WHERE id = 1',
];

function withoutTimes(answer: ReadAnswer | undefined): object {
  return { ...answer, results: answer?.results.map((result) => ({ ...result, elapsedMs: undefined })) };
}

test('both ways give the same answers, and only lookups by unique keys need no time limit', async (t) => {
  const { ask, askHere, file } = setUp(t);
  using connection = ReadConnection.open(file);
  for (const statement of lookups) {
    const first = await ask(statement);
    const second = await askHere(statement);
    assert.deepEqual(withoutTimes(second), withoutTimes(first), statement.sql);
  }
  for (const sql of others) {
    assert.notEqual(connection.costOf(sql), 'lookup', sql);
  }
});

const withoutExtension = !hasProgressHandler() && 'the extension was not built';

const quickQueries: readonly Statement[] = [
  { sql: 'SELECT id, size FROM item WHERE name = ? ORDER BY id DESC LIMIT ?', parameters: ['a', 20n] },
  { sql: 'SELECT i.id, city FROM item i JOIN shop ON code = name ORDER BY city, i.id LIMIT 2 OFFSET 1' },
  { sql: 'SELECT * FROM located WHERE id IN (?, ?)', parameters: [1n, 2n] },
  { sql: 'SELECT substr(city, 2, 2) FROM shop' },
  { sql: 'SELECT name, count(*), max(shop), sum(size) FROM item GROUP BY name HAVING count(*) > 0' },
  {
    sql: 'SELECT upper(code), (SELECT count(*) FROM item WHERE name = code) FROM shop WHERE city > ?',
    parameters: [''],
  },
  { sql: 'SELECT note FROM part WHERE EXISTS (SELECT 1 FROM item WHERE id = part.item) UNION SELECT city FROM shop' },
];

test('quick queries with loops run on this thread, with the same answers', { skip: withoutExtension }, async (t) => {
  const { ask, askHere } = setUp(t);
  for (const statement of quickQueries) {
    const first = await ask(statement);
    assert.deepEqual(withoutTimes(await askHere(statement)), withoutTimes(first), statement.sql);
  }
});

test('a query in which one step can take long never runs on this thread', (t) => {
  const { file } = setUp(t);
  using connection = ReadConnection.open(file);
  for (const sql of [
    'SELECT count(*) FROM item',
    'SELECT id FROM item WHERE name LIKE ?',
    'SELECT replace(name, ?, ?) FROM item',
    'SELECT * FROM json_each(?)',
    'SELECT * FROM pragma_integrity_check',
    'SELECT random() FROM item',
  ]) {
    assert.equal(connection.costOf(sql), 'unbounded', sql);
  }
});

test('a quick query that gets other parameters is interrupted, and a reader process answers it', {
  skip: withoutExtension,
}, async (t) => {
  const { ask, askHere, pool, file } = setUp(t);
  const sql = 'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ?) SELECT max(i) FROM n';
  await askHere({ sql, parameters: [3n] });
  const { answered } = pool.status().short;
  assert.deepEqual((await ask({ sql, parameters: [500_000n] })).results[0]?.rows, [[500_000n]]);
  assert.equal(pool.status().short.answered, answered);
  await askHere({ sql, parameters: [3n] });
  const endless = pool.query(file, [{ sql, parameters: [2n ** 62n] }], { ...options, timeoutMs: 50 });
  await assert.rejects(endless, { code: 'QUERY_TIMEOUT' });
  await assert.rejects(ask({ sql: 'SELECT quorate_time_limit(0)' }), /no such function/);
});

test('the size limit of this thread does not shorten the result of substr()', async (t) => {
  const { ask, askHere } = setUp(t);
  const sql = 'SELECT substr(name, ?) FROM item WHERE id = 1';
  await askHere(byId);
  for (let run = 0; run < 50; run += 1) {
    assert.deepEqual((await ask({ sql, parameters: [-100_000n] })).results[0]?.rows, [['a']]);
  }
});

test('a statement that is slow to prepare is never prepared on this thread', async (t) => {
  const { ask, askHere } = setUp(t);
  await askHere(byId);
  // SQLite flattens the subqueries, and each one doubles the expression.
  const doubled = `${'(SELECT x + x AS x FROM '.repeat(17)}(SELECT id AS x FROM item)${')'.repeat(17)}`;
  const statement = { sql: `SELECT CASE WHEN ? THEN x END FROM ${doubled} LIMIT 1`, parameters: [0n] };
  const costOf = t.mock.method(ReadConnection.prototype, 'costOf');
  await assert.rejects(ask({ ...statement, parameters: [] }), { code: 'INVALID_ARGUMENT' });
  for (let run = 0; run < 4; run += 1) {
    assert.deepEqual((await ask(statement)).results[0]?.rows, [[null]]);
  }
  assert.equal(costOf.mock.callCount(), 0);
});

/** `endIdleTime` returns whether the process stays for another idle time. */
function setUpWithIdleTime(t: TestContext) {
  let pending: (() => void) | undefined;
  const parts = setUp(t, {
    ...runtime.timers,
    after(delayMs, action) {
      pending = delayMs === 60_000 ? action : pending;
      return runtime.timers.after(delayMs, action);
    },
  });
  const endIdleTime = () => {
    const ended = pending;
    ended?.();
    return pending !== ended;
  };
  return { ...parts, endIdleTime };
}

test('the last process stays as long as reads run on this thread', async (t) => {
  const { askHere, pool, endIdleTime } = setUpWithIdleTime(t);
  await askHere(byId);
  assert.deepEqual([endIdleTime(), endIdleTime()], [true, false]);
  await until('the process ends', () => pool.status().processes === 0);
});

test('a process that is kept ready starts before the first query, and stays without reads', async (t) => {
  const { askHere, pool, endIdleTime } = setUpWithIdleTime(t);
  pool.keepOneReady();
  assert.equal(pool.status().processes, 1);
  await askHere(byId);
  assert.deepEqual([endIdleTime(), endIdleTime()], [true, true]);
});

test('a large value and an error come from a reader process', async (t) => {
  const { ask, askHere, pool } = setUp(t);
  await askHere(byId);
  const { answered } = pool.status().short;
  const { results } = await ask({ ...byId, parameters: [3n] });
  assert.deepEqual(results[0]?.rows[0]?.[3], new Uint8Array(100_000));
  await askHere(byId);
  await assert.rejects(ask({ ...byId, parameters: [] }), { code: 'INVALID_ARGUMENT' });
  await askHere(byId);
  await assert.rejects(pool.query(byId.sql, [byId], options), { code: 'IO_ERROR' });
  await assert.rejects(pool.query(byId.sql, [byId], { ...options, signal: AbortSignal.abort() }), {
    code: 'CANCELLED',
  });
  assert.equal(pool.status().short.answered, answered + 2);
});

test('without time limits, a lookup that becomes a scan runs in a reader process again', async (t) => {
  process.env[fastPathsVariable] = 'node-queries';
  t.after(() => delete process.env[fastPathsVariable]);
  const { ask, askHere, pool, write } = setUp(t);
  const byPlace = { sql: 'SELECT code FROM shop WHERE city = ? AND street = ?', parameters: ['Rome', 'x'] };
  await askHere(byPlace);
  write('DROP INDEX shop_place');
  await askHere(byId);
  const { answered } = pool.status().short;
  for (let i = 0; i < 5; i += 1) {
    const { results, appliedTxId } = await ask(byPlace);
    assert.deepEqual([results[0]?.rows, appliedTxId], [[['a']], 2]);
  }
  assert.equal(pool.status().short.answered, answered);
});

test('a lookup shows the content of its position while another thread commits and changes the schema', async (t) => {
  const { file, pool, write, primary } = setUp(t);
  write(
    'CREATE TABLE latest (id INTEGER PRIMARY KEY, tx INTEGER, since_0 INTEGER)',
    'INSERT INTO latest VALUES (1, 2, 0)',
  );
  primary.close();
  const positions = new SharedPositions();
  const schemaInterval = 50;
  const workerData: CommittingWriter = { file, positions: positions.buffer, txId: 2, schemaInterval };
  const thread = new Worker(new URL('../testing/committing-writer.ts', import.meta.url), { workerData });
  await using _thread = { [Symbol.asyncDispose]: async () => void (await thread.terminate()) };
  const writer = {
    get seqlockVersion() {
      return positions.seqlockVersion;
    },
  };
  const statement = { sql: 'SELECT * FROM latest WHERE id = ?', parameters: [1n] };
  let last = 0;
  while (last < 300) {
    const { results, appliedTxId } = await pool.query(file, [statement], { ...options, writer });
    const since = appliedTxId - (appliedTxId % schemaInterval);
    assert.deepEqual(results[0]?.rows, [[1n, BigInt(appliedTxId), 0n]]);
    assert.deepEqual(results[0]?.columns, ['id', 'tx', `since_${since}`]);
    assert.ok(appliedTxId >= last);
    last = appliedTxId;
  }
  assert.ok(pool.status().short.answered > 300);
});

test('a lookup searches for the position only after the writer has worked', async (t) => {
  const { file, pool, write, askHere } = setUp(t);
  const writer = { seqlockVersion: 2 };
  const ask = async () => (await pool.query(file, [byId], { ...options, writer })).appliedTxId;
  await askHere(byId);
  assert.equal(await ask(), 1);
  write("UPDATE item SET name = 'c'");
  assert.equal(await ask(), 1, 'this writer does not say that it has worked');
  writer.seqlockVersion = 3;
  assert.equal(await ask(), 2);
  write("UPDATE item SET name = 'd'");
  assert.equal(await ask(), 3, 'it is still at work');
});

test('a lookup has the position of its content when the writer commits after it has begun', async (t) => {
  const { file, pool, write, askHere } = setUp(t);
  let turns = 2;
  let afterLook = () => {};
  const writer = {
    get seqlockVersion() {
      const seen = turns;
      afterLook();
      return seen;
    },
  };
  const ask = async () => await pool.query(file, [byId], { ...options, writer });
  await askHere(byId);
  await ask();
  afterLook = () => {
    afterLook = () => {};
    write("UPDATE item SET name = 'late'");
    turns += 2;
  };
  const { results, appliedTxId } = await ask();
  assert.deepEqual([results[0]?.rows[0]?.[1], appliedTxId], ['late', 2]);
});

test('lookups that share a snapshot see the next write, and soon let the WAL become shorter', async (t) => {
  const { file, pool, write, askHere } = setUp(t);
  const writer = { seqlockVersion: 2 };
  const nameOf = async () => (await pool.query(file, [byId], { ...options, writer })).results[0]?.rows[0]?.[1];
  await askHere(byId);
  using other = new DatabaseSync(file, { timeout: 0 });
  const canShorten = () => other.prepare('PRAGMA wal_checkpoint(TRUNCATE)').get()?.['busy'] === 0;
  let writes = 0;
  const writeAndRead = async () => {
    writes += 1;
    write(`UPDATE item SET name = 'c${writes}'`);
    writer.seqlockVersion += 2;
    const { answered } = pool.status().short;
    for (let i = 0; i < 20; i += 1) {
      assert.equal(await nameOf(), `c${writes}`);
    }
    assert.equal(pool.status().short.answered, answered + 20);
  };
  await until('lookups share a snapshot', async () => {
    await writeAndRead();
    return !canShorten();
  });
  await writeAndRead();
  await until('the WAL can become shorter', canShorten);
});

test('a released file is closed, and one that must have no readers is not read', async (t) => {
  const { ask, askHere, file, pool, primary } = setUp(t);
  /** SQLite keeps a closed file open as long as another connection of this process holds locks on it. */
  const openFiles = () =>
    readdirSync('/proc/self/fd').filter((name) => {
      try {
        return readlinkSync(`/proc/self/fd/${name}`) === file;
      } catch {
        return false;
      }
    }).length;
  await askHere(byId);
  let isOver = false;
  let late: Promise<void> | undefined;
  await pool.withoutReaders(file, async () => {
    late = ask(byId).then(() => assert.ok(isOver));
    await new Promise(setImmediate);
    isOver = true;
  });
  await late;
  primary.close();
  assert.notEqual(openFiles(), 0);
  pool.release(file);
  assert.equal(openFiles(), 0);
});

test('reads that take long pause, and many reads let the event loop continue', async (t) => {
  const { file, pool } = setUp(t);
  let nowMs = 0;
  let stepMs = 0;
  const monotonicMs = () => {
    nowMs += stepMs;
    return nowMs;
  };
  using reads = new ShortReads({ ...runtime, clock: { ...runtime.clock, monotonicMs } }, new Set());
  const ask = async () => (await reads.answer(file, [byId], options)) !== undefined;
  const note = async () => {
    const answer = await pool.query(file, [byId], options);
    reads.recordQuickRuns([new ReadRequest(file, [byId], options)], [{ kind: 'answer', answer }]);
  };
  await note();
  assert.equal(await ask(), false, 'the first read finds out the schema');
  await note();
  let turns = 0;
  const turn = setInterval(() => (turns += 1));
  stepMs = 0.4;
  for (let i = 0; i < 100; i += 1) {
    assert.ok(await ask());
  }
  clearInterval(turn);
  assert.ok(turns >= 5, `${turns} turns`);
  stepMs = 20;
  assert.deepEqual([await ask(), await ask(), await ask()], [true, true, false]);
  stepMs = 0;
  nowMs += 10_000;
  assert.ok(await ask());
});

test('a lookup does not wait for a lock on this thread', async (t) => {
  const { ask, file, pool, primary } = setUp(t);
  const answer = await ask(byId);
  await pool[Symbol.asyncDispose]();
  primary.close();
  // The other thread keeps its lock until it is told to release it, or for less than a connection would wait.
  const holder = `
    const { file, state } = require('node:worker_threads').workerData;
    const db = new (require('node:sqlite').DatabaseSync)(file, { timeout: 60_000 });
    db.exec('PRAGMA locking_mode = EXCLUSIVE; BEGIN EXCLUSIVE');
    Atomics.store(state, 0, 1);
    Atomics.wait(state, 0, 1, 4_000);
    Atomics.store(state, 0, 2);
    db.close();`;
  const state = new Int32Array(new SharedArrayBuffer(4));
  const worker = new Worker(holder, { eval: true, workerData: { file, state } });
  t.after(() => worker.terminate());
  using short = new ShortReads(runtime, new Set());
  short.recordQuickRuns(
    [{ filePath: file, statements: [byId], options } as unknown as ReadRequest],
    [{ kind: 'answer', answer }],
  );
  await until('the file is locked', () => Atomics.load(state, 0) === 1);

  assert.equal(await short.answer(file, [byId], options), undefined);
  assert.equal(Atomics.exchange(state, 0, 2), 1, 'the lookup has returned while the file was locked');
  Atomics.notify(state, 0);
});
