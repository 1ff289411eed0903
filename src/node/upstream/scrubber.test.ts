import assert from 'node:assert/strict';
import { test } from 'node:test';
import { until } from '../../../test/until.ts';
import type { ComparedNode } from '../../grpc-client/interface.ts';
import { createNodeRuntime } from '../../runtime/interface.ts';
import { Scrubber } from './scrubber.ts';

/** A node with an empty database. */
function emptyNode(stateDigest = Buffer.alloc(32)): ComparedNode {
  const overview = { txId: 1, schemaDigest: Buffer.alloc(32), stateDigest, tables: [] };
  return {
    prepare: async () => Buffer.alloc(16),
    writeMarker: async () => 1,
    pin: async () => 1,
    ask: async () => overview as never,
    end: async () => {},
  };
}

function hourlyScrubber(options: Partial<ConstructorParameters<typeof Scrubber>[0]>): Scrubber {
  const node = emptyNode();
  return new Scrubber({
    runtime: createNodeRuntime(),
    database: 'shop',
    localNode: node,
    withUpstream: (action) => action(node),
    isFollowing: () => true,
    caughtUpTxId: () => undefined,
    openedAtTxId: 0,
    databaseBytes: () => 0,
    onDifference: () => {},
    onEqual: () => {},
    isDifferenceOpen: () => true,
    intervalMs: () => 3_600_000,
    bytesPerSecond: 1024,
    ...options,
  });
}

test('a new round begins at once when it is asked for, however long the interval is', async () => {
  await using scrubber = hourlyScrubber({});
  scrubber.start();
  for (const rounds of [1, 2]) {
    scrubber.restart();
    await until(`round ${rounds} begins`, () => scrubber.status().rounds >= rounds);
  }
});

test('an alarm ends when the content is replaced, without waiting for the next round', async () => {
  let isOpen = false;
  await using scrubber = hourlyScrubber({
    localNode: emptyNode(Buffer.alloc(32, 1)),
    onDifference: () => {
      isOpen = true;
    },
    isDifferenceOpen: () => isOpen,
  });
  scrubber.start();
  scrubber.restart();
  await until('the round ends', () => scrubber.status().rounds === 1);
  assert.equal(scrubber.currentAlarm.alarm?.code, 'DIVERGED');
  isOpen = false;
  assert.equal(scrubber.currentAlarm.alarm, undefined);
  assert.equal(scrubber.status().differences, 0);
});

test('the markers of two replicas end when nothing else is written', async () => {
  let txId = 1;
  let isWritten = true;
  const node = {
    ...emptyNode(),
    writeMarker: async () => {
      txId += 1;
      return 1;
    },
  };
  const runtime = createNodeRuntime();
  const start = (phase: number) => {
    const scrubber = hourlyScrubber({
      runtime: { ...runtime, random: { ...runtime.random, next: () => phase } },
      localNode: node,
      withUpstream: (action) => action(node),
      caughtUpTxId: () => (isWritten ? undefined : txId),
      intervalMs: () => 200,
    });
    scrubber.start();
    return scrubber;
  };
  await using one = start(0);
  await using other = start(0.99);
  await until('both write markers', () => one.status().rounds > 1 && other.status().rounds > 1);
  assert.ok(txId > 4);
  isWritten = false;
  const afterRounds = async (count: number) => {
    const rounds = one.status().rounds + count;
    await until(`round ${rounds} ends`, () => one.status().rounds >= rounds);
    return txId;
  };
  assert.equal(await afterRounds(4), await afterRounds(2));
});
