import { BoundedCache, type Timer, type Timers } from '../../runtime/interface.ts';
import { markerOf } from '../../sqlite/interface.ts';

/** How long the writer waits at a marker for a snapshot to be pinned, in milliseconds. */
const maxPauseMs = 2_000;

/** Maximum number of awaited markers; beyond it, the oldest is dropped. */
const maxAwaitedMarkers = 32;

export interface MarkerWatchOptions {
  readonly timers: Timers;
  /** Called when SQLite is exactly at an awaited marker; it stays there for a while. */
  readonly onReached: (marker: string, txId: number) => void;
  /** Called when the writer may continue. */
  readonly onReleased: () => void;
}

/**
 * Pauses the writer of a database at markers. A marker is a log record written for a verification (a comparison of two copies), so that
 * both can pin a read snapshot at exactly the same transaction. The pause ends when the snapshot is pinned, or after a time limit.
 * Markers are identified by their id in hexadecimal.
 */
export class MarkerWatch {
  readonly #options: MarkerWatchOptions;
  readonly #awaitedMarkers = new BoundedCache<string, true>(maxAwaitedMarkers);
  #pausedAtMarker: string | undefined;
  #timer: Timer | undefined;

  constructor(options: MarkerWatchOptions) {
    this.#options = options;
  }

  /** Whether the writer is stopped: nothing may commit or be applied. */
  get isWriterPaused(): boolean {
    return this.#pausedAtMarker !== undefined;
  }

  /** Whether no verification needs this watch. */
  get isIdle(): boolean {
    return this.#pausedAtMarker === undefined && this.#awaitedMarkers.size === 0;
  }

  /** Makes the writer pause when it reaches this marker. */
  watchFor(marker: string): void {
    this.#awaitedMarkers.set(marker, true);
  }

  /** The marker in these operations, if a verification waits for it. */
  findAwaitedMarker(operations: Uint8Array): string | undefined {
    const id = this.#awaitedMarkers.size === 0 ? undefined : markerOf(operations);
    const marker = id === undefined ? undefined : Buffer.from(id).toString('hex');
    return marker !== undefined && this.#awaitedMarkers.has(marker) ? marker : undefined;
  }

  /** Call this when SQLite is exactly at the marker. */
  pauseAt(marker: string, txId: number): void {
    if (this.#awaitedMarkers.delete(marker)) {
      this.#pausedAtMarker = marker;
      this.#timer = this.#options.timers.after(maxPauseMs, () => this.release(marker));
      this.#options.onReached(marker, txId);
    }
  }

  /** Call this when the snapshot is pinned or no longer needed. */
  release(marker: string): void {
    this.#awaitedMarkers.delete(marker);
    if (this.#pausedAtMarker === marker) {
      this.clear();
      this.#options.onReleased();
    }
  }

  /** Ends a stop when the writer changes its role or closes. */
  clear(): void {
    this.#timer?.cancel();
    this.#pausedAtMarker = undefined;
  }
}
