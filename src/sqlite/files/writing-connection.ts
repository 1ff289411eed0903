/**
 * Opens a database file for writing, and has what the connections of primaries and replicas share: the position in the log, and
 * checkpoints.
 */

import type { DatabaseSync, StatementSync } from 'node:sqlite';
import { assertInvariant } from '../../errors/interface.ts';
import type { TermStart } from '../../position/interface.ts';
import { hasProgressHandler, installProgressHandler } from '../driver/progress-handler.ts';
import { withErrorsOf } from '../driver/sqlite-errors.ts';
import type { AppliedPosition } from '../driver/types.ts';
import { hasHiddenTables, hideInternalTables, markOwnCommit } from '../tables/hidden-tables.ts';
import { createInternalTables, requireUtf8, StateTable } from '../tables/internal-schema.ts';
import { type LogRetentionNeeds, LogRetentionNeedsReader } from '../tables/log-needs.ts';
import { dropRowidPreservingIndexes, usedPageBytes } from './compaction.ts';
import {
  type CheckpointMode,
  type CheckpointResult,
  clearAuthorizerAndClose,
  contentSizeSql,
  initializeOrClose,
  inTransaction,
  openDatabaseFile,
  runCheckpoint,
  truncateUnusedWal,
  valueSizeLimitOption,
  walSizeLimitBytes,
} from './database-file.ts';
import { defaultBusyTimeoutMs } from './primary-options.ts';
import { restoreTriggers } from './suspended-triggers.ts';

interface WritingOptions {
  /** A primary enforces foreign keys and fires triggers; a replica does neither. */
  readonly primary: boolean;
  readonly busyTimeoutMs?: number | undefined;
  /** See `PrimaryOptions`. A replica accepts everything that its primary has accepted. */
  readonly maxValueBytes?: number | undefined;
}

/**
 * Number of pages in the WAL (4 KiB each) at which it is checkpointed. Most pages are rewritten often, so a longer WAL needs fewer
 * page writes: compared with 2000, a busy writer is up to 20 % faster.
 */
const checkpointThresholdPages = 4000;

/** SQLite's own threshold, which applies while clients set `journal_size_limit`. */
const minCheckpointThresholdPages = 1000;

/** How long a checkpoint of a client waits for readers, in milliseconds. No client can write meanwhile. */
const readerWaitMs = 100;

/** Opens a file for writing and creates its internal tables. */
export function openForWriting(path: string, { primary, busyTimeoutMs, maxValueBytes }: WritingOptions): DatabaseSync {
  const allowExtension = primary && hasProgressHandler();
  const file = openDatabaseFile(path, {
    allowExtension,
    // Replication writes to shadow tables of virtual tables, which defensive mode forbids.
    defensive: false,
    enableForeignKeyConstraints: primary,
    // Otherwise every statement would fail once the last rowid exceeds 2^53, since it is part of the result.
    readBigInts: true,
    timeout: busyTimeoutMs ?? defaultBusyTimeoutMs,
    ...valueSizeLimitOption(maxValueBytes),
  });
  return initializeOrClose(file, (db) => {
    if (allowExtension) {
      installProgressHandler(db);
    }
    requireUtf8(db);
    // A replica does not repeat the primary's CHECK constraints.
    db.exec(`PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL; PRAGMA ignore_check_constraints = ${!primary}`);
    // Each checkpoint of an application file must be recorded, so SQLite runs none by itself.
    const autoCheckpointPages = hasHiddenTables(db) ? 0 : checkpointThresholdPages;
    db.exec(`PRAGMA journal_size_limit = ${walSizeLimitBytes}; PRAGMA wal_autocheckpoint = ${autoCheckpointPages}`);
    if (primary) {
      // Otherwise the temporary file would keep the size of the largest statement for as long as the database is open.
      db.exec('PRAGMA temp.auto_vacuum = FULL');
    }
    db.exec('BEGIN IMMEDIATE');
    createInternalTables(db);
    // An interrupted VACUUM can leave the temporary indexes that keep it from renumbering rows.
    dropRowidPreservingIndexes(db);
    if (primary) {
      // If the file was a replica, its triggers are in an internal table, so that they do not fire.
      restoreTriggers(db);
    }
    db.exec('COMMIT');
    return db;
  });
}

/** What the writing connections of a primary and of a replica have in common. */
export abstract class WritingConnection implements Disposable {
  readonly #db: DatabaseSync;
  /** Quorate's internal table with the position in the log that the content corresponds to. */
  readonly #stateTable: StateTable;
  readonly #retentionNeeds: LogRetentionNeedsReader;
  readonly #readWalState: StatementSync;
  readonly #readContentSize: StatementSync;
  /** Present for an application file; see `guardWrites`. */
  #checkFile: (() => void) | undefined;
  #hasUncheckedCommit = (): boolean => true;
  #hasWrittenPosition = false;
  /** The lowest `journal_size_limit` of the clients in the current or last transaction. */
  #walLimitBytes = walSizeLimitBytes;
  #appliedWalLimitBytes = walSizeLimitBytes;

  protected constructor(db: DatabaseSync) {
    this.#db = db;
    this.#stateTable = new StateTable(db);
    this.#retentionNeeds = new LogRetentionNeedsReader(db);
    this.#readWalState = db.prepare('PRAGMA wal_checkpoint(NOOP)');
    this.#readWalState.setReturnArrays(true);
    this.#readContentSize = db.prepare(contentSizeSql);
  }

  /** Whether a transaction is open. On a primary, a client's RAISE(ROLLBACK) or OR ROLLBACK ends it, with all its clients. */
  get inTransaction(): boolean {
    return this.#db.isTransaction;
  }

  /** The position in the log that the content corresponds to. */
  readPosition(): AppliedPosition {
    return withErrorsOf(this.#db, () => this.#stateTable.read());
  }

  /** Which records the log must keep, as stored in the content: the positions of change consumers, and writes that a hub has not merged yet. */
  readRetentionNeeds(databaseId: Uint8Array): LogRetentionNeeds {
    return withErrorsOf(this.#db, () => this.#retentionNeeds.read(databaseId));
  }

  /** First transaction of each term, oldest first. */
  termStarts(): readonly TermStart[] {
    return withErrorsOf(this.#db, () => this.#stateTable.termStarts());
  }

  /**
   * Sets the position. Call this inside the transaction that it belongs to, once for each term in it, and outside a client
   * transaction.
   */
  writePosition(position: AppliedPosition): void {
    assertInvariant(this.#db.isTransaction, 'the position changes in the transaction that it belongs to');
    withErrorsOf(this.#db, () => this.#stateTable.write(position));
    this.#hasWrittenPosition = true;
  }

  /** Makes this a connection to an application file. @param check runs at the start of each transaction, and throws to refuse it */
  guardWrites(check: (state: { readonly mayOthersHaveCommitted: boolean }) => void): void {
    const db = this.#db;
    const readDataVersion = db.prepare('PRAGMA data_version');
    let checkedVersion: unknown;
    this.#checkFile = () => {
      const version = readDataVersion.get()?.['data_version'];
      check({ mayOthersHaveCommitted: version !== checkedVersion });
      checkedVersion = version;
    };
    this.#hasUncheckedCommit = () => readDataVersion.get()?.['data_version'] !== checkedVersion;
    if (!hasHiddenTables(db)) {
      // A VACUUM was interrupted.
      withErrorsOf(this.#db, () => inTransaction(db, () => hideInternalTables(db)));
    }
  }

  /** False if no other connection has committed since the check of `guardWrites` last passed. */
  get mayOthersHaveCommitted(): boolean {
    try {
      return this.#hasUncheckedCommit();
    } catch {
      // Another program can leave a file that this connection cannot read.
      return true;
    }
  }

  /** Call this before the first write of a transaction. If it throws, the transaction must be rolled back. */
  protected beforeWrites(): void {
    this.#hasWrittenPosition = false;
    this.#walLimitBytes = walSizeLimitBytes;
    this.#checkFile?.();
  }

  /** Lowers the size to which the next commit truncates the WAL, if it is the first after a complete checkpoint. */
  limitWal(bytes: number): void {
    this.#walLimitBytes = Math.min(this.#walLimitBytes, bytes);
  }

  /** Whether a client of the last transaction has set `journal_size_limit`. */
  get isWalLimited(): boolean {
    return this.#walLimitBytes < walSizeLimitBytes;
  }

  protected beforeCommit(): void {
    if (this.#appliedWalLimitBytes !== this.#walLimitBytes) {
      this.#db.exec(`PRAGMA main.journal_size_limit = ${this.#walLimitBytes}`);
      this.#appliedWalLimitBytes = this.#walLimitBytes;
    }
    if (this.#checkFile !== undefined && !this.#hasWrittenPosition) {
      markOwnCommit(this.#db);
    }
  }

  /** Size of the used pages, in bytes. */
  get contentBytes(): number {
    return withErrorsOf(this.#db, () => usedPageBytes(this.#db));
  }

  /** Moves committed pages from the WAL into the database file, and fsyncs it. Call this outside a transaction. */
  checkpoint(mode: CheckpointMode): CheckpointResult {
    return withErrorsOf(this.#db, () => runCheckpoint(this.#db, mode));
  }

  /** A checkpoint after which no reader uses the WAL. It is incomplete unless they finish soon. Call this outside a transaction. */
  resetWal(mode: 'restart' | 'truncate'): CheckpointResult {
    const timeoutMs = this.#db.prepare('PRAGMA busy_timeout').get()?.['timeout'];
    this.#db.exec(`PRAGMA busy_timeout = ${readerWaitMs}`);
    try {
      return this.checkpoint(mode);
    } finally {
      this.#db.exec(`PRAGMA busy_timeout = ${timeoutMs}`);
    }
  }

  /** Gives the space of rolled-back pages back to a nearly full disk; see `truncateUnusedWal`. Call this after a rollback. */
  protected releaseRolledBackPages(): void {
    try {
      truncateUnusedWal(this.#db);
    } catch {
      // The rollback itself has succeeded, so it must not fail here. A later one tries again.
    }
  }

  /** Switches off SQLite's automatic checkpoints at commits. The caller must then call `checkpoint` when `hasLongWal` is true. */
  disableAutoCheckpoints(): void {
    withErrorsOf(this.#db, () => this.#db.exec('PRAGMA wal_autocheckpoint = 0'));
  }

  /** Whether the WAL is long enough for a checkpoint. Call this outside a transaction. */
  get hasLongWal(): boolean {
    const [, walPages] = withErrorsOf(this.#db, () => this.#readWalState.get()) as unknown as readonly bigint[];
    return Number(walPages) >= (this.isWalLimited ? minCheckpointThresholdPages : checkpointThresholdPages);
  }

  /** Size of the database file after a checkpoint. Call this outside a transaction. */
  get sizeBytes(): number {
    return Number(withErrorsOf(this.#db, () => this.#readContentSize.get())?.['bytes']);
  }

  close(): void {
    clearAuthorizerAndClose(this.#db);
  }

  [Symbol.dispose](): void {
    this.close();
  }
}
