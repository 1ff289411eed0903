import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import type { Database, Position } from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import { decodeRecord, decodeRecords, type LogRecord } from '../../../log/interface.ts';
import { encodeRecord } from '../../../log/testing/sample-log.ts';
import { createNodeRuntime } from '../../../runtime/interface.ts';
import {
  type MergedTransaction,
  noTransaction,
  requireOwnTransaction,
  toMergedTransaction,
} from '../../../sqlite/interface.ts';
import { HubLink, type HubLinkOptions } from './hub-link.ts';
import { mergeIntoHub } from './merge-into.ts';

const none = noTransaction;

/** @param copy of the member that has written it */
function recordAt(txId: number, copy = 0): LogRecord & { readonly bytes: Uint8Array } {
  const fields = { timeMs: 1_000 + txId, timeCounter: 0, origin: 1n, schemaHash: 1n, operations: new Uint8Array() };
  const { bytes } = encodeRecord({ txId, term: 1, ...fields }, new Uint8Array(32).fill(copy));
  return { ...decodeRecord(bytes), bytes };
}

const at = (txId: number, copy = 0): MergedTransaction => toMergedTransaction(recordAt(txId, copy));

/** The log of a member: local transactions, and rows taken from the hub, which are not pushed. */
class Member {
  readonly log: ('local' | 'taken')[] = [];
  readonly #listeners = new Set<() => void>();
  taken = { hub: none, merged: none, rows: 0, pendingRows: 0 };
  takeError: QuorateError | undefined;
  /** The first record of the hub's log that is kept for this. */
  neededFrom: number | undefined;
  /** Whether the hub is that of a publication. */
  isPartial = false;
  /** Tells the link that the replica of the hub has changed. */
  hubChanged = () => {};
  /** What the replica of the hub has shown of this member. */
  readonly shown: Position[] = [];

  write(...kinds: ('local' | 'taken')[]): void {
    this.log.push(...kinds);
    for (const listener of this.#listeners) {
      listener();
    }
  }

  readonly database = {
    databaseId: new Uint8Array(16),
    positions: () => ({ tip: this.log.length }),
    source: {
      subscribe: (listener: () => void) => {
        this.#listeners.add(listener);
        return () => this.#listeners.delete(listener);
      },
    },
    merging: {
      pullChanges: () => (this.takeError === undefined ? Promise.resolve(this.taken) : Promise.reject(this.takeError)),
      pulledPosition: () => Promise.resolve({ merged: this.taken.hub, own: this.taken.merged }),
      requireOwnTransaction: async (merged: MergedTransaction) => {
        const own = this.log[merged.txId - 1] && recordAt(merged.txId);
        requireOwnTransaction(merged, { txId: this.log.length, term: 1 }, own);
      },
      localRecords: ({ txId }: Position) => Promise.resolve(this.#recordsAfter(txId)),
    },
  } as unknown as HubLinkOptions['database'];

  #recordsAfter(txId: number) {
    const next = txId + 1;
    if (next > this.log.length) {
      return undefined;
    }
    const read = { end: at(next), pulls: [] };
    return this.log[txId] === 'local'
      ? { ...read, records: recordAt(next).bytes, count: 1, last: at(next) }
      : { ...read, records: new Uint8Array(), count: 0, last: undefined };
  }
}

/** A hub in this process, with a list of merged transactions instead of a database. */
class Hub {
  merged: number[] = [];
  /** The copy of the member that has written the last of them. */
  copy = 0;
  isDown = false;
  losesAnswers = false;
  /** A push arrives when this resolves. */
  arrival: Promise<void> = Promise.resolve();

  readonly #database = {
    name: 'shop',
    settings: {},
    merging: {
      lastMergedOf: () => Promise.resolve(this.#last),
      merge: async (_databaseId: Uint8Array, records: Uint8Array) => {
        const received = [...decodeRecords(records)].map(({ txId }) => txId);
        this.merged.push(...received.filter((txId) => txId > this.#last.txId));
        return at(received.at(-1) ?? 0);
      },
    },
  } as unknown as Database;

  readonly connection: HubLinkOptions['connection'] = {
    push: async (_hub, pushed) => {
      await this.arrival;
      if (this.isDown) {
        throw new QuorateError('UNAVAILABLE', 'the hub is down');
      }
      const merged = await mergeIntoHub(this.#database, pushed);
      if (this.losesAnswers) {
        this.losesAnswers = false;
        throw new QuorateError('UNAVAILABLE', 'the connection was lost');
      }
      return merged;
    },
    [Symbol.dispose]: () => {},
  };

  get #last(): MergedTransaction {
    const txId = this.merged.at(-1);
    return txId === undefined ? none : at(txId, this.copy);
  }
}

/** The replica of the hub on the node of a member. */
const replicaFor = (member: Member) =>
  ({
    visiblePosition: () => at(1),
    sink: {
      subscribe: (listener: () => void) => {
        member.hubChanged = listener;
        return () => {};
      },
    },
    gauges: {
      get isPartial() {
        return member.isPartial;
      },
    },
    source: {
      keep: (_reader: string, txId: number | undefined) => {
        member.neededFrom = txId;
      },
      firstTxId: () => 1,
    },
    merging: {
      lastMergedOf: async () => {
        member.shown.push(member.taken.merged);
        return member.taken.merged;
      },
    },
    settings: { role: 'replica' },
  }) as unknown as Database;

function linked(t: TestContext) {
  const member = new Member();
  const hub = new Hub();
  const replica = replicaFor(member);
  const link = new HubLink({
    database: member.database,
    connection: hub.connection,
    runtime: createNodeRuntime(),
    hubName: 'shop-hub',
    hub: () => ({
      openDatabase: replica,
      databaseId: undefined,
      replicatorStatus: undefined,
      rejoinCount: 0,
      update: () => Promise.resolve(),
    }),
    nodes: { check: () => Promise.resolve(), changed: () => {} },
    sharing: { check: () => Promise.resolve() },
    limits: { backoffInitialMs: 1, backoffMaxMs: 1, refusedRetryMs: 1 },
  });
  t.after(() => link[Symbol.asyncDispose]());
  const until = async (condition: () => boolean) => {
    while (!condition()) {
      await new Promise((resolve) => setImmediate(resolve));
    }
  };
  return { member, hub, link, until };
}

test('each write of clients is merged once, also if an answer of the hub is lost; rows of the hub are not sent back', async (t) => {
  const { member, hub, until } = linked(t);
  member.write('local', 'taken', 'local');
  await until(() => hub.merged.length === 2);
  hub.losesAnswers = true;
  member.write('local');
  member.write('local');
  await until(() => hub.merged.length === 4);
  assert.deepEqual(hub.merged, [1, 3, 4, 5]);
});

test('writes wait while the hub is down, and the status shows how many and since when', async (t) => {
  const { member, hub, link, until } = linked(t);
  hub.isDown = true;
  member.write('taken', 'local', 'local');
  await until(() => link.status().pendingSinceMs > 0);
  const { state, pendingTransactions, pendingSinceMs, error } = link.status();
  assert.deepEqual([state, pendingTransactions, pendingSinceMs], ['unreachable', 2, 1_002]);
  assert.equal(error?.code, 'UNAVAILABLE');
  hub.isDown = false;
  await until(() => link.status().pendingTransactions === 0);
  assert.deepEqual(hub.merged, [2, 3]);
});

test('a write is pending from its commit until the hub answers, also if no push has failed', async (t) => {
  const { member, hub, link, until } = linked(t);
  member.write('local');
  await until(() => link.status().mergedTxId === 1);
  const arrival = Promise.withResolvers<void>();
  hub.arrival = arrival.promise;
  const counts = [link.status().pendingTransactions];
  member.write('local');
  counts.push(link.status().pendingTransactions);
  await until(() => link.status().pendingSinceMs > 0);
  counts.push(link.status().pendingTransactions);

  // The record of a pull neither counts nor hides the write before it.
  member.write('taken');
  member.taken = { ...member.taken, hub: at(1) };
  member.hubChanged();
  await until(() => link.status().takenTxId === 1);
  counts.push(link.status().pendingTransactions);
  member.write('local');
  counts.push(link.status().pendingTransactions);

  arrival.resolve();
  await until(() => link.status().mergedTxId === 4);
  assert.deepEqual([...counts, link.status().pendingTransactions], [0, 1, 1, 1, 2, 0]);
});

for (const count of [1, 2, 3]) {
  test(`a hub that has merged 2 transactions of another copy gets none of ${count}, and they stay pending`, async (t) => {
    const { member, hub, link, until } = linked(t);
    Object.assign(hub, { merged: [1, 2], copy: 1 });
    member.write(...Array.from({ length: count }, () => 'local' as const));
    await until(() => link.status().state === 'refused' && link.status().pendingTransactions === count);
    assert.equal(link.status().error?.code, 'DIVERGED');
    assert.deepEqual(hub.merged, [1, 2]);
  });
}

test('transactions that the hub had merged before those of another copy are not pending', async (t) => {
  const { member, hub, link, until } = linked(t);
  hub.isDown = true;
  member.write('local', 'local', 'local');
  await until(() => link.status().pendingTransactions === 3);
  const details = { otherCopy: true, sharedTxId: 2, sharedTerm: 1 };
  member.takeError = new QuorateError('DIVERGED', 'another copy', { details });
  member.hubChanged();
  await until(() => link.status().state === 'refused' && link.status().pendingTransactions === 1);
  assert.equal(link.status().pendingSinceMs, 1_003);
});

test('a hub that has lost merged transactions in a failover gets them again', async (t) => {
  const { member, hub, until } = linked(t);
  member.write('local', 'local', 'local');
  await until(() => hub.merged.length === 3);
  hub.merged = [1];
  member.write('local');
  await until(() => hub.merged.length === 4);
  assert.deepEqual(hub.merged, [1, 2, 3, 4]);
});

test('a hub that has lost merged transactions while the member was closed gets them again, before later ones', async (t) => {
  const { member, hub, until } = linked(t);
  member.taken = { ...member.taken, hub: at(1), merged: at(3) };
  hub.merged = [1];
  member.write('local', 'local', 'local', 'local');
  await until(() => hub.merged.at(-1) === 4);
  assert.deepEqual(hub.merged, [1, 2, 3, 4]);
});

test('a hub that has lost merged transactions of a subscriber gets them again, although the publication has no new term', async (t) => {
  const { member, hub, until } = linked(t);
  member.isPartial = true;
  member.write('local', 'local');
  await until(() => hub.merged.length === 2);
  for (const merged of [at(2), at(1)]) {
    member.taken = { ...member.taken, merged };
    hub.merged = hub.merged.slice(0, merged.txId);
    member.hubChanged();
    await until(() => member.shown.at(-1) === merged);
  }
  await until(() => hub.merged.length === 2);
});

test("the log of the hub's replica is kept for a member only while this node is its primary", async (t) => {
  const { member, link, until } = linked(t);
  await until(() => member.neededFrom !== undefined);
  await link[Symbol.asyncDispose]();
  assert.equal(member.neededFrom, undefined);
});
