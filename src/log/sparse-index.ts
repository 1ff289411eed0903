import { BoundedCache } from '../runtime/interface.ts';
import type { TxId } from './types.ts';

/** Distance between two entries, which limits how much a seek must read. */
const spacingBytes = 64 * 1024;

/** Number of exact offsets kept for readers that continue where they stopped, usually replicas at the tip. */
const maxResumeOffsets = 64;

/**
 * Maps transaction numbers to offsets in a segment, so that a read need not scan the file from its start. It has an entry for about every
 * 64 KiB of frames (checksummed batches of records), and exact offsets for where readers have stopped.
 */
export class SparseIndex {
  /** In ascending order. */
  readonly #frames: { readonly txId: TxId; readonly offset: number }[] = [];
  readonly #resumeOffsets = new BoundedCache<TxId, number>(maxResumeOffsets);

  /** Records that the frame at `offset` starts with `txId`. */
  add(txId: TxId, offset: number): void {
    if (offset >= (this.#frames.at(-1)?.offset ?? 0) + spacingBytes) {
      this.#frames.push({ txId, offset });
    }
  }

  /** Records that `txId` will start at `offset` once it is written. */
  addResumeOffset(txId: TxId, offset: number): void {
    this.#resumeOffsets.setNewest(txId, offset);
  }

  /** The best known offset to start searching for `txId`. */
  searchStartOffset(txId: TxId): number | undefined {
    return this.#resumeOffsets.get(txId) ?? this.#frames.findLast((frame) => frame.txId <= txId)?.offset;
  }
}
