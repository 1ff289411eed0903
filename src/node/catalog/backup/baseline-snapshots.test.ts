import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { primarySettings, TestFolder } from '../../../../test/test-database.ts';
import { until } from '../../../../test/until.ts';
import { BackupReader } from '../../../backup/interface.ts';
import { WrittenBackup } from '../../../backup/testing/written-backup.ts';
import { Database } from '../../../database/interface.ts';
import { createNodeRuntime } from '../../../runtime/interface.ts';
import { DatabaseSpecification } from '../../basics/settings/specification.ts';
import { DatabaseBackup } from './database-backup.ts';
import { NodeBackups } from './node-backups.ts';
import { TargetBackup } from './target-backup.ts';

test('the snapshot after an upgrade waits for its turn without writing, and is made after the next opening if the database closes first', async () => {
  using folder = new TestFolder();
  await using database = await Database.create(folder.context('shop'), primarySettings);
  await database.writer.transact([{ sql: 'CREATE TABLE t (v TEXT)' }]);
  const target = pathToFileURL(path.join(folder.path, 'backups')).href;
  await using node = new NodeBackups(createNodeRuntime(), { backupTo: target });
  const store = await node.targetStores.open(target);
  // Its manifest is as earlier versions write it.
  for (const [key, object] of (await WrittenBackup.of(database)).store.objects) {
    await store.create(key, object);
  }
  const snapshots = async () =>
    (await BackupReader.open(store, 'shop')).content.snapshots.map(({ position }) => position.txId);
  const specification = () => new DatabaseSpecification({ name: 'shop', settings: primarySettings });
  const backup = new DatabaseBackup({ specification, node, isStreaming: () => false, isCreationPending: () => false });
  await using _end = { [Symbol.asyncDispose]: () => backup.close({ flushes: false }) };
  const electionFindsBaseline = async () => {
    const elected = new TargetBackup({
      node,
      database,
      target,
      uploads: false,
      acknowledges: false,
      knownContent: (await BackupReader.open(store, 'shop')).newest,
      isLogAudited: () => true,
      beforeUpload: () => Promise.resolve(),
      previousBackupsEnded: Promise.resolve(),
    });
    await elected.end({ flushes: false });
    return elected.hasKnownBaseline;
  };
  assert.equal(await electionFindsBaseline(), false);

  {
    using _otherDatabase = await node.baselineSlots.acquire(1);
    backup.update(database);
    await until('it waits', () => node.baselineSlots.waiting === 1 && backup.status()[0]?.state === 'current');
    assert.equal(backup.needsOpenDatabase, true);
    await backup.close({ flushes: true });
    assert.deepEqual([node.baselineSlots.waiting, database.positions().commit, await snapshots()], [0, 1, [1]]);
  }
  backup.update(database);
  await until('the database may become idle', async () => (await snapshots()).length > 1 && !backup.needsOpenDatabase);
  assert.deepEqual(await snapshots(), [1, 2]);
  assert.equal(await electionFindsBaseline(), true);
});
