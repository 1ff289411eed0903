import assert from 'node:assert/strict';
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, statfsSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { hasCode, primarySettings, TestFolder } from '../../../../test/test-database.ts';
import { openObjectStore } from '../../../backup/interface.ts';
import { WrittenBackup } from '../../../backup/testing/written-backup.ts';
import { defaultDatabaseLimits } from '../../../config/interface.ts';
import { Database } from '../../../database/interface.ts';
import { siblingModule } from '../../../runtime/interface.ts';
import { restoreForTest, type TestRestoreRequest } from './test-restore.ts';

const { signal } = new AbortController();

/** A database with a backup in a folder, and the request to restore it. */
async function backedUp(
  folder: TestFolder,
): Promise<{ readonly request: TestRestoreRequest; readonly digest: Uint8Array }> {
  const context = folder.context('shop');
  await using database = await Database.create(context, primarySettings);
  await database.writer.transact([{ sql: 'CREATE TABLE t (v TEXT)' }]);
  await database.writer.transact([{ sql: "INSERT INTO t VALUES ('a')" }]);
  const target = pathToFileURL(path.join(folder.path, 'backups')).href;
  await using store = await openObjectStore(target, context.runtime);
  for (const [key, object] of (await WrittenBackup.of(database)).store.objects) {
    await store.create(key, object);
  }
  const directory = path.join(folder.path, 'work');
  mkdirSync(directory);
  const databaseId = Buffer.from(database.databaseId ?? []).toString('hex');
  const { txId, digest } = await database.digest();
  const request = { target, database: 'shop', databaseId, key: undefined, txId, directory };
  return { request: { ...request, limits: defaultDatabaseLimits }, digest };
}

test('a test restore has the content of the database, leaves no files, and keeps more space free than databases need', async () => {
  using folder = new TestFolder();
  const { request, digest } = await backedUp(folder);
  assert.deepEqual(Buffer.from((await restoreForTest(request, signal)).digest), Buffer.from(digest));
  assert.equal(existsSync(request.directory), false);

  const { bavail, bsize } = statfsSync(folder.path);
  const limits = { ...request.limits, minFreeBytes: Math.ceil(0.7 * bavail * bsize) };
  mkdirSync(request.directory);
  await assert.rejects(restoreForTest({ ...request, limits }, signal), hasCode('DISK_FULL'));
  assert.equal(existsSync(request.directory), false);
});

test('when the server is killed, its test restore ends at once, whatever its threads are doing', async () => {
  const child = fork(fileURLToPath(siblingModule('test-restore-main', import.meta.url)), { serialization: 'advanced' });
  const exited = once(child, 'exit');
  child.send({ target: 'none', limits: {} });
  // It listens now.
  await once(child, 'message');
  child.disconnect();
  assert.deepEqual(await exited, [null, 'SIGKILL']);
});
