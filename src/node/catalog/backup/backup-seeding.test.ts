import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  catchUp,
  contentDigest,
  hasCode,
  primarySettings,
  replicaSettings,
  TestFolder,
} from '../../../../test/test-database.ts';
import { Budget } from '../../../backup/interface.ts';
import { WrittenBackup } from '../../../backup/testing/written-backup.ts';
import { defaultReplicationLimits } from '../../../config/interface.ts';
import { Database } from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import type { ExportSnapshotResponse } from '../../../proto/interface.ts';
import { Exporter, newLagMeter, Seeding, type SnapshotTransport } from '../../../replication/interface.ts';
import { createNodeRuntime, nullLogger } from '../../../runtime/interface.ts';
import { BackupSeeding } from './backup-seeding.ts';
import type { NodeBackups } from './node-backups.ts';

const target = 's3://backups';
const identity = { replicaId: 'node/shop', replicaName: 'berlin' };

async function write(database: Database, sql: string): Promise<void> {
  await database.writer.transact([{ sql }]);
}

/** An upstream with a backup, and a new replica of it. */
class Pair implements AsyncDisposable {
  readonly #folder = new TestFolder();
  readonly warnings: string[] = [];
  nowMs = 0;
  exporter!: Exporter;
  upstream!: Database;
  replica!: Database;
  backup!: WrittenBackup;
  transport!: BackupSeeding;

  static async open(rowBytes = 100): Promise<Pair> {
    const pair = new Pair();
    const { runtime } = pair.#folder.context('shop');
    pair.upstream = await Database.create(pair.#folder.context('shop'), primarySettings);
    await write(pair.upstream, 'CREATE TABLE t (v BLOB)');
    await write(pair.upstream, `INSERT INTO t VALUES (randomblob(${rowBytes}))`);
    pair.backup = await WrittenBackup.of(pair.upstream);
    await write(pair.upstream, "INSERT INTO t VALUES ('later')");
    pair.replica = await Database.create(pair.#folder.context('replica'), replicaSettings);
    const { source, snapshots } = pair.upstream;
    pair.exporter = new Exporter({ source, snapshots, runtime, limits: defaultReplicationLimits, maxReplicas: 1 });
    const upstreams: SnapshotTransport = { openSnapshot: (_upstream, request) => pair.#export(request) };
    const clock = { ...runtime.clock, nowMs: () => Date.now(), monotonicMs: () => pair.nowMs };
    const logger = { ...nullLogger, warn: ({ reason }: { reason?: string }) => pair.warnings.push(reason ?? '') };
    const targetStores = { open: async () => pair.backup.store };
    const backups = {
      runtime: { ...createNodeRuntime(logger), clock },
      targetStores,
      seal: {},
      seedingSlots: new Budget(1),
    };
    pair.transport = new BackupSeeding(upstreams, backups as unknown as NodeBackups, target);
    return pair;
  }

  async *#export(
    request: Parameters<Exporter['sendSnapshot']>[0],
  ): AsyncGenerator<ExportSnapshotResponse, void, undefined> {
    const messages: ExportSnapshotResponse[] = [];
    const keep: Parameters<Exporter['sendSnapshot']>[2] = async (message) => {
      const isChunk = message.$case === 'chunk';
      const value = isChunk ? { ...message.value, content: Buffer.from(message.value.content) } : message.value;
      messages.push({ message: { ...message, value } as ExportSnapshotResponse['message'] });
    };
    const user = { name: 'ada', isNode: false, mayReplace: () => false };
    await this.exporter.sendSnapshot(request, user, keep, new AbortController().signal);
    yield* messages;
  }

  /** Copies a snapshot to the replica; returns where it came from. */
  async seed(): Promise<string | undefined> {
    const { inbox, sink } = this.replica;
    const runtime = createNodeRuntime();
    const { signal } = new AbortController();
    const upstream = { host: '', port: 0, database: 'shop', username: '', password: '' };
    let source: string | undefined;
    await new Seeding({
      inbox,
      sink,
      runtime,
      identity,
      database: 'shop',
      open: (request) => this.transport.openSnapshot(upstream, request, signal),
      lag: newLagMeter(runtime.clock, defaultReplicationLimits),
      onInstalling: () => {
        source = this.transport.backup;
      },
    }).run();
    return source;
  }

  /** The replica follows the log from its snapshot on, and ends with the same content. */
  async expectEqual(): Promise<void> {
    await catchUp(this.upstream, this.replica);
    assert.equal(await contentDigest(this.replica), await contentDigest(this.upstream));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.replica[Symbol.asyncDispose]();
    await this.upstream[Symbol.asyncDispose]();
    this.#folder[Symbol.dispose]();
  }
}

test('a new replica is copied from the backup, and the upstream only keeps the log for it', async () => {
  await using pair = await Pair.open();
  assert.equal(await pair.seed(), target);
  assert.equal(pair.exporter.usage().snapshotBytes, 0);
  const held = pair.upstream.gauges.storage().holds.map(({ replicaName, durableTxId }) => [replicaName, durableTxId]);
  assert.deepEqual(held, [['berlin', 2]]);
  await pair.expectEqual();
  assert.deepEqual(pair.warnings, []);
});

const unavailable = () => {
  throw new QuorateError('BACKUP_UNAVAILABLE', 'the bucket does not answer');
};

test('a copy from a backup continues where it was interrupted', async () => {
  await using pair = await Pair.open(9_000_000);
  const { store } = pair.backup;
  const [, second = ''] = store.keys('/snapshot/');
  store.onRead = (key) => (key === second ? unavailable() : undefined);
  await assert.rejects(pair.seed(), hasCode('BACKUP_UNAVAILABLE'));
  store.onRead = () => {};
  store.reads.length = 0;
  assert.equal(await pair.seed(), target);
  assert.deepEqual(
    store.reads.filter((key) => key.includes('/snapshot/')),
    [second],
  );
  await pair.expectEqual();
});

test('a backup that stays unavailable is given up after a minute', async () => {
  await using pair = await Pair.open();
  pair.backup.store.onRead = (key) => (key.includes('/snapshot/') ? unavailable() : undefined);
  for (const nowMs of [0, 59_000]) {
    pair.nowMs = nowMs;
    await assert.rejects(pair.seed(), hasCode('BACKUP_UNAVAILABLE'));
  }
  pair.nowMs = 60_000;
  assert.equal(await pair.seed(), undefined);
  assert.deepEqual(pair.warnings, ['the bucket does not answer']);
  await pair.expectEqual();
});

test('without a usable backup, a new replica is copied from the upstream, and the log says why', async () => {
  const damages: readonly (readonly [damage: (pair: Pair) => void, reason: RegExp])[] = [
    [({ backup: { store } }) => store.objects.clear(), /has no backup of database shop/],
    [({ backup: { store } }) => store.objects.delete(store.keys('/snapshot/')[0] ?? ''), /is missing/],
    [({ upstream }) => Object.assign(upstream.source, { positionOf: async () => undefined }), /does not continue it/],
  ];
  for (const [damage, reason] of damages) {
    await using pair = await Pair.open();
    damage(pair);
    assert.equal(await pair.seed(), undefined);
    assert.match(pair.warnings.join(), reason);
    await pair.expectEqual();
  }
});
