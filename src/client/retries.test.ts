import assert from 'node:assert/strict';
import { test } from 'node:test';
import { followingOptions, limitValues } from '../config/interface.ts';
import { QuorateError } from '../errors/interface.ts';
import { createNodeRuntime } from '../runtime/interface.ts';
import type { Discovery } from './discovery.ts';
import type { NodeLink } from './node-link.ts';
import { Operations } from './retries.ts';
import { noTopology } from './topology.ts';
import { AnswerLost } from './wire-error.ts';

/** Operations whose primary is each of these nodes in turn, and then always the last. */
function operationsOn(links: readonly Partial<NodeLink>[], runtime = createNodeRuntime()): Operations {
  const waiting = [...links];
  const primary = () => ({ failed: () => {}, ...(waiting.length > 1 ? waiting.shift() : waiting[0]) });
  const probe = { begin: () => {}, end: () => {} };
  const polling = { use: () => false, refresh: async () => {}, subscribe: () => () => {} };
  const discovery = { primary, topology: noTopology, probe, ...polling };
  return new Operations({
    discovery: discovery as unknown as Discovery,
    limits: limitValues(followingOptions, {}),
    runtime,
    zone: undefined,
    canLogIn: false,
  });
}

test('a read whose answers are lost is not reported as a write that may have been committed', async () => {
  const operations = operationsOn([{}]);
  const attempt = async () => {
    throw new AnswerLost(new QuorateError('UNAVAILABLE', 'the connection was closed'));
  };
  const read = operations.onPrimary({ attempt, idempotency: 'no-effect', timeoutMs: 100 });
  await assert.rejects(read, { code: 'UNAVAILABLE' });
  assert.equal(operations.counts.doubts, 0);
});

test('another member is not asked whether a write has taken effect', async () => {
  const operations = operationsOn([{ databaseId: 'berlin' }, { databaseId: 'paris' }]);
  const attempt = async ({ databaseId }: NodeLink) => {
    throw databaseId === 'berlin'
      ? new AnswerLost(new QuorateError('UNAVAILABLE', 'the connection was closed'))
      : new QuorateError('CONSTRAINT_VIOLATION', 'this name is taken');
  };
  // On Paris, the write has not taken effect, and never will.
  const claimKey = async () => undefined;
  const write = operations.onPrimary({ attempt, claimKey, idempotency: 'own-key', timeoutMs: 10_000 });
  await assert.rejects(write, { code: 'COMMIT_IN_DOUBT' });
});

test('a write with a key of the program stays in doubt when repeating it fails, and its key stays usable', async () => {
  const operations = operationsOn([{}]);
  const errors = [new AnswerLost(new QuorateError('UNAVAILABLE', 'the connection was closed'))];
  const attempt = async () => {
    throw errors.shift() ?? new QuorateError('CONSTRAINT_VIOLATION', 'this name is taken');
  };
  const write = operations.onPrimary({ attempt, idempotency: 'caller-key', timeoutMs: 10_000 });
  await assert.rejects(write, { code: 'COMMIT_IN_DOUBT', message: /this name is taken/ });
});

test('an error says once that the client gave up, at whichever step the time ends', async () => {
  const attempt = async () => {
    throw new QuorateError('UNAVAILABLE', 'the node is starting');
  };
  for (let steps = 4; steps < 16; steps += 1) {
    const runtime = createNodeRuntime();
    let readings = 0;
    const monotonicMs = () => {
      readings += 1;
      return readings > steps ? 1000 : 0;
    };
    const operations = operationsOn([{}], { ...runtime, clock: { ...runtime.clock, monotonicMs } });
    const read = operations.onPrimary({ attempt, idempotency: 'no-effect', timeoutMs: 1000 });
    await assert.rejects(read, { message: 'the node is starting; gave up after 1000 ms' });
  }
});

test('a write in doubt names its timeout only if that has passed', async () => {
  const attempt = async () => {
    throw new AnswerLost(new QuorateError('UNAVAILABLE', 'the connection was closed'));
  };
  const unrepeatable = operationsOn([{}]).onPrimary({ attempt, idempotency: 'none', timeoutMs: 60_000 });
  await assert.rejects(unrepeatable, { code: 'COMMIT_IN_DOUBT', message: /^could not confirm whether/ });

  const operations = operationsOn([{}]);
  const interrupted = operations.onPrimary({ attempt, idempotency: 'own-key', timeoutMs: 60_000 });
  operations.close();
  await assert.rejects(interrupted, { code: 'COMMIT_IN_DOUBT', message: /^could not confirm whether/ });

  const repeated = operationsOn([{}]).onPrimary({ attempt, idempotency: 'own-key', timeoutMs: 1000 });
  await assert.rejects(repeated, { code: 'COMMIT_IN_DOUBT', message: /^could not confirm within 1000 ms whether/ });
});
