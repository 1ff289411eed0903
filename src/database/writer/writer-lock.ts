/**
 * The lock under which the writer of a database works, and the fencing and the watchdog that are built on it. All use one counter in shared
 * memory (`SharedPositions`), which is odd while the writer is in a critical section. Fencing lets the node move an idle writer away from a
 * thread that is stuck; see data-threads.ts.
 */
import { assertInvariant } from '../../errors/interface.ts';
import type { Clock, Timers } from '../../runtime/interface.ts';
import type { SharedPositions } from './shared-positions.ts';

/**
 * The reentrant lock under which a writer does all its work. It is acquired by compare-and-swap from the sequence number that this writer
 * has left, so after `fenceWriter` it is never acquired again, and `run` skips its action. The SQLite file changes only under this lock,
 * so readers can use the counter as a seqlock.
 */
export class WriterLock {
  readonly #positions: SharedPositions;
  readonly #mayMove: () => boolean;
  readonly #onLock: () => void;
  #isHeld = false;
  /** The value of the counter when this writer last released the lock. */
  #sequence: number;

  /**
   * @param sequence the number at which this writer starts
   * @param mayMove whether everything that was begun is finished, so that another thread could continue
   * @param onLock called when the lock is acquired
   */
  constructor(positions: SharedPositions, sequence = 0, mayMove = () => false, onLock = () => {}) {
    this.#positions = positions;
    this.#sequence = sequence;
    this.#mayMove = mayMove;
    this.#onLock = onLock;
  }

  get isHeld(): boolean {
    return this.#isHeld;
  }

  run(action: () => void): void {
    if (this.#isHeld) {
      action();
      return;
    }
    if (!this.#positions.swapLockSequence(this.#sequence, this.#sequence + 1)) {
      return;
    }
    this.#isHeld = true;
    this.#onLock();
    let mayMove = false;
    try {
      action();
      assertInvariant(this.#positions.isWriterBusy, 'I5: a writer keeps its lock until its critical section ends');
      mayMove = this.#mayMove();
    } finally {
      this.#positions.set('mayMove', Number(mayMove));
      this.#sequence = this.#positions.releaseWriterLock();
      this.#isHeld = false;
    }
  }

  /** Whether another thread has taken over the database. */
  get isFenced(): boolean {
    return !this.#isHeld && this.#positions.lockSequence !== this.#sequence;
  }

  /** Wraps timers so that the actions of `after` run under the lock, and not at all after fencing. */
  guardTimers(timers: Timers): Timers {
    return {
      after: (delayMs, action) => timers.after(delayMs, () => this.run(action)),
      sleep: (delayMs, signal) => timers.sleep(delayMs, signal),
    };
  }
}

/**
 * Runs work on a whole database, such as a compaction, which may take minutes and must not be reported as a stall. The watchdog starts
 * again from zero afterwards.
 */
export function runExemptFromWatchdog(positions: SharedPositions, work: () => void): void {
  positions.set('longWork', 1);
  try {
    work();
  } finally {
    positions.resetWatchdog();
    positions.set('longWork', 0);
  }
}

/**
 * Fences a writer, which can never acquire its lock again. Fails while it holds the lock or has unfinished work.
 * @returns the sequence number at which the next writer starts; undefined if fencing has failed
 */
export function fenceWriter(positions: SharedPositions): number | undefined {
  const sequence = positions.lockSequence;
  const next = sequence + 2;
  return sequence % 2 === 0 && positions.get('mayMove') === 1 && positions.swapLockSequence(sequence, next)
    ? next
    : undefined;
}

/**
 * Measures from another thread how long a writer has been in one critical section. Its work in SQLite or on the disk cannot be interrupted,
 * and it answers no requests meanwhile. Threads have no common clock, so the time counts from the first observation.
 */
export class WriterWatchdog {
  readonly #positions: SharedPositions;
  readonly #clock: Clock;
  #lastCount = 0;
  #unchangedSinceMs = 0;

  constructor(positions: SharedPositions, clock: Clock) {
    this.#positions = positions;
    this.#clock = clock;
  }

  /** Milliseconds since the current critical section was first observed; 0 if the writer is idle. A compaction counts only on request. */
  stalledMs({ countsLongWork = false } = {}): number {
    // Read the flag before the counter. In the other order, long work that ends in between would be reported as one long stall.
    const isExempt = !countsLongWork && this.#positions.get('longWork') === 1;
    const count = this.#positions.watchdogCount;
    const nowMs = this.#clock.monotonicMs();
    if (count !== this.#lastCount) {
      this.#lastCount = count;
      this.#unchangedSinceMs = nowMs;
    }
    return isExempt || count % 2 === 0 ? 0 : nowMs - this.#unchangedSinceMs;
  }
}
