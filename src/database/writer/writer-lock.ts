/**
 * The lock under which the writer of a database works, and the fencing and the watchdog that are built on it. All use one counter in shared
 * memory (`SharedPositions`), which is odd while the writer is in a critical section. Fencing lets the node move an idle writer away from a
 * thread that is stuck; see data-threads.ts.
 */
import { assertInvariant } from '../../errors/interface.ts';
import type { Timers } from '../../runtime/interface.ts';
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
