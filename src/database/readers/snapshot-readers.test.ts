import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { createNodeRuntime } from '../../runtime/interface.ts';
import { PrimaryConnection } from '../../sqlite/interface.ts';
import { ManualTimers } from '../testing/manual-timers.ts';
import { type SnapshotLimits, SnapshotReaders, type SnapshotReadersOptions } from './snapshot-readers.ts';

const endless = { sql: 'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT count(*) FROM n' };
const limits: SnapshotLimits = { timeoutMs: 60_000, maxBytes: 1_000_000, idleTimeoutMs: 60_000 };

function setUp(t: TestContext, options: Partial<SnapshotReadersOptions> = {}) {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-snapshots-'));
  const runtime = options.runtime ?? createNodeRuntime();
  const readers = new SnapshotReaders({ maxProcesses: 2, idleTimeoutMs: 60_000, ...options, runtime });
  t.after(async () => {
    await readers[Symbol.asyncDispose]();
    rmSync(directory, { recursive: true });
  });
  const file = path.join(directory, 'a.sqlite');
  PrimaryConnection.open(file).close();
  const pin = (changes: Partial<SnapshotLimits> = {}) => readers.pin(file, { ...limits, ...changes });
  return { readers, pin };
}

test('a snapshot is pinned also at the moment when an idle process ends', async (t) => {
  const timers = new ManualTimers();
  const { pin } = setUp(t, { runtime: { ...createNodeRuntime(), timers }, idleTimeoutMs: 1_234 });
  (await pin()).release();
  assert.equal(timers.fire(1_234), 1);
  const snapshot = await pin();
  assert.deepEqual((await snapshot.query({ sql: 'SELECT 1' }, { bigint: false })).rows, [[1]]);
});

test('a snapshot is pinned also at the moment when a process is stopped for a long query', async (t) => {
  const { pin } = setUp(t, { maxProcesses: 1 });
  const slow = await pin({ timeoutMs: 300 });
  const late = pin();
  await assert.rejects(slow.query(endless, { bigint: false }), { code: 'QUERY_TIMEOUT' });
  const next = await pin();
  assert.deepEqual((await next.query({ sql: 'SELECT 1' }, { bigint: false })).rows, [[1]]);
  await late;
});

test('a snapshot is pinned in a process that runs no long query', async (t) => {
  const { pin } = setUp(t);
  const slow = await pin();
  const other = await pin();
  const running = slow.query(endless, { bigint: false });
  running.catch(() => {});
  // More snapshots, so that the busy process is the one that has the fewest.
  const others = [await pin(), await pin()];
  for (const snapshot of [other, ...others]) {
    assert.deepEqual((await snapshot.query({ sql: 'SELECT 1' }, { bigint: false })).rows, [[1]]);
  }
});

test('what waits behind a long query is sent away when another process is free', async (t) => {
  const { pin } = setUp(t);
  const slow = await pin();
  await pin();
  const behind = await pin();
  slow.query(endless, { bigint: false }).catch(() => {});
  await assert.rejects(behind.query({ sql: 'SELECT 1' }, { bigint: false }), { code: 'TRANSACTION_CLOSED' });
});

test('the snapshots of one user leave room for others', async (t) => {
  const { pin, readers } = setUp(t, { maxPinned: 3, maxPinnedByUser: 2 });
  const own = [await pin({ user: 'greedy' }), await pin({ user: 'greedy' })];
  await assert.rejects(pin({ user: 'greedy' }), { code: 'OVERLOADED', message: /per user/ });
  await pin({ user: 'modest' });
  assert.deepEqual([readers.pinnedCount, readers.mostPinnedByUser], [3, 2]);
  await assert.rejects(pin({ user: 'modest' }), { code: 'OVERLOADED', message: /limit of 3 read transactions/ });
  own[0]?.release();
  await pin({ user: 'greedy' });
});

test('the long queries of one user keep no other from reading a snapshot', async (t) => {
  const { pin } = setUp(t);
  const long = await Promise.all([pin({ user: 'greedy' }), pin({ user: 'greedy' }), pin({ user: 'greedy' })]);
  for (const snapshot of long) {
    snapshot.query(endless, { bigint: false }).catch(() => {});
  }
  const snapshot = await pin({ user: 'modest' });
  assert.deepEqual((await snapshot.query({ sql: 'SELECT 1' }, { bigint: false })).rows, [[1]]);
});
