import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LoadingAllowance } from './long-work.ts';

test('values earn a transaction time only in writes, only what it has used, and not for ever', () => {
  const allowance = new LoadingAllowance(1_000);
  const parameters = ['x'.repeat(1_000_000)];
  assert.equal(allowance.earn({ sql: 'SELECT ?', parameters }, 500), 0);
  const earned = Array.from({ length: 200 }, () => allowance.earn({ sql: 'UPDATE t SET a = ?', parameters }, 500));
  assert.deepEqual(earned, [...Array(120).fill(500), ...Array(80).fill(0)]);
});
