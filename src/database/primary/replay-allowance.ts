/**
 * The time that replicas get for a long transaction. They need a while to receive it, and they acknowledge no later write while they apply
 * it, because one thread does both. So the time limits of writes begin only after this allowance.
 */
import type { Clock } from '../../runtime/interface.ts';
import { longWorkMs, replayTimeFactor } from './long-work.ts';

/** See the top of this file. */
export class ReplayAllowance {
  readonly #clock: Clock;
  readonly #onChange: (untilMs: number) => void;
  /** The last record of the latest long transaction. */
  #txId = 0;
  /** Milliseconds that replicas may need for the long transactions up to that record. */
  #durationMs = 0;
  /** The last record that enough replicas, or the bucket, were known to have. */
  #receivedTxId = 0;
  #untilMs = Number.NEGATIVE_INFINITY;

  /** @param onChange called with the end of the allowance, by the monotonic clock */
  constructor(clock: Clock, onChange: (untilMs: number) => void) {
    this.#clock = clock;
    this.#onChange = onChange;
  }

  /** The record that replicas may still be busy with; undefined if there is none. */
  get awaitedTxId(): number | undefined {
    return this.#txId > 0 && this.#clock.monotonicMs() < this.#untilMs ? this.#txId : undefined;
  }

  /** Call this for each batch that was logged up to `txId`, with the time that its changes have taken on the primary. */
  begin(txId: number, workMs: number): void {
    if (workMs >= longWorkMs) {
      this.#txId = txId;
      this.#durationMs = Math.max(0, this.#untilMs - this.#clock.monotonicMs()) + replayTimeFactor * workMs;
      this.renew(txId);
    }
  }

  /** Gives the replicas the whole allowance again, if it is for this record. They can apply it only after its commit. */
  renew(txId: number): void {
    if (txId === this.#txId) {
      this.#endAt(this.#clock.monotonicMs() + this.#durationMs);
    }
  }

  /** Call this when enough replicas, or the bucket, have the log up to a record. Each further chunk shows that they are at work. */
  onReceived(txId: number): void {
    if (txId > this.#receivedTxId && txId < this.#txId) {
      this.#receivedTxId = txId;
      this.renew(this.#txId);
    }
  }

  /** Call this when no write needs to wait for the awaited record any more. */
  end(): void {
    this.#txId = 0;
    this.#endAt(this.#clock.monotonicMs());
  }

  #endAt(untilMs: number): void {
    this.#untilMs = untilMs;
    this.#onChange(Math.ceil(untilMs));
  }

  /** A wait that began at this time of the monotonic clock or earlier has exceeded `limitMs`. */
  overdueSinceMs(limitMs: number): number {
    const sinceMs = this.#clock.monotonicMs() - limitMs;
    return sinceMs >= this.#untilMs ? sinceMs : Number.NEGATIVE_INFINITY;
  }
}
