import type { Clock } from '../runtime/interface.ts';

const minuteMs = 60_000;
const dayMs = 24 * 60 * minuteMs;

/** Rates are taken over this many minutes. */
const windowMinutes = 60;

/** The price classes of S3: `write` is PUT and LIST, `read` is GET. Deletions are free. */
export type RequestClass = 'write' | 'read';

/** How many requests a day a node sends to a store, at its recent rate. */
export interface RequestRates {
  readonly writesPerDay: number;
  readonly readsPerDay: number;
  /** The time over which they were counted, in milliseconds. */
  readonly windowMs: number;
}

/** Counts the requests of the last hour. */
export class RequestMeter {
  readonly #clock: Clock;
  readonly #startedAtMs: number;
  /** By the number of the minute since the start, oldest first. */
  readonly #counts = new Map<number, Record<RequestClass, number>>();

  constructor(clock: Clock) {
    this.#clock = clock;
    this.#startedAtMs = clock.monotonicMs();
  }

  count(kind: RequestClass): void {
    const minute = Math.floor(this.#dropOldMinutes() / minuteMs);
    const counts = this.#counts.get(minute) ?? { write: 0, read: 0 };
    counts[kind] += 1;
    this.#counts.set(minute, counts);
  }

  rates(): RequestRates {
    const elapsedMs = this.#dropOldMinutes();
    const windowMs = Math.max(1, Math.round(elapsedMs - firstMinuteAt(elapsedMs) * minuteMs));
    const perDay = (kind: RequestClass) =>
      Math.round((dayMs / windowMs) * [...this.#counts.values()].reduce((sum, counts) => sum + counts[kind], 0));
    return { writesPerDay: perDay('write'), readsPerDay: perDay('read'), windowMs };
  }

  /** Returns the milliseconds since the start. */
  #dropOldMinutes(): number {
    const elapsedMs = this.#clock.monotonicMs() - this.#startedAtMs;
    for (const minute of this.#counts.keys()) {
      if (minute >= firstMinuteAt(elapsedMs)) {
        break;
      }
      this.#counts.delete(minute);
    }
    return elapsedMs;
  }
}

/** The requests of the start say little about a day, so the first minute is left out as soon as a second one is complete. */
function firstMinuteAt(elapsedMs: number): number {
  const minute = Math.floor(elapsedMs / minuteMs);
  return Math.max(minute < 2 ? 0 : 1, minute - windowMinutes);
}
