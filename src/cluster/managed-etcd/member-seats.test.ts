import assert from 'node:assert/strict';
import { test } from 'node:test';
import { hasVacancyFor, type Seating, shouldPromote, surplusMember } from './member-seats.ts';

interface Cluster {
  /** One letter for each node, like the other fields. */
  readonly nodes: string;
  readonly voters: string;
  readonly learner?: string;
  readonly drained?: string;
  readonly stopped?: string;
  /** The zone of each node. */
  readonly zones?: string;
  readonly maxVoters?: number;
}

function seatingOf({
  nodes,
  voters,
  learner = '',
  drained = '',
  stopped = '',
  zones = '',
  maxVoters = 3,
}: Cluster): Seating {
  return {
    members: [...voters, ...learner].map((name) => ({
      id: name,
      name,
      peerUrl: '',
      clientUrl: '',
      learner: name === learner,
    })),
    nodes: [...nodes].map((name, index) => ({
      name,
      zone: zones[index] ?? '',
      isRunning: !stopped.includes(name),
      isDrained: drained.includes(name),
    })),
    maxVoters,
  };
}

/** The cluster after one step of any node; undefined if none has anything to do. */
function nextStep(cluster: Cluster): Cluster | undefined {
  const { nodes, voters, learner = '' } = cluster;
  const seating = seatingOf(cluster);
  const stored = seating.members.find((member) => member.learner);
  if (stored !== undefined && shouldPromote(stored, seating)) {
    return { ...cluster, voters: voters + learner, learner: '' };
  }
  const joining = [...nodes].find((name) => !(voters + learner).includes(name) && hasVacancyFor(name, seating));
  if (joining !== undefined) {
    return { ...cluster, learner: joining };
  }
  const { name } = surplusMember(seating) ?? {};
  return name === undefined
    ? undefined
    : { ...cluster, voters: voters.replace(name, ''), learner: learner.replace(name, '') };
}

/** The voters, and the learner after a plus sign, after each step. */
function steps(cluster: Cluster): string[] {
  const found: string[] = [];
  for (let next = nextStep(cluster); next !== undefined; next = nextStep(next)) {
    found.push(next.learner ? `${next.voters}+${next.learner}` : next.voters);
    assert.ok(found.length < 20, 'the members never stop changing');
  }
  return found;
}

test('a drained node loses its vote only after another has got one', () => {
  assert.deepEqual(steps({ nodes: 'abcd', voters: 'abc', drained: 'a' }), ['abc+d', 'abcd', 'bcd']);
  const twice = ['abc+d', 'abcd', 'bcd', 'bcd+e', 'bcde', 'cde'];
  assert.deepEqual(steps({ nodes: 'abcde', voters: 'abc', drained: 'ab' }), twice);
  assert.deepEqual(steps({ nodes: 'ab', voters: 'a', learner: 'b', drained: 'a' }), ['ab', 'b']);
  assert.deepEqual(steps({ nodes: 'abcd', voters: 'abc', learner: 'd', drained: 'a', maxVoters: 5 }), ['abcd', 'bcd']);
});

test('a drained node keeps its vote if nobody can take it, and fills no vacancy', () => {
  assert.deepEqual(steps({ nodes: 'abc', voters: 'abc', drained: 'a' }), []);
  assert.deepEqual(steps({ nodes: 'abcd', voters: 'abc', drained: 'ad' }), []);
  assert.deepEqual(steps({ nodes: 'abc', voters: 'ab', drained: 'c' }), []);
});

test('a drain that ends during the handover leaves no extra member', () => {
  assert.deepEqual(steps({ nodes: 'abcd', voters: 'abc', learner: 'd' }), ['abc']);
  assert.deepEqual(steps({ nodes: 'abcd', voters: 'abcd' }), ['abc']);
});

test('after a recovery, etcd grows to three voters only if there are three nodes for them', () => {
  assert.deepEqual(steps({ nodes: 'abcd', voters: 'a' }), ['a+b', 'ab', 'ab+c', 'abc']);
  assert.deepEqual(steps({ nodes: 'ab', voters: 'a' }), ['a+b']);
});

test('a vote moves to a zone without one, but not while that node or a voter is away', () => {
  const cluster = { nodes: 'abcdef', zones: '112233', voters: 'abc' };
  assert.deepEqual(steps(cluster), ['abc+e', 'abce', 'ace']);
  assert.deepEqual(steps({ ...cluster, stopped: 'c' }), []);
  assert.deepEqual(steps({ ...cluster, learner: 'e', stopped: 'ef' }), ['abc']);
  assert.deepEqual(steps({ ...cluster, zones: '1122' }), []);
});

test('with three zones, the handovers end, and no zone keeps half of the votes if that can be avoided', () => {
  for (const nodes of ['abcd', 'abcde', 'abcdef']) {
    for (let layout = 0; layout < 3 ** nodes.length; layout += 1) {
      const zones = layout.toString(3).padStart(nodes.length, '0');
      const sizes = (names: string) =>
        [...'012'].map((zone) => [...names].filter((name) => zones[nodes.indexOf(name)] === zone).length);
      for (const maxVoters of [3, 5]) {
        const [voters = ''] = (steps({ nodes, zones, voters: 'abc', maxVoters }).at(-1) ?? 'abc').split('+');
        assert.equal(voters.length, nodes.length < 5 ? 3 : maxVoters, zones);
        const minority = (voters.length - 1) / 2;
        const isPossible = sizes(nodes).reduce((sum, size) => sum + Math.min(size, minority), 0) >= voters.length;
        assert.equal(Math.max(...sizes(voters)) <= minority, isPossible, `${zones}: ${voters}`);
      }
    }
  }
});
