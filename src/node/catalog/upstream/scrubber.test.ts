import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SimulatedRuntime } from '../../../../test/simulation/simulated-runtime.ts';
import { QuorateError } from '../../../errors/interface.ts';
import type { ComparedNode } from '../../../grpc-client/interface.ts';
import { emptyCopy, FakeReplica, ScrubbedNode } from './testing/scrubbed-node.ts';

const minuteMs = 60_000;
const hourMs = 60 * minuteMs;
const otherContent = Buffer.alloc(32, 1);

/** An upstream that cannot compare a database without opening it. */
const earlierVersion: ComparedNode = {
  ...emptyCopy(),
  prepare: async (_marker, options) => {
    if (options?.routine?.staysClosed) {
      throw new QuorateError('NOT_IMPLEMENTED', 'unknown method');
    }
    return Buffer.alloc(16);
  },
};

function replicaWith(fields: Partial<FakeReplica>): FakeReplica {
  return Object.assign(new FakeReplica(), fields);
}

test('a new round begins at once when it is asked for, however long the interval is', async () => {
  using node = new ScrubbedNode({ intervalMs: hourMs });
  const scrubber = node.add(new FakeReplica());
  for (const rounds of [1, 2]) {
    node.scheduler.restart(scrubber);
    await node.time.pass(1_000);
    assert.equal(scrubber.status().rounds, rounds);
  }
});

test('an alarm ends when the content is replaced, without waiting for the next round', async () => {
  using node = new ScrubbedNode();
  const replica = replicaWith({ localNode: emptyCopy(otherContent) });
  const scrubber = node.add(replica);
  await node.time.pass(minuteMs, () => scrubber.status().rounds === 1);
  assert.equal(scrubber.currentAlarm.alarm?.code, 'DIVERGED');
  replica.isDifferenceOpen = false;
  assert.equal(scrubber.currentAlarm.alarm, undefined);
  assert.equal(scrubber.status().differences, 0);
});

test('the markers of two replicas end when nothing else is written', async () => {
  const time = new SimulatedRuntime();
  let txId = 1;
  const copy: ComparedNode = {
    ...emptyCopy(undefined, () => txId),
    writeMarker: async () => {
      txId += 1;
      one.appliedTxId = txId;
      other.appliedTxId = txId;
      return txId;
    },
  };
  const one = replicaWith({ localNode: copy, upstream: copy, isCaughtUp: false });
  const other = replicaWith({ localNode: copy, upstream: copy, isCaughtUp: false });
  using oneNode = new ScrubbedNode({ time });
  const scrubber = oneNode.add(one);
  await time.pass(300);
  using otherNode = new ScrubbedNode({ time });
  otherNode.add(other);
  await time.pass(minuteMs);
  assert.ok(txId > 4);
  one.isCaughtUp = true;
  other.isCaughtUp = true;
  await time.pass(minuteMs);
  const before = { txId, rounds: scrubber.status().rounds };
  await time.pass(2 * minuteMs);
  assert.ok(scrubber.status().rounds >= before.rounds + 4);
  assert.equal(txId, before.txId);
});

test('an idle replica stays closed if it equals its upstream, and only an open one raises an alarm', async () => {
  using node = new ScrubbedNode();
  const equal = replicaWith({ isOpen: false });
  const damaged = replicaWith({ isOpen: false, localNode: emptyCopy(otherContent) });
  const equalWhenOpened = replicaWith({ isOpen: false, localNode: emptyCopy(otherContent) });
  equalWhenOpened.open = async () => void Object.assign(equalWhenOpened, { isOpen: true, localNode: emptyCopy() });
  const replicas = [equal, damaged, equalWhenOpened];
  const scrubbers = replicas.map((replica) => node.add(replica));
  await node.time.pass(minuteMs, () => scrubbers.every((scrubber) => scrubber.status().rounds > 0));
  assert.deepEqual(
    replicas.map(({ isOpen, isDifferenceOpen }) => ({ isOpen, isDifferenceOpen })),
    [
      { isOpen: false, isDifferenceOpen: false },
      { isOpen: true, isDifferenceOpen: true },
      { isOpen: true, isDifferenceOpen: false },
    ],
  );
});

test('with an upstream of an earlier version, only open replicas are compared, so that it opens no idle database', async () => {
  using node = new ScrubbedNode();
  const idle = replicaWith({ upstream: earlierVersion, isOpen: false });
  const scrubbers = [node.add(replicaWith({ upstream: earlierVersion })), node.add(idle)];
  await node.time.pass(25_000);
  assert.deepEqual(
    scrubbers.map((scrubber) => scrubber.status().rounds),
    [1, 0],
  );
  assert.equal(idle.isOpen, false);
});

test('a replica that could not be compared while it was idle is compared soon after it has changed', async () => {
  using node = new ScrubbedNode();
  const replicas = Array.from({ length: 100 }, () => replicaWith({ upstream: earlierVersion, isOpen: false }));
  const scrubbers = replicas.map((replica) => node.add(replica));
  await node.time.pass(4 * minuteMs);
  Object.assign(replicas[50]!, { isOpen: true, appliedTxId: 2 });
  await node.time.pass(minuteMs);
  assert.ok(scrubbers[50]!.status().rounds > 0);
});

test('a scrub begins again if it cannot continue, because its table has got another key', async () => {
  using node = new ScrubbedNode();
  const noBytes = Buffer.alloc(0);
  const tables = [{ name: 't', definitionDigest: noBytes }];
  let hasNewKey = false;
  const ask = async (marker: string, call: string, { after = noBytes }: { after?: Buffer }) => {
    if (call === 'overview') {
      return { ...(await emptyCopy().ask(marker, call, {})), tables };
    }
    if (after.length > 0) {
      hasNewKey = true;
      throw new QuorateError('INVALID_ARGUMENT', 'the key has too few values');
    }
    const through = hasNewKey ? noBytes : Buffer.of(1);
    return [{ after, through, rows: 1, sizeBytes: 64 * 1024 * 1024, digest: noBytes, generatedDigest: noBytes }];
  };
  const copy = { ...emptyCopy(), ask } as ComparedNode;
  const scrubber = node.add(replicaWith({ localNode: copy, upstream: copy }));
  await node.time.pass(2 * minuteMs);
  assert.ok(hasNewKey);
  assert.ok(scrubber.status().rounds > 0);
});

test('an upstream that does not answer delays the other replicas, but does not stop their scrubs', async () => {
  using node = new ScrubbedNode();
  node.add(replicaWith({ upstream: { ...emptyCopy(), prepare: () => new Promise(() => {}) } }));
  const other = node.add(new FakeReplica());
  await node.time.pass(5 * minuteMs);
  assert.ok(other.status().rounds >= 3);
});

test('a comparison says nothing about a replica that was reconfigured meanwhile', async () => {
  using node = new ScrubbedNode();
  const replica = replicaWith({ localNode: emptyCopy(otherContent) });
  replica.upstream.end = async () => {
    replica.replication = {};
  };
  const scrubber = node.add(replica);
  await node.time.pass(minuteMs);
  assert.deepEqual([scrubber.status().rounds, replica.isDifferenceOpen], [0, false]);
});

test('each of 1,000 replicas is compared within the round that the status gives, and a changed one much sooner', async () => {
  using node = new ScrubbedNode();
  const replicas = Array.from({ length: 1_000 }, () => replicaWith({ isOpen: false }));
  const scrubbers = replicas.map((replica) => node.add(replica));
  const rounds = () => new Set(scrubbers.map((scrubber) => scrubber.status().rounds));
  await node.time.pass(35 * minuteMs);
  assert.deepEqual(rounds(), new Set([1]));
  const roundMs = node.scheduler.roundMs ?? 0;
  assert.ok(roundMs > 2 * hourMs);

  replicas[500]!.appliedTxId += 1;
  await node.time.pass(minuteMs, () => scrubbers[500]!.status().rounds === 2);
  assert.deepEqual(rounds(), new Set([1, 2]));
  replicas[500]!.appliedTxId -= 1;
  await node.time.pass(roundMs - 40 * minuteMs);
  assert.equal(scrubbers.filter((scrubber) => scrubber.status().rounds > 1).length, 1);
  await node.time.pass(40 * minuteMs);
  assert.ok(!rounds().has(1));
});

test('a node that starts again continues its round', async () => {
  using node = new ScrubbedNode();
  await node.time.pass(hourMs);
  const finishedAt = (finishedAtMs: number) => node.add(new FakeReplica(), { txId: 1, finishedAtMs, durationMs: 1 });
  const recent = Array.from({ length: 100 }, () => finishedAt(hourMs));
  const overdue = finishedAt(0);
  await node.time.pass(minuteMs);
  assert.equal(overdue.status().rounds, 1);
  assert.ok(recent.every((scrubber) => scrubber.status().rounds === 0));
});
