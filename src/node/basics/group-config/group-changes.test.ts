import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { GroupConfig, GroupMember } from '../../../cluster/interface.ts';
import { applyGroupChange, availableMemberName, emptyChangeRequest, emptyGroupConfig } from './group-changes.ts';

test('a node that takes the name of another member keeps its own in the group', () => {
  const [one, two] = ['one', 'two'].map((name) => ({ nodeId: `id of ${name}`, name })) as unknown as [
    GroupMember,
    GroupMember,
  ];
  const config = { members: [one, two] } as unknown as GroupConfig;
  assert.deepEqual(
    ['one', 'two', 'three'].map((wanted) => availableMemberName(config, one, wanted)),
    ['one', 'one', 'three'],
  );
});

test('a request keeps the fields that a later version has added to the group', () => {
  const { acks, failover, ...group } = emptyGroupConfig('shop');
  const anna = { nodeId: 'a', name: 'anna', priority: 0 } as GroupMember;
  const later = {
    ...group,
    compression: 'zstd',
    members: [{ ...anna, rack: 7 }],
    acks: { ...acks, weight: 2 },
    failover: { ...failover, regions: ['eu'] },
  };
  const request = { ...emptyChangeRequest, automatic: true, member: { ...anna, priority: 1 } };
  assert.partialDeepStrictEqual(applyGroupChange(later, request, 0), {
    compression: 'zstd',
    members: [{ priority: 1, rack: 7 }],
    acks: { weight: 2 },
    failover: { automatic: true, regions: ['eu'] },
  });
});
