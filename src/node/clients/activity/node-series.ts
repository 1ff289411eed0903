import process from 'node:process';
import type { SeriesResponse } from '../../../proto/interface.ts';
import { type Runtime, Schedule, tryMeasuring } from '../../../runtime/interface.ts';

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
  readonly #sampleNode: () => NodeState;
  readonly #schedule: Schedule;
  readonly #samples: Sample[] = [];
  #previousCounters: Pick<NodeState, 'writes' | 'reads'> & { readonly atMs: number; readonly cpuMs: number };
  #lastSampleAtMs = 0;

  /** @param sample measures the node now */
  constructor(runtime: Pick<Runtime, 'clock' | 'timers' | 'logger'>, sample: () => NodeState) {
    this.#runtime = runtime;
    this.#sampleNode = sample;
    this.#schedule = new Schedule(runtime.timers);
    this.#previousCounters = { writes: 0, reads: 0, atMs: runtime.clock.monotonicMs(), cpuMs: cpuMs() };
    // `tryMeasuring` logs a failure instead of throwing it, which in a timer would end the process.
    this.#schedule.every(intervalMs, () =>
      tryMeasuring(runtime.logger, 'the load of this node', () => this.#measure()),
    );
  }

  #measure(): void {
    const { clock } = this.#runtime;
    const { writes, reads, lagMs, freeDiskBytes } = this.#sampleNode();
    const now = { writes, reads, atMs: clock.monotonicMs(), cpuMs: cpuMs() };
    const last = this.#previousCounters;
    const seconds = (now.atMs - last.atMs) / 1_000;
    this.#samples.push({
      writesPerSecond: roundToTenths((writes - last.writes) / seconds),
      readsPerSecond: roundToTenths((reads - last.reads) / seconds),
      lagMs: Math.round(lagMs),
      cpuPercent: roundToTenths((now.cpuMs - last.cpuMs) / seconds / 10),
      memoryBytes: process.memoryUsage.rss(),
      freeDiskBytes,
    });
    if (this.#samples.length > maxSamples) {
      this.#samples.shift();
    }
    this.#previousCounters = now;
    this.#lastSampleAtMs = Math.round(clock.nowMs());
  }

  read(): SeriesResponse {
    const seriesOf = (name: keyof Sample) => this.#samples.map((sample) => sample[name]);
    return {
      untilMs: this.#lastSampleAtMs,
      intervalMs,
      writesPerSecond: seriesOf('writesPerSecond'),
      readsPerSecond: seriesOf('readsPerSecond'),
      lagMs: seriesOf('lagMs'),
      cpuPercent: seriesOf('cpuPercent'),
      memoryBytes: seriesOf('memoryBytes'),
      freeDiskBytes: seriesOf('freeDiskBytes'),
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

function roundToTenths(value: number): number {
  return Math.round(value * 10) / 10;
}
