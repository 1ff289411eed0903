/** Which member of a group uploads the backup of its database, in simulated time. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { BackupNode, BackupWorld } from '../../src/backup/testing/backup-node.ts';
import type { Database, DatabaseSettings } from '../../src/database/interface.ts';
import { QuorateError } from '../../src/errors/interface.ts';
import { DatabaseSpecification } from '../../src/node/basics/settings/specification.ts';
import { DatabaseBackup } from '../../src/node/catalog/backup/database-backup.ts';
import type { NodeBackups } from '../../src/node/catalog/backup/node-backups.ts';
import { UploadReporter } from '../../src/node/catalog/backup/upload-reports.ts';
import type { ReportUploadsRequest } from '../../src/proto/interface.ts';
import { createSeededRandom, SimulatedFileSystem } from '../../src/runtime/interface.ts';

const upstream = { host: 'primary', port: 1, database: 'shop', username: '', password: '' };

class Member {
  readonly node: BackupNode;
  readonly backup: DatabaseBackup;
  readonly #settings: DatabaseSettings;
  isStreaming = true;
  isAlive = true;
  targets = ['s3://backups'];

  constructor(group: Group, index: number) {
    const node = new BackupNode(group.world);
    const options = node.options();
    const runtime = { ...options.runtime, files: new SimulatedFileSystem(createSeededRandom(index)) };
    const backups: Partial<NodeBackups> = {
      runtime,
      defaultTargets: this.targets,
      targetStores: { open: async () => options.store } as never,
      guard: { admit: () => undefined } as never,
      uploaderOptions: () => options,
    };
    const client = { backups: group, [Symbol.dispose]: () => {} };
    const connect = async () => ({ client, tokenRefused: () => {} });
    const reports = new UploadReporter({ runtime, nodeId: String(index), connect });
    const replication = index === 0 ? { enabled: false } : { enabled: true, upstream };
    this.node = node;
    this.#settings = { role: index === 0 ? 'primary' : 'replica', term: 1, replication, group: { id: 'shop' } };
    this.backup = new DatabaseBackup({
      specification: () => new DatabaseSpecification({ name: 'shop', settings: this.#settings }),
      node: backups as NodeBackups,
      isStreaming: () => this.isStreaming,
      isCreationPending: () => false,
      isUpstreamAudited: () => true,
      uploadReporter: () => reports,
    });
  }

  open(): void {
    const positions = () => this.node.log.positions();
    const database = { name: 'shop', directory: '/', settings: this.#settings, differences: {}, positions };
    this.backup.update(database as unknown as Database);
  }

  kill(): void {
    this.isAlive = false;
    this.node.crash();
  }
}

/** A primary and two replicas, which have one transaction and the same place for backups. */
class Group {
  readonly world = new BackupWorld();
  readonly primary = new Member(this, 0);
  readonly one = new Member(this, 1);
  readonly two = new Member(this, 2);
  readonly members = [this.primary, this.one, this.two];
  calls = 0;
  /** False for a primary of an earlier version. */
  primaryKnowsReports = true;

  constructor(prepare: (group: Group) => void = () => {}) {
    prepare(this);
    this.write();
    for (const member of this.members) {
      member.open();
    }
  }

  async reportUploads({ nodeId, reports }: ReportUploadsRequest) {
    this.calls += 1;
    if (!this.primary.isAlive || !this.primaryKnowsReports) {
      throw new QuorateError('UNAVAILABLE', 'no answer');
    }
    return {
      assignments: reports.flatMap((report) => this.primary.backup.uploadDuty.answerReport(nodeId, report) ?? []),
    };
  }

  write(): void {
    this.primary.node.write();
    for (const { node } of [this.one, this.two].filter(({ isStreaming }) => isStreaming)) {
      node.log.follow(this.primary.node.log);
    }
  }

  /** Lets time pass, and returns the state of each member's backup. */
  async after(durationMs: number): Promise<string> {
    await this.world.advance(durationMs);
    return this.members.map(({ backup, isAlive }) => (isAlive ? (backup.status()[0]?.state ?? '-') : 'dead')).join(' ');
  }

  /** Whether each member must keep the database open. */
  get needs(): boolean[] {
    return this.members.map(({ backup }) => backup.needsOpenDatabase);
  }
}

test('a replica uploads; when it dies, another one does, and in the end the primary', async () => {
  const group = new Group();
  assert.equal(await group.after(5_000), 'standby current standby');
  group.one.kill();
  group.write();
  assert.equal(await group.after(7_000), 'standby dead current');
  group.two.kill();
  group.write();
  assert.equal(await group.after(7_000), 'current dead dead');
});

test('a primary leaves the uploads to a replica that joins, and a replica that lost its stream to another one', async () => {
  const group = new Group(({ one, two }) => {
    one.isStreaming = false;
    two.isStreaming = false;
  });
  assert.equal(await group.after(5_000), 'current standby standby');
  group.two.isStreaming = true;
  group.write();
  assert.equal(await group.after(3_000), 'standby standby current');
  group.one.isStreaming = true;
  group.write();
  assert.equal(await group.after(3_000), 'standby standby current');
  group.two.isStreaming = false;
  assert.equal(await group.after(3_000), 'standby current standby');
});

test('a replica that cannot reach the backups leaves the uploads to others for a while', async () => {
  const group = new Group();
  await group.after(5_000);
  group.one.node.store.setFaults({ errorRate: 1 });
  group.write();
  assert.equal(await group.after(25_000), 'standby retrying standby');
  assert.equal(await group.after(15_000), 'standby standby current');
  group.one.node.store.setFaults({});
  group.two.kill();
  assert.equal(await group.after(60_000), 'current standby dead');
  assert.equal(await group.after(5 * 60_000), 'standby current dead');
});

test('no member closes its database before the backup has its transactions, whoever uploads', async () => {
  const group = new Group();
  assert.deepEqual(group.needs, [true, true, true]);
  await group.after(6_000);
  assert.deepEqual(group.needs, [false, false, false]);
  group.one.node.store.setFaults({ errorRate: 1 });
  group.write();
  await group.after(10_000);
  assert.deepEqual(group.needs, [true, true, true]);
  group.one.kill();
  group.primary.kill();
  assert.equal(await group.after(7_000), 'dead dead current');
  assert.equal(group.two.backup.needsOpenDatabase, false);
});

test('members close one after the other, then send nothing, and the same one continues', async () => {
  const group = new Group();
  await group.after(6_000);
  await group.primary.backup.close({ flushes: true });
  group.one.isStreaming = false;
  group.two.isStreaming = false;
  await group.two.backup.close({ flushes: true });
  group.two.open();
  assert.equal(await group.after(10_000), '- current standby');
  assert.deepEqual(group.needs, [false, false, false]);
  await Promise.all([group.one.backup.close({ flushes: true }), group.two.backup.close({ flushes: true })]);
  group.calls = 0;
  await group.after(60_000);
  assert.equal(group.calls, 0);

  for (const member of group.members.toReversed()) {
    member.isStreaming = true;
    member.open();
  }
  group.write();
  assert.equal(await group.after(5_000), 'standby current standby');
  await group.one.backup.close({ flushes: true });
  await group.two.backup.close({ flushes: true });
  group.primary.node.write();
  assert.equal(await group.after(7_000), 'current - -');
});

test('replicas upload if their primary has no backup, or does not know their reports', async () => {
  const withoutBackup = new Group(({ primary }) => primary.targets.pop());
  assert.equal(await withoutBackup.after(5_000), '- current standby');
  const earlier = new Group((group) => {
    group.primary.targets.pop();
    group.primaryKnowsReports = false;
  });
  assert.equal(await earlier.after(10_000), '- current current');
});
