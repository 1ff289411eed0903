import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SimulatedRuntime } from '../../test/simulation/simulated-runtime.ts';
import { BackgroundWork, maxDeferralMs, maxWaitingJobs } from './background-work.ts';

/** @param load the cores that the process keeps busy */
function node({ cores = 2, load = 1 } = {}) {
  const time = new SimulatedRuntime();
  const work = new BackgroundWork({ runtime: time.runtime, cores, processorMs: () => time.nowMs * load });
  return { time, work };
}

/** Runs routine jobs of 100 ms in several loops for ten minutes. Returns the share of the time in which one ran. */
async function routineShare(options: Parameters<typeof node>[0]): Promise<number> {
  const { time, work } = node(options);
  let running = 0;
  const loop = async () => {
    for (;;) {
      using _job = await work.awaitTurn('comparison');
      running += 1;
      assert.equal(running, 1);
      await time.runtime.timers.sleep(100);
      running -= 1;
    }
  };
  await Promise.race([loop(), loop(), loop(), time.pass(600_000)]);
  return (work.totals.get('comparison')?.durationMs ?? 0) / time.nowMs;
}

test('routine jobs run one at a time, and use a twentieth of the cores', async () => {
  assert.equal((await routineShare({ cores: 2 })).toFixed(1), '0.1');
  assert.equal((await routineShare({ cores: 8 })).toFixed(1), '0.4');
});

test('a routine job that only waits for another node uses up no share', async () => {
  assert.ok((await routineShare({ load: 0 })) > 0.9);
});

test('a routine job waits for awaited work, but not forever', async () => {
  const { time, work } = node();
  const beganAtMs: number[] = [];
  const routine = async () => {
    using _job = await work.awaitTurn('comparison');
    beganAtMs.push(time.nowMs);
  };
  const short = await work.acquire('file');
  const first = routine();
  await time.pass(5_000);
  assert.deepEqual(beganAtMs, []);
  short[Symbol.dispose]();
  await time.pass(1_000);
  await first;
  using _long = work.begin('snapshot');
  void routine();
  await time.pass(2 * maxDeferralMs);
  assert.deepEqual(beganAtMs, [5_200, 6_000 + maxDeferralMs]);
});

test('a routine job waits while timers are late', async () => {
  const { time, work } = node();
  let hasBegun = false;
  void work.awaitTurn('garbage-collection').then(() => {
    hasBegun = true;
  });
  for (let round = 0; round < 20; round += 1) {
    time.thread.pausedUntilMs = time.nowMs + 500;
    await time.pass(500);
  }
  assert.equal(hasBegun, false);
  await time.pass(1_000);
  assert.equal(hasBegun, true);
});

test('routine work for other nodes never waits, and is refused beyond the share', async () => {
  const { time, work } = node();
  {
    using job = work.admitRoutine('comparison');
    assert.notEqual(job, undefined);
    await time.pass(3_000);
  }
  assert.equal(work.admitRoutine('comparison'), undefined);
  await time.pass(15_000);
  assert.notEqual(work.admitRoutine('comparison'), undefined);
});

test('jobs that wait for other nodes leave a slot for those that the other nodes wait for', async () => {
  const { work } = node();
  const spare = Array.from({ length: 10 }, () => work.takeSpareSlot()).filter((slot) => slot !== undefined);
  assert.equal(spare.length, work.slots.limit - 1);
  using _job = await work.acquire('file');
  assert.equal(work.slots.size, work.slots.limit);
});

test('awaited jobs get their slots in order, and their queue is limited', async () => {
  const { work } = node({ cores: 6 });
  const running = await Promise.all(Array.from({ length: 6 }, () => work.acquire('file')));
  const begun: number[] = [];
  const waiting = Array.from({ length: maxWaitingJobs }, async (_, index) => {
    using _job = await work.acquire('file');
    begun.push(index);
  });
  await assert.rejects(work.acquire('file'), { code: 'OVERLOADED' });
  assert.deepEqual(begun, []);
  running[0]?.[Symbol.dispose]();
  await Promise.all(waiting);
  assert.deepEqual(begun, [...waiting.keys()]);
});
