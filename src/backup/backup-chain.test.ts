import assert from 'node:assert/strict';
import { test } from 'node:test';
import { snapshotNeed, withoutInterim } from './backup-chain.ts';
import { retained } from './backup-content.ts';
import type { LogRun, StoredLog, StoredSnapshot } from './objects.ts';

const mebibyte = 1024 * 1024;
const gibibyte = 1024 * mebibyte;
const hourMs = 60 * 60 * 1000;

test('a new snapshot is useful when applying the log takes longer than copying the database', () => {
  const need = (sizeBytes: number, transactions: number, databaseBytes: number) =>
    snapshotNeed({ sizeBytes, transactions, databaseBytes });
  assert.equal(need(60 * mebibyte, 10, mebibyte), 'none');
  assert.equal(need(70 * mebibyte, 10, mebibyte), 'needed');
  assert.equal(need(200 * mebibyte, 200, gibibyte), 'none');
  assert.equal(need(300 * mebibyte, 300, gibibyte), 'useful');
  assert.equal(need(100 * mebibyte, 300_000, gibibyte), 'useful', 'many small transactions');
  assert.equal(need(300 * mebibyte, 300, 100 * gibibyte), 'none', 'a large database takes longer to copy');
  assert.equal(need(2 * gibibyte, 10, gibibyte), 'needed');
});

function position(txId: number, term = 1) {
  return { txId, term, hash: Uint8Array.of(term, txId) };
}

/** An upload of ten transactions. */
function log(seq: number, changes: Partial<LogRun> = {}): StoredLog {
  const after = position(10 * (seq - 1));
  const end = position(10 * seq);
  const run = { seq, after, end, followsGap: false, firstMs: 0, lastMs: 0, sizeBytes: mebibyte, ...changes };
  return { key: `log/${seq}`, sizeBytes: mebibyte, firstSeq: seq, lastSeq: seq, runs: [run] };
}

function snapshot(seq: number, changes: Partial<StoredSnapshot> = {}): StoredSnapshot {
  const sizes = { sizeBytes: mebibyte, storedBytes: mebibyte, sha256: new Uint8Array(32), parts: [] };
  return { id: `${seq}`, position: position(10 * seq), seq, atMs: seq * hourMs, ...sizes, ...changes };
}

test('of snapshots that follow each other soon, the newest and one for each interval are kept', () => {
  const seqs = Array.from({ length: 12 }, (_, index) => index + 1);
  const kept = (logs: readonly StoredLog[], intervalMs: number) =>
    withoutInterim({ logs, snapshots: seqs.map((seq) => snapshot(seq)) }, intervalMs).map(({ seq }) => seq);
  const logs = seqs.map((seq) => log(seq));
  assert.deepEqual(kept(logs, 100 * hourMs), [1, 12]);
  assert.deepEqual(kept(logs, 5 * hourMs), [1, 5, 9, 12]);
  assert.deepEqual(kept(logs, hourMs), seqs);
  const longLogs = seqs.map((seq) => log(seq, { sizeBytes: 20 * mebibyte }));
  assert.deepEqual(kept(longLogs, 100 * hourMs), [1, 4, 7, 10, 12], 'no more than a short log in between');
});

test('snapshots beside a gap are kept, because nothing else leads to the transactions after it', () => {
  const logs = [log(1), log(2), log(4, { followsGap: true }), log(5), log(6)];
  const snapshots = [1, 2, 3, 4, 6].map((seq) => snapshot(seq));
  const kept = withoutInterim({ logs, snapshots }, 100 * hourMs);
  assert.deepEqual(
    kept.map(({ seq }) => seq),
    [1, 2, 3, 6],
  );
});

test('the state before a gap is kept for the retention after the gap, however old it is', () => {
  const adoptedMs = Date.now();
  const oldMs = adoptedMs - 1000 * hourMs;
  const logs = [log(2, { lastMs: oldMs }), log(4, { followsGap: true, lastMs: adoptedMs })];
  const snapshots = [snapshot(1, { atMs: oldMs }), snapshot(3, { atMs: adoptedMs })];
  assert.deepEqual(retained({ logs, snapshots }, adoptedMs - 1), { logs, snapshots });
  assert.deepEqual(retained({ logs, snapshots }, adoptedMs), { logs: logs.slice(1), snapshots: snapshots.slice(1) });
});
