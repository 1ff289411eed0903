import { QuorateError } from '../errors/interface.ts';
import type { Timers } from '../runtime/interface.ts';
import { OwnUploads } from './own-uploads.ts';
import type { ObjectStore } from './types.ts';

const mebibyte = 1024 * 1024;

/** Size of the log that is uploaded or merged at the same time. */
const maxLogBytes = 64 * mebibyte;

/** Each snapshot that is being uploaded has a thread and a part in memory. */
const maxSnapshots = 4;

/** Number of background reads that start in one iteration of the event loop. Each takes milliseconds of the node's thread. */
const readsPerTick = 1;

interface Waiting {
  readonly amount: number;
  readonly start: () => void;
}

/** A part of a budget, until it is disposed of. */
export interface Share extends Disposable {
  /** Sets the amount that is really used. */
  resize(amount: number): void;
}

/** An amount of something that several tasks share, in the order in which they ask. */
export class Budget {
  readonly #limit: number;
  #used = 0;
  readonly #waiting = new Set<Waiting>();

  constructor(limit: number) {
    this.#limit = limit;
  }

  /** Number of tasks that wait. */
  get waiting(): number {
    return this.#waiting.size;
  }

  /** Waits until the amount is free; more than the limit is given to one task alone. @throws QuorateError CANCELLED */
  async acquire(amount: number, signal?: AbortSignal): Promise<Share> {
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    const entry = { amount, start: resolve };
    const cancel = () => {
      if (this.#waiting.delete(entry)) {
        reject(new QuorateError('CANCELLED', 'the backup has ended'));
        this.#startNext();
      }
    };
    this.#waiting.add(entry);
    signal?.addEventListener('abort', cancel, { once: true });
    if (signal?.aborted) {
      cancel();
    } else {
      this.#startNext();
    }
    try {
      await promise;
    } finally {
      signal?.removeEventListener('abort', cancel);
    }
    return this.#share(amount);
  }

  #share(given: number): Share {
    let amount = given;
    const resize = (next: number) => {
      this.#used += next - amount;
      amount = next;
      this.#startNext();
    };
    return { resize, [Symbol.dispose]: () => resize(0) };
  }

  #startNext(): void {
    for (const entry of this.#waiting) {
      if (this.#used > 0 && this.#used + entry.amount > this.#limit) {
        return;
      }
      this.#waiting.delete(entry);
      this.#used += entry.amount;
      entry.start();
    }
  }
}

export interface StoreLimits {
  /** In bytes. */
  readonly log: Budget;
  /** Number of uploads. */
  readonly snapshots: Budget;
  /** See `awaitReadTurn`. */
  readonly startingReads: Budget;
  readonly ownUploads: OwnUploads;
}

const limits = new WeakMap<ObjectStore, StoreLimits>();

/**
 * What all databases of a node that are backed up to one store share, so that memory does not grow with their number: for example
 * when a server with a thousand databases begins its backups, or when the store was unreachable.
 */
export function limitsOf(store: ObjectStore): StoreLimits {
  const known = limits.get(store) ?? {
    log: new Budget(maxLogBytes),
    snapshots: new Budget(maxSnapshots),
    startingReads: new Budget(readsPerTick),
    ownUploads: new OwnUploads(),
  };
  limits.set(store, known);
  return known;
}

/**
 * Paces the reads that no client waits for. A new primary reads the recent uploads of each database, which are thousands after the failure
 * of a node. All at once, they would delay every answer of the node's thread. A limit on running reads would instead make a distant store slow.
 * @throws QuorateError CANCELLED
 */
export async function awaitReadTurn(store: ObjectStore, timers: Timers, signal: AbortSignal): Promise<void> {
  using _turn = await limitsOf(store).startingReads.acquire(1, signal);
  await timers.sleep(0);
}
