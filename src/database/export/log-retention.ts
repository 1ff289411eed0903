/**
 * Decides which old segments (files) of a database's log are deleted. The log is kept for replicas that are behind, for backups
 * and for change streams, within the configured size and age, unless the node asks for more (`log-control.ts`).
 */
import { isDeepStrictEqual } from 'node:util';
import type { DatabaseLimits } from '../../config/interface.ts';
import type { SegmentInfo, TransactionLog, TxId } from '../../log/interface.ts';
import type { Clock, Logger } from '../../runtime/interface.ts';
import {
  type ConsumerRow,
  hasStreamEvents,
  type LogRetentionNeeds,
  type ReplicaCapabilities,
} from '../../sqlite/interface.ts';
import type { ConsumerHold } from '../types.ts';
import type { SharedPositions } from '../writer/shared-positions.ts';
import type { WriterRole } from '../writer/writer-role.ts';
import { ChunkedSegments } from './chunked-segments.ts';

/** How often old segments are looked for, in milliseconds. */
export const retentionIntervalMs = 1000;

/** If at most this many bytes of log follow the position of a consumer, they are scanned for changes that it has yet to receive. */
const maxScannedBytes = 16 * 1024;

export type RetentionLimits = Pick<
  DatabaseLimits,
  'logRetentionBytes' | 'logRetentionAgeMs' | 'logRetentionMinBytes' | 'logRetentionMaxBytes'
>;

export interface RetentionState {
  /** Oldest first. */
  readonly segments: readonly SegmentInfo[];
  /** Oldest record that a known replica has not acknowledged, or a consumer of change streams has not processed. */
  readonly neededFrom: TxId;
  readonly limits: RetentionLimits;
  /** Whether writes will soon be refused for lack of disk space. */
  readonly isDiskShort: boolean;
  /** Milliseconds since 1970. */
  readonly nowMs: number;
  /** When the first record of a segment was written; undefined while it has none. */
  readonly beganAtMs: (segment: SegmentInfo) => number | undefined;
}

/**
 * The first record to keep. Segments are dropped from the oldest on while the log is larger, or they are older, than configured;
 * segments that a replica needs are dropped only when the log exceeds its maximum size. When the disk is almost full, only the
 * minimum is kept: writes are more important, and a replica can copy a snapshot.
 */
export function firstRetainedTxId({
  segments,
  neededFrom,
  isDiskShort,
  nowMs,
  beganAtMs,
  ...state
}: RetentionState): TxId {
  const limits = isDiskShort ? minimumRetention(state.limits) : state.limits;
  let remainingBytes = segments.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0);
  let keepFromTxId = segments[0]?.firstTxId ?? 0;
  const isExpired = (next: SegmentInfo, sizeBytes: number) =>
    limits.logRetentionAgeMs > 0 &&
    remainingBytes - sizeBytes >= limits.logRetentionMinBytes &&
    (beganAtMs(next) ?? nowMs) < nowMs - limits.logRetentionAgeMs;
  for (const [index, { sizeBytes }] of segments.entries()) {
    const next = segments[index + 1];
    if (next === undefined) {
      break;
    }
    const isNeeded = next.firstTxId > neededFrom;
    const isOverSize = remainingBytes > limits.logRetentionBytes;
    if (isNeeded ? remainingBytes <= limits.logRetentionMaxBytes : !isOverSize && !isExpired(next, sizeBytes)) {
      break;
    }
    keepFromTxId = next.firstTxId;
    remainingBytes -= sizeBytes;
  }
  return keepFromTxId;
}

function minimumRetention({ logRetentionMinBytes, ...limits }: RetentionLimits): RetentionLimits {
  const logRetentionBytes = logRetentionMinBytes;
  const logRetentionMaxBytes = logRetentionMinBytes;
  return { ...limits, logRetentionMinBytes, logRetentionBytes, logRetentionMaxBytes };
}

export interface LogRetentionOptions {
  readonly database: string;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly limits: RetentionLimits;
  readonly neededFrom: TxId;
  readonly positions: SharedPositions;
  /** Whether writes will soon be refused for lack of disk space. */
  readonly isDiskShort: () => boolean;
  /** Called when a named consumer of change streams has moved. */
  readonly onConsumers: (consumers: readonly ConsumerHold[]) => void;
}

/** Drops old segments of the log, on the writer thread and between commits. */
export class LogRetention {
  readonly #options: LogRetentionOptions;
  readonly #chunkedSegments = new ChunkedSegments();
  #neededFromTxId: TxId;
  /** Replicas that run an earlier version. The log must contain nothing that they cannot apply. */
  earlierVersionReplicas: readonly ReplicaCapabilities[] = [];
  #consumers: readonly ConsumerRow[] = [];
  #nextRunAtMs = 0;
  #awaitsIdleConnection = false;
  /** The end of the log when old segments were last looked for. */
  #lastCheckedTipTxId = 0;

  constructor(options: LogRetentionOptions) {
    this.#options = options;
    this.#neededFromTxId = options.neededFrom;
  }

  /** Sets the oldest record that a known replica has not acknowledged, and the replicas that run an earlier version. */
  setReplicaNeeds(neededFrom: TxId, earlierVersionReplicas: readonly ReplicaCapabilities[] = []): void {
    this.#neededFromTxId = neededFrom;
    this.earlierVersionReplicas = earlierVersionReplicas;
  }

  /** Lets the next call of `runIfDue` run. */
  makeDue(): void {
    this.#nextRunAtMs = 0;
  }

  /** Whether the last run could drop nothing because of an open transaction, so that the next is due as soon as there is none. */
  get awaitsIdleConnection(): boolean {
    return this.#awaitsIdleConnection;
  }

  /**
   * Periodically drops old records. A record is dropped only after SQLite has fsynced its changes: a power loss may take the
   * newest commits of SQLite, and the log restores them. Errors must not hold up writes.
   * @param checkpoint checkpoints SQLite's WAL; returns the last transaction that is then fsynced, or undefined if that is not possible now
   */
  runIfDue(
    log: TransactionLog,
    role: Pick<WriterRole, 'logNeeds' | 'idleConnection'>,
    checkpoint: () => number | undefined,
  ): void {
    const { clock, logger, database } = this.#options;
    const hasBecomeIdle = this.#awaitsIdleConnection && role.idleConnection !== undefined;
    if (clock.monotonicMs() < this.#nextRunAtMs && !hasBecomeIdle) {
      return;
    }
    this.#awaitsIdleConnection = log.segmentFiles.length > 1 && role.idleConnection === undefined;
    this.#nextRunAtMs = clock.monotonicMs() + retentionIntervalMs;
    this.#lastCheckedTipTxId = log.tip.txId;
    try {
      const needs = this.#readNeeds(log, role);
      if (needs !== undefined) {
        this.#updateConsumers(log, needs.consumers);
        this.#dropOldSegments(log, needs, checkpoint);
      }
    } catch (error) {
      logger.warn({ database, error: String(error) }, 'cannot delete old log segments');
    }
  }

  /** Call this before the database closes, so that the node knows which records it may drop without opening it. */
  publishFinalNeeds(log: TransactionLog, role: Pick<WriterRole, 'logNeeds'>): void {
    try {
      this.#readNeeds(log, role);
    } catch {
      this.#options.positions.set('firstUnmerged', 0);
    }
  }

  #readNeeds(log: TransactionLog, role: Pick<WriterRole, 'logNeeds'>): LogRetentionNeeds | undefined {
    const needs = role.logNeeds(log.databaseId);
    if (needs !== undefined) {
      this.#options.positions.set('firstUnmerged', Math.min(needs.firstUnmergedTxId, Number.MAX_SAFE_INTEGER));
    }
    return needs;
  }

  /** Whether consumers may have changed since they were last read. Status must show that soon, also if nothing else is written. */
  hasOutdatedConsumers(log: TransactionLog): boolean {
    return this.#consumers.length > 0 && this.#lastCheckedTipTxId !== log.tip.txId;
  }

  #updateConsumers(log: TransactionLog, consumers: readonly ConsumerRow[]): void {
    if (!isDeepStrictEqual(consumers, this.#consumers)) {
      this.#consumers = consumers;
      this.#options.onConsumers(consumers.map((row) => consumerHoldOf(log, row)));
    }
  }

  #dropOldSegments(log: TransactionLog, needs: LogRetentionNeeds, checkpoint: () => number | undefined): void {
    const requestedTxId = this.#firstTxIdAfterRequest(log);
    const segments = log.segmentFiles;
    if (segments.length < 2) {
      return;
    }
    const keepFromTxId = requestedTxId > log.firstTxId ? requestedTxId : this.#firstTxIdToKeep(log, segments);
    if (keepFromTxId > log.firstTxId) {
      // On a member of a multi-primary database, the records that its hub may lack are never dropped.
      this.#dropSegmentsBefore(log, Math.min(keepFromTxId, needs.firstUnmergedTxId, (checkpoint() ?? 0) + 1));
    }
  }

  /** The first record after the segments that the node wants dropped. If they include the newest one, another is started. */
  #firstTxIdAfterRequest(log: TransactionLog): TxId {
    const throughTxId = this.#options.positions.get('dropThrough');
    const firstKept = () => log.segmentFiles.find(({ firstTxId }) => firstTxId > throughTxId);
    if (firstKept() === undefined && throughTxId <= log.tip.txId && log.isResumable) {
      log.sealSegment();
    }
    return firstKept()?.firstTxId ?? log.firstTxId;
  }

  #firstTxIdToKeep(log: TransactionLog, segments: readonly SegmentInfo[]): TxId {
    const { clock, limits, positions, isDiskShort } = this.#options;
    const beganAtMs = ({ firstTxId }: SegmentInfo) => recordTimeMs(log, firstTxId);
    // A consumer whose next record is already deleted retains nothing.
    const next = this.#consumers.map(({ txId }) => txId + 1).filter((txId) => txId >= log.firstTxId);
    const neededFrom = Math.min(
      this.#neededFromTxId,
      positions.get('firstNeeded') || Number.POSITIVE_INFINITY,
      ...next,
    );
    const state = { segments, neededFrom, limits, isDiskShort: isDiskShort(), nowMs: clock.nowMs(), beganAtMs };
    const keepFromTxId = firstRetainedTxId(state);
    if (keepFromTxId <= Math.max(neededFrom, log.firstTxId) || state.isDiskShort) {
      return keepFromTxId;
    }
    // Even a reader that is up to date falls behind by a whole transaction at once, so the largest one does not count.
    const logRetentionMaxBytes = limits.logRetentionMaxBytes + this.#chunkedSegments.largestBytes(log, neededFrom);
    const uploadingTxId = positions.get('firstUploading') || Number.POSITIVE_INFINITY;
    const uploading = segments.findLast(({ firstTxId }) => firstTxId <= uploadingTxId);
    return Math.min(
      firstRetainedTxId({ ...state, limits: { ...limits, logRetentionMaxBytes } }),
      uploading?.firstTxId ?? Number.POSITIVE_INFINITY,
    );
  }

  #dropSegmentsBefore(log: TransactionLog, keepFromTxId: TxId): void {
    const { logger, database } = this.#options;
    const sizeBeforeBytes = log.sizeBytes;
    if (log.removeSegmentsBefore(keepFromTxId)) {
      const fields = { database, firstTxId: log.firstTxId, droppedBytes: sizeBeforeBytes - log.sizeBytes };
      logger.info(fields, 'deleted old log segments');
    }
  }
}

/**
 * How much of the log a consumer needs. Storing its position is a transaction, too: if only such ones follow, the consumer is up to
 * date.
 */
function consumerHoldOf(log: TransactionLog, row: ConsumerRow): ConsumerHold {
  const bytesBefore = log.recordBytesAt(row.txId);
  const isNearTip = row.txId + 1 >= log.firstTxId && log.recordBytes - bytesBefore <= maxScannedBytes;
  if (row.txId >= log.tip.txId || !isNearTip) {
    return { ...row, cumulativeLogBytes: bytesBefore };
  }
  for (const { operations } of log.records(row.txId + 1)) {
    // A record for which change streams have events means that the consumer is really behind.
    if (hasStreamEvents(operations)) {
      return { ...row, cumulativeLogBytes: bytesBefore };
    }
  }
  return { ...row, txId: log.tip.txId, cumulativeLogBytes: log.recordBytes };
}

function recordTimeMs(log: TransactionLog, txId: TxId): number | undefined {
  if (txId <= log.tip.txId) {
    for (const { timeMs } of log.records(txId)) {
      return timeMs;
    }
  }
  return undefined;
}
