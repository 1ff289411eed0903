import assert from 'node:assert/strict';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { primarySettings, scalar, TestFolder } from '../../../test/test-database.ts';
import { until } from '../../../test/until.ts';
import { defaultDatabaseLimits } from '../../config/interface.ts';
import { attachWriter, createPostNotifier, Database, type DatabaseContext } from '../interface.ts';
import { DataThreads } from './data-threads.ts';
import { SharedPositions } from './shared-positions.ts';
import { portChannel } from './writer-messages.ts';

const table = [{ sql: 'CREATE TABLE t (id INTEGER PRIMARY KEY, v INTEGER)' }];
const insert = [{ sql: 'INSERT INTO t (v) VALUES (1)' }];

const countingInsert = [
  {
    sql: 'INSERT INTO t (v) WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 5000000) SELECT max(i) FROM n',
  },
];

/** Makes the next write of a database wait inside SQLite, which holds its thread, until this is disposed. */
function lock(database: Database): Disposable {
  const db = new DatabaseSync(database.filePath);
  db.exec('BEGIN IMMEDIATE');
  return { [Symbol.dispose]: () => db.close() };
}

/** A slow machine must not end the statement that waits for `lock`. */
const limits = { logSegmentBytes: 1024, busyTimeoutMs: 120_000 };

class Databases implements AsyncDisposable {
  readonly #folder = new TestFolder();
  readonly #threads: DataThreads;
  readonly all: Database[] = [];
  readonly ended: string[] = [];

  constructor(patienceMs?: number) {
    this.#threads = new DataThreads(this.#folder.context('').runtime, 1, patienceMs);
  }

  async create(name: string): Promise<Database> {
    const database = await Database.create(this.#context(name), primarySettings);
    this.all.push(database);
    await database.writer.transact(table);
    return database;
  }

  async open(name: string): Promise<Database> {
    const database = await Database.open(this.#context(name));
    this.all.push(database);
    return database;
  }

  #context(name: string): DatabaseContext {
    return {
      ...this.#folder.context(name, limits),
      startWriter: this.#threads.start,
      feedModule: new URL('../testing/failing-feed.ts', import.meta.url).href,
      onWriterEnded: () => this.ended.push(name),
    };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.all.map((database) => database[Symbol.asyncDispose]()));
    this.#folder[Symbol.dispose]();
  }
}

test('other databases go on during a long statement, and each of their writes happens once', async () => {
  // With the default threshold, a slow statement of the set-up could already move the databases to different threads.
  await using databases = new Databases(3_000);
  const busy = await databases.create('busy');
  const others = await Promise.all(['a', 'b', 'c'].map((name) => databases.create(name)));
  const open = await others[0]?.writer.begin();
  await open?.run({ sql: 'INSERT INTO t (v) VALUES (2)' });
  const rounds = 3;
  const unfinished: Promise<unknown>[] = [];
  {
    using _lock = lock(busy);
    unfinished.push(busy.writer.transact(insert));
    for (let round = 0; round < rounds; round += 1) {
      await Promise.all(others.slice(1).flatMap(({ writer }) => [writer.transact(insert), writer.transact(insert)]));
    }
    // An open transaction cannot move.
    unfinished.push(open?.commit() as Promise<unknown>);
    await until('its database counts as silent', () => (others[0]?.writerStalledMs() ?? 0) > 0);
  }
  await Promise.all(unfinished);
  // By now, the first thread has closed the files of those that have moved.
  await busy.writer.transact([{ sql: 'SELECT 1' }]);
  for (const { sharedPositions } of databases.all) {
    assert.equal(new SharedPositions(sharedPositions).get('alone'), 1);
  }
  const counts = await Promise.all(databases.all.map((database) => scalar(database, 'SELECT count(*) FROM t')));
  assert.deepEqual(counts, [1, 1, 2 * rounds, 2 * rounds]);
  assert.deepEqual(databases.ended, []);
  // Opening it verifies the log, which two threads have written.
  await others[1]?.[Symbol.asyncDispose]();
  assert.equal(await scalar(await databases.open('b'), 'SELECT count(*) FROM t'), 2 * rounds);
});

const ignored = { report: () => {}, onEnd: () => {} };

test('the end of a thread ends only databases that are in use, and the one that was at work opens again on a thread of its own', async () => {
  await using databases = new Databases(Number.POSITIVE_INFINITY);
  const both = [await databases.create('poisoned'), await databases.create('other')];
  const unused = await databases.create('unused');
  // With an open transaction it cannot continue on another thread.
  await both[1]?.writer.begin();
  both[0]?.feeds.open('ends the thread', ignored);
  await until('both have ended', () => databases.ended.length === 2);
  await unused.writer.transact(insert);
  assert.equal(await scalar(unused, 'SELECT count(*) FROM t'), 1);
  assert.deepEqual(databases.ended.splice(0).toSorted(), ['other', 'poisoned']);
  await Promise.all(both.map((database) => database[Symbol.asyncDispose]()));

  const poisoned = await databases.open('poisoned');
  const other = await databases.open('other');
  const transaction = await other.writer.begin();
  poisoned.feeds.open('ends the thread', ignored);
  await until('one has ended', () => databases.ended.length > 0);
  await transaction.run({ sql: 'INSERT INTO t (v) VALUES (1)' });
  await transaction.commit();
  assert.equal(await scalar(other, 'SELECT count(*) FROM t'), 1);
  assert.deepEqual(databases.ended, ['poisoned']);
});

test('an error of an inbound stream ends only its database', async () => {
  await using databases = new Databases(Number.POSITIVE_INFINITY);
  const replica = await databases.create('replica');
  const other = await databases.create('other');
  replica.feeds.open(undefined, ignored);
  await until('one has ended', () => databases.ended.length > 0);
  await other.writer.transact(insert);
  assert.deepEqual(databases.ended, ['replica']);
});

test('replicas get what was committed before a statement that takes long', async () => {
  await using databases = new Databases();
  const shop = await databases.create('shop');
  shop.source.subscribe(() => {});
  const application = attachWriter({
    name: 'shop',
    port: portChannel((await shop.connectWriter()).port),
    limits: defaultDatabaseLimits,
  });
  await application.transact(insert);
  // The writer still collects this one when it becomes busy.
  const { position } = await application.transact(insert);
  let isBusy = true;
  const long = application.transact(countingInsert).finally(() => {
    isBusy = false;
  });
  await until('replicas can read it', () => shop.source.exportableTxId() >= position.txId);
  assert.ok(isBusy);
  assert.equal((await shop.source.read(position.txId, 1)).lastTxId, position.txId);
  await long;
});

test('clients that write without a pause keep no other database waiting, and replicas get their writes', async () => {
  await using databases = new Databases();
  const shop = await databases.create('shop');
  const books = await databases.create('books');
  shop.source.subscribe(() => {});
  const { port, signals } = await shop.connectWriter();
  assert.ok(signals);
  const application = attachWriter({
    name: 'shop',
    port: portChannel(port, createPostNotifier(signals)),
    limits: defaultDatabaseLimits,
  });
  let written = 0;
  let isWriting = true;
  const writing = [application, shop.writer].map(async (writer) => {
    while (isWriting) {
      const { position } = await writer.transact(insert);
      written = Math.max(written, position.txId);
    }
  });
  await until('their thread has begun to wait for them', () => written > 100);
  for (let i = 0; i < 20; i += 1) {
    await books.writer.transact(insert);
  }
  const seen = written;
  await until('replicas can read them', () => shop.source.exportableTxId() >= seen);
  isWriting = false;
  await Promise.all(writing);
  assert.equal(await scalar(shop, 'SELECT count(*) FROM t'), written - 1);
  assert.equal(await scalar(books, 'SELECT count(*) FROM t'), 20);
});
