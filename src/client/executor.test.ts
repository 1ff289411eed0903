import assert from 'node:assert/strict';
import { test } from 'node:test';
import { followingOptions, limitValues } from '../config/interface.ts';
import { QuorateError } from '../errors/interface.ts';
import { createNodeRuntime } from '../runtime/interface.ts';
import { Executor } from './executor.ts';
import type { Operations } from './retries.ts';
import { SessionPosition } from './session-position.ts';

test('when a node stops during a commit, the client finds out whether the transaction was committed', async () => {
  const transaction = {
    commit: async () => {
      throw new QuorateError('CANCELLED', 'the database is closing');
    },
  };
  const claimed = { taken: undefined };
  const answers: unknown[] = [transaction, claimed];
  const operations = { onPrimary: async () => answers.shift() } as unknown as Operations;
  const executor = new Executor({
    operations,
    hasDefaultTimeouts: true,
    limits: limitValues(followingOptions, {}),
    runtime: createNodeRuntime(),
    readPreference: 'primary',
    consistency: 'session',
    idempotent: true,
  });
  await assert.rejects(
    executor.transaction(async () => {}, {}, new SessionPosition(undefined)),
    { code: 'UNAVAILABLE', message: /rolled back/ },
  );
  assert.equal(answers.length, 0);
});
