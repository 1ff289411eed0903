/**
 * Manages SQLite's WAL. `WalCheckpoints` runs checkpoints on the writer's thread. On the node's thread, `WalLimit` pauses readers that keep
 * the WAL from being reset, and `WalFlush` syncs it in the background.
 */
import type { FileSystem } from '../../runtime/interface.ts';
import type { CheckpointMode, CheckpointResult } from '../../sqlite/interface.ts';
import type { DatabaseContext } from '../database-context.ts';
import type { DatabaseComponents } from '../database-gauges.ts';
import { rewriteAndSyncWal } from './recovery.ts';
import type { WriterRole, WriterServices } from './writer-role.ts';

/** Asking SQLite for the length of the WAL costs a tenth of a small write, so it is asked after so many transactions or bytes of records. */
const transactionsBetweenLengthChecks = 64;
const bytesBetweenLengthChecks = 64 * 1024;
const neverChecked = { txId: Number.NEGATIVE_INFINITY, bytes: 0 };

/**
 * Moves committed pages from SQLite's WAL into the database file. SQLite's automatic checkpoints would ignore a failed fsync of the WAL.
 * The next fsync succeeds although the WAL is not on disk, so a power failure during that checkpoint would damage the database.
 */
export class WalCheckpoints {
  readonly #services: WriterServices;
  readonly #role: () => WriterRole | undefined;
  #isSuspended = false;
  /** The end of the log when the length of the WAL was last checked. */
  #logEndAtLastCheck = neverChecked;
  #checksEachCommit = false;
  /** Whether the last attempt has failed, which is logged once. */
  #isFailing = false;

  constructor(services: WriterServices, role: () => WriterRole | undefined) {
    this.#services = services;
    this.#role = role;
  }

  get isSuspended(): boolean {
    return this.#isSuspended;
  }

  /** Suspends checkpoints, so that the database file stays unchanged until `resume`. */
  suspend(): void {
    this.#isSuspended = true;
  }

  resume(): void {
    this.#isSuspended = false;
  }

  /** Whether an fsync of the WAL may have failed, so that pages are missing on disk although later fsyncs succeed. */
  get isWalTorn(): boolean {
    return this.#services.positions.get('walIsTorn') === 1;
  }

  /** Checkpoints the WAL if it is long. Call this between commits; clients wait meanwhile. */
  checkpointIfDue(): void {
    const { positions } = this.#services;
    const logEnd = { txId: positions.get('applied'), bytes: positions.get('tipBytes') };
    const interval = this.#checksEachCommit ? 1 : transactionsBetweenLengthChecks;
    const isDue = Math.abs(logEnd.txId - this.#logEndAtLastCheck.txId) >= interval;
    const connection =
      isDue || logEnd.bytes - this.#logEndAtLastCheck.bytes >= bytesBetweenLengthChecks
        ? this.#role()?.idleConnection
        : undefined;
    if (connection === undefined) {
      return;
    }
    this.#logEndAtLastCheck = logEnd;
    this.#checkpointIf(() => {
      positions.set('fileBytes', connection.sizeBytes);
      const { hasLongWal, isWalLimited } = connection;
      // Like SQLite, this tries again after each commit, so that a limited WAL shrinks as soon as its readers are gone.
      this.#checksEachCommit = hasLongWal && isWalLimited;
      return hasLongWal;
    });
  }

  /** Runs `PRAGMA wal_checkpoint` for a client. It is incomplete during a transaction or a snapshot. @throws QuorateError IO_ERROR, DISK_FULL */
  checkpointForClient(mode: CheckpointMode): CheckpointResult {
    const connection = this.#role()?.idleConnection;
    if (connection === undefined) {
      return { complete: false, walPages: -1, checkpointedPages: -1 };
    }
    const complete = mode === 'noop' || this.checkpoint() !== undefined;
    // The file has all pages and its record is written, so resetting the WAL destroys no evidence of another program's writes.
    return complete && (mode === 'restart' || mode === 'truncate')
      ? connection.resetWal(mode)
      : { ...connection.checkpoint('noop'), complete };
  }

  /** Repairs a torn WAL. Call this before the connection is closed, because SQLite may then checkpoint by itself. */
  checkpointIfTorn(): void {
    this.#checkpointIf(() => this.isWalTorn);
  }

  #checkpointIf(isNeeded: () => boolean): void {
    const { runtime, start } = this.#services;
    try {
      if (isNeeded()) {
        this.checkpoint();
      }
      this.#isFailing = false;
    } catch (error) {
      // Try again after the next commit.
      this.#logEndAtLastCheck = neverChecked;
      if (!this.#isFailing) {
        runtime.logger.error({ database: start.name, error: String(error) }, 'cannot checkpoint the WAL');
      }
      this.#isFailing = true;
    }
  }

  /**
   * Checkpoints and fsyncs the database file. Returns the last transaction in it; undefined if that is impossible now.
   * @throws QuorateError IO_ERROR, DISK_FULL
   */
  checkpoint(): number | undefined {
    const { runtime, file, positions } = this.#services;
    const connection = this.#isSuspended ? undefined : this.#role()?.idleConnection;
    if (connection === undefined) {
      return undefined;
    }
    const { isWalTorn } = this;
    // Clear the flag before the checkpoint, so that a failure which the background flush reports meanwhile is not overwritten.
    positions.set('walIsTorn', 0);
    try {
      if (isWalTorn) {
        rewriteAndSyncWal(runtime.files, file());
      }
      const run = () => (connection.checkpoint('passive').complete ? positions.get('applied') : undefined);
      const guard = this.#services.fileGuard?.();
      return guard === undefined ? run() : guard.checkpoint(connection, run);
    } catch (error) {
      positions.set('walIsTorn', 1);
      throw error;
    }
  }
}

/**
 * The WAL is flushed and measured only after this many transactions or bytes of records. Flushes compete with the fsyncs of the log: ten
 * times as many would cost a single client a twelfth of its writes.
 */
const transactionsBetweenFlushes = 1000;
const bytesBetweenFlushes = 1024 * 1024;

/** How often the size is checked during writes, and the pause after an attempt that did not help, in milliseconds. */
const sizeCheckIntervalMs = 100;
const resetRetryMs = 5_000;

/** Fraction of the limit `snapshotWalBytes` at which reads are paused. */
const limitFraction = 0.5;

/** Normal size of the WAL, in bytes: the writer checkpoints it at 16 MB. */
const normalWalBytes = 32 * 1024 * 1024;

/**
 * Keeps SQLite's WAL short under constant reads. SQLite resets the WAL only when all of it is checkpointed and no reader uses it
 * (https://www.sqlite.org/wal.html#avoiding_excessively_large_wal_files). Overlapping reads, however short, can prevent that
 * forever, so reads are paused for a moment.
 */
export class WalLimit {
  readonly #context: DatabaseContext;
  readonly #components: DatabaseComponents;
  readonly #flush: WalFlush;
  #logEndAtLastCheck = { txId: 0, bytes: 0 };
  #nextSizeCheckAtMs = 0;
  #lastWalBytes = Number.POSITIVE_INFINITY;

  constructor(context: DatabaseContext, components: DatabaseComponents) {
    this.#context = context;
    this.#components = components;
    // After a crash, it is unknown whether an fsync has failed.
    components.positions.set('walIsTorn', Number(components.files.walBytes() > 0));
    this.#flush = new WalFlush(context.runtime.files, () => components.positions.set('walIsTorn', 1));
  }

  /**
   * Flushes the WAL and checks its size when that is due. Call this after a commit.
   * @param options.byProgram whether the commit was made on the thread of an embedding application. That thread waits for each fsync of
   * the log, so background flushes would slow it down
   */
  checkAfterCommit({ byProgram = false }: { readonly byProgram?: boolean | undefined } = {}): void {
    const { clock } = this.#context.runtime;
    const { positions, files } = this.#components;
    const logEnd = { txId: positions.get('applied'), bytes: positions.get('tipBytes') };
    const hasAdvanced = (name: keyof typeof logEnd, minDistance: number) =>
      Math.abs(logEnd[name] - this.#logEndAtLastCheck[name]) >= minDistance;
    if (!hasAdvanced('txId', transactionsBetweenFlushes) && !hasAdvanced('bytes', bytesBetweenFlushes)) {
      return;
    }
    this.#logEndAtLastCheck = logEnd;
    if (!byProgram) {
      this.#flush.start(`${files.sqlitePath}-wal`);
    }
    if (clock.monotonicMs() < this.#nextSizeCheckAtMs) {
      return;
    }
    this.#nextSizeCheckAtMs = clock.monotonicMs() + sizeCheckIntervalMs;
    const bytes = files.walBytes();
    // The file does not shrink when the WAL is reset, so only growth shows that the WAL fills the file.
    const isGrowing = bytes > this.#lastWalBytes;
    this.#lastWalBytes = bytes;
    // Despite its name, `snapshotWalBytes` is the maximum size of the WAL at any time.
    if (isGrowing && bytes >= Math.max(this.#context.limits.snapshotWalBytes * limitFraction, normalWalBytes)) {
      this.#resetUnlessNeeded(bytes);
    }
  }

  /**
   * Resets the WAL unless snapshots or verifications (comparisons with other nodes) need it. Snapshots enforce the limit themselves;
   * verifications are cancelled at it.
   */
  #resetUnlessNeeded(walBytes: number): void {
    const { snapshots, verifications } = this.#components;
    // `isFreezing`: the database file is kept unchanged to be sent as a snapshot, so commits must stay in the WAL.
    if (!snapshots.isFreezing && verifications.size === 0) {
      this.#nextSizeCheckAtMs = Number.POSITIVE_INFINITY;
      void this.#resetWal(walBytes);
    } else if (walBytes >= this.#context.limits.snapshotWalBytes) {
      verifications.expireAll();
    }
  }

  async #resetWal(walBytes: number): Promise<void> {
    const { name, runtime, withoutReaders = (_file, action) => action() } = this.#context;
    const { clock, logger } = runtime;
    try {
      const isDone = await withoutReaders(this.#components.files.sqlitePath, () => this.#checkpoint());
      this.#nextSizeCheckAtMs = clock.monotonicMs() + (isDone ? sizeCheckIntervalMs : resetRetryMs);
      logger.info({ database: name, walBytes, isDone }, 'paused reads to reset a long WAL');
    } catch (error) {
      this.#nextSizeCheckAtMs = clock.monotonicMs() + resetRetryMs;
      logger.warn({ database: name, walBytes, error: String(error) }, 'cannot reset a long WAL');
    }
  }

  /** Freezing the file starts with a complete checkpoint, after which the next commit resets the WAL. */
  async #checkpoint(): Promise<boolean> {
    const client = this.#components.client();
    const position = await client.call('freeze');
    if (position !== null) {
      await client.call('thaw');
      await client.call('resumeCheckpoints');
    }
    return position !== null;
  }
}

/** How many databases flush at the same time: few, because Node's thread pool also hashes passwords and compresses. */
const maxConcurrentFlushes = 2;
let runningFlushes = 0;

/**
 * Writes SQLite's WAL to disk in the background while clients write. Otherwise the next checkpoint would have to write megabytes at
 * once, and all clients would wait for it.
 */
export class WalFlush {
  readonly #files: FileSystem;
  readonly #onFailure: () => void;
  #isRunning = false;

  /** @param onFailure called when a part of the WAL may be missing on disk: later fsyncs succeed nevertheless */
  constructor(files: FileSystem, onFailure: () => void) {
    this.#files = files;
    this.#onFailure = onFailure;
  }

  /** Starts a flush, unless enough are running. */
  start(walPath: string): void {
    if (!this.#isRunning && runningFlushes < maxConcurrentFlushes) {
      void this.#run(walPath);
    }
  }

  async #run(walPath: string): Promise<void> {
    this.#isRunning = true;
    runningFlushes += 1;
    try {
      const wal = this.#files.openSync(walPath, 'readwrite');
      await wal.sync().finally(() => wal.closeSync());
    } catch {
      this.#onFailure();
    }
    runningFlushes -= 1;
    this.#isRunning = false;
  }
}
