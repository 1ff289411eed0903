import assert from 'node:assert/strict';
import { readdirSync, rmSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { hasCode, primarySettings, TestFolder } from '../../../../test/test-database.ts';
import { until } from '../../../../test/until.ts';
import { defaultDatabaseLimits } from '../../../config/interface.ts';
import { Database } from '../../../database/interface.ts';
import { createNodeRuntime } from '../../../runtime/interface.ts';
import { DatabaseSpecification } from '../../basics/settings/specification.ts';
import { DatabaseBackup } from '../backup/database-backup.ts';
import { NodeBackups } from '../backup/node-backups.ts';
import type { ManagedDatabase } from '../databases/managed-database.ts';
import { BackupTester } from './backup-tester.ts';

const specification = () => new DatabaseSpecification({ name: 'shop', settings: primarySettings });

test('a backup with a missing part fails its test, and passes the next one because the part was replaced', async () => {
  using folder = new TestFolder();
  await using database = await Database.create(folder.context('shop'), primarySettings);
  await database.writer.transact([{ sql: 'CREATE TABLE t (v TEXT)' }]);
  const runtime = createNodeRuntime();
  const place = path.join(folder.path, 'backups');
  await using node = new NodeBackups(runtime, { backupTo: pathToFileURL(place).href });
  const backup = new DatabaseBackup({ specification, node, isStreaming: () => false, isCreationPending: () => false });
  await using _end = { [Symbol.asyncDispose]: () => backup.close({ flushes: false }) };
  backup.update(database);
  await until('the backup has begun', () => backup.uploadersByTarget.size === 1);
  const opened = { openDatabase: database, require: () => database, use: (request: () => unknown) => request() };
  const managed = { name: 'shop', backup, ...opened } as unknown as ManagedDatabase;
  await using tester = new BackupTester({
    runtime,
    seal: {},
    limits: defaultDatabaseLimits,
    schedule: undefined,
    lastRunPath: '',
    nodeId: 'one',
    peers: { forward: async () => undefined },
    databases: { list: () => [managed], get: () => managed },
    newWorkPath: () => path.join(folder.path, 'work'),
  });
  const run = () => tester.test('shop', () => {}, new AbortController().signal);
  const failure = () => backup.status()[0]?.lastTest?.failure?.code;
  for (const uploader of backup.uploadersByTarget.values()) {
    await uploader.flush(60_000);
  }
  const { snapshotAtMs } = backup.status()[0] ?? assert.fail();
  for (const name of readdirSync(place, { recursive: true, encoding: 'utf8' })) {
    /snapshot\/.*\/\d+$/.test(name) && rmSync(path.join(place, name));
  }
  await assert.rejects(run(), hasCode('BACKUP_CORRUPT'));
  assert.equal(failure(), 'BACKUP_CORRUPT');

  await until('a new snapshot', () => backup.status()[0]?.snapshotAtMs !== snapshotAtMs);
  await run();
  assert.equal(failure(), undefined);
});

test('the result of a test does not count for a database that has replaced the tested one', async () => {
  using folder = new TestFolder();
  await using tested = await Database.create(folder.context('tested'), primarySettings);
  await using current = await Database.create(folder.context('current'), primarySettings);
  const target = pathToFileURL(path.join(folder.path, 'backups')).href;
  await using node = new NodeBackups(createNodeRuntime(), { backupTo: target });
  const backup = new DatabaseBackup({ specification, node, isStreaming: () => false, isCreationPending: () => false });
  await using _end = { [Symbol.asyncDispose]: () => backup.close({ flushes: false }) };
  backup.update(current);
  const outcome = {
    atMs: 1,
    txId: 1,
    nodeId: 'one',
    verdict: { kind: 'matches', snapshot: { txId: 1, atMs: 1 } },
  } as const;
  await backup.recordTest(tested, target, outcome);
  assert.equal(backup.status()[0]?.lastTest, undefined);
  await backup.recordTest(current, target, outcome);
  assert.equal(backup.status()[0]?.lastTest?.txId, 1);
});
