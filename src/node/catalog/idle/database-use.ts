import type { DatabasePositions } from '../../../database/interface.ts';
import type { Clock } from '../../../runtime/interface.ts';

/** Tracks when an open database was last used, for LRU eviction. */
export class DatabaseUse {
  readonly #clock: Clock;
  #activeUses = 0;
  #usedAtMs: number;
  /** The last transaction in the log when that was last looked at. */
  #tipTxId = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
    this.#usedAtMs = clock.monotonicMs();
  }

  /** Whether a longer use is running. */
  get isActive(): boolean {
    return this.#activeUses > 0;
  }

  /** Marks the database as used now. */
  touch(): void {
    this.#usedAtMs = this.#clock.monotonicMs();
  }

  /** Begins a longer use, and returns a function that ends it. */
  begin(): () => void {
    this.#activeUses += 1;
    let isReleased = false;
    return () => {
      this.#activeUses -= Number(!isReleased);
      isReleased = true;
      this.touch();
    };
  }

  /**
   * Time of the last use by the monotonic clock; undefined while a use is running. A new transaction in the log also counts as a use,
   * because those from an upstream or another thread do not call `touch`.
   */
  lastUsedAtMs({ tip }: DatabasePositions): number | undefined {
    if (tip !== this.#tipTxId) {
      this.#tipTxId = tip;
      this.touch();
    }
    return this.#activeUses === 0 ? this.#usedAtMs : undefined;
  }
}
