import process from 'node:process';
import type { SeriesResponse } from '../../proto/interface.ts';
import { type Runtime, Schedule, tryMeasuring } from '../../runtime/interface.ts';

/** Interval of the samples in milliseconds, and their number: an hour. */
const intervalMs = 10_000;
const maxSamples = 360;

/** What is measured of a node at one moment. Counts grow from the start. */
export interface NodeState {
  readonly writes: number;
  readonly reads: number;
  /** The lag of the replica that is furthest behind. */
  readonly lagMs: number;
  readonly freeDiskBytes: number;
}

type Sample = Omit<
  { [Name in keyof SeriesResponse]: SeriesResponse[Name] extends number[] ? number : never },
  'untilMs' | 'intervalMs'
>;

/**
 * Keeps time series of a node's load for the last hour, for people without a monitoring system. The cost does not depend on the number of
 * databases.
 */
export class NodeSeries implements Disposable {
  readonly #runtime: Pick<Runtime, 'clock' | 'timers' | 'logger'>;
  readonly #sample: () => NodeState;
  readonly #schedule: Schedule;
  readonly #samples: Sample[] = [];
  #last: Pick<NodeState, 'writes' | 'reads'> & { readonly atMs: number; readonly cpuMs: number };
  #untilMs = 0;

  /** @param look measures the node now */
  constructor(runtime: Pick<Runtime, 'clock' | 'timers' | 'logger'>, sample: () => NodeState) {
    this.#runtime = runtime;
    this.#sample = sample;
    this.#schedule = new Schedule(runtime.timers);
    this.#last = { writes: 0, reads: 0, atMs: runtime.clock.monotonicMs(), cpuMs: cpuMs() };
    this.#schedule.every(intervalMs, () =>
      tryMeasuring(runtime.logger, 'the load of this node', () => this.#measure()),
    );
  }

  #measure(): void {
    const { clock } = this.#runtime;
    const { writes, reads, lagMs, freeDiskBytes } = this.#sample();
    const now = { writes, reads, atMs: clock.monotonicMs(), cpuMs: cpuMs() };
    const last = this.#last;
    const seconds = (now.atMs - last.atMs) / 1_000;
    this.#samples.push({
      writesPerSecond: rounded((writes - last.writes) / seconds),
      readsPerSecond: rounded((reads - last.reads) / seconds),
      lagMs: Math.round(lagMs),
      cpuPercent: rounded((now.cpuMs - last.cpuMs) / seconds / 10),
      memoryBytes: process.memoryUsage.rss(),
      freeDiskBytes,
    });
    if (this.#samples.length > maxSamples) {
      this.#samples.shift();
    }
    this.#last = now;
    this.#untilMs = Math.round(clock.nowMs());
  }

  read(): SeriesResponse {
    const of = (name: keyof Sample) => this.#samples.map((sample) => sample[name]);
    return {
      untilMs: this.#untilMs,
      intervalMs,
      writesPerSecond: of('writesPerSecond'),
      readsPerSecond: of('readsPerSecond'),
      lagMs: of('lagMs'),
      cpuPercent: of('cpuPercent'),
      memoryBytes: of('memoryBytes'),
      freeDiskBytes: of('freeDiskBytes'),
    };
  }

  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
  }
}

/** Processor time of this process with all its threads. */
function cpuMs(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1_000;
}

function rounded(value: number): number {
  return Math.round(value * 10) / 10;
}
