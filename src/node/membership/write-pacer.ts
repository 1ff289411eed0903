/**
 * Keeps the node's thread responsive when clients send more writes than it can handle.
 *
 * The event loop handles everything that has arrived before it runs its timers again. Under overload, each round therefore takes longer
 * than the one before, until the renewal of the lease comes too late; then all writes fail, and their retries add to the load. Instead,
 * only so many writes start between two ticks of a timer, and the others wait in order. The number is halved when that timer is late, and
 * grows again while it is on time. A node that keeps up never makes a write wait.
 *
 * A queue absorbs a burst. Under lasting overload it only grows, and keeps all writes slow long after the load has ended. So a queue that has
 * not been empty for a while refuses the writes that would wait long, on arrival where it can tell.
 * Source: Maurer, "Fail at Scale", 2015, on controlled delay.
 */
import { writeAbandonedError } from '../../database/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import { type Runtime, Schedule } from '../../runtime/interface.ts';

const tickMs = 10;

/** Thresholds for the delay of the timer in milliseconds: up to `growUpTo`, the limit on writes grows; beyond `shrinkAbove`, it shrinks. */
const timerDelayMs = { growUpTo: 30, shrinkAbove: 80 } as const;

/** Limits of the number of writes that start between two ticks. */
const writesPerTick = { min: 4, max: 100_000 } as const;

const limitGrowthFactor = 1.1;

/** When writes have had to wait for `afterMs` without a break, those that have waited longer than `maxWaitMs` are refused. */
const loadShedding = { afterMs: 20_000, maxWaitMs: 1_000 } as const;

interface WaitingWrite {
  /** By the monotonic clock. */
  readonly sinceMs: number;
  /** Aborts when its client has given up. */
  readonly signal: AbortSignal | undefined;
  readonly start: () => void;
  readonly refuse: (error: QuorateError) => void;
}

/** Throttles writes by the delay of the event loop. Its queue is bounded by the node's limits on requests. */
export class WritePacer {
  readonly #runtime: Pick<Runtime, 'clock' | 'timers'>;
  readonly #schedule: Schedule;
  #waitingWrites: WaitingWrite[] = [];
  /** When the queue was last empty, by the monotonic clock. */
  #queueEmptyAtMs = 0;
  #writesPerTickLimit: number = writesPerTick.max;
  /** Writes that have started since the last tick. */
  #startedThisTick = 0;
  #lastTickMs = tickMs;

  constructor(runtime: Pick<Runtime, 'clock' | 'timers'>) {
    this.#runtime = runtime;
    this.#schedule = new Schedule(runtime.timers);
  }

  /**
   * Starts a write at once, or queues it if the limit of this tick is reached.
   * @throws QuorateError OVERLOADED; QUERY_STOPPED if the signal aborts while the write waits
   */
  run<T>(start: () => Promise<T>, signal?: AbortSignal): Promise<T> {
    if (this.#startedThisTick >= this.#writesPerTickLimit) {
      return this.#enqueue(signal).then(start);
    }
    this.#countStart();
    return start();
  }

  #enqueue(signal: AbortSignal | undefined): Promise<void> {
    const sinceMs = this.#runtime.clock.monotonicMs();
    if (this.#waitingWrites.length === 0) {
      this.#queueEmptyAtMs = sinceMs;
    }
    const expectedWaitMs = Math.floor(this.#waitingWrites.length / this.#writesPerTickLimit) * this.#lastTickMs;
    if (this.#isShedding(sinceMs) && expectedWaitMs > loadShedding.maxWaitMs) {
      return Promise.reject(overloadedError());
    }
    return new Promise((start, refuse) => this.#waitingWrites.push({ sinceMs, signal, start, refuse }));
  }

  #countStart(): void {
    this.#startedThisTick += 1;
    if (this.#startedThisTick === 1) {
      const dueMs = this.#runtime.clock.monotonicMs() + tickMs;
      this.#schedule.after(tickMs, () => this.#tick(this.#runtime.clock.monotonicMs() - dueMs));
    }
  }

  #tick(delayMs: number): void {
    if (delayMs > timerDelayMs.shrinkAbove) {
      this.#writesPerTickLimit = Math.max(writesPerTick.min, Math.floor(this.#startedThisTick / 2));
    } else if (delayMs <= timerDelayMs.growUpTo) {
      this.#writesPerTickLimit = Math.min(writesPerTick.max, Math.ceil(this.#writesPerTickLimit * limitGrowthFactor));
    }
    this.#startedThisTick = 0;
    this.#lastTickMs = tickMs + delayMs;
    this.#refuseWhere(({ signal }) => signal?.aborted === true, writeAbandonedError);
    this.#shedLoad();
    for (const { start } of this.#waitingWrites.splice(0, this.#writesPerTickLimit)) {
      this.#countStart();
      start();
    }
  }

  #isShedding(nowMs: number): boolean {
    return nowMs - this.#queueEmptyAtMs >= loadShedding.afterMs;
  }

  #shedLoad(): void {
    const nowMs = this.#runtime.clock.monotonicMs();
    if (this.#isShedding(nowMs)) {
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
