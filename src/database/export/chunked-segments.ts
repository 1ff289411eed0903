import type { TransactionLog, TxId } from '../../log/interface.ts';
import { chunkOf } from '../../sqlite/interface.ts';

/** Finds the transactions in chunks that span segments of a log. It reads at most one record of each segment, once. */
export class ChunkedSegments {
  /** The last record of the transaction with which each segment begins, by the first record of the segment. */
  #lastTxIds = new Map<TxId, TxId>();

  /** The size of the segments that begin within one transaction in chunks, for the largest that ends at `fromTxId` or later. */
  largestBytes(log: TransactionLog, fromTxId: TxId): number {
    const lastTxIds = new Map<TxId, TxId>();
    let lastTxId = 0;
    let transactionBytes = 0;
    let largestBytes = 0;
    for (const { firstTxId, sizeBytes } of log.segmentFiles.filter((segment) => segment.firstTxId <= log.tip.txId)) {
      if (firstTxId > lastTxId) {
        lastTxId = this.#lastTxIds.get(firstTxId) ?? lastChunkTxId(log, firstTxId);
        transactionBytes = 0;
      }
      lastTxIds.set(firstTxId, lastTxId);
      if (lastTxId >= Math.max(firstTxId, fromTxId)) {
        transactionBytes += sizeBytes;
        largestBytes = Math.max(largestBytes, transactionBytes);
      }
    }
    this.#lastTxIds = lastTxIds;
    return largestBytes;
  }
}

/** The last record of the transaction of a chunk; 0 for another record. */
function lastChunkTxId(log: TransactionLog, txId: TxId): TxId {
  try {
    const [record] = log.records(txId);
    const chunk = record && chunkOf(record.operations);
    return chunk === undefined ? 0 : txId - chunk.index + chunk.count - 1;
  } catch {
    // A damaged segment must not keep the log from being shortened.
    return 0;
  }
}
