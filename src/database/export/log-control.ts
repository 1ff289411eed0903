/** How the node shortens and verifies the log of one database, open or closed. */
import {
  type RemovableSegment,
  removableSegments,
  TransactionLog,
  type TxId,
  verifySegment,
} from '../../log/interface.ts';
import type { Runtime } from '../../runtime/interface.ts';
import type { DatabaseContext } from '../database-context.ts';
import { contentPath, logPath, readSettings, sqlitePath } from '../database-files.ts';
import type { DatabaseComponents } from '../database-gauges.ts';

/** The log of an open database. Requests are in shared memory, so the node never waits for the writer, and they outlast its moves. */
export class LogControl {
  readonly #runtime: Runtime;
  readonly #components: DatabaseComponents;
  readonly #wakeWriter: () => void;

  constructor(runtime: Runtime, components: DatabaseComponents, wakeWriter: () => void) {
    this.#runtime = runtime;
    this.#components = components;
    this.#wakeWriter = wakeWriter;
  }

  /** The oldest record that the hub of a multi-primary database may lack; undefined until the writer has looked it up. */
  get firstUnmergedTxId(): TxId | undefined {
    return this.#components.positions.get('firstUnmerged') || undefined;
  }

  /** The oldest record that is not yet committed, applied, uploaded or merged. */
  get firstRequiredTxId(): TxId {
    const { positions, replicaHolds } = this.#components;
    const firstUnmergedTxId = this.firstUnmergedTxId ?? Number.POSITIVE_INFINITY;
    return Math.min(positions.visibleTxId + 1, replicaHolds.firstTxIdToUpload, firstUnmergedTxId);
  }

  /** The oldest record that an active replica, change stream or other reader needs. */
  get firstActiveTxId(): TxId {
    return this.#components.replicaHolds.firstActiveTxId;
  }

  /** Whether the writer has closed its application file, so that it drops nothing until the next write. */
  get dropsOnlyAfterWrite(): boolean {
    return this.#components.positions.get('isFileReleased') === 1;
  }

  /** The last record that may not have been verified when the log was opened. */
  get lastUnverifiedTxId(): TxId {
    const { positions } = this.#components;
    return Math.min(positions.get('lastUnverified'), positions.get('durable'));
  }

  /** Changes when records are replaced by a truncation or a snapshot, which can look like damage to a concurrent reader. */
  get historyVersion(): number {
    const { source, files } = this.#components;
    return source.truncationCount() + files.content;
  }

  /** @throws QuorateError IO_ERROR */
  removableSegments(): RemovableSegment[] {
    return removableSegments(this.#runtime.files, this.#components.files.logPath);
  }

  /** See `verifySegment`. */
  verifySegment(fromTxId: TxId, throughTxId: TxId): Promise<TxId> {
    return verifySegment(this.#runtime, this.#components.files.logPath, { fromTxId, throughTxId });
  }

  /**
   * Asks the writer to drop the segments up to the one with this record, as soon as they are committed, checkpointed and merged. This
   * replaces the previous request; 0 asks for nothing.
   */
  dropThrough(txId: TxId): void {
    this.#components.replicaHolds.saveIfPassed(txId);
    this.#components.positions.set('dropThrough', txId);
    if (txId > 0) {
      this.#wakeWriter();
    }
  }

  /** Limits the size of future segments. */
  limitSegments(sizeBytes: number): void {
    this.#components.positions.set('maxSegmentBytes', sizeBytes);
  }

  /** Whether the writes of clients fail because the logs of the node exceed their budget. */
  get refusesWrites(): boolean {
    return this.#components.positions.get('isOverLogBudget') === 1;
  }

  set refusesWrites(isOn: boolean) {
    this.#components.positions.set('isOverLogBudget', Number(isOn));
  }
}

/** The log of a database that was closed cleanly. Nothing may open the database while this is used. */
export class ClosedLogControl {
  readonly #context: DatabaseContext;
  readonly #contentDirectory: string;

  /** @throws QuorateError DATABASE_CORRUPT, IO_ERROR */
  constructor(context: DatabaseContext) {
    const { runtime, directory } = context;
    this.#context = context;
    this.#contentDirectory = contentPath(directory, readSettings(runtime.files, directory).content);
  }

  /** Whether the SQLite file has all applied transactions on disk. A reader can keep SQLite from checkpointing when it closes. */
  get isCheckpointed(): boolean {
    return this.#context.runtime.files.fileSizeSync(`${sqlitePath(this.#contentDirectory)}-wal`) === 0;
  }

  /** @throws QuorateError IO_ERROR */
  removableSegments(tipTxId: TxId): RemovableSegment[] {
    return removableSegments(this.#context.runtime.files, logPath(this.#contentDirectory), tipTxId);
  }

  /** Drops the segments that have no record after this one, and returns what is left. @throws QuorateError LOG_CORRUPT, DISK_FULL, IO_ERROR */
  dropThrough(txId: TxId): { readonly firstTxId: TxId; readonly logBytes: number } {
    const { runtime, limits } = this.#context;
    const options = { segmentSizeBytes: limits.logSegmentBytes };
    using log = TransactionLog.open(runtime.files, logPath(this.#contentDirectory), options).log;
    if (txId === log.tip.txId) {
      log.sealSegment();
    }
    log.removeSegmentsBefore(txId + 1);
    log.closeCleanly();
    return { firstTxId: log.firstTxId, logBytes: log.sizeBytes };
  }
}
