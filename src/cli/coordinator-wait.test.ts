import assert from 'node:assert/strict';
import { test } from 'node:test';
import { QuorateError } from '../errors/interface.ts';
import { createNodeRuntime } from '../runtime/interface.ts';
import { awaitCoordinator } from './coordinator-wait.ts';
import type { Streams } from './terminal/output.ts';

const unavailable = new QuorateError('COORDINATOR_UNAVAILABLE', 'etcd has no leader');

/** Makes a call that throws the given errors and then succeeds, with a clock that only sleeping advances. */
function callAfter(errors: Error[], { json = false } = {}) {
  const seen = { elapsedMs: 0, stderr: '' };
  const real = createNodeRuntime();
  const sleep = (delayMs: number) => {
    seen.elapsedMs += delayMs;
    return Promise.resolve();
  };
  const clock = { ...real.clock, monotonicMs: () => seen.elapsedMs };
  const runtime = { ...real, clock, timers: { ...real.timers, sleep } };
  const err = (text: string) => {
    seen.stderr += text;
  };
  const call = () => (errors.length > 0 ? Promise.reject(errors.shift()) : Promise.resolve('done'));
  return { seen, result: awaitCoordinator({ runtime, streams: { err } as Streams }, { json }, call) };
}

test('a call outlasts a short outage, with one warning unless the output is JSON', async () => {
  for (const json of [false, true]) {
    const { seen, result } = callAfter([unavailable, unavailable], { json });
    assert.equal(await result, 'done');
    assert.equal(seen.stderr, json ? '' : 'warning: etcd has no leader; trying again for up to 30 s\n');
  }
});

test('a call that fails for another reason is not repeated', async () => {
  const refusal = new QuorateError('MEMBER_NOT_FOUND', 'no such node');
  await assert.rejects(callAfter([refusal]).result, refusal);
});

test('the wait ends after 30 s, and keeps the doubt of an earlier attempt', async () => {
  const inDoubt = new QuorateError('COORDINATOR_UNAVAILABLE', 'no answer', { details: { inDoubt: true } });
  for (const first of [unavailable, inDoubt]) {
    const { seen, result } = callAfter([first, ...Array(100).fill(unavailable)]);
    await assert.rejects(result, first);
    assert.ok(seen.elapsedMs >= 30_000 && seen.elapsedMs <= 32_000, `${seen.elapsedMs} ms`);
  }
});
