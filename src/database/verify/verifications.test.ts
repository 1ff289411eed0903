import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { catchUp, hasCode, primarySettings, replicaSettings, TestFolder } from '../../../test/test-database.ts';
import { QuorateError } from '../../errors/interface.ts';
import { Database } from '../database.ts';
import { Verifications } from './verifications.ts';

const marker = '00112233445566778899aabbccddeeff';
const limits = { rangeRows: 100, rangeBytes: 1 << 20, answerBytes: 1 << 24 };
const nothing = new Uint8Array(0);

async function filled(folder: TestFolder): Promise<Database> {
  const database = await Database.create(folder.context('one'), primarySettings);
  await database.writer.transact([{ sql: 'CREATE TABLE t (id INTEGER PRIMARY KEY, v TEXT)' }]);
  await database.writer.transact([
    { sql: "WITH n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n WHERE i < 500) INSERT INTO t SELECT i, 'x' FROM n" },
  ]);
  return database;
}

/** Writes without end, many at once, until it is told to stop. */
function load(database: Database): () => Promise<void> {
  let stopped = false;
  const write = async (from: number) => {
    for (let id = from; !stopped; id += 4) {
      await database.writer.transact([{ sql: 'INSERT INTO t (v) VALUES (?)', parameters: [String(id)] }]);
    }
  };
  const running = Promise.all([1, 2, 3, 4].map(write));
  return async () => {
    stopped = true;
    await running;
  };
}

test('two nodes pin exactly the same transaction while writes go on', async () => {
  using folder = new TestFolder();
  await using primary = await filled(folder);
  await using replica = await Database.create(folder.context('two'), replicaSettings);
  await catchUp(primary, replica);
  const stop = load(primary);
  await Promise.all([primary.verifications.prepare(marker), replica.verifications.prepare(marker)]);
  const markerTxId = await primary.verifications.writeMarker(marker);
  await stop();
  await catchUp(primary, replica);
  const overviews = await Promise.all([
    primary.verifications.querySnapshot(marker, 'overview', {}),
    replica.verifications.querySnapshot(marker, 'overview', {}),
  ]);
  assert.equal(overviews[0].txId, markerTxId);
  assert.deepEqual(overviews[1], overviews[0]);
  assert.ok(replica.positions().applied > markerTxId, 'the replica went on behind the marker');
  const [one, two] = await Promise.all([
    primary.verifications.querySnapshot(marker, 'ranges', { table: 't', after: nothing, limits }),
    replica.verifications.querySnapshot(marker, 'ranges', { table: 't', after: nothing, limits }),
  ]);
  assert.ok(one.length >= 5);
  assert.deepEqual(two, one);
});

test('a row that was edited by hand makes its range differ', async () => {
  using folder = new TestFolder();
  await using primary = await filled(folder);
  {
    await using replica = await Database.create(folder.context('two'), replicaSettings);
    await catchUp(primary, replica);
  }
  const edit = new DatabaseSync(`${folder.path}/two/content-1/data.sqlite`);
  edit.exec("UPDATE t SET v = 'edited' WHERE id = 250");
  edit.close();
  await using replica = await Database.open(folder.context('two'));
  await Promise.all([primary.verifications.prepare(marker), replica.verifications.prepare(marker)]);
  await primary.verifications.writeMarker(marker);
  await catchUp(primary, replica);
  const ranges = await primary.verifications.querySnapshot(marker, 'ranges', { table: 't', after: nothing, limits });
  const theirs = await replica.verifications.querySnapshot(marker, 'measure', { table: 't', ranges });
  const same = ranges.map(({ digest }, i) => Buffer.compare(digest, theirs[i]!.digest) === 0);
  assert.deepEqual(same, [true, true, false, true, true]);
});

test('a verification that was ended frees the writer and its place, and there is a limit on their number', async () => {
  using folder = new TestFolder();
  await using primary = await filled(folder);
  const markers = [...'abcdef01'].map((digit) => digit.repeat(32));
  await Promise.all(markers.map((id) => primary.verifications.prepare(id)));
  await assert.rejects(primary.verifications.prepare(marker), hasCode('OVERLOADED'));
  await Promise.all(markers.map((id) => primary.verifications.end(id)));
  await primary.verifications.writeMarker(markers[0]!);
  await primary.verifications.prepare(marker);
  await primary.verifications.writeMarker(marker);
  await primary.writer.transact([{ sql: "INSERT INTO t (v) VALUES ('after')" }]);
  assert.equal((await primary.verifications.querySnapshot(marker, 'overview', {})).txId, 4);
  await assert.rejects(primary.verifications.querySnapshot(markers[1]!, 'overview', {}), hasCode('INVALID_ARGUMENT'));
});

test('only a primary writes markers', async () => {
  using folder = new TestFolder();
  await using replica = await Database.create(folder.context('two'), replicaSettings);
  await assert.rejects(replica.verifications.writeMarker(marker), hasCode('WRONG_ROLE'));
});

test('the digest of a pinned snapshot is that of the whole database, also if it is computed in several steps', async () => {
  using folder = new TestFolder();
  await using database = await filled(folder);
  await database.writer.transact([{ sql: 'INSERT INTO t (v) SELECT hex(zeroblob(5000000)) FROM t LIMIT 5' }]);
  const { txId, digest } = await database.verifications.digest();
  assert.deepEqual({ txId, digest: Buffer.from(digest).toString('hex') }, await contentOf(database));
  assert.equal(database.verifications.size, 0);
});

async function contentOf(database: Database) {
  const { txId, digest } = await database.digest();
  return { txId, digest: Buffer.from(digest).toString('hex') };
}

test('a digest that is cancelled says so, whatever it was doing', async () => {
  using folder = new TestFolder();
  await using database = await filled(folder);
  let isRunning = true;
  const digest = database.verifications.digest().finally(() => {
    isRunning = false;
  });
  const ended = assert.rejects(digest, hasCode('CANCELLED'));
  while (isRunning) {
    database.verifications.expireAll();
    await new Promise((resolve) => setImmediate(resolve));
  }
  await ended;
});

test('a marker that arrives while the database is closing is ignored', async () => {
  using folder = new TestFolder();
  const { runtime } = folder.context('one');
  const closed = () => {
    throw new QuorateError('DATABASE_UNLOADED', 'database one is closed');
  };
  await using verifications = new Verifications({
    runtime,
    name: 'one',
    file: () => '',
    failure: () => undefined,
    client: closed,
  });
  // A rejection that nobody handles would end the server, and fails this test.
  verifications.onMarkerReached({ marker, txId: 7 });
  await new Promise(setImmediate);
});

test('small databases are verified one after the other on the same thread, which keeps none of their files open', async (t) => {
  using folder = new TestFolder();
  await using one = await filled(folder);
  await using other = await Database.create(folder.context('other'), primarySettings);
  const { digest } = await one.verifications.digest();
  const started = t.mock.fn();
  process.on('worker', started);
  t.after(() => process.off('worker', started));
  assert.notDeepEqual((await other.verifications.digest()).digest, digest);
  assert.deepEqual((await one.verifications.digest()).digest, digest);
  assert.equal(started.mock.callCount(), 0);
  await one[Symbol.asyncDispose]();
  // Only the last connection deletes the WAL.
  assert.equal(existsSync(`${one.filePath}-wal`), false);
});
