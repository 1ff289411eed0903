/** The number and age of the transactions that the hub has not merged yet, for the status of a multi-primary member. */
import type { Database, Position } from '../../../database/interface.ts';
import { decodeRecord } from '../../../log/interface.ts';

/** Size of the records that are counted at once, in bytes. */
const readChunkBytes = 1024 * 1024;

/**
 * Counts the transactions of a member that its hub has not merged. The count is incremental, so each record is read only once however long
 * the hub is unreachable.
 */
export class PendingCount {
  readonly #database: Pick<Database, 'merging' | 'positions'>;
  #count = 0;
  /** Time of the oldest one in milliseconds since 1970; 0 if there are none. */
  oldestAtMs = 0;
  /** The last counted transaction. */
  #lastCounted: Position = { txId: 0, term: 0 };

  constructor(database: Pick<Database, 'merging' | 'positions'>) {
    this.#database = database;
  }

  /**
   * The number of pending transactions. All that follow the last counted one are assumed to come from clients, because the member pulls
   * few of the hub's rows while the hub merges nothing.
   */
  get transactions(): number {
    return this.#count === 0 ? 0 : this.#count + Math.max(0, this.#database.positions().tip - this.#lastCounted.txId);
  }

  /** Counts the transactions after the last merged one. */
  async update(merged: Position): Promise<void> {
    const { merging } = this.#database;
    if (this.#count === 0) {
      this.#lastCounted = merged;
    }
    for (
      let batch = await merging.localRecords(this.#lastCounted, readChunkBytes);
      batch !== undefined;
      batch = await merging.localRecords(this.#lastCounted, readChunkBytes)
    ) {
      if (this.oldestAtMs === 0 && batch.count > 0) {
        this.oldestAtMs = decodeRecord(batch.records).timeMs;
      }
      this.#count += batch.count;
      this.#lastCounted = batch.end;
    }
  }

  /** Subtracts transactions that the hub has merged. */
  subtractMerged(count: number): void {
    this.#count = Math.max(0, this.#count - count);
  }

  /** Resets the count when the hub has merged everything. Subtracting is not enough: the hub may have had more than this node knew. */
  clear(): void {
    this.#count = 0;
    this.oldestAtMs = 0;
  }
}
