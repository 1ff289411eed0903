import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Group, GroupMember, MemberView } from '../../../proto/interface.ts';
import { findUnreachableQuorumMembers, groupHealth } from './group-health.ts';

const names = ['one', 'two', 'three'];

const members = names.map(
  (name): GroupMember => ({
    nodeId: name,
    name,
    host: 'localhost',
    port: 1,
    httpUrl: '',
    zone: '',
    priority: 0,
    nofailover: false,
    nosync: false,
    witness: false,
    learner: false,
  }),
);

const quorumAcks = { level: 'quorum', acks: 0, whenShort: 'block', degradeAfterMs: 1, timeoutMs: 1 };

const group: Group = {
  database: 'shop',
  databaseId: '',
  members,
  acks: quorumAcks,
  automatic: true,
  leaseMs: 1_500,

  pausedUntilMs: 0,
  leader: 'one',
  term: 3,
  dataMembers: 3,
  holders: 2,
  answers: 2,
  newDatabases: false,
  idle: false,
  deleted: false,
};

/** What the members say of which the first is primary; `away` say nothing. */
function views(...away: string[]): (MemberView | undefined)[] {
  const missing = names.filter((name) => away.includes(name));
  return names.map((nodeId, index) => {
    const position = { promisedTerm: 3, durable: undefined, committedTxId: 9, appliedTxId: 9 - index };
    const quorum = index === 0 ? { needed: 1, connected: 2 - missing.length, missing } : undefined;
    const view = { nodeId, role: '', position, heardTerm: 3, heardAgeMs: 1, leadsTerm: index === 0 ? 3 : 0 };
    return away.includes(nodeId) ? undefined : { ...view, version: '1.2.3', quorum, diskFull: false };
  });
}

const problems = (one: Group, ...away: string[]) => {
  const { writesProblem, failoverProblem } = groupHealth(one, views(...away), 1_000);
  return [writesProblem, failoverProblem];
};

test('a group says whether writes work, and whether a failover would', () => {
  const needsTwo = '2 members besides the primary must be reachable, now 1';
  assert.deepEqual(problems(group), ['', '']);
  assert.deepEqual(problems(group, 'three'), ['', needsTwo]);
  const [writes, failover] = problems(group, 'two', 'three');
  assert.match(writes ?? '', /missing: two, three$/);
  assert.match(failover ?? '', /no other member/);
  assert.deepEqual(problems(group, 'one'), ['the primary, one, is not reachable', '']);
  assert.deepEqual(problems({ ...group, leader: '' }, 'one'), ['there is no primary', '']);
  assert.match(problems({ ...group, leader: '' }, 'one', 'two')[1] ?? '', /^2 members must be reachable, now 1$/);
});

test('the rules of the group decide whether a failover would work', () => {
  assert.deepEqual(problems({ ...group, automatic: false }), ['', 'automatic failover is off']);
  assert.deepEqual(problems({ ...group, pausedUntilMs: 2_000 }), ['', 'failover is paused']);
  const asynchronous = { ...group, acks: { ...quorumAcks, level: 'async' } };
  assert.match(problems(asynchronous)[1] ?? '', /^3 members besides the primary/);
  assert.deepEqual(problems({ ...asynchronous, maxLag: 10 }), ['', '']);
});

test('a group says how many more members can fail while writes continue', () => {
  const spare = (one: Group, ...away: string[]) => groupHealth(one, views(...away), 1_000).spareMembers;
  assert.deepEqual([spare(group), spare(group, 'three'), spare({ ...group, automatic: false })], [1, 0, 0]);
  const asynchronous = { ...group, acks: { ...quorumAcks, level: 'async' } };
  assert.deepEqual([spare(asynchronous), spare({ ...asynchronous, maxLag: 10 })], [0, 1]);
});

test('members say how far behind the primary they are', () => {
  assert.deepEqual(
    groupHealth(group, views('three'), 0).members.map(({ reachable, lagTransactions }) => [reachable, lagTransactions]),
    [
      [true, 0],
      [true, 1],
      [false, 0],
    ],
  );
});

test('lost members are named while writes need more of the others because of them', () => {
  const absence = (count: number, ...away: string[]) => {
    const some = Array.from({ length: count }, (_, index): GroupMember => {
      const name = `n${index}`;
      // The last one has just joined.
      return { ...(members[0] as GroupMember), nodeId: name, name, learner: index === count - 1 };
    });
    const states = some.map(({ nodeId }) => ({ nodeId, reachable: !away.includes(nodeId) }));
    const health = { members: states, writesProblem: '', failoverProblem: '' } as unknown as NonNullable<
      Group['health']
    >;
    return findUnreachableQuorumMembers({ ...group, members: some, health });
  };
  assert.deepEqual(absence(4, 'n1'), { names: ['n1'], holders: 3, dataMembers: 4 });
  assert.deepEqual(absence(5, 'n1', 'n2'), { names: ['n1', 'n2'], holders: 3, dataMembers: 5 });
  assert.deepEqual([absence(4), absence(3, 'n1'), absence(5, 'n1')], [undefined, undefined, undefined]);
});
