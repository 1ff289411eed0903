import assert from 'node:assert/strict';
import { once } from 'node:events';
import { test } from 'node:test';
import { Worker } from 'node:worker_threads';
import { until } from '../../test/until.ts';
import { threadActivity } from './thread-activity.ts';

/** Waits until the first number is set, and then computes until it is cleared. */
const program = `
  import { parentPort, workerData } from 'node:worker_threads';
  import { systemThreadId } from '${new URL('thread-activity.ts', import.meta.url).href}';
  parentPort.postMessage(systemThreadId());
  Atomics.wait(workerData, 0, 0);
  while (Atomics.load(workerData, 0) === 1);`;

for (const way of ['by its id', 'among all threads']) {
  test(`a thread that waits shows no activity, and one that computes does: ${way}`, async (t) => {
    const control = new Int32Array(new SharedArrayBuffer(4));
    const worker = new Worker(new URL(`data:text/javascript,${encodeURIComponent(program)}`), { workerData: control });
    t.after(() => worker.terminate());
    const [reportedId] = await once(worker, 'message');
    const threadId = way === 'by its id' ? reportedId : 0;
    let last = threadActivity(threadId);
    let quietLooks = 0;
    await until('the thread is quiet', () => {
      const next = threadActivity(threadId);
      quietLooks = !next.isRunnable && next.workCount === last.workCount ? quietLooks + 1 : 0;
      last = next;
      return quietLooks === 20;
    });
    Atomics.store(control, 0, 1);
    Atomics.notify(control, 0);
    await until('its work is counted', () => threadActivity(threadId).workCount >= last.workCount + 3);
    if (threadId === 0) {
      assert.equal(threadActivity(threadId).isRunnable, false);
    } else {
      // Even a thread that only computes sleeps at times, for example during a page fault.
      await until('it is runnable', () => threadActivity(threadId).isRunnable);
    }
    Atomics.store(control, 0, 2);
  });
}
