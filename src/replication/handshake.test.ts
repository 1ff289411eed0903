import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  checkHasLastRepair,
  checkNoReplicationLoop,
  maxPathLength,
  negotiateProtocolVersion,
  pathIncludingSelf,
} from './handshake.ts';

const range = (protocolMin: number, protocolMax: number) => ({ protocolMin, protocolMax });

test('nodes of different versions use the newest protocol that both support', () => {
  assert.equal(negotiateProtocolVersion(range(1, 2), range(2, 3)), 2);
  assert.equal(negotiateProtocolVersion(range(2, 3), range(1, 2)), 2);
  assert.equal(negotiateProtocolVersion(range(1, 9), range(3, 4)), 4);
  assert.throws(() => negotiateProtocolVersion(range(1, 2), range(3, 4)), { code: 'PROTOCOL_VERSION' });
  assert.throws(() => negotiateProtocolVersion(range(3, 4), range(1, 2)), { code: 'PROTOCOL_VERSION' });
});

test('a replica refuses an upstream that follows it, however far up', () => {
  assert.throws(() => checkNoReplicationLoop('a/x', ['a/x']), { code: 'REPLICATION_LOOP' });
  assert.throws(() => checkNoReplicationLoop('a/x', ['b/x', 'c/x', 'a/x']), {
    code: 'REPLICATION_LOOP',
    message: /b\/x, c\/x/,
  });
  checkNoReplicationLoop('a/x', ['b/x', 'a/y']);
});

test('a chain has a longest length, and a path never grows beyond it', () => {
  const longest = Array.from({ length: maxPathLength }, (_, index) => `n${index}/x`);
  assert.throws(() => checkNoReplicationLoop('a/x', longest), { code: 'REPLICATION_LOOP' });
  checkNoReplicationLoop('a/x', longest.slice(1));
  assert.equal(pathIncludingSelf('a/x', longest).length, maxPathLength);
  assert.equal(pathIncludingSelf('a/x', longest)[0], 'a/x');
});

test('after a repair, a replica of an earlier version keeps its content until it is upgraded', () => {
  const repair = { generation: 7, txId: 10 };
  const at = (txId: number) => ({ txId, term: 1, hash: Buffer.alloc(32) });
  const earlier = { repairGeneration: undefined, versions: undefined };
  assert.throws(() => checkHasLastRepair({ ...earlier, durable: at(5) }, repair), { code: 'PROTOCOL_VERSION' });
  assert.throws(() => checkHasLastRepair({ ...earlier, durable: at(0) }, repair), { code: 'SNAPSHOT_REQUIRED' });
  checkHasLastRepair({ ...earlier, durable: at(10) }, repair);
  assert.throws(() => checkHasLastRepair({ ...earlier, repairGeneration: 0, durable: at(12) }, repair), {
    code: 'SNAPSHOT_REQUIRED',
  });
});
