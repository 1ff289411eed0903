import assert from 'node:assert/strict';
import { test } from 'node:test';
import { databaseIdBytes, genesisHash, RecordEncoder } from '../log/interface.ts';
import { compressRecords } from './compression.ts';
import { RecordAssembler } from './record-assembler.ts';

const part = (bytes: Iterable<number>, more = false) => ({ records: Buffer.from([...bytes]), more });

test('parts become one record in their order', () => {
  const assembler = new RecordAssembler(100);
  assert.equal(assembler.add(part([1, 2], true)), undefined);
  assert.equal(assembler.add(part([3], true)), undefined);
  assert.deepEqual([...(assembler.add(part([4])) ?? [])], [1, 2, 3, 4]);
  assert.deepEqual([...(assembler.add(part([5])) ?? [])], [5]);
});

test('a record that never ends is refused at the limit', () => {
  const assembler = new RecordAssembler(100);
  assembler.add(part(new Uint8Array(60), true));
  assert.throws(() => assembler.add(part(new Uint8Array(60), true)), { code: 'MESSAGE_TOO_LARGE' });
});

test('compressed records of several messages are the records of the upstream', async () => {
  const start = { txId: 0, term: 0, hash: genesisHash(new Uint8Array(databaseIdBytes)) };
  const encoder = new RecordEncoder(start);
  const assembler = new RecordAssembler(1000);
  assembler.continueAfter(start.hash);
  for (const txIds of [[1, 2, 3], [4], [5, 6]]) {
    encoder.reset(encoder.count === 0 ? start : encoder.end);
    for (const txId of txIds) {
      const operations = Buffer.alloc(500, txId);
      encoder.add({ txId, term: 1, timeMs: txId, timeCounter: 0, origin: 1n, schemaHash: 1n, operations });
    }
    const compressed = await compressRecords(encoder.bytes);
    assert.ok(compressed.length < encoder.bytes.length / 4);
    assert.equal(assembler.add({ ...part(compressed.subarray(0, 9), true), compressed: true }), undefined);
    const records = assembler.add({ ...part(compressed.subarray(9)), compressed: true });
    assert.deepEqual(records && Buffer.from(records), Buffer.from(encoder.bytes));
  }
  assert.throws(() => assembler.add({ ...part([1, 2, 3]), compressed: true }), { code: 'PROTOCOL_ERROR' });
});

test('parts are joined whatever size their first bytes state, and a true size needs no further memory', () => {
  const assembler = new RecordAssembler(100);
  for (const statedBytes of [0, 5, 59, 60, 61, 2 ** 32 - 1]) {
    const whole = Buffer.from(Array.from({ length: 60 }, (_, index) => index));
    whole.writeUInt32LE(statedBytes);
    assembler.add(part(whole.subarray(0, 20), true));
    assembler.add(part(whole.subarray(20, 40), true));
    const joined = assembler.add(part(whole.subarray(40)));
    assert.deepEqual(joined, whole);
    assert.ok(joined.buffer.byteLength <= (statedBytes === whole.length ? whole.length : 100));
  }
});
