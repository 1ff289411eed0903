import { BoundedCache, type Timer, type Timers } from '../../runtime/interface.ts';
import { markerOf } from '../../sqlite/interface.ts';

/** How long the writer waits at a marker for a snapshot to be pinned, in milliseconds. */
const holdMs = 2_000;

/** Maximum number of awaited markers; beyond it, the oldest is dropped. */
const maxAwaited = 32;

export interface MarkerWatchOptions {
  readonly timers: Timers;
  /** Called when SQLite is exactly at an awaited marker; it stays there for a while. */
  readonly onReached: (marker: string, txId: number) => void;
  /** Called when the writer may continue. */
  readonly onReleased: () => void;
}

/**
 * Stops the writer at markers of verifications, so that a snapshot can be pinned there. The stop is short: it ends when the
 * snapshot is pinned, or after a time limit. Markers are identified by their id in hexadecimal.
 */
export class MarkerWatch {
  readonly #options: MarkerWatchOptions;
  readonly #awaited = new BoundedCache<string, true>(maxAwaited);
  #held: string | undefined;
  #timer: Timer | undefined;

  constructor(options: MarkerWatchOptions) {
    this.#options = options;
  }

  /** Whether the writer is stopped: nothing may commit or be applied. */
  get isHeld(): boolean {
    return this.#held !== undefined;
  }

  /** Whether no verification needs this watch. */
  get isIdle(): boolean {
    return this.#held === undefined && this.#awaited.size === 0;
  }

  await(marker: string): void {
    this.#awaited.set(marker, true);
  }

  /** The marker in these operations, if a verification waits for it. */
  awaitedIn(operations: Uint8Array): string | undefined {
    const id = this.#awaited.size === 0 ? undefined : markerOf(operations);
    const marker = id === undefined ? undefined : Buffer.from(id).toString('hex');
    return marker !== undefined && this.#awaited.has(marker) ? marker : undefined;
  }

  /** Call this when SQLite is exactly at the marker. */
  reached(marker: string, txId: number): void {
    if (this.#awaited.delete(marker)) {
      this.#held = marker;
      this.#timer = this.#options.timers.after(holdMs, () => this.release(marker));
      this.#options.onReached(marker, txId);
    }
  }

  /** Call this when the snapshot is pinned or no longer needed. */
  release(marker: string): void {
    this.#awaited.delete(marker);
    if (this.#held === marker) {
      this.clear();
      this.#options.onReleased();
    }
  }

  /** Ends a stop when the writer changes its role or closes. */
  clear(): void {
    this.#timer?.cancel();
    this.#held = undefined;
  }
}
