import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { GroupConfig, GroupMember } from '../../../cluster/interface.ts';
import { type LocalCopy, type MemberPlanInput, type MemberStep, nextMemberStep } from './member-plan.ts';

const self: GroupMember = {
  nodeId: 'a',
  name: 'one',
  host: '127.0.0.1',
  port: 1,
  httpUrl: '',
  zone: '',
  priority: 0,
  nofailover: false,
  nosync: false,
  witness: false,
  learner: false,
};

function group(own: Partial<GroupMember> = {}, more: Partial<GroupConfig> = {}): GroupConfig {
  const failover = { automatic: true, maxLag: 0, leaseMs: 1_000 };
  const members = [
    { ...self, ...own },
    { ...self, nodeId: 'b' },
  ];
  return {
    database: 'shop',
    databaseId: '01',
    termBase: 1,
    members,
    acks: undefined,
    failover,
    ...more,
  } as GroupConfig;
}

const copy: LocalCopy = { databaseId: '01', isInGroup: true, idleAt: undefined };
const alone: LocalCopy = { ...copy, isInGroup: false };
const idle: LocalCopy = { ...copy, idleAt: { txId: 5, term: 2 } };
const other = { members: [{ ...self, nodeId: 'b' }] };
const createdBy = (creator: string) => group({}, { creator });

const cases: [string, Partial<MemberPlanInput>, MemberStep][] = [
  ['a database without a group is left alone', { config: undefined, local: alone }, 'nothing'],
  [
    'a copy with another id is set aside',
    { isPlaced: true, local: { ...alone, databaseId: '02' } },
    'set the copy aside',
  ],
  [
    'a copy with another id is set aside outside the group, too',
    { isPlaced: true, config: group({}, other), local: { ...alone, databaseId: '02' } },
    'set the copy aside',
  ],
  [
    'a database that is being created is not set aside',
    { isPlaced: true, creation: 'running', local: { ...alone, databaseId: '02' } },
    'wait',
  ],
  [
    'a former member sets its copy aside when the database is deleted',
    { isPlaced: true, config: group({}, { ...other, deleted: true }), local: { ...alone, isDetached: true } },
    'set the copy aside',
  ],
  ['a group of others is left alone', { config: group({}, other), local: undefined }, 'nothing'],
  [
    'a member that was added copies the database',
    { config: group({ learner: true }), local: undefined },
    'copy from the primary',
  ],
  ['a witness needs no copy', { config: group({ witness: true }), local: undefined }, 'take part'],
  ['a full member without data has lost it, so it must not vote', { local: undefined }, 'nothing'],
  [
    'where databases move, a full member without data becomes a learner',
    { local: undefined, isPlaced: true },
    'give up the vote',
  ],
  ['a full member with another database must not vote', { local: { ...alone, databaseId: '02' } }, 'nothing'],
  ['a group that was made before the crash gets its database', { local: alone }, 'belong to the group'],
  ['a request that creates the database is not disturbed', { local: alone, creation: 'running' }, 'wait'],
  ['nobody uses the database, and all is here', { local: idle, idleAt: { txId: 5, term: 2 } }, 'stay idle'],
  ['others have written meanwhile, and rest again', { local: idle, idleAt: { txId: 6, term: 2 } }, 'open'],
  ['others use the database', { local: idle }, 'open'],
  [
    'a primary with a node lease calls an idle copy when it is needed',
    { local: idle, hasNodeLease: true },
    'stay idle',
  ],
  [
    'a learner is promoted only while it is connected',
    { config: group({ learner: true }), local: idle, hasNodeLease: true },
    'open',
  ],
  ['the database was deleted while it was idle here', { config: group({}, { deleted: true }), local: idle }, 'open'],
  [
    'the database was deleted while this node was away',
    { config: group({}, { deleted: true }), local: alone },
    'delete the copy',
  ],
  ['a member that takes part has nothing to do', { takesPart: true }, 'nothing'],
  [
    'a crash before the group was made',
    { config: undefined, local: alone, creation: 'interrupted' },
    'undo the creation',
  ],
  [
    'a crash after another node has taken the name',
    { config: group({ learner: true }), local: alone, creation: 'interrupted' },
    'undo the creation',
  ],
  [
    'an invited voter has forgotten nothing',
    { config: createdBy('b'), local: undefined, invitedTo: '01' },
    'begin empty',
  ],
  [
    'a voter without its invitation may have lost a copy',
    { config: createdBy('b'), local: undefined },
    'give up the vote',
  ],
  ['the creator may have lost its copy, too', { config: createdBy('a'), local: undefined }, 'give up the vote'],
  [
    'an invitation to another database of that name',
    { config: createdBy('b'), local: undefined, invitedTo: '02' },
    'give up the vote',
  ],
  [
    'an invited voter has got another database',
    { config: createdBy('b'), local: { ...alone, databaseId: '02' }, invitedTo: '01' },
    'give up the vote',
  ],
  [
    'a crash between the commit and the first copy',
    { config: createdBy('a'), local: undefined, creation: 'interrupted' },
    'resume the creation',
  ],
  [
    'a crash of a voter that has lost the race for the name',
    { config: createdBy('b'), local: alone, creation: 'interrupted' },
    'undo the creation',
  ],
  ['a crash after the group was made', { local: alone, creation: 'interrupted' }, 'complete the creation'],
  [
    'a crash before anything was made',
    { config: undefined, local: undefined, creation: 'interrupted' },
    'forget the creation',
  ],
];

for (const [name, input, step] of cases) {
  test(`${name}: ${step}`, () => {
    const usual = {
      nodeId: 'a',
      config: group(),
      idleAt: undefined,
      hasNodeLease: false,
      local: copy,
      creation: undefined,
      takesPart: false,
    };
    assert.equal(nextMemberStep({ ...usual, ...input }), step);
  });
}
