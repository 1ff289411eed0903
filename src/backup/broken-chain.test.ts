import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { primarySettings, TestFolder } from '../../test/test-database.ts';
import { Database } from '../database/interface.ts';
import { asQuorateError } from '../errors/interface.ts';
import { decodeRecord, type LogPosition } from '../log/interface.ts';
import { encodeRecord } from '../log/testing/sample-log.ts';
import { BackupChain } from './backup-chain.ts';
import { BackupReader } from './backup-reader.ts';
import { logKey } from './objects.ts';
import { restoreDatabase } from './restore.ts';
import { MemoryStore } from './testing/memory-store.ts';
import { WrittenBackup } from './testing/written-backup.ts';

async function newPrimary(folder: TestFolder): Promise<Database> {
  const database = await Database.create(folder.context('shop'), primarySettings);
  await database.writer.transact([{ sql: 'CREATE TABLE t (id INTEGER PRIMARY KEY, v TEXT)' }]);
  return database;
}

async function writeTwice(database: Database): Promise<void> {
  await database.writer.transact([{ sql: "INSERT INTO t (v) VALUES ('first')" }]);
  await database.writer.transact([{ sql: "INSERT INTO t (v) VALUES ('second')" }]);
}

let restores = 0;

/** Restores a transaction. Returns `restored`, or the code of the error and the transactions that it offers instead. */
async function outcomeOf(folder: TestFolder, store: MemoryStore, txId: number): Promise<unknown> {
  restores += 1;
  const name = `restored-${restores}`;
  try {
    await restoreDatabase({
      backup: await BackupReader.open(store, 'shop'),
      point: { kind: 'transaction', txId },
      context: folder.context(name),
      workDirectory: path.join(folder.path, `${name}.work`),
    });
    return 'restored';
  } catch (error) {
    const { code, details } = asQuorateError(error);
    return [code, details?.['earlierTxId'], details?.['laterTxId']];
  }
}

test('a restore that needs a missing or damaged object names the nearest states that do not', async () => {
  using folder = new TestFolder();
  await using database = await newPrimary(folder);
  // Snapshots are at the transactions 1, 7 and 9, and each later upload has two transactions: 2 and 3, 4 and 5, and so on.
  const backup = await WrittenBackup.of(database);
  for (const through of [3, 5, 7, 9]) {
    await writeTwice(database);
    await backup.upload(database);
    if (through >= 7) {
      await backup.snapshot(database);
    }
  }
  const broken = (part: string, content?: Uint8Array) => {
    const store = new MemoryStore(backup.store.objects);
    const [key = ''] = store.keys(part);
    content === undefined ? store.objects.delete(key) : store.objects.set(key, content);
    return store;
  };

  const withoutLog = broken('log/000000000003');
  // The first restore fails while it plans, the second while it applies records.
  assert.deepEqual(await outcomeOf(folder, withoutLog, 4), ['BACKUP_CORRUPT', 3, 7]);
  assert.deepEqual(await outcomeOf(folder, withoutLog, 6), ['BACKUP_CORRUPT', 3, 7]);
  assert.equal(await outcomeOf(folder, withoutLog, 3), 'restored');
  assert.equal(await outcomeOf(folder, withoutLog, 7), 'restored');

  const damagedPart = broken('snapshot/000002', Buffer.alloc(100));
  assert.deepEqual(await outcomeOf(folder, damagedPart, 8), ['BACKUP_CORRUPT', 6, 9]);
  assert.equal(await outcomeOf(folder, damagedPart, 6), 'restored');
  assert.deepEqual(await outcomeOf(folder, broken('snapshot/000001'), 5), ['BACKUP_CORRUPT', undefined, 7]);
  assert.deepEqual(await outcomeOf(folder, broken('snapshot/000003'), 9), ['BACKUP_CORRUPT', 8, undefined]);
});

test('a record that cannot be read is the first break, also before a missing object, and is listed as unreadable', async () => {
  using folder = new TestFolder();
  await using database = await newPrimary(folder);
  const backup = await WrittenBackup.of(database);
  await writeTwice(database);
  await backup.upload(database, { through: 2 });
  // Transaction 3 ends in the middle of its row, and its hash is correct. Transaction 4 repeats it.
  const { operations, ...fields } = decodeRecord((await database.source.read(3, 1)).bytes);
  let after = (await database.source.positionOf(2)) as LogPosition;
  for (const txId of [3, 4]) {
    const { bytes, hash } = encodeRecord({ ...fields, txId, operations: operations.subarray(0, -3) }, after.hash);
    const end = { txId, term: fields.term, hash };
    const run = { seq: txId, after, end, followsGap: false, firstMs: fields.timeMs, lastMs: fields.timeMs };
    await backup.folder.createLog(logKey(backup.folder.path, txId), [
      { ...run, sizeBytes: bytes.length, records: bytes },
    ]);
    after = end;
  }
  const listed = await Array.fromAsync((await BackupReader.open(backup.store, 'shop')).transactions());
  assert.deepEqual(
    listed.map(({ unreadable }) => unreadable),
    [false, false, true, true],
  );

  const chain = await BackupChain.load(backup.folder);
  const { manifest } = chain;
  assert.ok(manifest !== undefined);
  await backup.folder.createManifest({ ...manifest, generation: 2, throughSeq: 4, logs: chain.logs });
  await backup.store.delete(logKey(backup.folder.path, 4));
  assert.deepEqual(await outcomeOf(folder, backup.store, 4), ['PROTOCOL_ERROR', 2, undefined]);
});
