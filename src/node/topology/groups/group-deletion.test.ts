import assert from 'node:assert/strict';
import { test } from 'node:test';
import { CoordinatorServer, directCoordinator } from '../../../../test/simulation/groups/coordinator-server.ts';
import { SimulatedTime } from '../../../../test/simulation/simulated-time.ts';
import { type GroupMember, GroupStore } from '../../../cluster/interface.ts';
import { createNodeRuntime } from '../../../runtime/interface.ts';
import { emptyGroupConfig } from '../../basics/group-config/group-changes.ts';
import { toWireGroup } from '../../basics/group-config/group-wire.ts';
import { deleteOnAllMembers } from './group-deletion.ts';

test('a deletion that a primary of the first version has ignored is not reported as done', async () => {
  const coordinator = directCoordinator(new CoordinatorServer(new SimulatedTime()));
  const anna: GroupMember = {
    nodeId: 'a',
    name: 'anna',
    host: '',
    port: 1,
    httpUrl: '',
    zone: '',
    priority: 0,
    nofailover: false,
    nosync: false,
    witness: false,
    learner: false,
  };
  const own = { ...anna, nodeId: 'b', name: 'bert' };
  const config = { ...emptyGroupConfig('shop'), members: [anna, own] };
  await new GroupStore(coordinator, 'shop').create(config, 'a');
  const databases = { checkDeletion: () => {}, has: () => true };
  const context = { coordinator, databases, identity: own, runtime: createNodeRuntime() };
  const deletion = {
    database: 'shop',
    change: async () => toWireGroup(config, { member: anna, term: 1 }),
    hasPrimary: () => true,
    // It was too busy to answer.
    health: { addHealth: async () => [] },
  };
  const deleted = deleteOnAllMembers(context as unknown as Parameters<typeof deleteOnAllMembers>[0], deletion);
  await assert.rejects(deleted, { code: 'NOT_IMPLEMENTED', message: /: anna$/ });
});
