import assert from 'node:assert/strict';
import process from 'node:process';
import { test } from 'node:test';
import { GCProfiler } from 'node:v8';
import { until } from '../../test/until.ts';
import { backgroundWork } from './background-work.ts';
import { noteClosedDatabase } from './unused-memory.ts';

const rssMb = () => process.memoryUsage.rss() / 1_000_000;

/** Leaves small allocations between freed ones, as databases that are still open do. */
function fragment(): readonly Buffer[] {
  const all = Array.from({ length: 30_000 }, () => Buffer.allocUnsafeSlow(8_000).fill(1));
  return all.filter((_, index) => index % 50 === 0);
}

test('after closing databases, memory goes back to the system without a long pause, which could cost a node its lease', {
  skip: process.platform !== 'linux' || process.getBuiltinModule('node:ffi') === undefined,
}, async (t) => {
  const before = rssMb();
  const kept = fragment();
  const profiler = new GCProfiler();
  t.mock.timers.enable({ apis: ['setTimeout'] });
  for (let closed = 0; closed < 100; closed += 1) {
    noteClosedDatabase();
  }
  profiler.start();
  t.mock.timers.tick(10_000);
  t.mock.timers.reset();
  await until('the collection has ended', () => backgroundWork.totals.get('garbage-collection')?.count === 1);
  const steps = profiler.stop().statistics.map(({ gcType }) => gcType);
  const major = steps.filter((step) => step === 'IncrementalMarking' || step === 'MarkSweepCompact');
  assert.deepEqual(major.slice(-2), ['IncrementalMarking', 'MarkSweepCompact']);
  await until(
    () => `${rssMb().toFixed(0)} MB shrink to ${before.toFixed(0)} MB`,
    () => rssMb() < before + 100,
  );
  assert.equal(kept.length, 600);
});
