import assert from 'node:assert/strict';
import { test } from 'node:test';
import { QuorateError } from '../../../errors/interface.ts';
import { CompareRowsRequest } from '../../../proto/interface.ts';
import type { Node } from '../../startup/lifecycle/node.ts';
import { compareRows } from './compare-rows.ts';

/** Starts a comparison on a node whose databases are used through the given function. */
function compareWith(use: () => Promise<void>): Promise<void> {
  const node = { databases: { get: () => ({ use }) } } as unknown as Node;
  return compareRows(node, CompareRowsRequest.decode(Buffer.alloc(0)), () => {}, new AbortController().signal);
}

test('a comparison of rows that has waited for others notices that its database was deleted meanwhile', async () => {
  const othersEnd = Promise.withResolvers<void>();
  const others = Array.from({ length: 4 }, () => compareWith(() => othersEnd.promise));
  let isDeleted = false;
  const waiting = compareWith(async () => {
    if (isDeleted) {
      throw new QuorateError('DATABASE_NOT_FOUND', 'database shop was deleted');
    }
  });
  await new Promise(setImmediate);
  isDeleted = true;
  othersEnd.resolve();
  await Promise.all([...others, assert.rejects(waiting, { code: 'DATABASE_NOT_FOUND' })]);
});
