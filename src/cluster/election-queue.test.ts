import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { createNodeRuntime, nullLogger } from '../runtime/interface.ts';
import { bucketElectionLimits, type ElectionLimits, type ElectionPriority, ElectionQueue } from './election-queue.ts';

function queueWithJobs(limits?: ElectionLimits) {
  const runtime = { ...createNodeRuntime(nullLogger), clock: { nowMs: () => 0, monotonicMs: () => 0 } };
  const queue = new ElectionQueue(runtime, limits);
  const started: string[] = [];
  const ends: (() => void)[] = [];
  const add = (name: string, priority: ElectionPriority, rank?: number) => {
    const job = (as: ElectionPriority) => {
      started.push(`${name} as ${as}`);
      return new Promise<void>((resolve) => ends.push(resolve));
    };
    queue.add(job, priority, rank);
    return job;
  };
  return { queue, started, ends, add };
}

test('elections with waiting requests and candidates start although hundreds of others wait', async () => {
  const { queue, started, ends, add } = queueWithJobs();
  const background = Array.from({ length: 500 }, (_, index) => add(`idle ${index}`, 'background'));
  assert.equal(started.length, 4);
  for (let index = 0; index < 100; index += 1) {
    add(`used ${index}`, 'client');
  }
  assert.equal(started.length, 12);
  queue.add(background[499] as (typeof background)[number], 'peer');
  assert.equal(started.at(-1), 'idle 499 as peer');

  while (ends.length > 0) {
    ends.shift()?.();
    await nextTurn();
    assert.ok(ends.length <= 12);
  }
  assert.equal(new Set(started).size, 600);
  assert.equal(started.length, 600, 'a job whose priority was raised runs once');
  assert.ok(started.indexOf('used 99 as client') < started.indexOf('idle 4 as background'));
});

test('in a bucket, a client that asks for one database after the other does not hold back the other elections', async () => {
  const { ends, add } = queueWithJobs(bucketElectionLimits);
  add('used', 'client');
  ends.shift()?.();
  await nextTurn();
  for (let index = 0; index < 100; index += 1) {
    add(`open ${index}`, 'background');
  }
  assert.equal(ends.length, 16);
});

test('a rank orders the elections of one priority only', async () => {
  const limits = { maxRunning: { peer: 1, client: 1, background: 1 }, clientHeadStartMs: 0 };
  const { started, ends, add } = queueWithJobs(limits);
  add('running', 'background');
  add('idle', 'background', -Infinity);
  add('old', 'background', 1);
  add('recent', 'background', 2);
  add('equal', 'background', 2);
  add('awaited', 'client');
  while (ends.length > 0) {
    ends.shift()?.();
    await nextTurn();
  }
  const names = started.map((line) => line.split(' ')[0]);
  assert.deepEqual(names, ['running', 'awaited', 'recent', 'equal', 'old', 'idle']);
});

test('the more elections are refused, the later each is repeated, up to a limit', () => {
  const { queue } = queueWithJobs();
  const times = Array.from({ length: 5_000 }, () => queue.planRetry('background'));
  assert.ok((times[0] as number) <= 300);
  assert.ok(times.filter((atMs) => atMs <= 1_000).length <= 50);
  assert.ok(Math.max(...times) <= 10_100);
  assert.ok(queue.planRetry('client') <= 300);
});
