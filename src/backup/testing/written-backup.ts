/** Backups that tests write object by object. */
import { createHash } from 'node:crypto';
import type { Database } from '../../database/interface.ts';
import { decodeRecords, type LogPosition, verifyBatch } from '../../log/interface.ts';
import { BackupFolder } from '../backup-folder.ts';
import { logKey, partKey, type StoredLog, type StoredSnapshot, snapshotPartBytes } from '../objects.ts';
import type { SealOptions } from '../types.ts';
import { MemoryStore } from './memory-store.ts';

export class WrittenBackup {
  readonly store: MemoryStore;
  readonly folder: BackupFolder;
  serverId: string | undefined;
  readonly #logs: StoredLog[] = [];
  readonly #snapshots: StoredSnapshot[] = [];
  #generation = 0;

  constructor({ databaseId = new Uint8Array() }: Database, seal: SealOptions = {}, store = new MemoryStore()) {
    this.store = store;
    this.folder = new BackupFolder({ store, database: 'shop', databaseId, seal });
  }

  /** A backup with everything that is committed, and a snapshot of it. */
  static async of(database: Database): Promise<WrittenBackup> {
    const backup = new WrittenBackup(database);
    await backup.upload(database);
    await backup.snapshot(database);
    return backup;
  }

  get #seq(): number {
    return this.#logs.at(-1)?.lastSeq ?? 0;
  }

  /** Uploads the transactions after one up to another, by default those since the last upload, as one object. */
  async upload(
    database: Database,
    range: { after?: number; through?: number; followsGap?: boolean } = {},
  ): Promise<void> {
    const { source } = database;
    const { after = this.#logs.at(-1)?.runs.at(-1)?.end.txId ?? 0, followsGap = false } = range;
    const { through = source.positions().commit } = range;
    const start = (await source.positionOf(after)) as LogPosition;
    const pieces: Uint8Array[] = [];
    for (let txId = after + 1; txId <= through; txId += 1) {
      pieces.push(Uint8Array.from((await source.read(txId, 1)).bytes));
    }
    const records = Buffer.concat(pieces);
    const times = Array.from(decodeRecords(records), ({ timeMs }) => timeMs);
    const seq = this.#seq + 1;
    const run = {
      seq,
      after: start,
      end: verifyBatch(records, start).end,
      followsGap,
      sizeBytes: records.length,
      records,
      firstMs: times[0] ?? 0,
      lastMs: times.at(-1) ?? 0,
    };
    this.#logs.push((await this.folder.createLog(logKey(this.folder.path, seq), [run])) as StoredLog);
  }

  /** Uploads a snapshot and a manifest with it. */
  async snapshot(database: Database): Promise<StoredSnapshot> {
    using lease = await database.snapshots.acquire('', database.positions().commit);
    const { sizeBytes, position } = lease.header;
    const id = `${String(this.#snapshots.length + 1).padStart(6, '0')}-test`;
    const content = Buffer.alloc(sizeBytes);
    for (let offset = 0; offset < sizeBytes;) {
      offset += await lease.read(content.subarray(offset), offset);
    }
    const count = Math.ceil(sizeBytes / snapshotPartBytes);
    for (let part = 0; part < count; part += 1) {
      const body = content.subarray(part * snapshotPartBytes, (part + 1) * snapshotPartBytes);
      await this.folder.create(partKey(this.folder.path, id, part), { header: { kind: 'part' }, body });
    }
    const snapshot = {
      id,
      position,
      seq: this.#seq,
      atMs: Date.now(),
      sizeBytes,
      storedBytes: sizeBytes,
      sha256: createHash('sha256').update(content).digest(),
      parts: [{ snapshotId: id, first: 0, count }],
    };
    this.#snapshots.push(snapshot);
    await this.writeManifest();
    return snapshot;
  }

  /** Deletes what comes before the second snapshot, as when it is older than the retention time. */
  async deleteOldest(): Promise<void> {
    const oldest = this.#snapshots.shift();
    const firstTxId = this.#snapshots[0]?.position.txId ?? 0;
    const isNeeded = ({ runs }: StoredLog) => (runs.at(-1)?.end.txId ?? 0) > firstTxId;
    const first = this.#logs.findIndex(isNeeded);
    const logs = this.#logs.splice(0, first < 0 ? this.#logs.length - 1 : first);
    await this.writeManifest();
    for (const key of [...this.store.keys(`/snapshot/${oldest?.id}/`), ...logs.map((log) => log.key)]) {
      await this.store.delete(key);
    }
  }

  async writeManifest(): Promise<void> {
    this.#generation += 1;
    await this.folder.createManifest({
      generation: this.#generation,
      throughSeq: this.#seq,
      databaseId: this.folder.databaseId,
      madeMs: Date.now(),
      logs: this.#logs,
      snapshots: this.#snapshots,
      serverId: this.serverId,
    });
  }
}
