/**
 * Fails a statement on the writer when it reads a counter whose value is unknown.
 *
 * The text of a statement cannot tell that: a default may go unused, and a trigger may read what the statement itself has just set. So an
 * unknown counter gets a sentinel value before the statement runs, and its function fails if it finds that value.
 */
import type { DatabaseSync, StatementSync } from 'node:sqlite';
import type { CounterName } from '../driver/types.ts';
import { unknownCounterError, unknownCounterOf } from '../statements/connection-counters.ts';

/** No table is expected to have this rowid, so a statement that leaves it in place has inserted no row. */
export const sentinelRowid = -0x71c3_9a5e_04b7_d26fn;

/**
 * `changes()` can only be set by changing that many rows, and a trigger may change as many by chance. A statement that finds the cheap
 * sentinel therefore runs again with the improbable one.
 */
const sentinelChanges = { cheap: 97, improbable: 10_007 } as const;

const none: readonly CounterName[] = [];

/** Watches the calls of the counter functions on one connection. */
export class UnknownCounterGuard {
  readonly #db: DatabaseSync;
  /** The functions of the connection refer to this, and not to the guard, which would keep the connection from being collected. */
  readonly #watch = { names: none, changes: sentinelChanges.cheap as number };
  #hasReplacedFunctions = false;

  constructor(db: DatabaseSync) {
    this.#db = db;
  }

  /** The value that stands for an unknown `changes()`. */
  get sentinelChanges(): number {
    return this.#watch.changes;
  }

  /** Call this before the first attempt of each statement. */
  beginStatement(): void {
    this.#watch.changes = sentinelChanges.cheap;
  }

  /** Whether a failed statement should run again, because it may have found the sentinel by chance. */
  wantsRetry(error: unknown): boolean {
    const isDoubtful = unknownCounterOf(error) === 'changes' && this.#watch.changes === sentinelChanges.cheap;
    this.#watch.changes = isDoubtful ? sentinelChanges.improbable : this.#watch.changes;
    return isDoubtful;
  }

  /** Runs a statement that must not read these counters, which have their sentinels. */
  watching<Result>(names: readonly CounterName[], run: () => Result): Result {
    if (!this.#hasReplacedFunctions && names.some((name) => name !== 'total_changes')) {
      replaceFunctions(this.#db, this.#watch);
      this.#hasReplacedFunctions = true;
    }
    const outer = this.#watch.names;
    this.#watch.names = names;
    try {
      return run();
    } finally {
      this.#watch.names = outer;
    }
  }

  /** Runs a statement of Quorate, which may read the sentinels. */
  unwatched<Result>(run: () => Result): Result {
    return this.watching(none, run);
  }

  /** Returns the check for the function that stands for `total_changes()`. No statement makes an unknown total known. */
  createTotalCheck(): () => void {
    const watch = this.#watch;
    return () => refuseIfWatched(watch, 'total_changes');
  }
}

interface Watch {
  readonly names: readonly CounterName[];
  readonly changes: number;
}

function refuseIfWatched({ names }: Watch, name: CounterName): void {
  if (names.includes(name)) {
    throw unknownCounterError(name);
  }
}

/** SQLite's own functions are faster, so a connection keeps them until a statement may read an unknown counter. */
function replaceFunctions(db: DatabaseSync, watch: Watch): void {
  // The result of any statement has the current values of the connection, also while another one runs.
  const probe: StatementSync = db.prepare('SELECT 1', { readBigInts: true });
  db.function('changes', () => {
    const { changes } = probe.run();
    if (changes === BigInt(watch.changes)) {
      refuseIfWatched(watch, 'changes');
    }
    return changes;
  });
  db.function('last_insert_rowid', () => {
    const { lastInsertRowid } = probe.run();
    if (lastInsertRowid === sentinelRowid) {
      refuseIfWatched(watch, 'last_insert_rowid');
    }
    return lastInsertRowid;
  });
}
