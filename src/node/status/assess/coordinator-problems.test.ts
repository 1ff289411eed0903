import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { EtcdMember } from '../../../proto/interface.ts';
import { spareVoters } from '../../topology/peers/group-forecast.ts';
import { findCoordinatorProblems, type KnownNode } from './coordinator-problems.ts';

/** `+` for a member that answers, `-` for a lost one, `l` for a learner. */
function membersOf(text: string): EtcdMember[] {
  return [...text].map((sign, index) => ({
    name: `node${index}`,
    role: sign === 'l' ? 'learner' : 'voter',
    healthy: sign !== '-',
    address: '',
    databaseBytes: 0,
    problem: '',
  }));
}

const managed = { isManaged: true, nodesNeedingForce: [] };

/** @param running indexes of the nodes that are known to run */
function problemsOf(text: string, count: number, running: readonly number[] = []) {
  const nodes = Array.from({ length: count }, (_, index) => ({
    name: `node${index}`,
    reachable: running.includes(index),
  }));
  return findCoordinatorProblems({ etcd: membersOf(text), isUnreachable: false }, nodes, managed);
}

test('people are told when nodes can agree on no primary, or one loss away from that', () => {
  const cases: readonly (readonly [members: string, nodes: number, spare: number, level?: string])[] = [
    ['', 3, Number.POSITIVE_INFINITY],
    ['+', 1, 0],
    ['+l', 2, 0],
    ['+++', 3, 1],
    ['++-', 3, 0, 'at-risk'],
    ['+l', 3, 0, 'at-risk'],
    ['++', 4, 0, 'at-risk'],
    ['+--', 3, -1, 'broken'],
    ['+++--', 5, 0, 'at-risk'],
  ];
  for (const [text, nodes, spare, level] of cases) {
    const members = membersOf(text);
    assert.deepEqual([spareVoters(members), problemsOf(text, nodes)[0]?.level], [spare, level], text);
  }
  assert.match(problemsOf('++-', 3)[0]?.hint ?? '', /^Start node2 again.*quorate cluster remove node2$/);
  assert.match(problemsOf('+--', 3, [0])[0]?.hint ?? '', /^Start node1 and node2 again.*quorate cluster recover$/);
});

test('a machine that runs is not counted among the lost, and nobody is told to start or to remove it', () => {
  assert.match(problemsOf('---', 3, [0])[0]?.text ?? '', /NO MAJORITY without node1, node2:/);
  for (const text of ['++-', '---', '++++-']) {
    const problems = problemsOf(text, text.length, [0, 1, 2, 3, 4]);
    const hints = problems.map(({ hint }) => hint).join();
    assert.match(problems.at(-1)?.text ?? '', new RegExp(`^etcd on node${text.length - 1} is not healthy`));
    assert.doesNotMatch(hints, /remove|Start/);
    assert.equal(hints.includes('recover'), text === '---', 'a recovery is the last resort only without a majority');
  }
});

test('a recovery is advised on the machine with the most data, after all others have been started', () => {
  const nodes = [
    { name: 'node0', reachable: true, isSelf: true, transactions: 5 },
    { name: 'node1', reachable: true, transactions: 7 },
    { name: 'node2', reachable: true, transactions: 6 },
  ];
  const hintOf = (some: readonly KnownNode[]) =>
    findCoordinatorProblems({ etcd: membersOf('---'), isUnreachable: true }, some, managed)[0]?.hint ?? '';
  assert.match(hintOf(nodes), /^If this lasts a minute.*stop node1, which has more data.*quorate cluster recover$/);
  assert.match(hintOf(nodes.map((node) => ({ ...node, transactions: 5 }))), /stop this server/);
  assert.match(hintOf([...nodes, { name: 'node3', reachable: false }]), /^Start node3 again/);
});

test('a member without a vote is named', () => {
  const [problem] = problemsOf('++l', 3, [0, 1, 2]);
  assert.match(`${problem?.text}. ${problem?.hint}`, /a vote on 2 of 3 nodes.*vote of node2/);
});
