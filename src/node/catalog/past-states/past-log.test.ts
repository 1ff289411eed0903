import assert from 'node:assert/strict';
import { test } from 'node:test';
import { primarySettings, TestFolder } from '../../../../test/test-database.ts';
import { Database } from '../../../database/interface.ts';
import { firstUndatedCounter, type LogRecord } from '../../../log/interface.ts';
import { createNodeRuntime } from '../../../runtime/interface.ts';
import { PastLog } from './past-log.ts';
import type { PastSource } from './types.ts';

test('the state at a time is refused if its last transaction was written while the clock was not set', async (t) => {
  using folder = new TestFolder();
  await using database = await Database.create(folder.context('shop'), primarySettings);
  await database.writer.transact([{ sql: 'CREATE TABLE t (id INTEGER PRIMARY KEY)' }]);
  using log = new PastLog({ file: database.filePath } as PastSource, createNodeRuntime());
  const record = (await log.record(log.appliedPosition.txId)) as LogRecord;
  assert.equal(await log.txIdOfStateAt(record.timeMs), record.txId);
  for (const wrong of [{ timeMs: 5_000 }, { timeCounter: firstUndatedCounter }]) {
    t.mock.method(log, 'record', async () => ({ ...record, ...wrong }));
    await assert.rejects(log.txIdOfStateAt(record.timeMs), /the clock was wrong/);
  }
});
