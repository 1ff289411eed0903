import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Writer } from '../../../database/interface.ts';
import { createNodeRuntime } from '../../../runtime/interface.ts';
import type { Statement } from '../../../sqlite/interface.ts';
import { ConsumerPosition } from './consumer-position.ts';

test('a consumer of empty tables stores that it has all of their rows', async () => {
  const { position, waiting, stored } = claimed();
  await position.claim('', 5, () => assert.fail('no other stream has continued'));
  position.markProcessed('q1-1-5');
  waiting.shift()?.();
  await new Promise(setImmediate);
  assert.deepEqual(stored, ['q1-1-5']);
});

test('a slow consumer stores that it has all existing rows, also if nothing was written meanwhile', async () => {
  const { position, waiting, stored } = claimed();
  await position.claim('', 5, () => assert.fail('no other stream has continued'));
  // Both messages were read before the first position was stored.
  const tokens = [`q1-1-6.${Buffer.from('["customer"]').toString('base64url')}`, 'q1-1-6'];
  position.markReceived('q1-1-6');
  for (const token of tokens) {
    position.markProcessed(token);
    waiting.shift()?.();
    await new Promise(setImmediate);
  }
  assert.deepEqual(stored, tokens);
  position.markProcessed('q1-1-7');
  assert.deepEqual(waiting, [], 'a heartbeat alone is not stored');
});

/** A position whose timers run when the test says so, and the tokens that it stores. */
function claimed() {
  const stored: unknown[] = [];
  const writer = {
    async transact([statement]: readonly Statement[]) {
      const { parameters } = statement ?? {};
      if (Array.isArray(parameters)) {
        stored.push(parameters[0]);
      }
      return { results: [{ changes: 1, rows: [['']] }] };
    },
  } as unknown as Writer;
  const waiting: (() => void)[] = [];
  const after = (_delayMs: number, action: () => void) => {
    waiting.push(action);
    return { cancel() {} };
  };
  const runtime = createNodeRuntime();
  const position = new ConsumerPosition({
    name: 'search',
    databaseId: new Uint8Array(16),
    user: 'ada',
    writer: () => writer,
    runtime: { ...runtime, timers: { ...runtime.timers, after } },
  });
  return { position, waiting, stored };
}
