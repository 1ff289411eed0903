import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Slots } from './queues.ts';

test('more actions than slots wait in order, and one that is cancelled leaves the queue', async () => {
  const slots = new Slots(1);
  const first = await slots.acquire();
  const order: string[] = [];
  const cancelled = new AbortController();
  const second = slots.acquire(cancelled.signal).then(
    () => order.push('second'),
    (error: unknown) => order.push(String(error)),
  );
  const third = slots.acquire().then((slot) => {
    order.push('third');
    return slot;
  });
  cancelled.abort('cancelled');
  await second;
  assert.deepEqual(order, ['cancelled']);
  assert.equal(slots.isFull, true);
  first[Symbol.dispose]();
  (await third)[Symbol.dispose]();
  assert.deepEqual(order, ['cancelled', 'third']);
  assert.equal(slots.isFull, false);
  await assert.rejects(slots.acquire(cancelled.signal), (reason) => reason === 'cancelled');
});
