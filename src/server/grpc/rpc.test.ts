import assert from 'node:assert/strict';
import { test } from 'node:test';
import { noteFailure, type RpcContext } from './rpc.ts';

test('a request that its caller has aborted is cancelled, and only other unknown errors are logged as bugs', (t) => {
  const logger = { error: t.mock.fn() };
  const node = { runtime: { logger }, options: { directory: '/data' } };
  const context = { node, errors: new Map() } as unknown as RpcContext;
  assert.equal(noteFailure(context, AbortSignal.abort().reason).code, 'CANCELLED');
  assert.equal(logger.error.mock.callCount(), 0);
  assert.equal(noteFailure(context, new TypeError('a bug')).code, 'INTERNAL');
  assert.equal(logger.error.mock.callCount(), 1);
});
