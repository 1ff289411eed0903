import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { CapturedTransaction } from '../driver/types.ts';
import { operationKinds } from '../encoding/operation-format.ts';
import { ReplicatedPair } from '../testing/replicated-pair.ts';
import { type MergePosition, MergePositions } from './merge-positions.ts';

const source = Buffer.alloc(16, 7);

/** Moves the position on the primary, and applies that to the replica. */
function move(pair: ReplicatedPair, after: MergePosition): CapturedTransaction {
  const { primary } = pair;
  primary.begin();
  primary.beginClient();
  const positions = new MergePositions(primary.mergeConnection.db);
  const payload = positions.updatePosition(source, positions.find(source), after);
  primary.mergeConnection.capture.buffer.append(operationKinds.merge, payload);
  const captured = primary.endClient();
  primary.commit();
  pair.apply(captured);
  return captured;
}

test('a replica has the merged position of its primary, and can go back to an earlier one', () => {
  using pair = new ReplicatedPair({ multi: { kind: 'hub', slot: 1 } });
  const shown = () => pair.inspectReplica('SELECT tx_id, term, own_tx_id, own_term FROM _quorate_merge');
  const first = move(pair, { merged: { txId: 5, term: 1 }, own: { txId: 2, term: 3 } });
  const second = move(pair, { merged: { txId: 9, term: 2 }, own: { txId: 4, term: 3 } });
  assert.deepEqual(shown(), [{ tx_id: 9, term: 2, own_tx_id: 4, own_term: 3 }]);
  for (const [captured, expected] of [
    [second, [{ tx_id: 5, term: 1, own_tx_id: 2, own_term: 3 }]],
    [first, []],
  ] as const) {
    pair.replica.begin();
    pair.replica.undo(captured.operations);
    pair.replica.commit();
    assert.deepEqual(shown(), expected);
  }
});
