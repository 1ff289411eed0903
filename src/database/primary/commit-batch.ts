/** A batch of transactions between its execution and its answers. */
import type { QuorateError } from '../../errors/interface.ts';
import { decodeRecords, type LogRecord, type RecordEncoder, type TransactionLog } from '../../log/interface.ts';
import type { RecordHistory } from '../../sqlite/interface.ts';
import type { SharedPositions } from '../writer/shared-positions.ts';
import type { CompactResult } from '../writer/writer-messages.ts';
import { type AckRule, weakerAckRule } from './acks.ts';
import type { PendingTransaction } from './pending-transaction.ts';

export interface CommitBatch {
  /** The transactions whose clients have no answer yet. */
  executed: ExecutedTransaction[];
  /** Whether the batch has written records. If not, it has changed nothing. */
  readonly hasRecords: boolean;
  /** The end of the log after this batch. */
  readonly txId: number;
  /** `TransactionLog.recordBytes` before this batch. */
  readonly startBytes: number;
  /** Number of replicas that must have the batch on disk before it commits. */
  requiredAcks: number;
  /** Whether the bucket must have the batch before it commits. */
  needsUpload: boolean;
  readonly sinceMs: number;
  /** Whether SQLite may commit it before its acknowledgements. */
  readonly mayBeProvisional: boolean;
}

/** A transaction that has run inside the open batch and waits for the log. */
export interface ExecutedTransaction {
  readonly pending: Pick<
    PendingTransaction,
    'succeed' | 'fail' | 'acks' | 'key' | 'sinceMs' | 'trace' | 'isOfClient' | 'isGated'
  >;
  readonly results: readonly CompactResult[];
  /** Its own id; if it changed nothing, that of the last one before it; if it repeats an earlier one, that one's id. */
  readonly txId: number;
  /** Term of the earlier transaction that it repeats. */
  readonly term?: number | undefined;
  /** For a delayed answer: the replicas that had it on disk at its commit. They count even if they have disconnected since. */
  readonly acksAtCommit?: number;
}

export function failAll(executed: readonly ExecutedTransaction[], error: QuorateError): void {
  for (const { pending } of executed) {
    pending.fail(error);
  }
}

/** Counts the idempotency keys of committed transactions. */
export function countIdempotencyKeys(
  executed: readonly ExecutedTransaction[],
  positions: Pick<SharedPositions, 'add'>,
): void {
  for (const { pending, term } of executed) {
    if (pending.key !== undefined) {
      positions.add(term === undefined ? 'keysTaken' : 'keysRepeated', 1);
    }
  }
}

/** The log of a primary, followed by the transactions of the open batch. */
export class BatchHistory implements RecordHistory {
  readonly #log: TransactionLog;
  readonly #batch: RecordEncoder;

  constructor(log: TransactionLog, batch: RecordEncoder) {
    this.#log = log;
    this.#batch = batch;
  }

  get firstTxId(): number {
    return this.#log.firstTxId;
  }

  get lastTxId(): number {
    return this.#log.tip.txId + this.#batch.count;
  }

  *records(fromTxId: number): Generator<LogRecord, void, undefined> {
    if (fromTxId <= this.#log.tip.txId) {
      yield* this.#log.records(fromTxId);
    }
    yield* decodeRecords(this.#batch.bytesFrom(fromTxId));
  }
}

/** The same transaction, which needs no more acknowledgements than a rule. */
export function withWeakerRule(transaction: ExecutedTransaction, rule: AckRule): ExecutedTransaction {
  const { pending } = transaction;
  return { ...transaction, pending: { ...pending, acks: weakerAckRule(pending.acks, rule) } };
}

/** Makes a batch need no more acknowledgements than a rule. */
export function weakenBatch(batch: CommitBatch, rule: AckRule): void {
  const lower = weakerAckRule({ durable: batch.requiredAcks, applied: 0, needsUpload: batch.needsUpload }, rule);
  batch.executed = batch.executed.map((transaction) => withWeakerRule(transaction, rule));
  batch.requiredAcks = lower.durable;
  batch.needsUpload = lower.needsUpload === true;
}
