import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { pretendPlatform } from '../../../test/platform.ts';
import { ScratchFolder } from '../../runtime/interface.ts';
import { openDatabaseFile } from './database-file.ts';
import { SharedFile } from './shared-file.ts';

function fullFsyncOf(db: DatabaseSync): unknown[] {
  return ['fullfsync', 'checkpoint_fullfsync'].map((name) => db.prepare(`PRAGMA ${name}`).get()?.[name]);
}

test('on macOS, databases and the file of the local coordinator are synced through the cache of the drive', (t) => {
  using folder = ScratchFolder.create();
  pretendPlatform(t, 'darwin');
  using db = openDatabaseFile(folder.file('database'));
  assert.deepEqual(fullFsyncOf(db), [1, 1]);
  const exec = t.mock.method(DatabaseSync.prototype, 'exec');
  using _shared = SharedFile.open(folder.file('shared'));
  assert.deepEqual(fullFsyncOf(exec.mock.calls[0]?.this as DatabaseSync), [1, 1]);
});

test('on macOS, opening a file does not read it yet, as on other systems', (t) => {
  using folder = ScratchFolder.create();
  pretendPlatform(t, 'darwin');
  writeFileSync(folder.file('text'), 'not a database'.repeat(100));
  using db = openDatabaseFile(folder.file('text'), { readOnly: true });
  assert.throws(() => db.exec('PRAGMA schema_version'), /not a database/);
});
