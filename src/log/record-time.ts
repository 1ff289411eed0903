/** Recognizes records whose time is unreliable, because the clock of the primary was not set when it wrote them. */
import type { LogRecord } from './types.ts';

/** 2020-01-01 in milliseconds since 1970. A clock that has lost its time starts earlier, for example in 1970 or 2000. */
const earliestPlausibleTimeMs = 1_577_836_800_000;

/**
 * A `timeCounter` (the logical part of the hybrid logical clock) of at least this value marks a record as undated: it was written at its
 * `timeMs` or at any later time.
 */
export const firstUndatedCounter = 0xff00;

/**
 * Whether a time comes from a clock that was not set.
 * @param referenceMs a time to compare it with; if that is before 2020, too, the result is false
 */
export function isFromUnsetClock(timeMs: number, referenceMs: number): boolean {
  return timeMs < earliestPlausibleTimeMs && referenceMs >= earliestPlausibleTimeMs;
}

/** Whether a record with a time up to `atMs` may have been written later, because the clock was not set. */
export function isUndated({ timeMs, timeCounter }: Pick<LogRecord, 'timeMs' | 'timeCounter'>, atMs: number): boolean {
  return timeCounter >= firstUndatedCounter || isFromUnsetClock(timeMs, atMs);
}
