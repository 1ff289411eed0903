import path from 'node:path';
import type { DatabaseLimits } from '../../config/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import { type FileHandle, type Runtime, type Timer, tryMeasuring } from '../../runtime/interface.ts';
import type { AppliedPosition } from '../../sqlite/interface.ts';
import { type FileWork, type Hasher, threadedFileWork } from '../file-work.ts';
import { requireFreeBytes } from '../free-space-guard.ts';
import type { ReplicationSource } from '../types.ts';
import type { WriterClient } from '../writer/writer-client.ts';
import type { SnapshotHeader, SnapshotLease, SnapshotSource } from './types.ts';

interface SnapshotStoreOptions {
  readonly runtime: Runtime;
  /** See DatabaseContext. */
  readonly fileWork?: FileWork | undefined;
  /** Folder for copies of the database; emptied at each start. */
  readonly directory: string;
  readonly limits: Pick<
    DatabaseLimits,
    'maxSnapshots' | 'snapshotTtlMs' | 'snapshotCopyBytes' | 'snapshotWalBytes' | 'minFreeBytes'
  >;
  /** The SQLite file. */
  readonly filePath: () => string;
  /** Present if other programs can change that file. The check throws if they have. */
  readonly applicationFile?: () => { checkIfTouched(): Promise<void> } | undefined;
  readonly source: Pick<ReplicationSource, 'databaseBytes' | 'databaseId' | 'firstTxId' | 'isPartial' | 'positions'>;
  readonly client: () => WriterClient;
}

/** The SQLite file of a replica while nothing is applied to it. */
export interface CurrentFile {
  readonly sizeBytes: number;
  /** Reads at `offset`; returns how many bytes, 0 at the end. */
  read(target: Uint8Array, offset: number): Promise<number>;
}

/** A snapshot that exists or is being made. */
interface SnapshotEntry {
  readonly snapshotId: string;
  readonly ready: Promise<SnapshotContent>;
  content: SnapshotContent | undefined;
  /** Whether the snapshot belongs to a history that this database has left. */
  isOutdated: boolean;
  leaseCount: number;
  expiryTimer: Timer | undefined;
}

/**
 * Snapshots of a database for its replicas. One is made when a replica asks and no usable one exists; other replicas share it. It stays
 * for a while after an interrupted copy, so that the copy can continue. A small database is copied; the file of a large one is "frozen"
 * instead: checkpoints pause, so that new commits stay in the WAL. A lease is one replica's use of a snapshot.
 */
export class SnapshotStore implements SnapshotSource {
  readonly #options: SnapshotStoreOptions;
  readonly #fileWork: FileWork;
  /** Oldest first. */
  readonly #entries = new Map<string, SnapshotEntry>();
  /**
   * The open handle of the database file. Closing it would release the locks that SQLite holds on the same file anywhere in
   * this process (https://www.sqlite.org/howtocorrupt.html, 2.2), so it stays open until SQLite has closed the file.
   */
  #fileHandle: FileHandle | undefined;
  readonly #replacedHandles: FileHandle[] = [];
  /** Snapshots that are being removed. */
  #pendingRemovals: Promise<unknown> = Promise.resolve();
  #isClosed = false;

  constructor(options: SnapshotStoreOptions) {
    this.#options = options;
    this.#fileWork = options.fileWork ?? threadedFileWork;
    options.runtime.files.removeSync(options.directory);
  }

  get size(): number {
    return this.#entries.size;
  }

  /** Whether the database file is frozen for a snapshot, or soon will be. */
  get isFreezing(): boolean {
    return [...this.#entries.values()].some(({ content }) => content === undefined || content.isFrozen);
  }

  /** Whether a snapshot is being read, or an interrupted copy of a large file may continue. Others are only kept to save work. */
  get isInUse(): boolean {
    return this.isFreezing || [...this.#entries.values()].some(({ leaseCount }) => leaseCount > 0);
  }

  async acquire(snapshotId: string, fromTxId = 0): Promise<SnapshotLease> {
    const usable = [...this.#entries.values()].filter((entry) => this.#isUsable(entry, fromTxId));
    const resumed = usable.find((candidate) => candidate.snapshotId === snapshotId);
    const entry = resumed ?? usable.findLast((candidate) => this.#suitsNewReplica(candidate)) ?? this.#createSnapshot();
    entry.leaseCount += 1;
    entry.expiryTimer?.cancel();
    try {
      return this.#newLease(entry, await entry.ready);
    } catch (error) {
      this.#release(entry, { wasFullyRead: false });
      throw error;
    }
  }

  /**
   * The database file, of which a newer snapshot may have most pages. Only a replica that applies nothing meanwhile does not
   * change it.
   */
  async currentFile(): Promise<CurrentFile> {
    const filePath = this.#options.filePath();
    await this.#options.client().call('checkpoint');
    const handle = this.#databaseFile(filePath);
    return { sizeBytes: handle.sizeSync(), read: (target, offset) => handle.read(target, offset) };
  }

  /** Removes all snapshots; resolves when no replica reads them any more. Call this while the writer still runs. */
  async end(): Promise<void> {
    this.#isClosed = true;
    for (const entry of this.#entries.values()) {
      this.#remove(entry);
    }
    await this.#pendingRemovals;
    this.#options.runtime.files.removeSync(this.#options.directory);
  }

  /** Marks the existing snapshots as outdated, so that no replica gets them. Call this after the content was replaced, too. */
  markAllOutdated(): void {
    for (const entry of this.#entries.values()) {
      entry.isOutdated = true;
    }
    this.#closeReplaced().catch((error: unknown) => {
      this.#options.runtime.logger.warn({ error: String(error) }, 'cannot close the file that a snapshot has replaced');
    });
  }

  /**
   * Closes the handles of replaced files, which would otherwise occupy disk space. Nothing writes to them, so their locks do not matter.
   */
  async #closeReplaced(): Promise<void> {
    await this.#pendingRemovals;
    for (const handle of this.isFreezing ? [] : this.#replacedHandles.splice(0)) {
      handle.closeSync();
    }
  }

  /** Call this when another SQLite file has taken the place of the present one, which may have had the same path. */
  markFileReplaced(): void {
    if (this.#fileHandle !== undefined) {
      this.#replacedHandles.push(this.#fileHandle);
      this.#fileHandle = undefined;
    }
  }

  /** Call this after `end`, when SQLite has closed the database. */
  closeFiles(): void {
    this.markFileReplaced();
    for (const handle of this.#replacedHandles.splice(0)) {
      handle.closeSync();
    }
  }

  /** Waits for the snapshots that are being made, whose read transactions prevent a complete checkpoint. */
  async awaitCopies({ onlySmall }: { readonly onlySmall: boolean }): Promise<void> {
    const { source, limits } = this.#options;
    if (this.size > 0 && (!onlySmall || source.databaseBytes() <= limits.snapshotCopyBytes)) {
      await Promise.allSettled([...this.#entries.values()].map(({ ready }) => ready));
    }
  }

  /** A snapshot is useless if the log no longer has the record after it. */
  #isUsable({ content, isOutdated }: SnapshotEntry, fromTxId: number): boolean {
    const neededTxId = Math.max(fromTxId, this.#options.source.firstTxId() - 1);
    return !isOutdated && (content === undefined || content.position.txId >= neededTxId);
  }

  /**
   * Whether a new replica may get this snapshot and the log after it. A partial database (selected rows and columns of another one)
   * allows only its newest state, because earlier ones can have data that is no longer published.
   */
  #suitsNewReplica({ content }: SnapshotEntry): boolean {
    const { source } = this.#options;
    return !source.isPartial() || content?.position.txId === source.positions().applied;
  }

  #createSnapshot(): SnapshotEntry {
    if (this.#isClosed) {
      throw new QuorateError('CANCELLED', 'the database is closing');
    }
    this.#evictIfFull();
    const snapshotId = Buffer.from(this.#options.runtime.random.bytes(8)).toString('hex');
    const entry: SnapshotEntry = {
      snapshotId,
      ready: this.#makeContent(snapshotId),
      content: undefined,
      isOutdated: false,
      leaseCount: 0,
      expiryTimer: undefined,
    };
    this.#entries.set(snapshotId, entry);
    entry.ready.then(
      (content) => {
        entry.content = content;
      },
      () => this.#entries.delete(snapshotId),
    );
    return entry;
  }

  /** Copies a small database, which is quick and does not affect later writes; freezes the file of a large one. */
  async #makeContent(snapshotId: string): Promise<SnapshotContent> {
    const { runtime, directory, limits, source, filePath } = this.#options;
    if (source.databaseId === undefined) {
      throw new QuorateError('UNAVAILABLE', 'this upstream is a replica that has not yet received data itself');
    }
    runtime.files.makeDirectorySync(directory);
    const copyPath = path.join(directory, `${snapshotId}.sqlite`);
    const isPartial = source.isPartial();
    // A partial database is always copied, whatever its size, because the copy is compacted to remove traces of deleted rows.
    const isSmall = source.databaseBytes() <= limits.snapshotCopyBytes;
    // So is an application file, which must stay free for checkpoints.
    const applicationFile = this.#options.applicationFile?.();
    const frozen =
      isSmall || isPartial || applicationFile !== undefined ? undefined : await this.#freeze(snapshotId, copyPath);
    if (frozen !== undefined) {
      return frozen;
    }
    requireFreeBytes(runtime.files, directory, source.databaseBytes(), limits.minFreeBytes);
    return await CopiedContent.make({
      runtime,
      fileWork: this.#fileWork,
      databasePath: filePath(),
      copyPath,
      isPartial,
      checkFile: applicationFile && (() => applicationFile.checkIfTouched()),
    });
  }

  async #freeze(snapshotId: string, copyPath: string): Promise<SnapshotContent | undefined> {
    // A snapshot that was just released may still hold the file.
    await this.#pendingRemovals;
    const { runtime, limits, client, filePath } = this.#options;
    const databasePath = filePath();
    return await FrozenContent.make({
      runtime,
      limits,
      databasePath,
      copyPath,
      fileWork: this.#fileWork,
      client: client(),
      handle: this.#databaseFile(databasePath),
      onLost: () => {
        const entry = this.#entries.get(snapshotId);
        if (entry !== undefined) {
          this.#remove(entry);
        }
      },
    });
  }

  #databaseFile(filePath: string): FileHandle {
    this.#fileHandle ??= this.#options.runtime.files.openSync(filePath, 'read');
    return this.#fileHandle;
  }

  #evictIfFull(): void {
    const { maxSnapshots } = this.#options.limits;
    for (const entry of this.#entries.values()) {
      if (this.#entries.size >= maxSnapshots && entry.leaseCount === 0) {
        this.#remove(entry);
      }
    }
    if (this.#entries.size >= maxSnapshots) {
      throw new QuorateError('OVERLOADED', `the limit of ${maxSnapshots} snapshots of this database is reached`, {
        hint: 'The replica retries automatically. To copy more at the same time, raise max-snapshots.',
      });
    }
  }

  #newLease(entry: SnapshotEntry, content: SnapshotContent): SnapshotLease {
    let isOpen = true;
    let wasFullyRead = false;
    return {
      header: this.#header(entry.snapshotId, content),
      read: (target, offset) => content.read(target, offset),
      sha256: async () => {
        const sha256 = await content.sha256();
        wasFullyRead = true;
        return sha256;
      },
      [Symbol.dispose]: () => {
        if (isOpen) {
          isOpen = false;
          this.#release(entry, { wasFullyRead });
        }
      },
    };
  }

  #header(snapshotId: string, { sizeBytes, position }: SnapshotContent): SnapshotHeader {
    return { snapshotId, sizeBytes, databaseId: this.#options.source.databaseId ?? new Uint8Array(), position };
  }

  /** A frozen database file is released as soon as possible. */
  #release(entry: SnapshotEntry, { wasFullyRead }: { readonly wasFullyRead: boolean }): void {
    entry.leaseCount -= 1;
    if (entry.leaseCount > 0 || !this.#entries.has(entry.snapshotId)) {
      return;
    }
    if (wasFullyRead && entry.content?.isFrozen) {
      this.#remove(entry);
    } else {
      const { runtime, limits } = this.#options;
      entry.expiryTimer = runtime.timers.after(limits.snapshotTtlMs, () => this.#remove(entry));
    }
  }

  #remove(entry: SnapshotEntry): void {
    entry.expiryTimer?.cancel();
    this.#entries.delete(entry.snapshotId);
    const removal =
      entry.content?.[Symbol.asyncDispose]() ?? entry.ready.then((content) => content[Symbol.asyncDispose]());
    this.#pendingRemovals = Promise.allSettled([this.#pendingRemovals, removal]);
  }
}

/** The bytes of a snapshot. */
interface SnapshotContent extends AsyncDisposable {
  readonly sizeBytes: number;
  readonly position: AppliedPosition;
  /** Whether it keeps the database file frozen. */
  readonly isFrozen: boolean;
  /** Reads at `offset`; returns how many bytes, 0 at the end. */
  read(target: Uint8Array, offset: number): Promise<number>;
  /** SHA-256 of the whole content. */
  sha256(): Promise<Uint8Array>;
}

/** A file that is hashed while it is read. */
class HashedFile {
  readonly #handle: FileHandle;
  readonly #hasher: Hasher;
  readonly sizeBytes: number;
  readonly #reads = new Set<Promise<number>>();

  constructor(handle: FileHandle, sizeBytes: number, fileWork: FileWork) {
    this.#handle = handle;
    this.sizeBytes = sizeBytes;
    this.#hasher = fileWork.hasher(handle);
  }

  async read(target: Uint8Array, offset: number): Promise<number> {
    const reading = this.#handle.read(target, offset);
    this.#reads.add(reading);
    try {
      const count = await reading;
      this.#hasher.advance(offset + count);
      return count;
    } finally {
      this.#reads.delete(reading);
    }
  }

  sha256(): Promise<Uint8Array> {
    return this.#hasher.digest(this.sizeBytes);
  }

  /** Resolves when all reads have ended; the file stays open. */
  async finishReads(): Promise<void> {
    await Promise.allSettled(this.#reads);
    await this.#hasher[Symbol.asyncDispose]();
  }
}

interface CopyOptions {
  readonly runtime: Runtime;
  readonly fileWork: FileWork;
  readonly databasePath: string;
  readonly copyPath: string;
  /** Whether the copy must contain nothing that was deleted. */
  readonly isPartial: boolean;
  /** Called before and after the copy. Throws if the file is not the content of the database. */
  readonly checkFile: (() => Promise<void>) | undefined;
}

/** A copy of the database in a separate file, which is removed on disposal. */
class CopiedContent implements SnapshotContent {
  readonly isFrozen = false;
  readonly position: AppliedPosition;
  readonly #runtime: Runtime;
  readonly #path: string;
  readonly #handle: FileHandle;
  readonly #file: HashedFile;

  /** @throws QuorateError IO_ERROR, DISK_FULL, DATABASE_CORRUPT; the copy is removed then */
  static async make(options: CopyOptions): Promise<CopiedContent> {
    const { runtime, fileWork, databasePath: file, copyPath: target, isPartial } = options;
    try {
      await options.checkFile?.();
      // The copy of a replaced file can fail with an error that a replica would take for its own divergence.
      const copying = fileWork.run<AppliedPosition>({ task: 'snapshot', file, target });
      const position = await copying.finally(options.checkFile);
      if (isPartial) {
        await fileWork.run({ task: 'compact', file: target });
      }
      return new CopiedContent(options, position);
    } catch (error) {
      try {
        runtime.files.removeSync(target);
      } catch (failure) {
        // The folder is emptied at the next start.
        runtime.logger.warn({ file: target, error: String(failure) }, 'cannot delete a snapshot');
      }
      throw error;
    }
  }

  private constructor({ runtime, fileWork, copyPath }: CopyOptions, position: AppliedPosition) {
    this.#runtime = runtime;
    this.#path = copyPath;
    this.position = position;
    this.#handle = runtime.files.openSync(copyPath, 'read');
    this.#file = new HashedFile(this.#handle, this.#handle.sizeSync(), fileWork);
  }

  get sizeBytes(): number {
    return this.#file.sizeBytes;
  }

  read(target: Uint8Array, offset: number): Promise<number> {
    return this.#file.read(target, offset);
  }

  sha256(): Promise<Uint8Array> {
    return this.#file.sha256();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#runtime.files.removeSync(this.#path);
    await this.#file.finishReads();
    this.#handle.closeSync();
  }
}

/** The error for reading a snapshot that was removed. */
function snapshotGone(): QuorateError {
  return new QuorateError('UNAVAILABLE', 'this snapshot no longer exists', {
    hint: 'The replica will copy another one automatically.',
  });
}

/** How often the size of the WAL is checked, in milliseconds. */
const walCheckIntervalMs = 500;

/** Bytes copied at once when the content has to leave the database file. */
const copyChunkBytes = 1024 * 1024;

interface FrozenContentOptions {
  readonly runtime: Runtime;
  readonly fileWork: FileWork;
  readonly client: WriterClient;
  /** The SQLite file, and an open handle that is closed after this object and after SQLite in this process. */
  readonly databasePath: string;
  readonly handle: FileHandle;
  /** Where the content is copied when the WAL gets too large. */
  readonly copyPath: string;
  readonly limits: { readonly snapshotWalBytes: number; readonly minFreeBytes: number };
  /** Called when the content could not be kept. */
  readonly onLost: () => void;
}

/**
 * The database file itself, frozen until this is disposed of. The WAL grows meanwhile; when it gets too large, the content is
 * copied to a separate file and the database file is released.
 */
class FrozenContent implements SnapshotContent {
  readonly position: AppliedPosition;
  readonly sizeBytes: number;
  readonly #options: FrozenContentOptions;
  #file: HashedFile;
  #copy: FileHandle | undefined;
  #isFrozen = true;
  #isDisposed = false;
  #timer: Timer | undefined;
  #movingToCopy: Promise<void> | undefined;

  /** Undefined when the file cannot be frozen now. @throws QuorateError IO_ERROR, CANCELLED */
  static async make(options: FrozenContentOptions): Promise<FrozenContent | undefined> {
    const position = await options.client.call('freeze');
    return position === null ? undefined : new FrozenContent(options, position);
  }

  private constructor(options: FrozenContentOptions, position: AppliedPosition) {
    this.#options = options;
    this.position = position;
    this.sizeBytes = options.handle.sizeSync();
    this.#file = new HashedFile(options.handle, this.sizeBytes, options.fileWork);
    this.#watchWalSize();
  }

  get isFrozen(): boolean {
    return this.#isFrozen;
  }

  async read(target: Uint8Array, offset: number): Promise<number> {
    if (this.#isDisposed) {
      throw snapshotGone();
    }
    return await this.#file.read(target, offset);
  }

  sha256(): Promise<Uint8Array> {
    return this.#isDisposed ? Promise.reject(snapshotGone()) : this.#file.sha256();
  }

  #watchWalSize(): void {
    const { runtime, databasePath, limits } = this.#options;
    this.#timer = runtime.timers.after(walCheckIntervalMs, () => {
      // An error would end the process in a timer, so it is logged instead, and the size is undefined.
      const walBytes = tryMeasuring(runtime.logger, 'the WAL', () => runtime.files.fileSizeSync(`${databasePath}-wal`));
      if (walBytes === undefined || walBytes < limits.snapshotWalBytes) {
        this.#watchWalSize();
      } else {
        this.#movingToCopy = this.#moveToCopy();
      }
    });
  }

  /** If the copy fails, the snapshot is dropped: the database must not be held up any longer. */
  async #moveToCopy(): Promise<void> {
    const { runtime, copyPath, limits, databasePath, onLost } = this.#options;
    const { logger, files } = runtime;
    logger.info(
      { file: databasePath, limitBytes: limits.snapshotWalBytes },
      'the WAL has reached its limit: copying the snapshot to a separate file',
    );
    try {
      requireFreeBytes(files, path.dirname(copyPath), this.sizeBytes, limits.minFreeBytes);
      const copy = files.openSync(copyPath, 'create');
      this.#copy = copy;
      await this.#copyTo(copy);
      const previousFile = this.#file;
      this.#file = new HashedFile(copy, this.sizeBytes, this.#options.fileWork);
      await previousFile.finishReads();
      await this.#thaw();
    } catch (error) {
      logger.warn({ file: databasePath, error: String(error) }, 'snapshot dropped');
      onLost();
    }
  }

  async #copyTo(copy: FileHandle): Promise<void> {
    const buffer = Buffer.allocUnsafeSlow(copyChunkBytes);
    for (let offset = 0; offset < this.sizeBytes;) {
      if (this.#isDisposed) {
        throw snapshotGone();
      }
      const count = await this.#options.handle.read(buffer.subarray(0, this.sizeBytes - offset), offset);
      if (count === 0) {
        throw new QuorateError('IO_ERROR', 'the database file has become shorter');
      }
      await copy.write(buffer.subarray(0, count), offset);
      offset += count;
    }
  }

  /** Unfreezes the file. A worker thread checkpoints the long WAL before the writer resumes its checkpoints, so that writes do not wait. */
  async #thaw(): Promise<void> {
    if (this.#isFrozen) {
      this.#isFrozen = false;
      const { client, databasePath, runtime, fileWork } = this.#options;
      try {
        const mayCheckpoint = await client.call('thaw');
        const checkpointed = mayCheckpoint ? fileWork.run({ task: 'checkpoint', file: databasePath }) : undefined;
        await Promise.resolve(checkpointed).finally(() => client.call('resumeCheckpoints'));
      } catch (error) {
        // A stopped writer has released the file, and runs a checkpoint when it starts again.
        runtime.logger.warn({ file: databasePath, error: String(error) }, 'cannot checkpoint the WAL after a snapshot');
      }
    }
  }

  /** Also waits until the WAL is checkpointed. */
  async [Symbol.asyncDispose](): Promise<void> {
    const { runtime, copyPath } = this.#options;
    this.#isDisposed = true;
    this.#timer?.cancel();
    await this.#movingToCopy;
    await this.#file.finishReads();
    this.#copy?.closeSync();
    runtime.files.removeSync(copyPath);
    await this.#thaw();
  }
}
