/** Formats durations for the texts of events in the history of a node. */
const secondMs = 1_000;
const minuteMs = 60 * secondMs;

/** A duration in a sentence: `367 ms`, `1.5 s`, `12 min`. */
export function shortDurationText(ms: number): string {
  if (ms < secondMs) {
    return `${Math.round(ms)} ms`;
  }
  return ms < 2 * minuteMs ? `${Math.round(ms / 100) / 10} s` : `${Math.round(ms / minuteMs)} min`;
}
