import type { DatabasePositions } from '../../database/interface.ts';
import type { Clock } from '../../runtime/interface.ts';

/** Knows when an open database was last used. */
export class DatabaseUse {
  readonly #clock: Clock;
  #activeUses = 0;
  #usedAtMs: number;
  #tipTxId = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
    this.#usedAtMs = clock.monotonicMs();
  }

  /** Notes a short use. */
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

  /** By the monotonic clock; undefined while it is used. Transactions also come from an upstream, or from another thread. */
  lastMs({ tip }: DatabasePositions): number | undefined {
    if (tip !== this.#tipTxId) {
      this.#tipTxId = tip;
      this.touch();
    }
    return this.#activeUses === 0 ? this.#usedAtMs : undefined;
  }
}
