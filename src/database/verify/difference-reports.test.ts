import assert from 'node:assert/strict';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { catchUp, primarySettings, replicaSettings, TestFolder } from '../../../test/test-database.ts';
import { until } from '../../../test/until.ts';
import { Database } from '../database.ts';

test('a comparison sets and clears the report of a replica, but not after that has stopped', async () => {
  using folder = new TestFolder();
  await using primary = await Database.create(folder.context('primary'), primarySettings);
  await primary.writer.transact([{ sql: 'CREATE TABLE t (id INTEGER PRIMARY KEY)' }]);
  const context = folder.context('replica');
  {
    await using replica = await Database.create(context, replicaSettings);
    await catchUp(primary, replica);
  }
  {
    using connection = new DatabaseSync(path.join(folder.path, 'replica', 'content-1', 'data.sqlite'));
    connection.exec('INSERT INTO t VALUES (1)');
  }
  await using replica = await Database.open(context);
  const report = () => replica.differences.ownReport?.message;
  replica.recordComparison('has another row');
  assert.equal(report(), 'has another row');
  replica.recordComparison(undefined);
  assert.equal(report(), undefined);

  const { position } = await primary.writer.transact([{ sql: 'INSERT INTO t VALUES (1)' }]);
  const { bytes } = await primary.source.read(position.txId, 1024);
  await replica.sink.append(Uint8Array.from(bytes), position.txId, position.term);
  await until('the replica has stopped', () => replica.failure() !== undefined);
  for (const difference of ['has another row', undefined]) {
    replica.recordComparison(difference);
    assert.match(report() ?? '', /^has stopped after transaction 1/);
  }
});
