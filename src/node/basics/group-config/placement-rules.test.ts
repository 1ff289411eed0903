import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { GroupConfig } from '../../../cluster/interface.ts';
import { describeMembers, groupConfig, groupMember } from '../../topology/placement/testing/groups.ts';
import {
  beginMove,
  cancelMove,
  exchangeMembers,
  isEnteredAtJoin,
  promoteJoiningMembers,
  releaseDeletedCopies,
  releaseOf,
  wantedCopies,
  withoutReleases,
  withRule,
} from './placement-rules.ts';

const group = groupConfig('abc');
const moving = beginMove(group, { joining: ['d'], leaving: ['c'] }, groupConfig('abcde').members);
const moved = exchangeMembers(moving, { nodeId: 'a', term: 7 });

function releasedNodes({ released }: GroupConfig): string[] | undefined {
  return released?.map(({ member }) => member.nodeId);
}

test('the number of copies is that of the database, or else that of the cluster', () => {
  const cluster = { clusterPlacement: { copies: 3 } };
  assert.equal(wantedCopies({}, group), 'unchanged');
  assert.equal(wantedCopies({ clusterPlacement: {} }, group), 'all');
  assert.equal(wantedCopies(cluster, group), 3);
  assert.equal(wantedCopies(cluster, withRule(group, { copies: 1 })), 1);
});

test('a database has enough copies for its fixed number of acknowledgements', () => {
  assert.equal(
    wantedCopies({ clusterPlacement: { copies: 2 } }, { acks: { ...group.acks, level: { kind: 'sync', acks: 3 } } }),
    4,
  );
});

test('a joining node enters only groups that the planner does not place, and that have a copy to give', () => {
  const restricted = withRule(group, { zones: ['eu'] });
  const node = { name: 'new', zone: 'us' };
  assert.equal(isEnteredAtJoin(group, group, node), true);
  assert.equal(isEnteredAtJoin(group, restricted, { ...node, zone: 'eu' }), true);
  assert.equal(isEnteredAtJoin(group, restricted, node), false);
  const placed = { ...group, clusterPlacement: {} };
  const [first = assert.fail(), ...others] = group.members;
  assert.equal(isEnteredAtJoin(placed, group, node), false);
  assert.equal(isEnteredAtJoin(placed, group, first), false);
  assert.equal(isEnteredAtJoin(placed, { ...group, members: [{ ...first, witness: true }, ...others] }, first), true);
  assert.equal(isEnteredAtJoin(group, { ...group, members: [first] }, first), false);
});

test('a change of a rule keeps its other fields', () => {
  assert.deepEqual(withRule(withRule(group, { zones: ['eu'] }), { copies: 2 }).placement, { zones: ['eu'], copies: 2 });
});

test('a move adds learners, and then gives them votes and releases the leaving members in one change', () => {
  assert.equal(describeMembers(moving), 'a b c d?');
  assert.equal(describeMembers(moved), 'a b d');
  assert.equal(moved.target, undefined);
  assert.deepEqual(releaseOf(moved, 'c'), { member: groupMember('c'), databaseId: group.databaseId, term: 7 });
  assert.equal(releaseOf(moved, 'b'), undefined);
});

test('a move gives no vote to a learner that is not part of it', () => {
  const config = { ...moving, members: [...moving.members, groupMember('e', { learner: true })] };
  assert.equal(describeMembers(promoteJoiningMembers(config)), 'a b c d e?');
});

test('the move of the primary remains after the exchange of members', () => {
  const config = { ...moving, target: { joining: ['d'], leaving: ['c'], primary: 'd' } };
  assert.deepEqual(exchangeMembers(config, { nodeId: 'a', term: 7 }).target, {
    joining: [],
    leaving: [],
    primary: 'd',
  });
});

test('a cancelled move releases its learners, but no member that has had a vote', () => {
  const cancelled = cancelMove(moving, 7);
  assert.deepEqual(
    [describeMembers(cancelled), releasedNodes(cancelled), cancelled.target],
    ['a b c', ['d'], undefined],
  );
  const rolledBack = {
    ...moving,
    members: [...group.members, groupMember('d', { learner: true, hasForgotten: true })],
  };
  for (const config of [promoteJoiningMembers(moving), rolledBack]) {
    assert.deepEqual(cancelMove(config, 7), { ...config, target: undefined, released: undefined });
  }
});

test('a release stays through later moves, until its own node is done', () => {
  const twice = exchangeMembers({ ...moved, target: { joining: [], leaving: ['b'] } }, { nodeId: 'a', term: 8 });
  assert.deepEqual(releasedNodes(twice), ['c', 'b']);
  assert.equal(
    withoutReleases(twice, (id) => id === 'a'),
    undefined,
  );
  assert.deepEqual(releasedNodes(withoutReleases(twice, (id) => id === 'c') as GroupConfig), ['b']);
  assert.equal(releasedNodes(withoutReleases(twice, () => true) as GroupConfig), undefined);
});

test('a database that takes the name of a deleted one releases all its copies on other nodes, under the old id', () => {
  const created = groupConfig('aef', { databaseId: 'b'.repeat(32) });
  const config = releaseDeletedCopies(created, moved);
  assert.deepEqual(releasedNodes(config), ['c', 'b', 'd']);
  assert.deepEqual(
    config.released?.map(({ databaseId }) => databaseId),
    Array(3).fill(group.databaseId),
  );
  assert.equal(releaseDeletedCopies(created, undefined).released, undefined);
});
