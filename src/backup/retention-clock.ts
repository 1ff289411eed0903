/**
 * Decides what is old enough to expire, whatever the clock of the machine shows. That clock can be wrong in both directions, for any time,
 * and from the start of the process. So age is counted in *observed time*: that of the monotonic clock while the node runs, and short
 * pauses between its runs.
 */
import * as v from 'valibot';
import { OptionalFile, type Runtime } from '../runtime/interface.ts';

/** A larger difference between the two clocks counts as a jump, in milliseconds. */
const maxDriftMs = 60_000;

/** The longest pause between two runs that counts, as a part of the retention. A longer one looks like a clock that is ahead. */
const maxPauseShare = 1 / 20;

/** Time between two writes of the file, in milliseconds. What a crash loses of the observed time counts as a pause. */
const saveIntervalMs = 60 * 60_000;

/** Number of jumps that are remembered. Nothing expires that may be older than the first of them. */
const maxReadings = 1_000;

/** What the clock of the machine showed after some observed time. Both are milliseconds. */
const readingSchema = v.object({ observedMs: v.number(), wallMs: v.number() });

type Reading = v.InferOutput<typeof readingSchema>;

const historySchema = v.object({ jumps: v.array(readingSchema), last: readingSchema });

/** Where the observations outlast the process. */
interface ClockStorage {
  readonly path: string;
  readonly retentionMs: number;
}

/** See the top of this file. */
export class RetentionClock {
  readonly #runtime: Runtime;
  readonly #file: OptionalFile<v.InferOutput<typeof historySchema>> | undefined;
  /** The first reading, and the first one after each jump. */
  #jumps: readonly Reading[];
  /** The observed time minus the monotonic clock. */
  readonly #offsetMs: number;
  #savedAtMs = Number.NEGATIVE_INFINITY;

  /** @param storage without it, only this process counts */
  constructor(runtime: Runtime, storage?: ClockStorage) {
    const { clock } = runtime;
    const parse = (value: unknown): v.InferOutput<typeof historySchema> => v.parse(historySchema, value);
    this.#runtime = runtime;
    this.#file = storage && new OptionalFile({ runtime, path: storage.path, subject: 'the age of backups', parse });
    const { jumps = [], last = { observedMs: 0, wallMs: clock.nowMs() } } = this.#file?.read() ?? {};
    const pauseMs = clock.nowMs() - last.wallMs;
    const isShort = pauseMs > 0 && pauseMs <= (storage?.retentionMs ?? 0) * maxPauseShare;
    this.#offsetMs = last.observedMs + (isShort ? pauseMs : 0) - clock.monotonicMs();
    this.#jumps = jumps;
    this.#read();
  }

  /** Call this after each upload, so that no time in a backup comes from a jump that went unnoticed. */
  observe(): void {
    const last = this.#read();
    if (last.observedMs - this.#savedAtMs >= saveIntervalMs) {
      this.#savedAtMs = last.observedMs;
      this.#file?.write({ jumps: [...this.#jumps], last });
    }
  }

  #read(): Reading {
    const { clock } = this.#runtime;
    const now = { observedMs: clock.monotonicMs() + this.#offsetMs, wallMs: clock.nowMs() };
    const latest = this.#jumps.at(-1);
    if (latest === undefined || Math.abs(now.wallMs - wallMsAt(latest, now.observedMs)) > maxDriftMs) {
      this.#jumps = [...this.#jumps, now].slice(-maxReadings);
      this.#savedAtMs = Number.NEGATIVE_INFINITY;
    }
    return now;
  }

  /**
   * The earliest time that this machine's clock has shown during the last `ageMs`, in milliseconds since 1970. Whatever has an earlier time
   * is older than that. It is 0 while less time than `ageMs` was observed, unless another clock confirms the age.
   * @param otherClockMs the time of an independent clock, such as that of the store
   */
  cutoffMs(ageMs: number, otherClockMs: number | undefined): number {
    const now = this.#read();
    const fromMs = now.observedMs - ageMs;
    const index = this.#jumps.findLastIndex(({ observedMs }) => observedMs <= fromMs);
    const [first, ...later] = this.#jumps.slice(Math.max(index, 0));
    if (first === undefined || (index < 0 && otherClockMs === undefined)) {
      return 0;
    }
    const clockMs = Math.min(now.wallMs, otherClockMs ?? now.wallMs);
    return Math.min(clockMs - ageMs, wallMsAt(first, fromMs), ...later.map(({ wallMs }) => wallMs));
  }
}

/** What the clock shows at another observed time, if it does not jump. */
function wallMsAt(reading: Reading, observedMs: number): number {
  return reading.wallMs + observedMs - reading.observedMs;
}
