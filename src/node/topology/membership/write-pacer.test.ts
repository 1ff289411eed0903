import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import type { Timers } from '../../../runtime/interface.ts';
import { WritePacer } from './write-pacer.ts';

/** A pacer on a thread whose timer the test fires. */
function pacedThread() {
  let nowMs = 0;
  let timer = () => {};
  const after: Timers['after'] = (_delayMs, action) => {
    timer = action;
    return { cancel: () => {} };
  };
  const pacer = new WritePacer({
    clock: { nowMs: () => nowMs, monotonicMs: () => nowMs },
    timers: { after } as Timers,
  });
  const started: number[] = [];
  const refused: string[] = [];
  let sent = 0;
  const send = (count: number, signal?: AbortSignal) => {
    for (const number of Array.from({ length: count }, () => sent++)) {
      pacer.run(async () => started.push(number), { database: 'shop', signal }).catch(({ code }) => refused.push(code));
    }
  };
  const tickAfter = async (durationMs: number) => {
    nowMs += durationMs;
    timer();
    await nextTurn();
  };
  return { pacer, started, refused, send, tickAfter };
}

test('no write waits while the thread keeps up', async () => {
  const { started, send, tickAfter } = pacedThread();
  for (let tick = 1; tick <= 5; tick += 1) {
    send(5_000);
    assert.equal(started.length, tick * 5_000);
    await tickAfter(12);
  }
});

test('fewer writes start while the thread is late, and all start in order when it recovers', async () => {
  const { started, send, tickAfter } = pacedThread();
  send(64);
  await tickAfter(500);
  send(1_000);
  const counts = [started.length - 64];
  for (let tick = 0; tick < 4; tick += 1) {
    const before = started.length;
    await tickAfter(500);
    counts.push(started.length - before);
  }
  assert.deepEqual(counts, [32, 16, 8, 4, 4]);
  for (let tick = 0; tick < 40; tick += 1) {
    await tickAfter(10);
  }
  assert.deepEqual(started, [...Array(1_064).keys()]);
});

test('a queue that lasts refuses the writes that have waited long, without starting them', async () => {
  const { started, refused, send, tickAfter } = pacedThread();
  send(8);
  await tickAfter(500);
  send(1_000);
  await tickAfter(19_999);
  assert.deepEqual([started.length, refused.length], [16, 0]);
  send(2);
  await tickAfter(1_000);
  assert.deepEqual(started.slice(16), [1_008, 1_009]);
  assert.deepEqual(refused, Array(992).fill('OVERLOADED'));
});

test('under lasting overload, a write that would wait long is refused on arrival', async () => {
  const { started, refused, send, tickAfter } = pacedThread();
  for (let tick = 0; tick < 250; tick += 1) {
    send(10);
    await tickAfter(100);
  }
  const before = { started: started.length, refused: refused.length };
  send(100);
  await nextTurn();
  assert.ok(refused.length >= before.refused + 90);
  await tickAfter(100);
  assert.equal(started.length, before.started + 4);
});

test('a waiting write whose client has given up never starts, and takes the place of no other', async () => {
  const { started, refused, send, tickAfter } = pacedThread();
  send(8);
  await tickAfter(500);
  send(4);
  const patience = new AbortController();
  send(10, patience.signal);
  send(2);
  patience.abort();
  await tickAfter(50);
  assert.deepEqual(started.slice(12), [22, 23]);
  assert.deepEqual(refused, Array(10).fill('QUERY_STOPPED'));
});

/** A pacer that has refused all the writes of its queue, after a long overload. */
async function sheddingThread() {
  const thread = pacedThread();
  thread.send(8);
  await thread.tickAfter(500);
  thread.send(100);
  await thread.tickAfter(20_000);
  assert.equal(thread.refused.splice(0).length, 96);
  return thread;
}

test('an overload does not end because refusals have emptied the queue, or the thread has not run', async () => {
  const { refused, send, tickAfter } = await sheddingThread();
  await tickAfter(10_000);
  send(100);
  await nextTurn();
  assert.equal(refused.length, 92);
});

test('under lasting overload, only a database with an old unanswered write refuses more, until the overload ends', async () => {
  const { pacer, tickAfter } = await sheddingThread();
  const write = (database: string) => pacer.run(async () => {}, { database });
  const keepUp = async (durationMs: number) => {
    for (let tick = 0; tick < durationMs / 20; tick += 1) {
      await tickAfter(20);
    }
  };
  const answer = Promise.withResolvers<void>();
  void pacer.run(() => answer.promise, { database: 'slow' });
  void pacer.run(() => new Promise(() => {}), { database: 'locked' });
  await keepUp(1_000);
  await write('slow');
  await keepUp(20);
  await assert.rejects(write('slow'), { code: 'OVERLOADED' });
  await write('other');
  answer.resolve();
  await keepUp(20);
  await write('slow');
  await assert.rejects(write('locked'), { code: 'OVERLOADED' });
  await keepUp(2_000);
  await write('locked');
});
