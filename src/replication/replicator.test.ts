import assert from 'node:assert/strict';
import { test } from 'node:test';
import { until } from '../../test/until.ts';
import { defaultReplicationLimits } from '../config/interface.ts';
import type { Feeds, ReplicationSink, SnapshotInbox } from '../database/interface.ts';
import { QuorateError } from '../errors/interface.ts';
import type { ExportSnapshotResponse } from '../proto/interface.ts';
import { createNodeRuntime, nullLogger, Slots } from '../runtime/interface.ts';
import { type RefreshedContent, RefreshTransfer } from './refresh-transfer.ts';
import { Replicator } from './replicator.ts';

const sink = {
  databaseId: undefined,
  positions: () => ({ tip: 0, durable: 0, commit: 0, applied: 0, term: 0 }),
  promisedTerm: () => 0,
  unappliedBytes: () => 0,
  subscribe: () => () => {},
} as unknown as ReplicationSink;

/** A replicator that needs a snapshot. `installing` resolves when it has received it, and `install` lets it go on. */
function startSeeding(copies?: Slots) {
  let sessions = 0;
  const feeds = {
    open: (_start: unknown, owner: { onEnd(error: QuorateError): void }) => {
      sessions += 1;
      if (sessions === 1) {
        setImmediate(() => owner.onEnd(new QuorateError('SNAPSHOT_REQUIRED', 'the log begins later')));
      }
      return { close: () => {} };
    },
  } as unknown as Feeds;
  const installing = Promise.withResolvers<void>();
  const installed = Promise.withResolvers<void>();
  const inbox = {
    isRequired: false,
    resumePoint: () => ({ snapshotId: '', bytes: 0 }),
    install: () => {
      installing.resolve();
      return installed.promise;
    },
    pause: async () => {},
  } as unknown as SnapshotInbox;
  async function* openSnapshot(): AsyncGenerator<ExportSnapshotResponse> {
    yield { message: { $case: 'end', value: { sha256: Buffer.alloc(32) } } };
  }
  const replicator = new Replicator({
    tokens: { get: async () => 'token', reportRefused: () => {} },
    sink,
    feeds,
    runtime: createNodeRuntime(nullLogger),
    limits: defaultReplicationLimits,
    upstream: { host: 'nowhere', port: 1, database: 'shop', username: '', password: '' },
    transport: { openExport: () => assert.fail('the feeds are used') },
    snapshots: { inbox, transport: { openSnapshot }, copySlots: copies },
    identity: { replicaId: 'node/shop', replicaName: 'berlin', httpUrl: '' },
  });
  replicator.start();
  return { replicator, installing: installing.promise, install: installed.resolve, sessions: () => sessions };
}

test('a replicator that is stopped while it installs a snapshot ends with that, and follows nobody then', async () => {
  const { replicator, installing, install, sessions } = startSeeding();
  await installing;
  const stopped = replicator[Symbol.asyncDispose]();
  install();
  await stopped;
  assert.equal(sessions(), 1);
  assert.equal(replicator.status().state, 'stopped');
});

test('a replica copies its snapshot when one of the others on its server has finished', async () => {
  const copies = new Slots(1);
  const other = await copies.acquire();
  const { replicator, installing, install } = startSeeding(copies);
  await using _ = replicator;
  await until('it waits', () => replicator.status().reason === 'waits because 1 other replicas copy a snapshot');
  other[Symbol.dispose]();
  await installing;
  assert.ok(copies.isFull);
  install();
  await until('it has finished', () => !copies.isFull);
});

test('a refused replica continues when the upstream was upgraded or replaced, a diverged one stays as it is', async () => {
  const ends = ['PROTOCOL_VERSION', 'WRONG_DATABASE', 'DIVERGED'] as const;
  let sessions = 0;
  const feeds = {
    open: (_start: unknown, owner: { onEnd(error: QuorateError): void }) => {
      const code = ends[sessions] ?? assert.fail('a diverged replica connects again');
      sessions += 1;
      setImmediate(() => owner.onEnd(new QuorateError(code, 'no')));
      return { close: () => {} };
    },
  } as unknown as Feeds;
  const diverged = Promise.withResolvers<void>();
  const note = ({ state }: { readonly state?: string }) => state === 'diverged' && diverged.resolve();
  await using replicator = new Replicator({
    tokens: { get: async () => 'token', reportRefused: () => {} },
    sink,
    feeds,
    runtime: createNodeRuntime({ ...nullLogger, warn: note }),
    limits: { ...defaultReplicationLimits, refusedRetryMs: 1 },
    upstream: { host: 'nowhere', port: 1, database: 'shop', username: '', password: '' },
    transport: { openExport: () => assert.fail('the feeds are used') },
    identity: { replicaId: 'node/shop', replicaName: 'berlin', httpUrl: '' },
  });
  replicator.start();
  await diverged.promise;
  assert.equal(sessions, 3);
});

test('a lower term is accepted only for a requested snapshot, and never in a group', async () => {
  const startOf = async (isRequired: boolean, mayLowerTerm: boolean) => {
    const opened = Promise.withResolvers<{ readonly discardsLog: boolean }>();
    const feeds = {
      open: (start: { readonly discardsLog: boolean }) => {
        opened.resolve(start);
        return { close: () => {} };
      },
    } as unknown as Feeds;
    await using replicator = new Replicator({
      tokens: { get: async () => 'token', reportRefused: () => {} },
      sink,
      feeds,
      runtime: createNodeRuntime(nullLogger),
      limits: defaultReplicationLimits,
      mayLowerTerm,
      upstream: { host: 'nowhere', port: 1, database: 'shop', username: '', password: '' },
      transport: { openExport: () => assert.fail('the feeds are used') },
      snapshots: {
        inbox: { isRequired } as SnapshotInbox,
        transport: { openSnapshot: () => assert.fail('no snapshot') },
      },
      identity: { replicaId: 'node/shop', replicaName: 'berlin', httpUrl: '' },
    });
    replicator.start();
    return (await opened.promise).discardsLog;
  };
  assert.equal(await startOf(true, true), true);
  assert.equal(await startOf(false, true), false);
  assert.equal(await startOf(true, false), false);
});

/** A refresh whose log has 5 MB, more than the changed parts of the file. `begin` is called when these start to arrive. */
function startRefresh(currentFile: RefreshedContent['currentFile'], begin: SnapshotInbox['begin']) {
  const acceptedLogs: number[] = [];
  const streams = Promise.withResolvers<void>();
  const feeds = {
    open: ({ maxLogBytes }: { maxLogBytes: number }, owner: { onEnd(error: QuorateError): void }) => {
      acceptedLogs.push(maxLogBytes);
      if (maxLogBytes < 5e6) {
        const details = { logBytes: 5e6, term: 1 };
        setImmediate(() => owner.onEnd(new QuorateError('SNAPSHOT_REQUIRED', 'the log is long', { details })));
      } else {
        streams.resolve();
      }
      return { close: () => {} };
    },
  } as unknown as Feeds;
  const inbox = {
    isRequired: false,
    resumePoint: () => ({ snapshotId: '', bytes: 0 }),
    begin,
    pause: async () => {},
  } as unknown as SnapshotInbox;
  async function* openSnapshot(): AsyncGenerator<ExportSnapshotResponse> {
    yield { message: { $case: 'difference', value: { changedBytes: 1e6, fileBytes: 9e6 } } };
    const position = { txId: 9, term: 1, hash: Buffer.alloc(32) };
    const file = { snapshotId: '0123456789abcdef', sizeBytes: 9e6, databaseId: Buffer.alloc(16), format: 1, offset: 0 };
    yield { message: { $case: 'header', value: { ...file, position } } };
  }
  const transfer = new RefreshTransfer({ databaseBytes: () => 9e6, currentFile });
  const replicator = new Replicator({
    tokens: { get: async () => 'token', reportRefused: () => {} },
    sink,
    feeds,
    runtime: createNodeRuntime(nullLogger),
    limits: defaultReplicationLimits,
    upstream: { host: 'nowhere', port: 1, database: 'shop', username: '', password: '' },
    transport: { openExport: () => assert.fail('the feeds are used') },
    snapshots: { inbox, transport: { openSnapshot } },
    identity: { replicaId: 'node/shop', replicaName: 'berlin', httpUrl: '' },
    refresh: { transfer, onStreaming: () => {}, onFailure: () => {} },
  });
  replicator.start();
  return { replicator, transfer, acceptedLogs, streams: streams.promise };
}

test('a refresh receives the log if there is no room for a second copy of the file', async () => {
  const offered: unknown[] = [];
  const { replicator, transfer, acceptedLogs, streams } = startRefresh(
    async () => undefined,
    async ({ containsLog }) => {
      offered.push({ containsLog });
      throw new QuorateError('DISK_FULL', 'no room');
    },
  );
  await using _ = replicator;
  await streams;
  assert.deepEqual(acceptedLogs, [1024 * 1024, Number.POSITIVE_INFINITY]);
  assert.deepEqual(offered, [{ containsLog: true }]);
  assert.deepEqual(transfer.report, { kind: 'log', logBytes: 5e6, pagesBytes: undefined, fileBytes: undefined });
});

test('a refresh that is stopped does not read the rest of a large file', async () => {
  const reading = Promise.withResolvers<void>();
  const read = async (target: Uint8Array) => {
    reading.resolve();
    await new Promise((resolve) => setImmediate(resolve));
    return target.length;
  };
  const { replicator } = startRefresh(
    async () => ({ sizeBytes: 1e12, read }),
    () => assert.fail('nothing is copied'),
  );
  await reading.promise;
  await replicator[Symbol.asyncDispose]();
});
