import type { SnapshotCall, SnapshotCalls } from '../database/interface.ts';

export interface PrepareOptions {
  /** Whether `pin` follows, so that a replica that has stopped can take part. */
  readonly acceptsStopped?: boolean;
  /**
   * Present if nobody waits for the comparison, so that a busy node may refuse it. With `staysClosed`, `pin` follows, and an idle database
   * is not opened; earlier versions refuse that with NOT_IMPLEMENTED.
   */
  readonly routine?: { readonly staysClosed: boolean } | undefined;
}

/** One side of a comparison: a database on a node. Markers are 16 bytes, in hexadecimal. */
export interface ComparedNode {
  /** Makes the node pin a snapshot when the marker arrives. Returns the id of its database. */
  prepare(marker: string, options?: PrepareOptions): Promise<Uint8Array>;
  /** Writes the marker into the log of the primary. Returns its transaction. */
  writeMarker(marker: string): Promise<number>;
  /** Pins a snapshot immediately, without a marker in the log. Returns its last transaction. */
  pin(marker: string): Promise<number>;
  /** Queries the snapshot at the marker; waits until it is pinned. */
  ask<K extends SnapshotCall>(
    marker: string,
    call: K,
    request: SnapshotCalls[K]['request'],
  ): Promise<SnapshotCalls[K]['answer']>;
  end(marker: string): Promise<void>;
}

/** Limits of one response: small enough for one message, large enough to justify the round trip. */
export const rangeLimits = { rangeRows: 1000, rangeBytes: 1024 * 1024, answerBytes: 4 * 1024 * 1024 } as const;

/** Limits of one page of rows. */
export const pageLimits = { maxRows: 1000, maxBytes: 4 * 1024 * 1024 } as const;
