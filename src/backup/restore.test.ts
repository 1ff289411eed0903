import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, existsSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { test } from 'node:test';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { serialize } from 'node:v8';
import {
  carrySnapshot,
  catchUp,
  contentDigest,
  hasCode,
  primarySettings,
  replicaSettings,
  scalar,
  TestFolder,
} from '../../test/test-database.ts';
import { until } from '../../test/until.ts';
import { type ConsecutiveRecords, Database, RestoredContent } from '../database/interface.ts';
import { QuorateError } from '../errors/interface.ts';
import { createNodeRuntime } from '../runtime/interface.ts';
import { membersTableSql } from '../sqlite/interface.ts';
import { BackupReader } from './backup-reader.ts';
import { BackupUploader } from './backup-uploader.ts';
import { verifyBackup } from './backup-verification.ts';
import { openObjectStore } from './open-store.ts';
import { copySnapshot, type RestoreOptions, restoreDatabase } from './restore.ts';
import { WrittenBackup } from './testing/written-backup.ts';

const insert = [{ sql: 'INSERT INTO t (v) VALUES (randomblob(100))' }];

/** A primary with one table, which transaction 1 has created. */
async function newPrimary(folder: TestFolder, name = 'shop'): Promise<Database> {
  const database = await Database.create(folder.context(name), primarySettings);
  await database.writer.transact([{ sql: 'CREATE TABLE t (id INTEGER PRIMARY KEY, v BLOB)' }]);
  return database;
}

async function write(database: Database, count: number): Promise<void> {
  for (let written = 0; written < count; written += 1) {
    await database.writer.transact(insert);
  }
}

async function* copiesOf(records: AsyncIterable<ConsecutiveRecords>): AsyncGenerator<Uint8Array> {
  for await (const { bytes } of records) {
    yield Uint8Array.from(bytes);
  }
}

interface TestRestore extends Partial<RestoreOptions> {
  readonly name?: string;
}

function restoring(folder: TestFolder, backup: BackupReader, options: TestRestore = {}): RestoreOptions {
  const { name = 'restored', point = { kind: 'latest' } } = options;
  return {
    backup,
    context: folder.context(name),
    workDirectory: path.join(folder.path, `${name}.work`),
    ...options,
    point,
  };
}

test('every transaction can be restored, with exactly the content that the database had then', async () => {
  using folder = new TestFolder();
  await using database = await newPrimary(folder);
  const backup = new WrittenBackup(database);
  const digests = [await contentDigest(database)];
  await backup.upload(database);
  await backup.snapshot(database);
  const transactions = [
    ['INSERT INTO t VALUES (5, randomblob(100000)), (6, NULL)'],
    [
      'CREATE TABLE log (what TEXT)',
      "CREATE TRIGGER noted AFTER DELETE ON t BEGIN INSERT INTO log VALUES ('-' || old.id); END",
    ],
    ['DELETE FROM t WHERE id = 5'],
    ['CREATE VIRTUAL TABLE words USING fts5(word)', "INSERT INTO words VALUES ('first'), ('second')"],
    ["DELETE FROM words WHERE word MATCH 'first'"],
    ['ALTER TABLE log ADD COLUMN at REAL DEFAULT 1.5', 'DROP TRIGGER noted', 'PRAGMA user_version = 7'],
    ['UPDATE t SET id = 9', 'DELETE FROM t'],
  ];
  for (const [index, statements] of transactions.entries()) {
    await database.writer.transact(statements.map((sql) => ({ sql })));
    digests.push(await contentDigest(database));
    if (index % 2 === 0) {
      await backup.upload(database);
    }
    if (index === 4) {
      await backup.snapshot(database);
    }
  }
  const reader = await BackupReader.open(backup.store, 'shop');
  for (const [index, expected] of digests.entries()) {
    const txId = index + 1;
    const options = restoring(folder, reader, { name: `restored-${txId}`, point: { kind: 'transaction', txId } });
    await restoreDatabase(options);
    await using restored = await Database.open(options.context);
    assert.equal(await contentDigest(restored), expected, `transaction ${txId}`);
  }
});

test('what a running database has uploaded to a folder can be restored after it is lost', async () => {
  using folder = new TestFolder();
  const runtime = createNodeRuntime();
  const key = Buffer.alloc(32, 1);
  await using store = await openObjectStore(pathToFileURL(path.join(folder.path, 'backups')).href, runtime);
  const expected = await (async () => {
    await using database = await newPrimary(folder);
    await database.writer.transact([{ sql: 'INSERT INTO t (v) VALUES (randomblob(20000000))' }]);
    await using uploader = new BackupUploader({
      database: 'shop',
      source: database.source,
      snapshots: database.snapshots,
      store,
      seal: { key },
      runtime,
      settings: { intervalMs: 10, snapshotIntervalMs: 1, retentionMs: 1_000_000 },
    });
    for (let snapshot = 1; snapshot <= 2; snapshot += 1) {
      const { snapshotAtMs } = uploader.status();
      await write(database, 5);
      await until('a new snapshot', () => uploader.status().snapshotAtMs > snapshotAtMs);
    }
    await write(database, 5);
    await uploader.flush(60_000);
    return await contentDigest(database);
  })();
  const backup = await BackupReader.open(store, 'shop', { key });
  const [first, second] = backup.content.snapshots;
  assert.ok(
    second?.parts.some(({ snapshotId }) => snapshotId === first?.id),
    'parts that did not change are shared',
  );
  assert.deepEqual((await verifyBackup(backup)).damaged, []);
  const options = restoring(folder, backup);
  await restoreDatabase(options);
  await using restored = await Database.open(options.context);
  assert.equal(await contentDigest(restored), expected);
});

test('a restored database accepts writes and has replicas, but none of the original', async () => {
  using folder = new TestFolder();
  await using database = await newPrimary(folder);
  await using oldReplica = await Database.create(folder.context('old-replica'), replicaSettings);
  await write(database, 3);
  await catchUp(database, oldReplica);
  const backup = await WrittenBackup.of(database);
  const options = restoring(folder, await BackupReader.open(backup.store, 'shop'), {
    statements: [{ sql: 'DELETE FROM t WHERE id = 1' }],
  });
  const { databaseId, newDatabaseId } = await restoreDatabase(options);
  await using restored = await Database.open(options.context);
  assert.equal(Buffer.compare(databaseId, database.databaseId as Uint8Array), 0);
  assert.equal(Buffer.compare(newDatabaseId, restored.databaseId as Uint8Array), 0);
  assert.equal(await scalar(restored, 'SELECT count(*) FROM t'), 2);
  await write(restored, 1);
  await using replica = await Database.create(folder.context('replica'), replicaSettings);
  using lease = await restored.snapshots.acquire('');
  await carrySnapshot(lease, replica);
  await replica.inbox.install(await lease.sha256());
  await write(restored, 1);
  await catchUp(restored, replica);
  assert.equal(await contentDigest(replica), await contentDigest(restored));
  await assert.rejects(catchUp(restored, oldReplica), hasCode('WRONG_DATABASE'));
  await assert.rejects(oldReplica.inbox.begin(lease.header, 0, 0), hasCode('WRONG_DATABASE'));
  // Positions that clients got from the original are not mistaken for those of the restored database.
  assert.equal(await restored.outcome({ term: 1, txId: 5 }), 'absent');
});

test('a restored database keeps the log that was applied, but replicas of the original that are behind cannot continue in it', async () => {
  using folder = new TestFolder();
  await using database = await newPrimary(folder);
  await using oldReplica = await Database.create(folder.context('old-replica'), replicaSettings);
  const backup = await WrittenBackup.of(database);
  await write(database, 2);
  await catchUp(database, oldReplica);
  await write(database, 3);
  await backup.upload(database);
  const reader = await BackupReader.open(backup.store, 'shop');
  const options = restoring(folder, reader, { point: { kind: 'transaction', txId: 5 } });
  await restoreDatabase(options);
  await using restored = await Database.open(options.context);
  assert.equal(restored.source.firstTxId(), 2);
  for (let txId = 2; txId <= 5; txId += 1) {
    assert.deepEqual(await restored.source.positionOf(txId), await database.source.positionOf(txId));
  }
  assert.equal((await restored.source.positionOf(6))?.term, 2);
  await assert.rejects(catchUp(restored, oldReplica), hasCode('WRONG_DATABASE'));

  await database.writer.transact([{ sql: membersTableSql }]);
  await backup.upload(database);
  const ofHub = restoring(folder, await BackupReader.open(backup.store, 'shop'), { name: 'hub' });
  await restoreDatabase(ofHub);
  await using hub = await Database.open(ofHub.context);
  assert.equal(hub.source.firstTxId(), 8, 'a multi-primary database keeps nothing');
});

test('a restore that was killed continues with what it had', async () => {
  using folder = new TestFolder();
  await using database = await newPrimary(folder);
  await database.writer.transact([{ sql: 'INSERT INTO t (v) VALUES (randomblob(20000000))' }]);
  const backup = await WrittenBackup.of(database);
  await write(database, 3);
  await backup.upload(database);
  await write(database, 3);
  await backup.upload(database);
  const objects = path.join(folder.path, 'objects');
  writeFileSync(objects, serialize(backup.store.objects));
  const killAt = async (key: string, isReached: (progress: { phase: string; bytes: number }) => boolean) => {
    const program = fileURLToPath(new URL('./testing/restoring.ts', import.meta.url));
    const child = spawn(process.execPath, ['--conditions=quorate-source', program, objects, folder.path, key], {
      stdio: ['ignore', 'pipe', 'inherit'],
    });
    const exited = once(child, 'exit');
    for await (const line of createInterface(child.stdout)) {
      if (isReached(JSON.parse(line))) {
        child.kill('SIGKILL');
      }
    }
    await exited;
  };
  await killAt('snapshot/000001-test/000002', ({ bytes }) => bytes === 2 ** 24);
  await killAt('log/000000000003', ({ phase }) => phase === 'transactions');
  const reader = await BackupReader.open(backup.store, 'shop');
  backup.store.reads.length = 0;
  const options = restoring(folder, reader, { workDirectory: path.join(folder.path, 'work') });
  await restoreDatabase(options);
  assert.deepEqual(
    backup.store.reads.filter((key) => key.includes('snapshot')),
    [],
  );
  await using restored = await Database.open(options.context);
  assert.equal(await contentDigest(restored), await contentDigest(database));
  assert.equal(existsSync(options.workDirectory), false);
});

test('a restore continues after the transactions that an interrupted one has applied, unless they are later', async () => {
  using folder = new TestFolder();
  await using database = await newPrimary(folder);
  const backup = await WrittenBackup.of(database);
  const digests = [await contentDigest(database)];
  for (let upload = 2; upload <= 4; upload += 1) {
    await write(database, 1);
    await backup.upload(database);
    digests.push(await contentDigest(database));
  }
  const reader = await BackupReader.open(backup.store, 'shop');
  for (const txId of [4, 2]) {
    const options = restoring(folder, reader, { name: `restored-${txId}`, point: { kind: 'transaction', txId } });
    const interrupted = new RestoredContent({ ...options.context, directory: options.workDirectory });
    const plan = await reader.plan({ kind: 'transaction', txId: 3 });
    await copySnapshot({ backup: reader, plan, clock: options.context.runtime.clock }, interrupted.inbox);
    const records = reader.records(plan.snapshot.position, plan.end);
    await interrupted.apply(copiesOf(records));
    backup.store.reads.length = 0;
    await restoreDatabase(options);
    const isRepeated = backup.store.reads.some((key) => key.endsWith('log/000000000002'));
    assert.equal(isRepeated, txId < 3);
    await using restored = await Database.open(options.context);
    assert.equal(await contentDigest(restored), digests[txId - 1]);
  }
});

test('a restore finds damage that the database had when its snapshot was made', async () => {
  using folder = new TestFolder();
  const filePath = await (async () => {
    await using intact = await newPrimary(folder);
    const numbers = 'WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 2000)';
    await intact.writer.transact([{ sql: `INSERT INTO t (v) ${numbers} SELECT randomblob(100) FROM n` }]);
    return intact.filePath;
  })();
  cpSync(folder.context('shop').directory, folder.context('twin').directory, { recursive: true });
  const file = readFileSync(filePath);
  const pageBytes = 4096;
  const middle = Math.floor(file.length / pageBytes / 2) * pageBytes;
  writeFileSync(filePath, file.fill(0, middle, middle + pageBytes));
  await using database = await Database.open(folder.context('shop'));
  const backup = await WrittenBackup.of(database);
  // The next record comes from an intact copy, because the replay check would report the damage at a write.
  await using twin = await Database.open(folder.context('twin'));
  await write(twin, 1);
  await backup.upload(twin);
  const options = restoring(folder, await BackupReader.open(backup.store, 'shop'));
  await assert.rejects(restoreDatabase(options), hasCode('DATABASE_CORRUPT'));
  assert.equal(existsSync(options.workDirectory), false);
});

test('after an error of the store, a restore continues, also to an earlier moment', async () => {
  using folder = new TestFolder();
  await using database = await newPrimary(folder);
  const backup = await WrittenBackup.of(database);
  await write(database, 3);
  await backup.upload(database);
  await write(database, 3);
  const expected = await contentDigest(database);
  await backup.upload(database);
  await write(database, 3);
  await backup.upload(database);
  const reader = await BackupReader.open(backup.store, 'shop');
  backup.store.onRead = (key) => {
    if (key.endsWith('log/000000000004')) {
      throw new Error('the network is down');
    }
  };
  const options = restoring(folder, reader);
  await assert.rejects(restoreDatabase(options), /the network is down/);
  assert.equal(Database.exists(options.context), false);
  await restoreDatabase({ ...options, point: { kind: 'transaction', txId: 7 } });
  await using restored = await Database.open(options.context);
  assert.equal(await contentDigest(restored), expected);
});

test('a restore continues with another snapshot when its own is deleted from the backup', async () => {
  using folder = new TestFolder();
  await using database = await newPrimary(folder);
  const backup = await WrittenBackup.of(database);
  await write(database, 3);
  await backup.upload(database);
  const reader = await BackupReader.open(backup.store, 'shop');
  await backup.snapshot(database);
  await backup.deleteOldest();
  const options = restoring(folder, reader);
  assert.equal((await restoreDatabase(options)).snapshot.position.txId, 4);
  await using restored = await Database.open(options.context);
  assert.equal(await contentDigest(restored), await contentDigest(database));
});

test('a restore continues from a newer snapshot when the retention time of its own has ended meanwhile', async () => {
  using folder = new TestFolder();
  await using database = await newPrimary(folder);
  const backup = await WrittenBackup.of(database);
  const { store } = backup;
  for (let upload = 0; upload < 3; upload += 1) {
    await write(database, 3);
    await backup.upload(database);
  }
  const reader = await BackupReader.open(store, 'shop');
  store.onRead = async (key) => {
    if (key.endsWith('log/000000000002')) {
      store.onRead = () => {};
      await backup.snapshot(database);
      await backup.deleteOldest();
    }
  };
  const options = restoring(folder, reader);
  assert.equal((await restoreDatabase(options)).snapshot.position.txId, 10);
  await using restored = await Database.open(options.context);
  assert.equal(await contentDigest(restored), await contentDigest(database));
});

test('a restore that fills the disk leaves the space to the other databases', async () => {
  using folder = new TestFolder();
  await using database = await newPrimary(folder);
  const backup = await WrittenBackup.of(database);
  await write(database, 3);
  await backup.upload(database);
  const options = restoring(folder, await BackupReader.open(backup.store, 'shop'));
  backup.store.onRead = (key) => {
    if (key.includes('log/')) {
      assert.equal(existsSync(options.workDirectory), true);
      throw new QuorateError('DISK_FULL', 'no space is left');
    }
  };
  await assert.rejects(restoreDatabase(options), hasCode('DISK_FULL'));
  assert.equal(existsSync(options.workDirectory), false);
});

test('a restore needs enough free space, and never replaces a database', async () => {
  using folder = new TestFolder();
  await using database = await newPrimary(folder);
  const backup = await WrittenBackup.of(database);
  const reader = await BackupReader.open(backup.store, 'shop');
  const options = restoring(folder, reader);
  const context = folder.context('restored', { minFreeBytes: Number.MAX_SAFE_INTEGER });
  await assert.rejects(restoreDatabase({ ...options, context }), hasCode('DISK_FULL'));
  assert.equal(Database.exists(context), false);
  await assert.rejects(restoreDatabase({ ...options, context: folder.context('shop') }), hasCode('DATABASE_EXISTS'));
});
