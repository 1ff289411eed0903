import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { nullLogger } from '../../runtime/interface.ts';
import { NodeLease, type NodeLeaseOptions } from './node-lease.ts';

for (const isHeld of [true, false]) {
  test(`after a long silence, a lease ${isHeld ? 'returns if its epoch is still held' : 'does not return if a restored coordinator has ended it at the same revision'}`, async () => {
    let nowMs = 0;
    const due = new Set<() => void>();
    const after = (_delayMs: number, action: () => void) => {
      due.add(action);
      return { cancel: () => due.delete(action) };
    };
    const lease = new NodeLease({
      nodeId: 'anna',
      leaseMs: 1_500,
      incarnation: 'first',
      store: { replaceEpoch: async () => 5, beat: async () => 100, isHeldBy: async () => isHeld },
      map: { isLoaded: true, lease: () => undefined },
      runtime: { clock: { monotonicMs: () => nowMs }, timers: { after }, logger: nullLogger },
      address: () => ({ host: 'anna', port: 1 }),
      onValid: () => {},
    } as unknown as NodeLeaseOptions);
    lease.start();
    await nextTurn();
    assert.equal(lease.validEpoch?.epoch, 5);
    nowMs = 10_000;
    for (const action of [...due]) {
      action();
    }
    await nextTurn();
    assert.equal(lease.validEpoch?.epoch, isHeld ? 5 : undefined);
  });
}
