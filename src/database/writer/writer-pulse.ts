import type { Clock, Timers } from '../../runtime/interface.ts';
import type { SharedPositions } from './shared-positions.ts';

/**
 * Counts the starts and ends of a writer's turns in shared memory: the number is odd while the writer is busy. It
 * writes to the database file only then, which short reads rely on. Nothing runs any more when another thread has taken over the
 * database.
 */
export class WriterLock {
  readonly #positions: SharedPositions;
  readonly #mayMove: () => boolean;
  readonly #onTurn: () => void;
  #isHeld = false;
  /** The number after the last turn. */
  #sequence: number;

  /**
   * @param sequence the number at which this writer starts
   * @param mayMove whether everything that was begun is finished, so that another thread could continue
   * @param onLock called when a turn begins
   */
  constructor(positions: SharedPositions, sequence = 0, mayMove = () => false, onLock = () => {}) {
    this.#positions = positions;
    this.#sequence = sequence;
    this.#mayMove = mayMove;
    this.#onTurn = onLock;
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
    this.#onTurn();
    let mayMove = false;
    try {
      action();
      mayMove = this.#mayMove();
    } finally {
      this.#positions.set('mayMove', Number(mayMove));
      this.#sequence = this.#positions.releaseWriterLock();
      this.#isHeld = false;
    }
  }

  /** Whether another thread has taken over the database. */
  get hasMoved(): boolean {
    return !this.#isHeld && this.#positions.lockSequence !== this.#sequence;
  }

  /** Timers whose actions are counted, too. */
  guardTimers(timers: Timers): Timers {
    return {
      after: (delayMs, action) => timers.after(delayMs, () => this.run(action)),
      sleep: (delayMs, signal) => timers.sleep(delayMs, signal),
    };
  }
}

/**
 * Runs work on a whole database, such as a compaction, which may take minutes without being stalled. What follows counts as a new
 * turn.
 */
export function duringLongWork(positions: SharedPositions, work: () => void): void {
  positions.set('longWork', 1);
  try {
    work();
  } finally {
    positions.resetWatchdog();
    positions.set('longWork', 0);
  }
}

/**
 * Takes a database from its writer, which cannot begin another turn afterwards. Fails during a turn, and while something that was
 * begun is not finished.
 * @returns the number of turns at which the next writer starts
 */
export function fenceWriter(positions: SharedPositions): number | undefined {
  const sequence = positions.lockSequence;
  const next = sequence + 2;
  return sequence % 2 === 0 && positions.get('mayMove') === 1 && positions.swapLockSequence(sequence, next) ? next : undefined;
}

/**
 * Measures from another thread how long a writer has been busy with one turn. Its work in SQLite or on the disk cannot be
 * interrupted, and it answers no requests meanwhile. Threads have no common clock, so the time counts from the first observation.
 */
export class WriterWatchdog {
  readonly #positions: SharedPositions;
  readonly #clock: Clock;
  #seenCount = 0;
  #sinceMs = 0;

  constructor(positions: SharedPositions, clock: Clock) {
    this.#positions = positions;
    this.#clock = clock;
  }

  /**
   * Milliseconds since the current turn was first observed; 0 if the writer is idle, and during long work unless that counts.
   */
  stalledMs({ countsLongWork = false } = {}): number {
    // Read this before the turns: long work ends with a new turn.
    const isExempt = !countsLongWork && this.#positions.get('longWork') === 1;
    const count = this.#positions.watchdogCount;
    const nowMs = this.#clock.monotonicMs();
    if (count !== this.#seenCount) {
      this.#seenCount = count;
      this.#sinceMs = nowMs;
    }
    return isExempt || count % 2 === 0 ? 0 : nowMs - this.#sinceMs;
  }
}
