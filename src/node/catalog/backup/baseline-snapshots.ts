import path from 'node:path';
import * as v from 'valibot';
import { addBaseline, type BackupAccess, Budget, baselineState } from '../../../backup/interface.ts';
import type { Database } from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import { OptionalFile } from '../../../runtime/interface.ts';
import type { NodeBackups } from './node-backups.ts';

/**
 * Maximum number of databases that a node keeps open only because they wait for a slot to upload a baseline. Further ones leave the queue
 * when they become idle, and enter it again when they are next opened.
 */
const maxDatabasesKeptOpen = 64;

const fileSchema = v.object({
  /** The id of the database, in hexadecimal. The list is ignored after the database was replaced, because the new one has other backups. */
  databaseId: v.string(),
  targets: v.array(v.string()),
});

interface BaselineSnapshotsOptions {
  readonly node: NodeBackups;
  readonly database: Database;
  readonly accessBackup: (target: string, signal: AbortSignal) => Promise<BackupAccess>;
  /** Makes the uploader read the backup again and upload at once, on whichever member of the group it runs. */
  readonly reloadUploaders: () => Promise<void>;
}

/**
 * Adds baseline snapshots to the backups of an open database. A baseline is a complete snapshot with which restores of later states begin,
 * so it corrects a backup whose log lacks changes. One is added on request, and once to each backup that an earlier version has begun,
 * because those versions could commit changes that never reached the log.
 */
export class BaselineSnapshots {
  readonly #options: BaselineSnapshotsOptions;
  /** Caches which targets have a baseline, to save requests each time the database is opened. The backup itself is authoritative. */
  readonly #cacheFile: OptionalFile<v.InferOutput<typeof fileSchema>>;
  /** Allows one snapshot of this database at a time, because two concurrent ones would invalidate each other. */
  readonly #lock = new Budget(1);
  #keepOpenCount = 0;

  constructor(options: BaselineSnapshotsOptions) {
    const { node, database } = options;
    this.#options = options;
    this.#cacheFile = new OptionalFile({
      runtime: node.runtime,
      path: path.join(database.directory, 'backup-baselines.json'),
      subject: 'which backups have a baseline snapshot',
      parse: (value) => v.parse(fileSchema, value),
    });
  }

  /** Whether the database should not become idle now. */
  get needsOpenDatabase(): boolean {
    return this.#keepOpenCount > 0;
  }

  #keepDatabaseOpen(): Disposable {
    this.#keepOpenCount += 1;
    return {
      [Symbol.dispose]: () => {
        this.#keepOpenCount -= 1;
      },
    };
  }

  /** Queues a snapshot if the backup has never had a baseline. */
  async addIfMissing(target: string, signal: AbortSignal): Promise<void> {
    if (await this.#lacksBaseline(target, signal)) {
      using _slot = await this.#acquireSlot(signal);
      // A snapshot that a user requested may have added the baseline while this one waited for its slot.
      if (!this.#targetsWithBaseline().includes(target)) {
        await this.add(target, signal);
      }
    }
  }

  async #lacksBaseline(target: string, signal: AbortSignal): Promise<boolean> {
    if (this.#targetsWithBaseline().includes(target)) {
      return false;
    }
    using _keepOpen = this.#keepDatabaseOpen();
    const state = await baselineState(await this.#options.accessBackup(target, signal));
    if (state === 'present') {
      this.#recordBaseline(target);
    }
    return state === 'missing';
  }

  /** Adds a snapshot after the other databases of this node that wait for one. */
  async addQueued(target: string, signal: AbortSignal): Promise<void> {
    using _slot = await this.#acquireSlot(signal);
    await this.add(target, signal);
  }

  async #acquireSlot(signal: AbortSignal): Promise<Disposable> {
    const { baselineSlots } = this.#options.node;
    using _keepOpen = baselineSlots.waiting < maxDatabasesKeptOpen ? this.#keepDatabaseOpen() : undefined;
    return await baselineSlots.acquire(1, signal);
  }

  /** Adds a snapshot now, and returns its last transaction. @throws QuorateError as `addBaseline` does */
  async add(target: string, signal: AbortSignal): Promise<number> {
    const { node, database, accessBackup, reloadUploaders } = this.#options;
    using _keepOpen = this.#keepDatabaseOpen();
    using _lock = await this.#lock.acquire(1, signal);
    const txId = await addBaseline({
      ...(await accessBackup(target, signal)),
      prepare: () => this.#chooseSnapshotTxId(signal),
    });
    this.#recordBaseline(target);
    await reloadUploaders();
    const message = `the backup has a new snapshot from the ${database.settings.role}`;
    node.runtime.logger.info({ database: database.name, target, txId }, message);
    return txId;
  }

  /**
   * Returns the transaction that the new snapshot must include. A primary commits a marker (a record that changes no rows), so that the
   * snapshot gets a position of its own. If it shared its position with an older snapshot, restores would never use the older one again,
   * although that may hold the only copy of some rows.
   */
  async #chooseSnapshotTxId(signal: AbortSignal): Promise<number> {
    const { node, database, reloadUploaders } = this.#options;
    let txId = database.positions().applied;
    if (database.settings.role === 'primary') {
      const marker = Buffer.from(node.runtime.random.bytes(16)).toString('hex');
      txId = await unlessAborted(database.verifications.writeMarker(marker), signal);
    } else {
      // A repair changes the content of a replica but not its position, so an existing snapshot at this position may be stale.
      database.snapshots.markAllOutdated();
    }
    await reloadUploaders();
    return txId;
  }

  get #databaseId(): string {
    return Buffer.from(this.#options.database.databaseId ?? []).toString('hex');
  }

  #targetsWithBaseline(): readonly string[] {
    const stored = this.#cacheFile.read();
    return stored?.databaseId === this.#databaseId ? stored.targets : [];
  }

  #recordBaseline(target: string): void {
    this.#cacheFile.write({
      databaseId: this.#databaseId,
      targets: [...new Set([...this.#targetsWithBaseline(), target])],
    });
  }
}

/** Rejects as soon as the signal is aborted. A write can wait long for acknowledgements or the write lock, and must not delay closing. */
async function unlessAborted<T>(work: Promise<T>, signal: AbortSignal): Promise<T> {
  const aborted = Promise.withResolvers<never>();
  const abort = () => aborted.reject(new QuorateError('CANCELLED', 'the snapshot was cancelled'));
  signal.addEventListener('abort', abort, { once: true });
  if (signal.aborted) {
    abort();
  }
  try {
    return await Promise.race([work, aborted.promise]);
  } finally {
    signal.removeEventListener('abort', abort);
  }
}
