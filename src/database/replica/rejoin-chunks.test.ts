/** Two histories fork among the chunks of a transaction: one node has committed it, and its successor has only the first chunks. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { catchUp, primarySettings, replicaSettings, TestFolder } from '../../../test/test-database.ts';
import { Database } from '../database.ts';

const limits = { chunkThresholdBytes: 4096 };
const commonTxId = 5;

async function forkAmongChunks(folder: TestFolder, stack: AsyncDisposableStack) {
  const whole = stack.use(await Database.create(folder.context('whole', limits), primarySettings));
  const partial = stack.use(await Database.create(folder.context('partial', limits), replicaSettings));
  await whole.writer.transact([{ sql: 'CREATE TABLE t (id INTEGER PRIMARY KEY, v)' }]);
  await catchUp(whole, partial);
  const sql =
    'WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 100) INSERT INTO t SELECT i, zeroblob(100) FROM n';
  const { txId: lastTxId } = (await whole.writer.transact([{ sql }])).position;
  const copy = async (from: number, through: number, { commit, term }: { commit: number; term: number }) => {
    for (let txId = from; txId <= through; txId += 1) {
      await partial.sink.append(Uint8Array.from((await whole.source.read(txId, 1)).bytes), commit, term);
    }
  };
  await copy(2, commonTxId, { commit: 1, term: 1 });
  await partial.updateSettings({ ...primarySettings, term: 2 });
  await partial.writer.transact([{ sql: "INSERT INTO t VALUES (1000, 'later')" }]);
  return { whole, partial, lastTxId, copy };
}

test('the node with the first chunks goes back to the state before them, and applies the whole transaction', async () => {
  using folder = new TestFolder();
  await using stack = new AsyncDisposableStack();
  const { partial, lastTxId, copy } = await forkAmongChunks(folder, stack);
  await partial.updateSettings(replicaSettings);
  assert.equal((await partial.rejoin({ commonTxId, mayRewind: true })).snapshot, false);
  assert.equal(partial.positions().applied, 1);
  await copy(commonTxId + 1, lastTxId, { commit: lastTxId, term: 3 });
  await partial.waitFor(lastTxId, 60_000);
});

test('the node that has committed the transaction saves all of it', async () => {
  using folder = new TestFolder();
  await using stack = new AsyncDisposableStack();
  const { whole } = await forkAmongChunks(folder, stack);
  await whole.updateSettings(replicaSettings);
  const { file, transactions } = await whole.rejoin({ commonTxId, mayRewind: true });
  assert.deepEqual([readFileSync(file, 'utf8').match(/"insert"/g)?.length, transactions], [100, 1]);
});
