import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Timers } from '../../runtime/interface.ts';
import { SharedPositions } from './shared-positions.ts';
import type { WriterEvent, WriterToHost } from './writer-messages.ts';
import { maxCoalescedTransactions, WriterOutbox } from './writer-outbox.ts';

/** The outbox of a database with connected replicas, whose timers fire when they are told to. */
class TestOutbox {
  readonly positions = new SharedPositions();
  /** The events of each message to the node. */
  readonly messages: (readonly WriterEvent[])[] = [];
  readonly outbox: WriterOutbox;
  #timer: (() => void) | undefined;

  constructor(isPrimary: boolean, streamLimitBytes = 1024, isOfProgram = false) {
    const post = (message: unknown) => this.messages.push((message as WriterToHost).events ?? []);
    const host = { isOfProgram, post, onMessage: () => {}, onClose: () => {}, close: () => {} };
    const after: Timers['after'] = (_delayMs, action) => {
      this.#timer = action;
      return { cancel: () => {} };
    };
    const timers: Timers = { after, sleep: () => Promise.resolve() };
    this.outbox = new WriterOutbox({ host, positions: this.positions, timers, streamLimitBytes });
    this.outbox.isPrimary = isPrimary;
    this.outbox.nodeWantsRecords = true;
  }

  /** Commits a transaction whose record consists of one byte, its number, repeated. */
  commit(sizeBytes = 1, acks = 0): void {
    const txId = this.positions.get('tip') + 1;
    const ackTarget = { durable: { count: acks, txId }, applied: { count: 0, txId: 0 } };
    this.positions.set('tip', txId);
    this.outbox.queueAppendedRecords(new Uint8Array(sizeBytes).fill(txId), acks > 0 ? ackTarget : undefined);
    this.positions.set('commit', txId);
    this.outbox.flushOrDefer();
  }

  passTime(): void {
    const timer = this.#timer;
    this.#timer = undefined;
    timer?.();
  }

  passPause(): void {
    while (this.#timer !== undefined) {
      this.passTime();
    }
  }

  /** The records in each message. */
  get sent(): string[] {
    return this.messages.map((events) =>
      events.flatMap((event) => (event[0] === 'appended' ? [Buffer.from(event[1]).toString('hex')] : [])).join(' '),
    );
  }
}

test('a primary sends the first record at once, and collects those that follow', () => {
  const test = new TestOutbox(true);
  test.commit();
  assert.deepEqual(test.sent, ['01']);
  test.commit();
  test.commit();
  test.passTime();
  assert.deepEqual(test.sent, ['01']);
  // Nothing has followed.
  test.passTime();
  assert.deepEqual(test.sent, ['01', '0203']);
  assert.deepEqual(test.messages.at(-1)?.at(-1), ['moved', 3, 3]);
  test.commit();
  assert.equal(test.sent.length, 2);
  test.passPause();
  test.commit();
  assert.deepEqual(test.sent, ['01', '0203', '04', '05']);
});

test('a record that a client waits for is sent at once, and the commit position with the next one', () => {
  const test = new TestOutbox(true);
  test.commit(1, 1);
  test.passTime();
  assert.deepEqual(test.messages.at(-1), [['moved', 1, 1]]);
  test.commit(1, 1);
  assert.deepEqual(test.messages.at(-1)?.at(-1), ['moved', 2, 1]);
  assert.deepEqual(test.sent, ['01', '', '02']);
  test.commit(1, 1);
  assert.deepEqual(test.sent, ['01', '', '02', '03']);
  assert.deepEqual(test.messages.at(-1)?.at(-1), ['moved', 3, 2]);
  test.passTime();
  assert.deepEqual(test.messages.at(-1), [['moved', 3, 3]]);
});

test('records are collected only so long and so many', () => {
  const test = new TestOutbox(true);
  test.commit();
  for (let count = 2; count <= 6; count += 1) {
    assert.deepEqual(test.sent, ['01']);
    test.commit();
    test.passTime();
  }
  assert.deepEqual(test.sent, ['01', '0203040506']);
  for (let count = 1; count < maxCoalescedTransactions; count += 1) {
    test.commit();
  }
  assert.equal(test.sent.length, 2);
  test.commit();
  assert.equal(test.sent.length, 3);
});

test('while a program computes, the node looks for its writes, and gets a message only after it has stopped looking', () => {
  const test = new TestOutbox(true, 1024, true);
  for (let count = 0; count < 10 * maxCoalescedTransactions; count += 1) {
    test.commit();
  }
  assert.deepEqual(test.sent, ['01']);
  test.positions.set('watched', 0);
  test.commit();
  test.commit();
  const txId = 10 * maxCoalescedTransactions + 1;
  assert.deepEqual(test.messages.slice(1), [[['moved', txId, txId]]]);
  test.commit(1, 1);
  assert.equal(test.sent.length, 3);
});

test('a replica passes on what its upstream has collected at once', () => {
  const test = new TestOutbox(false);
  test.commit();
  test.commit();
  assert.deepEqual(test.sent, ['01', '02']);
});

test('records that are left out are not joined over', () => {
  const test = new TestOutbox(true, 4);
  test.commit();
  test.positions.set('streamedBytes', 0);
  test.commit();
  test.commit(8);
  test.commit();
  test.passPause();
  assert.deepEqual(test.sent, ['01', '02', '04']);
});
