import assert from 'node:assert/strict';
import { test } from 'node:test';
import { hasLocalChanges } from '../operations/row-changes.ts';
import {
  isForkedMemberError,
  requireOwnTransaction,
  requireSameRecords,
  toMergedTransaction,
} from './member-history.ts';
import type { MergeNode, NodeCopy } from './testing/merge-node.ts';
import { Trio } from './testing/merge-trio.ts';

const schema = ['CREATE TABLE item (id INTEGER PRIMARY KEY, name TEXT)'];

const add = (trio: Trio, name: string) => trio.write(trio.berlin, `INSERT INTO item (name) VALUES ('${name}')`);

const names = (trio: Trio, node: MergeNode) => trio.read('SELECT name FROM item ORDER BY id', node).join();

/** Unlike in a failover, the member continues in the term of the copy. */
function putBack(member: MergeNode, copy: NodeCopy): void {
  member.term = copy.term - 1;
  member.failOver(copy, member.nowMs);
}

for (const count of [0, 1, 2, 5]) {
  test(`a member that was put back from a copy keeps its ${count} new writes, and the hub keeps its rows`, () => {
    using trio = new Trio(schema);
    const { hub, berlin } = trio;
    const copy = berlin.copy();
    for (const name of ['A1', 'A2', 'A3']) {
      add(trio, name);
    }
    trio.exchange();
    putBack(berlin, copy);
    const written = Array.from({ length: count }, (_, i) => `B${i}`);
    for (const name of written) {
      add(trio, name);
    }
    assert.throws(() => berlin.pull(hub), isForkedMemberError);
    for (const record of berlin.records(copy.lastTxId + 1).filter(({ operations }) => hasLocalChanges(operations))) {
      assert.throws(() => hub.merge(berlin, record), isForkedMemberError);
    }
    assert.deepEqual([names(trio, hub), names(trio, berlin)], ['A1,A2,A3', written.join()]);
  });
}

test('a member that was put back learns which of its transactions the hub has, although it had not taken them back', () => {
  using trio = new Trio(schema);
  const { hub, berlin } = trio;
  add(trio, 'shared');
  const copy = berlin.copy();
  add(trio, 'A1');
  add(trio, 'A2');
  trio.exchange();
  putBack(berlin, copy);
  add(trio, 'B');
  assert.throws(
    () => berlin.pull(hub),
    (error) => isForkedMemberError(error) && error.details?.['sharedTxId'] === copy.lastTxId,
  );
});

test('a member continues after it was put back from a copy that has all merged transactions', () => {
  using trio = new Trio(schema);
  add(trio, 'A');
  const copy = trio.berlin.copy();
  trio.exchange();
  putBack(trio.berlin, copy);
  add(trio, 'B');
  trio.exchange();
  assert.equal(names(trio, trio.paris), 'A,B');
});

const record = (txId: number, term: number, hash = 'own') => ({ txId, term, hash: Buffer.alloc(32, hash) });

test('transactions that a failover has lost are not taken for those of another copy', () => {
  const lost = toMergedTransaction(record(15, 1, 'lost'));
  requireOwnTransaction(lost, record(11, 2), undefined);
  requireOwnTransaction(lost, record(20, 2), record(15, 2));
  assert.throws(() => requireOwnTransaction(lost, record(20, 2), record(15, 1)), isForkedMemberError);
  assert.throws(
    () => requireOwnTransaction(toMergedTransaction(record(5, 3)), record(20, 2), record(5, 2)),
    isForkedMemberError,
  );
});

test('without a fingerprint from the hub, only a transaction beyond the log is noticed', () => {
  const merged = { txId: 15, term: 1, fingerprint: 0 };
  requireOwnTransaction(merged, record(20, 1), record(15, 1));
  assert.throws(() => requireOwnTransaction(merged, record(14, 1), undefined), isForkedMemberError);
});

test('the hub refuses records of an earlier version that contradict the merged transaction', () => {
  const merged = toMergedTransaction(record(15, 1));
  requireSameRecords(merged, [record(14, 1), record(15, 1), record(16, 1)]);
  requireSameRecords(merged, [record(16, 1)]);
  requireSameRecords(merged, [record(10, 1), record(16, 2)]);
  assert.throws(() => requireSameRecords(merged, [record(15, 1, 'other')]), isForkedMemberError);
  assert.throws(() => requireSameRecords(merged, [record(14, 1), record(16, 1)]), isForkedMemberError);
});
