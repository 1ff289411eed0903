import type { LogRecord } from '../log/interface.ts';
import { chunkOf } from '../sqlite/interface.ts';

/** The last record that the log has of a transaction in chunks, and whether that was abandoned. */
export interface ChunkedTransaction {
  readonly last: Pick<LogRecord, 'txId' | 'hash'>;
  readonly isAbandoned: boolean;
}

/** Finds the transactions in chunks among consecutive records. */
export class ChunkTracker {
  /** By their first record. */
  readonly transactions = new Map<number, ChunkedTransaction>();
  #firstTxId: number | undefined;

  /** Returns the transaction of a chunk as far as it is known; undefined for another record. */
  add({ txId, hash, operations }: LogRecord, isAbandoned: () => boolean): ChunkedTransaction | undefined {
    const chunk = chunkOf(operations);
    if (chunk === undefined) {
      return undefined;
    }
    this.#firstTxId = chunk.index === 0 ? txId : (this.#firstTxId ?? txId);
    const known = this.transactions.get(this.#firstTxId);
    const transaction = {
      last: { txId, hash: Uint8Array.from(hash) },
      isAbandoned: known?.isAbandoned ?? isAbandoned(),
    };
    this.transactions.set(this.#firstTxId, transaction);
    return transaction;
  }
}
