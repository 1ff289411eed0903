import assert from 'node:assert/strict';
import { test } from 'node:test';
import { deserialize } from 'node:v8';
import type { StatementResult } from '../driver/types.ts';
import { decodeResults, encodeResults } from './logged-results.ts';

const written: StatementResult = { changes: 2, lastInsertRowid: 7n, columns: [], columnTypes: [], rows: [] };
const returned: StatementResult = { ...written, columns: ['id'], columnTypes: ['INT'], rows: [[7n]] };
const upgraded = { replicaName: 'new', versions: { sqlite: '3.51.3' } };
const hex = (bytes: Uint8Array) => Buffer.from(bytes).toString('hex');

test('results keep every value and type, in both formats', () => {
  const values = [null, 1, 1n, -0, Number.POSITIVE_INFINITY, -(2n ** 63n), '', 'ä\0\ufffd', Uint8Array.of(0, 255)];
  const rows = values.map((value) => [value, 1n]);
  const results = [
    written,
    { ...written, columns: ['a', ''], columnTypes: [null, 'TEXT'], rows },
    { ...returned, rows: [] },
  ];
  assert.deepEqual(decodeResults(encodeResults(results, [])), results);
  assert.deepEqual(decodeResults(encodeResults(results, [{ replicaName: 'earlier' }])), results);
});

test('results have the documented bytes once all known replicas can read them', () => {
  const bytes = encodeResults([written, returned], [upgraded]);
  assert.equal(hex(bytes), 'ff0f4100240000 01 0201070000 02010701026964 0503494e54 01 0107'.replaceAll(' ', ''));
  // An earlier version that connects later finds no results, and does not fail.
  assert.deepEqual(deserialize(bytes), []);
});

test('a replica that has not sent its versions gets the format of earlier versions', () => {
  assert.deepEqual(deserialize(encodeResults([written, returned], [upgraded, { replicaName: 'earlier' }])), [
    [2, 7n, undefined],
    [2, 7n, ['id'], ['INT'], [[7n]], undefined],
  ]);
});

test('results in a later format of Quorate or V8 count as not logged', () => {
  const own = encodeResults([written], []);
  assert.deepEqual(decodeResults(own.with(7, 2)), []);
  const ofV8 = encodeResults([written], [{ replicaName: 'earlier' }]);
  assert.deepEqual(decodeResults(ofV8.with(1, 0x7f)), []);
});
