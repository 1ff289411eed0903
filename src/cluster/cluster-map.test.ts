import assert from 'node:assert/strict';
import { test } from 'node:test';
import { createNodeRuntime, nullLogger } from '../runtime/interface.ts';
import { ClusterMap } from './cluster-map.ts';
import type { Coordinator, CoordinatorEntry, CoordinatorListing, MirrorListener } from './coordinator.ts';

function leader(nodeId: string, revision: number): CoordinatorEntry {
  const value = JSON.stringify({ nodeId, lease: { leaseMs: 1_500, epoch: 2 }, termBase: 100, tipTxId: 0, atMs: 0 });
  return { key: 'groups/shop/leader', value, createdRevision: 1, changedRevision: revision };
}

/** A map whose watch and reads the test delivers by hand. */
function scriptedMap() {
  let listener: MirrorListener | undefined;
  let answer = Promise.withResolvers<CoordinatorListing>();
  const coordinator = {
    mirror: (_prefix: string, given: MirrorListener) => {
      listener = given;
      return { [Symbol.dispose]: () => {} };
    },
    list: () => answer.promise,
  } as unknown as Coordinator;
  const map = new ClusterMap(coordinator, createNodeRuntime(nullLogger), () => {});
  map.start();
  const deliver = (entry: CoordinatorEntry, { isComplete = false } = {}) =>
    listener?.update({ revision: entry.changedRevision, isComplete, entries: [entry], deletedKeys: [] });
  const read = async (entry: CoordinatorEntry, meanwhile = () => {}) => {
    answer = Promise.withResolvers();
    const reading = map.read('shop');
    await new Promise(setImmediate);
    meanwhile();
    answer.resolve({ revision: entry.changedRevision, entries: [entry] });
    return await reading;
  };
  deliver(leader('anna', 10), { isComplete: true });
  return { map, deliver, read, primary: () => map.group('shop').leader?.nodeId };
}

test('the term of a primary with a node lease is the revision of its entry above the base', () => {
  assert.equal(scriptedMap().map.group('shop').leader?.term, 110);
});

test('neither a late watch nor a late read takes a group back to an earlier state', async () => {
  const { deliver, read, primary } = scriptedMap();
  await read(leader('cleo', 30));
  deliver(leader('bert', 20));
  assert.equal(primary(), 'cleo');
  await read(leader('cleo', 30), () => deliver(leader('dora', 40)));
  assert.equal(primary(), 'dora');
});

test('a restored coordinator replaces the map, and an answer from before does not freeze it', async () => {
  const { map, deliver, read, primary } = scriptedMap();
  await read(leader('cleo', 30), () => deliver(leader('bert', 5), { isComplete: true }));
  assert.deepEqual([primary(), map.mayBeStale('shop')], ['bert', true]);
  deliver(leader('dora', 6));
  await read(leader('dora', 6));
  assert.deepEqual([primary(), map.mayBeStale('shop')], ['dora', false]);
});
