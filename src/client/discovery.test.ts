import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { ManualTimers } from '../database/testing/manual-timers.ts';
import { clientBasisOf } from './connect.ts';
import { Discovery } from './discovery.ts';
import { NodeLink } from './node-link.ts';
import type { NodeView } from './topology.ts';

/** A client that has just learned from the node `new` that it has replaced the node `old`, which still reports its own term. */
async function afterElection(t: TestContext, reportOfOld: Partial<NodeView>) {
  const first = { databaseId: 'shop', term: 1, primary: 'old', members: [] };
  const views = { old: { ...first, nodeId: 'old' }, new: { ...first, nodeId: 'new' } };
  t.mock.method(NodeLink.prototype, 'poll', async function (this: NodeLink) {
    return { ...(this.url === 'http://old' ? views.old : views.new) };
  });
  const abandon = t.mock.method(NodeLink.prototype, 'abandon', () => {});
  const nodes = ['http://old', 'http://new'];
  const { runtime: real, limits, shared } = clientBasisOf({ nodes, token: 'a token' });
  const timers = new ManualTimers();
  let nowMs = 0;
  const runtime = { ...real, clock: { ...real.clock, monotonicMs: () => nowMs }, timers };
  const options = { nodes, database: 'shop', ca: undefined, zone: undefined, readsFromPrimary: false };
  const discovery = new Discovery({ ...options, runtime, limits, shared });
  t.after(() => discovery.close());
  await discovery.refresh();
  Object.assign(views.old, reportOfOld);
  Object.assign(views.new, { term: 2, primary: 'new' });
  nowMs += limits.probeIntervalMs;
  await discovery.refresh();
  return {
    viewOfOld: views.old,
    /** Lets so many probe intervals pass, and returns whether the client has abandoned the old primary. */
    async isAbandonedAfter(intervals: number) {
      for (let passed = 0; passed < intervals; passed += 1) {
        nowMs += limits.probeIntervalMs;
        timers.fire(limits.probeIntervalMs / 4);
        await nextTurn();
        timers.fire(limits.probeIntervalMs);
      }
      return abandon.mock.callCount() > 0;
    },
  };
}

test('a former primary that does not learn the new term is abandoned after one interval', async (t) => {
  const { isAbandonedAfter } = await afterElection(t, {});
  assert.equal(await isAbandonedAfter(0), false);
  assert.equal(await isAbandonedAfter(1), true);
});

test('a former primary keeps its requests if it learns the new term late in a switchover', async (t) => {
  const { viewOfOld, isAbandonedAfter } = await afterElection(t, { isSwitchingOver: true });
  assert.equal(await isAbandonedAfter(9), false);
  Object.assign(viewOfOld, { term: 2, primary: 'new', isSwitchingOver: undefined });
  assert.equal(await isAbandonedAfter(20), false);
});

test('a former primary is abandoned if its switchover ends without the new term', async (t) => {
  const { viewOfOld, isAbandonedAfter } = await afterElection(t, { isSwitchingOver: true });
  assert.equal(await isAbandonedAfter(2), false);
  Object.assign(viewOfOld, { isSwitchingOver: undefined });
  assert.equal(await isAbandonedAfter(1), true);
});

test('a former primary whose switchover does not end is abandoned after ten intervals', async (t) => {
  const { isAbandonedAfter } = await afterElection(t, { isSwitchingOver: true });
  assert.equal(await isAbandonedAfter(9), false);
  assert.equal(await isAbandonedAfter(1), true);
});
