import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DirectConnectionBudget, maxConnectionsWhenNotBusy, maxDirectConnections } from './direct-budget.ts';

test('beyond the first few, only busy databases get a direct connection, and unused ones give way to them', () => {
  let nowMs = 0;
  const budget = new DirectConnectionBudget({ nowMs: () => nowMs, monotonicMs: () => nowMs });
  const admitted = (options: { readonly isBusy: boolean }) =>
    Array.from({ length: 100 }, () => {
      const connection = {
        hasEnded: false,
        usedAtMs: nowMs,
        end: () => void Object.assign(connection, { hasEnded: true }),
      };
      return connection;
    }).filter((connection) => budget.admit(connection, options));
  const quiet = admitted({ isBusy: false });
  const busy = admitted({ isBusy: true });
  assert.deepEqual(
    [quiet.length, busy.length],
    [maxConnectionsWhenNotBusy, maxDirectConnections - maxConnectionsWhenNotBusy],
  );
  nowMs = 60_000;
  for (const connection of busy) {
    connection.usedAtMs = nowMs;
  }
  assert.equal(admitted({ isBusy: false }).length, 0);
  assert.equal(admitted({ isBusy: true }).length, maxConnectionsWhenNotBusy);
  assert.ok(quiet.every(({ hasEnded }) => hasEnded) && !busy.some(({ hasEnded }) => hasEnded));
});
