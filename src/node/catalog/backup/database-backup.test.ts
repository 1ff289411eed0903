import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { primarySettings, TestFolder } from '../../../../test/test-database.ts';
import { until } from '../../../../test/until.ts';
import { BackupReader, readZoneRule } from '../../../backup/interface.ts';
import { Database } from '../../../database/interface.ts';
import { createNodeRuntime } from '../../../runtime/interface.ts';
import { DatabaseSpecification } from '../../basics/settings/specification.ts';
import { DatabaseBackup } from './database-backup.ts';
import { NodeBackups } from './node-backups.ts';

test('a backup gets its zones before any data, keeps the latest, and does not take damaged ones for none', async (t) => {
  using folder = new TestFolder();
  await using database = await Database.create(folder.context('shop'), primarySettings);
  await database.writer.transact([{ sql: 'CREATE TABLE t (v TEXT)' }]);
  const directory = path.join(folder.path, 'backups');
  await using node = new NodeBackups(createNodeRuntime(), { backupTo: pathToFileURL(directory).href });
  const store = await node.targetStores.open(pathToFileURL(directory).href);
  const specification = () => new DatabaseSpecification({ name: 'shop', settings: primarySettings });
  const backup = new DatabaseBackup({ specification, node, isStreaming: () => false, isCreationPending: () => false });
  await using _end = { [Symbol.asyncDispose]: () => backup.close({ flushes: false }) };
  const storedZones = async () => (await readZoneRule((await BackupReader.open(store, 'shop')).folder))?.zones;
  const zonesAfter = async (zones: string[], changedAtMs: number) => {
    await database.updateSettings({ ...database.settings, zoneRule: { zones, changedAtMs } });
    backup.update(database);
    await until('the database may become idle', () => !backup.needsOpenDatabase);
    return await storedZones();
  };
  const create = store.create.bind(store);
  const keys: string[] = [];
  let failures = 2;
  t.mock.method(store, 'create', async (key: string, content: Uint8Array) => {
    if (key.includes('/zones/') && failures > 0) {
      failures -= 1;
      throw new Error('the store is busy');
    }
    keys.push(key);
    return await create(key, content);
  });

  assert.deepEqual(await zonesAfter(['eu'], 0), ['eu']);
  assert.match(keys[0] ?? '', /zones/);
  assert.deepEqual(await zonesAfter(['de'], 20), ['de']);
  assert.deepEqual(await zonesAfter(['us'], 10), ['de']);
  assert.deepEqual(await zonesAfter([], 30), []);
  writeFileSync(path.join(directory, keys.findLast((key) => key.includes('/zones/')) ?? ''), 'damaged');
  await assert.rejects(storedZones(), { code: 'BACKUP_CORRUPT' });
});
