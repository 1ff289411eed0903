import assert from 'node:assert/strict';
import { test } from 'node:test';
import { RandomSource } from '../../test/random-source.ts';
import { primarySettings, TestFolder } from '../../test/test-database.ts';
import { until } from '../../test/until.ts';
import { type Database, encodePosition } from '../database/interface.ts';
import { openOnThisThread } from '../database/testing/on-this-thread.ts';
import { createNodeRuntime } from '../runtime/interface.ts';
import { ChangeFeeds, feedKey } from './change-feeds.ts';
import { type StreamReport, unpackMessages } from './change-messages.ts';
import { withCopyMark } from './change-token.ts';
import { type ChangeLimits, defaultChangeLimits } from './limits.ts';

/** Consumers of one database that start at any position, read at any speed, and check that they get each transaction once. */
class Consumers {
  readonly #database: Database;
  readonly #next = new Map<number, number>();
  readonly #unread = new Map<number, number>();
  #count = 0;
  /** What a stream got instead of the expected. */
  readonly problems: string[] = [];
  readonly #feeds = new ChangeFeeds({
    runtime: createNodeRuntime(),
    version: '1.2.3',
    limits: { ...defaultChangeLimits, unreadBytes: 4000, heartbeatMs: 3, pauseMs: 1, releaseMs: 5 },
    post: (report) => this.#receive(report),
  });

  constructor(database: Database) {
    this.#database = database;
  }

  get positions(): number[] {
    return [...this.#next.values()];
  }

  start(back: number): void {
    const { name, directory, sharedPositions: positions } = this.#database;
    const { txId, term } = this.#database.visiblePosition();
    const after = { txId: Math.max(1, txId - back), term };
    this.#count += 1;
    this.#next.set(this.#count, after.txId + 1);
    const request = { after: encodePosition(after) };
    this.#feeds.receive({ open: this.#count, database: { name, directory, positions }, request });
  }

  read(random: RandomSource, probability: number): void {
    for (const [id, bytes] of this.#unread) {
      if (bytes > 0 && random.chance(probability)) {
        this.#unread.set(id, 0);
        this.#feeds.receive({ read: id, bytes });
      }
    }
  }

  close(): void {
    for (const id of this.#next.keys()) {
      this.#feeds.receive({ close: id });
    }
  }

  #receive(report: StreamReport): void {
    if ('failed' in report) {
      this.problems.push(report.error.message);
    }
    if (!('pack' in report)) {
      return;
    }
    for (const id of report.streams) {
      this.#unread.set(id, (this.#unread.get(id) ?? 0) + report.pack.bytes.length);
      for (const { json } of unpackMessages(report.pack)) {
        for (const { source } of JSON.parse(Buffer.from(json).toString()).changes) {
          const next = this.#next.get(id);
          if (source.txId !== next) {
            this.problems.push(`stream ${id} got ${source.txId} instead of ${next}`);
          }
          this.#next.set(id, source.txId + 1);
        }
      }
    }
  }
}

test('streams that join and leave others get each transaction exactly once', async () => {
  using folder = new TestFolder();
  await using database = await openOnThisThread(folder.context('shop'), primarySettings);
  await database.writer.transact([{ sql: 'CREATE TABLE t (id INTEGER PRIMARY KEY, v)' }]);
  const { timers } = createNodeRuntime();
  const random = new RandomSource(1);
  const consumers = new Consumers(database);
  for (let i = 0; i < 400; i++) {
    await database.writer.transact([{ sql: "INSERT INTO t (v) VALUES ('some text')" }]);
    if (i % 20 === 0) {
      consumers.start(random.pick([0, 0, 1, 5, 100]));
    }
    consumers.read(random, i % 150 < 50 ? 0.02 : 0.3);
    if (random.chance(0.2)) {
      // The pause lets the feeds run at random points between the writes.
      await timers.sleep(1);
    }
  }
  const end = database.visiblePosition().txId + 1;
  while (consumers.problems.length === 0 && consumers.positions.some((next) => next !== end)) {
    consumers.read(random, 1);
    await timers.sleep(1);
  }
  consumers.close();
  assert.deepEqual(consumers.problems, []);
});

test('a stream joins others only at a transaction that this node has: another one may have been lost in a failover', async () => {
  using folder = new TestFolder();
  await using database = await openOnThisThread(folder.context('shop'), primarySettings);
  await database.writer.transact([{ sql: 'CREATE TABLE t (id INTEGER PRIMARY KEY)' }]);
  const { feeds, reports } = newFeeds();
  feeds.receive({ open: 1, database: filesOf(database), request: {} });
  await until('the stream is open', () => reports.includes('opened 1'));
  const key = feedKey(filesOf(database), {});
  const { txId, term } = database.visiblePosition();
  assert.ok(feeds.feedAt(key, { txId, term }));
  assert.equal(feeds.feedAt(key, { txId: txId + 1, term }), undefined);
  feeds.receive({ close: 1 });
  await until('the stream is closed', () => reports.includes('closed 1'));
});

test('a stream that reads many rows before one matches delays no other', async () => {
  using folder = new TestFolder();
  await using database = await openOnThisThread(folder.context('shop'), primarySettings);
  const rows = 'WITH n (id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM n LIMIT 100) SELECT id FROM n';
  await database.writer.transact([
    { sql: 'CREATE TABLE t (id INTEGER PRIMARY KEY)' },
    { sql: `INSERT INTO t ${rows}` },
  ]);
  const { feeds, reports } = newFeeds();
  feeds.receive({ open: 1, database: filesOf(database), request: { rows: true, where: 'id = 100' } });
  await until('the first stream is open', () => reports.includes('opened 1'));
  feeds.receive({ open: 2, database: filesOf(database), request: {} });
  await until('both have answered', () => reports.includes('1 has rows') && reports.includes('opened 2'));
  assert.ok(reports.indexOf('opened 2') < reports.indexOf('1 has rows'), reports.join());
  feeds.receive({ close: 1 });
  feeds.receive({ close: 2 });
  await until('both are closed', () => reports.includes('closed 1') && reports.includes('closed 2'));
});

test('the more streams get the same changes, the more transactions are sent at once', async () => {
  using folder = new TestFolder();
  await using database = await openOnThisThread(folder.context('shop'), primarySettings);
  await database.writer.transact([{ sql: 'CREATE TABLE t (id INTEGER PRIMARY KEY)' }]);
  const { feeds, reports } = newFeeds({ sendsPerSecond: 10 });
  const streams = [1, 2, 3];
  for (const open of streams) {
    feeds.receive({ open, database: filesOf(database), request: {} });
  }
  await until('all are open', () => streams.every((id) => reports.includes(`opened ${id}`)));
  const start = performance.now();
  const { timers } = createNodeRuntime();
  for (let i = 0; i < 50; i++) {
    await database.writer.transact([{ sql: 'INSERT INTO t DEFAULT VALUES' }]);
    // The pause gives the feed a chance to send each transaction separately.
    await timers.sleep(1);
  }
  const passedMs = performance.now() - start;
  const sent = reports.filter((report) => report === '1 has rows').length;
  assert.ok(sent <= 2 + passedMs / 300, `${sent} messages in ${passedMs} ms`);
  for (const close of streams) {
    feeds.receive({ close });
  }
  await until('all are closed', () => streams.every((id) => reports.includes(`closed ${id}`)));
});

test('a stream that starts after a table was dropped continues, although one that it has joined cannot', async () => {
  using folder = new TestFolder();
  await using database = await openOnThisThread(folder.context('shop'), primarySettings);
  const run = (sql: string) => database.writer.transact([{ sql }]);
  await run('CREATE TABLE t (id INTEGER PRIMARY KEY)');
  await run('CREATE TABLE gone (id INTEGER PRIMARY KEY)');
  // So long that the second stream joins the first one before that has read the new transactions.
  const { feeds, reports } = newFeeds({ pauseMs: 1000 });
  feeds.receive({ open: 1, database: filesOf(database), request: { ignoreDrops: false } });
  await until('the first stream is open', () => reports.includes('opened 1'));
  await run('DROP TABLE gone');
  feeds.receive({ open: 2, database: filesOf(database), request: { ignoreDrops: false } });
  await until('the second stream is open', () => reports.includes('opened 2'));
  await run('INSERT INTO t VALUES (7)');
  await until('the second stream has the change', () => reports.includes('2 has rows'));
  assert.ok(reports.includes('failed 1') && !reports.includes('failed 2'), reports.join());
  feeds.receive({ close: 2 });
  await until('the second stream is closed', () => reports.includes('closed 2'));
});

test('streams at the same position end or continue at a dropped table, each as it has asked', async () => {
  using folder = new TestFolder();
  await using database = await openOnThisThread(folder.context('shop'), primarySettings);
  const run = (...statements: string[]) => database.writer.transact(statements.map((sql) => ({ sql })));
  await run('CREATE TABLE t (id INTEGER PRIMARY KEY)', 'CREATE TABLE gone (id INTEGER PRIMARY KEY)');
  const after = encodePosition(database.visiblePosition());
  const copy = withCopyMark(after);
  const requests = [{ after }, { after: copy }, { after, ignoreDrops: false }, { after: copy, ignoreDrops: true }];
  const { feeds, reports } = newFeeds();
  for (const [id, request] of requests.entries()) {
    feeds.receive({ open: id, database: filesOf(database), request });
    await until('the stream is open', () => reports.includes(`opened ${id}`));
  }
  await run('DROP TABLE gone', 'INSERT INTO t VALUES (7)');
  const outcomes = () => reports.filter((report) => !report.startsWith('opened'));
  await until('each stream has ended or has the change', () => outcomes().length === requests.length);
  assert.deepEqual(outcomes().sort(), ['0 has rows', '3 has rows', 'failed 1', 'failed 2']);
  for (const id of [0, 3]) {
    feeds.receive({ close: id });
    await until('the stream is closed', () => reports.includes(`closed ${id}`));
  }
});

function filesOf({ name, directory, sharedPositions: positions }: Database) {
  return { name, directory, positions };
}

/** Feeds that read one row at a time, and what they report. */
function newFeeds(limits: Partial<ChangeLimits> = {}): { feeds: ChangeFeeds; reports: string[] } {
  const reports: string[] = [];
  const feeds = new ChangeFeeds({
    runtime: createNodeRuntime(),
    version: '1.2.3',
    limits: { ...defaultChangeLimits, rowsBytes: 1, ...limits },
    post: (report) => {
      if ('pack' in report) {
        const hasRows = report.pack.kinds.includes('transaction');
        reports.push(...(hasRows ? report.streams.map((id) => `${id} has rows`) : []));
      } else {
        reports.push(Object.entries(report).flat().slice(0, 2).join(' '));
      }
    },
  });
  return { feeds, reports };
}

test('a transaction that commits while a large one is sent does not wait for a heartbeat', async (t) => {
  using folder = new TestFolder();
  await using database = await openOnThisThread(folder.context('shop'), primarySettings);
  await database.writer.transact([{ sql: 'CREATE TABLE t (v)' }]);
  const request = { after: encodePosition(database.visiblePosition()) };
  await database.writer.transact([{ sql: 'INSERT INTO t VALUES (hex(zeroblob(5000)))' }]);
  let received = '';
  const feeds = new ChangeFeeds({
    runtime: createNodeRuntime(),
    version: '1.2.3',
    limits: { ...defaultChangeLimits, unreadBytes: 4000, heartbeatMs: 3_600_000 },
    post: (report) => {
      received += 'pack' in report ? Buffer.from(report.pack.bytes).toString('latin1') : '';
    },
  });
  const { name, directory, sharedPositions: positions } = database;
  feeds.receive({ open: 1, database: { name, directory, positions }, request });
  t.after(() => feeds.receive({ close: 1 }));
  await until('the large transaction is sent', () => received.length > 0);

  await database.writer.transact([{ sql: "INSERT INTO t VALUES ('meanwhile')" }]);
  feeds.receive({ read: 1, bytes: received.length });
  await until('the next one is sent', () => received.includes('meanwhile'));
});
