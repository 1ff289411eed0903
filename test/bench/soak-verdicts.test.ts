import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  differingCopies,
  growingResources,
  missingWrites,
  type Resources,
  type RoleLoss,
  streamProblems,
  unexplainedRoleLosses,
} from '../../bench/soak/verdicts.ts';

test('an acknowledged write must be stored, and an unanswered one may be', () => {
  assert.deepEqual(missingWrites('shop', [1, 2], [1, 2, 3]), []);
  assert.deepEqual(missingWrites('shop', [1, 2], [1, 3]), ['shop lacks acknowledged writes: 1, such as 2']);
});

test('all nodes and the restored backup must have the same content', () => {
  assert.deepEqual(differingCopies('shop', { one: 'a', two: 'a', restored: 'a' }), []);
  assert.match(differingCopies('shop', { one: 'a', two: 'b', restored: 'a' }).join(), /two b/);
  assert.match(differingCopies('shop', { one: 'a', two: 'a', restored: 'b' }).join(), /restored b/);
});

test('a change stream must deliver exactly the stored events', () => {
  assert.deepEqual(streamProblems([1, 2], [2, 1]), []);
  assert.match(streamProblems([1, 2], [1]).join(), /lacks events: 1, such as 2$/);
  assert.match(streamProblems([1, 2], [1, 2, 3]).join(), /not stored: 1, such as 3$/);
  assert.match(streamProblems([1, 2], [1, 2, 1]).join(), /repeats events: 1, such as 1$/);
});

test('only a fault or a planned move may end the role of a primary', () => {
  const loss = { database: 'shop', nodeId: 'one', sinceMs: 0, atMs: 900, isPlanned: false };
  const count = (change: Partial<RoleLoss>) =>
    unexplainedRoleLosses([{ ...loss, ...change }], [{ nodeId: 'one', startMs: 100, endMs: 200 }]).length;
  assert.equal(count({}), 0, 'an idle database replaces its stopped primary late');
  assert.equal(count({ nodeId: 'two', atMs: 150 }), 1, 'during the fault of another node');
  assert.equal(count({ nodeId: 'two', isPlanned: true }), 0, 'a planned move');
  assert.equal(count({ atMs: 50 }), 1, 'before the fault');
  assert.equal(count({ nodeId: 'two' }), 1, 'another node was stopped');
  assert.equal(count({ sinceMs: 300 }), 1, 'the node got the role after its restart');
});

const steady = {
  memoryMb: 500,
  threads: 50,
  openFiles: 400,
  databaseMb: 10,
  logMb: 10,
  walMb: 100,
  largestWalMb: 16,
  otherDiskMb: 200,
};

function growthOf(change: (minute: number) => Partial<Resources>): string[] {
  return growingResources(
    'one',
    Array.from({ length: 30 }, (_, minute) => ({ ...steady, ...change(minute) })),
  );
}

test('steady growth of each resource is reported', () => {
  for (const name of ['memoryMb', 'threads', 'openFiles', 'largestWalMb', 'otherDiskMb'] as const) {
    assert.match(growthOf((minute) => ({ [name]: steady[name] + 5 * minute })).join(), new RegExp(`^${name} of one`));
  }
});

test('a peak, and growth that the data explains, are accepted', () => {
  assert.deepEqual(
    growthOf((minute) => (minute === 29 ? { memoryMb: 5_000 } : {})),
    [],
  );
  assert.deepEqual(
    growthOf((minute) => ({ memoryMb: 500 + 5 * minute, databaseMb: 5 * minute, logMb: 50 * minute })),
    [],
  );
});
