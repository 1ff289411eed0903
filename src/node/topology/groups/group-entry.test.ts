import assert from 'node:assert/strict';
import { test } from 'node:test';
import { CoordinatorServer, directCoordinator } from '../../../../test/simulation/groups/coordinator-server.ts';
import { SimulatedTime } from '../../../../test/simulation/simulated-time.ts';
import { type GroupMember, GroupStore } from '../../../cluster/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import type { ChangeGroupRequest } from '../../../proto/interface.ts';
import { enterGroup, type GroupEntryContext } from './group-entry.ts';

const place = { host: 'anna', port: 1, httpUrl: '', zone: '' };
const marks = { priority: 0, nofailover: false, nosync: false, witness: false, learner: false };
const anna: GroupMember = { nodeId: 'a', name: 'anna', ...place, ...marks };

/**
 * A node named bert joins a group whose primary answers nothing.
 * @param isDone whether the primary has changed the group before
 * @param others members besides the primary, which are running
 */
async function join(isDone: boolean, others: readonly GroupMember[] = []) {
  const coordinator = directCoordinator(new CoordinatorServer(new SimulatedTime()));
  const store = new GroupStore(coordinator, 'shop');
  const config = {
    database: 'shop',
    databaseId: '',
    termBase: 0,
    members: [anna, ...others],
    acks: { level: { kind: 'quorum' }, whenShort: 'block', degradeAfterMs: 1_000, timeoutMs: 1_000 },
    failover: { automatic: true, leaseMs: 1_000 },
  } as const;
  const acquiredRevision = (await store.create(config, 'a')) as number;
  await store.sendHeartbeat(acquiredRevision, { nodeId: 'a', term: 1, tipTxId: 1, atMs: 0, count: 1, resigned: false });
  const change = async (_: GroupMember, { member }: ChangeGroupRequest) => {
    if (isDone) {
      await store.updateConfig(await store.read(), { ...config, members: [anna, member as GroupMember] });
    }
    throw new QuorateError('UNAVAILABLE', 'the connection broke');
  };
  const identity = { nodeId: 'b', nodeName: 'bert' };
  const ask = async ({ nodeId }: GroupMember) => ({ nodeId });
  const given = {
    coordinator,
    peers: { changeGroup: change, requestView: ask },
    identity,
    self: () => place,
    checkCopyPermission: () => {},
  };
  const context = { ...given, isAlive: () => undefined } as unknown as GroupEntryContext;
  return await enterGroup(context, { database: 'shop', self: { ...anna, witness: true }, replace: true });
}

test('a node has joined when the primary has made it a member, although the answer was lost', async () => {
  const { members } = await join(true);
  assert.deepEqual(
    members.map(({ name }) => name),
    ['anna', 'bert'],
  );
  await assert.rejects(join(false), { code: 'UNAVAILABLE' });
});

test('a member that is still running is not replaced, also if the primary does not check it', async () => {
  await assert.rejects(join(true, [{ ...anna, nodeId: 'c', name: 'bert' }]), { code: 'WRONG_ROLE' });
});
