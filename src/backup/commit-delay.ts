/**
 * With the output gate, clients that an upload releases would just miss the next one, and so wait for two. That one is therefore delayed
 * until they have written again, like a commit under PostgreSQL's `commit_delay`.
 */

/** A delay lasts for at most half the duration of the last upload, and at most this many milliseconds. */
const maxDelayMs = 50;

/** The share of the expected transactions that makes a delay worthwhile. Clients that do not wait for their answers bring at most half. */
const worthwhileShare = 0.6;

/** Number of uploads that are not delayed after a delay in vain. */
const restUploads = 10;

interface FinishedUpload {
  /** Number of provisional transactions that it has acknowledged. */
  readonly transactions: number;
  readonly durationMs: number;
}

/** Times are those of the monotonic clock, and `txId` is the present end of the log. */
export class CommitDelay {
  #running: { readonly afterTxId: number; readonly expected: number; readonly untilMs: number } | undefined;
  #uploadsToSkip = 0;

  onUploaded({ transactions, durationMs }: FinishedUpload, txId: number, nowMs: number): void {
    if (this.#uploadsToSkip > 0) {
      this.#uploadsToSkip -= 1;
    } else {
      const untilMs = nowMs + Math.min(durationMs / 2, maxDelayMs);
      this.#running = { afterTxId: txId, expected: transactions, untilMs };
    }
  }

  /** How much longer the next upload should wait. A result of 0 ends the delay. */
  remainingMs(txId: number, nowMs: number): number {
    if (this.#running === undefined) {
      return 0;
    }
    const { afterTxId, expected, untilMs } = this.#running;
    const arrived = txId - afterTxId;
    if (arrived < expected && nowMs < untilMs) {
      return untilMs - nowMs;
    }
    this.#running = undefined;
    this.#uploadsToSkip = arrived < worthwhileShare * expected ? restUploads : 0;
    return 0;
  }
}
