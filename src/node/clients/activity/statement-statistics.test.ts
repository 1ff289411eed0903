import assert from 'node:assert/strict';
import { test } from 'node:test';
import { longText, retainedHeapMb } from '../../../../test/retained-heap.ts';
import type { StatementResult } from '../../../sqlite/interface.ts';
import type { SqlSource } from './running-sql.ts';
import { StatementStatistics } from './statement-statistics.ts';

function statistics() {
  let nowMs = 0;
  const counted = new StatementStatistics({ nowMs: () => nowMs, monotonicMs: () => nowMs });
  /** Counts a statement that took some milliseconds, and waited for some others. */
  const run = (sql: string, elapsedMs: number, { name = 'shop', user = 'ada', waitedMs = 0, rows = 1 } = {}) => {
    const sinceMs = nowMs;
    nowMs += elapsedMs + waitedMs;
    const source: SqlSource = { name, identity: { user, isNode: false }, client: {} };
    const result: StatementResult = {
      columns: [],
      columnTypes: [],
      rows: [],
      lastInsertRowid: 0n,
      changes: rows,
      elapsedMs,
    };
    counted.recordAnswered({ source, statements: [{ sql }], startedAtMs: sinceMs }, [result]);
  };
  return { counted, run };
}

test('statements that differ in values are one, for each database and user', () => {
  const { counted, run } = statistics();
  for (let id = 0; id < 100; id += 1) {
    run(`SELECT * FROM item WHERE id = ${id} AND name = 'it''s ${id}'`, id === 50 ? 400 : 2, { waitedMs: 1 });
    run('SELECT  * FROM item WHERE id = ? AND name = ?', 1, { user: 'bob' });
  }
  run('SELECT * FROM item WHERE id = 5 AND name = ?2', 1, { name: 'other' });
  const [first, second, third, ...more] = counted.list();
  assert.deepEqual(more, []);
  const sql = 'SELECT * FROM item WHERE id = ? AND name = ?';
  assert.deepEqual(
    [first, second, third].map((one) => [one?.database, one?.user, one?.sql, one?.count, one?.rows, one?.totalMs]),
    [
      ['shop', 'ada', sql, 100, 100, 598],
      ['shop', 'bob', sql, 100, 100, 100],
      ['other', 'ada', sql, 1, 1, 1],
    ],
  );
  assert.deepEqual([first?.waitedMs, first?.maxMs], [100, 400]);
  assert.ok(first !== undefined && first.p99Ms >= 2 && first.p99Ms <= 2.5, String(first?.p99Ms));
});

test('the 99th percentile is at most a quarter too high', () => {
  for (const elapsedMs of [0, 0.001, 0.003, 0.004, 0.07, 1, 3.3, 999, 30_000, 200_000]) {
    const { counted, run } = statistics();
    run('SELECT 1', elapsedMs);
    run('SELECT 1', 1_000_000);
    for (let i = 0; i < 200; i += 1) {
      run('SELECT 1', elapsedMs);
    }
    const [{ p99Ms } = { p99Ms: Number.NaN }] = counted.list();
    const limit = Math.max(elapsedMs, 0.001) * 1.25 + 0.001;
    assert.ok(elapsedMs > 130_000 || (p99Ms >= elapsedMs && p99Ms <= limit), `${elapsedMs}: ${p99Ms}`);
  }
});

test('memory stays bounded, and what takes the most time stays', () => {
  const { counted, run } = statistics();
  run('SELECT slow', 1_000);
  for (let i = 0; i < 20_000; i += 1) {
    run(`SELECT c${i} FROM item`, 0.1);
  }
  run('SELECT slow', 1_000);
  const listed = counted.list();
  assert.ok(listed.length <= 2_000);
  assert.deepEqual([listed[0]?.sql, listed[0]?.count], ['SELECT slow', 2]);
  assert.ok(listed.some(({ sql }) => sql === 'SELECT c19999 FROM item'));
});

test('only the beginning of a long statement stays in memory', async () => {
  const { counted, run } = statistics();
  const retainedMb = await retainedHeapMb((id) => run(longText(`INSERT INTO document VALUES (${id}, '`, "')"), 1));
  assert.ok(retainedMb < 20, `${retainedMb} MB`);
  assert.equal(counted.list()[0]?.count, 100);
});
