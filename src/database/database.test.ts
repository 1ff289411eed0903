import assert from 'node:assert/strict';
import { copyFileSync, cpSync, globSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { catchUp, hasCode, primarySettings, replicaSettings, scalar, TestFolder } from '../../test/test-database.ts';
import { backgroundWork, type Clock } from '../runtime/interface.ts';
import { Database } from './database.ts';
import { ManualTimers } from './testing/manual-timers.ts';
import { openOnThisThread } from './testing/on-this-thread.ts';

const table = 'CREATE TABLE t (id INTEGER PRIMARY KEY, v TEXT UNIQUE)';

async function withTable(folder: TestFolder, name = 'shop', limits = {}): Promise<Database> {
  const database = await Database.create(folder.context(name, limits), primarySettings);
  await database.writer.transact([{ sql: table }]);
  return database;
}

test('every transaction gets the next id, and what changes nothing gets none', async () => {
  using folder = new TestFolder();
  await using database = await withTable(folder);
  const first = await database.writer.transact([{ sql: "INSERT INTO t (v) VALUES ('a')" }]);
  const read = await database.writer.transact([{ sql: 'SELECT * FROM t' }]);
  const second = await database.writer.transact([{ sql: "INSERT INTO t (v) VALUES ('b')" }]);
  assert.deepEqual([first.position.txId, read.position.txId, second.position.txId], [2, 2, 3]);
  assert.deepEqual(database.positions(), { tip: 3, durable: 3, commit: 3, applied: 3, term: 1 });
});

test('a transaction that fails takes nothing of its group with it and leaves no trace', async () => {
  using folder = new TestFolder();
  await using database = await withTable(folder);
  const outcomes = await Promise.allSettled(
    ['a', 'b', 'a', 'c'].map((v) =>
      database.writer.transact([
        { sql: 'INSERT INTO t (v) VALUES (?)', parameters: [`${v}-first`] },
        { sql: 'INSERT INTO t (v) VALUES (?)', parameters: [v] },
      ]),
    ),
  );
  assert.deepEqual(
    outcomes.map(({ status }) => status),
    ['fulfilled', 'fulfilled', 'rejected', 'fulfilled'],
  );
  assert.equal(
    await scalar(database, "SELECT group_concat(v, ' ') FROM (SELECT v FROM t ORDER BY v)"),
    'a a-first b b-first c c-first',
  );
});

test('a statement that rolls the whole SQLite transaction back fails alone', async () => {
  using folder = new TestFolder();
  await using database = await withTable(folder);
  await database.writer.transact([
    { sql: "CREATE TRIGGER no BEFORE INSERT ON t WHEN new.v = 'bad' BEGIN SELECT RAISE(ROLLBACK, 'never'); END" },
  ]);
  const outcomes = await Promise.allSettled(
    ['a', 'b', 'bad', 'c', 'bad', 'd'].map((v) =>
      database.writer.transact([{ sql: 'INSERT INTO t (v) VALUES (?)', parameters: [v] }]),
    ),
  );
  assert.deepEqual(
    outcomes.map(({ status }) => status === 'fulfilled'),
    [true, true, false, true, false, true],
  );
  assert.equal(await scalar(database, "SELECT group_concat(v, '') FROM (SELECT v FROM t ORDER BY id)"), 'abcd');
});

test('a group that runs again and reaches a limit leaves nobody without an answer', async () => {
  using folder = new TestFolder();
  await using database = await withTable(folder, 'shop', { maxGroupBytes: 1000 });
  await database.writer.transact([
    { sql: "CREATE TRIGGER no BEFORE INSERT ON t WHEN new.v = 'bad' BEGIN SELECT RAISE(ROLLBACK, 'never'); END" },
  ]);
  const values = ['a', 'bad', ...Array.from({ length: 10 }, (_, i) => String(i).repeat(600))];
  const outcomes = await Promise.allSettled(
    values.map((v) => database.writer.transact([{ sql: 'INSERT INTO t (v) VALUES (?)', parameters: [v] }])),
  );
  assert.equal(outcomes.filter(({ status }) => status === 'fulfilled').length, 11);
  assert.equal(await scalar(database, 'SELECT count(*) FROM t'), 11);
});

test('an acknowledged write is there after the node ends without closing and SQLite lost its newest commits', async () => {
  using folder = new TestFolder();
  const context = folder.context('shop');
  const content = path.join(context.directory, 'content-1');
  const copy = path.join(folder.path, 'earlier');
  {
    await using database = await withTable(folder);
    await database.writer.transact([{ sql: "INSERT INTO t (v) VALUES ('early')" }]);
    cpSync(content, copy, { recursive: true });
    await database.writer.transact([{ sql: "INSERT INTO t (v) VALUES ('late')" }]);
  }
  for (const name of readdirSync(content).filter((file) => file.startsWith('data.sqlite'))) {
    rmSync(path.join(content, name));
  }
  for (const name of readdirSync(copy).filter((file) => file.startsWith('data.sqlite'))) {
    copyFileSync(path.join(copy, name), path.join(content, name));
  }
  await using database = await Database.open(context);
  assert.equal(await scalar(database, 'SELECT count(*) FROM t'), 2);
  assert.equal(database.positions().applied, 3);
});

test('a data file that is not a prefix of its log is refused', async () => {
  using folder = new TestFolder();
  {
    await using one = await withTable(folder, 'one');
    await using two = await withTable(folder, 'two');
    await one.writer.transact([{ sql: "INSERT INTO t (v) VALUES ('one')" }]);
    await two.writer.transact([{ sql: "INSERT INTO t (v) VALUES ('two')" }]);
  }
  copyFileSync(
    path.join(folder.path, 'one/content-1/data.sqlite'),
    path.join(folder.path, 'two/content-1/data.sqlite'),
  );
  await assert.rejects(Database.open(folder.context('two')), hasCode('DATABASE_CORRUPT'));
});

test('an interactive transaction sees its own writes, nobody else does, and it commits as one record', async () => {
  using folder = new TestFolder();
  await using database = await withTable(folder);
  const transaction = await database.writer.begin();
  await transaction.run({ sql: "INSERT INTO t (v) VALUES ('a')" });
  await transaction.run({ sql: "INSERT INTO t (v) VALUES ('b')" });
  const seen = await transaction.run({ sql: 'SELECT count(*) FROM t' });
  assert.deepEqual(seen.rows, [[2]]);
  assert.equal(database.positions().tip, 1);
  assert.equal((await transaction.commit()).txId, 2);
  await assert.rejects(transaction.run({ sql: 'SELECT 1' }), hasCode('TRANSACTION_CLOSED'));
});

test('a failed statement of an interactive transaction leaves no trace, and the transaction goes on', async () => {
  using folder = new TestFolder();
  await using primary = await withTable(folder);
  await using replica = await Database.create(folder.context('replica'), replicaSettings);
  const transaction = await primary.writer.begin();
  await transaction.run({ sql: "INSERT INTO t (v) VALUES ('a')" });
  await assert.rejects(
    transaction.run({ sql: "INSERT OR FAIL INTO t (v) VALUES ('b'), ('c'), ('a')" }),
    hasCode('CONSTRAINT_VIOLATION'),
  );
  await transaction.run({ sql: "INSERT INTO t (v) VALUES ('d')" });
  await transaction.commit();
  assert.equal(await scalar(primary, "SELECT group_concat(v, '') FROM (SELECT v FROM t ORDER BY id)"), 'ad');
  await catchUp(primary, replica);
  assert.deepEqual(await replica.digest(), await primary.digest());
});

test('an interactive transaction that is idle too long is rolled back and says so', async () => {
  using folder = new TestFolder();
  const timers = new ManualTimers();
  const context = folder.context('shop', { transactionIdleTimeoutMs: 500 });
  let passedMs = 0;
  const clock: Clock = { ...context.runtime.clock, monotonicMs: () => context.runtime.clock.monotonicMs() + passedMs };
  await using database = await openOnThisThread(
    { ...context, runtime: { ...context.runtime, timers, clock } },
    primarySettings,
  );
  await database.writer.transact([{ sql: table }]);
  const transaction = await database.writer.begin();
  await transaction.run({ sql: "INSERT INTO t (v) VALUES ('a')" });
  const after = database.writer.transact([{ sql: "INSERT INTO t (v) VALUES ('after')" }]);
  passedMs = 500;
  assert.equal(timers.fire(500), 1);
  await after;
  await assert.rejects(transaction.commit(), hasCode('TRANSACTION_TIMEOUT'));
  assert.equal(await scalar(database, 'SELECT count(*) FROM t'), 1);
});

test('a replica has the same content, refuses writes and names its primary', async () => {
  using folder = new TestFolder();
  await using primary = await withTable(folder);
  await using replica = await Database.create(folder.context('replica'), replicaSettings);
  await primary.writer.transact([{ sql: "INSERT INTO t (v) VALUES ('a'), ('b')" }]);
  await catchUp(primary, replica);
  assert.deepEqual(await replica.digest(), await primary.digest());
  await assert.rejects(
    replica.writer.transact([{ sql: "INSERT INTO t (v) VALUES ('c')" }]),
    (error) => hasCode('READ_ONLY_REPLICA')(error) && (error as Error).message.includes('127.0.0.1:3322/shop'),
  );
});

test('a record above the commit position is durable but not shown', async () => {
  using folder = new TestFolder();
  await using primary = await withTable(folder);
  await using replica = await Database.create(folder.context('replica'), replicaSettings);
  await replica.sink.initialize(primary.databaseId ?? new Uint8Array());
  const batch = await primary.source.read(1, 1024);
  await replica.sink.append(Uint8Array.from(batch.bytes), 0, 1);
  assert.deepEqual(replica.positions(), { tip: 1, durable: 1, commit: 0, applied: 0, term: 1 });
  replica.sink.commitTo(1, 1);
  await replica.waitFor(1, 10_000);
});

test('a replica does not take a record for committed because a former primary had committed as many', async () => {
  using folder = new TestFolder();
  await using former = await withTable(folder);
  await using next = await Database.create(folder.context('next'), replicaSettings);
  await using replica = await Database.create(folder.context('replica'), replicaSettings);
  await catchUp(former, next);
  await catchUp(former, replica);
  // The former primary has committed nine transactions, which were lost with it.
  replica.sink.commitTo(9, 1);
  await next.updateSettings(primarySettings);
  await next.writer.transact([{ sql: "INSERT INTO t (v) VALUES ('a')" }]);
  const { bytes } = await next.source.read(2, 1024 * 1024);
  await replica.sink.append(Uint8Array.from(bytes), 2, 2);
  assert.equal(replica.positions().commit, 2);
  replica.sink.commitTo(3, 2);
  await replica.waitFor(3, 10_000);
  await next.writer.transact([{ sql: "INSERT INTO t (v) VALUES ('b')" }]);
  const more = await next.source.read(4, 1024 * 1024);
  await replica.sink.append(Uint8Array.from(more.bytes), 3, 2);
  // A late message of the former primary.
  replica.sink.commitTo(9, 1);
  await replica.sink.truncateAfter(4, 2);
  assert.equal(replica.positions().commit, 3);
});

test('the end of the log that a replica reports includes all records that it has received before', async () => {
  using folder = new TestFolder();
  await using primary = await withTable(folder);
  await using replica = await Database.create(folder.context('replica'), replicaSettings);
  await replica.sink.initialize(primary.databaseId ?? new Uint8Array());
  const { bytes } = await primary.source.read(1, 1024);
  const [, ends] = await Promise.all([replica.sink.append(Uint8Array.from(bytes), 1, 1), replica.sink.logEnds()]);
  assert.equal(ends.durable.txId, 1);
  await replica.waitFor(1, 10_000);
});

test('a replica saves and cuts what it does not know to be committed, and refuses to cut what was', async () => {
  using folder = new TestFolder();
  await using primary = await withTable(folder);
  await using replica = await Database.create(folder.context('replica'), replicaSettings);
  await primary.writer.transact([{ sql: "INSERT INTO t (v) VALUES ('a')" }]);
  await replica.sink.initialize(primary.databaseId ?? new Uint8Array());
  const batch = await primary.source.read(1, 1024 * 1024);
  await replica.sink.append(Uint8Array.from(batch.bytes), 1, 1);
  await replica.waitFor(1, 10_000);
  await assert.rejects(replica.sink.truncateAfter(0, 1), hasCode('DIVERGED'));
  await replica.sink.truncateAfter(1, 1);
  assert.equal(replica.positions().tip, 1);
  const [file = ''] = globSync(path.join(folder.path, 'replica', 'saved', 'diverged-2-2-*.jsonl'));
  assert.match(readFileSync(file, 'utf8'), /"v":"a"/);
});

test('a replica that becomes primary accepts writes in a higher term and keeps all it had', async () => {
  using folder = new TestFolder();
  await using primary = await withTable(folder);
  const context = folder.context('replica');
  {
    await using replica = await Database.create(context, replicaSettings);
    await primary.writer.transact([{ sql: "INSERT INTO t (v) VALUES ('a')" }]);
    await catchUp(primary, replica);
    await replica.updateSettings(primarySettings);
    const { position } = await replica.writer.transact([{ sql: "INSERT INTO t (v) VALUES ('b')" }]);
    // The third is the one that begins the term.
    assert.deepEqual(position, { term: 2, txId: 4 });
  }
  await using reopened = await Database.open(context);
  assert.equal(reopened.settings.role, 'primary');
  assert.equal(await scalar(reopened, 'SELECT count(*) FROM t'), 2);
});

test('a record from another history is refused before it is logged', async () => {
  using folder = new TestFolder();
  await using one = await withTable(folder, 'one');
  await using two = await withTable(folder, 'two');
  await using replica = await Database.create(folder.context('replica'), replicaSettings);
  await catchUp(one, replica);
  await assert.rejects(replica.sink.initialize(two.databaseId ?? new Uint8Array()), hasCode('WRONG_DATABASE'));
  await two.writer.transact([{ sql: "INSERT INTO t (v) VALUES ('two')" }]);
  const batch = await two.source.read(2, 1024);
  await assert.rejects(replica.sink.append(Uint8Array.from(batch.bytes), 2, 1), hasCode('DIVERGED'));
  assert.equal(replica.positions().tip, 1);
});

test('a transaction above the size limit is refused before it is logged', async () => {
  using folder = new TestFolder();
  await using database = await withTable(folder, 'shop', { maxTransactionBytes: 100_000 });
  await assert.rejects(
    database.writer.transact([{ sql: 'INSERT INTO t (v) VALUES (?)', parameters: ['x'.repeat(200_000)] }]),
    hasCode('TRANSACTION_TOO_LARGE'),
  );
  assert.equal(database.positions().tip, 1);
  await database.writer.transact([{ sql: "INSERT INTO t (v) VALUES ('small')" }]);
});

/** How many of some writes at once are refused because of the queue. */
async function refusedOf(database: Database, count: number, value: string): Promise<number> {
  const outcomes = await Promise.allSettled(
    Array.from({ length: count }, (_, index) =>
      database.writer.transact([{ sql: 'INSERT INTO t (v) VALUES (?)', parameters: [`${value}${index}`] }]),
    ),
  );
  const refused = outcomes.filter((outcome) => outcome.status === 'rejected');
  assert.ok(refused.every((outcome) => hasCode('OVERLOADED')(outcome.reason)));
  return refused.length;
}

test('more requests than the queue holds are refused, not kept', async () => {
  using folder = new TestFolder();
  await using database = await withTable(folder, 'shop', { writerQueueLimit: 10 });
  assert.equal(await refusedOf(database, 15, 'small'), 5);
  await using other = await withTable(folder, 'other', { writerQueueBytes: 1024 * 1024 });
  assert.equal(await refusedOf(other, 15, 'x'.repeat(100_000)), 5);
});

test('a transaction can end while the queue is full of writes that wait for its end', async () => {
  using folder = new TestFolder();
  await using database = await withTable(folder, 'shop', { writerQueueLimit: 10 });
  for (const end of ['commit', 'rollback'] as const) {
    const transaction = await database.writer.begin();
    const refused = refusedOf(database, 15, end);
    await transaction[end]();
    assert.equal(await refused, 5);
  }
});

/** Pauses a primary, and fills its queue of ten requests. Resolves `outcomes` with the distinct error codes of these writes. */
async function withFullQueue(folder: TestFolder) {
  const database = await withTable(folder, 'shop', { writerQueueLimit: 10 });
  await database.leadership.pauseWrites(5_000);
  const write = () => database.writer.transact([{ sql: 'INSERT INTO t DEFAULT VALUES' }]);
  const queued = Array.from({ length: 10 }, () =>
    write().then(
      () => 'committed',
      ({ code }) => code,
    ),
  );
  await assert.rejects(write(), hasCode('OVERLOADED'));
  return { database, outcomes: Promise.all(queued).then((codes) => [...new Set(codes)]) };
}

const controlsOfFullQueue: Record<string, readonly [(database: Database) => PromiseLike<unknown>, string]> = {
  'resume writes': [({ leadership }) => leadership.resumeWrites(), 'committed'],
  'start the stream of a replica': [
    ({ source, leadership }) => source.bytesAt(1).finally(() => leadership.resumeWrites()),
    'committed',
  ],
  'step down': [({ leadership }) => leadership.stepDown(), 'STEPPED_DOWN'],
  'promise a later term': [({ leadership }) => leadership.promise(7, 'bert'), 'STEPPED_DOWN'],
  close: [(database) => database[Symbol.asyncDispose](), 'CANCELLED'],
};

for (const [action, [control, outcome]] of Object.entries(controlsOfFullQueue)) {
  test(`a primary can ${action} while its queue is full`, async () => {
    using folder = new TestFolder();
    const full = await withFullQueue(folder);
    await using database = full.database;
    await control(database);
    assert.deepEqual(await full.outcomes, [outcome]);
  });
}

test('an export is a plain SQLite file, and importing it gives the same content', async () => {
  using folder = new TestFolder();
  const file = path.join(folder.path, 'export.sqlite');
  await using database = await withTable(folder);
  await database.writer.transact([
    { sql: "INSERT INTO t (v) VALUES ('a'), ('b')" },
    { sql: 'CREATE TRIGGER up AFTER INSERT ON t BEGIN UPDATE t SET v = upper(new.v) WHERE id = new.id; END' },
  ]);
  assert.equal((await database.exportTo(file)).txId, 2);
  await using copy = await Database.create(folder.context('copy'), primarySettings);
  await copy.importFrom(file);
  assert.deepEqual((await copy.digest()).digest, (await database.digest()).digest);
});

test('an export that has waited for a slot does not read a new database with the name of its own', async () => {
  using folder = new TestFolder();
  using busySlots = new DisposableStack();
  while (backgroundWork.slots.size < backgroundWork.slots.limit) {
    busySlots.use(await backgroundWork.acquire('file'));
  }
  const deleted = await withTable(folder);
  const exported = deleted.exportTo(path.join(folder.path, 'export.sqlite'));
  await deleted[Symbol.asyncDispose]();
  rmSync(folder.context('shop').directory, { recursive: true });
  await using _successor = await withTable(folder);
  busySlots.dispose();
  await assert.rejects(exported, hasCode('DATABASE_UNLOADED'));
  assert.deepEqual(globSync('export.sqlite*', { cwd: folder.path }), []);
  assert.equal(backgroundWork.slots.size, 0);
});

test('a statement that returns too much fails and leaves no trace, also with RETURNING in an open transaction', async () => {
  using folder = new TestFolder();
  await using primary = await withTable(folder, 'shop', { maxResultBytes: 1000 });
  await using replica = await Database.create(folder.context('replica'), replicaSettings);
  await primary.writer.transact([{ sql: "INSERT INTO t (v) VALUES ('a')" }]);
  await assert.rejects(
    primary.writer.transact([{ sql: "SELECT printf('%2000s', v) FROM t" }]),
    hasCode('RESULT_TOO_LARGE'),
  );
  const transaction = await primary.writer.begin();
  const insert = "INSERT INTO t (v) VALUES ('b'), ('c') RETURNING printf('%600s', v)";
  await assert.rejects(transaction.run({ sql: insert }), hasCode('RESULT_TOO_LARGE'));
  await transaction.run({ sql: "INSERT INTO t (v) VALUES ('d')" });
  await transaction.commit();
  assert.equal(await scalar(primary, "SELECT group_concat(v, '') FROM t"), 'ad');
  await catchUp(primary, replica);
  assert.deepEqual(await replica.digest(), await primary.digest());
});

test('a transaction that cannot begin says so, and the database goes on', async () => {
  using folder = new TestFolder();
  await using database = await withTable(folder);
  const other = new DatabaseSync(database.filePath);
  other.exec('BEGIN IMMEDIATE');
  await assert.rejects(database.writer.begin(), hasCode('DATABASE_LOCKED'));
  other.exec('ROLLBACK');
  other.close();
  const transaction = await database.writer.begin();
  await transaction.run({ sql: "INSERT INTO t (v) VALUES ('a')" });
  assert.equal((await transaction.commit()).txId, 2);
});

test('a result with an integer that is no safe number fails and leaves no trace, and the transaction goes on', async () => {
  using folder = new TestFolder();
  await using database = await withTable(folder);
  const transaction = await database.writer.begin();
  const insert = "INSERT INTO t (v) VALUES ('a') RETURNING 9007199254740993";
  await assert.rejects(transaction.run({ sql: insert }), hasCode('INTEGER_OUT_OF_RANGE'));
  await transaction.run({ sql: "INSERT INTO t (v) VALUES ('b')" });
  await transaction.commit();
  assert.equal(await scalar(database, "SELECT group_concat(v, '') FROM t"), 'b');
});
