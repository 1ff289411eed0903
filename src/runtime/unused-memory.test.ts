import assert from 'node:assert/strict';
import process from 'node:process';
import { test } from 'node:test';
import { GCProfiler } from 'node:v8';
import { freeUnusedMemory, noteClosedDatabase } from './unused-memory.ts';

const rssMb = () => process.memoryUsage.rss() / 1_000_000;

/** Leaves small allocations between freed ones, as databases that are still open do. */
function fragment(): readonly Buffer[] {
  const all = Array.from({ length: 30_000 }, () => Buffer.allocUnsafeSlow(8_000).fill(1));
  return all.filter((_, index) => index % 50 === 0);
}

test('memory that was freed between other allocations goes back to the system', {
  skip: process.platform !== 'linux' || process.getBuiltinModule('node:ffi') === undefined,
}, () => {
  const before = rssMb();
  const kept = fragment();
  freeUnusedMemory();
  assert.ok(rssMb() < before + 100, `${before.toFixed(0)} MB became ${rssMb().toFixed(0)} MB`);
  assert.equal(kept.length, 600);
});

test('a busy process postpones the thorough collection after closing, which could cost a node its lease', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  let usage = { user: 5_000_000, system: 0 };
  t.mock.method(process, 'cpuUsage', () => usage);
  for (let closed = 0; closed < 100; closed += 1) {
    noteClosedDatabase();
  }
  const collections = () => profiler.stop().statistics.filter(({ gcType }) => gcType === 'MarkSweepCompact').length;
  const profiler = new GCProfiler();
  profiler.start();
  const pass = async () => {
    t.mock.timers.tick(10_000);
    // The collection waits for its turn in the budget for background work.
    for (let step = 0; step < 5; step += 1) {
      await new Promise(setImmediate);
      t.mock.timers.tick(200);
    }
  };
  await pass();
  assert.equal(collections(), 0);
  usage = { user: 1_000, system: 0 };
  profiler.start();
  await pass();
  assert.ok(collections() > 0);
});
