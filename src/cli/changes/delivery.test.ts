import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Change, ChangedTransaction, ChangeOptions } from '../../api/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import { deliverChanges, maxBatchBytes } from './delivery.ts';
import type { Message, Sink } from './sink.ts';

function insertion(id: bigint, text = ''): Change {
  const source = { version: '1', connector: 'quorate', name: 'shop', db: 'shop', table: 'item' } as const;
  return {
    op: 'c',
    before: null,
    after: { id, text },
    source: { ...source, ts_ms: 0, snapshot: false, txId: Number(id) },
    ts_ms: 0,
    transaction: { id: 't', total_order: Number(id), data_collection_order: Number(id) },
  };
}

function transactions(count: number): ChangedTransaction[] {
  return Array.from({ length: count }, (_, i) => ({ token: `t${i + 1}`, changes: [insertion(BigInt(i + 1))] }));
}

/** A database that has these transactions, and the position that its consumer has stored in the end. */
function databaseWith(found: readonly ChangedTransaction[]) {
  const database = {
    stored: undefined as string | undefined,
    async *changes({ processed, signal }: ChangeOptions): AsyncGenerator<ChangedTransaction> {
      try {
        yield* found;
        await new Promise((_, reject) => signal?.addEventListener('abort', () => reject(signal.reason)));
      } finally {
        database.stored = processed?.();
      }
    },
  };
  return database;
}

/** Time that passes only while something sleeps. */
function sleepingTime() {
  let nowMs = 0;
  const sleep = async (delayMs: number) => {
    nowMs += delayMs;
  };
  return {
    clock: { nowMs: () => nowMs, monotonicMs: () => nowMs },
    timers: { sleep, after: () => assert.fail('there is no timer') },
    random: { next: () => 1, bytes: () => assert.fail('no bytes are needed') },
  };
}

interface Situation {
  readonly found: readonly ChangedTransaction[];
  /** Receives an attempt; throws to refuse it. */
  readonly receive: (messages: readonly Message[]) => void;
  /** Stops the delivery when the log has this entry. */
  readonly until: string;
  readonly withDeadLetters?: boolean;
}

/** Delivers changes, and returns what has happened to each message. */
async function run({ found, receive, until, withDeadLetters = false }: Situation) {
  const stop = new AbortController();
  const database = databaseWith(found);
  const log: string[] = [];
  const note = (event: string, messages: readonly Message[]) => {
    log.push(...messages.map(({ id }) => `${event} ${id}`));
    if (log.includes(until)) {
      stop.abort();
    }
  };
  const sink: Sink = {
    async send(messages) {
      try {
        receive(messages);
      } catch (error) {
        note('refused', messages);
        throw error;
      }
      note('delivered', messages);
    },
    async [Symbol.asyncDispose]() {},
  };
  const deadLetters = withDeadLetters
    ? { add: async (_: string, messages: readonly Message[]) => note('dead', messages) }
    : undefined;
  const options = { database, changes: { consumer: 'mail' }, sink, deadLetters, retryForMs: 60_000, report: () => {} };
  await deliverChanges({ ...options, runtime: sleepingTime() }, stop.signal);
  return { stored: database.stored, log };
}

function refuse(): never {
  throw new QuorateError('UNAVAILABLE', 'HTTP 500');
}

test('a position is stored only after the receiver has everything up to it', async () => {
  let attempts = 0;
  const receive = () => {
    attempts += 1;
    return attempts < 3 ? refuse() : undefined;
  };
  const { stored, log } = await run({ found: transactions(3), receive, until: 'delivered mail-t3' });
  assert.deepEqual(log.slice(-3), ['delivered mail-t1', 'delivered mail-t2', 'delivered mail-t3']);
  assert.equal(stored, 't3');
  const failed = await run({ found: transactions(3), receive: refuse, until: 'refused mail-t1' });
  assert.equal(failed.stored, undefined);
});

test('what a receiver refuses for too long becomes dead letters, and the next changes are delivered', async () => {
  const large = { token: 't1', changes: [insertion(1n, 'x'.repeat(maxBatchBytes))] };
  const { log, stored } = await run({
    found: [large, { token: 't2', changes: [insertion(2n)] }],
    receive: ([message]) => (message?.id === 'mail-t1' ? refuse() : undefined),
    until: 'delivered mail-t2',
    withDeadLetters: true,
  });
  // After 1, 2, 4, 8, 16 and 32 seconds.
  assert.deepEqual(log, [...Array(7).fill('refused mail-t1'), 'dead mail-t1', 'delivered mail-t2']);
  assert.equal(stored, 't2');
});

test('existing rows have another id than the transaction whose token they have', async () => {
  const row = { ...insertion(1n), op: 'r', transaction: null } as const;
  const found = [
    { token: 't1', changes: [row] },
    { token: 't1', changes: [insertion(1n)] },
  ];
  const { log } = await run({ found, receive: () => {}, until: 'delivered mail-t1' });
  assert.deepEqual(log, ['delivered mail-rows-t1', 'delivered mail-t1']);
});

test('a large transaction is complete, and its parts have the same ids each time', async () => {
  const changes = Array.from({ length: 50 }, (_, i) => insertion(BigInt(i), 'x'.repeat(5_000)));
  const receiveAll = async () => {
    const sent: Message[] = [];
    const found = [{ token: 't1', changes }];
    await run({ found, receive: (messages) => void sent.push(...messages), until: 'delivered mail-t1-49' });
    return sent;
  };
  const sent = await receiveAll();
  assert.deepEqual(await receiveAll(), sent);
  // Each names its last change, so that parts with other changes have other ids.
  assert.deepEqual(
    sent.map(({ id }) => id),
    [11, 23, 35, 47, 49].map((order) => `mail-t1-${order}`),
  );
  assert.ok(sent.every(({ json }) => json.length < maxBatchBytes + 200));
  const parts = sent.map(({ json }) => JSON.parse(json));
  assert.deepEqual(
    parts.map(({ part, isLast }) => [part, isLast]),
    [1, 2, 3, 4, 5].map((part) => [part, part === 5]),
  );
  assert.deepEqual(
    parts.flatMap((part) => part.changes.map((change: Change) => change.after?.['id'])),
    changes.map((_, i) => i),
  );
});
