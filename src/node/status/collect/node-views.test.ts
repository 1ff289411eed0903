import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DatabaseStatus, Group, GroupMember, ReplicatorStatus, StatusResponse } from '../../../proto/interface.ts';
import { nodeViews } from './node-views.ts';

const nothing = new Uint8Array();

test('a node does not count as behind because the last primary of an idle group is lost', () => {
  const lost = { ...GroupMember.decode(nothing), nodeId: 'lost', host: 'lost', port: 1 };
  const groups = [{ ...Group.decode(nothing), database: 'systemdb', members: [lost] }];
  const lagMsWith = (upstream: string) => {
    const replicator = { ...ReplicatorStatus.decode(nothing), state: 'idle', upstream, lagMs: 60_000 };
    const database = { ...DatabaseStatus.decode(nothing), database: 'shop', role: 'replica', replicator };
    const [self] = nodeViews({ ...StatusResponse.decode(nothing), nodeId: 'self', databases: [database] }, groups);
    return self?.lagMs;
  };
  assert.equal(lagMsWith('lost:1/shop'), undefined);
  assert.equal(lagMsWith('outside:1/shop'), 60_000);
});
