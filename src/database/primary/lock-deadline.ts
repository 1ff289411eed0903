import type { FailedAttempt, QuorateError } from '../../errors/interface.ts';
import type { Clock } from '../../runtime/interface.ts';
import type { TransactOptions } from '../types.ts';
import { lockTimedOut } from './write-errors.ts';

/** The `lockTimeoutMs` of a write that needs several attempts. All of them share it, so that none begins after the caller has stopped waiting. */
export class LockDeadline {
  readonly #clock: Clock;
  readonly timeoutMs: number | undefined;
  readonly #untilMs: number;

  /** @param timeoutMs undefined: there is no deadline */
  constructor(clock: Clock, timeoutMs: number | undefined) {
    this.#clock = clock;
    this.timeoutMs = timeoutMs;
    this.#untilMs = timeoutMs === undefined ? Number.POSITIVE_INFINITY : clock.monotonicMs() + timeoutMs;
  }

  /** In whole milliseconds; infinite without a deadline. */
  get leftMs(): number {
    return Math.max(0, Math.ceil(this.#untilMs - this.#clock.monotonicMs()));
  }

  /** The options for the next attempt. */
  limit<Options extends Pick<TransactOptions, 'lockTimeoutMs'>>(options: Options): Options {
    return this.timeoutMs === undefined ? options : { ...options, lockTimeoutMs: this.leftMs };
  }

  /** The error for a write that has not begun, after its last attempt. */
  explain({ error, isTransient }: Pick<FailedAttempt, 'error' | 'isTransient'>): QuorateError {
    const { timeoutMs } = this;
    return timeoutMs !== undefined && isTransient && this.leftMs === 0 ? lockTimedOut(timeoutMs, error) : error;
  }
}
