/**
 * Keeps the node's thread responsive when clients send more writes than it can handle.
 *
 * The event loop handles everything that has arrived before it runs its timers again. Under overload, each round therefore takes longer
 * than the one before, until the renewal of the lease comes too late; then all writes fail, and their retries add to the load. Instead,
 * only so many writes start between two ticks of a timer, and the others wait in order. The number is halved when that timer is late, and
 * grows again while it is on time. A node that keeps up never makes a write wait.
 *
 * A queue absorbs a burst. Under lasting overload it only grows, and keeps all writes slow long after the load has ended. So a node that has
 * been overloaded for a while refuses the writes that would wait long, on arrival where it can tell. Writes also wait after their start, for
 * the writer, the replicas or the primary, so a database then gets no more while it has one that started long ago.
 * Source: Maurer, "Fail at Scale", 2015, on controlled delay.
 */
import { writeAbandonedError } from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import { type Runtime, Schedule } from '../../../runtime/interface.ts';

const tickMs = 10;

/** Thresholds for the delay of the timer in milliseconds: up to `growUpTo`, the limit on writes grows; beyond `shrinkAbove`, it shrinks. */
const timerDelayMs = { growUpTo: 30, shrinkAbove: 80 } as const;

/** Limits of the number of writes that start between two ticks. */
const writesPerTick = { min: 4, max: 100_000 } as const;

const limitGrowthFactor = 1.1;

/**
 * An overload begins when a write has to wait. When it has lasted for `afterMs`, writes that would wait longer than `maxWaitMs` are refused.
 * It ends when the thread has kept up for `calmMs`. An empty queue proves too little, because refusals empty it, too.
 */
const loadShedding = { afterMs: 20_000, maxWaitMs: 1_000, calmMs: 3_000 } as const;

interface PacedWrite {
  readonly database: string;
  /** Aborts when its client has given up. */
  readonly signal?: AbortSignal | undefined;
}

interface Overload {
  /** By the monotonic clock. */
  readonly sinceMs: number;
  /** The duration of the punctual ticks since a write last had to wait. */
  calmMs: number;
}

interface WaitingWrite {
  /** By the monotonic clock. */
  readonly sinceMs: number;
  /** Aborts when its client has given up. */
  readonly signal: AbortSignal | undefined;
  readonly start: () => void;
  readonly refuse: (error: QuorateError) => void;
}

/** Throttles writes by the delay of the event loop. Its queue is bounded by the node's limits on requests. */
export class WritePacer implements Disposable {
  readonly #runtime: Pick<Runtime, 'clock' | 'timers'>;
  readonly #schedule: Schedule;
  #waitingWrites: WaitingWrite[] = [];
  #overload: Overload | undefined;
  /** The unanswered writes that have started during an overload, by database, the oldest first. */
  readonly #runningWrites = new Map<string, Set<{ readonly startMs: number }>>();
  #writesPerTickLimit: number = writesPerTick.max;
  /** Writes that have started since the last tick. */
  #startedThisTick = 0;
  #lastTickMs = tickMs;
  #isTickPending = false;
  #isDisposed = false;

  constructor(runtime: Pick<Runtime, 'clock' | 'timers'>) {
    this.#runtime = runtime;
    this.#schedule = new Schedule(runtime.timers);
  }

  /**
   * Starts a write at once, or queues it if the limit of this tick is reached.
   * @throws QuorateError OVERLOADED; QUERY_STOPPED if the signal aborts while the write waits
   */
  run<T>(start: () => Promise<T>, { database, signal }: PacedWrite): Promise<T> {
    if (this.#isShedding && this.#expectedWaitMs(database) > loadShedding.maxWaitMs) {
      return Promise.reject(overloadedError());
    }
    if (this.#startedThisTick >= this.#writesPerTickLimit) {
      return this.#enqueue(signal).then(() => this.#runTracked(database, start));
    }
    this.#countStart();
    return this.#overload === undefined ? start() : this.#runTracked(database, start);
  }

  /** Writes that wait still start, but no timer waits for the end of an overload. */
  [Symbol.dispose](): void {
    this.#isDisposed = true;
  }

  get #nowMs(): number {
    return this.#runtime.clock.monotonicMs();
  }

  get #isShedding(): boolean {
    return this.#overload !== undefined && this.#nowMs - this.#overload.sinceMs >= loadShedding.afterMs;
  }

  #expectedWaitMs(database: string): number {
    const queuedMs = Math.floor(this.#waitingWrites.length / this.#writesPerTickLimit) * this.#lastTickMs;
    const [oldest] = this.#runningWrites.get(database) ?? [];
    return Math.max(queuedMs, oldest === undefined ? 0 : this.#nowMs - oldest.startMs);
  }

  #enqueue(signal: AbortSignal | undefined): Promise<void> {
    const sinceMs = this.#nowMs;
    this.#overload ??= { sinceMs, calmMs: 0 };
    return new Promise((start, refuse) => this.#waitingWrites.push({ sinceMs, signal, start, refuse }));
  }

  async #runTracked<T>(database: string, start: () => Promise<T>): Promise<T> {
    const write = { startMs: this.#nowMs };
    const running = this.#runningWrites.get(database) ?? new Set();
    this.#runningWrites.set(database, running.add(write));
    try {
      return await start();
    } finally {
      running.delete(write);
      if (running.size === 0) {
        this.#runningWrites.delete(database);
      }
    }
  }

  #countStart(): void {
    this.#startedThisTick += 1;
    this.#requestTick();
  }

  #requestTick(): void {
    if (!this.#isTickPending) {
      this.#isTickPending = true;
      const dueMs = this.#nowMs + tickMs;
      this.#schedule.after(tickMs, () => this.#tick(this.#nowMs - dueMs));
    }
  }

  #tick(delayMs: number): void {
    this.#isTickPending = false;
    if (delayMs > timerDelayMs.shrinkAbove) {
      this.#writesPerTickLimit = Math.max(writesPerTick.min, Math.floor(this.#startedThisTick / 2));
    } else if (delayMs <= timerDelayMs.growUpTo) {
      this.#writesPerTickLimit = Math.min(writesPerTick.max, Math.ceil(this.#writesPerTickLimit * limitGrowthFactor));
    }
    this.#startedThisTick = 0;
    this.#lastTickMs = tickMs + delayMs;
    this.#followOverload(delayMs);
    this.#refuseWhere(({ signal }) => signal?.aborted === true, writeAbandonedError);
    this.#shedLoad();
    for (const { start } of this.#waitingWrites.splice(0, this.#writesPerTickLimit)) {
      this.#countStart();
      start();
    }
  }

  /** The timer keeps running during an overload, because only it can tell a thread without writes from one that is starved. */
  #followOverload(delayMs: number): void {
    const overload = this.#overload;
    if (overload === undefined) {
      return;
    }
    if (this.#waitingWrites.length > 0) {
      overload.calmMs = 0;
    } else if (delayMs <= timerDelayMs.growUpTo) {
      overload.calmMs += this.#lastTickMs;
    }
    if (overload.calmMs >= loadShedding.calmMs || this.#isDisposed) {
      this.#overload = undefined;
    } else {
      this.#requestTick();
    }
  }

  #shedLoad(): void {
    if (this.#isShedding) {
      const nowMs = this.#nowMs;
      this.#refuseWhere(({ sinceMs }) => nowMs - sinceMs > loadShedding.maxWaitMs, overloadedError);
    }
  }

  #refuseWhere(isRefused: (write: WaitingWrite) => boolean, newError: () => QuorateError): void {
    const refused = this.#waitingWrites.filter(isRefused);
    if (refused.length > 0) {
      this.#waitingWrites = this.#waitingWrites.filter((write) => !isRefused(write));
      const error = newError();
      for (const { refuse } of refused) {
        refuse(error);
      }
    }
  }
}

function overloadedError(): QuorateError {
  return new QuorateError('OVERLOADED', 'this node gets more writes than it can handle; nothing was written', {
    hint: 'Retry in a moment. If it lasts, send fewer writes, or give the node more processor time.',
  });
}
