import { firstUndatedCounter, isFromUnsetClock, type TransactionLog } from '../../log/interface.ts';
import type { Clock } from '../../runtime/interface.ts';

export interface HybridTime {
  readonly timeMs: number;
  readonly timeCounter: number;
}

/** The last time of a millisecond has this `timeCounter`. */
export const maxCounter = 0xffff;

/**
 * If the last time is further ahead of the wall clock, in milliseconds, a clock was wrong and has been corrected. Without this limit, later
 * changes would count as made at the wrong time until the wall clock has reached it.
 */
const maxAheadMs = 60_000;

/**
 * The hybrid logical clock that timestamps the records of the transaction log. It follows the wall clock, but does not go back when that is
 * set back a little, and never returns the same time twice.
 * While the wall clock is not set, times continue from the last one and are marked as undated, by a high `timeCounter`.
 * Source: Kulkarni et al., "Logical Physical Clocks", OPODIS 2014.
 */
export class HybridClock {
  readonly #clock: Clock;
  #timeMs = 0;
  #timeCounter = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Makes all later times greater than `time`, unless that is too far ahead. */
  observe(time: HybridTime): void {
    if (time.timeMs > this.#timeMs || (time.timeMs === this.#timeMs && time.timeCounter > this.#timeCounter)) {
      this.#timeMs = time.timeMs;
      this.#timeCounter = time.timeCounter;
    }
  }

  /** Makes new records later than the last one in the log (its tip), even if the wall clock was set back. */
  observeTip(log: TransactionLog): void {
    if (log.tip.txId >= log.firstTxId) {
      for (const record of log.records(log.tip.txId)) {
        this.observe(record);
      }
    }
  }

  next(): HybridTime {
    const wallMs = Math.floor(this.#clock.nowMs());
    if (isFromUnsetClock(wallMs, this.#timeMs)) {
      this.#advanceUndated();
    } else if (wallMs > this.#timeMs || this.#timeMs - wallMs > maxAheadMs) {
      this.#timeMs = wallMs;
      this.#timeCounter = 0;
    } else if (this.#timeCounter < maxCounter) {
      this.#timeCounter += 1;
    } else {
      this.#timeMs += 1;
      this.#timeCounter = 0;
    }
    return { timeMs: this.#timeMs, timeCounter: this.#timeCounter };
  }

  /** Undated records begin a new millisecond, so that the time of the last dated record still identifies one state of the database. */
  #advanceUndated(): void {
    if (this.#timeCounter >= firstUndatedCounter && this.#timeCounter < maxCounter) {
      this.#timeCounter += 1;
    } else {
      this.#timeMs += 1;
      this.#timeCounter = firstUndatedCounter;
    }
  }
}
