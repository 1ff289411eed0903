import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { isDeepStrictEqual } from 'node:util';
import { primarySettings, replicaSettings, scalar, TestFolder } from '../../../test/test-database.ts';
import { patienceMs, until } from '../../../test/until.ts';
import { consumersTableSql } from '../../admin/interface.ts';
import { createNodeRuntime, nodeFileSystem } from '../../runtime/interface.ts';
import { Database } from '../database.ts';
import { FreeSpaceGuard } from '../free-space-guard.ts';
import { ManualTimers } from '../testing/manual-timers.ts';
import type { ReplicaUser } from '../types.ts';
import { ReplicaHolds } from './replica-holds.ts';

const ada: ReplicaUser = { name: 'ada', isNode: false, mayReplace: () => false };

const source = { firstTxId: () => 1, countsNodesOnly: () => false, logBytes: () => 0 };
const longLogBytes = 1000;

const kibibyte = 1024;
const smallLog = {
  logSegmentBytes: 64 * kibibyte,
  logRetentionBytes: 256 * kibibyte,
  logRetentionMaxBytes: 1024 * kibibyte,
};

/** Writes about `count` times 50 KiB of log. */
async function fill(database: Database, count: number): Promise<void> {
  for (let index = 0; index < count; index += 1) {
    await database.writer.transact([{ sql: 'INSERT INTO t (v) VALUES (randomblob(51200))' }]);
  }
}

/** The log is looked at once a second, when something is written. */
async function dropped(database: Database): Promise<number> {
  for (const end = Date.now() + patienceMs; database.source.firstTxId() === 1 && Date.now() < end;) {
    await fill(database, 1);
  }
  return database.source.firstTxId();
}

async function open(folder: TestFolder): Promise<Database> {
  const database = await Database.create(folder.context('shop', smallLog), primarySettings);
  await database.writer.transact([{ sql: 'CREATE TABLE t (id INTEGER PRIMARY KEY, v BLOB)' }]);
  return database;
}

test('a log that nobody needs stays near its size, and its database opens again with all its rows', async () => {
  using folder = new TestFolder();
  let rows: unknown;
  {
    await using database = await open(folder);
    await fill(database, 40);
    assert.ok((await dropped(database)) > 1);
    rows = await scalar(database, 'SELECT count(*) FROM t');
    await assert.rejects(database.source.read(1, 1000), { code: 'SNAPSHOT_REQUIRED' });
  }
  await using again = await Database.open(folder.context('shop', smallLog));
  assert.equal(await scalar(again, 'SELECT count(*) FROM t'), rows);
  assert.ok(again.source.firstTxId() > 1);
});

test('the log is kept for a consumer of change streams up to its maximum size, and status says what it has lost', async () => {
  using folder = new TestFolder();
  await using database = await open(folder);
  const { txId } = database.visiblePosition();
  const insert = 'INSERT INTO quorate_consumers VALUES (?, ?, ?, ?, ?, ?)';
  const parameters = [database.databaseId as Uint8Array, 'search', '', txId, '', 'today'];
  await database.writer.transact([{ sql: consumersTableSql }, { sql: insert, parameters }]);
  const consumer = () => database.gauges.storage().consumers[0];
  await until('the consumer is known', async () => {
    await database.writer.transact([{ sql: 'INSERT INTO t (v) VALUES (NULL)' }]);
    return consumer() !== undefined;
  });
  while (database.gauges.logBytes < 2 * smallLog.logRetentionBytes) {
    await fill(database, 1);
  }
  const { name, lost, behind = 0, behindBytes = 0 } = consumer() ?? {};
  assert.deepEqual([name, lost, database.source.firstTxId()], ['search', false, 1]);
  assert.equal(behind, database.positions().tip - txId);
  assert.ok(behindBytes > smallLog.logRetentionBytes);
  await until('it has lost changes', async () => {
    await fill(database, 1);
    return consumer()?.lost === true;
  });
  assert.ok(database.gauges.logBytes > smallLog.logRetentionBytes);
});

test('a consumer is up to date if only positions of consumers were stored since', async () => {
  using folder = new TestFolder();
  await using database = await open(folder);
  const storePositions = async () => {
    const insert = (name: string) => ({
      sql: "INSERT OR REPLACE INTO quorate_consumers VALUES (?, ?, '', ?, '', 'today')",
      parameters: [database.databaseId as Uint8Array, name, database.positions().tip],
    });
    await database.writer.transact([{ sql: consumersTableSql }, insert('search'), insert('mail')]);
  };
  const behind = () => database.gauges.consumerReports().map((consumer) => consumer.behind);
  await until('both are up to date', async () => {
    if (isDeepStrictEqual(behind(), [0, 0])) {
      return true;
    }
    await storePositions();
    return false;
  });
  await database.writer.transact([{ sql: 'INSERT INTO t (v) VALUES (NULL)' }]);
  assert.deepEqual(behind(), [1, 1]);
});

test('a table of consumers that a client has changed does not keep the log', async () => {
  using folder = new TestFolder();
  await using database = await open(folder);
  await database.writer.transact([{ sql: 'CREATE TABLE quorate_consumers (id)' }]);
  await until('old log is deleted', async () => {
    await fill(database, 1);
    return database.source.firstTxId() > 1;
  });
});

test('the log is kept for a replica that is away, across a restart, and no longer once it is forgotten', async () => {
  using folder = new TestFolder();
  {
    await using database = await open(folder);
    database.source.retainLogForReplica({ replicaId: 'r1', replicaName: 'replica', durableTxId: 2 }, ada);
  }
  await using database = await Database.open(folder.context('shop', { ...smallLog, logRetentionMaxBytes: 2 ** 40 }));
  await fill(database, 40);
  for (const end = Date.now() + 1_500; Date.now() < end;) {
    await fill(database, 1);
  }
  assert.ok(database.source.firstTxId() <= 3, String(database.source.firstTxId()));
  assert.deepEqual(
    database.gauges.storage().holds.map(({ replicaName, durableTxId, lost }) => ({ replicaName, durableTxId, lost })),
    [{ replicaName: 'replica', durableTxId: 2, lost: false }],
  );
  assert.equal(database.knownReplicas.forget('replica'), true);
  assert.equal(database.knownReplicas.forget('replica'), false);
  for (const end = Date.now() + patienceMs; database.source.firstTxId() <= 3 && Date.now() < end;) {
    await fill(database, 1);
  }
  assert.ok(database.source.firstTxId() > 3);
});

test('a replica does not count as having the new transactions where the log was truncated and continued', async () => {
  using folder = new TestFolder();
  await using primary = await open(folder);
  await fill(primary, 2);
  await using database = await Database.create(folder.context('replica'), replicaSettings);
  await database.sink.initialize(primary.databaseId ?? new Uint8Array());
  const { bytes } = await primary.source.read(1, 2 ** 20);
  await database.sink.append(Uint8Array.from(bytes), 1, 1);
  database.source.retainLogForReplica({ replicaId: 'r1', replicaName: 'replica', durableTxId: 3 }, ada);
  await database.sink.truncateAfter(2, 1);
  assert.equal(database.gauges.knownReplicas()[0]?.durableTxId, 2);
});

test('a replica beyond the cap loses its hold, which is shown', async () => {
  using folder = new TestFolder();
  await using database = await open(folder);
  database.source.retainLogForReplica({ replicaId: 'r1', replicaName: 'replica', durableTxId: 1 }, ada);
  await fill(database, 40);
  assert.ok((await dropped(database)) > 2);
  assert.equal(database.gauges.storage().holds[0]?.lost, true);
});

test('a replica that says nothing for long is forgotten', () => {
  using folder = new TestFolder();
  let nowMs = 1_000_000;
  const runtime = { ...createNodeRuntime(), clock: { nowMs: () => nowMs, monotonicMs: () => nowMs } };
  const needed: number[] = [];
  const { directory } = folder.context('shop');
  nodeFileSystem.makeDirectorySync(directory);
  const options = {
    runtime,
    directory,
    database: 'shop',
    longLogBytes,
    retentionAgeMs: 1000,
    source,
  };
  const holds = new ReplicaHolds({ ...options, onNeeded: (txId) => needed.push(txId) });
  holds.update({ replicaId: 'old', replicaName: 'old', durableTxId: 5 }, ada);
  nowMs += 2000;
  holds.update({ replicaId: 'new', replicaName: 'new', durableTxId: 9 }, ada);
  holds.close();
  assert.deepEqual(needed, [6, 10]);
  const again = new ReplicaHolds({ ...options, onNeeded: () => {} });
  assert.deepEqual(
    again.list().map(({ replicaId }) => replicaId),
    ['new'],
  );
});

test('the id and the name of a replica belong to the user who followed with them first, also after a restart', () => {
  using folder = new TestFolder();
  const { directory } = folder.context('shop');
  nodeFileSystem.makeDirectorySync(directory);
  let isInGroup = false;
  const options = { runtime: createNodeRuntime(), directory, database: 'shop', longLogBytes, retentionAgeMs: 60_000 };
  const open = () =>
    new ReplicaHolds({ ...options, source: { ...source, countsNodesOnly: () => isInGroup }, onNeeded: () => {} });
  const berlin = { replicaId: 'r1', replicaName: 'berlin', durableTxId: 5 };
  const eve = { name: 'eve', isNode: false, mayReplace: () => false };
  const refused = { code: 'PERMISSION_DENIED', hint: /forget-replica shop r1/ };
  const first = open();
  first.update(berlin, ada);
  first.close();

  const again = open();
  assert.throws(() => again.update({ ...berlin, replicaName: 'paris', durableTxId: 9 }, eve), refused);
  assert.throws(() => again.update({ ...berlin, replicaId: 'r2', durableTxId: 9 }, eve), refused);
  assert.equal(again.neededFromTxId, 6);
  isInGroup = true;
  again.update({ ...berlin, replicaId: 'r2' }, eve);
  again.update({ ...berlin, durableTxId: 7 }, { ...eve, mayReplace: (owner: string) => owner === ada.name });
  assert.throws(() => again.update(berlin, ada), refused);
  again.forget('r1');
  again.update(berlin, ada);
  again.close();
});

test('the log is kept for readers that are no replicas, until they need it no more', () => {
  using folder = new TestFolder();
  const { directory } = folder.context('shop');
  const needed: number[] = [];
  const timers = new ManualTimers();
  const runtime = { ...createNodeRuntime(), timers };
  const options = { runtime, directory, database: 'shop', longLogBytes, retentionAgeMs: 60_000, source };
  const holds = new ReplicaHolds({ ...options, onNeeded: (txId) => needed.push(txId) });
  holds.keep('backup', 5);
  holds.keep('backup', 8);
  assert.deepEqual(needed, [5]);
  assert.equal(timers.fire(5000), 1);
  holds.keep('backup', undefined);
  assert.equal(timers.fire(5000), 1);
  assert.deepEqual([needed, timers.fire(5000), holds.list()], [[5, 8, Number.MAX_SAFE_INTEGER], 0, []]);
});

test('no log is kept for a replica with a schedule, also if it has followed continuously before', () => {
  using folder = new TestFolder();
  const { runtime, directory } = folder.context('shop');
  nodeFileSystem.makeDirectorySync(directory);
  const needed: number[] = [];
  const options = { runtime, directory, database: 'shop', longLogBytes, retentionAgeMs: 60_000, source };
  const holds = new ReplicaHolds({ ...options, onNeeded: (txId) => needed.push(txId) });
  const replica = { replicaId: 'r1', replicaName: 'berlin', durableTxId: 5 };
  holds.update(replica, ada);
  assert.throws(() => holds.update({ ...replica, refreshes: true }, { ...ada, name: 'eve' }), {
    code: 'PERMISSION_DENIED',
  });
  holds.update({ ...replica, refreshes: true }, ada);
  assert.deepEqual([needed, holds.list()], [[6, Number.MAX_SAFE_INTEGER], []]);
  holds.close();
});

test('after a restart, nothing is deleted before the expected reader has said what it needs', () => {
  using folder = new TestFolder();
  const { directory } = folder.context('shop');
  const options = {
    runtime: createNodeRuntime(),
    directory,
    database: 'shop',
    longLogBytes,
    retentionAgeMs: 60_000,
    source,
  };
  const holds = new ReplicaHolds({ ...options, awaitsReader: true, onNeeded: () => {} });
  holds.resume();
  assert.equal(holds.neededFromTxId, 0);
  holds.keep('backup', 8);
  assert.equal(holds.neededFromTxId, 8);
  holds.close();
});

test('while the log is short, it is saved once a minute that a replica has advanced, and nothing later is deleted', () => {
  using folder = new TestFolder();
  const { directory } = folder.context('shop');
  nodeFileSystem.makeDirectorySync(directory);
  const timers = new ManualTimers();
  let nowMs = 1_000_000;
  let logBytes = 0;
  const clock = { nowMs: () => nowMs, monotonicMs: () => nowMs };
  const runtime = { ...createNodeRuntime(), timers, clock };
  const options = { runtime, directory, database: 'shop', longLogBytes, retentionAgeMs: 60_000_000 };
  const needed: number[] = [];
  const open = (onNeeded = (_txId: number) => {}) =>
    new ReplicaHolds({ ...options, source: { ...source, logBytes: () => logBytes }, onNeeded });
  const holds = open((txId) => needed.push(txId));
  /** What the log keeps before and after a crash. */
  const neededAfter = (durableTxId: number, passedMs: number) => {
    holds.update({ replicaId: 'r1', replicaName: 'berlin', durableTxId }, ada);
    nowMs += passedMs;
    assert.equal(timers.fire(5000), 1);
    return [needed.at(-1), open().neededFromTxId];
  };
  assert.deepEqual(neededAfter(5, 5_000), [6, 6]);
  assert.deepEqual(neededAfter(6, 5_000), [6, 6]);
  assert.deepEqual(neededAfter(7, 60_000), [8, 8]);
  assert.deepEqual(neededAfter(8, 5_000), [8, 8]);
  logBytes = 2 * longLogBytes;
  assert.deepEqual(neededAfter(9, 5_000), [10, 10]);
  logBytes = 0;
  assert.deepEqual(neededAfter(10, 5_000), [10, 10]);
  holds.close();
  assert.equal(open().neededFromTxId, 11);
});

test('a user with many replicas makes room for more of them with his own', () => {
  const files = { ...nodeFileSystem, existsSync: () => false, writeFileAtomicSync: () => {} };
  const runtime = { ...createNodeRuntime(), files };
  const options = { runtime, directory: '/', database: 'shop', longLogBytes, retentionAgeMs: 60_000 };
  const holds = new ReplicaHolds({ ...options, source, onNeeded: () => {} });
  holds.update({ replicaId: 'r', replicaName: 'r', durableTxId: 5 }, ada);
  for (let index = 0; index < 1_010; index += 1) {
    holds.update({ replicaId: `e${index}`, replicaName: 'e', durableTxId: 9 }, { ...ada, name: 'eve' });
  }
  const ids = holds.list().map(({ replicaId }) => replicaId);
  assert.deepEqual([ids.length, ids[0], ids[1]], [1_000, 'r', 'e11']);
  holds.close();
});

test('writes are refused while too little is free, and accepted again by themselves', () => {
  let freeBytes = 10;
  let nowMs = 0;
  let asked = 0;
  const floor = new FreeSpaceGuard({
    files: {
      ...nodeFileSystem,
      freeBytesSync: () => {
        asked += 1;
        return freeBytes;
      },
    },
    clock: { nowMs: () => nowMs, monotonicMs: () => nowMs },
    directory: () => '/',
    minFreeBytes: 100,
  });
  assert.throws(() => floor.requireSpace(), { code: 'DISK_FULL' });
  freeBytes = 1000;
  assert.throws(() => floor.requireSpace(), { code: 'DISK_FULL' });
  nowMs += 1000;
  floor.requireSpace();
  assert.equal(asked, 2);
});

test('a database below its floor refuses writes and goes on to be read', async () => {
  using folder = new TestFolder();
  await using first = await open(folder);
  await first[Symbol.asyncDispose]();
  await using database = await Database.open(folder.context('shop', { minFreeBytes: 2 ** 60 }));
  await assert.rejects(database.writer.transact([{ sql: 'DELETE FROM t' }]), { code: 'DISK_FULL' });
  assert.match((await database.digest()).digest.length.toString(), /^32$/);
});

test('a content folder that does not count is removed when the database is opened', async () => {
  using folder = new TestFolder();
  const { directory } = folder.context('shop');
  {
    await using _database = await open(folder);
  }
  nodeFileSystem.makeDirectorySync(path.join(directory, 'content-2', 'log'));
  await using _again = await Database.open(folder.context('shop'));
  assert.deepEqual(
    readdirSync(directory).filter((name) => name.startsWith('content')),
    ['content-1'],
  );
});

test('an import stops at the floor and leaves nothing of itself', async () => {
  using folder = new TestFolder();
  const exported = path.join(folder.path, 'plain.sqlite');
  {
    await using source = await open(folder);
    await fill(source, 2);
    await source.exportTo(exported);
  }
  await using target = await Database.create(folder.context('target', { minFreeBytes: 2 ** 60 }), primarySettings);
  await assert.rejects(target.importFrom(exported), { code: 'DISK_FULL' });
  assert.equal(target.positions().tip, 0);
});

test('a stream counts as active for ten minutes, and does not stand in for the expected backup', () => {
  using folder = new TestFolder();
  const { directory } = folder.context('shop');
  let nowMs = 0;
  const clock = { nowMs: () => nowMs, monotonicMs: () => nowMs };
  const runtime = { ...createNodeRuntime(), timers: new ManualTimers(), clock };
  const options = { runtime, directory, database: 'shop', longLogBytes, retentionAgeMs: 60_000, source };
  const holds = new ReplicaHolds({ ...options, awaitsReader: true, onNeeded: () => {} });
  holds.keep('stream', 5, { isStream: true });
  assert.deepEqual([holds.neededFromTxId, holds.firstActiveTxId], [0, 5]);
  nowMs += 11 * 60_000;
  holds.keep('standby', 8);
  assert.deepEqual([holds.neededFromTxId, holds.firstActiveTxId, holds.readerTxIds], [5, 8, [8]]);
});

test('a replica does not count as lost after a crash because the budget has deleted log that it has', async () => {
  using folder = new TestFolder();
  await using database = await open(folder);
  await fill(database, 3);
  const { txId } = database.visiblePosition();
  for (const durableTxId of [1, txId]) {
    database.source.retainLogForReplica({ replicaId: 'r1', replicaName: 'berlin', durableTxId }, ada);
  }
  database.log.dropThrough(txId);
  const options = { ...folder.context('shop'), database: 'shop', longLogBytes, retentionAgeMs: 60_000 };
  const afterCrash = new ReplicaHolds({
    ...options,
    source: { ...source, firstTxId: () => txId + 1 },
    onNeeded: () => {},
  });
  assert.equal(afterCrash.list()[0]?.lost, false);
});
