import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { BackupFolder } from '../../src/backup/backup-folder.ts';
import { BackupReader, restoreDatabase, type StoredLog, type StoredSnapshot } from '../../src/backup/interface.ts';
import { logKey, partKey } from '../../src/backup/objects.ts';
import { MemoryStore } from '../../src/backup/testing/memory-store.ts';
import { defaultDatabaseLimits } from '../../src/config/interface.ts';
import { contentPath, readSettings, sqlitePath } from '../../src/database/database-files.ts';
import { fileWorkOnThisThread, writerOnThisThread } from '../../src/database/testing/on-this-thread.ts';
import { genesisHash, type LogPosition, RecordEncoder } from '../../src/log/interface.ts';
import { createNodeRuntime } from '../../src/runtime/interface.ts';
import { termStartOperations } from '../../src/sqlite/encoding/operation-format.ts';
import { type CapturedTransaction, logicalDigest } from '../../src/sqlite/interface.ts';
import type { ReplicatedPair } from '../../src/sqlite/testing/replicated-pair.ts';

const name = 'random';
const databaseId: Uint8Array = Buffer.alloc(16, 7);
const genesis: LogPosition = { txId: 0, term: 0, hash: genesisHash(databaseId) };
const timeMs = 1_790_000_000_000;
const runtime = createNodeRuntime();

/** The backup of a pair: its records and one snapshot of its primary, at first an empty one. Use it between commit batches. */
export class SessionBackup {
  readonly #pair: ReplicatedPair;
  readonly #log = new RecordEncoder(genesis);
  /** The number of the pair's records that are in the log. */
  #logged = 0;
  #snapshot: { readonly content: Uint8Array; readonly position: LogPosition };

  constructor(pair: ReplicatedPair) {
    this.#pair = pair;
    this.#append({ operations: termStartOperations(), schemaHash: pair.primary.schemaHash });
    this.#snapshot = this.#copyFile();
  }

  replaceSnapshot(): void {
    this.#snapshot = this.#copyFile();
  }

  /** Restores the latest state as `quorate restore` does, and compares it with the primary. */
  async assertRestorable(): Promise<void> {
    const directory = path.join(this.#pair.directory, 'restored');
    await restoreDatabase({
      backup: await BackupReader.open(await this.#upload(), name),
      point: { kind: 'latest' },
      context: {
        runtime,
        name,
        directory,
        origin: 1n,
        limits: { ...defaultDatabaseLimits, minFreeBytes: 0 },
        startWriter: writerOnThisThread(runtime),
        fileWork: fileWorkOnThisThread,
      },
      workDirectory: `${directory}.work`,
    });
    const restored = logicalDigest(sqlitePath(contentPath(directory, readSettings(runtime.files, directory).content)));
    const { digest } = logicalDigest(this.#pair.primaryFile);
    assert.ok(Buffer.from(restored.digest).equals(digest), 'the restored database equals the primary');
  }

  #append({ operations, schemaHash }: CapturedTransaction): void {
    const txId = this.#log.count + 1;
    this.#log.add({ txId, term: 1, timeMs: timeMs + txId, timeCounter: 0, origin: 1n, schemaHash, operations });
  }

  #catchUp(): LogPosition {
    for (const captured of this.#pair.captured.slice(this.#logged)) {
      this.#append(captured);
    }
    this.#logged = this.#pair.captured.length;
    return this.#log.end;
  }

  #copyFile() {
    const { primary, primaryFile } = this.#pair;
    const position = this.#catchUp();
    primary.begin();
    primary.writePosition(position);
    primary.commit();
    primary.checkpoint('truncate');
    return { content: readFileSync(primaryFile), position };
  }

  async #upload(): Promise<MemoryStore> {
    const store = new MemoryStore();
    const folder = new BackupFolder({ store, database: name, databaseId, seal: {} });
    const end = this.#catchUp();
    const records = this.#log.bytes;
    const lastMs = timeMs + end.txId;
    const log = await folder.createLog(logKey(folder.path, 1), [
      { seq: 1, after: genesis, end, followsGap: false, sizeBytes: records.length, records, firstMs: timeMs, lastMs },
    ]);
    await folder.createManifest({
      generation: 1,
      throughSeq: 1,
      databaseId,
      madeMs: lastMs,
      logs: [log as StoredLog],
      snapshots: [await this.#uploadSnapshot(folder)],
    });
    return store;
  }

  async #uploadSnapshot(folder: BackupFolder): Promise<StoredSnapshot> {
    const { content, position } = this.#snapshot;
    const id = '000001-random';
    await folder.create(partKey(folder.path, id, 0), { header: { kind: 'part' }, body: content });
    return {
      id,
      position,
      seq: 1,
      atMs: timeMs + position.txId,
      sizeBytes: content.length,
      storedBytes: content.length,
      sha256: createHash('sha256').update(content).digest(),
      parts: [{ snapshotId: id, first: 0, count: 1 }],
    };
  }
}
