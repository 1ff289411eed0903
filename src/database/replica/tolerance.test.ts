import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { TestFolder } from '../../../test/test-database.ts';
import { createNodeRuntime } from '../../runtime/interface.ts';
import { MismatchTolerance } from './repair.ts';

const row = { table: 't', key: { id: 1 }, before: { v: 'wrong' }, after: null };

function begin(directory: string) {
  let nowMs = 0;
  const { files, clock } = createNodeRuntime();
  const tolerance = new MismatchTolerance({
    files,
    clock: { ...clock, nowMs: () => clock.nowMs(), monotonicMs: () => nowMs },
    directory,
  });
  const leaseMs = tolerance.renew();
  return { tolerance, leaseMs, at: (ms: number) => (nowMs = ms) };
}

test('a repair that is heard of again goes on, and one that has gone ends as a divergence when rows were tolerated', () => {
  using folder = new TestFolder();
  const { tolerance, leaseMs, at } = begin(folder.path);
  tolerance.recordToleratedRow(7, row);
  tolerance.sync();
  at(leaseMs - 1);
  tolerance.endIfExpired();
  tolerance.renew();
  at(2 * leaseMs - 2);
  tolerance.endIfExpired();
  assert.equal(tolerance.isActive, true);
  at(2 * leaseMs - 1);
  assert.throws(() => tolerance.endIfExpired(), { code: 'DIVERGED' });
  assert.equal(tolerance.isActive, false);
  assert.deepEqual(readdirSync(path.join(folder.path, 'saved')), ['repaired-7.jsonl']);
});

test('a repair ends well when a comparison has found nothing, or when it has tolerated nothing', () => {
  using folder = new TestFolder();
  const first = begin(folder.path).tolerance;
  first.recordToleratedRow(7, row);
  first.end('equal');
  const { tolerance, leaseMs, at } = begin(folder.path);
  at(leaseMs);
  tolerance.endIfExpired();
  assert.equal(tolerance.isActive, false);
});
