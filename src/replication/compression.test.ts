import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { test } from 'node:test';
import type { ReplicationSource } from '../database/interface.ts';
import { encodeRecord } from '../log/testing/sample-log.ts';
import { estimateLogCompressionRatio } from './compression.ts';

/** A log of 100 transactions with these operations. */
function logOf(operationsOf: (txId: number) => Uint8Array) {
  const reads: number[] = [];
  const read = async (txId: number) => {
    reads.push(txId);
    const fields = { txId, term: 1, timeMs: 0, timeCounter: 0, origin: 0n, schemaHash: 0n };
    const { bytes } = encodeRecord({ ...fields, operations: operationsOf(txId) }, new Uint8Array(32));
    return { bytes, firstTxId: txId, lastTxId: txId };
  };
  return { reads, source: { exportableTxId: () => 100, read } as Partial<ReplicationSource> as ReplicationSource };
}

test('the size of a compressed log is estimated from samples of all of it', async () => {
  const { source, reads } = logOf((txId) => (txId > 60 ? randomBytes(10_000) : new Uint8Array(10_000)));
  const share = await estimateLogCompressionRatio(source, 20);
  assert.ok(share > 0.45 && share < 0.55, `${share}`);
  assert.deepEqual([reads[0], reads.at(-1)], [21, 91]);
  assert.equal(await estimateLogCompressionRatio(source, 100), 1);
});

test('few large transactions are enough for an estimate', async () => {
  const { source, reads } = logOf(() => new Uint8Array(5_000_000));
  assert.ok((await estimateLogCompressionRatio(source, 0)) < 0.01);
  assert.equal(reads.length, 1);
});
