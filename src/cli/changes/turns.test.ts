import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { ChangedTransaction } from '../../api/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import { createNodeRuntime } from '../../runtime/interface.ts';
import { deliverInTurns, type TurnOptions } from './turns.ts';

const change = { op: 'd', before: {}, after: null, transaction: null } as unknown as ChangedTransaction['changes'][0];

/**
 * Delivers after another process has replaced this one, and returns how long it has waited.
 * @param states of the consumer, one after the other; the last one stays
 * @param quietLooks how often there is nothing to deliver
 */
async function waitingMs(states: readonly (readonly [session: string, storedAt: string])[], quietLooks = 0) {
  const stop = new AbortController();
  let nowMs = 0;
  let starts = 0;
  let looks = 0;
  const left = [...states];
  const options: TurnOptions = {
    database: {
      async *changes() {
        starts += 1;
        if (starts === 1) {
          throw new QuorateError('CONSUMER_REPLACED', 'another stream continues');
        }
        yield { token: 'q1-1-7', changes: [] };
        stop.abort();
      },
    },
    client: {
      get: async () => {
        const [session, storedAt] = (left.length > 1 ? left.shift() : left[0]) ?? [];
        return { session, storedAt, token: 'q1-1-5' } as never;
      },
      async *changes() {
        yield { token: 'q1-1-5', changes: [] };
        looks += 1;
        yield { token: 'q1-1-6', changes: looks > quietLooks ? [change] : [] } as never;
      },
    },
    changes: { consumer: 'mail' },
    sink: { send: async () => {} },
    deadLetters: undefined,
    retryForMs: 900_000,
    report: () => {},
    runtime: {
      ...createNodeRuntime(),
      clock: { nowMs: () => nowMs, monotonicMs: () => nowMs },
      timers: {
        sleep: async (delayMs) => {
          nowMs += delayMs;
        },
        after: () => assert.fail('there is no timer'),
      },
    },
  };
  await deliverInTurns(options, stop.signal);
  assert.equal(starts, 2);
  return nowMs;
}

test('a process that was replaced continues when the other one has ended, or delivers nothing any more', async () => {
  const active = ['0123456789abcdef{}', 'now'] as const;
  assert.equal(await waitingMs([active, active, [`${'-'.repeat(16)}{}`, 'now']]), 10_000);
  const stalledMs = await waitingMs([active, ['0123456789abcdef{}', 'later']]);
  assert.ok(stalledMs > 960_000 && stalledMs < 980_000, `after ${stalledMs} ms`);
  const quietMs = await waitingMs([active, ['0123456789abcdef{}', 'later']], 3);
  assert.equal(quietMs, stalledMs + 15_000);
});
