import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import type { GroupConfig } from '../../../cluster/interface.ts';
import { replicaIdOf } from '../../../database/interface.ts';
import type { WaitingReplica } from '../../../proto/interface.ts';
import { createNodeRuntime, freeUnusedMemory } from '../../../runtime/interface.ts';
import type { IdleDatabase } from './idle-database.ts';
import { WaitingReplicas } from './waiting-replicas.ts';

const databaseId = Buffer.alloc(16, 1);

/** The idle primary of a group with the other member `member`, at transaction 7 of term 2. */
function idlePrimary(t: TestContext) {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const idle = { databaseId, shown: { txId: 7, term: 2 }, settings: { role: 'primary' } } as unknown as IdleDatabase;
  const membership = { config: { members: [{ nodeId: 'member' }] } as unknown as GroupConfig, isLeading: true };
  const waiting = new WaitingReplicas({
    timers: createNodeRuntime().timers,
    find: (name) => ({
      name,
      state: 'idle',
      openDatabase: undefined,
      idleSummary: idle,
      reportConnectedReplicas: () => {},
    }),
    membership: () => membership,
  });
  const news: string[] = [];
  const add = (node: string, changes: Partial<WaitingReplica> = {}) => {
    const identity = { replicaId: replicaIdOf(node, 'shop'), replicaName: node, httpUrl: '' };
    waiting.add({
      replica: { number: 1, database: 'shop', databaseId, txId: 7, term: 2, mayDefer: true, ...identity, ...changes },
      address: 'somewhere',
      isNode: true,
      sinceMs: 0,
      onChanged: () => news.push(`${node} changed`),
      onOutdated: () => news.push(`${node} outdated`),
    });
  };
  return { waiting, membership, news, add };
}

test('an outdated replica waits until a write needs it, and counts only for transactions of this history', (t) => {
  const { waiting, news, add } = idlePrimary(t);
  add('behind', { txId: 5 });
  add('forked', { txId: 9, term: 1 });
  add('earlier', { txId: 5, mayDefer: undefined });
  add('foreign', { databaseId: Buffer.alloc(16, 2) });
  waiting.recheckWaiters('shop');
  assert.deepEqual(news.splice(0), ['behind outdated', 'forked outdated', 'earlier changed', 'foreign changed']);
  assert.deepEqual(
    waiting.attachedReplicasOf('shop').map(({ durableTxId }) => durableTxId),
    [5, 0],
  );
  waiting.wakeAll('shop');
  assert.deepEqual(news, ['behind changed', 'forked changed']);
});

test('replicas outside a group stop taking themselves for current when the lease of its primary expires', (t) => {
  const { membership, news, add } = idlePrimary(t);
  add('member');
  add('closed');
  add('open', { mayDefer: false });
  t.mock.timers.tick(1_000);
  assert.deepEqual(news, []);
  membership.isLeading = false;
  t.mock.timers.tick(1_000);
  t.mock.timers.tick(1_000);
  assert.deepEqual(news, ['closed outdated', 'open changed']);
});

test('a waiting replica does not keep the buffer alive from which its id was decoded', async (t) => {
  const { waiting, add } = idlePrimary(t);
  const addFromLargeBuffer = () => {
    const buffer = Buffer.alloc(64 * 1024, 1);
    add('member', { databaseId: buffer.subarray(0, databaseId.length) });
    return new WeakRef(buffer.buffer);
  };
  const reference = addFromLargeBuffer();
  await setImmediate();
  freeUnusedMemory();
  assert.deepEqual([waiting.size, reference.deref()], [1, undefined]);
});
