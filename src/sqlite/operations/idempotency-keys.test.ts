import assert from 'node:assert/strict';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { createInternalTables, idempotencyKeyTable } from '../tables/internal-schema.ts';
import { IdempotencyKeys, idempotencyWindowMs } from './idempotency-keys.ts';

test('the keys of a burst expire in portions, so that no write deletes all of them', () => {
  using db = new DatabaseSync(':memory:');
  createInternalTables(db);
  const keys = new IdempotencyKeys(db);
  let txId = 0;
  const add = (count: number, timeMs: number) => {
    for (const last = txId + count; txId < last; txId += 1) {
      keys.add({ key: `key ${txId}`, txId, term: 1, timeMs });
    }
  };
  const expiredCount = () => db.prepare(`SELECT count(*) AS n FROM ${idempotencyKeyTable} WHERE at_ms = 0`).get()?.n;
  add(10_000, 0);
  add(1_000, idempotencyWindowMs + 1);
  assert.equal(expiredCount(), 6_000);
  assert.equal(keys.find('key 9999', idempotencyWindowMs + 1), undefined);
  add(2_000, idempotencyWindowMs + 1);
  assert.equal(expiredCount(), 0);
  assert.equal(keys.find('key 10000', idempotencyWindowMs + 1)?.txId, 10_000);
});
