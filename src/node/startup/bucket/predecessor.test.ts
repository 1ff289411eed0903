import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Predecessor } from './predecessor.ts';

/** Whether the node `second` leaves the elections to the author of a request that names nobody. */
function yieldsTo(successorId: string, { hasFollowedThisNode = false } = {}): boolean {
  const context = { identity: { nodeId: 'second' }, self: () => ({ port: 3322 }) };
  return new Predecessor(context as never, {
    requests: { live: { successor: { nodeId: successorId }, replaced: [] } } as never,
    contact: { wasFollowedBy: () => hasFollowedThisNode, hasFollowed: () => false } as never,
    isOlder: (nodeId) => nodeId === 'first',
    onWithdrawn: () => {},
  }).hasSuccessor;
}

test('a node yields to a later one whose request does not name it, unless that is a permanent machine', () => {
  assert.equal(yieldsTo('third'), true);
  assert.equal(yieldsTo('third', { hasFollowedThisNode: true }), false);
});

test('a node yields neither to an earlier one nor to itself', () => {
  assert.equal(yieldsTo('first'), false);
  assert.equal(yieldsTo('second'), false);
});
