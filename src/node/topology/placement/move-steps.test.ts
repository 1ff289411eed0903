import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { GroupConfig, MoveTarget } from '../../../cluster/interface.ts';
import {
  beginMove,
  exchangeMembers,
  promoteJoiningMembers,
  withChosenPrimary,
} from '../../basics/group-config/placement-rules.ts';
import { nextMoveStep } from './move-steps.ts';
import { describeMembers, groupConfig, groupMember } from './testing/groups.ts';

function moving(members: Parameters<typeof groupConfig>[0], target: Partial<MoveTarget>): GroupConfig {
  return beginMove(groupConfig(members), { joining: [], leaving: [], ...target }, groupConfig('abcdef').members);
}

/** The next step on the primary `a`, while the members in `lagging` have not caught up. A primary is not its own replica. */
function stepOf(config: GroupConfig, lagging = ''): string {
  const step = nextMoveStep(config, 'a', { hasCaughtUp: (id) => id !== 'a' && !lagging.includes(id) });
  return step.kind === 'switch over' ? `to ${step.to}` : step.kind;
}

/** Carries out a move that `a` leads at first. Returns the primary and the members after each step. */
function stagesOf(start: GroupConfig): string[] {
  const stages: string[] = [];
  let config = start;
  let primary = 'a';
  while (config.target !== undefined && stages.length < 10) {
    const step = nextMoveStep(config, primary, { hasCaughtUp: (id) => id !== primary });
    if (step.kind === 'end') {
      break;
    }
    primary = step.kind === 'switch over' ? step.to : primary;
    config = step.kind === 'promote' ? promoteJoiningMembers(config) : config;
    config = step.kind === 'exchange members' ? exchangeMembers(config, { nodeId: primary, term: 1 }) : config;
    stages.push(`${primary}: ${describeMembers(config)}`);
  }
  return stages;
}

test('no member leaves before all joining ones have caught up', () => {
  const config = moving('abc', { joining: ['d', 'e'], leaving: ['b', 'c'] });
  assert.equal(stepOf(config, 'e'), 'wait');
  assert.equal(stepOf(config), 'exchange members');
  assert.equal(stepOf(moving('abc', { joining: ['d'], leaving: ['a'] }), 'd'), 'wait');
});

test('a repair does not wait for the lost member', () => {
  assert.equal(stepOf(moving('abc', { joining: ['d'], leaving: ['c'] }), 'c'), 'exchange members');
});

test('no member leaves while the others could not take writes without it', () => {
  assert.equal(stepOf(moving('abc', { leaving: ['b'] }), 'c'), 'wait');
  assert.equal(stepOf(moving('abc', { leaving: ['b'] })), 'exchange members');
  assert.equal(stepOf(moving('abc', { joining: ['d'], leaving: ['b'] }), 'c'), 'exchange members');
});

test('a primary that leaves hands over its role first', () => {
  assert.deepEqual(stagesOf(moving('abc', { joining: ['d'], leaving: ['a'], primary: 'c' })), [
    'c: a b c d?',
    'c: b c d',
  ]);
});

test('a move leaves the primary where somebody has put it meanwhile', () => {
  assert.deepEqual(stagesOf(withChosenPrimary(moving('abc', { primary: 'b' }), 'a')), []);
  const ofCopy = moving('abc', { joining: ['d'], leaving: ['b'], primary: 'd' });
  assert.deepEqual(stagesOf(withChosenPrimary(ofCopy, 'a')), ['a: a c d']);
});

test('a joining member becomes primary only when it has a vote', () => {
  assert.deepEqual(stagesOf(moving('abc', { joining: ['d'], leaving: ['b'], primary: 'd' })), ['a: a c d', 'd: a c d']);
  assert.deepEqual(stagesOf(moving('abc', { joining: ['d'], leaving: ['a'], primary: 'd' })), [
    'b: a b c d?',
    'b: b c d',
    'd: b c d',
  ]);
});

test('the only copy moves by giving the new member a vote first', () => {
  assert.deepEqual(stagesOf(moving('a', { joining: ['d'], leaving: ['a'], primary: 'd' })), [
    'a: a d',
    'd: a d',
    'd: d',
  ]);
});

test('a primary that leaves chooses a successor that stays, has caught up and may lead, by priority', () => {
  assert.equal(stepOf(moving('abc', { leaving: ['a', 'b'] })), 'to c');
  assert.equal(stepOf(moving('abc', { leaving: ['a'], primary: 'b' }), 'b'), 'to c');
  assert.equal(stepOf(moving('abc', { leaving: ['a'] }), 'bc'), 'wait');
  assert.equal(stepOf(moving(['a', groupMember('b', { nofailover: true }), 'c'], { leaving: ['a'] })), 'to c');
  assert.equal(stepOf(moving(['a', 'b', groupMember('c', { priority: 1 })], { leaving: ['a'] })), 'to c');
});

test('a move of the primary alone waits until the next one has caught up', () => {
  assert.equal(stepOf(moving('abc', { primary: 'b' }), 'b'), 'wait');
  assert.equal(stepOf(moving('abc', { primary: 'b' })), 'to b');
  assert.equal(stepOf(moving('abc', { primary: 'a' })), 'end');
});

test('a move ends when its nodes were removed, or its next primary must not lead any more', () => {
  assert.equal(stepOf(groupConfig('abc')), 'end');
  assert.equal(stepOf(groupConfig('abc', { target: { joining: ['d'], leaving: ['c'] } })), 'end');
  assert.equal(stepOf(moving('abc', { primary: 'd' })), 'end');
  for (const change of [{ nofailover: true }, { nosync: true }, { learner: true }]) {
    assert.equal(stepOf(moving(['a', groupMember('b', change)], { primary: 'b' })), 'end');
  }
});
