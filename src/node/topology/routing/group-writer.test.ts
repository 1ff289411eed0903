import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Membership } from '../../../cluster/interface.ts';
import type { Database, TransactOptions, TransactResult, Writer } from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import { createNodeRuntime } from '../../../runtime/interface.ts';
import { GroupWriter } from './writers.ts';

/** What a write needs of a membership to wait for a primary. */
const waiting = { requestPrimary: () => {}, waitForReconcile: () => new Promise((resolve) => setImmediate(resolve)) };

const result: TransactResult = { results: [], position: { txId: 7, term: 2 }, acks: 1 };

test('a write waits until this node knows its groups, and follows the primary of the group', async () => {
  const upstream = { host: 'before', port: 3322 };
  const settings = { replication: { upstream } };
  let looks = 0;
  const database = {
    waitFor: async () => {},
    get settings() {
      looks += 1;
      // It follows the new one a moment after that is known.
      upstream.host = looks < 3 ? 'before' : 'present';
      return settings;
    },
  } as unknown as Database;
  const primary = { isSelf: false, term: 2, member: { host: 'present', port: 3322 } };
  const known = [undefined, { ...waiting, primary }, { ...waiting, primary }] as unknown as Membership[];
  const membership = () => (known.length > 1 ? known.shift() : known[0]);
  const sentTo: string[] = [];
  const writer = (): Writer => ({
    begin: () => Promise.reject(new Error('not asked for')),
    transact: async () => {
      sentTo.push(upstream.host);
      return result;
    },
  });
  const runtime = createNodeRuntime();
  const group = new GroupWriter({
    database,
    membership,
    upstreams: { writer },
    runtime,
    waitMs: 60_000,
    visibilityWaitMs: 1_000,
  });
  assert.deepEqual(await group.transact([{ sql: 'SELECT 1' }]), result);
  assert.deepEqual(sentTo, ['present']);
});

test('a write whose outcome is unknown is repeated only with an idempotency key', async () => {
  const upstream = { host: 'primary', port: 3322 };
  const database = { waitFor: async () => {}, settings: { replication: { upstream } } } as unknown as Database;
  const membership = () =>
    ({ ...waiting, primary: { isSelf: false, term: 2, member: upstream } }) as unknown as Membership;
  let attempts = 0;
  const writer = (): Writer => ({
    begin: () => Promise.reject(new Error('not asked for')),
    transact: async () => {
      attempts += 1;
      if (attempts % 2 === 1) {
        throw new QuorateError('COMMIT_IN_DOUBT', 'the connection broke');
      }
      return result;
    },
  });
  const group = new GroupWriter({
    database,
    membership,
    upstreams: { writer },
    runtime: createNodeRuntime(),
    waitMs: 60_000,
    visibilityWaitMs: 1_000,
  });
  assert.deepEqual(await group.transact([{ sql: 'SELECT 1' }], { key: 'once' }), result);
  await assert.rejects(group.transact([{ sql: 'SELECT 1' }]), { code: 'COMMIT_IN_DOUBT' });
  assert.equal(attempts, 3);
});

test('a write that may have taken effect is not reported as refused because repeating it fails', async () => {
  const upstream = { host: 'primary', port: 3322 };
  const database = { waitFor: async () => {}, settings: { replication: { upstream } } } as unknown as Database;
  const membership = () =>
    ({ ...waiting, primary: { isSelf: false, term: 2, member: upstream } }) as unknown as Membership;
  for (const code of ['DISK_FULL', 'CONSTRAINT_VIOLATION', 'QUORUM_UNAVAILABLE', 'STEPPED_DOWN'] as const) {
    const errors = [new QuorateError('COMMIT_IN_DOUBT', 'the connection broke', { details: { txId: 7, term: 2 } })];
    const transact = async () => {
      throw errors.shift() ?? new QuorateError(code, 'nothing was written');
    };
    const group = new GroupWriter({
      database,
      membership,
      upstreams: { writer: () => ({ transact }) as unknown as Writer },
      runtime: createNodeRuntime(),
      waitMs: 50,
      visibilityWaitMs: 1_000,
    });
    const expected = { code: 'COMMIT_IN_DOUBT', details: { txId: 7, term: 2 } };
    await assert.rejects(group.transact([{ sql: 'SELECT 1' }], { key: 'once' }), expected, code);
  }
});

test('a transaction that a stalled primary has not started begins on the next one', async () => {
  const upstream = { host: 'primary', port: 3322 };
  const database = { settings: { replication: { upstream } } } as unknown as Database;
  const membership = () =>
    ({ ...waiting, primary: { isSelf: false, term: 2, member: upstream } }) as unknown as Membership;
  const begun = { position: { txId: 7, term: 3 } };
  let attempts = 0;
  const writer = () => ({
    begin: async () => {
      attempts += 1;
      if (attempts === 1) {
        throw new QuorateError('WRITER_STALLED', 'the server stops without waiting for its writer');
      }
      return begun;
    },
  });
  const group = new GroupWriter({
    database,
    membership,
    runtime: createNodeRuntime(),
    waitMs: 60_000,
    visibilityWaitMs: 1_000,
    upstreams: { writer: writer as unknown as () => Writer },
  });
  assert.deepEqual((await group.begin()).position, begun.position);
});

/** A writer of a member that is elected, but whose database is still a replica. */
function electedButNotLeading(waitMs: number, onAttempt: (options: TransactOptions) => void = () => {}): GroupWriter {
  const transact = async (_statements: unknown, options: TransactOptions) => {
    onAttempt(options);
    throw new QuorateError('READ_ONLY_REPLICA', 'database shop is a read-only replica');
  };
  return new GroupWriter({
    database: { name: 'shop', writer: { transact } } as unknown as Database,
    membership: () => ({ ...waiting, primary: { isSelf: true, term: 2 } }) as unknown as Membership,
    upstreams: { writer: () => assert.fail('nothing is forwarded') },
    runtime: createNodeRuntime(),
    waitMs,
    visibilityWaitMs: 1_000,
  });
}

test('a member whose role changes for too long says that there is no primary, not that it is read-only', async () => {
  await assert.rejects(electedButNotLeading(20).transact([{ sql: 'DELETE FROM orders' }]), { code: 'UNAVAILABLE' });
});

test('a write waits for a primary only for its lock timeout, which its attempts share', async () => {
  const limits: (number | undefined)[] = [];
  const group = electedButNotLeading(600_000, ({ lockTimeoutMs }) => limits.push(lockTimeoutMs));
  const write = group.transact([{ sql: 'DELETE FROM orders' }], { lockTimeoutMs: 30 });
  await assert.rejects(write, { code: 'DATABASE_LOCKED' });
  assert.ok(limits.every((limitMs, i) => limitMs !== undefined && limitMs <= (limits[i - 1] ?? 30)));
  assert.ok(limits.length === 1 || Number(limits.at(-1)) < 30);
});

test('the time behind a long transaction does not count as time without a primary', async () => {
  const runtime = createNodeRuntime();
  let nowMs = 0;
  const transact = async () => {
    nowMs += 60_000;
    if (nowMs === 60_000) {
      throw new QuorateError('LEASE_LOST', 'the request was not started');
    }
    return result;
  };
  const group = new GroupWriter({
    database: { writer: { transact } } as unknown as Database,
    membership: () => ({ ...waiting, primary: { isSelf: true, term: 2 } }) as unknown as Membership,
    upstreams: { writer: () => assert.fail() },
    runtime: { ...runtime, clock: { ...runtime.clock, monotonicMs: () => nowMs } },
    waitMs: 5_000,
    visibilityWaitMs: 1_000,
  });
  assert.deepEqual(await group.transact([{ sql: 'SELECT 1' }]), result);
});

test('a write is not repeated when its client has given up, and keeps the doubt of an earlier attempt', async () => {
  const upstream = { host: 'primary', port: 3322 };
  const database = { waitFor: async () => {}, settings: { replication: { upstream } } } as unknown as Database;
  const membership = () =>
    ({ ...waiting, primary: { isSelf: false, term: 2, member: upstream } }) as unknown as Membership;
  const expected = [
    ['STEPPED_DOWN', 'QUERY_STOPPED'],
    ['COMMIT_IN_DOUBT', 'COMMIT_IN_DOUBT'],
  ] as const;
  for (const [firstCode, code] of expected) {
    const patience = new AbortController();
    const transact = async () => {
      if (patience.signal.aborted) {
        return result;
      }
      patience.abort();
      throw new QuorateError(firstCode, 'the primary has changed');
    };
    const group = new GroupWriter({
      database,
      membership,
      upstreams: { writer: () => ({ transact, begin: () => Promise.reject(new Error('not asked for')) }) },
      runtime: createNodeRuntime(),
      waitMs: 60_000,
      visibilityWaitMs: 1_000,
    });
    await assert.rejects(group.transact([{ sql: 'SELECT 1' }], { key: 'once', signal: patience.signal }), { code });
  }
});
