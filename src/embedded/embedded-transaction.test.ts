import assert from 'node:assert/strict';
import { test } from 'node:test';
import { hasCode, primarySettings, TestFolder } from '../../test/test-database.ts';
import { Database, defaultAckSettings } from '../database/interface.ts';
import { EmbeddedTransaction } from './embedded-transaction.ts';
import { HandleCounters } from './handle-counters.ts';

test('a rollback fails if what its transaction has read is not acknowledged, except after a failed commit', async () => {
  using folder = new TestFolder();
  const acks = { ...defaultAckSettings, level: { kind: 'sync', acks: 1 }, timeoutMs: 500 } as const;
  const context = folder.context('shop', { outputGate: true });
  await using database = await Database.create(context, { ...primarySettings, acks });
  await database.writer.transact([{ sql: 'CREATE TABLE t (id)' }], { isGated: true });
  await assert.rejects(
    new EmbeddedTransaction(await database.writer.begin(), new HandleCounters()).rollback(),
    hasCode('UNAVAILABLE'),
  );
  const transaction = new EmbeddedTransaction(await database.writer.begin(), new HandleCounters());
  await transaction.run('INSERT INTO t VALUES (1)');
  await assert.rejects(transaction.commit(), hasCode('COMMIT_IN_DOUBT'));
  await transaction.rollback();
});
