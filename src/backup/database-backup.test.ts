import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { primarySettings, TestFolder } from '../../test/test-database.ts';
import { Database } from '../database/interface.ts';
import { decodeRecords } from '../log/interface.ts';
import { createNodeRuntime } from '../runtime/interface.ts';
import { BackupChain } from './backup-chain.ts';
import { BackupFolder } from './backup-folder.ts';
import { BackupUploader } from './backup-uploader.ts';
import { openObjectStore } from './open-store.ts';

test('the log of a database goes to a folder, compressed and encrypted', async () => {
  using folder = new TestFolder();
  const runtime = createNodeRuntime();
  await using store = await openObjectStore(pathToFileURL(path.join(folder.path, 'backups')).href, runtime);
  await using database = await Database.create(folder.context('shop'), primarySettings);
  const { source, snapshots } = database;
  const seal = { key: Buffer.alloc(32, 1) };
  const settings = { intervalMs: 10, snapshotIntervalMs: 1_000_000, retentionMs: 1_000_000 };
  await using uploader = new BackupUploader({
    database: 'shop',
    source,
    snapshots,
    store,
    seal,
    settings,
    runtime,
  });
  await database.writer.transact([{ sql: 'CREATE TABLE t (id INTEGER PRIMARY KEY, v TEXT)' }]);
  await uploader.flush(20_000);
  for (let id = 0; id < 50; id += 1) {
    await database.writer.transact([{ sql: "INSERT INTO t (v) VALUES ('a')" }]);
  }
  await uploader.flush(20_000);
  const { commit } = database.positions();
  assert.deepEqual([uploader.status().state, uploader.status().restorable?.lastTxId], ['current', commit]);

  const databaseId = database.databaseId ?? new Uint8Array();
  const backup = new BackupFolder({ store, database: 'shop', databaseId, seal });
  const { logs, snapshots: stored } = await BackupChain.load(backup);
  const read = await Promise.all(logs.map(({ key }) => backup.readLog(key)));
  const txIds = read
    .flatMap(({ runs }) => runs.flatMap(({ records }) => [...decodeRecords(records)]))
    .map((r) => r.txId);
  const first = stored[0]?.position.txId ?? 0;
  assert.deepEqual(
    txIds,
    Array.from({ length: commit - first }, (_, index) => first + index + 1),
  );
});
