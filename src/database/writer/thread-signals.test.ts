import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Worker } from 'node:worker_threads';
import { ThreadSignals } from './thread-signals.ts';

/** Posts once. */
const post = `
  import { workerData } from 'node:worker_threads';
  const { ThreadSignals } = await import(workerData.module);
  new ThreadSignals(workerData.buffer).notifyPosted();
`;

test('who waits for a post is woken by it, and does not wait for one that has come already', async () => {
  const signals = new ThreadSignals();
  const longMs = 60_000;
  const workerData = { module: new URL('./thread-signals.ts', import.meta.url).href, buffer: signals.buffer };
  const worker = new Worker(new URL(`data:text/javascript,${encodeURIComponent(post)}`), { workerData });
  const exited = new Promise((resolve) => worker.once('exit', resolve));
  const beganMs = performance.now();
  signals.waitForPost(0, longMs);
  assert.equal(signals.postCount, 1);
  signals.waitForPost(0, longMs);
  assert.ok(performance.now() - beganMs < longMs, 'the wait has not ended early');
  signals.waitForPost(1, 1);
  await exited;
});
