/**
 * Shows other threads what the writer of a primary runs for a client, and lets them end it. The capture of changed rows and the progress
 * handler (`progress-handler.ts`) call back into JavaScript, and an error that is thrown there ends the statement. If neither is reached, the
 * statement is only rolled back when it has finished. Until then, its writer counts as stalled (`writer-watchdog.ts`),
 * unless its client has merely gone away (`abandoned-writes.ts`).
 */
import { QuorateError } from '../../errors/interface.ts';
import type { Clock } from '../../runtime/interface.ts';
import type { CaptureProgress } from '../../sqlite/interface.ts';
import type { SharedPositions } from '../writer/shared-positions.ts';

/** The error for a write that was rolled back, or not begun, on request. */
export function writeStoppedError(): QuorateError {
  return new QuorateError('QUERY_STOPPED', 'the write was stopped on request; its transaction has no effect', {
    hint: 'Its signal, its user, an administrator or a shutdown has stopped it. Run it again if it is still needed.',
  });
}

function writeTimeoutError(limitMs: number): QuorateError {
  return new QuorateError('QUERY_TIMEOUT', `the write took longer than ${limitMs} ms; its transaction has no effect`, {
    hint: 'Raise write-timeout, or split the work into shorter statements.',
    details: { limitMs },
  });
}

/** See the top of this file. */
export class RunningWrite {
  readonly #positions: SharedPositions;
  readonly #clock: Clock;
  readonly #limitMs: number;
  #interruption: QuorateError | undefined;
  #isRunning = false;
  #hasProgress = true;

  /** @param limitMs time limit of a statement; 0 for none */
  constructor(positions: SharedPositions, clock: Clock, limitMs: number) {
    this.#positions = positions;
    this.#clock = clock;
    this.#limitMs = limitMs;
  }

  /** Why the last statement was interrupted, if it was. */
  get interruption(): QuorateError | undefined {
    return this.#interruption;
  }

  /** Call this when a transaction begins. */
  resetProgress(): void {
    if (this.#hasProgress) {
      this.#hasProgress = false;
      this.#positions.set('writtenRows', 0);
      this.#positions.set('writtenBytes', 0);
    }
  }

  /**
   * Runs one statement of a client's request, whose id is 0 if it has none.
   * @throws QuorateError QUERY_STOPPED, QUERY_TIMEOUT, also after the statement has succeeded; the caller must roll back its transaction
   */
  run<Result>(request: number, statement: () => Result): Result {
    this.#positions.set('request', request);
    if (this.#limitMs > 0) {
      this.#positions.set('writeDeadlineMs', Math.ceil(this.#clock.monotonicMs() + this.#limitMs));
    }
    this.#interruption = undefined;
    this.#isRunning = true;
    this.#positions.set('isInterruptible', 1);
    try {
      this.#check();
      const result = statement();
      this.#check();
      return result;
    } catch (error) {
      throw this.interruption ?? error;
    } finally {
      this.#isRunning = false;
      this.#positions.set('isInterruptible', 0);
    }
  }

  /** Call this regularly from the capture. @throws QuorateError QUERY_STOPPED, QUERY_TIMEOUT */
  onProgress({ rows, bytes }: CaptureProgress): void {
    this.#hasProgress = true;
    this.#positions.set('writtenRows', rows);
    this.#positions.set('writtenBytes', bytes);
    this.#check();
  }

  #check(): void {
    // The capture tries another way after some errors, which must end, too.
    if (this.#isRunning && this.#interruption !== undefined) {
      throw this.#interruption;
    }
    const abandoned = this.#positions.get('abandonedRequest');
    const isAbandoned = this.#isRunning && abandoned !== 0 && abandoned === this.#positions.get('request');
    if (isAbandoned || this.#positions.mustEndWrite(this.#limitMs > 0 ? this.#clock.monotonicMs() : 0)) {
      this.#interruption =
        isAbandoned || this.#positions.isRequestStopped ? writeStoppedError() : writeTimeoutError(this.#limitMs);
      // The rollback can take long, and is no reason for a failover.
      this.#positions.set('isInterruptible', 0);
      throw this.#interruption;
    }
  }
}
