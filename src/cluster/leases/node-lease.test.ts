import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { SimulatedTime, world } from '../../../test/simulation/simulated-time.ts';
import { nullLogger, type Runtime } from '../../runtime/interface.ts';
import { GroupHeartbeat } from './group-heartbeat.ts';
import { NodeLease, type NodeLeaseOptions } from './node-lease.ts';
import { leaseEnd } from './term-lease.ts';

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

/** A lease whose coordinator never answers. */
interface Outage {
  readonly runtime: Runtime;
  readonly leaseMs: number;
  readonly confirm: () => Promise<void>;
  /** Receives the end of the lease, as the writer of a database does. */
  readonly setLease: (untilMs: number) => void;
}

const never = () => new Promise<never>(() => {});

async function startNodeLease({ runtime, leaseMs, confirm, setLease }: Outage): Promise<void> {
  const epoch = 5;
  const lease = new NodeLease({
    nodeId: 'anna',
    leaseMs,
    incarnation: 'first',
    store: { replaceEpoch: async () => epoch, beat: never, isHeldBy: never },
    map: { isLoaded: true, lease: () => undefined },
    peers: { confirmLease: confirm },
    runtime,
    address: () => ({ host: 'anna', port: 1 }),
    onValid: () => {},
  } as unknown as NodeLeaseOptions);
  lease.start();
  await nextTurn();
  const held = lease.hold(epoch, {
    isOpen: true,
    confirmingMembers: () => [{ nodeId: 'bert', host: 'bert', port: 1 }],
    onLeaseEndChanged: () => setLease(held?.untilMs ?? -Infinity),
    onEpochEnded: () => {},
    useHeartbeat: () => {},
  });
}

function startHeartbeat({ runtime, leaseMs, confirm, setLease }: Outage): void {
  const heartbeat: GroupHeartbeat = new GroupHeartbeat({
    runtime,
    database: 'db',
    leaseMs,
    untilMs: leaseEnd(0, leaseMs),
    sendHeartbeat: never,
    flush: () => {},
    requestConfirmations: confirm,
    isStalled: () => false,
    onChanged: () => setLease(heartbeat.untilMs),
    onExpired: () => {},
    onLost: () => {},
  });
  heartbeat.start();
}

for (const [kind, start] of Object.entries({ 'the lease of a node': startNodeLease, 'a heartbeat': startHeartbeat })) {
  test(`while the coordinator hangs, ${kind} does not lapse between the confirmations of busy members`, async () => {
    const time = new SimulatedTime();
    const after = (delayMs: number, action: () => void) => time.after(delayMs, world, action);
    const clock = { monotonicMs: () => time.nowMs };
    const leaseMs = 1_500;
    const lapses: number[] = [];
    let endMs = leaseEnd(0, leaseMs);
    await start({
      runtime: { clock, timers: { after }, logger: nullLogger } as unknown as Runtime,
      leaseMs,
      confirm: () => new Promise((resolve) => void after(200, resolve)),
      setLease: (untilMs) => {
        if (time.nowMs >= endMs) {
          lapses.push(endMs);
        }
        endMs = untilMs;
      },
    });
    await time.run(10 * leaseMs, () => {});
    assert.deepEqual(lapses, []);
    assert.ok(endMs > time.nowMs);
  });
}
