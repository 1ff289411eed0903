import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LargeRequests } from './writer-client.ts';

const mebibyte = 1024 * 1024;

test('the writer has few large requests at once, and users take turns', () => {
  const requests = new LargeRequests();
  const sent: string[] = [];
  const add = (user: string, name: string, sizeBytes: number) =>
    requests.add(user, { sizeBytes, send: () => sent.push(name) });
  for (const name of ['a1', 'a2', 'a3', 'a4', 'a5']) {
    add('ada', name, 14 * mebibyte);
  }
  add('bob', 'b1', 100 * mebibyte);
  assert.deepEqual(sent, ['a1', 'a2']);
  requests.releaseBytes(14 * mebibyte);
  assert.deepEqual(sent, ['a1', 'a2'], 'it is the turn of a request that is larger than the limit, so it runs alone');
  requests.releaseBytes(14 * mebibyte);
  assert.deepEqual(sent, ['a1', 'a2', 'b1']);
  requests.releaseBytes(100 * mebibyte);
  assert.deepEqual(sent, ['a1', 'a2', 'b1', 'a3', 'a4']);
});
