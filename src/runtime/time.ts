import { QuorateError } from '../errors/interface.ts';
import type { Clock, Random, Timer, Timers } from './types.ts';

/** Longest time between two looks at the wall clock, in milliseconds: it may be changed, and the machine may sleep. */
const longestWaitMs = 60_000;

/**
 * What an object does later: timers that replace each other, repeated work and pauses. All of it ends with the object, and so does
 * work that follows `signal`. Objects with several timers give them names.
 */
export class Schedule implements Disposable {
  readonly #timers: Timers;
  readonly #waiting = new Map<string, Timer>();
  /** Created on first use, because aborting is slow, and a schedule may last for one request only. */
  #stop: AbortController | undefined;
  #hasEnded = false;

  constructor(timers: Timers) {
    this.#timers = timers;
  }

  /** Aborted when the object ends. */
  get signal(): AbortSignal {
    this.#stop ??= new AbortController();
    if (this.#hasEnded && !this.#stop.signal.aborted) {
      this.#stop.abort();
    }
    return this.#stop.signal;
  }

  get hasEnded(): boolean {
    return this.#hasEnded;
  }

  /** Runs `action` once after `delayMs`, instead of what was waiting under this name. */
  after(delayMs: number, action: () => void, name = ''): void {
    this.cancel(name);
    this.within(delayMs, action, name);
  }

  /** The same, unless something is waiting under this name already. */
  within(delayMs: number, action: () => void, name = ''): void {
    if (!this.#waiting.has(name) && !this.hasEnded) {
      const run = () => {
        this.#waiting.delete(name);
        action();
      };
      this.#waiting.set(name, this.#timers.after(delayMs, run));
    }
  }

  /** Runs `action` once at a time of the wall clock, in milliseconds since 1970, instead of what was waiting under this name. */
  at(clock: Clock, atMs: number, action: () => void, name = ''): void {
    const look = () => (clock.nowMs() < atMs ? this.at(clock, atMs, action, name) : action());
    this.after(Math.min(Math.max(0, atMs - clock.nowMs()), longestWaitMs), look, name);
  }

  /** Runs `action` every `intervalMs` until it returns false; does nothing if it runs already. */
  every(intervalMs: number, action: () => unknown, name = ''): void {
    const run = () => {
      if (action() !== false) {
        this.every(intervalMs, action, name);
      }
    };
    this.within(intervalMs, run, name);
  }

  cancel(name = ''): void {
    this.#waiting.get(name)?.cancel();
    this.#waiting.delete(name);
  }

  /** Waits for `delayMs`. Resolves with false as soon as the object ends. */
  async pause(delayMs: number): Promise<boolean> {
    return await this.#timers.sleep(delayMs, this.signal).then(
      () => true,
      () => false,
    );
  }

  [Symbol.dispose](): void {
    this.#hasEnded = true;
    this.#stop?.abort();
    for (const name of this.#waiting.keys()) {
      this.cancel(name);
    }
  }
}

/** Waits for a promise with a time limit in milliseconds. The promise itself is not cancelled. @throws what `late` returns */
export function inTime<T>(timers: Timers, limitMs: number, promise: Promise<T>, late: () => Error): Promise<T> {
  return new Promise<T>((resolve, reject) => {
    const timer = timers.after(limitMs, () => reject(late()));
    promise.then(
      (value) => {
        timer.cancel();
        resolve(value);
      },
      (error: unknown) => {
        timer.cancel();
        reject(error);
      },
    );
  });
}

/** The same for an answer that should be there by then. @throws QuorateError UNAVAILABLE */
export function answerInTime<T>(timers: Timers, limitMs: number, what: string, answer: Promise<T>): Promise<T> {
  const late = () => new QuorateError('UNAVAILABLE', `${what} took longer than ${Math.round(limitMs)} ms`);
  return inTime(timers, limitMs, answer, late);
}

/** Checks a condition every `tickMs` milliseconds until it holds. Returns false if it does not within `limitMs`. */
export async function holdsInTime(
  { clock, timers }: { readonly clock: Clock; readonly timers: Timers },
  { limitMs, tickMs }: { readonly limitMs: number; readonly tickMs: number },
  condition: () => boolean,
): Promise<boolean> {
  const endMs = clock.monotonicMs() + limitMs;
  while (!condition()) {
    if (clock.monotonicMs() > endMs) {
      return false;
    }
    await timers.sleep(tickMs);
  }
  return true;
}

export interface Backoff {
  /** Delay before the next attempt, in milliseconds. Grows with each call. */
  nextDelayMs(): number;
  /** Call this after a success. The next delay is the initial one again. */
  reset(): void;
}

/**
 * Exponential backoff with jitter: each delay is random between half the current step and the whole step. The step doubles up
 * to `maxMs`.
 * Source: Marc Brooker, "Exponential Backoff And Jitter", AWS Architecture Blog, 2015.
 */
export function createBackoff(random: Random, initialMs: number, maxMs: number): Backoff {
  let stepMs = initialMs;
  return {
    nextDelayMs() {
      const delayMs = stepMs / 2 + (random.next() * stepMs) / 2;
      stepMs = Math.min(stepMs * 2, maxMs);
      return delayMs;
    },
    reset() {
      stepMs = initialMs;
    },
  };
}

/** Formats milliseconds since 1970 as ISO 8601, such as 2026-01-31T12:00:00.000Z. */
export function isoTime(timeMs: number): string {
  return new Date(timeMs).toISOString();
}
