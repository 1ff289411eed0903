import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fc } from '../../test/fast-check.ts';
import type { ReplicationSource, Role } from '../database/interface.ts';
import type { LogPosition } from '../log/interface.ts';
import { findCommonPosition, findForkPoint, type HashedHistory } from './common-position.ts';

/** A history as one letter for each transaction: equal letters up to a place are an equal history. */
function at(history: string, txId: number): LogPosition {
  const hash = new Uint8Array(32);
  hash.set(Buffer.from(history.slice(0, txId)).subarray(0, 32));
  return { txId, term: 1, hash };
}

function upstream(
  history: string,
  role: Role = 'primary',
  exportable = history.length,
  firstTxId = 1,
): ReplicationSource {
  const positions = { tip: history.length, durable: history.length, commit: exportable, applied: exportable, term: 1 };
  return {
    databaseId: new Uint8Array(16),
    role,
    positions: () => positions,
    exportableTxId: () => exportable,
    positionOf: async (txId) => (txId <= history.length && txId >= firstTxId - 1 ? at(history, txId) : undefined),
    read: () => Promise.reject(new Error('not used')),
    subscribe: () => () => {},
    acknowledge: () => {},
    truncationCount: () => 0,
    firstTxId: () => firstTxId,
    retainLogForReplica: () => {},
    keep: () => {},
    connected: () => {},
    logBytes: () => 0,
    tipBytes: () => 0,
    bytesAt: () => Promise.resolve(0),
    databaseBytes: () => 0,
    isPartial: () => false,
    awaitedAcks: () => undefined,
    awaitedCount: () => 0,
    ackMembers: () => [],
    countsNodesOnly: () => false,
    traces: () => [],
    requiresAcks: () => false,
  };
}

/** Without the positions in between when `offered` is false. */
function ends(history: string, committed: number, offered = true) {
  const between = Array.from({ length: Math.max(0, history.length - committed - 1) }, (_, index) =>
    at(history, history.length - 1 - index),
  );
  return { durable: at(history, history.length), committed: at(history, committed), between: offered ? between : [] };
}

test('a replica whose log is a prefix goes on at its end', async () => {
  assert.equal((await findCommonPosition(upstream('abcdef'), ends('abc', 1))).txId, 3);
  assert.equal((await findCommonPosition(upstream('abcdef'), ends('', 0))).txId, 0);
});

test('a tail that was never committed is cut down to what was', async () => {
  assert.equal((await findCommonPosition(upstream('abcdef'), ends('abcX', 3))).txId, 3);
  assert.equal((await findCommonPosition(upstream('abc'), ends('abcXY', 2))).txId, 3);
  assert.equal((await findCommonPosition(upstream('abc'), ends('XY', 0))).txId, 0);
});

test('nothing that both have is cut, however little the replica knows to be committed', async () => {
  for (let common = 0; common <= 6; common += 1) {
    const replica = `${'abcdef'.slice(0, common)}XYZ`;
    assert.equal((await findCommonPosition(upstream('abcdef'), ends(replica, 0))).txId, common);
    assert.equal((await findCommonPosition(upstream('abcdef'), ends(replica, 0, false))).txId, 0);
  }
});

test('another committed history is divergence', async () => {
  await assert.rejects(findCommonPosition(upstream('abcdef'), ends('abX', 3)), { code: 'DIVERGED' });
  await assert.rejects(findCommonPosition(upstream('abc'), ends('abcX', 4)), { code: 'DIVERGED' });
});

test('an upstream that is a replica and behind is not divergence, and nothing is cut for it', async () => {
  await assert.rejects(findCommonPosition(upstream('abcd', 'replica', 2), ends('abcd', 3)), { code: 'UNAVAILABLE' });
});

test('a replica that ends before the log of its upstream begins needs a snapshot, and is not called diverged', async () => {
  const short = upstream('abcdefgh', 'primary', 8, 5);
  await assert.rejects(findCommonPosition(short, ends('abc', 3)), { code: 'SNAPSHOT_REQUIRED' });
  await assert.rejects(findCommonPosition(short, ends('', 0)), { code: 'SNAPSHOT_REQUIRED' });
  await assert.rejects(findCommonPosition(short, ends('abcxyz', 2)), { code: 'SNAPSHOT_REQUIRED' });
  assert.equal((await findCommonPosition(short, ends('abcd', 4))).txId, 4);
});

test('a tail that is older than the end of a replica is not ahead of it, and may go', async () => {
  const source = upstream('abcx', 'replica');
  const later: ReplicationSource = {
    ...source,
    positionOf: async (txId) => {
      const position = await source.positionOf(txId);
      return position && { ...position, term: txId === 4 ? 2 : 1 };
    },
  };
  const ends = { durable: at('abcdef', 6), committed: at('abc', 3), between: [] };
  await assert.rejects(findCommonPosition(source, ends), { code: 'UNAVAILABLE' });
  assert.equal((await findCommonPosition(later, ends)).txId, 3);
});

for (const [outcome, committedTxId, firstTxId] of [
  ['called diverged', 4, 1],
  ['truncated', 3, 1],
  ['replaced by a snapshot', 4, 7],
] as const) {
  test(`a log of a later term is not ${outcome} for an upstream that has only promised that term`, async () => {
    const source = upstream('abcdefgh', 'replica', 8, firstTxId);
    const promised: ReplicationSource = { ...source, positions: () => ({ ...source.positions(), term: 2 }) };
    const later = { durable: { ...at('abcx', 4), term: 2 }, committed: at('abcx', committedTxId), between: [] };
    await assert.rejects(findCommonPosition(promised, later), { code: 'UNAVAILABLE' });
  });
}

/** A history whose transactions after `common` are its own, and which has dropped those before `first`. */
function history(tipTxId: number, common: number, own: string, first = 1): HashedHistory & { rounds: number } {
  return {
    tipTxId,
    rounds: 0,
    hashes(txIds) {
      this.rounds += 1;
      const kept = txIds.filter((txId) => txId >= first && txId <= tipTxId);
      return Promise.resolve(new Map(kept.map((txId) => [txId, Buffer.from(`${txId} ${txId > common ? own : ''}`)])));
    },
  };
}

test('the last common transaction is found wherever it is, in few rounds', async () => {
  const tips = fc.integer({ min: 0, max: 100_000 });
  await fc.assert(
    fc.property(tips, tips, fc.double({ min: 0, max: 1, noNaN: true }), async (one, two, share) => {
      const common = Math.floor(Math.min(one, two) * share);
      const own = history(one, common, 'a');
      const parting = await findForkPoint(own, history(two, common, 'b'));
      const firstDifferentTxId = common < Math.min(one, two) ? common + 1 : undefined;
      assert.deepEqual(parting, { commonTxId: common, certain: true, firstDifferentTxId });
      assert.ok(own.rounds <= 6, `${own.rounds} rounds`);
    }),
  );
});

test('a common transaction that one of the logs has dropped is not certain', async () => {
  const other = history(120, 100, 'b', 110);
  assert.deepEqual(await findForkPoint(history(120, 100, 'a'), other), {
    commonTxId: 109,
    certain: false,
    firstDifferentTxId: 110,
  });
});

test('a replica whose snapshot has records that its primary has not yet offered has not diverged', async () => {
  const end = at('abcd', 4);
  const found = await findCommonPosition(upstream('abcd', 'primary', 2), { durable: end, committed: end, between: [] });
  assert.deepEqual(found, end);
});
