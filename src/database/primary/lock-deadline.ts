import type { FailedAttempt, QuorateError } from '../../errors/interface.ts';
import type { Clock } from '../../runtime/interface.ts';
import type { TransactOptions } from '../types.ts';
import { lockTimedOut } from './write-errors.ts';

/**
 * The lock timeout of a write that may need several attempts, for example during a failover. All attempts share one deadline, so that none
 * begins after the caller has stopped waiting.
 */
export class LockDeadline {
  readonly #clock: Clock;
  readonly timeoutMs: number | undefined;
  readonly #deadlineMs: number;

  /** @param timeoutMs undefined: there is no deadline */
  constructor(clock: Clock, timeoutMs: number | undefined) {
    this.#clock = clock;
    this.timeoutMs = timeoutMs;
    this.#deadlineMs = timeoutMs === undefined ? Number.POSITIVE_INFINITY : clock.monotonicMs() + timeoutMs;
  }

  /** The time until the deadline, in whole milliseconds; infinite without a deadline. */
  get remainingMs(): number {
    return Math.max(0, Math.ceil(this.#deadlineMs - this.#clock.monotonicMs()));
  }

  /** The options for the next attempt, with the remaining time as its lock timeout. */
  withRemainingTimeout<Options extends Pick<TransactOptions, 'lockTimeoutMs'>>(options: Options): Options {
    return this.timeoutMs === undefined ? options : { ...options, lockTimeoutMs: this.remainingMs };
  }

  /** The error for a write whose last attempt has failed: DATABASE_LOCKED if the failure was transient and the time is up. */
  finalError({ error, isTransient }: Pick<FailedAttempt, 'error' | 'isTransient'>): QuorateError {
    const { timeoutMs } = this;
    return timeoutMs !== undefined && isTransient && this.remainingMs === 0 ? lockTimedOut(timeoutMs, error) : error;
  }
}
