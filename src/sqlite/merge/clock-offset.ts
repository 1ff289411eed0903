/**
 * The later of two conflicting writes wins by default, so this file estimates the offset between a member's clock and the hub's: a wrong
 * clock must not decide which write is the later one.
 */
import type { SourceRecord } from '../operations/row-changes.ts';

/**
 * How much later it is on the hub than on the clock of a member, in milliseconds. A message arrives after it was sent, so each direction of
 * a round trip gives one bound, however slow it is. Source: Cristian, "Probabilistic clock synchronization", 1989.
 */
export interface OffsetBounds {
  /** When a message of the member has arrived on the hub, minus when it was sent. */
  readonly maxMs: number;
  /** When an answer of the hub was sent, minus when it has arrived on the member. Members of earlier versions do not measure it. */
  readonly minMs?: number | undefined;
}

/** A connection ends when the other side has not answered for this long, in milliseconds, so no message takes longer. */
const maxDelayMs = 30_000;

/** Clocks that differ by less are not corrected, in milliseconds. */
const minOffsetMs = 1000;

/** The part of the difference between two clocks that the delay of messages cannot explain, in milliseconds. */
export function provenClockOffsetMs({ maxMs, minMs = maxMs - maxDelayMs }: OffsetBounds): number {
  // The upper bound is newer, so it counts if a clock was set since the lower one was measured.
  return Math.min(maxMs, Math.max(minMs, 0));
}

/** A record of a member with the time that the hub's clock showed. @param offsetMs how much later it is on the hub */
export function toHubClock(record: SourceRecord, offsetMs: number): SourceRecord {
  const isNegligible = Math.abs(offsetMs) < minOffsetMs;
  return isNegligible ? record : { ...record, timeMs: Math.max(0, Math.floor(record.timeMs + offsetMs)) };
}
