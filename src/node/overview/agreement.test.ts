import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { EtcdMember } from '../../proto/interface.ts';
import { spareVoters } from '../group/group-forecast.ts';
import { agreementProblems } from './agreement.ts';

/** `+` for a member that answers, `-` for a lost one, `l` for a learner. */
function membersOf(text: string): EtcdMember[] {
  return [...text].map((sign, index) => ({
    ...{ name: `node${index}`, role: sign === 'l' ? 'learner' : 'voter', healthy: sign !== '-' },
    ...{ address: '', databaseBytes: 0, problem: '' },
  }));
}

/** @param running indexes of the nodes that are known to run */
function problemsOf(text: string, count: number, running: readonly number[] = []) {
  const nodes = Array.from({ length: count }, (_, index) => ({
    name: `node${index}`,
    reachable: running.includes(index),
  }));
  return agreementProblems({ etcd: membersOf(text), isLost: false }, nodes);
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
  assert.match(problemsOf('+--', 3)[0]?.hint ?? '', /^Start node1 and node2 again.*quorate cluster recover$/);
});

test('a machine that runs is not counted among the lost, and nobody is told to remove or to recover it', () => {
  assert.match(problemsOf('---', 3, [0])[0]?.text ?? '', /NO MAJORITY without node1, node2:/);
  for (const text of ['++-', '---', '++++-']) {
    const problems = problemsOf(text, text.length, [0, 1, 2, 3, 4]);
    assert.match(problems.at(-1)?.text ?? '', new RegExp(`^etcd on node${text.length - 1} is not healthy`));
    assert.doesNotMatch(problems.map(({ hint }) => hint).join(), /remove|recover|Start/);
  }
});

test('a member without a vote is named', () => {
  const [problem] = problemsOf('++l', 3);
  assert.match(`${problem?.text}. ${problem?.hint}`, /a vote on 2 of 3 nodes.*vote of node2/);
});
