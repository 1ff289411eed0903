import assert from 'node:assert/strict';
import { test } from 'node:test';
import { copyOfMessage } from './message-copy.ts';

class Answer {
  readonly count = 1;
}

test('a message arrives as it does in another thread', () => {
  const message = {
    text: 'a',
    number: 1,
    big: 2n,
    nothing: null,
    missing: undefined,
    list: [1, { deep: true }],
    bytes: Buffer.from('bytes'),
    map: new Map([['a', 1]]),
    answer: new Answer(),
  };
  assert.deepStrictEqual(copyOfMessage(message), structuredClone(message));
});

test('what the receiver changes stays as it was for the sender', () => {
  const message = { list: [{ name: 'a' }], bytes: Buffer.from('a') };
  const copy = copyOfMessage(message);
  copy.bytes.fill(0);
  (copy.list[0] as { name: string }).name = 'b';
  assert.deepStrictEqual(message, { list: [{ name: 'a' }], bytes: Buffer.from('a') });
});

test('functions do not get into another thread', () => {
  assert.throws(() => copyOfMessage({ call: [() => {}] }), { name: 'DataCloneError' });
});
