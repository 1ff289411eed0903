import assert from 'node:assert/strict';
import { test } from 'node:test';
import { catchUp, hasCode, primarySettings, replicaSettings, TestFolder } from '../../test/test-database.ts';
import { Database } from '../database/interface.ts';
import { decodeRecord } from '../log/interface.ts';
import { BackupChain } from './backup-chain.ts';
import { BackupFolder, newestContent } from './backup-folder.ts';
import { listBackups, openBackup } from './backup-list.ts';
import { BackupReader } from './backup-reader.ts';
import { verifyBackup } from './backup-verification.ts';
import type { Manifest, StoredSnapshot } from './objects.ts';
import { MemoryStore } from './testing/memory-store.ts';
import { databaseId, SimulatedLog } from './testing/simulated-log.ts';
import { WrittenBackup } from './testing/written-backup.ts';
import type { RestorePoint } from './types.ts';
import { deleteUnused } from './unused-objects.ts';

async function newPrimary(folder: TestFolder, name = 'shop'): Promise<Database> {
  const database = await Database.create(folder.context(name), primarySettings);
  await database.writer.transact([{ sql: 'CREATE TABLE t (id INTEGER PRIMARY KEY, v TEXT)' }]);
  return database;
}

async function write(database: Database, count: number, value = 'a'): Promise<void> {
  for (let written = 0; written < count; written += 1) {
    await database.writer.transact([{ sql: 'INSERT INTO t (v) VALUES (?)', parameters: [value] }]);
  }
}

async function allOf<T>(items: AsyncIterable<T>): Promise<T[]> {
  const all: T[] = [];
  for await (const item of items) {
    all.push(item);
  }
  return all;
}

async function endOf(reader: BackupReader, point: RestorePoint): Promise<number> {
  const { snapshot, end } = await reader.plan(point);
  assert.ok(snapshot.position.txId <= end.txId);
  let last = snapshot.position.txId;
  for await (const run of reader.records(snapshot.position, end)) {
    assert.equal(run.firstTxId, last + 1);
    last = run.lastTxId;
  }
  assert.equal(last, end.txId);
  return last;
}

test('a time restores all transactions up to and including it', async () => {
  using folder = new TestFolder();
  await using database = await newPrimary(folder);
  const backup = new WrittenBackup(database);
  await backup.upload(database);
  const { atMs: madeMs } = await backup.snapshot(database);
  const timesMs: number[] = [];
  for (let round = 0; round < 6; round += 1) {
    // Every transaction has a millisecond of its own.
    for (const beganMs = Date.now(); Date.now() <= beganMs + 1;) {}
    await write(database, 1);
    timesMs.push(decodeRecord((await database.source.read(round + 2, 1)).bytes).timeMs);
    if (round % 2 === 1) {
      await backup.upload(database);
    }
  }
  const reader = await BackupReader.open(backup.store, 'shop');
  for (const [index, atMs] of timesMs.entries()) {
    assert.equal(await endOf(reader, { kind: 'time', atMs }), index + 2);
    assert.equal(await endOf(reader, { kind: 'time', atMs: atMs - 1 }), index + 1);
  }
  assert.equal(await endOf(reader, { kind: 'time', atMs: Date.now() + 1e6 }), 7);
  assert.equal(await endOf(reader, { kind: 'time', atMs: madeMs }), 1);
  await assert.rejects(reader.plan({ kind: 'time', atMs: 1000 }), hasCode('BACKUP_NOT_FOUND'));
  await assert.rejects(reader.plan({ kind: 'transaction', txId: 8 }), hasCode('BACKUP_NOT_FOUND'));
});

test('a time restores the database that had the name then, even if it was deleted and created again', async () => {
  using folder = new TestFolder();
  await using deleted = await newPrimary(folder);
  const before = new WrittenBackup(deleted);
  await before.upload(deleted);
  const { atMs } = await before.snapshot(deleted);
  for (const beganMs = Date.now(); Date.now() <= beganMs + 1;) {}
  await using again = await newPrimary(folder, 'again');
  const after = new WrittenBackup(again, {}, before.store);
  await after.upload(again);
  await after.snapshot(again);
  const idAt = async (point: RestorePoint) =>
    Uint8Array.from((await openBackup([before.store], 'shop', { point })).backup.databaseId);
  const times = [atMs, Date.now()].map((time) => idAt({ kind: 'time', atMs: time }));
  assert.deepEqual(await Promise.all([...times, idAt({ kind: 'latest' })]), [
    deleted.databaseId,
    again.databaseId,
    again.databaseId,
  ]);
});

test('the log tells a DELETE from other changes', async () => {
  using folder = new TestFolder();
  await using database = await newPrimary(folder);
  const backup = new WrittenBackup(database);
  await write(database, 5);
  await database.writer.transact([
    { sql: 'CREATE TABLE u (id INTEGER PRIMARY KEY)' },
    { sql: 'DELETE FROM t WHERE id > 2' },
    { sql: "UPDATE t SET v = 'b'" },
    { sql: 'INSERT INTO u VALUES (1)' },
  ]);
  await backup.upload(database);
  await backup.snapshot(database);
  const listed = await allOf((await BackupReader.open(backup.store, 'shop')).transactions());
  assert.deepEqual(listed.at(-1)?.tables, [
    { name: 't', inserted: 0, updated: 2, deleted: 3 },
    { name: 'u', inserted: 1, updated: 0, deleted: 0 },
  ]);
});

test('after a failover, the transactions that it dropped are listed but not restored', async () => {
  using folder = new TestFolder();
  await using database = await newPrimary(folder);
  await using replica = await Database.create(folder.context('replica'), replicaSettings);
  await write(database, 4);
  await catchUp(database, replica);
  const backup = new WrittenBackup(database);
  await backup.upload(database, { through: 3 });
  await write(database, 3, 'lost');
  await backup.upload(database);
  await backup.snapshot(database);
  await replica.updateSettings(primarySettings);
  await replica.writer.transact([{ sql: 'DROP TABLE t' }]);
  await backup.upload(replica, { after: 5 });
  await backup.writeManifest();
  const lost = await BackupReader.open(backup.store, 'shop');
  await assert.rejects(lost.plan({ kind: 'latest' }), hasCode('BACKUP_NOT_FOUND'), 'its only snapshot has lost rows');
  await backup.snapshot(replica);
  const reader = await BackupReader.open(backup.store, 'shop');
  assert.equal(await endOf(reader, { kind: 'latest' }), 7);
  const listed = await allOf(reader.transactions());
  assert.deepEqual(
    listed.map(({ position, tables, schemaChanges, isLost }) => [
      position.txId,
      position.term,
      isLost,
      ...tables.map(({ name }) => name),
      ...schemaChanges,
    ]),
    [
      [1, 1, false, 'CREATE TABLE t (id INTEGER PRIMARY KEY, v TEXT)'],
      ...[2, 3, 4, 5].map((txId) => [txId, 1, false, 't']),
      ...[6, 7, 8].map((txId) => [txId, 1, true, 't']),
      [6, 2, false],
      [7, 2, false, 'DROP TABLE t'],
    ],
  );
  assert.deepEqual((await verifyBackup(reader)).damaged, []);
});

test('a moment in a gap is refused, with the nearest ones that can be restored', async () => {
  using folder = new TestFolder();
  await using database = await newPrimary(folder);
  const backup = await WrittenBackup.of(database);
  await write(database, 3);
  await backup.upload(database);
  await write(database, 3);
  const { timeMs } = decodeRecord((await database.source.read(6, 1)).bytes);
  await backup.snapshot(database);
  await write(database, 3);
  await backup.upload(database, { after: 7, followsGap: true });
  const reader = await BackupReader.open(backup.store, 'shop');
  const ranges = reader.restorable().map(({ firstTxId, lastTxId }) => [firstTxId, lastTxId]);
  assert.deepEqual(ranges, [
    [1, 4],
    [7, 10],
  ]);
  for (const txId of [1, 4, 7, 8, 10]) {
    assert.equal(await endOf(reader, { kind: 'transaction', txId }), txId);
  }
  for (const point of [{ kind: 'transaction', txId: 5 } as const, { kind: 'time', atMs: timeMs } as const]) {
    await assert.rejects(reader.plan(point), { code: 'BACKUP_NOT_FOUND', hint: /transaction 4 of .*transaction 7/ });
  }
});

/** Writes a manifest that merges all uploads, and deletes what it does not list. */
async function mergeAndDelete({ folder }: WrittenBackup, store: MemoryStore): Promise<void> {
  const { databaseId } = folder;
  const merging = new BackupFolder({ store, database: 'shop', databaseId, seal: {} });
  const chain = await BackupChain.load(merging);
  assert.ok(await chain.renew({ nowMs: Date.now(), sinceMs: 0, snapshotIntervalMs: 0 }));
  await deleteUnused(merging, chain.manifest as Manifest);
  assert.deepEqual([store.keys('/log/').length, store.keys('/merged/').length], [0, 1]);
}

test('a backup can be read while its objects are merged and deleted, at any moment', async () => {
  using folder = new TestFolder();
  await using database = await newPrimary(folder);
  const backup = await WrittenBackup.of(database);
  for (let upload = 0; upload < 4; upload += 1) {
    await write(database, 2);
    await backup.upload(database);
    if (upload === 1) {
      await backup.writeManifest();
    }
  }
  for (let readsBefore = 0, isOver = false; !isOver; readsBefore += 1) {
    const store = new MemoryStore(backup.store.objects);
    store.onRead = async () => {
      if (store.reads.length === readsBefore) {
        store.onRead = () => {};
        await mergeAndDelete(backup, store);
      }
    };
    const reader = await BackupReader.open(store, 'shop');
    // In the middle of an upload, so that it must be read to find the moment.
    assert.equal(await endOf(reader, { kind: 'transaction', txId: 8 }), 8);
    const listed = (await allOf(reader.transactions())).map(({ position }) => position.txId);
    assert.deepEqual(listed, [1, 2, 3, 4, 5, 6, 7, 8, 9]);
    assert.deepEqual(reader.damaged, []);
    isOver = store.reads.length <= readsBefore;
    assert.ok(readsBefore > 0 || !isOver);
  }
});

/** A backup with four uploads, of which a manifest lists the first three; transaction 1 has a snapshot. */
async function smallBackup(database: Database): Promise<WrittenBackup> {
  const backup = await WrittenBackup.of(database);
  for (let upload = 0; upload < 3; upload += 1) {
    await write(database, 2, 'x'.repeat(upload));
    await backup.upload(database);
    if (upload === 1) {
      await backup.writeManifest();
    }
  }
  return backup;
}

test('damaged, missing and exchanged objects are found, and never restored', async () => {
  using folder = new TestFolder();
  await using database = await newPrimary(folder);
  const { store } = await smallBackup(database);
  const [, second = '', third = '', recent = ''] = store.keys('/log/');
  const content = (key: string) => Buffer.from(store.objects.get(key) ?? []);
  const damages: readonly (readonly [damage: () => void, keys: readonly string[], lastTxId: number])[] = [
    [() => store.objects.set(third, content(third).fill(0, 50)), [third], 3],
    [() => store.objects.delete(second), [second], 1],
    [() => store.objects.set(second, content(third)), [second], 1],
    [() => store.objects.set(recent, content(recent).subarray(0, -1)), [recent], 5],
  ];
  const intact = new Map(store.objects);
  for (const [damage, keys, lastTxId] of damages) {
    damage();
    const reader = await BackupReader.open(store, 'shop');
    assert.deepEqual(
      (await verifyBackup(reader)).damaged.map(({ key }) => key),
      keys,
    );
    assert.equal(await endOf(reader, { kind: 'transaction', txId: lastTxId }), lastTxId);
    for (const point of [
      { kind: 'transaction', txId: 7 },
      { kind: 'time', atMs: Date.now() },
      { kind: 'latest' },
    ] as const) {
      await assert.rejects(endOf(reader, point), /damaged|missing|cannot restore/);
    }
    for (const [key, object] of intact) {
      store.objects.set(key, object);
    }
  }
  store.objects.delete(store.keys('/snapshot/')[0] ?? '');
  const [manifest = ''] = store.keys('/manifest/').slice(-1);
  store.objects.set(manifest, Buffer.from('damaged'));
  const reader = await BackupReader.open(store, 'shop');
  assert.equal(await endOf(reader, { kind: 'latest' }), 7, 'the manifest before is used');
  const { damaged, transactions } = await verifyBackup(reader);
  assert.deepEqual([damaged.length, transactions], [2, 7]);
});

test('a snapshot of another history is found, and not used', async () => {
  using folder = new TestFolder();
  await using database = await newPrimary(folder);
  const { folder: stored, store } = await smallBackup(database);
  const manifest = (await newestContent(stored)).manifest as Manifest;
  const [first] = manifest.snapshots as [StoredSnapshot];
  const foreign = { ...first, id: '000002-foreign', position: { txId: 3, term: 1, hash: Buffer.alloc(32) } };
  const snapshots = [first, foreign];
  await stored.createManifest({ ...manifest, generation: manifest.generation + 1, snapshots });
  const reader = await BackupReader.open(store, 'shop');
  assert.deepEqual(
    (await verifyBackup(reader)).damaged.map(({ key }) => key),
    [foreign.id],
  );
  assert.equal(await endOf(reader, { kind: 'latest' }), 7);
});

test('an encrypted backup needs its key', async () => {
  using folder = new TestFolder();
  await using database = await newPrimary(folder);
  const key = Buffer.alloc(32, 1);
  const backup = new WrittenBackup(database, { key });
  await backup.upload(database);
  await backup.snapshot(database);
  await assert.rejects(BackupReader.open(backup.store, 'shop'), hasCode('BACKUP_KEY_REQUIRED'));
  await assert.rejects(
    BackupReader.open(backup.store, 'shop', { key: Buffer.alloc(32, 2) }),
    hasCode('BACKUP_KEY_REQUIRED'),
  );
  const reader = await BackupReader.open(backup.store, 'shop', { key });
  assert.equal(await endOf(reader, { kind: 'latest' }), 1);
});

test('of several databases that had one name, the last one is the default', async () => {
  using folder = new TestFolder();
  const ids: string[] = [];
  const store = new MemoryStore();
  for (const name of ['one', 'two']) {
    await using database = await newPrimary(folder, name);
    const backup = new WrittenBackup(database, {}, store);
    await backup.upload(database);
    await backup.snapshot(database);
    ids.push(Buffer.from(database.databaseId ?? []).toString('hex'));
  }
  await store.create('other/folder/file', Uint8Array.of(1));
  const { found: listed } = await listBackups([store]);
  assert.deepEqual(listed.map(({ databaseId }) => databaseId).sort(), ids.toSorted());
  assert.ok(listed.every(({ sizeBytes, restorable }) => sizeBytes > 1000 && restorable.length === 1));
  const idOf = async (databaseId?: string) => {
    const reader = await BackupReader.open(store, 'shop', { databaseId });
    return Buffer.from(reader.databaseId).toString('hex');
  };
  assert.deepEqual([await idOf(), await idOf(ids[0])], [ids[1], ids[0]]);
  await assert.rejects(BackupReader.open(store, 'other'), hasCode('BACKUP_NOT_FOUND'));
});

test('a time restores what was written until then, also after a clock that was ahead has been corrected', async () => {
  const log = new SimulatedLog();
  const database = { databaseId, source: log, snapshots: log, positions: () => log.positions() } as unknown as Database;
  log.write(1, 500);
  const backup = await WrittenBackup.of(database);
  for (const uploaded of [[1000, 2000], [90_000, 3000, 5000], [4000]]) {
    for (const timeMs of uploaded) {
      log.write(1, timeMs);
    }
    await backup.upload(database);
  }
  const reader = await BackupReader.open(backup.store, 'shop');
  const found = await Promise.all([2500, 3500, 4500, 6000].map((atMs) => endOf(reader, { kind: 'time', atMs })));
  assert.deepEqual(found, [3, 5, 7, 7]);
});
